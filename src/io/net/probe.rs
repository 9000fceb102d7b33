//! Probes a server without opening a session: whether it can be reached, whether it accepts writes,
//! and whether it leads.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::attempt::is_closed;
use super::transport::Connecting;
use crate::hosts::connect_string::HostPort;
use crate::io::shared::Shared;
use crate::session::Probed;

/// How long a probed server may take to accept the connection and reply. The lookup of its
/// addresses before that does not count.
pub(crate) const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a liveness probe waits for its reply, before the server can be probed again. An
/// overloaded server works on each probe, also after the client has dropped it.
const LIVENESS_PROBE_TIMEOUT: Duration = Duration::from_secs(30);

/// The maximum number of bytes that a probe reads of the server's reply. The relevant part is in
/// the first 400 bytes.
const REPLY_LEN_MAX: u64 = 4096;

/// The result of a probe.
#[derive(Debug)]
pub(crate) struct ProbeResult {
    pub(crate) host: HostPort,
    /// The addresses of the host. Empty if the lookup has failed, or the connector looks up no
    /// names.
    pub(crate) addresses: Vec<SocketAddr>,
    pub(crate) found: Probed,
}

/// Probes a server by sending `srvr`, the only four-letter word that every server allows. By
/// default, servers refuse `isro`, with the same text whether or not they have a quorum.
pub(crate) async fn probe(shared: Arc<Shared>, host: HostPort) -> ProbeResult {
    let Ok(addresses) = shared.resolve(&host).await else {
        return ProbeResult { host, addresses: Vec::new(), found: Probed::Unreachable };
    };

    let connecting = shared.connect(&host, addresses.clone());
    let found = match tokio::time::timeout(PROBE_TIMEOUT, ask(connecting)).await {
        Ok(Ok(reply)) => parse_mode(&reply),
        _ => Probed::Unreachable,
    };
    ProbeResult { host, addresses, found }
}

/// Runs a liveness probe. Returns whether the server is the leader, or `None` if it shows no sign
/// of life. Looks up its addresses unless they are known.
pub(in crate::io) async fn liveness_probe(
    shared: Arc<Shared>,
    host: HostPort,
    known_addresses: Option<Vec<SocketAddr>>,
) -> Option<bool> {
    let probing = async {
        let addresses = match known_addresses {
            Some(addresses) => addresses,
            None => shared.resolve(&host).await.ok()?,
        };

        match ask(shared.connect(&host, addresses)).await {
            Ok(reply) => Some(mode(&String::from_utf8_lossy(&reply)) == Some("leader")),
            // A live server closes the connection at its connection limit.
            Err(error) if is_closed(&error) => Some(false),
            Err(_) => None,
        }
    };
    tokio::time::timeout(LIVENESS_PROBE_TIMEOUT, probing).await.ok().flatten()
}

/// Sends `srvr` on a new connection, and returns the reply.
pub(crate) async fn ask(connecting: Connecting) -> std::io::Result<Vec<u8>> {
    let mut stream = connecting.await?;
    stream.write_all(b"srvr").await?;
    stream.flush().await?;

    let mut reply = Vec::new();
    stream.take(REPLY_LEN_MAX).read_to_end(&mut reply).await?;
    Ok(reply)
}

/// Returns the role in a server's reply to `srvr`, such as `leader`.
fn mode(reply: &str) -> Option<&str> {
    reply.lines().find_map(|line| line.strip_prefix("Mode: "))
}

fn parse_mode(reply: &[u8]) -> Probed {
    let reply = String::from_utf8_lossy(reply);
    match mode(&reply) {
        Some("read-only") => Probed::ReadOnly,
        Some(_) => Probed::Writable,
        // A load balancer without a server behind it closes the connection without a reply.
        None if reply.is_empty() || reply.contains("not currently serving") => Probed::Unreachable,
        None => Probed::Reachable,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_with_and_without_a_quorum_are_distinguished() {
        let parsed = |mode: &str| {
            let reply = format!(
                "Zookeeper version: 3.9.3\nLatency min/avg/max: 0/0.0/0\nZxid: 0x0\nMode: {mode}\n\
                 Node count: 5\n"
            );
            parse_mode(reply.as_bytes())
        };
        assert_eq!(parsed("follower"), Probed::Writable);
        assert_eq!(parsed("read-only"), Probed::ReadOnly);
        let idle = b"This ZooKeeper instance is not currently serving requests\n";
        assert_eq!(parse_mode(idle), Probed::Unreachable);
        assert_eq!(parse_mode(b""), Probed::Unreachable, "a balancer that has nobody behind it");
        assert_eq!(parse_mode(b"srvr is not known here"), Probed::Reachable);
    }
}
