//! Injects an expiry that its client does not notice: the client's server is cut off from the
//! others, and keeps replying.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;

use super::injector::Injector;
use crate::testing::simulation::simulated_link::{Direction, SimulatedLink};

/// The longest time for which the server replies. With Apache's usual settings, it gives up by
/// then. It never does if the test heals the network between the servers.
const REPLYING_MAX: Duration = Duration::from_secs(10);

/// The longest wait after the repair until the server has joined the others again.
const REJOIN_WAIT_MAX: Duration = Duration::from_secs(5);

/// A server that is cut off from the others, until this value ends the partition.
#[must_use = "the partition lasts until it is repaired"]
pub(super) struct CutOff {
    pub(super) server: u64,
    others: Vec<u64>,
}

impl Injector<'_> {
    /// Returns the client's server, if the other servers and the test's own clients can do without
    /// it.
    pub(super) fn dispensable_server(&self) -> Option<u64> {
        let cluster = self.world.cluster();
        let leader = cluster.current_leader()?;
        let server = self.place.server.filter(|server| *server != leader)?;

        let voters = cluster.voters();
        let remaining = voters.iter().filter(|id| **id != server && self.is_serving(**id));
        let has_quorum = remaining.count() > voters.len() / 2;

        // No request of the test may fail, so its clients cannot be moved.
        let is_of_test = |link: &Arc<SimulatedLink>| !link.program.is_under_test;
        let links = self.world.links();
        let serves_test =
            links.iter().any(|link| is_of_test(link) && link.server() == Some(server));

        (has_quorum && !serves_test).then_some(server)
    }

    /// Cuts the client's server off. The client keeps its connection, and can open no other one.
    pub(super) fn cut_off_server(&self) -> Option<CutOff> {
        let cluster = self.world.cluster();
        let server = self.dispensable_server()?;
        let leader = cluster.current_leader()?;

        // Only one session is meant to expire, as in the plain fault.
        let has_moved_others = self.move_other_clients(server, leader);
        self.explorer.lock().fallback_server = Some(leader);

        let mut others = cluster.ids();
        others.retain(|id| *id != server);
        cluster.partition(&[server], &others);

        // The first step of each expiry has stalled the link.
        self.link.stall(Direction::ToServer, false);
        self.link.stall(Direction::ToClient, false);
        // At another server, the client would keep its session alive, or learn of its expiry.
        self.link.refuse(true);

        let what = &self.place.what;
        let moved =
            if has_moved_others { ", whose other clients lost their connection" } else { "" };
        self.describe(format!(
            "server {server} was cut off from the others just before {what}; the client reached \
             only that server{moved}"
        ));
        Some(CutOff { server, others })
    }

    /// Directs the next connections of all other clients to the leader, and disconnects those that
    /// are on `server`. Returns whether there were any.
    fn move_other_clients(&self, server: u64, leader: u64) -> bool {
        let mut has_moved_any = false;
        for link in self.world.links() {
            if link.client == self.link.client {
                continue;
            }

            link.prefer(leader);
            if link.server() == Some(server) {
                link.cut();
                has_moved_any = true;
            }
        }
        has_moved_any
    }

    /// Stalls the client's link when its server gives up. So the client does not even see the end
    /// of its connection, and believes in its session for as long as possible.
    pub(super) async fn stall_with_server(&self, server: u64) {
        let gives_up = self.world.cluster().until(|| !self.is_serving(server));
        let _ = timeout(REPLYING_MAX, gives_up).await;

        self.link.stall(Direction::ToServer, true);
        self.link.stall(Direction::ToClient, true);
    }

    /// Ends the partition, and waits for the server, because the test's checks may inspect it.
    pub(super) async fn rejoin(&self, cut_off: CutOff) {
        let CutOff { server, others } = cut_off;
        let cluster = self.world.cluster();
        cluster.release(&[server], &others);
        cluster.release(&others, &[server]);

        // The test itself may have stopped the server.
        let _ = timeout(REJOIN_WAIT_MAX, cluster.until(|| self.is_serving(server))).await;
        self.explorer.lock().fallback_server = None;
    }
}
