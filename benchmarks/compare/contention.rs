//! The rows of the table of contention, and their figures.

use crate::plan::Workload;

/// The number of sessions of each driver.
pub(crate) const SESSIONS: u32 = 5;

/// The numbers of tasks in each session.
const TASKS: [u32; 2] = [1, 20];

/// What the tasks compete for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Prize {
    Counter,
    Lock { is_timed: bool },
}

/// A workload. One round of it gives the figures of two rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Contest {
    prize: Prize,
    tasks: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Measure {
    /// Operations a second.
    Rate,
    /// The operations of the slowest session, in percent of an equal share.
    LeastShare,
    /// The requests that the server has received for each operation.
    Requests,
}

impl Contest {
    pub(crate) const HOT_COUNTER: Self = Self { prize: Prize::Counter, tasks: TASKS[1] };

    /// Returns the workloads of all rows.
    pub(crate) fn workloads() -> Vec<Workload> {
        let locks = [false, true].map(|is_timed| Prize::Lock { is_timed });
        let prizes = [Prize::Counter].into_iter().chain(locks);
        let contests = prizes.flat_map(|prize| TASKS.map(|tasks| Self { prize, tasks }));
        contests.flat_map(|it| it.measures().map(|of| Workload::Contention(it, of))).collect()
    }

    /// Returns its name for the drivers, and the number of tasks in each session.
    pub(crate) fn request(self) -> (&'static str, u32) {
        let name = match self.prize {
            Prize::Counter => "hot-counter",
            Prize::Lock { is_timed: false } => "hot-lock",
            Prize::Lock { is_timed: true } => "hot-timed-lock",
        };
        (name, self.tasks)
    }

    pub(crate) fn title(self, measure: Measure) -> String {
        let (prize, operations) = match self.prize {
            Prize::Counter => ("counter", "additions"),
            Prize::Lock { is_timed: false } => ("lock", "grants"),
            Prize::Lock { is_timed: true } => ("lock, timeout", "grants"),
        };
        let measure = match measure {
            Measure::Rate => operations,
            Measure::LeastShare => "least share",
            Measure::Requests => "cost of a grant",
        };
        let plural = if self.tasks == 1 { "" } else { "s" };
        format!("{prize}, {} task{plural}: {measure}", self.tasks)
    }

    /// Returns the figures of a round, in which each session has `completed` some operations.
    pub(crate) fn figures(
        self,
        rate: f64,
        completed: &[f64],
        requests: f64,
    ) -> [(Workload, f64); 2] {
        // A round without an operation counts as one with a single operation.
        let total = completed.iter().sum::<f64>().max(1.0);
        let least = completed.iter().copied().fold(total, f64::min);
        self.measures().map(|measure| {
            let figure = match measure {
                Measure::Rate => rate,
                Measure::LeastShare => 100.0 * least * f64::from(SESSIONS) / total,
                Measure::Requests => requests / total,
            };
            (Workload::Contention(self, measure), figure)
        })
    }

    fn measures(self) -> [Measure; 2] {
        match self.prize {
            Prize::Counter => [Measure::Rate, Measure::LeastShare],
            Prize::Lock { .. } => [Measure::Rate, Measure::Requests],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_gives_its_rate_and_the_least_share_or_the_cost() {
        let figures = |prize| {
            let figures =
                Contest { prize, tasks: 1 }.figures(40.0, &[30.0, 10.0, 20.0, 20.0, 20.0], 700.0);
            figures.map(|(_, figure)| figure.to_string())
        };
        assert_eq!(figures(Prize::Counter), ["40", "50"]);
        assert_eq!(figures(Prize::Lock { is_timed: true }), ["40", "7"]);
    }
}
