//! Sessions that are closing and have too many ephemeral nodes to delete them in one transaction.

use std::collections::VecDeque;
use std::time::Duration;

use znode::__private::proto::{SessionId, Xid, Zxid};
use znode::Moment;

use crate::core::outbox::ReplyTo;

/// The pause between two transactions that delete ephemeral nodes of closing sessions. The server
/// processes requests of other clients during the pause.
const PAUSE: Duration = Duration::from_millis(1);

/// A session that is closing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Closing {
    /// The session.
    pub(crate) session: SessionId,
    /// The request that the server answers when the session is closed; `None` if the session has
    /// expired, or if its client has sent the request to another server.
    pub(crate) to: Option<ReplyTo>,
    /// The xid of the request that closes the session.
    pub(crate) cxid: Xid,
    /// The latest transaction that has deleted some of the session's nodes. The next such
    /// transaction is prepared only after this one was applied. So the server need not search
    /// through nodes that are about to be deleted.
    pub(crate) after: Zxid,
    /// Whether the next transaction that deletes nodes is prepared at once, before other requests.
    pub(crate) is_urgent: bool,
}

/// Closing sessions of which some ephemeral nodes are already deleted, in the order of their next
/// transactions.
#[derive(Debug, Default)]
pub(crate) struct ClosingSessions {
    queue: VecDeque<Closing>,
    /// The earliest time at which the next transaction may be prepared.
    due: Moment,
}

impl ClosingSessions {
    /// Returns whether no closing session waits for another transaction.
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Adds a closing session after some of its ephemeral nodes were deleted.
    pub(crate) fn push(&mut self, now: Moment, closing: Closing) {
        if closing.is_urgent {
            self.due = now;
            self.queue.push_front(closing);
        } else {
            self.due = now + PAUSE;
            self.queue.push_back(closing);
        }
    }

    /// Returns the time at which [`next`](Self::next) can return a session. `applied` is the last
    /// transaction that the server has applied.
    pub(crate) fn next_deadline(&self, applied: Zxid) -> Moment {
        match self.queue.front() {
            Some(closing) if closing.after <= applied => self.due,
            _ => Moment::NEVER,
        }
    }

    /// Removes and returns the session whose next transaction is due, if there is one.
    pub(crate) fn next(&mut self, now: Moment, applied: Zxid) -> Option<Closing> {
        if self.next_deadline(applied) <= now { self.queue.pop_front() } else { None }
    }

    /// Returns whether this session is closing and some of its ephemeral nodes are already deleted.
    pub(crate) fn contains(&self, session: SessionId) -> bool {
        self.queue.iter().any(|closing| closing.session == session)
    }

    /// Removes all sessions, because another server will close them.
    pub(crate) fn clear(&mut self) {
        self.queue.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The session also waits for a pause, in which the server processes requests of other clients.
    #[test]
    fn closing_session_waits_for_its_previous_transaction() {
        let closing = |session, after| {
            let (session, after) = (SessionId(session), Zxid(after));
            Closing { session, to: None, cxid: Xid(0), after, is_urgent: false }
        };
        let at = |ms| Moment::START + Duration::from_millis(ms);
        let mut sessions = ClosingSessions::default();
        sessions.push(at(10), closing(1, 5));
        sessions.push(at(10), closing(2, 6));
        assert_eq!(sessions.next_deadline(Zxid(4)), Moment::NEVER);
        assert_eq!(sessions.next_deadline(Zxid(5)), at(11));
        assert_eq!(sessions.next(at(10), Zxid(5)), None);
        assert_eq!(sessions.next(at(11), Zxid(5)), Some(closing(1, 5)));
        assert_eq!(sessions.next(at(11), Zxid(5)), None);
        assert_eq!(sessions.next(at(11), Zxid(6)), Some(closing(2, 6)));
    }

    #[test]
    fn urgent_session_is_closed_without_a_pause() {
        let (session, to, cxid, after) = (SessionId(1), None, Xid(0), Zxid(5));
        let closing = Closing { session, to, cxid, after, is_urgent: false };
        let urgent = Closing { session: SessionId(2), after: Zxid(6), is_urgent: true, ..closing };
        let mut sessions = ClosingSessions::default();
        sessions.push(Moment::START, closing);
        sessions.push(Moment::START, urgent);
        assert_eq!(sessions.next(Moment::START, Zxid(5)), None);
        assert_eq!(sessions.next(Moment::START, Zxid(6)), Some(urgent));
    }
}
