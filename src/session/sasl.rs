//! The SASL login, which comes before all other requests on a connection, if it is configured.
//!
//! A mechanism that may block is never called by the session itself. The session outputs each step
//! of the login, and the session's task runs it on a thread. The first step comes before the
//! session connects, so that a slow ticket server takes no time from the attempt to connect.

use std::sync::Arc;

use bytes::Bytes;

use super::machine::{Session, put_request};
use super::output::{Ending, Outbox, Output};
use super::phase::{Authenticating, PendingSasl, Phase};
use crate::hosts::connect_string::HostPort;
use crate::proto::requests::SaslRequest;
use crate::proto::{Decoder, ErrorCode, JutePut, OpCode, ReplyHeader, Xid};
use crate::sasl::{SaslConversation, SaslError, SaslMechanism, SaslStep};
use crate::types::moment::Moment;
use crate::types::random::Random;
use crate::types::secret::Secret;

/// The SASL login of a session, which is repeated on each connection.
#[derive(Debug)]
pub struct Sasl {
    mechanism: Arc<dyn SaslMechanism>,
    random: Random,
    /// The number of the newest step. Results of earlier steps belong to connections that were
    /// given up.
    step: u64,
    /// The first message for the next connection, if the mechanism may block.
    prepared: Option<Progress>,
}

/// One step of a login, which [`run`](Self::run) executes by calling the mechanism.
#[derive(Debug)]
pub struct SaslWork {
    number: u64,
    conversation: Box<dyn SaslConversation>,
    call: Call,
}

/// The method that a step of a login calls.
#[derive(Debug)]
enum Call {
    Open,
    /// `answer`, with the message that the server has sent.
    Answer(Option<Secret>),
}

/// The result of one step of a login.
#[derive(Debug)]
pub struct SaslResult {
    number: u64,
    outcome: Result<Progress, SaslError>,
}

/// A login after a successful step, and what it does next.
#[derive(Debug)]
struct Progress {
    conversation: Box<dyn SaslConversation>,
    next: SaslStep,
}

impl Sasl {
    /// Creates the login of a session from a mechanism and the seed of its random numbers.
    pub fn new(mechanism: Arc<dyn SaslMechanism>, seed: u64) -> Self {
        Self { mechanism, random: Random::new(seed), step: 0, prepared: None }
    }

    /// Begins a new login to `host`, and returns its first step.
    fn begin(&mut self, host: &HostPort) -> SaslWork {
        let high_bits = u128::from(self.random.next_u64());
        let low_bits = u128::from(self.random.next_u64());
        let random = high_bits << 64 | low_bits;

        let conversation = self.mechanism.begin(host, random.to_be_bytes());
        self.next_step(conversation, Call::Open)
    }

    fn next_step(&mut self, conversation: Box<dyn SaslConversation>, call: Call) -> SaslWork {
        self.step += 1;
        SaslWork { number: self.step, conversation, call }
    }
}

impl SaslWork {
    /// Calls the mechanism. This may block the thread.
    pub fn run(self) -> SaslResult {
        let Self { number, mut conversation, call } = self;
        let next = match &call {
            Call::Open => conversation.open().map(SaslStep::Send),
            Call::Answer(token) => conversation.answer(token.as_ref().map(Secret::expose)),
        };

        let outcome = next.map(|next| Progress { conversation, next });
        SaslResult { number, outcome }
    }

    /// Returns the number of the step.
    pub fn number(&self) -> u64 {
        self.number
    }
}

impl SaslResult {
    /// Creates the result of a step that could not be run, or whose thread has panicked.
    pub fn failed(number: u64, error: SaslError) -> Self {
        Self { number, outcome: Err(error) }
    }
}

impl<R> Session<R> {
    /// If the mechanism may block, requests the first token of the login before the session
    /// connects, and returns `true`. Otherwise there is nothing to prepare.
    pub(super) fn prepare_sasl(&mut self, out: &mut Outbox<R>) -> bool {
        let Some(sasl) = &mut self.sasl else { return false };

        // Every connection needs a new token.
        sasl.prepared = None;
        if !sasl.mechanism.may_block() {
            return false;
        }

        self.phase = Phase::Preparing;
        out.push(Output::RunSasl(sasl.begin(&self.host)));
        true
    }

    /// Begins the login after a server has confirmed the session. A successful login ends in
    /// [`enter_connected`](Self::enter_connected).
    pub(super) fn begin_sasl(
        &mut self,
        now: Moment,
        deadline: Moment,
        read_only: bool,
        out: &mut Outbox<R>,
    ) {
        let Some(sasl) = &mut self.sasl else { return };
        self.phase = Phase::Authenticating(Authenticating { deadline, read_only, asked: None });

        match sasl.prepared.take() {
            Some(progress) => self.continue_sasl(now, progress, out),
            None => {
                let work = sasl.begin(&self.host);
                self.run_sasl(now, work, out);
            }
        }
    }

    /// Handles a frame during the login, and passes the server's token to the mechanism.
    pub(super) fn handle_sasl_reply(&mut self, now: Moment, frame: &Bytes, out: &mut Outbox<R>) {
        let Phase::Authenticating(login) = &mut self.phase else { return };

        let mut decoder = Decoder::new(frame);
        let Ok(header) = decoder.read::<ReplyHeader>() else {
            return self.give_up_login(now, out);
        };
        // This connection has no watches yet, so an event concerns no watcher.
        if header.xid == Xid::NOTIFICATION {
            return;
        }

        let request = match login.asked.take() {
            Some(request) if request.xid == header.xid => request,
            // Only the SASL request can have a reply now.
            _ => return self.give_up_login(now, out),
        };
        self.timers.record_reply(request.sent_at);

        if header.error != ErrorCode::Ok {
            let error = match header.error {
                // Servers that require SASL refuse a wrong user or password in this way.
                ErrorCode::SessionClosedRequireSaslAuth | ErrorCode::AuthFailed => {
                    request.conversation.refused()
                }
                ErrorCode::Unimplemented => {
                    SaslError::new("the server does not support logins by SASL")
                }
                error => SaslError::new(format!("the server refuses the login: {error}")),
            };
            return self.handle_sasl_error(now, error, out);
        }

        let Ok(SaslRequest { token }) = decoder.read() else {
            return self.give_up_login(now, out);
        };
        if let Some(sasl) = &mut self.sasl {
            let call = Call::Answer(token.map(Secret::new));
            let work = sasl.next_step(request.conversation, call);
            self.run_sasl(now, work, out);
        }
    }

    /// Handles the result of one step of the mechanism.
    pub(super) fn handle_sasl_result(
        &mut self,
        now: Moment,
        result: SaslResult,
        out: &mut Outbox<R>,
    ) {
        let Some(sasl) = &mut self.sasl else { return };

        // The step may belong to a connection that was given up in the meantime.
        let is_awaited = match &self.phase {
            Phase::Preparing => true,
            Phase::Authenticating(login) => login.asked.is_none(),
            _ => false,
        };
        if !is_awaited || result.number != sasl.step {
            return;
        }

        match result.outcome {
            Err(error) => self.handle_sasl_error(now, error, out),
            // `begin_sasl` sends the first token after the handshake.
            Ok(progress) if matches!(self.phase, Phase::Preparing) => {
                sasl.prepared = Some(progress);
                self.start_connecting(now, out);
            }
            Ok(progress) => self.continue_sasl(now, progress, out),
        }
    }

    /// Runs a step of the login immediately. If the mechanism may block, requests instead that the
    /// session's task runs it on a thread.
    fn run_sasl(&mut self, now: Moment, work: SaslWork, out: &mut Outbox<R>) {
        if self.sasl.as_ref().is_some_and(|sasl| sasl.mechanism.may_block()) {
            out.push(Output::RunSasl(work));
        } else {
            self.handle_sasl_result(now, work.run(), out);
        }
    }

    /// Sends the mechanism's next token, or completes the login.
    fn continue_sasl(&mut self, now: Moment, progress: Progress, out: &mut Outbox<R>) {
        let Progress { conversation, next } = progress;
        match next {
            SaslStep::Send(token) => {
                let xid = self.send_token(&token, out);
                if let Phase::Authenticating(login) = &mut self.phase {
                    login.asked = Some(PendingSasl { conversation, xid, sent_at: now });
                }
            }
            SaslStep::Done => {
                if let Phase::Authenticating(Authenticating { read_only, .. }) = self.phase {
                    out.push(Output::SaslAuthenticated);
                    self.enter_connected(now, read_only, out);
                }
            }
        }
    }

    /// Sends a `sasl` request, and returns its xid. The reply goes to
    /// [`handle_sasl_reply`](Self::handle_sasl_reply).
    fn send_token(&mut self, token: &[u8], out: &mut Outbox<R>) -> Xid {
        let mut body = Vec::new();
        body.put(&SaslRequest { token: Some(token) });

        let xid = self.pending.take_xid();
        put_request(out, xid, OpCode::Sasl, &body);
        xid
    }

    /// Tries the next server after a temporary error, and ends the session after a permanent one.
    fn handle_sasl_error(&mut self, now: Moment, error: SaslError, out: &mut Outbox<R>) {
        if error.is_temporary() {
            out.push(Output::SaslPostponed(error));
            self.give_up_login(now, out);
        } else {
            out.push(Output::SaslFailed(error));
            self.end(Ending::AuthFailed, out);
        }
    }

    /// Leaves a server and tries the next one, because the server does not follow the protocol, or
    /// because the SASL mechanism has no token for the server at the moment.
    fn give_up_login(&mut self, now: Moment, out: &mut Outbox<R>) {
        // While the first token is prepared, there is no connection yet.
        if !matches!(self.phase, Phase::Preparing) {
            out.push(Output::Disconnect);
        }
        self.schedule_next_attempt(now, out);
    }
}
