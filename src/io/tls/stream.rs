//! The encrypted stream of an established connection.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use rustls::sign::CertifiedKey;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::client;

use super::connection_error::explain_tls_error;
use crate::hosts::connect_string::HostPort;
use crate::io::net::transport::Transport;

/// An encrypted stream. With TLS 1.3, a server can refuse the client's certificate after the
/// handshake. So a later read can also fail with a TLS error.
pub(super) struct TlsStream {
    inner: client::TlsStream<Box<dyn Transport>>,
    host: HostPort,
    /// The client's own certificate, if it has one.
    identity: Option<Arc<CertifiedKey>>,
}

impl TlsStream {
    pub(super) fn new(
        inner: client::TlsStream<Box<dyn Transport>>,
        host: HostPort,
        identity: Option<Arc<CertifiedKey>>,
    ) -> Self {
        Self { inner, host, identity }
    }

    fn explain<T>(&self, polled: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        polled.map_err(|error| explain_tls_error(error, &self.host, None, self.identity.as_deref()))
    }
}

impl AsyncRead for TlsStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.inner).poll_read(cx, buf);
        self.explain(polled)
    }
}

impl AsyncWrite for TlsStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.inner).poll_write(cx, buf);
        self.explain(polled)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.inner).poll_flush(cx);
        self.explain(polled)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.inner).poll_shutdown(cx);
        self.explain(polled)
    }
}
