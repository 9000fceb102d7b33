//! Checks the holders of locks, permits, leaderships and parts: who is granted what, tokens,
//! deadlines, guarded writes, and what a holder reports.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use tokio::time::Instant;
use znode::{Version, Zxid};
use znode_recipes::GuardedClient;
use znode_testing::Holding;

use super::exemptions::Excuse;
use super::ground_truth::Committed;
use super::history::{History, Life};
use super::process::Program;
use super::{Run, locked};
use crate::now;

/// The text before the sequence number in the name of a contender.
const EXCLUSIVE_MARKERS: [&str; 4] = ["lock-", "__lock__", "latch-", "__WRIT__"];
const SHARED_MARKERS: [&str; 2] = ["__READ__", "__rlock__"];

/// With whom a holder may share what it holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Access {
    Exclusive,
    Shared,
    /// One of this many permits.
    Permit(u32),
}

/// What a recipe has given to a program. Paths are those of the servers.
#[derive(Debug, Clone)]
pub(super) struct Grant {
    /// The parent of the nodes of all contenders.
    pub(super) lock: String,
    /// The holder's node; `None` if the recipe does not tell it.
    pub(super) node: Option<String>,
    pub(super) token: Zxid,
    pub(super) access: Access,
    /// Whether the token is that of an earlier guard, as after a downgrade.
    pub(super) keeps_token: bool,
}

/// All grants of a run, and what the recipes have stored for later holders.
#[derive(Debug, Default)]
pub(super) struct Holders {
    records: Mutex<Vec<Record>>,
    /// The newest acknowledged checkpoint of each job, with a transaction before it.
    pub(super) checkpoints: Mutex<BTreeMap<String, (u128, Zxid)>>,
    /// How the holders of the mutex with a lock-delay have ended.
    pub(super) endings: Mutex<super::locks::Endings>,
}

#[derive(Debug)]
struct Record {
    grant: Grant,
    program: usize,
    /// A time shortly before the holder's session was opened.
    opened: Duration,
    is_held: bool,
    /// The latest deadline that the guard has reported.
    deadline: Option<Instant>,
    /// The last state in which the holder's node was seen, with the `czxid`s of all contenders.
    last_seen: Option<(Zxid, Vec<Zxid>)>,
    /// The zxids of its guarded writes.
    writes: Vec<Zxid>,
}

/// Tells the judge that a program uses a grant. It must be dropped before the guard.
#[derive(Debug)]
pub(super) struct Hold<'a> {
    program: &'a Program,
    index: usize,
    granted: Duration,
    _shown: Option<Holding>,
}

impl Holders {
    fn records(&self) -> MutexGuard<'_, Vec<Record>> {
        locked(&self.records)
    }
}

impl Grant {
    fn excludes(&self, other: &Self) -> bool {
        self.lock == other.lock && [self.access, other.access].contains(&Access::Exclusive)
    }

    fn life<'a>(&self, history: &'a History) -> Life<'a> {
        let is_own = |life: &Life<'_>| match &self.node {
            Some(node) => life.node.path == *node,
            None => life.created() == self.token,
        };
        // A create that is repeated in a recreated parent can get the same name again.
        let lives = history.children(&self.lock).into_iter().filter(is_own);
        lives
            .min_by_key(|life| life.created() != self.token)
            .expect("the node of a grant has existed")
    }

    fn exists(&self, committed: &Committed<'_>) -> bool {
        match &self.node {
            Some(node) => committed.node(node).is_some(),
            None => committed.children(&self.lock).iter().any(|(_, czxid)| *czxid == self.token),
        }
    }
}

impl Record {
    /// Returns whether a fault explains that the node was deleted before the holder's deadline.
    fn is_excused(&self, judge: &Program) -> bool {
        let (run, history) = (&judge.run, judge.run.facts.history());
        let own = self.grant.life(&history);
        run.excuses(Excuse::LockNode, &own.node.path, own.span())
            || run.excuses_if(Excuse::Expiry, run.facts.is_expired_early(self.program, self.opened))
    }
}

impl<'a> Hold<'a> {
    pub(super) fn new(program: &'a Program, grant: Grant) -> Self {
        program.count_use();
        let (world, is_exclusive) = (&program.run.world, grant.access == Access::Exclusive);
        let shown = is_exclusive.then(|| world.holding(&program.client(), &grant.lock));
        let mut records = program.run.holders.records();
        if let Some(committed) = program.committed() {
            let earlier = records.iter().filter(|earlier| earlier.grant.excludes(&grant));
            let exists = grant.exists(&committed);
            earlier.for_each(|earlier| check_succession(earlier, &grant, exists));
        }
        records.push(Record {
            grant,
            program: program.number,
            opened: *locked(&program.opened),
            is_held: true,
            deadline: None,
            last_seen: None,
            writes: Vec::new(),
        });
        let hold =
            Self { program, index: records.len() - 1, granted: world.elapsed(), _shown: shown };
        drop(records);
        hold.check_all();
        hold
    }

    /// Returns whether the holder's node exists, if that is known.
    pub(super) fn exists(&self) -> Option<bool> {
        let committed = self.program.committed()?;
        Some(self.program.run.holders.records()[self.index].grant.exists(&committed))
    }

    /// Checks a moment at which `method` says that the grant is not lost.
    pub(super) fn claims(&self, method: &str) {
        let Program { run, number, habits, .. } = self.program;
        let pause = run.facts.longest_pause_since(*number, self.granted);
        assert!(
            pause <= habits.session_timeout,
            "{method} reports a holder after a pause that was longer than the session timeout"
        );
        if habits.is_strict && self.exists() == Some(false) {
            let is_excused = run.holders.records()[self.index].is_excused(self.program);
            assert!(is_excused, "{method} reports a strict holder whose session has ended");
        }
        self.check_all();
    }

    /// Notes the deadline that the guard reports.
    pub(super) fn promises(&self, deadline: Instant) {
        self.program.run.holders.records()[self.index].deadline = Some(deadline);
        self.claims("deadline");
    }

    /// Makes a guarded write, and checks its result.
    pub(super) async fn write(&self, client: &GuardedClient) {
        let (program, existed) = (self.program, self.exists());
        let write = client.set_data(&program.path(""), "", Version::ANY);
        let Some(stat) = program.guarded_call(write).await.filter(|_| program.is_current()) else {
            return;
        };
        assert!(existed != Some(false), "a guarded write of a former holder has succeeded");
        let mut records = program.run.holders.records();
        records[self.index].writes.push(stat.mzxid);
        let own = &records[self.index].grant;
        for other in records.iter().filter(|other| other.grant.excludes(own)) {
            let is_in_order =
                |write: &Zxid| (*write < stat.mzxid) == (other.grant.token < own.token);
            assert!(
                other.grant.token == own.token || other.writes.iter().all(is_in_order),
                "the guarded writes under {} are not in the order of their tokens",
                own.lock
            );
        }
    }

    fn note_contenders(&self) {
        let Some(committed) = self.program.committed() else { return };
        let record = &mut self.program.run.holders.records()[self.index];
        if record.grant.exists(&committed) {
            let contenders = committed.children(&record.grant.lock).into_iter();
            record.last_seen = Some((committed.zxid, contenders.map(|(_, czxid)| czxid).collect()));
        }
    }

    /// Compares all present holders of this lock with the nodes on the servers.
    fn check_all(&self) {
        let Some(committed) = self.program.committed() else { return };
        let mut records = self.program.run.holders.records();
        let lock = records[self.index].grant.lock.clone();
        let contenders = committed.children(&lock).into_iter().map(|(_, czxid)| czxid);
        let (contenders, mut holders) = (contenders.collect::<Vec<_>>(), Vec::new());
        for record in records.iter_mut().filter(|record| record.is_held) {
            if record.grant.lock != lock {
                continue;
            }
            if record.grant.exists(&committed) {
                record.last_seen = Some((committed.zxid, contenders.clone()));
                holders.push(record.grant.access);
            } else if record.deadline.is_some_and(|deadline| deadline > now()) {
                let is_excused = record.is_excused(self.program);
                assert!(is_excused, "a holder of {lock} has lost its node before its deadline");
            }
        }
        let is_allowed = |access: &Access| match access {
            Access::Exclusive => holders.len() == 1,
            Access::Shared => true,
            Access::Permit(limit) => holders.len() <= *limit as usize,
        };
        assert!(holders.iter().all(is_allowed), "{lock} has too many holders: {holders:?}");
    }
}

impl Drop for Hold<'_> {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            // The last chance to see that this holder's node has outlived that of a waiter.
            self.note_contenders();
        }
        self.program.run.holders.records()[self.index].is_held = false;
    }
}

/// Checks that each lock was granted for a node whose turn it was after some transaction. Curator
/// grants a lock only for a list that shows such a state.
pub(super) fn audit(run: &Run, history: &History) {
    for Record { grant, .. } in run.holders.records().iter() {
        if matches!(grant.access, Access::Permit(_)) {
            continue;
        }
        let contenders = history.children(&grant.lock);
        let own = grant.life(history);
        let is_ahead = |other: &&Life<'_>| {
            let is_shared = SHARED_MARKERS.iter().any(|marker| other.name().contains(marker));
            sequence(other.name()).is_some_and(|number| Some(number) < sequence(own.name()))
                && !(is_shared && grant.access == Access::Shared)
        };
        let ahead: Vec<_> = contenders.iter().filter(is_ahead).collect();
        let mut moments = ahead.iter().filter_map(|other| other.deleted).chain([own.created()]);
        assert!(
            moments.any(|at| own.exists_at(at) && !ahead.iter().any(|other| other.exists_at(at))),
            "{} was granted for a node that was never the first in the queue",
            grant.lock
        );
    }
}

/// Returns the sequence number in the name of a contender, or `None` for any other name.
pub(super) fn sequence(name: &str) -> Option<u32> {
    let (stem, digits) = name.split_at_checked(name.len().checked_sub(10)?)?;
    let mut markers = EXCLUSIVE_MARKERS.iter().chain(&SHARED_MARKERS);
    digits.parse().ok().filter(|_| markers.any(|marker| stem.ends_with(marker)))
}

/// Compares a grant with an earlier one that excludes it. A grant may be on its way while its node
/// is deleted, so it can arrive late, but it must have been the client's turn at some time.
fn check_succession(earlier: &Record, grant: &Grant, exists: bool) {
    let (lock, token) = (&grant.lock, grant.token);
    let is_higher =
        token > earlier.grant.token || grant.keeps_token && token == earlier.grant.token;
    assert!(is_higher || !exists, "a later holder of {lock} has no higher token");
    if let Some((zxid, contenders)) = &earlier.last_seen
        && !grant.keeps_token
        && earlier.grant.token < token
        && token <= *zxid
    {
        assert!(
            contenders.contains(&token),
            "{lock} was granted for a node that was deleted while another client held the lock"
        );
    }
}
