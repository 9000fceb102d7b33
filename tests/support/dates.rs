//! A fixed date for tests that must not depend on the machine's.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Returns 2040-01-01, the date at which tests open the data of released revisions. By then, the
/// short delays and cooldowns in that data have ended, and those of 30 years have not.
pub fn after_all_releases() -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(2_208_988_800)
}
