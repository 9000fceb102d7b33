//! Interruptions of a cache, by the end of a session or by a refusal. The copies are kept, and
//! compared with the servers again afterwards.

use std::time::Duration;

use znode::Zxid;
use znode::refusals::{ErrorClass, Refusals};

use super::slot::ReadState;
use super::{Mirror, Phase};
use crate::cache::changes::CacheChange;
use crate::error::{RecipeError, RecipeErrorKind};

/// What a mirror remembers of earlier sessions.
#[derive(Debug)]
pub(super) struct SessionHistory {
    /// The newest transaction that an earlier session has seen.
    seen: Zxid,
    /// The generation of the most recent session in which the nodes were watched.
    watched_in: Option<u64>,
    /// The errors since the mirror was last complete.
    refusals: Refusals<RecipeErrorKind>,
}

/// Why a cache cannot follow its nodes any more.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::cache) enum Cause {
    SessionOver,
    /// The servers cannot answer for now: they are overloaded or read-only.
    Busy,
    /// A server has refused a request, and will do so until an operator changes an access control
    /// list or replaces a server.
    Refused,
    /// The cache can never contain these nodes.
    Invalid,
}

/// How a cache continues after an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::cache) struct Interruption {
    pub(in crate::cache) then: AfterError,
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
    /// The cache tries again in the same session, after this pause.
    Retry(Duration),
}

impl Cause {
    pub(in crate::cache) fn of(error: &RecipeError) -> Self {
        match error.client_error().map(ErrorClass::of) {
            _ if error.is_session_over() => Self::SessionOver,
            Some(ErrorClass::Busy) => Self::Busy,
            Some(_) => Self::Refused,
            None => Self::Invalid,
        }
    }
}

impl SessionHistory {
    /// Forgets the errors, because the mirror is complete.
    pub(super) fn recover(&mut self) {
        self.refusals = Refusals::of_recipe();
    }
}

impl Default for SessionHistory {
    fn default() -> Self {
        Self { seen: Zxid::ZERO, watched_in: None, refusals: Refusals::of_recipe() }
    }
}

impl Mirror {
    /// Processes an error that has ended the reading and watching of the nodes. `seen` is the
    /// newest transaction that the session had seen. The copies are kept, but each node must be
    /// seen again. The results of earlier reads must not be passed to the mirror any more. The
    /// number `random` varies the pause.
    pub(in crate::cache) fn interrupt(
        &mut self,
        cause: Cause,
        error: &RecipeError,
        seen: Zxid,
        random: u64,
        out: &mut Vec<CacheChange>,
    ) -> Interruption {
        let is_new = self.sessions.refusals.record(error.kind(), error.client_error());
        let then = self.after(cause, random);
        self.invalidate();
        self.waiting.clear();
        for slot in self.slots.values_mut() {
            slot.reading = ReadState::Not;
            slot.deleted_at = Zxid::ZERO;
        }
        let history = &mut self.sessions;
        history.seen = history.seen.max(seen).max(self.processed.zxid);
        let is_reported = is_new && then != AfterError::End;
        if is_reported {
            out.push(CacheChange::Interrupted { error: error.clone() });
        }
        Interruption { then, is_reported }
    }

    /// Returns the newest transaction that earlier sessions have seen, if the nodes are not watched
    /// yet in the session with the generation `session`. A server without that transaction would
    /// show older states of the nodes.
    pub(in crate::cache) fn seen_before(&self, session: u64) -> Option<Zxid> {
        let SessionHistory { seen, watched_in, .. } = self.sessions;
        (seen > Zxid::ZERO && watched_in != Some(session)).then_some(seen)
    }

    /// Records that the nodes are watched in the session with the generation `session`. Earlier
    /// changes may have been missed. Returns whether this is a new session, and the mirror was
    /// complete in an earlier one.
    pub(in crate::cache) fn watched_in(
        &mut self,
        session: u64,
        out: &mut Vec<CacheChange>,
    ) -> bool {
        self.invalidate();
        let before = self.sessions.watched_in.replace(session);
        let is_resumed = before.is_some_and(|before| before != session);
        if is_resumed {
            out.push(CacheChange::Resumed { generation: session });
        }
        is_resumed && self.is_filled()
    }

    /// Records that the ensemble has lost transactions that earlier sessions have seen, for example
    /// because it was restored from a backup. The ids of new transactions cannot be compared with
    /// those in the copies, so each node must be read again, including its data.
    pub(in crate::cache) fn distrust(&mut self) {
        (self.sessions.seen, self.processed.zxid) = (Zxid::ZERO, Zxid::ZERO);
        self.absent_at = Zxid::ZERO;
        for slot in self.slots.values_mut() {
            slot.confirmed_at = Zxid::ZERO;
            slot.is_distrusted = true;
        }
    }

    fn after(&mut self, cause: Cause, random: u64) -> AfterError {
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
