//! The files of our server are loaded by Apache's, and those of Apache's by ours.
//!
//! `tests/interop/files.sh` runs this test, and then lets Java's tools read the files. They stay in
//! the directory that `ZNODE_TEST_FILES` names.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use znode::{Acl, Client, ConnectOptions, CreateMode, Op, Perms, Quota, SessionTicket, Version};
use znode_testing::{InstanceSpec, TestingServer};
use znode_tests::support::zookeeper_script;

/// The session timeout, which is longer than the change from one server to the next.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The digest of `super:secret`, which `zookeeper.sh` configures for Apache's server.
const SUPER_DIGEST: &str = "super:lK75jTNcA+U9vtVEw5vB51mj/w4=";

/// The data, stat and access control list of a node.
type NodeContent = (Vec<u8>, String, String);

/// A server that uses the files of a directory.
enum Server {
    Ours(Box<TestingServer>),
    Apache { dir: PathBuf, address: String },
}

impl Server {
    /// Starts our server, with or without compression of its snapshots.
    async fn ours(dir: &Path, compressed: bool) -> Self {
        let spec = InstanceSpec::new()
            .super_digest(SUPER_DIGEST)
            .data_dir(dir.join("data"))
            .snap_count(60)
            .compress_snapshots(compressed);
        Self::Ours(Box::new(TestingServer::start_with(spec).await.unwrap()))
    }

    /// Starts Apache's server, with or without compression of its snapshots.
    fn apache(dir: &Path, compressed: bool) -> Self {
        let mut start = zookeeper_script();
        start.arg("start").arg(dir).arg("snapCount=60").env("ZK_KEEP_DATA", "1");
        if compressed {
            start.arg("snapshot.compression.method=gz");
        }
        let output = start.output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let address = String::from_utf8(output.stdout).unwrap().trim().to_owned();
        Self::Apache { dir: dir.to_owned(), address }
    }

    fn address(&self) -> String {
        match self {
            Self::Ours(server) => server.connect_string(),
            Self::Apache { address, .. } => address.clone(),
        }
    }

    async fn connect(&self, options: ConnectOptions) -> Client {
        options.session_timeout(TIMEOUT).connect(&self.address()).await.unwrap()
    }

    /// Returns all nodes, as the superuser sees them.
    async fn tree(&self) -> BTreeMap<String, NodeContent> {
        let client = self.connect(ConnectOptions::new().auth("digest", "super:secret")).await;
        let mut waiting = vec!["/".to_owned()];
        let mut tree = BTreeMap::new();
        while let Some(path) = waiting.pop() {
            let (names, _) = client.get_children_with_stat(&path).await.unwrap();
            let parent = if path == "/" { "" } else { &path };
            waiting.extend(names.iter().map(|name| format!("{parent}/{name}")));
            let (data, stat) = client.get_data(&path).await.unwrap();
            let (acl, _) = client.get_acl(&path).await.unwrap();
            tree.insert(path, (data.to_vec(), format!("{stat:?}"), format!("{acl:?}")));
        }
        client.close().await.unwrap();
        tree
    }

    /// Returns the digest of the tree. For Apache's server, this is the digest of the tree that it
    /// has loaded.
    async fn digest(&self) -> i64 {
        let dir = match self {
            Self::Ours(server) => return server.digest().await,
            Self::Apache { dir, .. } => dir,
        };
        let log = fs::read_to_string(dir.join("server.log")).unwrap();
        let (_, digest) = log
            .rsplit_once("digest is ")
            .expect("the server logs the digest of the tree that it loads");
        digest.lines().next().unwrap().trim().parse().unwrap()
    }

    async fn stop(self) {
        assert_eq!(digest_mismatches(&self.address()).await, Some(0));
        match self {
            Self::Ours(server) => server.stop().await,
            Self::Apache { dir, .. } => {
                let stopped = zookeeper_script().arg("stop").arg(dir).status();
                assert!(stopped.unwrap().success());
            }
        }
    }
}

/// Returns how often a server has found a wrong digest of its tree.
async fn digest_mismatches(address: &str) -> Option<u64> {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(b"mntr").await.unwrap();
    let mut reply = String::new();
    stream.read_to_string(&mut reply).await.unwrap();
    let line = reply.lines().find(|line| line.starts_with("zk_digest_mismatches_count"))?;
    line.split_whitespace().next_back()?.parse().ok()
}

/// Creates nodes of all kinds below a new node with this name, and changes them in all ways.
async fn fill(client: &Client, top: &str) {
    let path = |name: &str| format!("/{top}/{name}");
    let ttl = CreateMode::PersistentTtl { ttl: Duration::from_secs(3600) };
    client.create(&format!("/{top}"), b"", CreateMode::Persistent).await.unwrap();
    let quota = Quota { count: Some(1000), bytes: Some(1_000_000), ..Quota::default() };
    client.set_quota(&format!("/{top}"), &quota).await.unwrap();
    for (name, mode) in [
        ("plain", CreateMode::Persistent),
        ("s-", CreateMode::PersistentSequential),
        ("s-", CreateMode::PersistentSequential),
        ("e", CreateMode::Ephemeral),
        ("e-", CreateMode::EphemeralSequential),
        ("container", CreateMode::Container),
        ("container/child", CreateMode::Persistent),
        ("ttl", ttl),
        ("gone", CreateMode::Persistent),
        ("\u{fc}ber", CreateMode::Persistent),
    ] {
        client.create(&path(name), name.as_bytes(), mode).await.unwrap();
    }
    let owner = Acl::new(Perms::ALL, "digest", "user:smGaoVKd/cQkjm7b88GyorAUz20=").unwrap();
    let anyone = Acl::new(Perms::READ, "world", "anyone").unwrap();
    let list = [owner, anyone];
    client.create_with_acl(&path("mine"), b"x", CreateMode::Persistent, &list).await.unwrap();
    client.set_acl(&path("plain"), &list, Version::ANY).await.unwrap();
    client.delete(&path("gone"), Version::ANY).await.unwrap();
    for i in 0..30_u8 {
        client.set_data(&path("ttl"), vec![i; 3000], Version::ANY).await.unwrap();
    }
    let ops = [
        Op::check(path("ttl"), 30),
        Op::create(path("m"), b"1", CreateMode::Persistent),
        Op::create(path("m/n"), b"", CreateMode::Ephemeral),
        Op::set_data(path("m"), b"2", 0),
        Op::delete(path("container/child"), Version::ANY),
        Op::create(path("container/child"), b"again", CreateMode::Persistent),
    ];
    client.multi(ops.clone()).await.unwrap();
    assert!(client.multi(ops).await.is_err());
    assert!(client.delete("/nothing", Version::ANY).await.is_err());
}

/// Stops a server, and starts the next one with its files, which must have the same tree.
async fn replace_server(
    (from, tree, ticket): (Server, BTreeMap<String, NodeContent>, SessionTicket),
    to: impl AsyncFnOnce() -> Server,
    top: &str,
) -> (Server, BTreeMap<String, NodeContent>, SessionTicket) {
    // Apache's server logs the digest of the tree that it has loaded. It does not log the digest
    // after later writes.
    let digest = match &from {
        Server::Ours(server) => Some(server.digest().await),
        Server::Apache { .. } => None,
    };
    from.stop().await;
    let server = to().await;
    if let Some(digest) = digest {
        assert_eq!(server.digest().await, digest, "before {top}");
    }
    let found = server.tree().await;
    for (path, seen) in &tree {
        assert_eq!(found.get(path), Some(seen), "{path}, before {top}");
    }
    assert_eq!(found.len(), tree.len(), "before {top}");
    let session = ticket.session_id();
    let client = server.connect(ConnectOptions::new().resume(ticket)).await;
    assert_eq!(client.session_id(), session, "before {top}");
    fill(&client, top).await;
    let ticket = client.detach().await.unwrap();
    let tree = server.tree().await;
    (server, tree, ticket)
}

/// Each server continues with the data and the sessions of the previous one.
#[tokio::test]
#[ignore = "needs Apache ZooKeeper"]
async fn our_server_and_apaches_server_can_use_the_same_data_files() {
    let temporary = tempfile::tempdir().unwrap();
    let dir = std::env::var_os("ZNODE_TEST_FILES").map_or(temporary.path().into(), PathBuf::from);
    let server = Server::ours(&dir, false).await;
    let client = server.connect(ConnectOptions::new()).await;
    fill(&client, "first").await;
    let ticket = client.detach().await.unwrap();
    let tree = server.tree().await;
    let mut state = (server, tree, ticket);
    state = replace_server(state, async || Server::apache(&dir, false), "second").await;
    state = replace_server(state, async || Server::ours(&dir, true).await, "third").await;
    state = replace_server(state, async || Server::apache(&dir, true), "fourth").await;
    state = replace_server(state, async || Server::ours(&dir, false).await, "fifth").await;
    assert!(state.1.contains_key("/first/m/n"));
    state.0.stop().await;
}
