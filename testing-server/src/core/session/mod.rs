//! The sessions of a server, with their expiry times and connections.
//!
//! [`buckets`] determines when the server must check whether a session has expired, [`identity`]
//! generates ids and passwords, and [`closing`] contains sessions whose end takes several
//! transactions. This module only reports expired sessions. The server then closes them with a
//! transaction, like any other write.
//!
//! # Sessions that move
//!
//! On the leader, each session has an [`Owner`]: the server through which its client was last
//! admitted. A write that arrives through any other server is refused with `SessionMoved`, also
//! after the client's last connection has ended.
//!
//! Clients rely on this. After a lost reply, they connect again, call `sync`, and look for their
//! write. A write that they do not find takes effect only if a later handshake gives the session
//! back to the old server. On Apache's server, an abandoned handshake can do that, because its
//! threads can let it overtake the old write. This server has one order, so a test needs
//! `testing/late_relay.rs` to produce that case.
//!
//! A server closes the old connection of a session before it asks the leader for that session. If
//! the client returns to the same server, or connects to the leader, its first requests wait for
//! writes of the old connection that are still in flight. After a move to another follower or
//! observer, they do not wait. A read there may miss such a write, unless the client calls `sync`
//! first.
//!
//! With `localSessionsEnabled`, there is one exception, as with Apache's leader. The leader cannot
//! tell a session that has ended from one that only the learner knows, so it accepts late writes of
//! both.

pub(crate) mod buckets;
pub(crate) mod closing;
pub(crate) mod identity;

use std::collections::BTreeMap;
use std::time::Duration;

use znode::__private::proto::SessionId;
use znode::Moment;

use crate::core::input::ConnId;
use crate::core::tree::slab::Slab;
use buckets::Buckets;
use closing::ClosingSessions;

/// The index of a session in the [`SessionTracker`]. A request that has the index does not need to
/// look up the session by its id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SessionSlot(u32);

/// A session.
#[derive(Debug)]
pub(crate) struct Session {
    /// The session id.
    pub(crate) id: SessionId,
    /// The session timeout.
    pub(crate) timeout: Duration,
    /// The time at which the session expires if its client sends nothing. It is always the end of a
    /// tick.
    expires: Moment,
    /// The time at which the bucket with this session is due. It is never later than `expires`.
    filed: Moment,
    /// The connection of the session, if it has one.
    pub(crate) conn: Option<ConnId>,
    /// On a leader, the server through which the client last opened or resumed the session; `None`
    /// if this has not happened since the leader started to serve. The field keeps its value when
    /// the connection ends. After that, requests that the client has sent through an earlier server
    /// may still arrive, although the client may have concluded that they were lost.
    pub(crate) owner: Option<Owner>,
    /// Whether some writes of the client were still in progress on this server when the client's
    /// connection ended.
    pub(crate) has_stray_writes: bool,
    /// Which servers know the session: all of them, or only this one.
    pub(crate) scope: SessionScope,
    /// Whether the session is closing. The transaction that closes the session may still wait for
    /// the disk.
    pub(crate) closing: bool,
}

/// The server through which the client of a session writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Owner {
    /// This server.
    Here,
    /// The learner that is connected to the leader over this link. If the learner reconnects, it
    /// counts as a new owner, and its clients must resume their sessions.
    Learner(ConnId),
}

/// Which servers know a session: all of them, or only one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SessionScope {
    /// The session is being created: the transaction that creates the session is not applied yet.
    /// Snapshots must not contain the session.
    Creating,
    /// All servers know the session, and it is stored in their files.
    Global,
    /// Only the server on which the session was opened knows the session. This server closes the
    /// session without a transaction.
    Local,
}

impl Session {
    /// Returns whether all servers know the session.
    pub(crate) fn is_global(&self) -> bool {
        self.scope == SessionScope::Global
    }

    /// Returns whether only this server knows the session.
    pub(crate) fn is_local(&self) -> bool {
        self.scope == SessionScope::Local
    }

    /// Returns whether the client of the session may write through `owner`. If the session has no
    /// owner yet, `owner` becomes its owner.
    pub(crate) fn admits(&mut self, owner: Owner) -> bool {
        *self.owner.get_or_insert(owner) == owner
    }

    /// Returns the time at which the session expires if its client sends nothing.
    pub(crate) fn expires(&self) -> Moment {
        self.expires
    }
}

/// All open sessions. A closing session is removed when the transaction that closes it is applied.
#[derive(Debug)]
pub(crate) struct SessionTracker {
    sessions: Slab<Session>,
    by_id: BTreeMap<SessionId, SessionSlot>,
    buckets: Buckets,
    /// The closing sessions of which some ephemeral nodes are already deleted.
    pub(crate) closing: ClosingSessions,
}

impl SessionTracker {
    /// Creates an empty tracker. Sessions expire at multiples of `tick`.
    pub(crate) fn new(tick: Duration) -> Self {
        Self {
            sessions: Slab::new(),
            by_id: BTreeMap::new(),
            buckets: Buckets::new(tick),
            closing: ClosingSessions::default(),
        }
    }

    /// Adds a session.
    pub(crate) fn track(
        &mut self,
        now: Moment,
        id: SessionId,
        timeout: Duration,
        conn: Option<ConnId>,
    ) -> SessionSlot {
        let expires = self.buckets.round(now + timeout);
        let slot = SessionSlot(self.sessions.insert(Session {
            id,
            timeout,
            expires,
            filed: expires,
            conn,
            owner: conn.map(|_| Owner::Here),
            has_stray_writes: false,
            scope: SessionScope::Creating,
            closing: false,
        }));
        self.by_id.insert(id, slot);
        self.buckets.file(expires, slot);
        slot
    }

    /// Extends a session, because its client has sent something. Returns `false` if the session
    /// does not exist or is closing.
    pub(crate) fn touch(&mut self, now: Moment, slot: SessionSlot) -> bool {
        let Some(session) = self.sessions.get_mut(slot.0) else {
            return false;
        };
        if session.closing {
            return false;
        }
        session.expires = self.buckets.round(now + session.timeout);
        if session.expires < session.filed {
            // A client that resumes its session may have requested a shorter timeout than before.
            session.filed = session.expires;
            self.buckets.file(session.expires, slot);
        }
        true
    }

    /// Returns the index of the session with this id.
    pub(crate) fn find(&self, id: SessionId) -> Option<SessionSlot> {
        self.by_id.get(&id).copied()
    }

    /// Returns the session with this index, if it exists.
    pub(crate) fn get(&self, slot: SessionSlot) -> Option<&Session> {
        self.sessions.get(slot.0)
    }

    /// Returns a mutable reference to the session at an index.
    pub(crate) fn get_mut(&mut self, slot: SessionSlot) -> Option<&mut Session> {
        self.sessions.get_mut(slot.0)
    }

    /// Returns and resets [`Session::has_stray_writes`].
    pub(crate) fn take_stray_writes(&mut self, slot: SessionSlot) -> bool {
        self.get_mut(slot).is_some_and(|session| std::mem::take(&mut session.has_stray_writes))
    }

    /// Removes a session.
    pub(crate) fn remove(&mut self, id: SessionId) -> Option<Session> {
        let slot = self.by_id.remove(&id)?;
        self.sessions.remove(slot.0)
    }

    /// Returns all sessions, sorted by id.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Session> {
        self.by_id.values().map(|slot| &self.sessions[slot.0])
    }

    /// Returns the earliest time at which [`expired`](Self::expired) can return a session.
    pub(crate) fn next_deadline(&self) -> Moment {
        self.buckets.first()
    }

    /// Returns a session that has expired, or `None` if there are no more. Each session is returned
    /// only once.
    pub(crate) fn expired(&mut self, now: Moment) -> Option<SessionId> {
        while let Some((bucket, slot)) = self.buckets.take(now) {
            let Some(session) = self.sessions.get_mut(slot.0) else {
                continue;
            };
            if session.closing || session.filed != bucket {
                continue;
            }
            if session.expires <= now {
                return Some(session.id);
            }
            session.filed = session.expires;
            self.buckets.file(session.expires, slot);
        }
        None
    }

    /// Returns the number of local sessions.
    pub(crate) fn local_count(&self) -> usize {
        self.iter().filter(|session| session.is_local()).count()
    }

    /// Discards changes that are not committed: removes sessions that not all servers know, and
    /// reopens sessions that were closing.
    pub(crate) fn discard_uncommitted(&mut self) {
        self.closing.clear();
        let unopened: Vec<SessionId> =
            self.iter().filter(|session| !session.is_global()).map(|session| session.id).collect();
        for id in unopened {
            self.remove(id);
        }
        for slot in self.by_id.values() {
            let session = &mut self.sessions[slot.0];
            session.closing = false;
            session.owner = None;
            session.conn = None;
        }
    }

    /// Gives every session its full timeout again and removes its connection, as after a restart of
    /// the server.
    pub(crate) fn restart(&mut self, now: Moment) {
        self.buckets.clear();
        for slot in self.by_id.values() {
            let session = &mut self.sessions[slot.0];
            session.conn = None;
            session.expires = self.buckets.round(now + session.timeout);
            session.filed = session.expires;
            self.buckets.file(session.expires, *slot);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TICK: Duration = Duration::from_millis(100);

    fn at(ms: u64) -> Moment {
        Moment::START + Duration::from_millis(ms)
    }

    fn expired(tracker: &mut SessionTracker, ms: u64) -> Vec<SessionId> {
        std::iter::from_fn(|| tracker.expired(at(ms))).collect()
    }

    #[test]
    fn session_expires_at_most_one_tick_after_its_timeout() {
        let mut tracker = SessionTracker::new(TICK);
        tracker.track(at(30), SessionId(1), Duration::from_millis(200), None);
        assert_eq!(tracker.next_deadline(), at(300));
        assert!(expired(&mut tracker, 299).is_empty());
        assert_eq!(expired(&mut tracker, 300), [SessionId(1)]);
        assert_eq!(tracker.next_deadline(), Moment::NEVER);
    }

    #[test]
    fn activity_of_the_client_extends_its_session() {
        let mut tracker = SessionTracker::new(TICK);
        let slot = tracker.track(at(0), SessionId(1), Duration::from_millis(200), None);
        assert!(tracker.touch(at(250), slot));
        assert!(expired(&mut tracker, 300).is_empty());
        assert_eq!(expired(&mut tracker, 500), [SessionId(1)]);
    }

    #[test]
    fn session_that_is_resumed_with_a_shorter_timeout_expires_earlier() {
        let mut tracker = SessionTracker::new(TICK);
        let slot = tracker.track(at(0), SessionId(1), Duration::from_secs(60), None);
        tracker.get_mut(slot).unwrap().timeout = Duration::from_millis(100);
        tracker.touch(at(0), slot);
        assert_eq!(tracker.next_deadline(), at(200));
        assert_eq!(expired(&mut tracker, 200), [SessionId(1)]);
        assert!(expired(&mut tracker, 70_000).is_empty());
    }

    #[test]
    fn activity_of_the_client_does_not_extend_a_closing_session() {
        let mut tracker = SessionTracker::new(TICK);
        let slot = tracker.track(at(0), SessionId(1), TICK, None);
        tracker.get_mut(slot).unwrap().closing = true;
        assert!(!tracker.touch(at(1), slot));
        tracker.remove(SessionId(1));
        assert!(!tracker.touch(at(1), slot));
    }

    #[test]
    fn restart_of_the_server_gives_every_session_its_full_timeout() {
        let mut tracker = SessionTracker::new(TICK);
        tracker.track(at(0), SessionId(1), Duration::from_millis(200), None);
        tracker.restart(at(10_000));
        assert!(expired(&mut tracker, 10_200).is_empty());
        assert_eq!(expired(&mut tracker, 10_300), [SessionId(1)]);
    }
}
