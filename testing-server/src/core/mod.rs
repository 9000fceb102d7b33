//! The server as one state machine: it takes an input and appends its effects to an outbox.
//!
//! [`ServerCore::step`] takes the inputs from clients, other servers, timers and the disk. `io/`
//! calls other methods directly, for example to restore the data, take a snapshot, correct the
//! clock or answer an operator. No method awaits, reads a clock or touches a socket. `io/` does
//! that, and reports a broken connection, or a finished write to disk, as an input.
//!
//! | folder | what it contains |
//! |---|---|
//! | [`pipeline`] | the stages of a request |
//! | [`tree`] | nodes, watches, ephemerals, access control lists, quotas, digests |
//! | [`session`] | sessions, their passwords and their expiry |
//! | [`auth`] | authentication schemes, and checks of access control lists |
//! | [`admin`] | four-letter words, commands and metrics for operators |
//! | [`log`] | the formats of transaction logs and snapshots |

pub(crate) mod admin;
pub(crate) mod auth;
pub(crate) mod connection;
mod digests;
pub(crate) mod injected_bugs;
pub(crate) mod input;
pub(crate) mod log;
pub(crate) mod log_limit;
pub(crate) mod lost_replies;
pub(crate) mod outbox;
pub(crate) mod pipeline;
pub(crate) mod refusal;
pub(crate) mod replica;
mod restore;
pub(crate) mod rules;
pub(crate) mod server_version;
pub(crate) mod session;
pub(crate) mod settings;
pub(crate) mod snapshots;
pub(crate) mod tree;
mod views;
#[cfg(feature = "simulation")]
pub(crate) mod writes;

#[cfg(test)]
mod tests;

use znode::Moment;
use znode::proto::{SessionId, Zxid};

use crate::core::admin::Word;
use crate::core::auth::Identity;
use crate::core::pipeline::order::Order;
use crate::core::pipeline::prepare::Preparer;
use crate::ensemble::peer::QuorumPeer;
use input::{ConnId, Input};
use outbox::Outbox;
use refusal::Refusal;
pub(crate) use replica::Replica;
use settings::Settings;

/// The state of a server.
#[derive(Debug)]
pub(crate) struct ServerCore {
    pub(crate) replica: Replica,
    /// The state of this server as a member of an ensemble; `None` for a standalone server.
    pub(crate) peer: Option<Box<QuorumPeer>>,
}

impl ServerCore {
    /// Creates a standalone server with an empty tree.
    pub(crate) fn new(settings: Settings) -> Self {
        Self::standalone(Replica::new(settings))
    }

    /// Creates a standalone server with this data.
    pub(crate) fn standalone(replica: Replica) -> Self {
        Self { replica, peer: None }
    }

    /// Processes one input that occurred at `now`, and appends the resulting actions to `out`.
    ///
    /// `now` must never decrease. The caller may run many steps before it executes the actions, but
    /// it must execute them all in the order of the list.
    pub(crate) fn step(&mut self, now: Moment, input: Input<'_>, out: &mut Outbox) {
        self.replica.now = now;
        self.replica.stats.advance(now);
        match input {
            Input::Frame { conn, bytes } => self.intake(conn, bytes, out),
            Input::Written { conn, unsent } => self.written(conn, unsent, out),
            Input::Ended { conn } => self.replica.end_requests(conn, out),
            Input::Persisted(zxid) if self.peer.is_some() => self.peer_persisted(zxid, out),
            Input::Persisted(zxid) => self.persisted(zxid, out),
            Input::Accepted { conn, peer } => self.replica.accept(conn, peer, out),
            Input::FourLetterWord { conn, word, sizes } => {
                self.four_letter_word(conn, word, sizes, out);
            }
            Input::Securing { conn } => self.replica.securing(conn),
            Input::Secured { conn, certificate } => self.replica.secured(conn, certificate, out),
            Input::Insecure => self.replica.insecure(),
            Input::Closed { conn } => self.replica.forget(conn),
            Input::Tick => self.tick(now, out),
            Input::Expire(session) => self.expire(session, true, out),
            Input::Restart => {
                self.replica.started = now;
                for conn in self.replica.connections.clear() {
                    self.replica.watches.remove_connection(conn.slot);
                }
                self.replica.handshakes.clear();
                self.replica.order = Order::default();
                self.replica.throttle.clear();
                self.replica.sessions.restart(now);
                if self.peer.is_none() {
                    self.replica.end_fuzzy_range(self.replica.last_processed);
                }
                self.peer_starts(out);
            }
            Input::EpochSaved { kind, epoch } => self.epoch_saved(kind, epoch, out),
            Input::LinkAccepted { link, kind } => self.link_accepted(link, kind, out),
            Input::LinkDialed { kind, to, link } => self.link_dialed(kind, to, link, out),
            Input::LinkMessage { link, bytes } => self.link_message(link, bytes, out),
            Input::LinkPacket { link, bytes } => self.link_packet(link, bytes, out),
            Input::LinkSnapshot { link, bytes } => self.link_snapshot(link, bytes, out),
            Input::LinkBusy { link } => self.link_busy(link),
            Input::LinkClosed { link } => self.link_closed(link, out),
        }
        loop {
            if !self.replica.throttle.is_empty() && self.replica.order.is_resumed() {
                self.release_held(out);
            }
            if !out.losses.is_empty() {
                out.losses.take_cut().into_iter().for_each(|conn| self.replica.forget(conn));
            }
            if self.replica.order.is_resumed() {
                return;
            }
            self.resume(out);
        }
    }

    /// Returns the time at which the caller must send the next [`Input::Tick`].
    pub(crate) fn next_deadline(&self) -> Moment {
        let handshake = self.replica.handshakes.front().map_or(Moment::NEVER, |(due, _)| *due);
        let reaper =
            if self.is_deciding() { self.replica.reaper_deadline() } else { Moment::NEVER };
        let expiry = if self.ends_sessions() {
            self.replica.sessions.next_deadline()
        } else {
            Moment::NEVER
        };
        let closing = self.replica.sessions.closing.next_deadline(self.replica.last_processed);
        handshake.min(reaper).min(expiry).min(closing).min(self.peer_deadline())
    }

    /// Returns the [`Preparer`] for the next transaction. `zxid` is the zxid of this transaction.
    pub(crate) fn preparer<'a>(
        &'a mut self,
        session: SessionId,
        zxid: Zxid,
        identities: &'a [Identity],
    ) -> Preparer<'a> {
        let (time_ms, acl_room) = (self.replica.wall_ms(self.replica.now), self.entry_len_max());
        Preparer {
            tree: &mut self.replica.tree,
            outstanding: &mut self.replica.outstanding,
            schemes: &self.replica.schemes,
            identities,
            session,
            zxid,
            time_ms,
            acl_room,
            extended_types: self.replica.settings.rules.extended_types,
            enforce_quota: self.replica.settings.rules.enforce_quota,
            log_limits: &mut self.replica.log_limits,
            now: self.replica.now,
        }
    }

    fn tick(&mut self, now: Moment, out: &mut Outbox) {
        while let Some((due, conn)) = self.replica.handshakes.front().copied()
            && due <= now
        {
            self.replica.handshakes.pop_front();
            if self.replica.in_handshake(conn) {
                self.replica.stats.sessionless += 1;
                self.replica.refuse(conn, Refusal::NO_SESSION, out);
            }
        }
        self.peer_tick(out);
        self.expire_due(now, out);
        self.continue_closing(out);
        if self.is_deciding() {
            self.reap(now, out);
        }
    }

    fn four_letter_word(&mut self, conn: ConnId, word: Word, sizes: (u64, u64), out: &mut Outbox) {
        self.replica.stats.received += 1;
        if let Some(connection) = self.replica.connections.get_mut(conn) {
            connection.stats.received += 1;
        }
        let answer = self.answer_word(word, sizes, out);
        out.text(conn, &answer);
        self.replica.close(conn, out);
    }
}
