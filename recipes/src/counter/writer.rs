//! `Writer`: the task that makes the changes of a handle and its clones, one write at a time. So no
//! call waits for the future of another one, which may not be polled.

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{OptionFuture, join};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tracing::Instrument;
use znode::__private::ClientInternals;
use znode::__private::Denials;
use znode::{Outcome, Version};

use super::calls::{Call, CallResult, Calls, Change, Changed, ClosureRuns, Plan, Route, Write};
use super::contention::Contention;
use super::store::{Attempt, Snapshot, Store};
use super::turns::Turns;
use crate::error::RecipeError;
use crate::node::witness::Witnesses;
use crate::support::in_task::ScopedTask;
use crate::support::retry::ConflictBackoff;
use crate::support::runtime::yield_once;

/// How long a change tries again while other clients write first. After that, it fails.
const CONFLICT_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a replacement tries again while other clients write first. After that, it writes
/// without a condition.
const CONDITIONAL_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a handle keeps its turn without a call, so that a caller can make its next one.
const IDLE_TURN_MAX: Duration = Duration::from_millis(1);

/// The length of data that is too long to be read just in case.
const LONG_DATA: usize = 1_024;

/// The handle of the task. Dropping it ends the task, and queues the deletions of the witness and
/// the turn. So the application's next request can delete the node.
#[derive(Debug)]
pub(super) struct Writer {
    pub(super) calls: mpsc::UnboundedSender<Box<Call>>,
    pub(super) closure_runs: Arc<ClosureRuns>,
    _task: ScopedTask,
}

struct Task {
    store: Store,
    calls: Calls,
    turns: Turns,
    /// The node after the last change. If another client has written since, the next write fails,
    /// and is repeated with newly read data.
    cached: Option<Snapshot>,
    /// When the last call has ended.
    served_at: Instant,
    /// How many of the next calls write alone, because their shared write has failed.
    unshared: usize,
}

/// What the task remembers from one attempt for the first call to the next.
struct Progress {
    is_replacement: bool,
    /// Whether the next read also creates a missing witness. An addition nearly always writes.
    creates_witness: bool,
    /// The node, if it was read behind a write that has failed.
    reread: Option<Snapshot>,
    /// Whether each read follows a `sync`, so that it returns everything that was acknowledged
    /// before the call.
    is_synced: bool,
    /// The version for which the last write has failed, because another client had replaced it.
    outdated: Option<Version>,
    contention: Contention,
    /// The backoff after the node, its parent or the witness was created or deleted.
    race_backoff: ConflictBackoff,
    denials: Denials,
}

impl Writer {
    pub(super) fn start(store: &Store) -> Self {
        let store = Store { client: store.client.for_background(), path: Arc::clone(&store.path) };
        let witnesses = Witnesses::new(&store.client, &store.path, None);
        let (calls, arrivals) = mpsc::unbounded_channel();
        let closure_runs = Arc::default();
        let runtime = store.client.runtime().clone();
        let task = Task {
            calls: Calls::new(arrivals, Arc::clone(&closure_runs)),
            turns: Turns::new(store.clone()),
            cached: None,
            served_at: runtime.now(),
            unshared: 0,
            store,
        };
        Self { calls, closure_runs, _task: ScopedTask::spawn(&runtime, task.run(witnesses)) }
    }
}

impl Task {
    async fn run(mut self, witnesses: Witnesses) {
        let runtime = self.store.client.runtime().clone();
        loop {
            // An idle handle must not keep other clients waiting for its turn to end.
            if self.turns.has_turn()
                && runtime.timeout(IDLE_TURN_MAX, self.calls.wait_for_first()).await.is_err()
            {
                self.turns.leave();
            }

            let Some(first) = self.calls.wait_for_first().await else { return };
            let progress = Progress::new(first);
            let span = first.span.clone();
            // Boxed, because a session can have thousands of idle handles.
            let results = Box::pin(self.serve(&witnesses, progress).instrument(span)).await;

            self.served_at = runtime.now();
            self.unshared = self.unshared.saturating_sub(1);
            self.turns.leave_if_over();
            self.calls.finish(results);
        }
    }

    /// Returns the results of the first call, and of those that have shared its write. Returns none
    /// if the first call was dropped or is not polled.
    async fn serve(&mut self, witnesses: &Witnesses, mut progress: Progress) -> Vec<CallResult> {
        let _kept = witnesses.keep();
        loop {
            if self.turns.must_wait() {
                // The clients ahead change the node during the wait.
                self.cached = None;
                progress.reread = None;
                self.turns.wait().await;
            }

            let is_cached = self.cached.is_some();
            let snapshot = match self.cached.take().or(progress.reread.take()) {
                Some(snapshot) => snapshot,
                None => match self.read(witnesses, &mut progress).await {
                    Ok(snapshot) => snapshot,
                    Err(error) => return vec![Err(error)],
                },
            };

            let runtime = self.store.client.runtime();
            let plan = self.calls.plan(snapshot.data(), self.unshared == 0, runtime).await;
            let results = match plan {
                Plan::Write(write) => {
                    let count = write.changes.len();
                    let shares_operations =
                        count > 1 && matches!(&write.route, Route::Task(ops) if !ops.is_empty());
                    match self.write(witnesses, &snapshot, is_cached, write, &mut progress).await {
                        Ok(Some(written)) => {
                            return written.into_iter().map(|changed| Ok(Some(changed))).collect();
                        }
                        Ok(None) => continue,
                        // The operations of one call must not make the other calls fail.
                        Err(error) if shares_operations && error.outcome() != Outcome::Unknown => {
                            self.unshared = count;
                            continue;
                        }
                        // All calls that have shared the write get its error.
                        Err(error) => return vec![error; count].into_iter().map(Err).collect(),
                    }
                }
                // This result counts only for current data: not for cached data, nor for the data
                // of a server that lags behind.
                Plan::Keep(_) if is_cached => continue,
                Plan::Keep(_) if !progress.is_synced => {
                    progress.is_synced = true;
                    continue;
                }
                Plan::Keep(result) => vec![result],
                Plan::Skip => Vec::new(),
            };

            // Nothing was written, so the next call can begin with the same snapshot.
            self.cached = Some(snapshot);
            return results;
        }
    }

    /// Reads the node. If the server still returns a version that another client has already
    /// replaced, a write would fail, so the node is read again after a `sync`.
    async fn read(
        &mut self,
        witnesses: &Witnesses,
        progress: &mut Progress,
    ) -> Result<Snapshot, RecipeError> {
        // Only a witness that existed before the read proves that the node is still the same.
        let mut witness = witnesses.current();
        let runtime = self.store.client.runtime();
        loop {
            // The write reports why a witness cannot be created.
            let needs_witness = witness.is_none() && mem::take(&mut progress.creates_witness);
            let creation = needs_witness.then(|| witnesses.try_create());
            let sent_at = runtime.now();
            let reading = async {
                if needs_witness {
                    // The task of the witnesses sends the creation, which should come first.
                    yield_once().await;
                }
                self.store.read(progress.is_synced).await
            };
            let (created, node) = join(OptionFuture::from(creation), reading).await;
            let node = node?;

            if let Some((_, stat)) = &node {
                // The creation can be delayed or repeated, so it need not precede the read.
                if created.flatten().is_some_and(|czxid| czxid <= stat.pzxid) {
                    witness = witnesses.current();
                }
                progress.contention.record_read(stat, runtime.now() - sent_at);
                self.turns.observe(stat);
                if !progress.is_synced && progress.outdated == Some(stat.version) {
                    progress.is_synced = true;
                    continue;
                }
            }
            return Ok(Snapshot { node, witness });
        }
    }

    /// Makes one attempt at `write`, and returns the changes that were made. Returns `None` when
    /// the next attempt is due.
    async fn write(
        &mut self,
        witnesses: &Witnesses,
        snapshot: &Snapshot,
        is_cached: bool,
        write: Write,
        progress: &mut Progress,
    ) -> Result<Option<Vec<Changed>>, RecipeError> {
        let Self { store, calls, turns, cached, served_at, .. } = self;
        let Write { changes, route } = write;
        let after = &changes.last().expect("a plan has a change").after;

        // After a pause, another client may well have written. A read behind the write then saves a
        // round trip. A transaction may send its offer much later, so its read would be too old.
        let may_be_outdated = is_cached
            && store.client.runtime().now() > *served_at + IDLE_TURN_MAX
            && after.len() < LONG_DATA
            && matches!(route, Route::Task(_));
        let witness = witnesses.current();
        let reading = OptionFuture::from(may_be_outdated.then(|| store.read(false)));
        let writing = store.write(witnesses, snapshot, after, route, &mut progress.denials);

        let (attempt, read) = tokio::select! {
            biased;
            (attempt, read) = turns.check_for_turns_during(join(writing, reading)) => (attempt?, read),
            // If all its callers are gone, the write is not repeated after a lost connection.
            () = calls.wait_until_dropped(changes.len()) => return Ok(Some(Vec::new())),
        };

        match attempt {
            Attempt::Written(written) => {
                turns.record_write(written.as_ref().and_then(Snapshot::stat));
                *cached = written;
                return Ok(Some(changes));
            }
            Attempt::Replaced(expected) => {
                *cached = expected;
                progress.race_backoff.next(&store.client).await;
                return Ok(None);
            }
            Attempt::Declined => return Ok(Some(changes)),
            Attempt::Repeated(snapshot) => {
                // The turn also keeps others from the transaction's other nodes.
                turns.record_conflict();
                *cached = Some(snapshot);
                return Ok(None);
            }
            // Cached data may be old, so it does not show that others are writing now.
            Attempt::Conflict if is_cached => {
                if let Some(Ok(Some((data, stat)))) = read
                    && snapshot.stat().is_some_and(|old| old.mzxid < stat.mzxid)
                {
                    turns.observe(&stat);
                    progress.reread = Some(Snapshot { node: Some((data, stat)), witness });
                }
                return Ok(None);
            }
            Attempt::Conflict => {}
        }

        // Another client has written first. After too long, a replacement is forced, since it does
        // not depend on the old data. Any other change fails.
        if progress.is_replacement && progress.contention.has_timed_out(CONDITIONAL_TIMEOUT) {
            if let Some(before) = store.overwrite(witnesses, snapshot, after).await? {
                return Ok(Some(vec![Changed { before: Some(before), after: after.clone() }]));
            }
        } else if progress.contention.has_timed_out(CONFLICT_TIMEOUT) {
            let what = "the change was not made, because other clients have always written \
                        first; change the node less often, or from clients that are equally \
                        near to the servers";
            return Err(RecipeError::conflict(&store.path, what));
        }

        // The next attempt follows a wait for a turn, or else a backoff.
        progress.outdated = snapshot.stat().map(|stat| stat.version);
        turns.record_conflict();
        if turns.must_wait() {
            progress.contention.record_conflict_before_turn();
        } else if let Some(backoff) = progress.contention.record_conflict(store.client.random()) {
            store.client.runtime().sleep(backoff).await;
        }
        Ok(None)
    }
}

impl Progress {
    fn new(call: &Call) -> Self {
        Self {
            is_replacement: matches!(call.change().as_deref(), Some(Change::Replacement(_))),
            creates_witness: matches!(
                call.change().as_deref(),
                Some(Change::Addition(..) | Change::Offered(..))
            ),
            reread: None,
            is_synced: false,
            outdated: None,
            contention: Contention::new(),
            race_backoff: ConflictBackoff::new(),
            denials: Denials::default(),
        }
    }
}
