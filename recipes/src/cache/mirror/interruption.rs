//! Interruptions of a cache, by the end of a session or by a refusal. The copies are kept, and
//! compared with the servers again afterwards.

use std::time::Duration;

use znode::__private::refusals::{ErrorClass, Refusals};
use znode::Zxid;

use super::slot::ReadState;
use super::{Mirror, Phase};
use crate::cache::changes::CacheChange;
use crate::error::{RecipeError, RecipeErrorKind};

/// What a mirror remembers of earlier sessions.
#[derive(Debug)]
pub(super) struct SessionHistory {
    /// The newest zxid that an earlier session has seen.
    last_zxid: Zxid,
    /// The generation of the most recent session in which the nodes were watched.
    watched_in: Option<u64>,
    /// The errors since the mirror was last complete.
    refusals: Refusals<RecipeErrorKind>,
}

/// Why a cache cannot follow its nodes any more.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::cache) enum Cause {
    SessionOver,
    /// The servers cannot serve the reads for now: they are overloaded or read-only.
    Busy,
    /// A server has refused a request, and will do so until an operator changes an ACL or replaces
    /// a server.
    Refused,
    /// The cache can never contain these nodes.
    Invalid,
}

/// How a cache continues after an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::cache) struct Interruption {
    pub(in crate::cache) action: AfterError,
    /// Whether this is the first error of its kind since the mirror was complete.
    pub(in crate::cache) is_reported: bool,
}

/// What a cache does after an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::cache) enum AfterError {
    /// The cache ends.
    End,
    /// The cache waits for the next session.
    NextSession,
    /// The cache retries in the same session, after this backoff.
    Retry(Duration),
}

impl Cause {
    pub(in crate::cache) fn of(error: &RecipeError) -> Self {
        if error.is_session_over() {
            return Self::SessionOver;
        }
        match error.client_error().map(ErrorClass::of) {
            Some(ErrorClass::Busy) => Self::Busy,
            Some(_) => Self::Refused,
            None => Self::Invalid,
        }
    }
}

impl SessionHistory {
    /// Forgets the errors and resets the backoff, because the mirror is complete.
    pub(super) fn reset_errors(&mut self) {
        self.refusals = Refusals::of_recipe();
    }
}

impl Default for SessionHistory {
    fn default() -> Self {
        Self { last_zxid: Zxid::ZERO, watched_in: None, refusals: Refusals::of_recipe() }
    }
}

impl Mirror {
    /// Processes an error that has ended the reading and watching of the nodes. The copies are
    /// kept, but each node must be read again. The outcomes of earlier reads must not be passed to
    /// the mirror any more.
    ///
    /// `last_zxid` is the newest zxid that the session had seen. `random` adds jitter to the
    /// backoff.
    pub(in crate::cache) fn interrupt(
        &mut self,
        cause: Cause,
        error: &RecipeError,
        last_zxid: Zxid,
        random: u64,
        out: &mut Vec<CacheChange>,
    ) -> Interruption {
        let is_first_of_kind = self.sessions.refusals.record(error.kind(), error.client_error());
        let action = self.action_after(cause, random);

        // No outcome will arrive for the reads that are queued or in flight.
        self.invalidate();
        self.read_queue.clear();
        for slot in self.slots.values_mut() {
            slot.read_state = ReadState::Idle;
            slot.deleted_at = Zxid::ZERO;
        }

        let history = &mut self.sessions;
        history.last_zxid = history.last_zxid.max(last_zxid).max(self.processed.zxid);

        // An error that ends the cache reaches the readers as the last item of their streams.
        let is_reported = is_first_of_kind && action != AfterError::End;
        if is_reported {
            out.push(CacheChange::Interrupted { error: error.clone() });
        }
        Interruption { action, is_reported }
    }

    /// Returns the newest zxid that earlier sessions have seen, if the nodes are not watched yet in
    /// the session with this generation. A server without that transaction would show older states
    /// of the nodes.
    pub(in crate::cache) fn zxid_to_catch_up(&self, generation: u64) -> Option<Zxid> {
        let SessionHistory { last_zxid, watched_in, .. } = self.sessions;
        (last_zxid > Zxid::ZERO && watched_in != Some(generation)).then_some(last_zxid)
    }

    /// Records that the watch was set in the session with this generation. Earlier changes may have
    /// been missed. Returns whether this is a new session, and the mirror was complete in an
    /// earlier one.
    pub(in crate::cache) fn record_watch(
        &mut self,
        generation: u64,
        out: &mut Vec<CacheChange>,
    ) -> bool {
        self.invalidate();

        let previous = self.sessions.watched_in.replace(generation);
        let is_resumed = previous.is_some_and(|previous| previous != generation);
        if is_resumed {
            out.push(CacheChange::Resumed { generation });
        }
        is_resumed && self.is_filled()
    }

    /// Records that the ensemble has lost transactions that earlier sessions have seen, for example
    /// because it was restored from a backup. New zxids cannot be compared with those in the
    /// copies, so each node must be read again, including its data.
    pub(in crate::cache) fn distrust(&mut self) {
        self.sessions.last_zxid = Zxid::ZERO;
        self.processed.zxid = Zxid::ZERO;
        self.absent_at = Zxid::ZERO;
        for slot in self.slots.values_mut() {
            slot.confirmed_at = Zxid::ZERO;
            slot.is_distrusted = true;
        }
    }

    fn action_after(&mut self, cause: Cause, random: u64) -> AfterError {
        match cause {
            Cause::SessionOver => AfterError::NextSession,
            // `start` returns the error to its caller.
            Cause::Refused if self.phase == Phase::Filling => AfterError::End,
            Cause::Busy | Cause::Refused => {
                AfterError::Retry(self.sessions.refusals.next_delay(random))
            }
            Cause::Invalid => AfterError::End,
        }
    }
}
