//! A supervisor that starts before its server. These tests run on our server only, on a paused
//! clock.

use std::future::ready;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use futures::StreamExt;
use tokio::time::{sleep, timeout};
use znode::{
    Acl, AddWatchMode, ConnectOptions, Connecting, Connector, CreateMode, ErrorKind, HostPort,
    Resolving, SessionId, SessionTicket, State, Supervisor, SupervisorEvent, TlsFault, TlsOptions,
    Version, WatchUpdate,
};
use znode_testing::{MemoryConnector, TestingServer};
use znode_tests::support::{is_pending, soon};

use crate::fixture::reach;

const HOUR: Duration = Duration::from_secs(3600);

/// A server whose name does not resolve until it is [published](Self::publish).
#[derive(Debug, Clone)]
struct LateName {
    server: MemoryConnector,
    is_published: Arc<AtomicBool>,
    lookups: Arc<AtomicUsize>,
}

impl LateName {
    fn of(server: &TestingServer) -> Self {
        Self { server: server.connector(), is_published: Arc::default(), lookups: Arc::default() }
    }

    fn start(&self, options: ConnectOptions, connect_string: &str) -> Supervisor {
        Supervisor::start(options.connector(self.clone()), connect_string).unwrap()
    }

    fn publish(&self) {
        self.is_published.store(true, Ordering::SeqCst);
    }
}

impl Connector for LateName {
    fn connect(&self, host: &HostPort) -> Connecting {
        self.server.connect(host)
    }

    fn resolve(&self, host: &HostPort) -> Resolving {
        self.lookups.fetch_add(1, Ordering::SeqCst);
        Box::pin(ready(match self.is_published.load(Ordering::SeqCst) {
            true => Ok(Vec::new()),
            false => Err(io::Error::other(format!("no such name: {host}"))),
        }))
    }
}

async fn late_server() -> (TestingServer, LateName) {
    let server = TestingServer::start().await.unwrap();
    let name = LateName::of(&server);
    (server, name)
}

#[tokio::test]
async fn invalid_settings_are_refused_at_once() {
    let refusal = |options, servers| Supervisor::start(options, servers).unwrap_err().kind();
    assert_eq!(refusal(ConnectOptions::new(), "127.0.0.1:port"), ErrorKind::InvalidConnectString);
    let secure = "tls://127.0.0.1:1";
    assert_eq!(refusal(ConnectOptions::new(), secure), ErrorKind::Tls(TlsFault::NotConfigured));
    let unusable = ConnectOptions::new().tls(TlsOptions::new().root_certificates("no PEM"));
    assert_eq!(refusal(unusable, secure), ErrorKind::Tls(TlsFault::InvalidOptions));
}

#[tokio::test(start_paused = true)]
async fn first_session_is_opened_when_the_name_resolves_after_an_hour() {
    let (_server, name) = late_server().await;
    let supervisor = name.start(ConnectOptions::new().fail_fast(true), "zk");
    let (mut events, session) = (supervisor.events(), supervisor.session());
    let mut created = pin!(session.client.create("/early", "", CreateMode::Ephemeral));
    assert!(timeout(HOUR, &mut created).await.is_err());
    assert_eq!(supervisor.state(), State::Connecting);
    assert_eq!(session.client.session_id(), SessionId::NONE);
    let lookups = name.lookups.load(Ordering::SeqCst);
    assert!((1000..10_000).contains(&lookups), "{lookups} lookups in an hour");
    let Some(SupervisorEvent::Unreachable { error }) = soon(events.recv()).await else { panic!() };
    assert!(error.to_string().contains("no such name"), "{error}");

    name.publish();
    let owner = soon(created).await.unwrap().stat.ephemeral_owner;
    let opened = soon(events.recv()).await.unwrap();
    let is_first = matches!(opened, SupervisorEvent::SessionOpened { generation: 0, session_id }
        if session_id == owner);
    assert!(is_first, "{opened}");
    assert_eq!((supervisor.state(), supervisor.generation()), (State::Connected, 0));
}

#[tokio::test(start_paused = true)]
async fn registrations_wait_for_the_first_session_and_keep_their_view() {
    let (server, name) = late_server().await;
    let other = server.connect().await.unwrap();
    for path in ["/app", "/app/own"] {
        other.create(path, "first", CreateMode::Persistent).await.unwrap();
    }
    let supervisor = name.start(ConnectOptions::new().auth("digest", "app:secret"), "zk/app");
    let own = supervisor.with_chroot("/own").unwrap().with_default_acl(vec![Acl::creator_all()]);
    let mut updates = own.watch("/here", AddWatchMode::Persistent).unwrap();
    drop(own.ephemeral("/dropped", "").unwrap());
    drop(own.watch("/dropped", AddWatchMode::Persistent).unwrap());
    let _here = own.ephemeral("/here", "").unwrap();
    let _servers = supervisor.follow_config();
    let mut data = own.watch_data("/");
    assert!(timeout(HOUR / 60, data.recv()).await.is_err());

    name.publish();
    assert_eq!(soon(data.recv()).await.unwrap().unwrap().unwrap().0, "first");
    let update = soon(updates.recv()).await.unwrap();
    assert!(matches!(update, WatchUpdate::Event(event) if event.path == "/here"), "no gap");
    assert_eq!(other.get_children("/app/own").await.unwrap(), ["here"]);
    assert_eq!(other.get_data("/app/own/here").await.unwrap_err().kind(), ErrorKind::NoAuth);
    assert!(server.watches().await.iter().all(|watch| watch.path != "/app/own/dropped"));
}

#[tokio::test(start_paused = true)]
async fn close_before_the_first_session_ends_everything() {
    let (_server, name) = late_server().await;
    for create_chroot in [false, true] {
        let supervisor = name.start(ConnectOptions::new().create_chroot(create_chroot), "zk/app");
        let mut updates = supervisor.watch("/a", AddWatchMode::Persistent).unwrap();
        let (mut children, events) = (supervisor.watch_children("/a"), supervisor.events());
        let mut next = pin!(supervisor.next_session(0));
        let read = supervisor.client().get_data("/a");
        assert!(timeout(HOUR / 60, children.recv()).await.is_err() && is_pending(&mut next));

        soon(supervisor.close()).await.unwrap();
        assert_eq!(supervisor.state(), State::Closed);
        assert_eq!(soon(read).await.unwrap_err().kind(), ErrorKind::Closed);
        assert!(soon(updates.recv()).await.is_none() && soon(children.recv()).await.is_none());
        assert!(soon(next).await.is_none());
        assert_eq!(soon(events.count()).await, 1, "only that no server can be reached");
    }
}

#[tokio::test(start_paused = true)]
async fn dropped_supervisor_stops_connecting() {
    let (_server, name) = late_server().await;
    let client = name.start(ConnectOptions::new(), "zk").client();
    assert_eq!(soon(client.exists("/")).await.unwrap_err().kind(), ErrorKind::Closed);
    let lookups = name.lookups.load(Ordering::SeqCst);
    sleep(HOUR).await; // virtual: the clock is paused
    assert_eq!(name.lookups.load(Ordering::SeqCst), lookups);
}

#[tokio::test(start_paused = true)]
async fn chroot_is_created_and_replaced_session_closed_before_the_first_request() {
    let (server, name) = late_server().await;
    let earlier = server.connect().await.unwrap();
    earlier.create("/only-one", "", CreateMode::Ephemeral).await.unwrap();
    let replacing =
        name.start(ConnectOptions::new().replace(earlier.detach().await.unwrap()), "zk");
    let creating = name.start(ConnectOptions::new().create_chroot(true), "zk/teams/billing");
    let replaced = replacing.client().create("/only-one", "", CreateMode::Ephemeral);
    let created = creating.client().create("/first", "", CreateMode::Persistent);
    name.publish();
    soon(replaced).await.unwrap();
    soon(created).await.unwrap();
    assert!(server.node("/teams/billing/first").await.is_some());
    assert_eq!((replacing.generation(), creating.generation()), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn resumed_session_is_not_closed_when_the_chroot_is_created() {
    let (server, name) = late_server().await;
    let ticket: SessionTicket = server.connect().await.unwrap().detach().await.unwrap();
    let session_id = ticket.session_id();
    let options = ConnectOptions::new().resume(ticket.clone()).replace(ticket).create_chroot(true);
    let supervisor = name.start(options, "zk/app");
    let created = supervisor.client().create("/here", "", CreateMode::Ephemeral);
    sleep(Duration::from_secs(1)).await; // virtual: the clock is paused
    name.publish();
    assert_eq!(soon(created).await.unwrap().stat.ephemeral_owner, session_id);
}

#[tokio::test(start_paused = true)]
async fn no_session_is_opened_without_an_identity_that_the_first_server_has_refused() {
    let (server, name) = late_server().await;
    let options =
        ConnectOptions::new().auth("unknown-scheme", "secret").default_acl(vec![Acl::open()]);
    let supervisor = name.start(options, "zk");
    let _here = supervisor.ephemeral("/here", "").unwrap();
    let read = supervisor.client().exists("/");
    name.publish();
    assert_eq!(soon(read).await.unwrap_err().kind(), ErrorKind::AuthFailed);
    assert!(timeout(HOUR, supervisor.next_session(0)).await.is_err());
    assert_eq!(supervisor.state(), State::Connecting);
    assert!(server.node("/here").await.is_none());
}

#[tokio::test(start_paused = true)]
async fn identity_that_is_replaced_before_the_first_session_holds_in_all_sessions() {
    let (server, name) = late_server().await;
    for create_chroot in [false, true] {
        let options =
            ConnectOptions::new().auth("digest", "old:secret").default_acl(vec![Acl::open()]);
        let supervisor = name.start(options.create_chroot(create_chroot), "zk/app");
        supervisor.replace_auth("digest", "new:secret");
        name.publish();
        let mut session = supervisor.session();
        for _ in 0..2 {
            let identities = soon(session.client.who_am_i()).await.unwrap();
            let digests = identities.into_iter().filter(|identity| identity.scheme == "digest");
            assert_eq!(digests.map(|identity| identity.user).collect::<Vec<_>>(), ["new"]);
            assert!(server.expire(session.client.session_id()).await);
            session = soon(supervisor.next_session(session.generation)).await.unwrap();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn state_is_connecting_between_sessions_and_closed_only_at_the_end() {
    let server = TestingServer::start().await.unwrap();
    let options = ConnectOptions::new().connector(server.connector());
    let supervisor = Supervisor::connect(options, "zk").await.unwrap();
    assert_eq!(supervisor.state(), State::Connected);
    let mut states = supervisor.client().states();
    server.stop().await;
    reach(&mut states, State::Suspect).await;
    assert_eq!(supervisor.state(), State::Suspect);
    reach(&mut states, State::Expired).await;
    assert_eq!(supervisor.state(), State::Connecting);
    server.restart().await.unwrap();
    let session = soon(supervisor.next_session(0)).await.unwrap();
    soon(session.client.set_data("/", "", Version::ANY)).await.unwrap();
    assert_eq!(supervisor.state(), State::Connected);
    soon(supervisor.close()).await.unwrap();
    assert_eq!(supervisor.state(), State::Closed);
}

#[tokio::test(start_paused = true)]
async fn first_stream_of_events_reports_a_session_that_is_already_open() {
    let (_server, name) = late_server().await;
    name.publish();
    let supervisor = name.start(ConnectOptions::new(), "zk");
    sleep(HOUR).await;
    let first = soon(supervisor.events().recv()).await;
    assert!(matches!(first, Some(SupervisorEvent::SessionOpened { generation: 0, .. })));
    assert!(is_pending(&mut supervisor.events().next()));
}

#[tokio::test(start_paused = true)]
async fn supervisor_opens_a_second_session_however_short_its_connect_timeout_is() {
    for (timeout_ms, latency_ms) in [(0, 2_000), (1, 50)] {
        let server = TestingServer::start().await.unwrap();
        server.delay_replies(Duration::from_millis(latency_ms));
        let options = ConnectOptions::new().connect_timeout(Duration::from_millis(timeout_ms));
        let options = options.connector(server.connector());
        let supervisor = Supervisor::start(options, &server.connect_string()).unwrap();
        soon(supervisor.client().exists("/")).await.unwrap();

        assert!(server.expire(supervisor.client().session_id()).await);
        assert!(soon(supervisor.next_session(0)).await.is_some());
    }
}
