//! Establishes connections, handles their loss, and closes those that do not answer in time.

use std::time::Duration;

use super::input::WatchEffect;
use super::machine::{Leaving, Session, put_request};
use super::outgoing::Waiting as Queued;
use super::output::{Cause, Ending, Failure, Notice, Outbox, Output, Unconfirmed};
use super::pending::Sent;
use super::phase::{Authenticating, Connecting, Handshaking, Phase, Waiting};
use crate::hosts::Attempt;
use crate::proto::{JutePut, OpCode, Xid};
use crate::types::moment::Moment;
use crate::types::state::State;

/// The number of requests for which each queue of an idle session may keep memory.
const IDLE_CAPACITY: usize = 64;

impl<R> Session<R> {
    /// Handles a connection that a server has accepted, but whose TLS handshake is not complete.
    pub(crate) fn accepted(&mut self, now: Moment) {
        if let Phase::Connecting(connecting) = &mut self.phase {
            connecting.deadline = self.pacer.accepted(now);
        }
    }

    pub(super) fn connected(&mut self, now: Moment, out: &mut Outbox<R>) {
        if !matches!(self.phase, Phase::Connecting(_)) {
            return;
        }
        let deadline = self.pacer.accepted(now);
        self.phase = Phase::Handshaking(Handshaking { deadline, sent_at: now });
        self.ruled_out.remove(&self.host);
        let seen = self.last_zxid.max(self.reported_zxid);
        let request = self.identity.request(self.timers.requested(), seen, self.read_only_allowed);
        out.frame(|bytes| bytes.put(&request));
    }

    pub(super) fn broken(&mut self, now: Moment, out: &mut Outbox<R>) {
        match self.phase {
            Phase::Waiting(_) | Phase::Resolving(_) | Phase::Preparing | Phase::Over(_) => {}
            Phase::Connecting(_) | Phase::Handshaking(_) | Phase::Authenticating(_) => {
                // A load balancer may give up a frozen server before the client does.
                if self.pacer.is_slow(now) {
                    self.note_timeout(now);
                }
                self.try_next(now, out);
            }
            Phase::Connected(_) => {
                self.closed_by_server(out);
                self.lose_connection(now, out);
            }
        }
    }

    /// Handles a lost connection. All requests fail, even those that were not sent yet: a request
    /// must not take effect if an earlier one may not have.
    pub(super) fn lose_connection(&mut self, now: Moment, out: &mut Outbox<R>) {
        let cause = self.cause_of_first_failure();
        self.pacer.connection_lost();
        self.cut_off(now);
        self.persistent_support = self.persistent_support.outlived();
        self.auth.connection_lost();
        self.try_next(now, out);
        if self.ending().is_none() {
            out.push(Output::State(State::Suspect));
            if let Some(Sent { watch, reply, .. }) = self.pending.pop() {
                self.fail(&watch, reply, Failure { cause, sent: true }, out);
            }
            self.fail_requests(Cause::ConnectionLoss, out);
        }
    }

    /// Returns why the oldest request on a lost connection fails: usually because of the lost
    /// connection alone, but sometimes because its answer is too large.
    fn cause_of_first_failure(&mut self) -> Cause {
        let Phase::Connected(connected) = &self.phase else { return Cause::ConnectionLoss };
        match self.pending.front() {
            Some(sent) if connected.arriving == Some(sent.xid) && self.cut_answers.cut(sent) => {
                Cause::AnswerTooLarge
            }
            _ => Cause::ConnectionLoss,
        }
    }

    /// Gives the session more time to find another server, if the present connection has received
    /// data until now. This method must be called before the connection is given up. The server may
    /// have kept the session alive, although no recent answer proves this.
    pub(super) fn cut_off(&mut self, now: Moment) {
        if self.has_recent_traffic(now) {
            self.timers.cut_off(now);
        }
    }

    /// Returns whether the client is connected and has received something within the last session
    /// timeout.
    fn has_recent_traffic(&self, now: Moment) -> bool {
        match &self.phase {
            Phase::Connected(connected) => now < connected.last_received + self.timers.timeout(),
            _ => false,
        }
    }

    /// Returns whether the session counts as lost. This is never so while bytes arrive: a long
    /// answer may keep all others waiting, including those to pings.
    pub(super) fn is_lost(&self, now: Moment) -> bool {
        now >= self.expires_at()
    }

    /// Chooses the next server and waits for the pause before it. If the session was to be closed,
    /// or no server can be used, ends the session instead.
    pub(super) fn try_next(&mut self, now: Moment, out: &mut Outbox<R>) {
        self.pacer.disconnected(now);
        if self.leaving == Some(Leaving::Close) {
            return self.end(Ending::LeftToExpire, out);
        }
        if self.ruled_out.is_complete(self.hosts.size()) {
            return self.end(Ending::Unreachable, out);
        }
        self.destination = None;
        let answered_at = self.timers.answered_at();
        self.phase = Phase::Waiting(self.pacer.plan(now, &mut *self.hosts, answered_at));
    }

    /// Returns when the client connects to the next server.
    pub(super) fn attempt_at(&self, waiting: &Waiting) -> Moment {
        self.pacer.attempt_at(waiting, !self.outgoing.is_empty())
    }

    pub(super) fn fail_requests(&mut self, cause: Cause, out: &mut Outbox<R>) {
        while let Some(Sent { watch, reply, .. }) = self.pending.pop() {
            self.fail(&watch, reply, Failure { cause, sent: true }, out);
        }
        while let Some(Queued { watch, reply, .. }) = self.outgoing.pop() {
            self.fail(&watch, reply, Failure { cause, sent: false }, out);
        }
    }

    pub(super) fn fail(
        &mut self,
        watch: &WatchEffect,
        reply: Option<R>,
        failure: Failure,
        out: &mut Outbox<R>,
    ) {
        if let WatchEffect::Register(registration) = watch {
            self.watches.settle(registration, None);
        }
        if let Some(reply) = reply {
            out.push(Output::Reply(reply, Err(failure)));
        }
    }

    /// Ends the session: enters a final state and answers every waiting caller. The session puts
    /// out nothing after that.
    pub(super) fn end(&mut self, ending: Ending, out: &mut Outbox<R>) {
        let has_connection = !matches!(
            self.phase,
            Phase::Waiting(_) | Phase::Resolving(_) | Phase::Preparing | Phase::Over(_)
        );
        if has_connection {
            out.push(Output::Disconnect);
        }
        self.phase = Phase::Over(ending);
        out.push(Output::State(ending.state()));
        let cause = Cause::Ended(ending);
        self.fail_requests(cause, out);
        for (waiter, sent) in self.auth.waiters() {
            out.push(Output::Reply(waiter, Err(Failure { cause, sent })));
        }
        for watcher in self.watches.end() {
            out.push(Output::Notify(watcher, Notice::Over(ending)));
        }
    }

    /// Handles the deadlines that have passed at `now`. Most steps only compare the time with the
    /// next deadline.
    #[inline]
    pub(super) fn on_time(&mut self, now: Moment, out: &mut Outbox<R>) {
        if now >= self.next_deadline() {
            self.on_deadline(now, out);
        }
    }

    #[cold]
    fn on_deadline(&mut self, now: Moment, out: &mut Outbox<R>) {
        if self.ending().is_some() {
            return;
        }
        if self.is_lost(now) {
            return self.time_out(now, Ending::Expired, out);
        }
        if now >= self.timers.give_up_at() {
            if matches!(self.phase, Phase::Preparing) {
                out.push(Output::Unconfirmed(Unconfirmed::NoToken));
            }
            return self.time_out(now, Ending::ConnectTimeout, out);
        }
        match &self.phase {
            Phase::Waiting(waiting) if now >= self.attempt_at(waiting) => {
                let host = waiting.host.clone();
                self.resolve(now, Attempt { host, pause: Duration::ZERO }, out);
            }
            Phase::Resolving(resolving) if now >= resolving.next_at => {
                let attempt = self.pacer.next_host(&mut *self.hosts);
                self.resolve(now, attempt, out);
            }
            Phase::Connecting(Connecting { deadline, .. })
            | Phase::Handshaking(Handshaking { deadline, .. })
            | Phase::Authenticating(Authenticating { deadline, .. })
                if now >= *deadline =>
            {
                self.give_up_attempt(now, out);
            }
            Phase::Connected(connected) => {
                if now >= connected.dead_at(self.timers.read()) {
                    self.give_up_connection(now, Unconfirmed::Silent, out);
                } else if now >= self.silence_deadline(connected) {
                    self.on_silence(now, out);
                } else if now >= connected.last_sent + self.timers.ping() {
                    self.ping(now, out);
                    // The session has sent nothing for some time.
                    self.outgoing.shrink_to(IDLE_CAPACITY);
                    self.pending.shrink_to(IDLE_CAPACITY);
                } else if now >= connected.search_at {
                    self.search(out);
                }
            }
            _ => {}
        }
        if now >= self.inquiry_deadline() {
            self.inquire(now, out);
        }
    }

    /// Gives up an attempt to connect whose server has not answered in time.
    pub(super) fn give_up_attempt(&mut self, now: Moment, out: &mut Outbox<R>) {
        out.push(Output::Unconfirmed(match &self.phase {
            Phase::Connecting(_) => Unconfirmed::NoConnection,
            Phase::Authenticating(phase) if phase.asked.is_none() => Unconfirmed::NoToken,
            _ => Unconfirmed::NoAnswer,
        }));
        self.note_timeout(now);
        out.push(Output::Disconnect);
        self.try_next(now, out);
    }

    /// Records that the current attempt to connect has had no reply in time.
    fn note_timeout(&mut self, now: Moment) {
        // The server may still read the handshake, which would give the session back to it.
        if !matches!(self.phase, Phase::Connecting(_)) {
            self.silent_at = now;
        }
        self.pacer.timed_out(now, self.identity.is_known);
        self.pacer.postpone(&self.host, self.hosts.size());
    }

    /// Ends the session because it has expired, or because the connect timeout has passed. That
    /// also ends the current attempt, whose wait counts for the next session of a supervisor.
    pub(super) fn time_out(&mut self, now: Moment, ending: Ending, out: &mut Outbox<R>) {
        if self.pacer.is_slow(now) {
            self.note_timeout(now);
        }
        self.pacer.disconnected(now);
        self.end(ending, out);
    }

    /// Handles a pause of the process. The session could not send pings during the pause, so the
    /// server may have had no reason to send anything. The connection counts as dead only if the
    /// server does not answer a ping now. The server gets half of the time that the session has
    /// left. The other half remains for connecting to another server.
    pub(super) fn process_paused(&mut self, now: Moment, out: &mut Outbox<R>) {
        if self.is_lost(now) {
            return;
        }
        let timeout = self.timers.timeout();
        if let Phase::Connected(connected) = &mut self.phase {
            let left = (connected.last_received + timeout).since(now);
            connected.answer_by = now + left / 2;
            self.ping(now, out);
        }
    }

    pub(super) fn ping(&mut self, now: Moment, out: &mut Outbox<R>) {
        if let Phase::Connected(connected) = &mut self.phase {
            connected.last_sent = now;
            if self.pending.ends_with_close() {
                return;
            }
            connected.pings.push_back(now);
            self.pings += 1;
            put_request(out, Xid::PING, OpCode::Ping, &[]);
        }
    }
}
