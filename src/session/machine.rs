//! The state machine of a session: it takes one input at a time, and puts out actions in order.

use std::borrow::Cow;
use std::time::Duration;

use super::auth::Auth;
use super::cut_replies::CutAnswers;
use super::fallback::{Create2, PersistentSupport};
use super::handshake::Identity;
use super::input::{Config, Input, Limits, Request, WatchEffect};
use super::liveness::Inquiry;
use super::outgoing::{Outgoing, Waiting as Queued};
use super::output::{Answer, Cause, Ending, Failure, Figures, Outbox, Output};
use super::pacing::{History, Pacer};
use super::pending::Pending;
use super::phase::{Destination, Phase, Waiting};
use super::ruled_out::RuledOut;
use super::sasl::Sasl;
use super::timers::Timers;
use super::validity::Validity;
use super::watches::{Removal, WatcherId, Watches};
use crate::hosts::connect_string::HostPort;
use crate::hosts::{Attempt, HostProvider};
use crate::proto::requests::WatchesRequest;
use crate::proto::{JutePut, OpCode, RequestHeader, SessionId, Xid, Zxid};
use crate::types::moment::Moment;
use crate::types::secret::Secret;

/// The session of one client, as a state machine that does no I/O. It has at most one connection at
/// a time.
///
/// `R` identifies a caller that waits for an answer. The session does not interpret this value.
#[derive(Debug)]
pub struct Session<R> {
    pub(super) phase: Phase,
    pub(super) hosts: Box<dyn HostProvider>,
    /// The servers whose addresses are being looked up, whatever the phase of the session is.
    pub(super) lookups: Vec<HostPort>,
    /// The server of the present connection, or of the most recent attempt to connect.
    pub(super) host: HostPort,
    /// The number of addresses of this server when it was last looked up.
    pub(super) addresses: usize,
    pub(super) ruled_out: RuledOut,
    pub(super) pacer: Pacer,
    /// The server to which the session moves, once the present one has answered every request.
    pub(super) destination: Option<Destination>,
    /// When a connection or a handshake has last ended while its server was silent. That server
    /// may still read what it was sent. `START` if this has never happened.
    pub(super) silent_at: Moment,
    /// The newest value of [`Input::Urgent`].
    pub(super) is_urgent: bool,
    /// `None` unless the session leaves silent servers.
    pub(super) inquiry: Option<Inquiry>,
    /// The number of servers that were probed in search of a better one.
    pub(super) searches: u32,
    pub(super) timers: Timers,
    pub(super) validity: Validity,
    pub(super) identity: Identity,
    pub(super) read_only_allowed: bool,
    /// The newest transaction in an answer. Events do not count: the server may be sending several
    /// for one transaction, and the rest would be lost if the client reconnected in between
    /// (ZOOKEEPER-1289).
    pub(super) last_zxid: Zxid,
    /// The newest transaction in an event. The next server must have applied it, or it could show
    /// an older state than the event. Events of servers before 3.9 do not contain their
    /// transaction.
    pub(super) reported_zxid: Zxid,
    pub(super) outgoing: Outgoing<R>,
    pub(super) pending: Pending<R>,
    pub(super) cut_answers: CutAnswers,
    pub(super) limits: Limits,
    pub(super) auth: Auth<R>,
    pub(super) sasl: Option<Sasl>,
    pub(super) watches: Watches,
    pub(super) create2: Create2,
    /// What the client knows about whether the servers support persistent watches.
    pub(super) persistent_support: PersistentSupport,
    /// How the session will end, if a caller has requested its end.
    pub(super) leaving: Option<Leaving>,
    /// Whether a server has said that the session has expired, and not only the clock.
    pub(super) is_expiry_confirmed: bool,
    /// The watchers to notify of the present event. The list is reused to save allocations.
    pub(super) notified: Vec<WatcherId>,
    /// The number of pings that were sent.
    pub(super) pings: u64,
    /// The time from a ping to its answer, for the newest answered ping.
    pub(super) last_ping: Duration,
    /// The time from a request to its answer, for the newest answer, in nanoseconds.
    pub(super) last_latency: u64,
    /// The longest time from a request to its answer so far, in nanoseconds.
    pub(super) max_latency: u64,
}

/// How a caller wants the session to end. All later requests are refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Leaving {
    Close,
    Detach,
}

impl<R> Session<R> {
    /// Creates a session that begins to connect at its first step.
    pub fn new(now: Moment, config: Config) -> Self {
        let pacer = Pacer::new(History::default(), config.connect_timeout, 0);
        Self::with_pacer(now, config, pacer)
    }

    /// Creates a session whose attempts to connect are timed by `pacer`.
    pub(crate) fn with_pacer(now: Moment, config: Config, mut pacer: Pacer) -> Self {
        let mut hosts = config.hosts;
        let timers = Timers::new(now, config.session_timeout, config.connect_timeout);
        let (session_id, password, last_zxid) = match config.resume {
            Some(resume) => (resume.session_id, resume.password, resume.last_zxid),
            None => (SessionId::NONE, Secret::new([0; 16]), Zxid::ZERO),
        };
        let Attempt { host, pause } = pacer.next_host(&mut *hosts);
        Self {
            phase: Phase::Waiting(Waiting { host: host.clone(), until: now + pause }),
            hosts,
            lookups: Vec::new(),
            host,
            addresses: 0,
            ruled_out: RuledOut::default(),
            pacer,
            destination: None,
            silent_at: Moment::START,
            is_urgent: false,
            inquiry: None,
            searches: 0,
            timers,
            validity: Validity::new(config.tick),
            identity: Identity { session_id, password, is_known: session_id != SessionId::NONE },
            read_only_allowed: config.read_only,
            last_zxid,
            reported_zxid: Zxid::ZERO,
            outgoing: Outgoing::new(),
            pending: Pending::new(),
            cut_answers: CutAnswers::default(),
            limits: config.limits,
            auth: Auth::new(),
            sasl: config.sasl,
            watches: Watches::default(),
            create2: Create2::Untried,
            persistent_support: PersistentSupport::NONE,
            leaving: None,
            is_expiry_confirmed: false,
            notified: Vec::new(),
            pings: 0,
            last_ping: Duration::ZERO,
            last_latency: 0,
            max_latency: 0,
        }
    }

    /// Makes the session end before the connect timeout, as soon as it is certain that no server
    /// can be used.
    pub(crate) fn fail_fast(&mut self) {
        self.ruled_out.enable();
    }

    /// Handles one input at the time `now`, and appends the resulting actions to `out`.
    // Inlined, so that requests and answers are not copied into an `Input` first.
    #[inline]
    pub fn step(&mut self, now: Moment, input: Input<'_, R>, out: &mut Outbox<R>) {
        match input {
            Input::Submit(request) => self.submit(now, request, out),
            Input::Received(frame) => self.received(now, frame, out),
            Input::Unwatch(watcher, reply) => self.unwatch(watcher, reply, out),
            Input::Detach => self.leaving = self.leaving.or(Some(Leaving::Detach)),
            Input::Resolved { host, addresses } => self.resolved(now, host, addresses, out),
            Input::Unresolved(host) => self.unresolved(now, &host, out),
            Input::RuledOut(host) => self.ruled_out.add(host),
            Input::Connected => self.connected(now, out),
            Input::Breaking => {
                if let Phase::Connected(connected) = &mut self.phase {
                    connected.is_broken = true;
                }
            }
            Input::ReconnectAfter(pause) => {
                if matches!(self.phase, Phase::Connected(_)) {
                    self.pacer.set_jitter(now + pause);
                }
            }
            Input::Broken => self.broken(now, out),
            Input::Arriving(xid) => self.arriving(now, xid),
            Input::UpdateHosts(hosts) => self.update_hosts(now, hosts, out),
            Input::KeepNewestIdentity(scheme) => self.auth.keep_newest(&scheme),
            Input::Urgent(is_urgent) => self.is_urgent = is_urgent,
            Input::Probed(host, found) => self.probed(now, host, found),
            Input::SaslReturned(result) => self.sasl_returned(now, result, out),
            Input::RanLate => self.process_paused(now, out),
            Input::Expired if self.ending().is_none() => self.time_out(now, Ending::Expired, out),
            Input::Shutdown => self.shut_down(now, out),
            Input::Expired | Input::Tick => {}
        }
        self.pump(now, out);
        self.on_time(now, out);
    }

    /// Returns when the session needs the next [`Input::Tick`]. This time may change with every
    /// input.
    pub fn next_deadline(&self) -> Moment {
        let session = || self.timers.lost_at().min(self.timers.give_up_at());
        let of_phase = match &self.phase {
            Phase::Waiting(waiting) => self.attempt_at(waiting).min(session()),
            Phase::Resolving(resolving) => resolving.next_at.min(session()),
            Phase::Preparing => session(),
            Phase::Connecting(connecting) => connecting.deadline.min(session()),
            Phase::Handshaking(handshaking) => handshaking.deadline.min(session()),
            Phase::Authenticating(authenticating) => authenticating.deadline.min(session()),
            Phase::Connected(connected) => {
                let dead = connected.dead_at(self.timers.read());
                let ping = connected.last_sent + self.timers.ping();
                dead.min(ping).min(connected.search_at).min(self.silence_deadline(connected))
            }
            Phase::Over(_) => Moment::NEVER,
        };
        of_phase.min(self.inquiry_deadline())
    }

    /// Returns how the session has ended, or `None` if it has not.
    pub fn ending(&self) -> Option<Ending> {
        match self.phase {
            Phase::Over(ending) => Some(ending),
            _ => None,
        }
    }

    /// Returns the server of the present connection, or of the most recent attempt to connect.
    pub(crate) fn host(&self) -> &HostPort {
        &self.host
    }

    /// Returns what the next session of the same application should know about the servers.
    pub(crate) fn history(&self, now: Moment) -> History {
        self.pacer.history(now)
    }

    /// Returns when a connection or a handshake has last ended while its server was silent.
    pub(crate) fn last_silence(&self) -> Moment {
        self.silent_at
    }

    /// Returns whether the client has sent its connect request and waits for the server to confirm
    /// the session.
    pub(crate) fn is_handshaking(&self) -> bool {
        matches!(self.phase, Phase::Handshaking(_))
    }

    /// Returns whether the client logs in by SASL, after the server has confirmed the session.
    pub(crate) fn is_logging_in(&self) -> bool {
        matches!(self.phase, Phase::Authenticating(_))
    }

    /// Returns the present statistics of the session.
    pub fn figures(&self) -> Figures {
        Figures {
            in_flight: self.pending.len(),
            waiting: self.outgoing.len(),
            watches: self.watches.len(),
            pings: self.pings,
            last_ping: self.last_ping,
            last_latency: Duration::from_nanos(self.last_latency),
            max_latency: Duration::from_nanos(self.max_latency),
        }
    }

    /// Returns the time until which the present connection counts as alive, even if no further
    /// answer arrives.
    pub fn live_until(&self) -> Moment {
        self.timers.live_until()
    }

    /// Returns when the newest request was sent that a server has answered.
    pub fn answered_at(&self) -> Moment {
        self.timers.answered_at()
    }

    /// Returns when the session counts as expired if nothing arrives until then.
    pub fn expires_at(&self) -> Moment {
        match &self.phase {
            Phase::Connected(connected) => {
                self.timers.lost_at().max(connected.last_received + self.timers.timeout())
            }
            _ => self.timers.lost_at(),
        }
    }

    /// Returns the time until which the leader certainly keeps the session, as far as committed
    /// writes and handshakes prove it. The result has no meaning if the session has ended.
    pub fn valid_until(&self) -> Moment {
        self.validity.until()
    }

    /// The former name of [`valid_until`](Self::valid_until).
    #[deprecated(since = "0.1.0", note = "use `valid_until`")]
    pub fn assured_until(&self) -> Moment {
        self.valid_until()
    }

    /// Returns the newest transaction that an answer has shown.
    pub fn last_zxid(&self) -> Zxid {
        self.last_zxid
    }

    /// Returns the scheme and the payload of each identity that a server has accepted in this
    /// session.
    pub fn identities(&self) -> Vec<(String, Secret)> {
        self.auth.accepted()
    }

    /// Returns the scheme and the payload of the identity whose refusal has ended the session.
    pub(crate) fn refused_identity(&self) -> Option<(String, Secret)> {
        self.auth.refused()
    }

    /// Returns whether a server has confirmed that the session does not exist any more.
    pub(crate) fn is_end_confirmed(&self) -> bool {
        self.is_expiry_confirmed || self.ending() == Some(Ending::Closed)
    }

    fn submit(&mut self, now: Moment, request: Request<'_, R>, out: &mut Outbox<R>) {
        // After a pause of the process, this may happen before the tick that ends the session. The
        // caller still relies on the session, but the request would come too late.
        if self.is_lost(now) && self.ending().is_none() {
            self.time_out(now, Ending::Expired, out);
        }
        let refused = match (&self.phase, self.leaving) {
            (Phase::Over(ending), _) => Some(*ending),
            (_, Some(_)) => Some(Ending::Closed),
            _ => None,
        };
        if let Some(ending) = refused {
            let failure = Failure { cause: Cause::Ended(ending), sent: false };
            out.push(Output::Reply(request.reply, Err(failure)));
            return;
        }
        match request.op {
            OpCode::Auth => return self.submit_auth(now, request, out),
            OpCode::CloseSession => return self.submit_close(now, request, out),
            _ => {}
        }
        let goes_at_once = self.may_send() && self.outgoing.is_empty();
        if !goes_at_once && self.outgoing.len() >= self.limits.waiting_max {
            let failure = Failure { cause: Cause::Overload, sent: false };
            return out.push(Output::Reply(request.reply, Err(failure)));
        }
        match &request.watch {
            WatchEffect::None => {}
            WatchEffect::Register(registration) => self.watches.expect(registration),
            WatchEffect::Remove { path, kind } => self.before_removal(path, *kind),
        }
        let body = self.without_shadowed_watch(&request);
        // `before_removal` may have queued requests, which must be sent first.
        if goes_at_once && self.outgoing.is_empty() {
            let Request { op, watch, reply, .. } = request;
            self.send(now, op, &body, watch, Some(reply), out);
        } else {
            self.outgoing.push(Request { body: &body, ..request });
        }
    }

    fn submit_auth(&mut self, now: Moment, request: Request<'_, R>, out: &mut Outbox<R>) {
        self.auth.add(request.body, request.reply);
        self.pacer.end_backoff();
        if let Phase::Connected(connected) = &mut self.phase {
            connected.last_sent = now;
            self.auth.sent(request.body);
            put_request(out, Xid::AUTH, OpCode::Auth, request.body);
        }
    }

    /// Handles a request to close the session. On a connection it is sent like any other request,
    /// and during a handshake it waits, because the server may have opened the session already.
    /// Without a connection it cannot be sent, and the session is left to expire. There is one
    /// exception: a client that is in the random pause before reconnecting makes one attempt now,
    /// because without the pause it would already have a connection.
    fn submit_close(&mut self, now: Moment, request: Request<'_, R>, out: &mut Outbox<R>) {
        self.leaving = Some(Leaving::Close);
        self.outgoing.push(request);
        match &self.phase {
            Phase::Waiting(waiting) if self.pacer.only_jitter_remains(now, waiting) => {}
            Phase::Waiting(_) | Phase::Resolving(_) | Phase::Preparing | Phase::Connecting(_) => {
                self.end(Ending::LeftToExpire, out);
            }
            _ => {}
        }
    }

    /// Returns whether the next queued request may be sent. No more requests are sent to a server
    /// that the session is about to leave.
    pub(super) fn may_send(&self) -> bool {
        matches!(&self.phase, Phase::Connected(connected) if !connected.is_broken)
            && self.destination.is_none()
            && self.pending.has_room(&self.limits)
            && !self.pending.ends_with_close()
    }

    /// Sends a request, and records that its answer is awaited.
    pub(super) fn send(
        &mut self,
        now: Moment,
        op: OpCode,
        body: &[u8],
        watch: WatchEffect,
        reply: Option<R>,
        out: &mut Outbox<R>,
    ) {
        let (body, op, is_kept) = match op {
            // Each leader may be of another version, so any answer may lack metadata.
            OpCode::Multi => (self.applied_multi(body), op, true),
            OpCode::RemoveWatches | OpCode::CheckWatches => {
                (Cow::Borrowed(body), op, watch == WatchEffect::None)
            }
            _ => {
                let (op, is_kept) = self.create2.applied(op);
                (Cow::Borrowed(body), op, is_kept)
            }
        };
        let is_kept = is_kept || self.cut_answers.may_include(op, body.len());
        let kept = is_kept.then(|| (*body).into());
        let xid = self.pending.push(now, op, body.len(), watch, reply, kept);
        put_request(out, xid, op, &body);
        if let Phase::Connected(connected) = &mut self.phase {
            connected.last_sent = now;
        }
    }

    /// Sends queued requests up to the limits. Detaches the client if that was requested and no
    /// request is left.
    #[inline]
    pub(super) fn pump(&mut self, now: Moment, out: &mut Outbox<R>) {
        if !self.outgoing.is_empty() || self.pending.is_empty() {
            self.send_queued(now, out);
        }
    }

    fn send_queued(&mut self, now: Moment, out: &mut Outbox<R>) {
        while self.may_send() {
            let Some(Queued { op, body, watch, reply }) = self.outgoing.pop() else {
                break;
            };
            self.send(now, op, &body, watch, reply, out);
        }
        if self.pending.is_empty() {
            self.leave_if_asked(now, out);
        }
        let is_idle = self.outgoing.is_empty() && self.pending.is_empty();
        if self.leaving == Some(Leaving::Detach) && is_idle && self.ending().is_none() {
            self.end(Ending::Detached, out);
        }
    }

    fn unwatch(&mut self, watcher: WatcherId, reply: Option<R>, out: &mut Outbox<R>) {
        let removal = self.watches.release(watcher);
        if let Some(reply) = self.remove_at_server(removal, reply) {
            out.push(Output::Reply(reply, Ok(Answer::done(Xid(0)))));
        }
    }

    /// Requests the removal of a watch from the server. Without a connection this is not necessary,
    /// because the watch has ended with the previous connection. Returns `reply` if nothing was
    /// requested.
    pub(super) fn remove_at_server(
        &mut self,
        removal: Option<Removal>,
        reply: Option<R>,
    ) -> Option<R> {
        let Some(Removal { path, kind }) = removal else { return reply };
        self.restore_shadowed(&path, kind);
        if !matches!(self.phase, Phase::Connected(_)) {
            return reply;
        }
        let mut body = Vec::new();
        body.put(&WatchesRequest { path: (*path).into(), kind: kind.code() });
        self.outgoing.push_own(OpCode::RemoveWatches, body.into(), reply);
        None
    }
}

pub(super) fn put_request<R>(out: &mut Outbox<R>, xid: Xid, op: OpCode, body: &[u8]) {
    out.frame(|bytes| {
        bytes.put(&RequestHeader { xid, op: op.code() });
        bytes.extend_from_slice(body);
    });
}
