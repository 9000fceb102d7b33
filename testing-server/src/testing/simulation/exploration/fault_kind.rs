//! The faults that exploration tries.

use std::fmt;

/// What happens at a request, an event, a write or a ping. The simplest faults come first.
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
    /// The connection of an idle client breaks in place of a ping.
    LostPing,
    /// The network of an idle client fails at a ping, until its session has expired.
    ExpiryAtPing,
    /// Another system executes a write at once, and replies late.
    LateReply,
    /// The connection breaks while the servers commit a write slowly, and the client moves to a
    /// server that does not have the write yet.
    SlowCommit,
}

const NAMES: [(FaultKind, &str); 17] = [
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
    (FaultKind::LostPing, "lost-ping"),
    (FaultKind::ExpiryAtPing, "expiry-at-ping"),
    (FaultKind::LateReply, "late-reply"),
    (FaultKind::SlowCommit, "slow-commit"),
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
        &[Self::CrashAtWrite, Self::LateWrite, Self::InterleavedWrite, Self::LateReply];

    /// The faults of the first ping after other work.
    pub(super) const OF_PING: &[Self] = &[Self::LostPing, Self::ExpiryAtPing];

    /// The faults of a second fault.
    pub(super) const OF_RECOVERY: &[Self] = &[Self::LostRequest, Self::LostReply, Self::Crash];

    /// Returns whether the fault belongs to the stage of extra faults. That stage has its own
    /// sample.
    pub(super) fn is_extra(self) -> bool {
        matches!(self, Self::LostPing | Self::ExpiryAtPing | Self::LateReply | Self::SlowCommit)
    }

    pub(super) fn name(self) -> &'static str {
        NAMES[self as usize].1
    }

    /// Returns whether the fault hits a write to another system.
    pub(super) fn is_at_write(self) -> bool {
        Self::OF_WRITE.contains(&self)
    }

    pub(super) fn is_expiry(self) -> bool {
        matches!(self, Self::Expiry | Self::ExpiryAtPing)
    }

    /// Returns whether a request or a write arrives late.
    pub(super) fn is_delay(self) -> bool {
        matches!(self, Self::LateRequest | Self::LateWrite | Self::InterleavedWrite)
    }

    /// Returns whether the fault begins only when the server replies.
    pub(super) fn awaits_reply(self) -> bool {
        matches!(self, Self::LostReply | Self::PauseAtReply | Self::PauseAfterReply)
    }

    /// Returns whether the connection breaks in place of the frame at which the fault begins.
    pub(super) fn cuts(self) -> bool {
        matches!(
            self,
            Self::LostRequest | Self::LostReply | Self::LostEvent | Self::LostPing | Self::Crash
        )
    }
}

/// A fault of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Target {
    pub(super) kind: FaultKind,
    pub(super) client: usize,
    /// The number of the client's request, event, write or ping. Each kind is counted from 1.
    pub(super) number: usize,
}

impl Target {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (name, place) = text.split_once('.')?;
        let (client, number) = place.split_once('.')?;
        let (kind, _) = NAMES.into_iter().find(|(_, known)| *known == name)?;
        Some(Self { kind, client: client.parse().ok()?, number: number.parse().ok()? })
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.kind.name(), self.client, self.number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_of_a_fault_selects_that_fault() {
        for (kind, _) in NAMES {
            let target = Target { kind, client: 2, number: 17 };
            assert_eq!(Target::parse(&target.to_string()), Some(target));
        }
    }
}
