//! Bugs that other servers have had. Tests inject them on purpose, and the simulator must find each
//! of them.

/// A bug that tests can inject.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Bug {
    /// ZOOKEEPER-3911, 4646: a learner acknowledges a new leader before the leader's history is on
    /// its disk.
    AckBeforeHistory,
    /// ZOOKEEPER-4643: a learner writes the new epoch to its disk before the initial history of
    /// this epoch.
    EpochBeforeHistory,
    /// ZOOKEEPER-4394: a learner loses proposals that arrive after the leader's history and before
    /// the `UpToDate` packet.
    ProposalsForgotten,
    /// ZOOKEEPER-4925, 2418: a server forgets transactions that it received during its
    /// synchronization. They are missing when it later sends its history to other servers.
    HoleInHistory,
    /// ZOOKEEPER-2832, 1154: a learner keeps transactions that no other server has, although it
    /// must remove them.
    TailKept,
    /// ZOOKEEPER-3104: a leader sends the `NewLeader` packet before its history, not after it.
    LeaderNamedTooEarly,
    /// ZOOKEEPER-3642, 2872: a learner uses a received snapshot before it is on the disk.
    SnapshotInMemory,
    /// ZOOKEEPER-2845: in an election, a server does not count transactions that it has logged but
    /// not applied.
    TailNotCounted,
    /// A server acknowledges a proposal before it is on the disk.
    AckBeforeDisk,
    /// A leader commits transactions without a quorum.
    NoQuorum,
    /// A server promises an epoch without writing the promise to its disk.
    PromiseNotWritten,
    /// A learner that is still synchronizing does not receive transactions that are proposed in the
    /// meantime.
    NotForwarded,
    /// During a reconfiguration, only the voters of the old configuration count for a quorum.
    OldVotersAlone,
    /// During a reconfiguration, only the voters of the new configuration count for a quorum.
    NewVotersAlone,
    /// A leader forgets through which server a client writes as soon as the client's connection
    /// ends.
    OwnerForgotten,
    /// A learner asks the leader for a client's session before it has closed the client's previous
    /// connection.
    OldConnectionKept,
    /// Reads of a resumed session do not wait for earlier writes of the same session.
    StrayWritesIgnored,
    /// A server takes the oldest request of a connection for the write that was committed, although
    /// a `sync` may still wait before that write.
    WriteAssumedFirst,
    /// ZOOKEEPER-261: a server that has lost its data takes part in elections as if it had never
    /// had any.
    MissingDataTrusted,
}

/// The bug that a test has injected into a server. Outside of tests, no bug is ever injected.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct InjectedBug {
    #[cfg(test)]
    pub(crate) bug: Option<Bug>,
}

impl InjectedBug {
    /// Returns whether this bug is injected.
    #[cfg(test)]
    pub(crate) fn is(self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    /// Returns `false`, because this is no test, and only tests inject bugs.
    #[cfg(not(test))]
    #[expect(clippy::unused_self, reason = "the same call as in tests")]
    pub(crate) const fn is(self, _: Bug) -> bool {
        false
    }
}
