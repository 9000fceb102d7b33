//! Servers that send wrong replies, too many, or none. Operations fail with the right outcome, the
//! client continues, and invalid data is never accepted.

use std::error::Error as _;
use std::time::Duration;

use znode::__private::proto::multi::{MultiResponse, MultiResult};
use znode::__private::proto::replies::{Create2Reply, DataReply, PathReply};
use znode::__private::proto::{ErrorCode, JutePut, OpCode, ReplyHeader, Xid, Zxid};
use znode::sasl::{SaslConversation, SaslError, SaslMechanism, SaslStep};
use znode::{
    Client, ConnectOptions, CreateMode, ErrorKind, EventType, HostPort, Op, Outcome, SessionId,
    Stat, State,
};
use znode_tests::support::{Capture, reserved_address, spawn};

use crate::fixture::{reach, soon};
use crate::script::{Peer, Script, TIMEOUT_MS};
use crate::sessions::paused::now;

fn timeout() -> Duration {
    Duration::from_millis(u64::try_from(TIMEOUT_MS).unwrap())
}

/// Checks that the same session works on the next connection, whatever the server has done.
async fn session_continues(client: &Client, script: &mut Script) -> Peer {
    let mut peer = script.accept().await;
    assert_eq!(peer.greet(7).await.session, SessionId(7));
    let read = client.get_data("/again");
    loop {
        let request = peer.request().await;
        if request.op == OpCode::GetData {
            peer.answer_with(request.xid, 9, &DataReply { data: None, stat: Stat::default() })
                .await;
            break;
        }
    }
    soon(read).await.unwrap();
    peer
}

/// Checks that these bytes, in place of a reply, break the connection, but not the session.
async fn breaks_the_connection(bytes: &[u8]) {
    let (client, mut peer, mut script) = Script::connected().await;
    let read = client.get_data("/a");
    peer.expect(OpCode::GetData).await;
    peer.raw(bytes).await;
    let error = soon(read).await.unwrap_err();
    assert_eq!((error.kind(), error.outcome()), (ErrorKind::ConnectionLoss, Outcome::Unknown));
    assert_eq!(peer.frame().await, None);
    session_continues(&client, &mut script).await;
}

/// Returns a frame with this payload.
fn frame(write: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut payload = Vec::new();
    write(&mut payload);
    let mut frame = Vec::new();
    frame.put_buffer(Some(&payload));
    frame
}

fn header(xid: i32) -> ReplyHeader {
    ReplyHeader { xid: Xid(xid), zxid: Zxid(1), error: ErrorCode::Ok }
}

#[tokio::test(start_paused = true)]
async fn a_reply_with_an_unexpected_xid_breaks_the_connection() {
    breaks_the_connection(&frame(|out| out.put(&header(5)))).await;
}

/// The client has sent no credentials.
#[tokio::test(start_paused = true)]
async fn an_unexpected_reply_to_credentials_breaks_the_connection() {
    breaks_the_connection(&frame(|out| out.put(&header(-4)))).await;
}

#[tokio::test(start_paused = true)]
async fn a_frame_without_a_complete_header_breaks_the_connection() {
    breaks_the_connection(&frame(|out| out.put(&1i32))).await;
    breaks_the_connection(&frame(|_| {})).await;
}

#[tokio::test(start_paused = true)]
async fn an_invalid_frame_length_breaks_the_connection() {
    breaks_the_connection(&(-1i32).to_be_bytes()).await;
    breaks_the_connection(&i32::MIN.to_be_bytes()).await;
    breaks_the_connection(&i32::MAX.to_be_bytes()).await;
    breaks_the_connection(b"HTTP/1.1 400 Bad Request\r\n\r\n").await;
}

#[tokio::test(start_paused = true)]
async fn read_fails_at_once_if_its_reply_is_longer_than_the_client_accepts() {
    let (client, mut peer, mut script) = Script::connected().await;
    let read = client.get_data("/a");
    let xid = peer.expect(OpCode::GetData).await.xid;
    peer.raw(&[(66_i32 << 20).to_be_bytes(), xid.to_be_bytes()].concat()).await;
    assert_eq!(soon(read).await.unwrap_err().kind(), ErrorKind::AnswerTooLarge);
    session_continues(&client, &mut script).await;
}

#[tokio::test(start_paused = true)]
async fn a_reply_without_a_request_breaks_the_connection() {
    let (client, mut peer, mut script) = Script::connected().await;
    peer.answer(1, 1, ErrorCode::Ok).await;
    assert_eq!(peer.frame().await, None);
    session_continues(&client, &mut script).await;
}

#[tokio::test(start_paused = true)]
async fn a_reply_to_a_ping_that_was_not_sent_is_ignored() {
    let (client, mut peer, _script) = Script::connected().await;
    peer.answer(-2, 0, ErrorCode::Ok).await;
    let read = client.get_data("/a");
    let request = peer.expect(OpCode::GetData).await;
    peer.answer(request.xid, 1, ErrorCode::NoNode).await;
    assert_eq!(soon(read).await.unwrap_err().kind(), ErrorKind::NoNode);
    assert_eq!(client.state(), State::Connected);
}

#[tokio::test(start_paused = true)]
async fn an_unknown_error_code_is_returned_unchanged() {
    let (client, mut peer, _script) = Script::connected().await;
    let read = client.get_data("/a");
    let request = peer.expect(OpCode::GetData).await;
    peer.answer(request.xid, 1, ErrorCode::Other(-999)).await;
    let error = soon(read).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Other(ErrorCode::Other(-999)));
    assert_eq!(error.outcome(), Outcome::Rejected);
}

#[tokio::test(start_paused = true)]
async fn a_reply_that_is_too_short_does_not_affect_other_requests() {
    let (client, mut peer, _script) = Script::connected().await;
    let (created, read) = (client.create("/a", "", CreateMode::Persistent), client.get_data("/a"));
    let request = peer.expect(OpCode::Create2).await;
    peer.answer_with(request.xid, 1, &PathReply { path: "/a".into() }).await;
    let request = peer.expect(OpCode::GetData).await;
    peer.answer_with(request.xid, 2, &DataReply { data: Some(b"x"), stat: Stat::default() }).await;
    let error = soon(created).await.unwrap_err();
    assert_eq!((error.kind(), error.outcome()), (ErrorKind::Protocol, Outcome::Unknown));
    assert_eq!(&soon(read).await.unwrap().0[..], b"x");
}

#[tokio::test(start_paused = true)]
async fn a_reply_whose_list_is_longer_than_its_frame_is_an_error() {
    let (client, mut peer, _script) = Script::connected().await;
    let listed = client.get_children("/");
    let request = peer.expect(OpCode::GetChildren).await;
    peer.answer_with(request.xid, 1, &i32::MAX).await;
    assert_eq!(soon(listed).await.unwrap_err().kind(), ErrorKind::Protocol);
}

#[tokio::test(start_paused = true)]
async fn a_reply_with_a_negative_number_of_descendants_is_an_error() {
    let (client, mut peer, _script) = Script::connected().await;
    let counted = client.get_all_children_number("/");
    let request = peer.expect(OpCode::GetAllChildrenNumber).await;
    peer.answer_with(request.xid, 1, &-3i32).await;
    assert_eq!(soon(counted).await.unwrap_err().kind(), ErrorKind::Protocol);
}

#[tokio::test(start_paused = true)]
async fn a_reply_with_a_path_outside_of_the_chroot_is_an_error() {
    let (options, script) = Script::new();
    let (client, mut peer, _script) = script.connected_with(options, "script:1/app").await;
    let created = client.create("/a", "", CreateMode::Persistent);
    let request = peer.expect(OpCode::Create2).await;
    let reply = Create2Reply { path: "/apple".into(), stat: Stat::default() };
    peer.answer_with(request.xid, 1, &reply).await;
    assert_eq!(soon(created).await.unwrap_err().kind(), ErrorKind::Protocol);
}

#[tokio::test(start_paused = true)]
async fn a_multi_reply_with_too_few_results_is_an_error() {
    let (client, mut peer, _script) = Script::connected().await;
    let done = client.multi([Op::delete("/a", -1), Op::delete("/b", -1)]);
    let request = peer.expect(OpCode::Multi).await;
    let reply = MultiResponse { results: vec![MultiResult::Delete] };
    peer.answer_with(request.xid, 1, &reply).await;
    let error = soon(done).await.unwrap_err();
    assert_eq!((error.kind(), error.outcome()), (ErrorKind::Protocol, Outcome::Unknown));
}

#[tokio::test(start_paused = true)]
async fn an_invalid_watch_event_is_ignored() {
    let (client, mut peer, _script) = Script::connected().await;
    peer.send(|out| {
        out.put(&header(-1));
        out.put(&77i32);
    })
    .await;
    peer.notify(1, EventType::PersistentWatchRemoved, "/never/watched").await;
    let read = client.get_data("/a");
    let request = peer.expect(OpCode::GetData).await;
    peer.answer(request.xid, 1, ErrorCode::NoNode).await;
    assert_eq!(soon(read).await.unwrap_err().kind(), ErrorKind::NoNode);
}

#[tokio::test(start_paused = true)]
async fn unanswered_requests_fail_after_two_thirds_of_the_session_timeout() {
    let (client, mut peer, mut script) = Script::connected().await;
    let mut states = client.states();
    let started = now();
    let read = client.get_data("/a");
    peer.expect(OpCode::GetData).await;
    let error = read.await.unwrap_err();
    assert_eq!((error.kind(), error.outcome()), (ErrorKind::ConnectionLoss, Outcome::Unknown));
    assert_eq!(started.elapsed(), timeout() * 2 / 3);
    // The next server accepts the connection, and is silent, too.
    let mut silent = script.accept().await;
    silent.hello().await;
    reach(&mut states, State::Expired).await;
    assert_eq!(started.elapsed(), timeout());
}

#[tokio::test(start_paused = true)]
async fn the_client_pauses_after_an_invalid_handshake() {
    let (options, mut script) = Script::new();
    let options = options.connect_timeout(Duration::from_secs(5));
    let connecting = spawn(async move { options.connect("script:1").await });
    let mut attempts = 0;
    while let Some(mut peer) = script.next().await {
        attempts += 1;
        peer.send(|out| out.put_string("not a handshake")).await;
    }
    let error = connecting.await.unwrap().unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ConnectTimeout);
    assert!((5..40).contains(&attempts), "{attempts} attempts");
}

/// Apache's servers do this if `enforce.auth.enabled` is set and the client does not authenticate.
#[tokio::test(start_paused = true)]
async fn the_log_says_why_a_server_refuses_to_restore_watches() {
    let (log, _guard) = Capture::start();
    let (client, mut peer, mut script) = Script::connected().await;
    let read = client.get_data_watched("/a");
    let request = peer.expect(OpCode::GetData).await;
    let reply = DataReply { data: None, stat: Stat::default() };
    peer.answer_with(request.xid, 1, &reply).await;
    let _watched = soon(read).await.unwrap();
    let mut next = script.accept_after(&mut peer).await;
    let request = next.expect(OpCode::SetWatches).await;
    next.answer(request.xid, 1, ErrorCode::SessionClosedRequireSaslAuth).await;
    assert_eq!(next.frame().await, None);
    let reason = "error=the server refuses this connection: the server requires authentication";
    assert!(log.text().contains(reason), "{}", log.text());
}

/// Tests the answer of Apache's server without a quorum if local sessions are disabled. The server
/// may get a quorum soon, so the option `fail_fast` has no effect.
#[tokio::test(start_paused = true)]
async fn the_error_of_connect_says_why_a_read_only_server_opens_no_session() {
    let (options, mut script) = Script::new();
    let options = options.read_only(true).connect_timeout(Duration::from_secs(1)).fail_fast(true);
    let connecting = spawn(async move { options.connect("script:1").await });
    while let Some(mut peer) = script.next().await {
        peer.hello().await;
        peer.answer(0, 7, ErrorCode::NotReadOnly).await;
    }
    let error = connecting.await.unwrap().unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ConnectTimeout);
    assert!(error.to_string().contains("localSessionsEnabled=true"), "{error}");
}

/// A SASL mechanism whose only message is empty.
#[derive(Debug)]
struct EmptyLogin;

impl SaslMechanism for EmptyLogin {
    fn begin(&self, _: &HostPort, _: [u8; 16]) -> Box<dyn SaslConversation> {
        Box::new(Self)
    }
}

impl SaslConversation for EmptyLogin {
    fn open(&mut self) -> Result<Vec<u8>, SaslError> {
        Ok(Vec::new())
    }

    fn answer(&mut self, _: Option<&[u8]>) -> Result<SaslStep, SaslError> {
        Ok(SaslStep::Done)
    }
}

/// Older servers answer a wrong password by closing the connection.
#[tokio::test(start_paused = true)]
async fn the_error_of_connect_says_that_the_password_may_be_wrong() {
    let (options, mut script) = Script::new();
    let options = options.sasl(EmptyLogin).connect_timeout(Duration::from_secs(1));
    let connecting = spawn(async move { options.connect("script:1").await });
    while let Some(mut peer) = script.next().await {
        peer.greet(7).await;
        peer.expect(OpCode::Sasl).await;
        peer.hang_up().await;
    }
    let error = connecting.await.unwrap().unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ConnectTimeout);
    assert!(error.to_string().contains("the password"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn the_error_of_connect_contains_its_cause() {
    let options = ConnectOptions::new().connect_timeout(Duration::from_millis(200));
    let address = reserved_address();
    tokio::time::resume();
    let error = soon(options.connect(&address)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ConnectTimeout);
    let cause = error.source().unwrap().to_string();
    assert!(cause.contains("refused"), "{cause}");
}
