//! Injects an expiry, with its variants: a `connect` that fails, removed containers, and a server
//! that is cut off.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::containers::is_used_container;
use super::cut_off::CutOff;
use super::explorer::Explorer;
use super::injector::{AFTER_EXPIRY, Injector};
use super::run_name::Variant;
use crate::testing::server::TestingServer;
use crate::testing::simulation::simulated_link::{Direction, SimulatedLink};

/// The longest time for which a new client reaches no server: twice the default connect timeout. A
/// client that connects in the background never gives up.
const CONNECT_WAIT_MAX: Duration = Duration::from_secs(20);

impl Explorer {
    /// Notices the first new client of a program whose network has failed. In the variant
    /// [`Variant::FailedConnect`], the network of that client fails, too.
    pub(in crate::testing::simulation) fn client_added(&self, link: &Arc<SimulatedLink>) {
        let mut state = self.lock();
        // Only one session is meant to expire, so a new client avoids a server that is cut off.
        if let Some(server) = state.fallback_server {
            link.prefer(server);
        }

        let is_in_outage =
            state.in_outage.as_ref().is_some_and(|program| Arc::ptr_eq(program, &link.program));
        if !is_in_outage || state.next_link.is_some() {
            return;
        }
        state.next_link = Some(link.client);
        // `extend_description` takes the lock again.
        drop(state);

        if self.name.variant == Some(Variant::FailedConnect) {
            link.stall(Direction::ToServer, true);
            link.stall(Direction::ToClient, true);
            let more = format!(", and the program's next client {} reached no server", link.client);
            self.extend_description(link, 0, &more);
        }
    }
}

impl Injector<'_> {
    /// Keeps the client from the leader until its sessions have expired, and a little longer.
    pub(super) async fn isolate(&self) {
        let variant = self.explorer.name.variant;
        let cut_off = match variant {
            Some(Variant::CutOffServer) => self.cut_off_server(),
            _ => None,
        };

        self.explorer.lock().in_outage = Some(Arc::clone(&self.link.program));
        match &cut_off {
            Some(CutOff { server, .. }) => {
                let stall = async {
                    self.stall_with_server(*server).await;
                    pending::<()>().await;
                };
                // With a short session, the outage ends before the server gives up.
                tokio::select! {
                    biased;
                    () = stall => {}
                    () = self.outlast_sessions() => {}
                }
            }
            // The first step has stalled the link already.
            None => self.outlast_sessions().await,
        }

        self.link.repair_after_loss();
        self.explorer.lock().in_outage = None;

        if let Some(cut_off) = cut_off {
            self.rejoin(cut_off).await;
        }
        if variant == Some(Variant::FailedConnect) {
            self.await_failed_connect().await;
        }
    }

    /// Waits until the client's sessions have expired, and contenders have had time to act.
    async fn outlast_sessions(&self) {
        // This must be checked before the expiry, which deletes the nodes.
        let can_lose_nodes = self.dispensable_server().is_some() && self.has_ephemeral_nodes();

        // A container can be empty from the start, or lose its last child with the session, or lose
        // it when that child is removed as a container itself.
        self.check_containers();
        self.await_expiry(self.link.sessions()).await;
        self.explorer.lock().has_lost_nodes = can_lose_nodes;

        self.check_containers();
        sleep(AFTER_EXPIRY).await;
        self.check_containers();
    }

    fn has_ephemeral_nodes(&self) -> bool {
        let cluster = self.world.cluster();
        let Some(leader) = cluster.current_leader() else { return false };
        let sessions = self.link.sessions();

        let engine = cluster.server(leader).shared().lock();
        let mut owners = engine.core.replica.tree.ephemerals().sessions();
        owners.any(|owner| sessions.contains(&owner))
    }

    /// Keeps the network of the program's next client down until its `connect` has failed.
    async fn await_failed_connect(&self) {
        let Some(client) = self.explorer.lock().next_link else { return };
        let link = &self.world.links()[client];

        // The outage also ends if the client keeps trying.
        let _ = timeout(CONNECT_WAIT_MAX, link.until_abandoned()).await;
        link.repair_after_loss();
    }

    /// Records the empty containers, and removes them in the variant for that. The servers' own
    /// check runs once a minute, and so misses nearly each outage of a test.
    fn check_containers(&self) {
        let cluster = self.world.cluster();
        let Some(leader) = cluster.current_leader() else { return };
        let leader = cluster.server(leader);

        for path in empty_containers(leader) {
            if self.explorer.name.variant == Some(Variant::RemovedContainers) {
                // The leader refuses this if the container has got a child in the meantime.
                leader.shared().delete(&path);
                self.extend(&format!(", and the servers removed the empty container {path}"));
            }
            self.explorer.lock().empty_containers.insert(path);
        }
    }
}

/// Returns the containers that have lost their last child.
fn empty_containers(server: &TestingServer) -> Vec<String> {
    let engine = server.shared().lock();
    let tree = &engine.core.replica.tree;

    let mut paths = Vec::new();
    for node in tree.reapable_nodes().map(|id| tree.at(id)) {
        if is_used_container(node) && node.children().is_empty() {
            paths.push(String::from_utf8_lossy(node.image.path()).into_owned());
        }
    }
    paths
}
