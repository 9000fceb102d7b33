//! Accepts TLS connections from clients, and passes their certificates to the server core.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use rustls::ServerConfig;
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;

use super::super::connection::Connection;
use super::super::engine::Shared;
use super::handshake_error;
use super::reload::Reloadable;
use crate::core::input::{ConnId, Input, UndecodableSubject};
use crate::core::log_limit::{Admitted, LogTopic};

/// The first byte of every TLS connection, which begins with a handshake record. Neither a frame
/// nor a four-letter word of ZooKeeper's protocol begins with this byte.
pub(super) const TLS_RECORD: u8 = 0x16;

/// Waits for the first byte of a connection, without taking it from the connection. Returns `None`
/// if the other side closes the connection before. Load balancers and monitors do so to check
/// whether a port is open, so this is not a failed handshake.
pub(super) async fn first_byte(stream: &TcpStream) -> Option<u8> {
    let mut first = [0];
    let peeked = stream.peek(&mut first).await;
    matches!(peeked, Ok(1)).then_some(first[0])
}

/// Accepts the connections of one listener, and performs their TLS handshakes.
#[derive(Clone)]
pub(crate) struct TlsAcceptor {
    config: Reloadable<Arc<ServerConfig>>,
    /// Whether connections in plain text are accepted, too: `client.portUnification`. The first
    /// byte of a connection decides.
    plain_too: bool,
}

impl TlsAcceptor {
    pub(crate) fn new(config: Reloadable<Arc<ServerConfig>>, plain_too: bool) -> Self {
        Self { config, plain_too }
    }

    /// Serves one connection, from its handshake to its end. The time limit for opening a session
    /// includes the handshake.
    pub(crate) async fn serve(self, shared: Arc<Shared>, peer: SocketAddr, stream: TcpStream) {
        let conn = shared.accept(peer);
        let first = tokio::select! {
            biased;
            () = shared.ended(conn) => return,
            first = first_byte(&stream) => first,
        };
        let Some(first) = first else { return shared.lost(conn) };

        // On a port for both kinds of client, the first byte shows whether this one uses TLS.
        if self.plain_too && first != TLS_RECORD {
            return Connection::new(shared, conn, peer, stream).await;
        }

        shared.run([Input::TlsHandshakeStarted { conn }]);
        let handshake = tokio::select! {
            biased;
            () = shared.ended(conn) => return,
            handshake = self.handshake(stream) => handshake,
        };
        match handshake {
            Ok(stream) => {
                report_client_certificate(&shared, conn, &stream);
                Connection::new(shared, conn, peer, stream).await;
            }
            Err(error) => refuse(&shared, conn, peer, &error),
        }
    }

    async fn handshake(&self, stream: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        let config = self.config.current().await;
        tokio_rustls::TlsAcceptor::from(config).accept(stream).await
    }
}

impl std::fmt::Debug for TlsAcceptor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TlsAcceptor").field("plain_too", &self.plain_too).finish_non_exhaustive()
    }
}

fn report_client_certificate(shared: &Shared, conn: ConnId, stream: &TlsStream<TcpStream>) {
    let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
    let subject = certificate.map(|certificate| super::subject::subject(certificate));
    let subject = subject.as_ref().map(|subject| subject.as_deref().ok_or(UndecodableSubject));
    shared.run([Input::TlsHandshakeCompleted { conn, subject }]);
}

fn refuse(shared: &Shared, conn: ConnId, peer: SocketAddr, error: &io::Error) {
    if let Some(Admitted { suppressed }) = shared.admit_log(LogTopic::Tls) {
        tracing::warn!(
            client = %peer,
            error = %handshake_error(error),
            similar_lines_omitted = suppressed,
            "TLS handshake with a client failed"
        );
    }
    shared.run([Input::TlsHandshakeFailed]);
    shared.lost(conn);
}
