//! Signals that a server has accepted a connection, before the TLS handshake. So the client can
//! tell a dead network from an overloaded server.
//!
//! [`Connector`] has no argument for the signal. It is offered for the duration of the call, so it
//! also reaches a TLS connector that the application has wrapped in its own.

use std::cell::Cell;
use std::net::SocketAddr;

use tokio::sync::oneshot;

use super::transport::{Connecting, Connector};
use crate::hosts::connect_string::{HostPort, Scheme};

tokio::task_local! {
    static SIGNAL: Cell<Option<oneshot::Sender<()>>>;
}

/// Starts to connect, and returns the receiver of the signal, too.
pub(in crate::io) fn connect(
    connector: &dyn Connector,
    host: &HostPort,
    addresses: Vec<SocketAddr>,
) -> (Connecting, oneshot::Receiver<()>) {
    let (signal, accepted) = oneshot::channel();
    let connecting = SIGNAL.sync_scope(Cell::new(Some(signal)), || {
        let connecting = connector.connect_to(host, addresses);
        // The client cannot see the handshake of another TLS connector, so all of its time counts
        // as a wait for the server.
        if let Some(signal) = take_signal()
            && host.scheme() == Scheme::Tls
        {
            let _ = signal.send(());
        }
        connecting
    });
    (connecting, accepted)
}

/// Takes the signal of the connection that [`connect`] is starting, if there is one.
pub(in crate::io) fn take_signal() -> Option<oneshot::Sender<()>> {
    SIGNAL.try_with(Cell::take).ok().flatten()
}
