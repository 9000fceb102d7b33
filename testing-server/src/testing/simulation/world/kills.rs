//! Kills a program for the test, and waits until the servers have noticed.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use tokio::time::{sleep, timeout};

use super::World;
use crate::testing::simulation::simulated_link::{Direction, SimulatedLink};

/// The smallest step of the paused clock, which advances only when no task can run.
const UNTIL_IDLE: Duration = Duration::from_millis(1);

/// The longest wait for the expiries. Another client may have resumed a session.
const EXPIRY_WAIT_MAX: Duration = Duration::from_secs(300);

/// The time that the other servers and the clients get to learn of the expiries.
const RECOVERY: Duration = Duration::from_secs(2);

impl World {
    /// Stops the program with this number at once, and cuts its links in the background.
    pub(in crate::testing::simulation) fn kill_program(&self, number: usize) {
        let program = Arc::clone(&self.lock().programs[number]);
        program.crash();

        let mut links = self.links();
        links.retain(|link| Arc::ptr_eq(&link.program, &program));
        if let Some(recording) = self.recording() {
            recording.killed(links.iter().map(|link| link.client));
        }

        for link in links {
            self.lock().killed_links.push(Arc::clone(&link));
            tokio::spawn(cut_after_arrival(link).boxed());
        }
    }

    /// Waits until the sessions of the programs that were killed so far have expired.
    pub(super) async fn after_kills(&self) {
        let links = self.lock().killed_links.clone();
        if links.is_empty() {
            return;
        }

        let cluster = self.cluster();
        let have_expired = || {
            // Only a leader expires sessions.
            let Some(leader) = cluster.current_leader() else { return false };
            let mut sessions = links.iter().flat_map(|link| link.sessions());
            !sessions.any(|session| cluster.server(leader).has_session(session))
        };
        let _ = timeout(EXPIRY_WAIT_MAX, cluster.until(have_expired)).await;
        sleep(RECOVERY).await;
    }
}

/// Lets the requests arrive that have left the process, and then closes its connections.
async fn cut_after_arrival(link: Arc<SimulatedLink>) {
    sleep(UNTIL_IDLE).await;
    link.after_arrival(Direction::ToServer).await;
    sleep(UNTIL_IDLE).await;
    // A plain cut would deliver some of the data that a stalled link holds back.
    link.repair_after_loss();
}
