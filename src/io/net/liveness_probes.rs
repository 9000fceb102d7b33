//! Runs the liveness probes that a session sends while its own server is silent.
//! `session/liveness.rs` decides when, and to which servers.

use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::BoxFuture;

use super::probe::liveness_probe;
use crate::hosts::connect_string::HostPort;
use crate::io::shared::Shared;

/// The liveness probes in flight.
#[derive(Default)]
pub(in crate::io) struct LivenessProbes {
    /// The probes, the oldest first. Each returns whether its server leads, or `None` if the server
    /// shows no sign of life.
    in_flight: Vec<(HostPort, BoxFuture<'static, Option<bool>>)>,
    /// The server of the session's connection, and its addresses. It is not looked up again,
    /// because a slow name server would make it seem frozen.
    own_server: Option<(HostPort, Vec<SocketAddr>)>,
}

impl LivenessProbes {
    /// Drops all probes, because the session begins another connection.
    pub(in crate::io) fn connecting(&mut self, host: &HostPort, addresses: &[SocketAddr]) {
        self.in_flight.clear();
        self.own_server = Some((host.clone(), addresses.to_vec()));
    }

    /// Sends `srvr` to a server on a new connection, unless an earlier probe of that server is
    /// still in flight. More handshakes would only make an overloaded server slower.
    #[cold]
    pub(in crate::io) fn start(&mut self, shared: &Arc<Shared>, host: HostPort) {
        if self.in_flight.iter().any(|(probed_host, _)| *probed_host == host) {
            return;
        }

        let known_addresses = match &self.own_server {
            Some((own_host, addresses)) if *own_host == host => Some(addresses.clone()),
            _ => None,
        };
        let probe = liveness_probe(Arc::clone(shared), host.clone(), known_addresses);
        self.in_flight.push((host, Box::pin(probe)));
    }

    pub(in crate::io) fn is_empty(&self) -> bool {
        self.in_flight.is_empty()
    }

    /// Waits for the next reply, and returns the server and whether it leads. Waits forever if no
    /// server replies.
    ///
    /// # Cancel safety
    /// Nothing is lost if the future is dropped: the probes stay in `self`.
    pub(in crate::io) async fn next(&mut self) -> (HostPort, bool) {
        std::future::poll_fn(|cx| self.poll_next(cx)).await
    }

    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<(HostPort, bool)> {
        let mut index = 0;
        while let Some((_, probe)) = self.in_flight.get_mut(index) {
            let Poll::Ready(reply) = probe.as_mut().poll(cx) else {
                index += 1;
                continue;
            };

            // A probe without a reply tells the session nothing new: the server is still silent.
            let (host, _) = self.in_flight.remove(index);
            if let Some(is_leader) = reply {
                return Poll::Ready((host, is_leader));
            }
        }
        Poll::Pending
    }
}
