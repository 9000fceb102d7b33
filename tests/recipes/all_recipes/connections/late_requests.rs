//! Each write of each recipe waits in a frozen server, and is executed after the client has moved
//! on. Nothing happens twice, no result is false, and no node stays without an owner.

mod calls;
mod refused_searches;

use std::sync::Arc;
use std::time::Duration;

use futures::TryStreamExt;
use futures::future::join_all;
use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
use tokio::time::{sleep, timeout};
use znode::__private::ClientInternals;
use znode::{
    Client, ConnectOptions, Connecting, Connector, CreateMode, HostPort, Outcome, SessionId,
    Supervisor, TcpConnector, Transport, TreeNode,
};
use znode_recipes::RecipeErrorKind;
use znode_testing::__private::LateRelay;
use znode_testing::{ClusterSpec, InstanceSpec, TestingCluster};
use znode_tests::catalogue::{Failure, USES, Use, stride};
use znode_tests::support::{ApacheEnsemble, GUARD, is_fence};

/// By then no node without an owner may be left of a late request.
const CLEANUP_MAX: Duration = Duration::from_secs(15);
const POLL: Duration = Duration::from_secs(2);
const BUFFER_LEN: usize = 64 * 1024;

/// Three servers, and how clients reach them.
#[derive(Debug, Clone)]
struct Ensemble {
    hosts: Vec<HostPort>,
    connector: Arc<dyn Connector>,
    session_timeout: Duration,
}

/// What the connect string of a client names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Addresses {
    AllServers,
    /// One address, which leads two connections in a row to each server.
    Balancer,
    /// Such a load balancer, which closes a connection to a frozen server before the client does.
    ClosingBalancer,
}

/// When the frozen server continues.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Thaw {
    BeforeRelease,
    AfterRelease,
}

/// A client with a chroot of its own, whose connections pass a relay.
struct Relayed {
    client: Client,
    /// A client with the same chroot and without the relay.
    observer: Client,
    relay: LateRelay,
    servers: Arc<dyn Connector>,
}

#[derive(Debug)]
struct RelayConnector {
    ensemble: Ensemble,
    relay: LateRelay,
    addresses: Addresses,
    connections: std::sync::Mutex<std::ops::RangeFrom<usize>>,
}

impl Connector for RelayConnector {
    fn connect(&self, host: &HostPort) -> Connecting {
        let (hosts, number) = (&self.ensemble.hosts, self.connections.lock().unwrap().next());
        let host = match self.addresses {
            Addresses::AllServers => host.clone(),
            _ => hosts[number.unwrap() / 2 % hosts.len()].clone(),
        };
        let (connecting, relay) = (self.ensemble.connector.connect(&host), self.relay.clone());
        let is_closing = self.addresses == Addresses::ClosingBalancer;
        Box::pin(async move {
            let relayed = relay.wrap(&host, connecting.await?);
            Ok(if is_closing { close_when_unanswered(relayed) } else { relayed })
        })
    }
}

/// Returns a connection to `server` that is closed once a request has had no reply for two seconds.
fn close_when_unanswered(mut server: Box<dyn Transport>) -> Box<dyn Transport> {
    let (ours, mut client) = duplex(BUFFER_LEN);
    tokio::spawn(async move {
        let mut request = vec![0; BUFFER_LEN];
        let mut reply = vec![0; BUFFER_LEN];
        let mut is_waiting = false;
        loop {
            tokio::select! {
                biased;
                read = client.read(&mut request) => {
                    let Ok(len @ 1..) = read else { return };
                    is_waiting = true;
                    _ = server.write_all(&request[..len]).await;
                }
                read = server.read(&mut reply) => {
                    let Ok(len @ 1..) = read else { return };
                    is_waiting = false;
                    _ = client.write_all(&reply[..len]).await;
                }
                () = sleep(Duration::from_secs(2)), if is_waiting => return, // virtual time
            }
        }
    });
    Box::new(ours)
}

impl Ensemble {
    async fn ours() -> (Self, TestingCluster) {
        let each = InstanceSpec::new().tick(Duration::from_secs(2)).like_apache();
        let cluster = TestingCluster::start_with(ClusterSpec::new(3).each(each)).await.unwrap();
        (Self::new(&cluster.connect_string(), cluster.connector(), 30), cluster)
    }

    fn new(servers: &str, connector: impl Connector, timeout_s: u64) -> Self {
        let hosts = servers.parse::<znode::ConnectString>().unwrap().hosts().to_vec();
        let session_timeout = Duration::from_secs(timeout_s);
        Self { hosts, connector: Arc::new(connector), session_timeout }
    }

    async fn connect(&self, addresses: Addresses) -> Relayed {
        let (options, servers, run) = self.prepare(addresses).await;
        Relayed { client: options.connect(&servers).await.unwrap(), ..run }
    }

    async fn supervise(&self, addresses: Addresses) -> (Relayed, Supervisor) {
        let (options, servers, run) = self.prepare(addresses).await;
        let supervisor = Supervisor::connect(options, &servers).await.unwrap();
        (Relayed { client: supervisor.client(), ..run }, supervisor)
    }

    /// Returns the options and the connect string of a client. Until that is connected, the observer
    /// stands in for it.
    async fn prepare(&self, addresses: Addresses) -> (ConnectOptions, String, Relayed) {
        let options =
            ConnectOptions::new().session_timeout(self.session_timeout).connect_timeout(GUARD);
        let all = self.hosts.iter().map(HostPort::to_string).collect::<Vec<_>>();
        let direct = options.clone().connector(Arc::clone(&self.connector));
        let observer = direct.connect(&all.join(",")).await.unwrap();
        let root = observer.create("/run-", "", CreateMode::PersistentSequential).await.unwrap();
        let (relay, first) =
            (LateRelay::default(), 2 * usize::from(observer.random().to_le_bytes()[0]));
        let connections = std::sync::Mutex::new(first..);
        let (ensemble, servers) = (self.clone(), Arc::clone(&self.connector));
        let relayed = RelayConnector { ensemble, relay: relay.clone(), addresses, connections };
        let named = if addresses == Addresses::AllServers { all.join(",") } else { all[0].clone() };
        let observer = observer.with_chroot(&root.path).unwrap();
        let run = Relayed { client: observer.clone(), observer, relay, servers };
        (options.connector(relayed), named + &root.path, run)
    }
}

impl Relayed {
    /// Waits until the client has left the frozen server, and lets that server continue. Returns
    /// whether it has executed a write, or has answered a transaction.
    async fn thaw(&self) -> bool {
        self.client.retry_idempotent(|| self.client.sync("/")).await.unwrap();
        !self.relay.thaw(Arc::clone(&self.servers)).await.is_empty()
    }

    /// Describes the nodes that matter: those with data or a number, and ephemeral ones.
    async fn nodes(&self) -> Vec<String> {
        self.observer.sync("/").await.unwrap();
        let nodes: Vec<TreeNode> = self.observer.walk_with_data("/").try_collect().await.unwrap();
        let mut described: Vec<String> = nodes.iter().filter_map(describe).collect();
        described.sort();
        described
    }

    /// Waits for at most `limit` until the nodes are right. Returns them if they stay wrong.
    async fn wrong_nodes(
        &self,
        limit: Duration,
        are_right: impl Fn(&[String]) -> bool,
    ) -> Option<Vec<String>> {
        let until_right = async {
            while !are_right(&self.nodes().await) {
                sleep(POLL).await; // no event reports the state of a whole tree
            }
        };
        _ = timeout(limit, until_right).await;
        Some(self.nodes().await).filter(|nodes| !are_right(nodes))
    }
}

/// Describes a node without its random and sequential parts. A fence blocks no client.
fn describe(node: &TreeNode) -> Option<String> {
    let data = node.data.as_deref().unwrap_or_default();
    let is_ephemeral = node.stat.ephemeral_owner != SessionId::NONE;
    let last = node.path.rsplit('-').next().unwrap();
    let is_numbered = last.len() == 10 && last.parse::<u32>().is_ok();
    let path = node.path.split('-').filter(|part| !part.chars().all(|it| it.is_ascii_hexdigit()));
    let path = path.collect::<Vec<_>>().join("-");
    match is_ephemeral {
        true => (!is_fence(data)).then(|| format!("ephemeral {path}")),
        false if data.len() > 16 => Some(path),
        false => (is_numbered || !data.is_empty()).then(|| format!("{path} = {data:?}")),
    }
}

fn has_no_ephemeral(nodes: &[String]) -> bool {
    !nodes.iter().any(|node| node.starts_with("ephemeral"))
}

/// Returns whether a use that has succeeded has left the nodes that it leaves without a fault.
fn are_as_expected(it: Use, nodes: &[String], expected: &[String]) -> bool {
    let may_stay = |node: &&String| match it.name {
        // The next publisher deletes an old version.
        "configuration" => {
            ["/a/b/versions/1", "/a/b/versions/2"].iter().any(|it| node.starts_with(it))
        }
        // A late create of a name that is used again. The node ends with its time to live.
        "ttl_node" => node.starts_with("/a/b = "),
        _ => false,
    };
    match it.name {
        // The number depends on the time.
        "unique_ids" => nodes.len() == 1 && has_no_ephemeral(nodes),
        _ => nodes.iter().filter(|node| !may_stay(node)).eq(expected),
    }
}

/// Returns whether a late write explains a failure, which must be true in any case.
fn is_explained(failure: &Failure) -> bool {
    // A late return of an item deletes the next claim to it, because all claims have one name.
    let has_lost_claim =
        matches!(failure, Failure::Recipe(it) if it.kind() == RecipeErrorKind::Lost);
    has_lost_claim || outcome(failure) == Outcome::Unknown && !failure.is_session_over()
}

fn outcome(failure: &Failure) -> Outcome {
    match failure {
        Failure::Client(error) => error.outcome(),
        Failure::Lock(error) => error.outcome(),
        Failure::Recipe(error) => error.outcome(),
    }
}

/// What the runs of a use have shown.
#[derive(Debug, Default)]
struct Findings {
    /// The number of runs in which a server has answered a late write.
    late: usize,
    failed: usize,
    wrong: Vec<String>,
}

/// Runs a use again and again. In each run, another one of its writes is late.
async fn with_each_write_late(
    ensemble: Ensemble,
    it: Use,
    addresses: Addresses,
    thaw: Thaw,
) -> Findings {
    let calm = ensemble.connect(addresses).await;
    it.run(&calm.client, "/a/b").await.unwrap();
    assert_eq!(calm.wrong_nodes(CLEANUP_MAX, has_no_ephemeral).await, None);
    let (expected, mut findings) = (calm.nodes().await, Findings::default());
    for write in (0..).step_by(stride()) {
        let run = ensemble.connect(addresses).await;
        run.relay.freeze_after(write);
        let begun = it.begin(&run.client, "/a/b").await;
        let mut was_frozen = run.relay.has_frozen();
        if thaw == Thaw::BeforeRelease {
            findings.late += usize::from(run.thaw().await);
            if it.name == "read_write_lock" {
                // The node of a late reader prevents an upgrade, as any other reader does.
                run.wrong_nodes(CLEANUP_MAX, |nodes| nodes.len() == 2).await;
            }
        }
        let result = async { begun?.await }.await;
        if thaw == Thaw::AfterRelease {
            // The deletions after a drop are writes, too.
            run.wrong_nodes(2 * ensemble.session_timeout, has_no_ephemeral).await;
            was_frozen = run.relay.has_frozen();
            findings.late += usize::from(run.thaw().await);
        }
        if !was_frozen {
            break;
        }
        let wrong = match result {
            Ok(()) => {
                run.wrong_nodes(CLEANUP_MAX, |nodes| are_as_expected(it, nodes, &expected)).await
            }
            Err(error) if is_explained(&error) => {
                findings.failed += 1;
                run.wrong_nodes(CLEANUP_MAX, has_no_ephemeral).await
            }
            Err(error) => Some(vec![error.to_string()]),
        };
        let name = format!("{it}, write {write}, {addresses:?}, {thaw:?}");
        findings.wrong.extend(wrong.map(|nodes| format!("{name}: {nodes:?}, not {expected:?}")));
    }
    findings
}

async fn check_catalogue(ensemble: &Ensemble, addresses: Addresses, thaw: Thaw) {
    let check = |it: &Use| with_each_write_late(ensemble.clone(), *it, addresses, thaw);
    let uses = USES.iter().skip(thaw as usize % stride()).step_by(stride());
    let results = join_all(uses.clone().map(check).map(tokio::spawn)).await;
    let mut all = Findings::default();
    for (it, findings) in uses.clone().zip(results) {
        let Ok(Findings { late, failed, wrong }) = findings else {
            all.wrong.push(format!("{it} has panicked"));
            continue;
        };
        println!("{it}: {late} late writes, {failed} failures with a true outcome");
        all.late += late;
        all.wrong.extend(wrong);
    }
    assert!(all.wrong.is_empty(), "\n{}", all.wrong.join("\n"));
    assert!(all.late > uses.len(), "only {} writes were late", all.late);
}

#[tokio::test(start_paused = true)]
async fn late_write_after_the_release_does_no_harm() {
    let (ensemble, _cluster) = Ensemble::ours().await;
    check_catalogue(&ensemble, Addresses::Balancer, Thaw::AfterRelease).await;
}

#[tokio::test(start_paused = true)]
async fn late_write_before_the_release_does_no_harm() {
    let (ensemble, _cluster) = Ensemble::ours().await;
    check_catalogue(&ensemble, Addresses::AllServers, Thaw::BeforeRelease).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Apache ZooKeeper; run `.ci/long late-requests`"]
async fn late_writes_do_no_harm_on_apaches_servers() {
    // The servers would delete an empty container with its data, at any point of a run.
    let keep_containers = "-Dznode.container.checkIntervalMs=86400000";
    let apache = ApacheEnsemble::start(&["tickTime=1000", "forceSync=no"], keep_containers);
    let ensemble = &Ensemble::new(&apache.addresses.join(","), TcpConnector, 12);
    let checks = [Addresses::AllServers, Addresses::Balancer].into_iter().flat_map(|addresses| {
        [Thaw::BeforeRelease, Thaw::AfterRelease].map(|it| check_catalogue(ensemble, addresses, it))
    });
    join_all(checks).await;
}
