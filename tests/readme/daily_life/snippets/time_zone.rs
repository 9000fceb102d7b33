use std::time::SystemTime;

use jiff::Timestamp;
use jiff::tz::TimeZone;

/// Returns the first due time after `time`, in a zone such as `TimeZone::get("Europe/Berlin")?`.
/// If there is none, it returns `time`, which makes the job fail.
fn next_in(zone: &TimeZone, cron: &croner::Cron, time: SystemTime) -> SystemTime {
    let Ok(after) = Timestamp::try_from(time) else { return time };
    let due = cron.find_next_occurrence(&after.to_zoned_datetime(zone.clone()), false);
    due.ok().and_then(|due| due.try_into().ok()).unwrap_or(time)
}
