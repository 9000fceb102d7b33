//! The SASL login, which comes before all other requests on a connection, if it is configured.
//!
//! A mechanism that may block is never called by the session itself. The session puts out each step
//! of the login, and the task of the session runs it on a thread. The first step comes before the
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
        let random = u128::from(self.random.next_u64()) << 64 | u128::from(self.random.next_u64());
        let conversation = self.mechanism.begin(host, random.to_be_bytes());
        self.work(conversation, Call::Open)
    }

    fn work(&mut self, conversation: Box<dyn SaslConversation>, call: Call) -> SaslWork {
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
        SaslResult { number, outcome: next.map(|next| Progress { conversation, next }) }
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
    /// If the mechanism may block, requests the first message of the login before the session
    /// connects, and returns `true`. Otherwise there is nothing to prepare.
    pub(super) fn prepare_sasl(&mut self, out: &mut Outbox<R>) -> bool {
        let Some(sasl) = &mut self.sasl else { return false };
        sasl.prepared = None;
        if !sasl.mechanism.may_block() {
            return false;
        }
        self.phase = Phase::Preparing;
        out.push(Output::RunSasl(sasl.begin(&self.host)));
        true
    }

    /// Begins the login after a server has confirmed the session. Returns `false` if SASL is not
    /// configured.
    pub(super) fn begin_sasl(
        &mut self,
        now: Moment,
        deadline: Moment,
        read_only: bool,
        out: &mut Outbox<R>,
    ) -> bool {
        let Some(sasl) = &mut self.sasl else { return false };
        self.phase = Phase::Authenticating(Authenticating { deadline, read_only, asked: None });
        match sasl.prepared.take() {
            Some(progress) => self.proceed_with_sasl(now, progress, out),
            None => {
                let work = sasl.begin(&self.host);
                self.run_sasl(now, work, out);
            }
        }
        true
    }

    pub(super) fn sasl_answered(&mut self, now: Moment, frame: &Bytes, out: &mut Outbox<R>) {
        let Phase::Authenticating(phase) = &mut self.phase else { return };
        let mut from = Decoder::new(frame);
        let Ok(header) = from.read::<ReplyHeader>() else {
            return self.give_up_server(now, out);
        };
        // This connection has no watches yet, so a notification concerns no watcher.
        if header.xid == Xid::NOTIFICATION {
            return;
        }
        let Some(asked) = phase.asked.take_if(|asked| asked.xid == header.xid) else {
            return self.give_up_server(now, out);
        };
        self.timers.answered(asked.sent_at);
        if header.error != ErrorCode::Ok {
            let error = match header.error {
                // Servers that require SASL answer a wrong user or password in this way.
                ErrorCode::SessionClosedRequireSaslAuth | ErrorCode::AuthFailed => {
                    asked.conversation.refused()
                }
                ErrorCode::Unimplemented => {
                    SaslError::new("the server does not support logins by SASL")
                }
                error => SaslError::new(format!("the server refuses the login: {error}")),
            };
            return self.refuse_sasl(now, error, out);
        }
        let Ok(SaslRequest { token }) = from.read() else {
            return self.give_up_server(now, out);
        };
        if let Some(sasl) = &mut self.sasl {
            let work = sasl.work(asked.conversation, Call::Answer(token.map(Secret::new)));
            self.run_sasl(now, work, out);
        }
    }

    /// Handles the result of a step, unless its connection was given up in the meantime.
    pub(super) fn sasl_returned(&mut self, now: Moment, result: SaslResult, out: &mut Outbox<R>) {
        let is_awaited = match &self.phase {
            Phase::Preparing => true,
            Phase::Authenticating(phase) => phase.asked.is_none(),
            _ => false,
        };
        let Some(sasl) = &mut self.sasl else { return };
        if !is_awaited || result.number != sasl.step {
            return;
        }
        match result.outcome {
            Err(error) => self.refuse_sasl(now, error, out),
            Ok(progress) if matches!(self.phase, Phase::Preparing) => {
                sasl.prepared = Some(progress);
                self.connect(now, out);
            }
            Ok(progress) => self.proceed_with_sasl(now, progress, out),
        }
    }

    /// Runs a step of the login immediately, or requests that the task of the session runs it on a
    /// thread, if the mechanism may block.
    fn run_sasl(&mut self, now: Moment, work: SaslWork, out: &mut Outbox<R>) {
        if self.sasl.as_ref().is_some_and(|sasl| sasl.mechanism.may_block()) {
            out.push(Output::RunSasl(work));
        } else {
            self.sasl_returned(now, work.run(), out);
        }
    }

    fn proceed_with_sasl(&mut self, now: Moment, progress: Progress, out: &mut Outbox<R>) {
        let Progress { conversation, next } = progress;
        match next {
            SaslStep::Send(token) => {
                let xid = self.send_token(&token, out);
                if let Phase::Authenticating(phase) = &mut self.phase {
                    phase.asked = Some(PendingSasl { conversation, xid, sent_at: now });
                }
            }
            SaslStep::Done => {
                let Phase::Authenticating(Authenticating { read_only, .. }) = self.phase else {
                    return;
                };
                out.push(Output::SaslAuthenticated);
                self.enter_connected(now, read_only, out);
            }
        }
    }

    /// Leaves a server and tries the next one, because the server does not follow the protocol, or
    /// because the SASL mechanism has no message for the server at the moment.
    fn give_up_server(&mut self, now: Moment, out: &mut Outbox<R>) {
        if !matches!(self.phase, Phase::Preparing) {
            out.push(Output::Disconnect);
        }
        self.try_next(now, out);
    }

    fn send_token(&mut self, token: &[u8], out: &mut Outbox<R>) -> Xid {
        let mut body = Vec::new();
        body.put(&SaslRequest { token: Some(token) });
        let xid = self.pending.take_xid();
        put_request(out, xid, OpCode::Sasl, &body);
        xid
    }

    fn refuse_sasl(&mut self, now: Moment, error: SaslError, out: &mut Outbox<R>) {
        if error.is_temporary() {
            out.push(Output::SaslPostponed(error));
            return self.give_up_server(now, out);
        }
        out.push(Output::SaslFailed(error));
        self.end(Ending::AuthFailed, out);
    }
}
