//! What an operator sees of the recipes: their metrics, and the log lines that belong to these.
//!
//! A recipe owns one value for each wait, held lock, delivery or cache. The value reports the end
//! when it is dropped, so each gauge is right after a cancelled call, too. Nothing here sends a
//! request or starts a task.

mod deliveries;
mod freshness;
mod locks;

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;
use znode::__private::Metric;
use znode::Client;

pub(crate) use self::deliveries::{DeliveryOutcome, DeliveryReport};
pub(crate) use self::freshness::Freshness;
pub(crate) use self::locks::{Holding, LockKind, LockWait, LongWait};

/// The most lines with one message that a session logs in a [`PERIOD`]. That is enough for the
/// elections or caches of a service, and little for a leader that changes all the time.
const LINES_MAX: u64 = 60;
const PERIOD: Duration = Duration::from_secs(60);

/// Exists once a session has declared the series.
struct Declared;

/// Limits the lines of a session, for each message.
#[derive(Default)]
struct LogLimit(Mutex<BTreeMap<&'static str, Period>>);

struct Period {
    began: Instant,
    /// The number of lines, including the omitted ones.
    lines: u64,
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
    fn admit(&self, message: &'static str, now: Instant, log: impl FnOnce(Option<u64>)) {
        let mut periods = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let period = periods.entry(message).or_insert(Period { began: now, lines: 0 });
        let mut omitted = 0;
        if now.saturating_duration_since(period.began) >= PERIOD {
            omitted = period.lines.saturating_sub(LINES_MAX);
            *period = Period { began: now, lines: 0 };
        }
        period.lines += 1;
        let is_admitted = period.lines <= LINES_MAX;
        drop(periods);
        if is_admitted {
            log((omitted > 0).then_some(omitted));
        }
    }
}

/// Logs a line of a client at a limited rate: `log_limited!(info, client, "message", fields…)`.
macro_rules! log_limited {
    ($level:ident, $client:expr, $message:expr, $($fields:tt)+) => {{
        let (client, message): (&znode::Client, _) = ($client, $message);
        let limit = client.session_local::<$crate::support::figures::LogLimit>();
        limit.admit(message, client.runtime().now(), |similar_lines_omitted| {
            let session_id = client.session_id();
            tracing::$level!(%session_id, $($fields)+, similar_lines_omitted, "{message}");
        });
    }};
}
use log_limited;
