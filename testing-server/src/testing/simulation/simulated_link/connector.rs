//! Opens the connections of a simulated link.

use std::io;
use std::sync::{Arc, Mutex};

use futures::FutureExt;
use tokio::io::duplex;
use tokio::time::sleep_until;
use znode::{Connecting, Connector, HostPort};

use super::{BUFFER_LEN, SimulatedLink};
use crate::testing::cluster::ClusterSpec;
use crate::testing::simulation::exploration::{Tap, split_host};

/// Connects a client over its simulated link.
#[derive(Debug)]
pub(in crate::testing::simulation) struct LinkConnector(
    pub(in crate::testing::simulation) Arc<SimulatedLink>,
);

impl Connector for LinkConnector {
    fn connect(&self, host: &HostPort) -> Connecting {
        // The caller is the task of the session.
        self.0.program.adopt_session();

        let host = split_host(host).map_or_else(|| host.clone(), |(_, server)| server);
        let id = ClusterSpec::simulated_server_at(host.port());
        let link = Arc::clone(&self.0);
        let servers = link.servers.connect(&host);
        // Each cut from now on breaks this connection.
        let since = link.lock().cuts;

        Box::pin(async move {
            // One latency for the TCP handshake, before any data can be sent.
            sleep_until(link.arrival(None)).await;
            // The handshake needs both directions, but a refusal ends the wait.
            link.until(|state| state.stalled == [false; 2] || state.refusing).await;
            if link.lock().refusing || !link.admits(id) {
                return Err(io::ErrorKind::ConnectionRefused.into());
            }
            link.lock().server = Some(id);

            let server = servers.await?;
            // A fault may have been injected while the server accepted the connection.
            let is_lost = {
                let state = link.lock();
                state.refusing || state.cuts > since
            };
            if is_lost {
                return Err(io::ErrorKind::ConnectionReset.into());
            }

            let (ours, theirs) = duplex(BUFFER_LEN);
            let recording = link.journal.recording();
            let recorded =
                recording.and_then(|recording| recording.client_connected(link.client, id));
            let tap = link.journal.explorer.clone().map(|explorer| {
                let tap = Tap::new(explorer, Arc::clone(&link), id);
                Arc::new(Mutex::new(tap))
            });
            let ours = link.relay.wrap(&host, Box::new(ours));
            tokio::spawn(link.connect(since, server, theirs, recorded, tap).boxed());
            Ok(ours)
        })
    }
}

impl Drop for LinkConnector {
    fn drop(&mut self) {
        self.0.abandoned.notify_one();
    }
}

impl SimulatedLink {
    /// Waits until the client and its options are gone, as they are after a failed `connect`. Only
    /// one task may call this.
    pub(in crate::testing::simulation) async fn until_abandoned(&self) {
        self.abandoned.notified().await;
    }

    /// Steers the next connection to a server. Each other server is refused once, so a client that
    /// cannot use this one still connects.
    pub(in crate::testing::simulation) fn prefer(&self, server: u64) {
        self.lock().preferred = vec![server];
    }

    /// Returns the server of the newest connection, which may have ended.
    pub(in crate::testing::simulation) fn server(&self) -> Option<u64> {
        self.lock().server
    }

    /// Returns whether a connection may reach this server; see [`prefer`](Self::prefer).
    fn admits(&self, server: u64) -> bool {
        let preferred = &mut self.lock().preferred;
        if preferred.contains(&server) {
            preferred.clear();
        } else if !preferred.is_empty() {
            // This server is refused now, and admitted the next time.
            preferred.push(server);
        }
        preferred.is_empty()
    }
}
