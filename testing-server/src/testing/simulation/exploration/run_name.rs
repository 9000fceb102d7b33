//! The name of a run, which determines its faults. Users store names, so each keeps its meaning.

use std::fmt;

use znode::__private::Random;

use super::fault_kind::{FaultKind, Target};

/// The name of the run without a fault.
const NO_FAULT: &str = "no-fault";

const FAILED_CONNECT: &str = "failed-connect";
const REMOVED_CONTAINERS: &str = "removed-containers";
const CUT_OFF_SERVER: &str = "cut-off-server";
const AFTER_WRITES: &str = "after-";

/// The first stream of random numbers for the seeds of schedules. Clients use low numbers.
const SCHEDULES_STREAM: u64 = 1 << 61;

/// A run, such as `lost-reply.1.2+crash.1.4`, `expiry.1.2+failed-connect` or `late-write.0.1@2`.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RunName {
    /// At most two faults. The second one can begin only after the first one has begun.
    pub(super) targets: Vec<Target>,
    /// Only a run with one fault can have a variant.
    pub(super) variant: Option<Variant>,
    /// Selects the latencies of all links, and so the order in which programs act.
    /// Schedule 0 is that of the simulation's own seed.
    pub(super) schedule: u32,
}

/// Another course of a fault, which is tried if the plain fault has shown that it can matter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Variant {
    /// During an expiry, the program's next client reaches no server either.
    FailedConnect,
    /// During an expiry, the servers remove the empty containers.
    RemovedContainers,
    /// An interleaved write arrives after this number of writes of successors, instead of one.
    AfterWrites(usize),
    /// A session expires because its server is cut off from the others, and that server still
    /// replies.
    CutOffServer,
}

impl RunName {
    pub(super) fn new(targets: &[Target]) -> Self {
        Self { targets: targets.to_vec(), ..Self::default() }
    }

    pub(super) fn parse(text: &str) -> Option<Self> {
        let (faults, schedule) = text.split_once('@').unwrap_or((text, "0"));
        let mut name = Self { schedule: schedule.parse().ok()?, ..Self::default() };
        if faults == NO_FAULT {
            return Some(name);
        }

        let Some((first, rest)) = faults.split_once('+') else {
            name.targets.push(Target::parse(faults)?);
            return Some(name);
        };
        let first = Target::parse(first)?;
        name.targets.push(first);

        // A second fault or a variant follows the `+`. No run has both.
        match Target::parse(rest) {
            Some(second) if FaultKind::OF_RECOVERY.contains(&second.kind) => {
                name.targets.push(second);
            }
            _ => name.variant = Some(Variant::parse(rest, first.kind)?),
        }
        Some(name)
    }

    /// Returns whether the run belongs to the stage of extra faults.
    pub(super) fn is_extra(&self) -> bool {
        let has_extra_kind = self.targets.iter().any(|target| target.kind.is_extra());
        has_extra_kind || self.variant.is_some() || self.schedule > 0
    }

    /// Names the kind of this run, for a user: its name without the numbers.
    pub(super) fn kind_name(&self) -> String {
        if self.schedule > 0 {
            return "late writes in other schedules".to_owned();
        }

        let fault = match &self.targets[..] {
            [] => NO_FAULT,
            [only] => only.kind.name(),
            _ => "pairs of faults",
        };
        match self.variant {
            None => fault.to_owned(),
            Some(Variant::AfterWrites(_)) => format!("{fault}+{AFTER_WRITES}N"),
            Some(variant) => format!("{fault}+{variant}"),
        }
    }

    /// Returns the seed for the clients and for all latencies, in a simulation with this seed.
    pub(super) fn timing_seed(&self, seed: u64) -> u64 {
        match self.schedule {
            0 => seed,
            other => Random::stream(seed, SCHEDULES_STREAM + u64::from(other)).next_u64(),
        }
    }
}

impl fmt::Display for RunName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.targets[..] {
            [] => f.write_str(NO_FAULT)?,
            [only] => write!(f, "{only}")?,
            [first, second, ..] => write!(f, "{first}+{second}")?,
        }
        if let Some(variant) = self.variant {
            write!(f, "+{variant}")?;
        }
        if self.schedule > 0 {
            write!(f, "@{}", self.schedule)?;
        }
        Ok(())
    }
}

impl Variant {
    /// Returns `None` unless a fault of this kind has such a variant.
    fn parse(text: &str, kind: FaultKind) -> Option<Self> {
        match text {
            FAILED_CONNECT if kind.is_expiry() => Some(Self::FailedConnect),
            REMOVED_CONTAINERS if kind.is_expiry() => Some(Self::RemovedContainers),
            CUT_OFF_SERVER if kind.is_expiry() => Some(Self::CutOffServer),
            _ if kind == FaultKind::InterleavedWrite => {
                let count = text.strip_prefix(AFTER_WRITES)?.parse().ok()?;
                (count > 0).then_some(Self::AfterWrites(count))
            }
            _ => None,
        }
    }
}

impl fmt::Display for Variant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::FailedConnect => f.write_str(FAILED_CONNECT),
            Self::RemovedContainers => f.write_str(REMOVED_CONTAINERS),
            Self::AfterWrites(count) => write!(f, "{AFTER_WRITES}{count}"),
            Self::CutOffServer => f.write_str(CUT_OFF_SERVER),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_of_a_run_selects_that_run() {
        for text in [
            "no-fault",
            "no-fault@3",
            "lag.2.17",
            "lost-reply.2.17+crash.2.19",
            "expiry.1.2+failed-connect",
            "expiry-at-ping.1.1+removed-containers",
            "expiry-at-ping.0.1+cut-off-server",
            "slow-commit.1.2",
            "interleaved-write.0.4+after-3@2",
        ] {
            assert_eq!(RunName::parse(text).unwrap().to_string(), text);
        }
    }

    #[test]
    fn name_of_an_impossible_run_is_refused() {
        for text in [
            "3",
            "crash",
            "crash.1",
            "crash.1.x",
            "fire.1.2",
            "crash.1.2+",
            "crash.1.2@",
            "crash.1.2+lag.1.3",
            "crash.1.2+crash.2.2+crash.3.2",
            "crash.1.2+failed-connect",
            "crash.1.2+cut-off-server",
            "expiry.1.2+after-2",
            "interleaved-write.1.2+after-0",
        ] {
            assert_eq!(RunName::parse(text), None, "{text}");
        }
    }
}
