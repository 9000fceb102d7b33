//! Checks the promise of one holder for locks, permits, leaderships and parts: mutual exclusion,
//! fencing tokens, deadlines, guarded writes, and what a guard reports.
//!
//! A client cannot know at once that its node was deleted. So a holder counts for mutual exclusion
//! only while its node exists in the committed state.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use tokio::time::Instant;
use znode::{TransactionContext, Version, Zxid};
use znode_recipes::{Counter, GuardedClient};
use znode_testing::Holding;

use super::calls::Effect;
use super::exemptions::Exemption;
use super::ground_truth::Committed;
use super::history::{History, Incarnation};
use super::process::Process;
use super::{Run, counters, locked};
use crate::now;

/// The text before the sequence number in the name of a contender.
const EXCLUSIVE_MARKERS: [&str; 4] = ["lock-", "__lock__", "latch-", "__WRIT__"];
const SHARED_MARKERS: [&str; 2] = ["__READ__", "__rlock__"];

/// The number of digits that the servers append to the name of a sequential node.
const SEQUENCE_DIGITS: usize = 10;

/// With whom a holder may share what it holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Access {
    Exclusive,
    Shared,
    /// One of this many permits.
    Permit(u32),
}

/// What a recipe has granted to a process. Paths are those of the servers.
#[derive(Debug, Clone)]
pub(super) struct Grant {
    /// The parent of the nodes of all contenders.
    pub(super) lock: String,
    /// The holder's node; `None` if the recipe does not expose it. Then it is the child of `lock`
    /// whose `czxid` is the token.
    pub(super) node: Option<String>,
    /// The fencing token.
    pub(super) token: Zxid,
    pub(super) access: Access,
    /// Whether the token is that of an earlier guard, as after a downgrade.
    pub(super) keeps_token: bool,
}

/// All grants of a run, and what the recipes have stored for later holders.
#[derive(Debug, Default)]
pub(super) struct Holders {
    records: Mutex<Vec<GrantRecord>>,
    /// The newest acknowledged checkpoint of each job, with a transaction before it.
    pub(super) checkpoints: Mutex<BTreeMap<String, (u128, Zxid)>>,
    /// How the holders of the mutex with a lock-delay have ended.
    pub(super) releases: Mutex<super::locks::Releases>,
}

#[derive(Debug)]
struct GrantRecord {
    grant: Grant,
    process: usize,
    /// A time shortly before the holder's session was opened.
    session_opened_at: Duration,
    is_held: bool,
    /// The latest deadline that the guard has reported.
    deadline: Option<Instant>,
    /// The last committed state in which the holder's node was seen.
    last_seen: Option<WaitQueue>,
    /// The zxids of its guarded writes.
    writes: Vec<Zxid>,
}

/// The contenders of a lock after a transaction.
#[derive(Debug, Clone)]
struct WaitQueue {
    zxid: Zxid,
    /// The `czxid` of each contender's node.
    contenders: Vec<Zxid>,
}

/// Tells the checker that a process uses a grant. It must be dropped before the guard.
#[derive(Debug)]
pub(super) struct Holder<'a> {
    process: &'a Process,
    /// The index of its [`GrantRecord`].
    index: usize,
    granted_at: Duration,
    /// Shows an exclusive holder in the timeline of the simulation.
    _timeline_mark: Option<Holding>,
}

impl Holders {
    fn records(&self) -> MutexGuard<'_, Vec<GrantRecord>> {
        locked(&self.records)
    }
}

impl Grant {
    fn conflicts_with(&self, other: &Self) -> bool {
        self.lock == other.lock && [self.access, other.access].contains(&Access::Exclusive)
    }

    /// Finds the holder's node in the history.
    fn incarnation<'a>(&self, history: &'a History) -> Incarnation<'a> {
        let mut candidates = history.children(&self.lock);
        candidates.retain(|child| match &self.node {
            Some(path) => child.node.path == *path,
            None => child.created() == self.token,
        });
        // A create that is repeated in a recreated parent can get the same name again.
        let with_token = candidates.iter().find(|child| child.created() == self.token);
        *with_token.or(candidates.first()).expect("the node of a grant has existed")
    }

    fn node_exists(&self, committed: &Committed<'_>) -> bool {
        match &self.node {
            Some(node) => committed.node(node).is_some(),
            None => committed.children(&self.lock).iter().any(|(_, czxid)| *czxid == self.token),
        }
    }
}

impl GrantRecord {
    /// Returns whether a fault explains that the node was deleted before the holder's deadline.
    fn is_loss_exempt(&self, run: &Run) -> bool {
        let history = run.truth.history();
        let node = self.grant.incarnation(&history);
        if run.is_exempt(Exemption::LockNode, node.path(), node.span()) {
            return true;
        }
        let was_expired = run.truth.was_expired_early(self.process, self.session_opened_at);
        run.is_exempt_if(Exemption::Expiry, was_expired)
    }
}

impl WaitQueue {
    fn read(committed: &Committed<'_>, lock: &str) -> Self {
        let contenders = committed.children(lock).into_iter().map(|(_, czxid)| czxid).collect();
        Self { zxid: committed.zxid, contenders }
    }
}

impl<'a> Holder<'a> {
    /// Records a grant, and checks it against the earlier grants and the current holders.
    pub(super) fn new(process: &'a Process, grant: Grant) -> Self {
        process.count_use();
        let timeline_mark = if grant.access == Access::Exclusive {
            Some(process.run.world.holding(&process.client(), &grant.lock))
        } else {
            None
        };

        let mut records = process.run.holders.records();
        if let Some(committed) = process.committed() {
            let node_exists = grant.node_exists(&committed);
            for earlier in records.iter().filter(|earlier| earlier.grant.conflicts_with(&grant)) {
                check_succession(earlier, &grant, node_exists);
            }
        }

        let index = records.len();
        records.push(GrantRecord {
            grant,
            process: process.number,
            session_opened_at: *locked(&process.session_opened_at),
            is_held: true,
            deadline: None,
            last_seen: None,
            writes: Vec::new(),
        });
        drop(records);

        let holder =
            Self { process, index, granted_at: process.now(), _timeline_mark: timeline_mark };
        holder.check_mutual_exclusion();
        holder
    }

    /// Returns whether the holder's node exists, if that is known.
    pub(super) fn node_exists(&self) -> Option<bool> {
        let committed = self.process.committed()?;
        Some(self.process.run.holders.records()[self.index].grant.node_exists(&committed))
    }

    /// Checks a moment at which `method` says that the grant is not lost.
    ///
    /// Promise (one holder; sessions): a strict guard does not say so after its node is gone. Nor
    /// does any other guard whose process was paused for longer than the session timeout.
    pub(super) fn check_still_held(&self, method: &str) {
        let Process { run, number, profile, .. } = self.process;
        if self.node_exists() == Some(false) {
            let pause = run.truth.longest_pause_since(*number, self.granted_at);
            assert!(
                pause <= profile.session_timeout,
                "{method} reports a holder whose session has not survived a long pause"
            );

            if profile.is_strict {
                let is_exempt = run.holders.records()[self.index].is_loss_exempt(run);
                assert!(is_exempt, "{method} reports a strict holder whose session has ended");
            }
        }

        self.check_mutual_exclusion();
    }

    /// Records the deadline that the guard reports. From now on, its node must exist until then.
    pub(super) fn record_deadline(&self, deadline: Instant) {
        self.process.run.holders.records()[self.index].deadline = Some(deadline);
        self.check_still_held("deadline");
    }

    /// Adds to the counter in a transaction that the lock protects.
    ///
    /// Promise (one holder): a former holder cannot commit.
    async fn guarded_transaction(&self, client: &GuardedClient) {
        let process = self.process;
        let node_existed = self.node_exists();
        let add = async |counter: Counter<i64>, delta| {
            let body = async |tx: TransactionContext| {
                client.check_in(&tx)?;
                counter.add_in(&tx, delta).await
            };
            let context = process.begin_call();
            let result = if process.once_in(2) {
                process.call(client.transact(body)).await
            } else {
                process.call(process.client().try_transact(body)).await
            };

            match result {
                Some(Ok(())) => {
                    let is_former = process.is_current_era() && node_existed == Some(false);
                    assert!(!is_former, "a transaction of a former holder has succeeded");
                    Effect::Applied
                }
                Some(Err(error)) => context.check_error(&error),
                None => Effect::Unknown,
            }
        };
        counters::add_with(process, add).await;
    }

    /// Makes a guarded write, and checks its result.
    ///
    /// Promise (one holder): a former holder cannot write, so the writes of conflicting holders are
    /// committed in the order of their fencing tokens.
    pub(super) async fn guarded_write(&self, client: &GuardedClient) {
        let process = self.process;
        let node_existed = self.node_exists();
        if process.once_in(4) {
            return Box::pin(self.guarded_transaction(client)).await;
        }

        let write = client.set_data(&process.path(""), "", Version::ANY);
        let Some(stat) = process.guarded_call(write).await else { return };
        if !process.is_current_era() {
            return;
        }
        assert!(node_existed != Some(false), "a guarded write of a former holder has succeeded");

        let mut records = process.run.holders.records();
        records[self.index].writes.push(stat.mzxid);

        let own = &records[self.index].grant;
        for other in records.iter() {
            if !other.grant.conflicts_with(own) || other.grant.token == own.token {
                continue;
            }
            let has_lower_token = other.grant.token < own.token;
            assert!(
                other.writes.iter().all(|zxid| (*zxid < stat.mzxid) == has_lower_token),
                "the guarded writes under {} are not in the order of their tokens",
                own.lock
            );
        }
    }

    /// Records the contenders that exist together with this holder, for [`check_succession`].
    fn record_wait_queue(&self) {
        let Some(committed) = self.process.committed() else { return };
        let record = &mut self.process.run.holders.records()[self.index];
        if record.grant.node_exists(&committed) {
            record.last_seen = Some(WaitQueue::read(&committed, &record.grant.lock));
        }
    }

    /// Compares all current holders of this lock with the nodes on the servers.
    ///
    /// Promise (one holder): the holders whose nodes exist do not conflict, and no holder loses its
    /// node before the deadline that its guard has reported.
    fn check_mutual_exclusion(&self) {
        let Some(committed) = self.process.committed() else { return };
        let run = &self.process.run;
        let mut records = run.holders.records();
        let lock = records[self.index].grant.lock.clone();
        let wait_queue = WaitQueue::read(&committed, &lock);

        let mut holders = Vec::new();
        for record in records.iter_mut() {
            if !record.is_held || record.grant.lock != lock {
                continue;
            }
            if record.grant.node_exists(&committed) {
                record.last_seen = Some(wait_queue.clone());
                holders.push(record.grant.access);
            } else if record.deadline.is_some_and(|deadline| deadline > now()) {
                let is_exempt = record.is_loss_exempt(run);
                assert!(is_exempt, "a holder of {lock} has lost its node before its deadline");
            }
        }

        for access in &holders {
            let is_allowed = match access {
                Access::Exclusive => holders.len() == 1,
                Access::Shared => true,
                Access::Permit(limit) => holders.len() <= *limit as usize,
            };
            assert!(is_allowed, "{lock} has too many holders: {holders:?}");
        }
    }
}

impl Drop for Holder<'_> {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            // The last chance to see that this holder's node has outlived that of a waiter.
            self.record_wait_queue();
        }
        self.process.run.holders.records()[self.index].is_held = false;
    }
}

/// Promise (one holder): each lock was granted for a node that was the first in the wait queue
/// after some transaction. Curator grants a lock only for a list of children that shows such a
/// state.
pub(super) fn audit(run: &Run, history: &History) {
    for GrantRecord { grant, .. } in run.holders.records().iter() {
        if matches!(grant.access, Access::Permit(_)) {
            continue;
        }
        let own = grant.incarnation(history);
        let mut blockers = history.children(&grant.lock);
        blockers.retain(|other| blocks(other, &own, grant.access));

        // A node can become the first only when it is created, or when a blocker is deleted.
        let mut moments = blockers.iter().filter_map(|other| other.deleted).chain([own.created()]);
        let was_first = moments
            .any(|zxid| own.exists_at(zxid) && !blockers.iter().any(|other| other.exists_at(zxid)));
        assert!(
            was_first,
            "{} was granted for a node that was never the first in the queue",
            grant.lock
        );
    }
}

/// Returns whether the contender `own`, which wants `access`, has to wait for the node `other`.
fn blocks(other: &Incarnation<'_>, own: &Incarnation<'_>, access: Access) -> bool {
    let is_ahead = match (sequence_number(other.name()), sequence_number(own.name())) {
        (Some(other_number), Some(own_number)) => other_number < own_number,
        _ => false,
    };
    let is_reader = SHARED_MARKERS.iter().any(|marker| other.name().contains(marker));
    let can_share = is_reader && access == Access::Shared;
    is_ahead && !can_share
}

/// Returns the sequence number in the name of a contender, or `None` for any other name.
pub(super) fn sequence_number(name: &str) -> Option<u32> {
    let (stem, digits) = name.split_at_checked(name.len().checked_sub(SEQUENCE_DIGITS)?)?;
    let mut markers = EXCLUSIVE_MARKERS.iter().chain(&SHARED_MARKERS);
    if !markers.any(|marker| stem.ends_with(marker)) {
        return None;
    }
    digits.parse().ok()
}

/// Compares a grant with an earlier one that conflicts with it.
///
/// Promise (one holder): fencing tokens increase, and a contender whose node was deleted while it
/// was waiting does not get the lock.
fn check_succession(earlier: &GrantRecord, grant: &Grant, node_exists: bool) {
    let lock = &grant.lock;
    let token = grant.token;

    // A grant may be in flight while its node is deleted, so it can arrive after that of a
    // successor.
    let is_higher =
        token > earlier.grant.token || (grant.keeps_token && token == earlier.grant.token);
    assert!(is_higher || !node_exists, "a later holder of {lock} has no higher token");

    // Even then it must have been the contender's turn. If its node was created while the earlier
    // holder had the lock, it must still have existed when that holder was last seen.
    if let Some(wait_queue) = &earlier.last_seen
        && !grant.keeps_token
        && earlier.grant.token < token
        && token <= wait_queue.zxid
    {
        assert!(
            wait_queue.contenders.contains(&token),
            "{lock} was granted for a node that was deleted while another client held the lock"
        );
    }
}
