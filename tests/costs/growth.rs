//! Runs a job at two sizes, and judges how its costs grow.

use crate::meter::{Cost, Meter, simulate};

/// How a cost may grow with the size of the job.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Growth {
    Constant,
    Linear,
    /// Each unit of the job reads a list of all units, for this reason.
    Quadratic(&'static str),
    /// The cost has this limit at any size.
    AtMost(u64),
}

/// The growth that a job needs, for each field of [`Cost`].
#[derive(Debug, Clone, Copy)]
pub(crate) struct Needs {
    pub(crate) requests: Growth,
    pub(crate) bytes: Growth,
    pub(crate) ephemerals: Growth,
    pub(crate) tasks: Growth,
}

pub(crate) const CONSTANT: Needs = Needs::all(Growth::Constant);
pub(crate) const LINEAR: Needs = Needs::all(Growth::Linear);
/// The traffic of a job that works through its units one by one.
pub(crate) const LINEAR_TRAFFIC: Needs =
    Needs { requests: Growth::Linear, bytes: Growth::Linear, ..CONSTANT };

/// Returns the size N of a job that has this size in `cargo test`.
pub(crate) fn scaled(size: u32) -> u32 {
    size * znode_tests::support::scale()
}

impl Growth {
    /// Returns the highest allowed cost at 10 N. The margins are for random pauses, and for the
    /// lists that workers read again, which grow up to a thousand names a second.
    fn limit(self, n: u64, at_n: u64) -> u64 {
        match self {
            Self::Constant => at_n + at_n / 2 + 2,
            // The samples can miss the few tasks or nodes that a unit has only for a moment.
            Self::Linear => 14 * at_n.max(2 * n),
            Self::Quadratic(_) => 120 * at_n,
            Self::AtMost(limit) => limit,
        }
    }
}

impl Needs {
    const fn all(growth: Growth) -> Self {
        Self { requests: growth, bytes: growth, ephemerals: growth, tasks: growth }
    }

    /// Runs a job at the sizes N and 10 N, checks its costs, and returns those at 10 N.
    #[track_caller]
    pub(crate) fn check(
        self,
        name: &str,
        size: u32,
        job: impl AsyncFn(&Meter, u32) -> Cost,
    ) -> Cost {
        let n = scaled(size);
        let [small, large] = [n, 10 * n].map(|size| simulate(async |meter| job(meter, size).await));
        self.judge(name, n.into(), small, large);
        large
    }

    #[track_caller]
    fn judge(self, name: &str, n: u64, small: Cost, large: Cost) {
        let name = format!("{name}, {n} and {}", 10 * n);
        let costs = [
            ("requests", self.requests, small.requests, large.requests),
            ("bytes", self.bytes, small.bytes, large.bytes),
            ("ephemeral nodes", self.ephemerals, small.ephemerals, large.ephemerals),
            ("tasks", self.tasks, small.tasks, large.tasks),
        ];
        let figures = costs.map(|(unit, growth, small, large)| match growth {
            Growth::Quadratic(reason) => format!("{small} and {large} {unit} ({reason})"),
            _ => format!("{small} and {large} {unit}"),
        });
        println!("{name}: {}", figures.join(", "));
        for (unit, growth, small, large) in costs {
            assert!(
                large <= growth.limit(n, small),
                "{name}: the {unit} grow from {small} to {large}, but must be {growth:?}"
            );
        }
    }
}

#[test]
#[should_panic(expected = "the bytes grow")]
fn job_that_lists_all_nodes_for_each_new_node_is_not_linear() {
    LINEAR.check("lists", 5, async |meter, nodes| {
        let client = meter.client().await;
        let job = async {
            for _ in 0..nodes {
                client
                    .create(crate::PATH, "", znode::CreateMode::EphemeralSequential)
                    .await
                    .unwrap();
                client.get_children("/home").await.unwrap();
            }
        };
        meter.measure(job).await
    });
}
