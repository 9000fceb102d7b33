//! Reports the items that workers get from queues.

use std::time::Duration;

use znode::__private::Metric;
use znode::Client;

use super::log_limited;
use crate::support::runtime::wall_clock_ms;

const DELIVERIES: Metric =
    Metric::counter("znode_queue_deliveries_total", "Deliveries that have ended, by outcome.");
const AGE: Metric = Metric::histogram(
    "znode_queue_item_age_seconds",
    "Time since an item was put or became due, at each delivery.",
);

/// The number of attempts at which an item is logged.
const MANY_ATTEMPTS: u32 = 10;

/// How a delivery ends.
#[derive(Debug, Clone, Copy)]
pub(crate) enum DeliveryOutcome {
    Acked,
    /// The worker has given the item back, or has dropped it.
    Returned,
    DeadLettered,
    /// The acknowledgement, or the move to another queue, has failed.
    Failed,
    /// A queue without acknowledgements has removed the item.
    Taken,
}

/// Counts a delivery when it is dropped. So the ages outnumber the outcomes by the number of items
/// in progress.
#[derive(Debug)]
pub(crate) struct DeliveryReport(DeliveryOutcome);

pub(super) fn declare() {
    use DeliveryOutcome::{Acked, DeadLettered, Failed, Returned, Taken};

    AGE.declare(&[]);
    for outcome in [Acked, Returned, DeadLettered, Failed, Taken] {
        DELIVERIES.declare(&[("outcome", outcome.label())]);
    }
}

impl DeliveryOutcome {
    fn label(self) -> &'static str {
        match self {
            Self::Acked => "acked",
            Self::Returned => "returned",
            Self::DeadLettered => "dead_lettered",
            Self::Failed => "failed",
            Self::Taken => "taken",
        }
    }
}

impl DeliveryReport {
    /// Reports the delivery of the item at `path`, which has waited since `ready_ms` of the wall
    /// clock.
    pub(crate) fn begin(client: &Client, path: &str, ready_ms: i64, attempts: u32) -> Self {
        if Metric::IS_ENABLED {
            // The clock of the server may be ahead.
            let age = u64::try_from(wall_clock_ms().saturating_sub(ready_ms)).unwrap_or(0);
            AGE.record(&[], Duration::from_millis(age));
        }
        if attempts == MANY_ATTEMPTS {
            log_limited!(warn, client, "item delivered many times", path, attempts);
        }
        Self(DeliveryOutcome::Returned)
    }

    pub(crate) fn set_outcome(&mut self, outcome: DeliveryOutcome) {
        self.0 = outcome;
    }
}

impl Drop for DeliveryReport {
    fn drop(&mut self) {
        DELIVERIES.add(&[("outcome", self.0.label())], 1);
    }
}
