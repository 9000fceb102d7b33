//! The fixture of the recipe tests: a server, a node of the test's own that is the clients' chroot,
//! and a client that checks what is left over. The client tests use it, too.

use std::env;
use std::fmt;
use std::future::Future;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use znode::proto::OpCode;
use znode::{Client, ConnectOptions, CreateMode, Error, ErrorKind, SessionId, Supervisor, Version};
use znode_testing::InstanceSpec;
use znode_tests::support::ignore_stalls;
pub(crate) use znode_tests::support::{
    Ours, Wire, disconnect, drop_at, end_session, expire, is_pending, reach, readmit, reconnect,
    soon, state_is,
};

/// The lock that the tests contend for.
pub(crate) const LOCK: &str = "/locks/one";
/// A session timeout so short that a test can wait for the session to expire. On a busy machine,
/// the session only survives with [`Fixture::ignoring_stalls`].
pub(crate) const SHORT: Duration = Duration::from_millis(400);

/// The digest of the user `super` with the password `secret`, as both servers compute it.
pub(crate) const SUPER_DIGEST: &str = "super:lK75jTNcA+U9vtVEw5vB51mj/w4=";

/// How many futures are dropped, each at a later await, before the test fails. No tested future has
/// this many awaits.
const DROPS_MAX: usize = 200;

/// A way to cut a connection: [`Wire::cut_before_reply`] or [`Wire::cut_before_arrival`].
pub(crate) type Cut = fn(&Wire, OpCode);
pub(crate) const CUTS: [Cut; 2] = [Wire::cut_before_reply, Wire::cut_before_arrival];

/// A server, and a node of the test's own on it.
pub(crate) struct Fixture {
    /// `host:port`.
    pub(super) address: String,
    /// The path of the test's own node.
    pub(super) root: String,
    /// Our server, unless `ZNODE_TEST_CONNECT` names another. It stops when it is dropped.
    server: Option<Ours>,
}

impl Fixture {
    pub(crate) async fn start() -> Self {
        let (address, server) = match env::var("ZNODE_TEST_CONNECT") {
            Ok(address) => (address, None),
            Err(_) => {
                let tick = Duration::from_millis(100);
                let ours =
                    Ours::start(InstanceSpec::new().tick(tick).super_digest(SUPER_DIGEST)).await;
                (ours.server().connect_string(), Some(ours))
            }
        };
        let client = soon(Client::connect(&address)).await.unwrap();
        let root = client.create("/recipe-", "", CreateMode::PersistentSequential);
        let root = soon(root).await.unwrap().path;
        soon(client.close()).await.unwrap();
        Self { address, root, server }
    }

    /// Starts the fixture of a test whose short timeouts must not pass early: see [`ignore_stalls`].
    /// With a server in another process, the test keeps the real time.
    pub(crate) async fn ignoring_stalls() -> Self {
        if env::var("ZNODE_TEST_CONNECT").is_err() {
            ignore_stalls();
        }
        Self::start().await
    }

    /// `host:port/root`.
    pub(crate) fn connect_string(&self) -> String {
        format!("{}{}", self.address, self.root)
    }

    pub(crate) async fn connect(&self) -> Client {
        self.connect_with(ConnectOptions::new()).await
    }

    pub(crate) async fn connect_with(&self, options: ConnectOptions) -> Client {
        soon(options.connect(&self.connect_string())).await.unwrap()
    }

    /// Connects a client whose connection the test controls.
    pub(crate) async fn connect_wired(&self) -> (Client, Wire) {
        self.connect_wired_with(ConnectOptions::new()).await
    }

    /// Connects a client whose connection the test controls. The connection to our server needs no
    /// socket. This saves much time if a test has thousands of requests.
    pub(crate) async fn connect_in_memory(&self) -> (Client, Wire) {
        let wire = match &self.server {
            Some(ours) => Wire::over(ours.server().connector()),
            None => Wire::tcp(),
        };
        (self.connect_with(ConnectOptions::new().connector(wire.clone())).await, wire)
    }

    /// Connects a client whose connection the test controls, and whose session expires soon after a
    /// cut.
    pub(crate) async fn connect_short(&self) -> (Client, Wire) {
        self.connect_wired_with(short()).await
    }

    pub(crate) async fn connect_wired_with(&self, options: ConnectOptions) -> (Client, Wire) {
        let wire = Wire::tcp();
        (self.connect_with(options.connector(wire.clone())).await, wire)
    }

    /// Ends the client's session on the server, as if it had expired there.
    pub(crate) async fn end_session(&self, client: &Client, wire: &Wire) {
        end_session(&self.address, client, wire).await;
    }

    /// Expires the session of a stopped process. Only our server can do that at once; on others the
    /// session lives until its timeout.
    pub(crate) async fn expire(&self, stopped: SessionId) {
        if let Some(ours) = &self.server {
            assert!(ours.server().expire(stopped).await);
        }
    }

    /// Waits until the lock has no contenders and no session watches a node of this test.
    #[track_caller]
    pub(crate) fn nothing_left(&self) -> impl Future<Output = ()> {
        soon(async move {
            let observer = self.connect().await;
            children_are(&observer, 0).await;
            while !self.watched().await.is_empty() {
                // No event reports that a watch was removed, so this asks again after a round trip.
                observer.sync("/").await.unwrap();
            }
            observer.close().await.unwrap();
        })
    }

    /// Returns whether a node is a container; `None` on Apache ZooKeeper, which does not show that.
    pub(crate) async fn is_container(&self, path: &str) -> Option<bool> {
        let node = self.server.as_ref()?.server().node(&format!("{}{path}", self.root)).await;
        Some(node.expect("the node exists").is_container)
    }

    /// Returns the watched paths below the test's node, once for each session that watches them.
    pub(crate) async fn watched(&self) -> Vec<String> {
        let mut paths = match &self.server {
            Some(ours) => {
                ours.server().watches().await.into_iter().map(|watch| watch.path).collect()
            }
            None => watched_paths_by_wchp(&self.address).await,
        };
        let below = format!("{}/", self.root);
        paths.retain(|path| path.starts_with(&below));
        paths
    }
}

/// Returns options for sessions that expire soon after their connection is cut.
pub(crate) fn short() -> ConnectOptions {
    ConnectOptions::new().session_timeout(SHORT)
}

/// Starts a supervisor whose connection the test controls.
pub(crate) async fn supervise(fixture: &Fixture, options: ConnectOptions) -> (Supervisor, Wire) {
    let wire = Wire::tcp();
    let options = options.connector(wire.clone());
    let supervisor = soon(Supervisor::connect(options, &fixture.connect_string())).await.unwrap();
    (supervisor, wire)
}

/// Drops an operation at its first await, then again at its second await, and so on, until it
/// completes before it is dropped. Then it must have succeeded. Each attempt has a new client.
/// `cut` says how and at which request the connection is cut. After each attempt, waits until
/// everything is cleaned up. Returns the number of dropped futures.
pub(crate) async fn dropped_at_every_await<E: fmt::Debug>(
    fixture: &Fixture,
    cut: Option<(Cut, OpCode)>,
    operation: impl AsyncFn(&Client) -> Result<(), E>,
    until_clean: impl AsyncFn(),
) -> usize {
    for dropped in 0..DROPS_MAX {
        let (client, wire) = fixture.connect_wired().await;
        if let Some((cut, op)) = cut {
            cut(&wire, op);
        }
        let ended = soon(drop_at(dropped + 1, operation(&client))).await;
        until_clean().await;
        if let Some(ended) = ended {
            ended.unwrap();
            return dropped;
        }
    }
    panic!("the operation was still pending after {DROPS_MAX} awaits");
}

/// Reads the watched paths from the reply to Apache's command `wchp`, which has a line for each
/// path, followed by an indented line for each session.
async fn watched_paths_by_wchp(address: &str) -> Vec<String> {
    let mut stream = soon(TcpStream::connect(address)).await.unwrap();
    stream.write_all(b"wchp").await.unwrap();
    let mut reply = String::new();
    soon(stream.read_to_string(&mut reply)).await.unwrap();
    let mut paths = Vec::new();
    let mut path = "";
    for line in reply.lines() {
        match line.strip_prefix('\t') {
            Some(_) => paths.push(path.to_owned()),
            None => path = line,
        }
    }
    paths
}

/// Returns the names of the lock's contenders, in order; none if the lock's node does not exist.
pub(crate) async fn contenders(client: &Client) -> Vec<String> {
    let mut children = match soon(client.get_children(LOCK)).await {
        Err(error) if error.kind() == ErrorKind::NoNode => Vec::new(),
        children => children.unwrap(),
    };
    children.sort_by_key(|name| name[name.len() - 10..].to_owned());
    children
}

/// Waits until the lock has this number of children.
#[track_caller]
pub(crate) fn children_are(client: &Client, count: usize) -> impl Future<Output = ()> {
    soon(async move {
        loop {
            match client.get_children_watched(LOCK).await {
                Ok((children, ..)) if children.len() == count => break,
                Ok((_, _, watcher)) => drop(watcher.await.unwrap()),
                Err(error) if error.kind() == ErrorKind::NoNode && count == 0 => break,
                Err(error) if error.kind() == ErrorKind::NoNode => {
                    let (stat, watcher) = client.exists_watched(LOCK).await.unwrap();
                    if stat.is_none() {
                        watcher.await.unwrap();
                    }
                }
                Err(error) => panic!("{error}"),
            }
        }
    })
}

/// Creates the lock's node and its parent.
pub(crate) async fn make_lock(client: &Client) {
    for path in ["/locks", LOCK] {
        soon(client.create(path, "", CreateMode::Container)).await.unwrap();
    }
}

/// Deletes a node, as another program or an operator might.
pub(crate) async fn delete(client: &Client, path: &str) -> Result<(), Error> {
    soon(client.delete(path, Version::ANY)).await
}
