//! Which lists of servers mean TLS, and which plain text.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use znode::{
    Client, ConnectOptions, Connecting, Connector, HostListUpdater, HostPort, Scheme, Supervisor,
    TlsConnector,
};
use znode_tests::support::Capture;

use crate::fixture::{Files, Fixture, soon};

/// Connects to the fixture's plain or secure port, whichever port it is asked for. So each list of
/// a test can have its own port, at which both schemes work.
#[derive(Debug, Clone)]
struct Recorder {
    tls: Arc<TlsConnector>,
    secure: HostPort,
    plain: HostPort,
    attempts: watch::Sender<Vec<HostPort>>,
}

impl Recorder {
    fn new(fixture: &Fixture) -> Self {
        let host = |text: &str| text.parse::<znode::ConnectString>().unwrap().hosts()[0].clone();
        Self {
            tls: TlsConnector::new(&fixture.trusting()).unwrap().into(),
            secure: host(&fixture.secure()),
            plain: host(&fixture.plain),
            attempts: watch::Sender::default(),
        }
    }

    fn options(&self) -> ConnectOptions {
        ConnectOptions::new().connector(self.clone())
    }

    /// Waits until `client` has moved to this port, and returns the scheme of its connection.
    async fn scheme_at(&self, client: &Client, port: u16) -> Scheme {
        let is_wanted = |host: &HostPort| host.port() == port;
        let mut attempts = self.attempts.subscribe();
        soon(attempts.wait_for(|hosts| hosts.iter().any(is_wanted))).await.unwrap();
        soon(client.retry_idempotent(|| client.exists("/"))).await.unwrap();
        self.attempts.borrow().iter().rfind(|host| is_wanted(host)).unwrap().scheme()
    }
}

impl Connector for Recorder {
    fn connect(&self, host: &HostPort) -> Connecting {
        self.attempts.send_modify(|hosts| hosts.push(host.clone()));
        self.tls.connect(if host.scheme() == Scheme::Tls { &self.secure } else { &self.plain })
    }

    fn supports(&self, _: Scheme) -> bool {
        true
    }
}

type Replace = fn(&Client, &str, &Files) -> Option<HostListUpdater>;

const PERIOD: Duration = Duration::from_secs(30);
const METHODS: [(&str, Replace); 3] = [
    ("update_hosts", |client, list, _| client.update_hosts(list).map(|()| None).unwrap()),
    ("follow_dns", |client, list, _| Some(client.follow_dns(list, PERIOD).unwrap())),
    ("follow_file", |client, list, files| {
        Some(client.follow_file(files.put("hosts", list), PERIOD))
    }),
];

async fn next_session(supervisor: &Supervisor) -> Client {
    let session = supervisor.session();
    soon(session.client.close()).await.unwrap();
    soon(supervisor.next_session(session.generation)).await.unwrap().client
}

#[tokio::test]
async fn later_list_without_a_scheme_keeps_tls_if_the_connect_string_has_only_tls_servers() {
    let fixture = Fixture::start().await;
    let files = Files::new();
    for (method, replace) in METHODS {
        for (first, later, expected) in [
            ("tls://127.0.0.1:1", "127.0.0.1:3", Scheme::Tls),
            ("tls://127.0.0.1:1", "tcp://127.0.0.1:3", Scheme::Tcp),
            ("tls://127.0.0.1:1,tcp://127.0.0.1:2", "127.0.0.1:3", Scheme::Tcp),
            ("127.0.0.1:1", "127.0.0.1:3", Scheme::Tcp),
            ("127.0.0.1:1", "tls://127.0.0.1:3", Scheme::Tls),
        ] {
            let recorder = Recorder::new(&fixture);
            let client = soon(recorder.options().connect(first)).await.unwrap();
            let _updater = replace(&client, later, &files);
            assert_eq!(recorder.scheme_at(&client, 3).await, expected, "{first}, {method} {later}");
        }
    }
}

#[tokio::test]
async fn connect_string_decides_the_scheme_in_later_sessions_whatever_their_list_is() {
    let fixture = Fixture::start().await;
    for (first, between, expected) in [
        ("tls://127.0.0.1:1", "tcp://127.0.0.1:2", Scheme::Tls),
        ("127.0.0.1:1", "tls://127.0.0.1:2", Scheme::Tcp),
    ] {
        let recorder = Recorder::new(&fixture);
        let supervisor = Supervisor::start(recorder.options(), first).unwrap();
        supervisor.client().update_hosts(between).unwrap();
        assert_ne!(recorder.scheme_at(&supervisor.client(), 2).await, expected);

        let second = next_session(&supervisor).await;
        second.update_hosts("127.0.0.1:3").unwrap();
        assert_eq!(recorder.scheme_at(&second, 3).await, expected, "{first}");

        let third = next_session(&supervisor).await;
        assert_eq!(recorder.scheme_at(&third, 3).await, expected, "{first}");
    }
}

#[tokio::test]
async fn tls_options_cause_one_warning_if_the_connect_string_names_no_scheme() {
    let fixture = Fixture::start().await;
    let options = ConnectOptions::new().tls(fixture.trusting());
    let on_purpose = format!("tcp://{}", fixture.plain);
    for (servers, warnings) in [(&fixture.plain, 1), (&on_purpose, 0), (&fixture.secure(), 0)] {
        let (log, _recording) = Capture::start();
        let supervisor = soon(Supervisor::connect(options.clone(), servers)).await.unwrap();
        next_session(&supervisor).await;
        assert_eq!(log.text().matches("connects in plain text").count(), warnings, "{servers}");
    }
}

#[tokio::test]
async fn later_list_causes_one_warning_if_it_leaves_tls_without_naming_tcp() {
    let fixture = Fixture::start().await;
    let files = Files::new();
    for (method, replace) in METHODS {
        for (first, later, warnings) in [
            ("tls://127.0.0.1:1", "127.0.0.1:3,tls://127.0.0.2:3", 1),
            ("tls://127.0.0.1:1", "127.0.0.1:3,127.0.0.2:3", 0),
            ("tls://127.0.0.1:1", "tls://127.0.0.1:3,127.0.0.2:3", 0),
            ("tls://127.0.0.1:1", ", tcp://127.0.0.1:3,tls://127.0.0.2:3", 0),
            ("127.0.0.1:1", "127.0.0.1:3,tls://127.0.0.2:3", 0),
        ] {
            let (log, _recording) = Capture::start();
            let recorder = Recorder::new(&fixture);
            let client = soon(recorder.options().connect(first)).await.unwrap();
            let _updater = replace(&client, later, &files);
            recorder.scheme_at(&client, 3).await;
            let seen = log.text().matches("plain text").count();
            assert_eq!(seen, warnings, "{first}, {method} {later}");
        }
    }
}
