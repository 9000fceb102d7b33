//! What an operator sees of the recipes: their metrics, and the related log lines.
//!
//! A recipe owns one value for each wait, held lock, delivery or cache. The value reports the end
//! when it is dropped, so each gauge is right after a cancelled call, too. Nothing here sends a
//! request or starts a task.

mod deliveries;
mod freshness;
mod jobs;
mod locks;
mod stuck;

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;
use znode::__private::{ClientInternals, Metric, Mutex};
use znode::Client;

pub(crate) use self::deliveries::{DeliveryOutcome, DeliveryReport};
pub(crate) use self::freshness::Freshness;
pub(crate) use self::jobs::{AttemptOutcome, JobReport};
pub(crate) use self::locks::{AcquireMetrics, Holding, LockKind, LockRequest, SlowAcquireWarning};

/// The maximum number of lines with one message that a session logs in a [`PERIOD`]. That is enough
/// for the elections or caches of a service, and little for a leader that changes all the time.
const LINES_MAX: u64 = 60;
/// The maximum number of these lines with one path, so that one election does not silence the
/// others.
const LINES_OF_PATH_MAX: u64 = 10;
const PERIOD: Duration = Duration::from_mins(1);

/// Exists once a session has declared the series.
struct Declared;

/// Limits the rate of a session's log lines, for each message.
#[derive(Default)]
pub(crate) struct LogLimit(Mutex<BTreeMap<&'static str, Period>>);

struct Period {
    began: Instant,
    /// The number of logged lines with each path.
    logged: BTreeMap<Box<str>, u64>,
    /// The number of lines that were omitted since the last logged one.
    omitted: u64,
}

/// Creates the series of all recipes at 0, once in each session.
pub(crate) fn declare(client: &Client) {
    if Metric::IS_ENABLED {
        client.session_local::<Declared>();
    }
}

impl Default for Declared {
    fn default() -> Self {
        locks::declare();
        deliveries::declare();
        freshness::declare();
        Self
    }
}

impl LogLimit {
    /// Calls `log` unless the line is omitted. It gets the number of lines omitted before, if any.
    pub(crate) fn admit(
        &self,
        message: &'static str,
        path: &str,
        now: Instant,
        log: impl FnOnce(Option<u64>),
    ) {
        let mut periods = self.0.lock();
        let period = periods.entry(message).or_insert_with(|| Period {
            began: now,
            logged: BTreeMap::new(),
            omitted: 0,
        });
        if now.saturating_duration_since(period.began) >= PERIOD {
            period.began = now;
            period.logged.clear();
        }

        let is_over_limit = period.logged.get(path) == Some(&LINES_OF_PATH_MAX)
            || period.logged.values().sum::<u64>() == LINES_MAX;
        if is_over_limit {
            period.omitted += 1;
            return;
        }

        *period.logged.entry(path.into()).or_default() += 1;
        let omitted = std::mem::take(&mut period.omitted);
        // A subscriber may run any code, so the mutex is unlocked first.
        drop(periods);
        log((omitted > 0).then_some(omitted));
    }
}

/// Logs a line of a client at a limited rate:
/// `log_limited!(info, client, "message", path, fields…)`.
macro_rules! log_limited {
    ($level:ident, $client:expr, $message:expr, $path:expr $(, $($fields:tt)+)?) => {{
        use znode::__private::ClientInternals as _;

        let client: &znode::Client = $client;
        let message = $message;
        let path: &str = $path;

        let limit = client.session_local::<$crate::support::telemetry::LogLimit>();
        limit.admit(message, path, client.runtime().now(), |similar_lines_omitted| {
            let session_id = client.session_id();
            tracing::$level!(%session_id, path, $($($fields)+,)? similar_lines_omitted, "{message}");
        });
    }};
}
pub(crate) use log_limited;
