//! The server as one state machine: it takes an input and appends its effects to an outbox.
//!
//! [`ServerCore::step`] takes the inputs from clients, other servers, timers and the disk. `io/`
//! calls other methods directly, for example to restore the data, take a snapshot, correct the
//! clock or answer an operator. No method awaits, reads a clock or touches a socket. `io/` does
//! that, and reports a broken connection, or a finished write to disk, as an input.
//!
//! | module | what it contains |
//! |---|---|
//! | [`replica`] | the data and the clients of the server, whatever its role is |
//! | [`role`] | which clients the server accepts in its role, and where their writes go |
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
mod role;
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

use crate::core::admin::Word;
use crate::ensemble::peer::QuorumPeer;
use input::{ConnId, FileSizes, Input};
use outbox::Outbox;
pub(crate) use replica::Replica;
use role::Route;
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
        let replica = &mut self.replica;
        match (input, self.peer.as_deref_mut()) {
            (Input::Frame { conn, bytes }, _) => self.intake(conn, bytes, out),
            (Input::Written { conn, unsent }, _) => self.written(conn, unsent, out),
            (Input::Ended { conn }, _) => replica.end_requests(conn, out),
            (Input::Accepted { conn, peer }, _) => replica.accept(conn, peer, out),
            (Input::FourLetterWord { conn, word, sizes }, _) => {
                self.four_letter_word(conn, word, sizes, out);
            }
            (Input::TlsHandshakeStarted { conn }, _) => replica.tls_handshake_started(conn),
            (Input::TlsHandshakeCompleted { conn, subject }, _) => {
                replica.tls_handshake_completed(conn, subject, out);
            }
            (Input::TlsHandshakeFailed, _) => replica.tls_handshake_failed(),
            (Input::Closed { conn }, _) => replica.forget(conn),
            (Input::Tick, _) => self.tick(now, out),
            (Input::Expire(session), _) => self.expire(session, true, out),

            (Input::Restart, Some(peer)) => {
                replica.restart();
                peer.start(replica, out);
            }
            (Input::Persisted(zxid), Some(peer)) => peer.persisted(zxid, replica, out),
            (Input::EpochSaved { kind, epoch }, Some(peer)) => {
                peer.epoch_saved(kind, epoch, replica, out);
            }
            (Input::LinkAccepted { link, kind }, Some(peer)) => {
                peer.link_accepted(link, kind, replica, out);
            }
            (Input::LinkDialed { kind, to, link }, Some(peer)) => {
                peer.link_dialed(kind, to, link, replica, out);
            }
            (Input::LinkMessage { link, bytes }, Some(peer)) => {
                peer.link_message(link, bytes, replica, out);
            }
            (Input::LinkPacket { link, bytes }, Some(peer)) => {
                peer.link_packet(link, bytes, replica, out);
            }
            (Input::LinkSnapshot { link, bytes }, Some(peer)) => {
                peer.link_snapshot(link, bytes, replica, out);
            }
            (Input::LinkBusy { link }, Some(peer)) => peer.link_busy(link, replica),
            (Input::LinkClosed { link }, Some(peer)) => peer.link_closed(link, replica, out),

            (Input::Restart, None) => {
                replica.restart();
                replica.end_fuzzy_range(replica.last_processed);
            }
            (Input::Persisted(zxid), None) => self.persisted(zxid, out),
            // A standalone server has no epochs, and no connections to other servers.
            (
                Input::LinkAccepted { link, .. }
                | Input::LinkDialed { link: Some(link), .. }
                | Input::LinkPacket { link, .. }
                | Input::LinkSnapshot { link, .. },
                None,
            ) => out.close(link),
            (
                Input::EpochSaved { .. }
                | Input::LinkDialed { link: None, .. }
                | Input::LinkMessage { .. }
                | Input::LinkBusy { .. }
                | Input::LinkClosed { .. },
                None,
            ) => {}
        }
        loop {
            if !self.replica.throttle.is_empty() && self.replica.order.is_resumed() {
                self.release_held(out);
            }
            if !out.losses.is_empty() {
                for conn in out.losses.take_closing() {
                    self.replica.forget(conn);
                }
            }
            if self.replica.order.is_resumed() {
                return;
            }
            self.resume(out);
        }
    }

    /// Returns the time at which the caller must send the next [`Input::Tick`].
    pub(crate) fn next_deadline(&self) -> Moment {
        let handshake = self.replica.handshake_deadline();
        let reaper =
            if self.is_ordering_writes() { self.replica.reaper_deadline() } else { Moment::NEVER };
        let expiry = if self.expires_sessions() {
            self.replica.sessions.next_deadline()
        } else {
            Moment::NEVER
        };
        let closing = self.replica.sessions.closing.next_deadline(self.replica.last_processed);
        let peer = self.peer.as_deref().map_or(Moment::NEVER, QuorumPeer::next_deadline);
        handshake.min(reaper).min(expiry).min(closing).min(peer)
    }

    /// Continues after the log was truncated and the files were loaded again, which removes
    /// uncommitted transactions. `restored` is the loaded data, if there is any. Only a member of
    /// an ensemble requests this.
    pub(crate) fn reloaded(&mut self, now: Moment, restored: Option<Replica>, out: &mut Outbox) {
        self.replica.now = now;
        if let Some(peer) = self.peer.as_deref_mut() {
            peer.reloaded(restored, &mut self.replica, out);
        }
    }

    fn tick(&mut self, now: Moment, out: &mut Outbox) {
        self.replica.end_late_handshakes(out);
        if let Some(peer) = self.peer.as_deref_mut() {
            peer.tick(&mut self.replica, out);
        }
        self.expire_due(now, out);
        if let Route::Sequence(mut sequencer) = self.route() {
            let outcome = sequencer.continue_closing(out).and_then(|()| sequencer.reap(now, out));
            self.step_down_if_exhausted(outcome, out);
        }
    }

    fn four_letter_word(&mut self, conn: ConnId, word: Word, sizes: FileSizes, out: &mut Outbox) {
        self.replica.stats.received += 1;
        if let Some(connection) = self.replica.connections.get_mut(conn) {
            connection.stats.received += 1;
        }
        let answer = self.answer_word(word, sizes, out);
        out.text(conn, &answer);
        self.replica.close(conn, out);
    }
}
