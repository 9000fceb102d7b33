//! Injects a lost reply after which the client can read before its write is committed.

use std::time::Duration;

use tokio::time::sleep;

use super::injector::Injector;
use crate::testing::simulation::simulated_link::Direction;

/// The delay between the leader and each other server. A handshake takes two of them, and a write
/// four, so the client has the other two for its read. A longer delay would cost servers with a
/// short tick their quorum.
const LATENCY: Duration = Duration::from_millis(200);

/// The time between the arrival of the write and the end of the connection. It exceeds the random
/// delays between servers: the leader would refuse a write that comes after the next handshake.
const HEAD_START: Duration = Duration::from_millis(25);

impl Injector<'_> {
    /// Returns a server at which a read can overtake the client's write. The client's own server
    /// and the leader know of the write, and let the read wait for it.
    pub(super) fn other_follower(&self) -> Option<u64> {
        let cluster = self.world.cluster();
        let leader = cluster.current_leader()?;
        let own = self.place.server?;
        cluster.ids().into_iter().find(|id| *id != leader && *id != own && self.is_serving(*id))
    }

    /// Slows the leader's links, and moves the client to another follower while its write is in
    /// flight. The first step has stalled the replies.
    pub(super) async fn slow_commit(&self) {
        let leader = self.world.cluster().current_leader();
        let Some((leader, next)) = leader.zip(self.other_follower()) else {
            // The run has taken another course than the one that called for it.
            self.link.repair();
            return;
        };

        self.slow_links_of(leader, LATENCY);
        self.link.after_arrival(Direction::ToServer).await;
        sleep(HEAD_START).await;

        self.link.prefer(next);
        self.link.repair_after_loss();
        let what = &self.place.what;
        self.describe(format!(
            "the connection broke while the servers were slow to commit {what}; the client's next \
             server did not have that write yet"
        ));

        // A write takes four delays.
        sleep(4 * LATENCY).await;
        self.slow_links_of(leader, Duration::ZERO);
    }

    fn slow_links_of(&self, leader: u64, latency: Duration) {
        let cluster = self.world.cluster();
        for id in cluster.ids() {
            if id != leader {
                cluster.slow_link(leader, id, latency);
            }
        }
    }
}
