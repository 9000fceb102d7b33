//! Tests of the SASL login, which comes before everything else on a connection.

use super::*;
use crate::proto::requests::SaslRequest;
use crate::sasl::{SaslConversation, SaslError, SaslMechanism, SaslStep};

/// A SASL mechanism for tests. It sends `hello`, answers `more` with `and more`, and accepts a
/// server that sends `bye`.
#[derive(Debug)]
pub(super) struct Polite;

impl SaslMechanism for Polite {
    fn begin(&self, _: &HostPort, random: [u8; 16]) -> Box<dyn SaslConversation> {
        assert_ne!(random, [0; 16]);
        Box::new(Polite)
    }
}

impl SaslConversation for Polite {
    fn open(&mut self) -> Result<Vec<u8>, SaslError> {
        Ok(b"hello".to_vec())
    }

    fn answer(&mut self, token: Option<&[u8]>) -> Result<SaslStep, SaslError> {
        match token {
            Some(b"more") => Ok(SaslStep::Send(b"and more".to_vec())),
            Some(b"bye") => Ok(SaslStep::Done),
            _ => Err(SaslError::new("impolite")),
        }
    }
}

pub(super) fn polite() -> Config {
    Config { sasl: Some(Sasl::new(Arc::new(Polite), 1)), ..config() }
}

impl Pair {
    fn token(&mut self, xid: i32, token: Option<&[u8]>) {
        self.receive(|out| {
            out.put(&ReplyHeader { xid: Xid(xid), zxid: Zxid::ZERO, error: ErrorCode::Ok });
            out.put(&SaslRequest { token });
        });
    }

    /// Returns the SASL messages that the client has sent since the last call. It must have sent
    /// nothing else.
    fn tokens(&mut self) -> Vec<String> {
        let frames = std::mem::take(&mut self.inbox);
        let token = |frame: &Vec<u8>| {
            let mut from = Decoder::new(frame);
            let header: RequestHeader = from.read().unwrap();
            assert_eq!(header.op, OpCode::Sasl.code());
            let SaslRequest { token } = from.read().unwrap();
            String::from_utf8(token.unwrap().to_vec()).unwrap()
        };
        frames.iter().map(token).collect()
    }
}

#[test]
fn requests_wait_for_the_end_of_the_sasl_exchange() {
    let mut pair = Pair::new(polite());
    pair.submit(OpCode::Auth, "identity");
    pair.submit(OpCode::GetData, "a");
    pair.shake_hands(7);
    assert_eq!(pair.tokens(), ["hello"]);
    pair.submit(OpCode::SetData, "b");
    pair.token(1, Some(b"more"));
    assert_eq!(pair.tokens(), ["and more"]);
    pair.log();
    pair.token(2, Some(b"bye"));
    assert_eq!(pair.log(), ["authenticated", "state Connected"]);
    let expected = [(-4, OpCode::Auth), (3, OpCode::GetData), (4, OpCode::SetData)];
    assert_eq!(pair.requests(), expected);
}

#[test]
fn every_connection_is_authenticated_before_watches_are_restored() {
    let mut pair = Pair::new(polite());
    pair.shake_hands(7);
    pair.token(1, Some(b"bye"));
    pair.watch(1, "/a", Want::Data, "r");
    pair.reply(2, 1, ErrorCode::Ok);
    pair.step(Input::Broken);
    pair.shake_hands(7);
    assert_eq!(pair.tokens(), ["hello"]);
    pair.token(3, Some(b"bye"));
    assert_eq!(pair.requests(), [(4, OpCode::SetWatches)]);
}

#[test]
fn failed_authentication_ends_the_session_with_a_reason() {
    type Script = fn(&mut Pair);
    let refusal: Script = |pair| pair.reply(1, 0, ErrorCode::AuthFailed);
    let impostor: Script = |pair| pair.token(1, Some(b"who?"));
    let no_login: Script = |pair| pair.token(1, None);
    let scripts = [(refusal, "refused"), (impostor, "impolite"), (no_login, "impolite")];
    for (script, why) in scripts {
        let mut pair = Pair::new(polite());
        pair.submit(OpCode::GetData, "a");
        pair.shake_hands(7);
        pair.log();
        script(&mut pair);
        let log = pair.log();
        assert!(log[0].contains(why), "{log:?}");
        let rest = ["disconnect", "state AuthFailed", "a failed unsent Ended(AuthFailed)"];
        assert_eq!(log[1..], rest);
        assert!(pair.tokens().len() <= 1);
    }
}

#[test]
fn authentication_starts_again_after_a_lost_connection() {
    let mut pair = Pair::new(polite());
    pair.submit(OpCode::GetData, "a");
    pair.shake_hands(7);
    pair.log();
    pair.step(Input::Broken);
    pair.wait(Duration::from_millis(20));
    assert_eq!(pair.log(), ["connect zk:1"]);
    pair.step(Input::Connected);
    let frame = pair.inbox.pop().unwrap();
    let request: ConnectRequest<'_> = Decoder::new(&frame).read().unwrap();
    assert_eq!(request.session_id, SessionId(7));
    pair.inbox.clear();
    pair.greet(7, 9000);
    pair.token(2, Some(b"bye"));
    assert_eq!(pair.requests(), [(2, OpCode::Sasl), (3, OpCode::GetData)]);
}

#[test]
fn sasl_login_has_a_timeout() {
    let mut pair = Pair::new(Config { hosts: ring(1..4), ..polite() });
    pair.shake_hands(7);
    pair.log();
    pair.wait(T / 3);
    assert_eq!(pair.log()[0], "disconnect");
    pair.shake_hands(7);
    pair.wait(Duration::from_secs(2));
    assert_eq!(pair.log().last().unwrap(), "state Closed");
    assert_eq!(pair.session.ending(), Some(Ending::ConnectTimeout));
}

#[test]
fn client_leaves_a_server_after_an_unexpected_sasl_reply() {
    let mut pair = Pair::new(polite());
    pair.submit(OpCode::GetData, "a");
    pair.shake_hands(7);
    pair.log();
    pair.token(9, Some(b"bye"));
    assert_eq!(pair.log(), ["disconnect"]);
    pair.wait(Duration::from_millis(20));
    assert_eq!(pair.log(), ["connect zk:1"]);
}

#[test]
fn closing_the_session_waits_for_the_end_of_the_sasl_exchange() {
    let mut pair = Pair::new(polite());
    pair.shake_hands(7);
    pair.submit(OpCode::CloseSession, "close");
    assert_eq!(pair.tokens(), ["hello"]);
    pair.token(1, Some(b"bye"));
    assert_eq!(pair.requests(), [(2, OpCode::CloseSession)]);
}

/// A SASL mechanism for tests that behaves like [`Polite`], but may block.
#[derive(Debug)]
struct BlockingMechanism;

impl SaslMechanism for BlockingMechanism {
    fn begin(&self, host: &HostPort, random: [u8; 16]) -> Box<dyn SaslConversation> {
        Polite.begin(host, random)
    }

    fn may_block(&self) -> bool {
        true
    }
}

fn blocking() -> Config {
    Config { sasl: Some(Sasl::new(Arc::new(BlockingMechanism), 1)), ..config() }
}

impl Pair {
    /// Runs the step of the login that the session has requested. There must be exactly one.
    fn run_step(&mut self) {
        let work = self.steps.pop().expect("the login has a step to run");
        assert!(self.steps.is_empty());
        self.step(Input::SaslReturned(work.run()));
    }
}

#[test]
fn client_waits_for_the_first_sasl_token_before_it_connects() {
    let mut pair = Pair::new(blocking());
    pair.submit(OpCode::GetData, "a");
    // The attempt to connect, which has a timeout, has not begun yet.
    pair.wait(Duration::from_secs(4));
    assert!(pair.log().is_empty());
    pair.run_step();
    assert_eq!(pair.log(), ["connect zk:1"]);
    pair.shake_hands(7);
    assert_eq!(pair.tokens(), ["hello"]);
    pair.token(1, Some(b"more"));
    assert!(pair.tokens().is_empty(), "the next token was not made yet");
    pair.run_step();
    assert_eq!(pair.tokens(), ["and more"]);
    pair.token(2, Some(b"bye"));
    pair.run_step();
    assert_eq!(pair.log(), ["authenticated", "state Connected"]);
    assert_eq!(pair.requests(), [(3, OpCode::GetData)]);
}

#[test]
fn every_connection_uses_a_new_sasl_token() {
    let mut pair = Pair::new(blocking());
    pair.run_step();
    pair.shake_hands(7);
    pair.token(1, Some(b"more"));
    let late = pair.steps.pop().unwrap();
    pair.log();
    pair.step(Input::Broken);
    pair.wait(Duration::from_millis(20));
    assert!(pair.log().is_empty());
    pair.step(Input::SaslReturned(late.run()));
    assert!(pair.log().is_empty(), "the result belongs to the lost connection");
    pair.run_step();
    assert_eq!(pair.log(), ["connect zk:1"]);
    pair.shake_hands(7);
    assert_eq!(pair.tokens(), ["hello"]);
}

#[test]
fn creation_of_the_first_sasl_token_is_repeated_after_an_error() {
    let mut pair = Pair::new(blocking());
    let step = pair.steps.pop().unwrap();
    let error = SaslError::new("no thread is free").temporary();
    pair.step(Input::SaslReturned(SaslResult::failed(step.number(), error)));
    assert_eq!(pair.log(), ["postponed: SASL: no thread is free"]);
    pair.wait(Duration::from_millis(20));
    pair.run_step();
    assert_eq!(pair.log(), ["connect zk:1"]);
}

#[test]
fn connect_timeout_includes_the_wait_for_the_first_sasl_token() {
    let mut pair = Pair::new(blocking());
    pair.wait(Duration::from_secs(5));
    assert_eq!(pair.session.ending(), Some(Ending::ConnectTimeout));
    pair.run_step();
    assert_eq!(pair.log(), ["state Closed"]);
}

#[test]
fn closing_the_session_does_not_wait_for_the_first_sasl_token() {
    let mut pair = Pair::new(blocking());
    pair.submit(OpCode::CloseSession, "close");
    assert_eq!(pair.session.ending(), Some(Ending::LeftToExpire));
    assert!(!pair.log().contains(&"disconnect".to_owned()), "there is no connection");
}

/// A SASL mechanism for tests that has no ticket at the moment.
#[derive(Debug)]
struct Unready;

impl SaslMechanism for Unready {
    fn begin(&self, _: &HostPort, _: [u8; 16]) -> Box<dyn SaslConversation> {
        Box::new(Self)
    }
}

impl SaslConversation for Unready {
    fn open(&mut self) -> Result<Vec<u8>, SaslError> {
        Err(SaslError::new("no ticket server answers").temporary())
    }

    fn answer(&mut self, _: Option<&[u8]>) -> Result<SaslStep, SaslError> {
        Ok(SaslStep::Done)
    }
}

#[test]
fn client_reconnects_after_a_temporary_sasl_error() {
    let mut pair = Pair::new(Config { sasl: Some(Sasl::new(Arc::new(Unready), 1)), ..config() });
    pair.shake_hands(7);
    assert_eq!(
        pair.log(),
        ["connect zk:1", "postponed: SASL: no ticket server answers", "disconnect"]
    );
    pair.wait(Duration::from_millis(20));
    assert_eq!(pair.log(), ["connect zk:1"]);
}

/// Otherwise, an impostor would only have to say that it is read-only.
#[test]
fn read_only_server_gets_no_request_before_the_login() {
    let mut pair = Pair::new(Config { read_only: true, ..polite() });
    pair.submit(OpCode::GetData, "a");
    pair.step(Input::Connected);
    pair.inbox.clear();
    pair.greet_as(7, 9000, true);
    assert_eq!(pair.tokens(), ["hello"]);
    pair.log();
    pair.token(1, Some(b"bye"));
    assert_eq!(pair.log(), ["authenticated", "state ConnectedReadOnly"]);
}

/// Otherwise, an impostor could replay the proof from an earlier login.
#[cfg(feature = "sasl")]
#[test]
fn same_challenge_gets_another_response_in_each_login() {
    let mechanism = Arc::new(crate::sasl::DigestMd5::new("bob", "secret"));
    let mut pair = Pair::new(Config { sasl: Some(Sasl::new(mechanism, 1)), ..config() });
    let [first, second] = [1, 3].map(|xid| {
        pair.shake_hands(7);
        pair.token(xid, Some(b"nonce=n,algorithm=md5-sess"));
        let response = pair.tokens().remove(1);
        pair.step(Input::Broken);
        pair.wait(Duration::from_millis(20));
        response
    });
    assert_ne!(first, second);
}

#[test]
fn client_leaves_a_server_after_a_truncated_sasl_reply() {
    let without_header: fn(&mut Pair) = |pair| pair.receive(|_| {});
    let without_token: fn(&mut Pair) = |pair| pair.reply(1, 0, ErrorCode::Ok);
    for reply in [without_header, without_token] {
        let mut pair = Pair::new(polite());
        pair.shake_hands(7);
        pair.log();
        reply(&mut pair);
        assert_eq!(pair.log(), ["disconnect"]);
    }
}
