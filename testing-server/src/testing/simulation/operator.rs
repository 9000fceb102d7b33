//! What an operator does to a simulated ensemble: deletes nodes, wipes and restores servers, and
//! changes the members.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};

use znode::Zxid;

use super::eras::Eras;
use crate::core::Replica;
use crate::core::log::snapshot::Snapshot;
use crate::ensemble::quorum::Quorums;
use crate::testing::cluster::TestingCluster;
use crate::{Role, TestingServer};

/// The operator of one simulation.
#[derive(Debug, Default)]
pub(super) struct Operator {
    /// Held while a server is stopped or started, which several tasks do. It is tokio's, since a
    /// stop waits for the task of the server.
    pub(super) servers: tokio::sync::Mutex<()>,
    /// Held during a change of the members. Changes get it in the order in which they ask.
    pub(super) members: tokio::sync::Mutex<()>,
    state: Mutex<State>,
    eras: Mutex<Eras>,
}

#[derive(Debug, Default)]
struct State {
    backup: Option<Backup>,
    /// The servers that have left, each with its former role.
    left: BTreeMap<u64, Role>,
}

#[derive(Debug, Clone)]
struct Backup {
    snapshot: Vec<u8>,
    zxid: Zxid,
}

impl Operator {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn eras(&self) -> MutexGuard<'_, Eras> {
        self.eras.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Copies the data of the server that has applied the most transactions.
    pub(super) fn back_up(&self, cluster: &TestingCluster) {
        let last_processed =
            |server: &&TestingServer| server.shared().lock().core.replica.last_processed;
        let newest = servers(cluster).max_by_key(last_processed);
        let backup = newest.map(|server| {
            let core = &mut server.shared().lock().core;
            Backup { snapshot: core.replica.snapshot(), zxid: core.replica.last_processed }
        });
        self.lock().backup = backup;
    }

    pub(super) fn has_backup(&self) -> bool {
        self.lock().backup.is_some()
    }

    /// Replaces the data of all servers by the backup, or by no data. All servers then have the
    /// configuration with which they were first started.
    pub(super) async fn rebuild(&self, cluster: &TestingCluster, restores: bool) -> io::Result<()> {
        let _servers = self.servers.lock().await;
        self.lock().left.clear();
        let backup = if restores { self.lock().backup.clone() } else { None };

        // Only these are started again: a server that a fault has stopped stays stopped.
        let running: Vec<_> = servers(cluster).filter(|server| server.is_running()).collect();
        for server in &running {
            server.kill().await;
        }

        for server in servers(cluster) {
            let settings = server.shared().lock().core.replica.settings.clone();
            let replica = match &backup {
                Some(Backup { snapshot, zxid }) => {
                    let snapshot = Snapshot::read(snapshot)
                        .map_err(|damage| io::Error::other(damage.to_string()))?;
                    Replica::from_snapshot(settings, &snapshot, *zxid).map_err(io::Error::other)?
                }
                None => Replica::new(settings),
            };
            server.replace_data(replica, None);
        }
        self.eras().begin(cluster);

        for server in running {
            server.restart().await?;
        }
        Ok(())
    }

    /// Removes the data of one server, unless the others could not give it back.
    pub(super) async fn wipe(&self, cluster: &TestingCluster, id: u64) -> io::Result<()> {
        let _servers = self.servers.lock().await;
        let voters = cluster.voters();
        // The other voters with data must be a quorum, or they could not elect a leader.
        if others_with_data(cluster, id) * 2 <= voters.len() {
            return Ok(());
        }

        let server = cluster.server(id);
        let was_running = server.is_running();
        server.kill().await;
        clear_data(server);
        if was_running { server.restart().await } else { Ok(()) }
    }

    /// Removes a member from the configuration, and stops it.
    pub(super) async fn leave(&self, cluster: &TestingCluster, id: u64) {
        // A configuration without a quorum of voters with data could never elect a leader.
        let others = cluster.voters().into_iter().filter(|other| *other != id).count();
        cluster.until(|| others == 0 || others_with_data(cluster, id) * 2 > others).await;

        let is_observer = cluster.observers().contains(&id);
        // The leader refuses to remove the only voter, or if the members must not change.
        if cluster.remove(id).await.is_ok() {
            let role = if is_observer { Role::Observer } else { Role::Participant };
            self.lock().left.entry(id).or_insert(role);
            let _servers = self.servers.lock().await;
            cluster.kill(id).await;
        }
    }

    /// Starts a server that has left without its data, and adds it to the configuration.
    pub(super) async fn join(&self, cluster: &TestingCluster, id: u64) -> io::Result<()> {
        let Some(role) = self.lock().left.remove(&id) else { return Ok(()) };
        self.wipe(cluster, id).await?;

        // The members that this server knows may have left, too.
        let server = cluster.server(id);
        let quorums = Quorums::new(cluster.config());
        if let Some(peer) = &mut server.shared().lock().core.peer
            && !peer.state.is_trusted
        {
            peer.state.quorums = quorums;
        }
        self.start(cluster, id).await?;

        // The leader may not have noticed the restart yet. If it proposed a voter without data, the
        // new configuration might never have a quorum.
        cluster.until(|| server.shared().lock().core.is_serving()).await;
        cluster.rejoin(id, role).await
    }

    /// Starts a server, unless it is running.
    pub(super) async fn start(&self, cluster: &TestingCluster, id: u64) -> io::Result<()> {
        let _servers = self.servers.lock().await;
        if cluster.server(id).is_running() { Ok(()) } else { cluster.restart(id).await }
    }
}

/// Returns the path of the node with this number among the descendants of `path`. The numbers begin
/// again after the last descendant.
pub(super) fn descendant(cluster: &TestingCluster, path: &str, number: usize) -> Option<String> {
    let leader = leader(cluster)?;
    let mut paths = subtree(&leader.shared().lock().core.replica, path);
    paths.retain(|found| found != path);

    let index = number.checked_rem(paths.len())?;
    paths.get(index).cloned()
}

/// Lets the leader delete a node after its descendants. Returns the paths in that order.
pub(super) fn delete(cluster: &TestingCluster, path: &str) -> Vec<String> {
    let Some(leader) = leader(cluster) else { return Vec::new() };
    let mut paths = subtree(&leader.shared().lock().core.replica, path);
    paths.reverse();
    for path in &paths {
        leader.shared().delete(path);
    }
    paths
}

/// Returns the paths of a node and its descendants, each before its children, except for the root
/// and ZooKeeper's own nodes.
pub(super) fn subtree(replica: &Replica, path: &str) -> Vec<String> {
    let mut paths = Vec::new();
    let mut unvisited = vec![path.to_owned()];
    while let Some(path) = unvisited.pop() {
        let is_system_node = path.split('/').nth(1) == Some("zookeeper");
        if is_system_node {
            continue;
        }
        let Some(node) = replica.node_view(&path) else { continue };

        unvisited.extend(node.children.iter().map(|name| znode::path::join(&path, name)));
        if path != "/" {
            paths.push(path);
        }
    }
    paths
}

/// Removes the data of a stopped server. It keeps its settings, and the members that it knows.
fn clear_data(server: &TestingServer) {
    let engine = server.shared().lock();
    let settings = engine.core.replica.settings.clone();
    let quorums = engine.core.peer.as_ref().map(|peer| peer.state.quorums.clone());
    // `replace_data` takes the same lock.
    drop(engine);
    server.replace_data(Replica::new(settings), quorums);

    // The server has lost what it has acknowledged, so it must not vote until it has the data
    // of a leader.
    if let Some(peer) = &mut server.shared().lock().core.peer {
        peer.state.trust_data(false);
    }
}

/// Returns how many voters other than `id` have the data of the ensemble.
fn others_with_data(cluster: &TestingCluster, id: u64) -> usize {
    let has_data = |other: &u64| {
        let engine = cluster.server(*other).shared().lock();
        *other != id && engine.core.peer.as_ref().is_some_and(|peer| peer.state.is_trusted)
    };
    cluster.voters().into_iter().filter(has_data).count()
}

/// Returns the leader with the newest epoch that is running.
fn leader(cluster: &TestingCluster) -> Option<&TestingServer> {
    let leads = |server: &&TestingServer| {
        let engine = server.shared().lock();
        !engine.is_paused() && engine.core.is_ordering_writes()
    };
    let leaders = servers(cluster).filter(|server| server.is_running()).filter(leads);
    leaders.max_by_key(|server| server.shared().lock().core.epoch())
}

fn servers(cluster: &TestingCluster) -> impl Iterator<Item = &TestingServer> {
    cluster.ids().into_iter().map(|id| cluster.server(id))
}
