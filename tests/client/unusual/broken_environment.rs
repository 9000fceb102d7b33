//! Runtimes that end during a call, and transports and logins that fail. These tests run on our
//! server only.

use std::io::{self, Cursor};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use futures::FutureExt;
use tokio::io::{AsyncRead, ReadBuf};
use tokio::runtime::Builder;
use znode::proto::OpCode;
use znode::sasl::{SaslConversation, SaslError, SaslMechanism, SaslStep};
use znode::{
    ConnectOptions, Connecting, Connector, ErrorKind, HostPort, Outcome, State, Transport,
};
use znode_testing::{MemoryConnector, TestingServer};
use znode_tests::support::{connect_wired, ignore_stalls, is_pending, soon, state_is};

#[test]
fn calls_that_end_with_their_runtime_have_an_unknown_outcome() {
    let runtime = Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
    let server = runtime.block_on(TestingServer::start()).unwrap();
    let (client, wire) = runtime.block_on(connect_wired(&server));

    wire.hold_replies();
    let deletion = client.delete_guaranteed("/a");
    // So many, that the last one runs in a task.
    let mut commits: Vec<_> = (0..200).map(|_| client.multi_proven([], "/").boxed()).collect();
    assert!(commits.iter_mut().all(is_pending));
    runtime.block_on(wire.until(OpCode::Multi, 200));
    drop(runtime);

    assert_eq!(deletion.now_or_never().unwrap().unwrap_err().outcome(), Outcome::Unknown);
    for commit in commits {
        assert_eq!(commit.now_or_never().unwrap().unwrap_err().outcome(), Outcome::Unknown);
    }
    client.close().now_or_never().unwrap().unwrap_err();
}

/// Opens connections that accept no byte, and on which none arrives.
#[derive(Debug)]
struct Full(MemoryConnector);

impl Connector for Full {
    fn connect(&self, host: &HostPort) -> Connecting {
        let connecting = self.0.connect(host);
        Box::pin(async {
            let transport = tokio::io::join(connecting.await?, Cursor::new(Box::<[u8]>::default()));
            Ok(Box::new(transport) as Box<dyn Transport>)
        })
    }
}

#[tokio::test(start_paused = true)]
async fn connection_that_accepts_no_byte_is_given_up() {
    let server = TestingServer::start().await.unwrap();
    let error = soon(ConnectOptions::new().connector(Full(server.connector())).connect("zk"))
        .await
        .unwrap_err();
    assert!(error.to_string().contains("while a request was being written"), "{error}");
}

/// A connector or a reader whose reads all panic once the flag is set.
#[derive(Debug)]
struct Panicking<T>(T, Arc<AtomicBool>);

impl<T: Connector> Connector for Panicking<T> {
    fn connect(&self, host: &HostPort) -> Connecting {
        let connecting = self.0.connect(host);
        let flag = Arc::clone(&self.1);
        Box::pin(async move {
            let (reader, writer) = tokio::io::split(connecting.await?);
            Ok(Box::new(tokio::io::join(Panicking(reader, flag), writer)) as Box<dyn Transport>)
        })
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for Panicking<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        assert!(!self.1.load(Ordering::Relaxed), "the transport panics on purpose");
        Pin::new(&mut self.0).poll_read(cx, buffer)
    }
}

#[tokio::test(start_paused = true)]
async fn session_reports_its_end_if_its_transport_keeps_panicking() {
    let server = TestingServer::start().await.unwrap();
    let panics = Arc::default();
    let connector = Panicking(server.connector(), Arc::clone(&panics));
    let client = ConnectOptions::new().connector(connector).connect("zk").await.unwrap();
    let closed = state_is(&client, State::Closed);

    panics.store(true, Ordering::Relaxed);
    assert_eq!(soon(client.exists("/")).await.unwrap_err().kind(), ErrorKind::Closed);
    closed.await;
}

/// A login that gets no token.
#[derive(Debug, Clone, Copy, PartialEq)]
enum NoToken {
    ForNow,
    /// Fails permanently, on a thread for blocking logins.
    Blocking,
}

impl SaslMechanism for NoToken {
    fn begin(&self, _: &HostPort, _: [u8; 16]) -> Box<dyn SaslConversation> {
        Box::new(*self)
    }

    fn may_block(&self) -> bool {
        *self == Self::Blocking
    }
}

impl SaslConversation for NoToken {
    fn open(&mut self) -> Result<Vec<u8>, SaslError> {
        Err(match self {
            Self::ForNow => SaslError::new("the KDC is down").temporary(),
            Self::Blocking => SaslError::new("no such user"),
        })
    }

    fn answer(&mut self, _: Option<&[u8]>) -> Result<SaslStep, SaslError> {
        unreachable!("no token was sent")
    }
}

#[tokio::test(start_paused = true)]
async fn login_that_keeps_failing_is_reported_with_its_reason() {
    let server = TestingServer::start().await.unwrap();
    let options = ConnectOptions::new().connector(server.connector()).sasl(NoToken::ForNow);
    let error = soon(options.connect("zk")).await.unwrap_err();
    assert!(error.to_string().contains("the KDC is down"), "{error}");
}

#[tokio::test]
async fn result_of_a_blocking_login_reaches_the_session() {
    ignore_stalls();
    let server = TestingServer::start().await.unwrap();
    let options = ConnectOptions::new().connector(server.connector()).sasl(NoToken::Blocking);
    assert_eq!(soon(options.connect("zk")).await.unwrap_err().kind(), ErrorKind::AuthFailed);
}
