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
        let newest =
            servers(cluster).max_by_key(|at| at.shared().lock().core.replica.last_processed);
        self.lock().backup = newest.map(|server| {
            let core = &mut server.shared().lock().core;
            Backup { snapshot: core.replica.snapshot(), zxid: core.replica.last_processed }
        });
    }

    pub(super) fn has_backup(&self) -> bool {
        self.lock().backup.is_some()
    }

    /// Replaces the data of all servers by the backup, or by no data. All servers then have the
    /// configuration with which they were first started.
    pub(super) async fn rebuild(&self, cluster: &TestingCluster, restores: bool) -> io::Result<()> {
        let _servers = self.servers.lock().await;
        self.lock().left.clear();
        let backup = self.lock().backup.clone().filter(|_| restores);
        let running: Vec<_> = servers(cluster).filter(|server| server.is_running()).collect();
        for server in &running {
            server.kill().await;
        }
        for server in servers(cluster) {
            let settings = server.shared().lock().core.replica.settings.clone();
            let replica = match &backup {
                Some(Backup { snapshot, zxid }) => Snapshot::read(snapshot)
                    .map_err(|damage| damage.to_string())
                    .and_then(|snapshot| Replica::from_snapshot(settings, &snapshot, *zxid))
                    .map_err(io::Error::other)?,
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
        if others_with_data(cluster, id) * 2 <= voters.len() {
            return Ok(());
        }
        let server = cluster.server(id);
        let was_running = server.is_running();
        server.kill().await;
        let (settings, quorums) = {
            let core = &server.shared().lock().core;
            (
                core.replica.settings.clone(),
                core.peer.as_ref().map(|peer| peer.state.quorums.clone()),
            )
        };
        server.replace_data(Replica::new(settings), quorums);
        if let Some(peer) = &mut server.shared().lock().core.peer {
            peer.state.trust_data(false);
        }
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
        let (server, quorums) = (cluster.server(id), Quorums::new(cluster.config()));
        if let Some(peer) =
            server.shared().lock().core.peer.as_mut().filter(|peer| !peer.state.is_trusted)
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
    let mut paths = subtree(&leader(cluster)?.shared().lock().core.replica, path);
    paths.retain(|found| found != path);
    paths.get(number.checked_rem(paths.len())?).cloned()
}

/// Lets the leader delete a node after its descendants. Returns the paths in that order.
pub(super) fn delete(cluster: &TestingCluster, path: &str) -> Vec<String> {
    let Some(leader) = leader(cluster) else { return Vec::new() };
    let mut paths = subtree(&leader.shared().lock().core.replica, path);
    paths.reverse();
    paths.iter().for_each(|path| leader.shared().delete(path));
    paths
}

/// Returns the paths of a node and its descendants, each before its children, except for the root
/// and ZooKeeper's own nodes.
pub(super) fn subtree(replica: &Replica, path: &str) -> Vec<String> {
    let (mut paths, mut next) = (Vec::new(), vec![path.to_owned()]);
    while let Some(path) = next.pop() {
        let is_own = path.split('/').nth(1) == Some("zookeeper");
        let Some(node) = replica.node_view(&path).filter(|_| !is_own) else { continue };
        next.extend(node.children.iter().map(|name| znode::path::join(&path, name)));
        paths.extend((path != "/").then_some(path));
    }
    paths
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
