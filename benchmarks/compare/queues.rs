//! The rows of the table of queues, and their limits.

use std::time::Duration;

use crate::plan::{DELAYS, Row, Workload};
use crate::range::short;

/// The workers of each session in the rows of waiting times. The drivers open three sessions.
const IDLE_WORKERS: u32 = 8;

/// What the workers of a queue do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Load {
    /// They wait for single items.
    Idle,
    /// They empty a backlog. Each session has this number of workers.
    Backlog { order: Order, workers: u32, sessions: u32 },
    /// One worker takes items, and a producer keeps the backlog at this length.
    Steady { order: Order, backlog: u32 },
}

/// The kind of a queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Order {
    Plain,
    Priority,
    Delayed,
}

impl Load {
    pub(crate) fn rows() -> Vec<Row> {
        let row = |load, delay| Row { workload: Workload::Workers(load), delay: Some(delay) };
        let mut rows = Vec::from(DELAYS.map(|delay| row(Self::Idle, delay)));
        for order in [Order::Plain, Order::Priority, Order::Delayed] {
            for (workers, sessions) in [(1, 1), (1, 5), (100, 1), (100, 5)] {
                rows.push(row(Self::Backlog { order, workers, sessions }, DELAYS[1]));
            }
        }
        for order in [Order::Priority, Order::Delayed] {
            rows.extend(
                [100, 10_000].map(|backlog| row(Self::Steady { order, backlog }, DELAYS[1])),
            );
        }
        rows
    }

    /// Returns its name for the drivers, and the number of workers in each session, or of items.
    pub(crate) fn request(self) -> (String, u32) {
        match self {
            Self::Idle => ("item-wait".to_owned(), IDLE_WORKERS),
            Self::Steady { order, backlog } => (format!("steady-{}", order.name()), backlog),
            Self::Backlog { order, workers, sessions } => {
                (format!("backlog-{}-{sessions}", order.name()), workers)
            }
        }
    }

    pub(crate) fn title(self) -> String {
        match self {
            Self::Idle => format!("wait of an item, 3 × {IDLE_WORKERS} idle workers"),
            Self::Steady { order, backlog } => {
                format!("{} queue of {backlog}, with a producer", order.name())
            }
            Self::Backlog { order, workers, sessions } => {
                let plural = if workers * sessions == 1 { "" } else { "s" };
                format!("{} queue, {sessions} × {workers} worker{plural}", order.name())
            }
        }
    }

    /// Returns the round trips that an item needs, and the figure that they allow with this delay.
    /// `page.md` lists the round trips.
    pub(crate) fn limit(self, delay: Duration) -> String {
        // All sessions try the same first items. So one round of claims gets an item for each
        // worker of one session.
        if let Self::Backlog { order: Order::Priority | Order::Delayed, workers, sessions: 4.. } =
            self
        {
            let rate = short(f64::from(workers) / delay.as_secs_f64());
            return format!("{workers} in a round trip: {rate} /s");
        }

        let round_trips = match self {
            Self::Backlog { order: Order::Plain, .. } => 2,
            Self::Backlog { .. } | Self::Steady { .. } | Self::Idle => 3,
        };
        let seconds = (delay * round_trips).as_secs_f64();
        let figure = match self {
            Self::Idle => format!("{} ms", short(seconds * 1e3)),
            Self::Steady { .. } => format!("{} /s", short(1.0 / seconds)),
            Self::Backlog { workers, sessions, .. } => {
                format!("{} /s", short(f64::from(workers * sessions) / seconds))
            }
        };
        format!("{round_trips} round trips: {figure}")
    }
}

impl Order {
    fn name(self) -> &'static str {
        match self {
            Self::Plain => "plain",
            Self::Priority => "priority",
            Self::Delayed => "delayed",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limit_follows_from_the_round_trips_and_the_workers_of_all_sessions() {
        let limit =
            |order, sessions| Load::Backlog { order, workers: 100, sessions }.limit(DELAYS[1]);
        assert_eq!(limit(Order::Plain, 1), "2 round trips: 2500 /s");
        assert_eq!(limit(Order::Delayed, 1), "3 round trips: 1700 /s");
        assert_eq!(limit(Order::Delayed, 5), "100 in a round trip: 5000 /s");
        assert_eq!(Load::Idle.limit(DELAYS[0]), "3 round trips: 6.0 ms");
    }
}
