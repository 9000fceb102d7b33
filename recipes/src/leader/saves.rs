//! `Saves`: writes the checkpoints of a shift, so that no save replaces a later one.
//!
//! Each write expects a version; see `save_versions.rs`. After a lost write, or another client's,
//! that version is wrong. The refused save then reads the node, and writes again. It writes the
//! data of the newest save, because that one may have succeeded, or may not be polled. A dropped
//! save only reads, and leaves the result to the next one.

use std::pin::pin;
use std::sync::{Arc, Weak};

use znode::__private::{ClientInternals, Mutex};
use znode::{CreateMode, ErrorKind, Op, OpResult, Outcome, Version};

use super::save_versions::{NodeVersion, SaveVersions, Write};
use crate::error::LockError;
use crate::guard::{GuardedClient, GuardedReply};
use crate::support::retry::races;
use crate::support::uninterrupted::Uninterrupted;

/// The saves of a shift and its clones.
pub(super) struct Saves {
    client: GuardedClient,
    /// The path of the checkpoint.
    path: String,
    /// Locked while writes are queued, so that they keep the order of their versions.
    state: Mutex<State>,
}

/// Saves are numbered from 1, in the order of their first polls.
struct State {
    versions: SaveVersions,
    /// The number of the newest save.
    newest: u64,
    /// Its data, unless that save has succeeded, or has told its caller that it had no effect.
    newest_data: Option<Arc<[u8]>>,
    /// The newest save that is known to be stored.
    stored: u64,
    /// The newest save whose data was written again.
    rewritten: u64,
    /// How often a refused save has caught up with the node's version.
    catch_ups: u64,
    /// The read of a dropped save, if no save has caught up since.
    unused_read: Option<VersionRead>,
}

/// A read of the checkpoint's version.
#[derive(Clone, Copy)]
struct VersionRead {
    /// The newest version that the shift had seen before the read.
    seen_before: NodeVersion,
    found: Option<Version>,
}

/// Queued writes of one save's data. The last of them decides.
struct Attempt {
    save: u64,
    writes: Vec<(Write, GuardedReply<Vec<OpResult>>)>,
    /// The number of catch-ups that these writes already take into account.
    catch_ups: u64,
}

impl Saves {
    /// `found` is the version of the checkpoint at `path`, or `None` if there is none.
    pub(super) fn new(client: GuardedClient, path: String, found: Option<Version>) -> Self {
        let state = State {
            versions: SaveVersions::new(found),
            newest: 0,
            newest_data: None,
            stored: 0,
            rewritten: 0,
            catch_ups: 0,
            unused_read: None,
        };
        Self { client, path, state: Mutex::new(state) }
    }

    /// Queues a save. The future succeeds once this save or a later one is stored.
    ///
    /// # Cancel safety
    /// If the future is dropped, the save writes no more, because that would follow its caller's next
    /// request. It still reads, or a caller with a short timeout could never correct a wrong version.
    pub(super) fn save(
        self: &Arc<Self>,
        data: &[u8],
    ) -> impl Future<Output = Result<(), LockError>> + use<> {
        let mut state = self.state.lock();
        state.newest += 1;
        state.newest_data = Some(data.into());
        let read = state.unused_read;
        let writes = state.next_writes(read);
        let attempt = self.queue(&state, writes, data);
        drop(state);

        let saves = Arc::clone(self);
        let caller = Arc::new(());
        let weak_caller = Arc::downgrade(&caller);
        let completing = Uninterrupted::new(self.client.unguarded().runtime(), async move {
            let save = attempt.save;
            let result = saves.complete(attempt, weak_caller).await;
            result.map_err(|error| saves.record_failure(save, error))
        });

        async move {
            let completing = pin!(completing);
            // This is dropped first, before the save continues in the background.
            let _caller = caller;
            completing.await
        }
    }

    /// Awaits the first attempt of a save, and makes further ones while their version is wrong and
    /// the `caller` waits.
    async fn complete(&self, mut attempt: Attempt, caller: Weak<()>) -> Result<(), LockError> {
        let save = attempt.save;
        let mut retries = races();
        loop {
            let catch_ups = attempt.catch_ups;
            let refusal = match self.await_replies(attempt).await {
                Err(error) if has_wrong_version(&error) => error,
                result => return result,
            };
            retries.pause(self.client.unguarded(), refusal.clone()).await?;

            let seen_before = self.state.lock().versions.seen();
            let found = self.client.exists(&self.path).await?.map(|stat| stat.version);

            let mut state = self.state.lock();
            if state.stored >= save {
                return Ok(());
            }
            let Some(data) = state.newest_data.clone() else { return Err(refusal) };

            // Of the saves that were refused together, only the first has to catch up.
            let read = (state.catch_ups == catch_ups).then_some(VersionRead { seen_before, found });
            if caller.strong_count() == 0 {
                state.unused_read = read.or(state.unused_read);
                return Err(refusal);
            }
            let writes = state.next_writes(read);
            state.rewritten = state.newest;
            attempt = self.queue(&state, writes, &data);
        }
    }

    /// Queues writes of the newest save's `data`.
    fn queue(&self, state: &State, writes: Vec<Write>, data: &[u8]) -> Attempt {
        let send = |write: Write| {
            let op = match write.expected() {
                Some(version) => Op::set_data(&self.path, data, version),
                None => Op::create(&self.path, data, CreateMode::Persistent),
            };
            (write, self.client.multi([op]))
        };
        let writes = writes.into_iter().map(send).collect();
        Attempt { save: state.newest, writes, catch_ups: state.catch_ups }
    }

    /// Records the result of each write, and returns that of the last one.
    async fn await_replies(&self, attempt: Attempt) -> Result<(), LockError> {
        let mut result = Ok(());
        for (write, reply) in attempt.writes {
            result = reply.await.map(drop);
            match &result {
                Ok(()) => self.state.lock().versions.record_success(write),
                Err(error) if error.outcome() == Outcome::Unknown => {}
                Err(_) => self.state.lock().versions.record_refusal(write),
            }
        }
        result?;

        let mut state = self.state.lock();
        state.stored = state.stored.max(attempt.save);
        if state.stored == state.newest {
            state.newest_data = None;
        }
        Ok(())
    }

    /// Returns the error for the caller of a save, and keeps its outcome true from now on.
    fn record_failure(&self, save: u64, error: LockError) -> LockError {
        let mut state = self.state.lock();
        let error = error.unknown_if(state.rewritten >= save);
        if state.newest == save && error.outcome() != Outcome::Unknown {
            state.newest_data = None;
        }
        error
    }
}

impl State {
    /// Returns the writes of an attempt. After a `read`, they take the node past all open ones.
    fn next_writes(&mut self, read: Option<VersionRead>) -> Vec<Write> {
        let Some(read) = read else { return vec![self.versions.next_write()] };

        self.catch_ups += 1;
        self.unused_read = None;
        self.versions.catch_up(read.seen_before, read.found)
    }
}

fn has_wrong_version(error: &LockError) -> bool {
    // Without an index, the check of the lock has failed.
    error.op_index().is_some()
        && error.client_error().is_some_and(|error| {
            matches!(
                error.kind(),
                ErrorKind::BadVersion | ErrorKind::NoNode | ErrorKind::NodeExists
            )
        })
}
