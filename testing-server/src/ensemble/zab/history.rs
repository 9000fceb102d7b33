//! The newest part of a server's transaction history, which is kept in memory. It contains
//! transactions that were applied recently, and transactions that are logged but not yet committed.

use std::collections::VecDeque;
use std::fmt;

use bytes::Bytes;
use znode::__private::proto::Zxid;

/// How much memory a [`CommittedLog`] may use, in bytes for each transaction that it may contain:
/// 31 MiB for 500 transactions. Without this limit, 500 transactions of 10 MB each would occupy 5
/// GB.
const ENTRY_LEN_MEAN_MAX: usize = 64 * 1024;

/// An encoded transaction. Logs and packets between servers use the same encoding.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Entry {
    /// The zxid of the transaction.
    pub(crate) zxid: Zxid,
    /// The encoded transaction: its header, its record, and the digest if there is one.
    pub(crate) bytes: Bytes,
}

/// Returns the first zxid of an epoch. It belongs to no transaction, and packets use it to refer to
/// the epoch.
pub(crate) fn first_zxid_of(epoch: u32) -> Zxid {
    Zxid(i64::from(epoch) << 32)
}

/// Returns whether a transaction can directly follow the transaction `last`. This is the case if it
/// has the next zxid, or if it is the first one of a later epoch. The first transaction of an epoch
/// has the counter 1.
pub(crate) fn can_follow(zxid: Zxid, last: Zxid) -> bool {
    let is_first = zxid.epoch() > last.epoch() && zxid.counter() == 1;
    is_first || last.0.checked_add(1) == Some(zxid.0)
}

/// Returns the zxid of the first transaction after `zxid`. The transactions must be in order. A
/// learner that was stopped for a long time calls this once for each of a million transactions, so
/// this is a binary search.
pub(crate) fn first_after(entries: &VecDeque<Entry>, zxid: Zxid) -> Option<Zxid> {
    let next = entries.partition_point(|entry| entry.zxid <= zxid);
    entries.get(next).map(|entry| entry.zxid)
}

/// How a leader brings a learner to the leader's own history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SyncPlan {
    /// Send the transactions after this zxid. The learner has all earlier ones.
    Diff(Zxid),
    /// Let the learner remove all transactions after this zxid from its log. Then send the leader's
    /// transactions after this zxid.
    Trunc(Zxid),
    /// Send a snapshot of the whole tree, and then the transactions after it.
    Snap,
}

impl fmt::Display for SyncPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Diff(zxid) => write!(f, "DIFF after {zxid}"),
            Self::Trunc(zxid) => write!(f, "TRUNC after {zxid}"),
            Self::Snap => f.write_str("SNAP"),
        }
    }
}

/// The transactions that were applied most recently, without gaps. If a reconnecting learner lacks
/// only transactions in this log, it gets these transactions. Otherwise, it gets a whole snapshot.
#[derive(Debug)]
pub(crate) struct CommittedLog {
    /// The last zxid before the first transaction in this log.
    base: Zxid,
    entries: VecDeque<Entry>,
    /// The total length of the transactions, in bytes.
    len: usize,
    /// The maximum number of transactions: `commitLogCount`.
    count_max: usize,
}

impl CommittedLog {
    /// Creates an empty log of a server that has applied all transactions up to `base`.
    pub(crate) fn new(base: Zxid, count_max: usize) -> Self {
        Self { base, entries: VecDeque::new(), len: 0, count_max }
    }

    /// Removes all transactions, because the next transaction does not follow them without a gap.
    /// `base` is the last zxid before the next transaction.
    pub(crate) fn restart(&mut self, base: Zxid) {
        *self = Self::new(base, self.count_max);
    }

    /// Adds an applied transaction. Then removes the oldest transactions until the limits are met.
    pub(crate) fn push(&mut self, entry: Entry) {
        self.len += entry.bytes.len();
        self.entries.push_back(entry);

        let len_max = self.count_max.saturating_mul(ENTRY_LEN_MEAN_MAX);
        while (self.entries.len() > self.count_max || self.len > len_max)
            && let Some(first) = self.entries.pop_front()
        {
            self.len -= first.bytes.len();
            self.base = first.zxid;
        }
    }

    /// Returns the zxid of the last transaction, or `base` if there is none.
    fn last(&self) -> Zxid {
        self.entries.back().map_or(self.base, |entry| entry.zxid)
    }
}

/// The history of one server. It consists of the transactions in `applied` and those in `tail`,
/// without a gap between them.
#[derive(Debug)]
pub(crate) struct History {
    /// The transactions that were applied to the tree most recently.
    applied: CommittedLog,
    /// The transactions that are in the log, or on their way there, and are not applied yet.
    tail: VecDeque<Entry>,
    /// The zxid of the last transaction that is on the disk.
    pub(crate) persisted: Zxid,
    /// The zxid of the last transaction that is committed.
    pub(crate) committed: Zxid,
    /// The transactions that were applied since a test last took this list.
    #[cfg(test)]
    pub(crate) fresh: Vec<Entry>,
}

impl History {
    /// Creates the history of a server that has applied all transactions up to `zxid`. These
    /// transactions are not in memory. The history will keep at most `count_max` applied
    /// transactions.
    pub(crate) fn new(zxid: Zxid, count_max: usize) -> Self {
        Self {
            applied: CommittedLog::new(zxid, count_max),
            tail: VecDeque::new(),
            persisted: zxid,
            committed: zxid,
            #[cfg(test)]
            fresh: Vec::new(),
        }
    }

    /// Returns the zxid of the last transaction in the log, including transactions that are still
    /// being written.
    pub(crate) fn last_logged(&self) -> Zxid {
        let applied = self.applied.last().max(self.applied.base);
        self.tail.back().map_or(applied, |entry| entry.zxid.max(self.applied.base))
    }

    /// Adds a transaction that is being written to the log.
    ///
    /// # Errors
    /// The zxid of the transaction is not higher than all others in the history.
    pub(crate) fn push(&mut self, entry: Entry) -> Result<(), String> {
        let last = self.last_logged();
        if entry.zxid <= last {
            return Err(format!(
                "transaction {} follows {last} in the log, although its number is not higher",
                entry.zxid
            ));
        }

        self.tail.push_back(entry);
        Ok(())
    }

    /// Returns the transactions that are logged but not yet applied.
    pub(crate) fn tail(&self) -> impl Iterator<Item = &Entry> {
        self.tail.iter()
    }

    /// Returns the zxid of the first transaction after `zxid` that is logged but not yet applied.
    pub(crate) fn logged_after(&self, zxid: Zxid) -> Option<Zxid> {
        first_after(&self.tail, zxid)
    }

    /// Returns the number of transactions that are logged but not yet applied.
    pub(crate) fn tail_len(&self) -> usize {
        self.tail.len()
    }

    /// Removes and returns the next transaction that can be applied. It must be committed, and it
    /// must be on the disk of this server. Otherwise, clients of this server could see a
    /// transaction that the server loses in a crash (ZOOKEEPER-4882).
    pub(crate) fn take_ready(&mut self) -> Option<Entry> {
        let ready = self.committed.min(self.persisted);
        if self.tail.front()?.zxid > ready {
            return None;
        }

        let entry = self.tail.pop_front()?;
        self.remember(entry.clone());
        Some(entry)
    }

    /// Removes the last applied transaction. Only an injected bug does this, and tests must find
    /// the bug.
    pub(crate) fn forget_last(&mut self) {
        if let Some(last) = self.applied.entries.pop_back() {
            self.applied.len -= last.bytes.len();
        }
    }

    /// Adds a transaction that was applied.
    pub(crate) fn remember(&mut self, entry: Entry) {
        #[cfg(test)]
        self.fresh.push(entry.clone());
        self.applied.push(entry);
    }

    /// Sets the applied transactions that the server has read from its files when it started. With
    /// them, a leader that has just started can send learners only the missing transactions, not a
    /// whole snapshot.
    pub(crate) fn set_committed_log(&mut self, applied: CommittedLog) {
        self.applied = applied;
    }

    /// Restarts the history at `zxid` without any transactions, because the data of this server was
    /// replaced.
    pub(crate) fn restart(&mut self, zxid: Zxid) {
        *self = Self::new(zxid, self.applied.count_max);
    }

    /// Records the first zxid of a new epoch. This zxid belongs to no transaction. The applied
    /// transactions are kept, since a new epoch causes no gap in the history.
    pub(crate) fn begin_epoch(&mut self, zxid: Zxid) {
        self.committed = self.committed.max(zxid);
        self.persisted = self.persisted.max(zxid);
    }

    /// Removes all transactions after `zxid` that are logged but not applied. Returns `false` and
    /// removes nothing if a transaction after `zxid` was already applied.
    pub(crate) fn truncate(&mut self, zxid: Zxid) -> bool {
        if self.applied.last() > zxid {
            return false;
        }

        self.tail.retain(|entry| entry.zxid <= zxid);
        self.persisted = self.persisted.min(zxid);
        true
    }

    /// Returns how to bring a learner to the history of this server up to `committed`.
    /// `learner_last` is the last zxid in the learner's log.
    pub(crate) fn plan(&self, learner_last: Zxid, committed: Zxid) -> SyncPlan {
        let last_committed = self.floor(committed).unwrap_or(self.applied.base);
        let Some(floor) = self.floor(learner_last) else {
            // The learner lacks transactions that are no longer in memory, or has lost its data.
            return SyncPlan::Snap;
        };
        let common = floor.min(last_committed);

        // A learner at the first zxid of an epoch has exactly the initial history of that epoch's
        // leader. This server has that history too, since it could not lead otherwise.
        if common == learner_last || learner_last.counter() == 0 {
            return SyncPlan::Diff(common);
        }

        // The learner's log is truncated only within one epoch or at the end of this server's
        // history. New transactions are added only after a zxid that is in this history. So no
        // transaction can be missing in between (ZOOKEEPER-2418, 4352).
        if common == last_committed || common.epoch() == learner_last.epoch() {
            SyncPlan::Trunc(common)
        } else {
            SyncPlan::Snap
        }
    }

    /// Returns the highest zxid in the history that is not higher than `zxid`.
    fn floor(&self, zxid: Zxid) -> Option<Zxid> {
        let logged = self.applied.entries.iter().chain(&self.tail).map(|entry| entry.zxid);
        let known = std::iter::once(self.applied.base).chain(logged);
        known.take_while(|known| *known <= zxid).last()
    }

    /// Returns all transactions whose zxid is higher than `zxid`.
    pub(crate) fn entries_after(&self, zxid: Zxid) -> impl Iterator<Item = &Entry> {
        let entries = self.applied.entries.iter().chain(&self.tail);
        entries.filter(move |entry| entry.zxid > zxid)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::rules::COMMITTED_LOG_COUNT;

    fn zxid(epoch: i64, counter: i64) -> Zxid {
        Zxid(epoch << 32 | counter)
    }

    fn entry(zxid: Zxid) -> Entry {
        Entry { zxid, bytes: Bytes::new() }
    }

    #[test]
    fn transactions_loaded_from_the_log_are_sent_to_learners() {
        let mut history = History::new(zxid(2, 1), 2);
        let mut applied = CommittedLog::new(zxid(1, 2), 2);
        for place in [zxid(1, 3), zxid(1, 4), zxid(2, 1)] {
            applied.push(entry(place));
        }
        history.set_committed_log(applied);
        assert_eq!(history.last_logged(), zxid(2, 1));
        let plan = |peer| history.plan(peer, zxid(2, 1));
        assert_eq!(plan(zxid(2, 1)), SyncPlan::Diff(zxid(2, 1)));
        assert_eq!(plan(zxid(1, 3)), SyncPlan::Diff(zxid(1, 3)));
        assert_eq!(history.entries_after(zxid(1, 3)).count(), 2);
        // The limit on kept transactions applies to these transactions too.
        assert_eq!(plan(zxid(1, 2)), SyncPlan::Snap);
        assert_eq!(plan(zxid(2, 5)), SyncPlan::Trunc(zxid(2, 1)));
    }

    /// Returns a history with four transactions. 1.3, 1.4 and 2.1 are applied, and 2.2 is only
    /// logged. The first number is the epoch, and the second is the counter.
    fn history() -> History {
        let mut history = History::new(zxid(1, 2), COMMITTED_LOG_COUNT);
        for place in [zxid(1, 3), zxid(1, 4), zxid(2, 1), zxid(2, 2)] {
            history.push(entry(place)).unwrap();
        }
        history.persisted = zxid(2, 2);
        history.committed = zxid(2, 1);
        while history.take_ready().is_some() {}
        history
    }

    /// A linear search for each transaction would take minutes, and no client is served meanwhile.
    #[test]
    fn next_transaction_is_found_in_a_long_history() {
        let entries: VecDeque<Entry> = (1..=300_000).map(|at| entry(zxid(1, at))).collect();
        for at in 0..300_000 {
            assert_eq!(first_after(&entries, zxid(1, at)), Some(zxid(1, at + 1)));
        }
        assert_eq!(first_after(&entries, zxid(1, 300_000)), None);
    }

    #[test]
    fn committed_transaction_is_applied_after_it_is_on_the_disk() {
        let mut history = history();
        assert_eq!(history.tail_len(), 1);
        history.committed = zxid(2, 2);
        history.persisted = zxid(2, 1);
        assert_eq!(history.take_ready(), None);
        history.persisted = zxid(2, 2);
        assert_eq!(history.take_ready(), Some(entry(zxid(2, 2))));
    }

    /// The learner also gets the transactions that it has missed.
    #[test]
    fn learner_removes_transactions_that_the_leader_lacks() {
        let history = history();
        for (peer, plan) in [
            (zxid(2, 2), SyncPlan::Diff(zxid(2, 2))),
            (zxid(1, 4), SyncPlan::Diff(zxid(1, 4))),
            (zxid(1, 2), SyncPlan::Diff(zxid(1, 2))),
            (zxid(2, 0), SyncPlan::Diff(zxid(1, 4))),
            // The end of its log contains transactions that the leader does not have.
            (zxid(2, 3), SyncPlan::Trunc(zxid(2, 2))),
            (zxid(1, 7), SyncPlan::Trunc(zxid(1, 4))),
            (zxid(7, 1), SyncPlan::Trunc(zxid(2, 2))),
            // The learner is too far behind, or its history is unrelated.
            (zxid(1, 1), SyncPlan::Snap),
            (zxid(0, 0), SyncPlan::Snap),
        ] {
            assert_eq!(history.plan(peer, zxid(2, 2)), plan, "{peer}");
        }
        // Uncommitted proposals are sent again, even to learners that already have them.
        assert_eq!(history.plan(zxid(2, 2), zxid(2, 1)), SyncPlan::Trunc(zxid(2, 1)));
    }

    #[test]
    fn learner_that_is_too_far_behind_gets_a_snapshot() {
        let mut history = History::new(Zxid(0), COMMITTED_LOG_COUNT);
        for counter in 1..=i64::try_from(COMMITTED_LOG_COUNT).unwrap() + 10 {
            history.push(entry(zxid(1, counter))).unwrap();
            history.persisted = zxid(1, counter);
            history.committed = zxid(1, counter);
            history.take_ready().unwrap();
        }
        let last = history.last_logged();
        assert_eq!(history.plan(zxid(1, 9), last), SyncPlan::Snap);
        assert_eq!(history.plan(zxid(1, 10), last), SyncPlan::Diff(zxid(1, 10)));
        assert_eq!(history.entries_after(zxid(1, 10)).count(), COMMITTED_LOG_COUNT);
    }

    /// Without this behaviour, the memory that a server needs would depend on the size of the
    /// transactions.
    #[test]
    fn memory_for_applied_transactions_is_limited() {
        const LEN: usize = 8_000_000;
        let bytes = Bytes::from(vec![0; LEN]);
        let mut log = CommittedLog::new(zxid(1, 0), COMMITTED_LOG_COUNT);
        for counter in 1..=20 {
            log.push(Entry { zxid: zxid(1, counter), bytes: bytes.clone() });
        }
        assert_eq!((log.entries.len(), log.len, log.base), (4, 4 * LEN, zxid(1, 16)));
        // With a higher limit, the server may use more memory.
        let mut log = CommittedLog::new(zxid(1, 0), 4 * COMMITTED_LOG_COUNT);
        for counter in 1..=20 {
            log.push(Entry { zxid: zxid(1, counter), bytes: bytes.clone() });
        }
        assert_eq!((log.entries.len(), log.base), (16, zxid(1, 4)));
        // One that is larger than the whole limit is not kept. Learners get a snapshot instead.
        let huge = Bytes::from(vec![0; 5 * COMMITTED_LOG_COUNT * ENTRY_LEN_MEAN_MAX]);
        log.push(Entry { zxid: zxid(1, 21), bytes: huge });
        assert_eq!((log.entries.len(), log.len, log.last()), (0, 0, zxid(1, 21)));
    }

    #[test]
    fn applied_transactions_cannot_be_removed_from_the_history() {
        let mut history = history();
        assert!(history.truncate(zxid(2, 1)));
        assert_eq!(history.last_logged(), zxid(2, 1));
        assert!(!history.truncate(zxid(1, 4)));
    }
}
