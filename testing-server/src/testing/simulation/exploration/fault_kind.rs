//! The faults that exploration tries, and the name of the run that tries one.

use std::fmt;

/// What happens at a request, an event or a write, from the simplest fault to the most severe one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum FaultKind {
    LostRequest,
    LostReply,
    LostEvent,
    /// The client's server lags from the previous request on, so that it misses the writes between
    /// the two.
    Lag,
    KilledLeader,
    /// The client's network fails until its session has expired. Real servers never end a session
    /// early, and correct programs rely on that.
    Expiry,
    /// The program is paused when its client has the reply, and the caller does not have it yet.
    PauseAtReply,
    /// The program is paused in the work that follows the reply.
    PauseAfterReply,
    Crash,
    /// The program crashes in place of a write to another system.
    CrashAtWrite,
    /// The request arrives shortly before its client would give up the connection.
    LateRequest,
    /// A write to another system arrives after its sender's sessions have expired, and after the
    /// writes of a successor.
    LateWrite,
    /// Such a write arrives directly after the first write of a successor.
    InterleavedWrite,
}

/// The name of the run without a fault.
const NO_FAULT: &str = "no-fault";

const NAMES: [(FaultKind, &str); 13] = [
    (FaultKind::LostRequest, "lost-request"),
    (FaultKind::LostReply, "lost-reply"),
    (FaultKind::LostEvent, "lost-event"),
    (FaultKind::Lag, "lag"),
    (FaultKind::KilledLeader, "killed-leader"),
    (FaultKind::Expiry, "expiry"),
    (FaultKind::PauseAtReply, "pause-at-reply"),
    (FaultKind::PauseAfterReply, "pause-after-reply"),
    (FaultKind::Crash, "crash"),
    (FaultKind::CrashAtWrite, "crash-at-write"),
    (FaultKind::LateRequest, "late-request"),
    (FaultKind::LateWrite, "late-write"),
    (FaultKind::InterleavedWrite, "interleaved-write"),
];

impl FaultKind {
    /// The faults of a request that opens, resumes or closes a session.
    pub(super) const OF_SESSION: &[Self] =
        &[Self::LostRequest, Self::LostReply, Self::KilledLeader, Self::Crash];

    /// The faults of any other request.
    pub(super) const OF_OPERATION: &[Self] = &[
        Self::LostRequest,
        Self::LostReply,
        Self::Lag,
        Self::KilledLeader,
        Self::Expiry,
        Self::PauseAtReply,
        Self::PauseAfterReply,
        Self::Crash,
        Self::LateRequest,
    ];

    /// The faults of a write to another system.
    pub(super) const OF_WRITE: &[Self] =
        &[Self::CrashAtWrite, Self::LateWrite, Self::InterleavedWrite];

    /// The faults of a second fault.
    const OF_RECOVERY: &[Self] = &[Self::LostRequest, Self::LostReply, Self::Crash];

    pub(super) fn is_delay(self) -> bool {
        matches!(self, Self::LateRequest | Self::LateWrite | Self::InterleavedWrite)
    }

    /// Returns whether the fault begins only when the server replies.
    pub(super) fn awaits_reply(self) -> bool {
        matches!(self, Self::LostReply | Self::PauseAtReply | Self::PauseAfterReply)
    }

    /// Returns whether the connection breaks in place of the frame at which the fault begins.
    pub(super) fn cuts(self) -> bool {
        matches!(self, Self::LostRequest | Self::LostReply | Self::LostEvent | Self::Crash)
    }
}

/// A fault of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Target {
    pub(super) kind: FaultKind,
    pub(super) client: usize,
    /// The number of the client's request, event or write. Each kind is counted from 1.
    pub(super) number: usize,
}

impl Target {
    fn parse(text: &str) -> Option<Self> {
        let (name, place) = text.split_once('.')?;
        let (client, number) = place.split_once('.')?;
        let (kind, _) = NAMES.into_iter().find(|(_, known)| *known == name)?;
        Some(Self { kind, client: client.parse().ok()?, number: number.parse().ok()? })
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", NAMES[self.kind as usize].1, self.client, self.number)
    }
}

/// The faults of a run, of which it has at most two.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct RunName(pub(super) Vec<Target>);

impl RunName {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let targets = match text.split_once('+') {
            None if text == NO_FAULT => Vec::new(),
            None => vec![Target::parse(text)?],
            Some((first, second)) => {
                let is_second = |it: &Target| FaultKind::OF_RECOVERY.contains(&it.kind);
                vec![Target::parse(first)?, Target::parse(second).filter(is_second)?]
            }
        };
        Some(Self(targets))
    }
}

impl fmt::Display for RunName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0[..] {
            [] => f.write_str(NO_FAULT),
            [only] => write!(f, "{only}"),
            [first, second, ..] => write!(f, "{first}+{second}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_of_a_run_selects_that_run() {
        for (kind, _) in NAMES {
            let target = Target { kind, client: 2, number: 17 };
            let second = Target { kind: FaultKind::Crash, ..target };
            for name in [vec![], vec![target], vec![target, second]].map(RunName) {
                assert_eq!(RunName::parse(&name.to_string()), Some(name));
            }
        }
        let pairs = ["crash.1.2+", "crash.1.2+lag.1.3", "crash.1.2+crash.2.2+crash.3.2"];
        for wrong in ["3", "crash", "crash.1", "crash.1.x", "fire.1.2"].into_iter().chain(pairs) {
            assert_eq!(RunName::parse(wrong), None);
        }
    }
}
