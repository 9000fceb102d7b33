//! Identities that expire, and their replacement. These tests run on our server only, on a paused
//! clock.

use std::future::pending;
use std::net::IpAddr;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::sleep;
use znode::proto::OpCode;
use znode::{
    Acl, Client, ConnectOptions, ErrorKind, State, Supervisor, SupervisorEvent, SupervisorEvents,
};
use znode_recipes::{LeaderLatch, LeaderSelector, LockOptions, Mutex};
use znode_testing::{AuthScheme, Identity, InstanceSpec, TestingServer};
use znode_tests::support::{Capture, Wire, reconnect, soon, spawn};

use crate::fixture::reach;
use crate::sessions::paused::now;

const SCHEME: &str = "token";
const HOUR: Duration = Duration::from_secs(3600);

/// Accepts tokens of one byte from a lowest value on. The value is the name of the identity.
#[derive(Debug, Clone, Default)]
struct Tokens(Arc<AtomicU8>);

impl Tokens {
    fn accept_from(&self, lowest: u8) {
        self.0.store(lowest, Ordering::Relaxed);
    }
}

impl AuthScheme for Tokens {
    fn name(&self) -> &str {
        SCHEME
    }

    fn authenticate(&self, _: IpAddr, auth: Option<&[u8]>) -> Option<Vec<Identity>> {
        let token = *auth?.first()?;
        let is_valid = token >= self.0.load(Ordering::Relaxed);
        is_valid.then(|| vec![Identity::new(SCHEME, &token.to_string())])
    }

    fn is_valid(&self, _: &str) -> bool {
        true
    }

    fn matches(&self, id: &str, named: &str) -> bool {
        id == named
    }

    fn is_authenticated(&self) -> bool {
        true
    }
}

async fn start() -> (TestingServer, Tokens, Wire) {
    let tokens = Tokens::default();
    let spec = InstanceSpec::new().scheme(tokens.clone());
    let server = TestingServer::start_with(spec).await.unwrap();
    let wire = Wire::over(server.connector());
    (server, tokens, wire)
}

async fn supervise(options: ConnectOptions, wire: &Wire) -> Supervisor {
    Supervisor::connect(options.connector(wire.clone()), "zk").await.unwrap()
}

/// Returns the sorted names of the client's identities, without its address.
async fn names(client: &Client) -> Vec<String> {
    let all = soon(client.who_am_i()).await.unwrap().into_iter();
    let mut names: Vec<_> = all.filter(|it| it.scheme != "ip").map(|it| it.user).collect();
    names.sort();
    names
}

async fn names_after(supervisor: &Supervisor, generation: u64) -> Vec<String> {
    names(&soon(supervisor.next_session(generation)).await.unwrap().client).await
}

/// Reads the events up to the next session, and returns the schemes of the dropped identities.
async fn dropped(events: &mut SupervisorEvents) -> Vec<String> {
    let mut schemes = Vec::new();
    loop {
        match soon(events.recv()).await.unwrap() {
            SupervisorEvent::IdentityDropped { scheme } => schemes.push(scheme),
            SupervisorEvent::SessionOpened { .. } => return schemes,
            _ => {}
        }
    }
}

#[tokio::test(start_paused = true)]
async fn replaced_identity_is_not_sent_on_the_next_connection() {
    let (_server, tokens, wire) = start().await;
    let options = ConnectOptions::new().auth(SCHEME, [1]).auth("digest", "app:secret");
    let client = options.connector(wire.clone()).connect("zk").await.unwrap();
    client.replace_auth(SCHEME, [2]).await.unwrap();
    tokens.accept_from(2);
    reconnect(&client, &wire).await;
    assert_eq!(names(&client).await, ["2", "app"]);
}

#[tokio::test(start_paused = true)]
async fn identity_that_is_replaced_without_a_connection_is_never_sent() {
    let (_server, tokens, wire) = start().await;
    let client = ConnectOptions::new().connector(wire.clone()).connect("zk").await.unwrap();
    let mut states = client.states();
    wire.refuse();
    wire.cut();
    reach(&mut states, State::Suspect).await;
    let calls = [1, 2].map(|token| client.replace_auth(SCHEME, [token]));
    tokens.accept_from(2);
    wire.admit();
    for call in calls {
        soon(call).await.unwrap();
    }
    assert_eq!(names(&client).await, ["2"]);
}

#[tokio::test(start_paused = true)]
async fn next_session_has_only_the_replacement_of_an_identity() {
    let (server, _tokens, wire) = start().await;
    let supervisor = supervise(ConnectOptions::new().auth(SCHEME, [1]), &wire).await;
    supervisor.replace_auth(SCHEME, [2]);
    assert_eq!(names(&supervisor.client()).await, ["1", "2"]);
    server.expire(supervisor.client().session_id()).await;
    assert_eq!(names_after(&supervisor, 0).await, ["2"]);
}

#[tokio::test(start_paused = true)]
async fn supervisor_drops_a_refused_identity_at_once_if_its_scheme_has_another() {
    let (_server, tokens, wire) = start().await;
    let supervisor = supervise(ConnectOptions::new().auth(SCHEME, [1]), &wire).await;
    supervisor.client().add_auth(SCHEME, [2]).await.unwrap();
    let (mut events, began) = (supervisor.events(), now());
    tokens.accept_from(2);
    wire.cut();
    assert_eq!(soon(dropped(&mut events)).await, [SCHEME]);
    assert!(now() - began < Duration::from_secs(1));
    assert_eq!(names(&supervisor.client()).await, ["2"]);
}

#[tokio::test(start_paused = true)]
async fn supervisor_reports_that_it_continues_without_an_added_identity() {
    let (_server, tokens, wire) = start().await;
    let supervisor = supervise(ConnectOptions::new().auth("digest", "app:secret"), &wire).await;
    supervisor.client().add_auth(SCHEME, [1]).await.unwrap();
    let (capture, _recording) = Capture::start();
    let mut events = supervisor.events();
    tokens.accept_from(2);
    wire.cut();
    assert_eq!(soon(dropped(&mut events)).await, [SCHEME]);
    assert_eq!(names(&supervisor.client()).await, ["app"]);
    let log = capture.text();
    let warnings = log.lines().filter(|line| line.starts_with("WARN"));
    assert_eq!(warnings.filter(|line| line.contains("servers refuse an identity")).count(), 1);
}

#[tokio::test(start_paused = true)]
async fn supervisor_keeps_an_identity_that_is_refused_for_a_moment() {
    let (_server, tokens, wire) = start().await;
    let supervisor = supervise(ConnectOptions::new(), &wire).await;
    supervisor.client().add_auth(SCHEME, [1]).await.unwrap();
    tokens.accept_from(2);
    wire.cut();
    sleep(Duration::from_secs(5)).await; // virtual: the clock is paused
    tokens.accept_from(1);
    assert_eq!(names_after(&supervisor, 0).await, ["1"]);
}

#[tokio::test(start_paused = true)]
async fn supervisor_waits_for_the_replacement_of_a_configured_identity() {
    let (_server, tokens, wire) = start().await;
    let supervisor = supervise(ConnectOptions::new().auth(SCHEME, [1]), &wire).await;
    tokens.accept_from(2);
    wire.cut();
    sleep(HOUR).await; // virtual: the clock is paused
    assert_eq!(supervisor.generation(), 0);
    let replaced = now();
    supervisor.replace_auth(SCHEME, [2]);
    assert_eq!(names_after(&supervisor, 0).await, ["2"]);
    assert!(now() - replaced < Duration::from_secs(1));
}

/// The server closes the connection before it reads the request, and keeps the session.
#[tokio::test(start_paused = true)]
async fn closing_fails_if_a_refused_identity_ends_the_session_first() {
    let (_server, tokens, wire) = start().await;
    let client = ConnectOptions::new().connector(wire).connect("zk").await.unwrap();
    tokens.accept_from(2);
    drop(client.add_auth(SCHEME, [1]));
    assert_eq!(soon(client.close()).await.unwrap_err().kind(), ErrorKind::ConnectionLoss);
}

/// The session still exists on the server, and the supervisor's next session closes it.
#[tokio::test(start_paused = true)]
async fn refused_identity_does_not_free_a_lock_before_the_deadline_of_its_guard() {
    let (server, tokens, wire) = start().await;
    let supervisor = supervise(ConnectOptions::new(), &wire).await;
    let client = supervisor.client().with_default_acl(vec![Acl::open()]);
    client.add_auth(SCHEME, [1]).await.unwrap();
    client.add_auth(SCHEME, [2]).await.unwrap();
    let guard = Mutex::new(&client, "/lock").lock().await.unwrap();
    let deadline = guard.renew().await.unwrap();
    tokens.accept_from(2);
    wire.cut();
    let _next = Mutex::new(&server.connect().await.unwrap(), "/lock").lock().await.unwrap();
    assert!(now() >= deadline, "{:?} too early", deadline - now());
}

#[tokio::test(start_paused = true)]
async fn known_identity_replaces_the_others_while_there_is_no_session() {
    let (server, _tokens, wire) = start().await;
    let options = ConnectOptions::new().auth(SCHEME, [1]).auth(SCHEME, [2]);
    let supervisor = supervise(options, &wire).await;
    wire.refuse();
    server.expire(supervisor.client().session_id()).await;
    sleep(HOUR).await;
    supervisor.replace_auth(SCHEME, [2]);
    sleep(HOUR).await;
    wire.admit();
    assert_eq!(names_after(&supervisor, 0).await, ["2"]);
}

#[tokio::test(start_paused = true)]
async fn strict_leader_with_a_refused_token_has_no_successor_before_its_deadline() {
    for has_term in [true, false] {
        let (server, tokens, wire) = start().await;
        let options = ConnectOptions::new().auth(SCHEME, [1]).default_acl(vec![Acl::open()]);
        let supervisor = supervise(options, &wire).await;
        let (client, strict) = (supervisor.client(), LockOptions::new().strict());
        let _leader: Box<dyn Send> = if has_term {
            let (sender, mut terms) = mpsc::unbounded_channel();
            let selector = LeaderSelector::supervised(&supervisor, "/leader").with_options(strict);
            let task = spawn(selector.run(move |term| {
                drop(sender.send(term));
                pending::<ControlFlow<()>>()
            }));
            Box::new((task, soon(terms.recv()).await.unwrap()))
        } else {
            let latch = LeaderLatch::supervised(&supervisor, "/leader").with_options(strict).join();
            latch.until_leader().await.unwrap();
            Box::new(latch)
        };
        let rival = server.connect().await.unwrap();
        let (_, _, deletion) = rival.get_children_watched("/leader").await.unwrap();
        tokens.accept_from(2);
        wire.cut();
        reach(&mut client.states(), State::AuthFailed).await;
        supervisor.replace_auth(SCHEME, [2]);
        soon(deletion).await.unwrap();
        let deadline = client.session_valid_until() - client.session_timeout() / 100;
        assert!(now() >= deadline, "has_term: {has_term}");
    }
}

#[tokio::test(start_paused = true)]
async fn identity_that_is_replaced_before_its_reply_keeps_the_connection() {
    let (_server, _, wire) = start().await;
    let client = ConnectOptions::new().connector(wire.clone()).connect("zk").await.unwrap();

    let first = client.replace_auth(SCHEME, [1]);
    let second = wire.before(OpCode::Auth, 1, async || spawn(client.replace_auth(SCHEME, [2])));
    soon(second.await).await.unwrap().unwrap();
    soon(first).await.unwrap();
    assert_eq!(wire.attempts(), 1);
}

#[tokio::test(start_paused = true)]
async fn identity_that_is_replaced_while_a_session_opens_reaches_that_session() {
    let (server, _, wire) = start().await;
    let supervisor = supervise(ConnectOptions::new().auth(SCHEME, [1]), &wire).await;
    let generation = supervisor.generation();

    let replacement = wire.before(OpCode::Auth, 1, async || supervisor.replace_auth(SCHEME, [2]));
    assert!(server.expire(supervisor.client().session_id()).await);
    replacement.await;
    assert_eq!(names_after(&supervisor, generation).await, ["1", "2"]);
}
