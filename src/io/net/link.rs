//! The client's connection to a server: there is none, one that is being established, or an
//! established one.

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures::FutureExt;
use tokio::io::AsyncReadExt;
use tokio::sync::oneshot;
use tokio::task::coop::unconstrained;

use super::framing::FrameReader;
use super::transport::{Connecting, Connector, Transport};
use crate::hosts::connect_string::HostPort;
use crate::proto::{SessionId, Xid};

/// The client's connection to a server.
pub(in crate::io) enum Link {
    Down,
    Connecting {
        connecting: Connecting,
        /// Signalled before a TLS handshake. `None` once that was reported, or cannot happen.
        accepted: Option<oneshot::Receiver<()>>,
    },
    Up(Up),
}

/// An established connection to a server.
pub(in crate::io) struct Up {
    transport: Box<dyn Transport>,
    frames: FrameReader,
    /// Bytes to write, of which the first `written` ones were written.
    outgoing: Vec<u8>,
    written: usize,
    /// How many bytes of memory `outgoing` keeps when everything is written.
    retained_capacity: usize,
    /// Whether the stream may still hold back bytes that were written to it, as a TLS stream does.
    is_unflushed: bool,
}

/// What has happened on a connection.
#[derive(Debug)]
pub(in crate::io) enum LinkEvent {
    /// A server has accepted the connection, and the TLS handshake has begun.
    Accepted,
    /// The connection is established.
    Connected,
    /// Bytes have arrived. [`Link::next_frame`] returns the frames in them.
    Readable,
    /// The connection could not be established, or has broken.
    Broken(io::Error),
}

impl Link {
    /// Starts to connect to a host at one of its addresses.
    pub(in crate::io) fn connect(
        connector: &dyn Connector,
        host: &HostPort,
        addresses: Vec<SocketAddr>,
    ) -> Self {
        let (connecting, accepted) = super::accepted::connect(connector, host, addresses);
        Self::Connecting { connecting, accepted: Some(accepted) }
    }

    /// Queues bytes for the server. They are written whenever the link is polled.
    pub(in crate::io) fn send(&mut self, bytes: &[u8]) {
        if let Self::Up(up) = self {
            // Compacting moves the unwritten bytes, so it waits until it frees more than it moves.
            if up.written > up.unwritten().len() {
                up.outgoing.drain(..up.written);
                up.written = 0;
            }
            up.outgoing.extend_from_slice(bytes);
        }
    }

    /// Sets how many bytes of memory the connection keeps for writing.
    pub(in crate::io) fn set_retained_capacity(&mut self, bytes: usize) {
        if let Self::Up(up) = self {
            up.retained_capacity = bytes;
        }
    }

    /// Returns the next complete frame that has arrived, if there is one.
    ///
    /// # Errors
    /// The length of the next frame is invalid.
    #[inline]
    pub(in crate::io) fn next_frame(&mut self) -> io::Result<Option<Bytes>> {
        let Self::Up(up) = self else { return Ok(None) };
        match up.frames.next() {
            Ok(None) => {
                up.frames.release_memory();
                Ok(None)
            }
            Ok(frame) => Ok(frame),
            Err(bad_length) => Err(io::Error::new(io::ErrorKind::InvalidData, bad_length)),
        }
    }

    /// Returns the xid of the next frame, if only a part of that frame has arrived.
    pub(in crate::io) fn arriving_xid(&self) -> Option<Xid> {
        match self {
            Self::Up(up) => up.frames.arriving_xid(),
            Self::Down | Self::Connecting { .. } => None,
        }
    }

    /// Writes as many queued bytes as possible, then waits for the next event of the connection.
    ///
    /// # Cancel safety
    /// Nothing is lost if the future is dropped: all progress is stored in the link.
    pub(in crate::io) async fn next(&mut self) -> LinkEvent {
        std::future::poll_fn(|cx| self.poll_next(cx)).await
    }

    /// Returns the next event of an established connection if that is possible without waiting.
    pub(in crate::io) fn try_next(&mut self) -> Option<LinkEvent> {
        if !matches!(self, Self::Up(_)) {
            return None;
        }
        now_or_never(|cx| self.poll_next(cx))
    }

    /// Writes the last requests of a session, as far as the transport takes them at once. Logs a
    /// warning if some could not be written.
    pub(in crate::io) fn flush(&mut self, session_id: SessionId) {
        let Self::Up(up) = self else { return };
        let written = now_or_never(|cx| Poll::Ready(up.poll_write(cx)));

        if let Some(Err(error)) = written {
            tracing::warn!(
                %session_id,
                %error,
                "cannot close the session; the servers will expire it"
            );
        } else if !up.unwritten().is_empty() {
            let unwritten_bytes = up.unwritten().len();
            tracing::warn!(
                %session_id,
                unwritten_bytes,
                "cannot close the session, because the send buffer is full; the session will expire"
            );
        }
    }

    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<LinkEvent> {
        match self {
            Self::Down => Poll::Pending,
            Self::Connecting { connecting, accepted } => match connecting.as_mut().poll(cx) {
                Poll::Ready(Ok(transport)) => {
                    *self = Self::Up(Up::new(transport));
                    Poll::Ready(LinkEvent::Connected)
                }
                Poll::Ready(Err(error)) => {
                    *self = Self::Down;
                    Poll::Ready(LinkEvent::Broken(error))
                }
                Poll::Pending => {
                    // The attempt goes on, but may have reached its TLS handshake.
                    let Some(receiver) = accepted else { return Poll::Pending };
                    let signal = ready!(Pin::new(receiver).poll(cx));
                    *accepted = None;
                    // A connector without a TLS handshake drops the sender.
                    if signal.is_ok() { Poll::Ready(LinkEvent::Accepted) } else { Poll::Pending }
                }
            },
            Self::Up(up) => match ready!(up.poll(cx)) {
                Ok(()) => Poll::Ready(LinkEvent::Readable),
                Err(error) => {
                    *self = Self::Down;
                    Poll::Ready(LinkEvent::Broken(error))
                }
            },
        }
    }
}

impl Up {
    fn new(transport: Box<dyn Transport>) -> Self {
        Self {
            transport,
            frames: FrameReader::default(),
            outgoing: Vec::new(),
            written: 0,
            retained_capacity: 0,
            is_unflushed: false,
        }
    }

    fn unwritten(&self) -> &[u8] {
        &self.outgoing[self.written..]
    }

    /// Writes as many queued bytes as possible. Returns `Ready` once bytes were received.
    ///
    /// A server that closes the connection may have sent the reason before. So received bytes are
    /// read before a failed write is reported.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let has_to_write = !self.unwritten().is_empty() || self.is_unflushed;
        let written = if has_to_write { self.poll_write(cx) } else { Ok(()) };

        let read = pin!(self.transport.read_buf(self.frames.read_buffer()));
        match (read.poll(cx), written) {
            (Poll::Ready(Ok(len @ 1..)), _) => {
                self.frames.received(len);
                Poll::Ready(Ok(()))
            }
            (_, Err(error)) => Poll::Ready(Err(error)),
            (Poll::Ready(Ok(0)), _) => Poll::Ready(Err(io::Error::new(
                io::ErrorKind::UnexpectedEof,
                "the server closed the connection",
            ))),
            (Poll::Ready(Err(error)), _) => Poll::Ready(Err(error)),
            (Poll::Pending, _) => Poll::Pending,
        }
    }

    fn poll_write(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        while self.written < self.outgoing.len() {
            let unwritten = &self.outgoing[self.written..];
            match Pin::new(&mut *self.transport).poll_write(cx, unwritten)? {
                Poll::Ready(0) => {
                    let message = "the connection was closed while a request was being written";
                    return Err(io::Error::new(io::ErrorKind::WriteZero, message));
                }
                Poll::Ready(written) => self.written += written,
                Poll::Pending => return Ok(()),
            }
            self.is_unflushed = true;
        }

        self.outgoing.clear();
        self.outgoing.shrink_to(self.retained_capacity);
        self.written = 0;

        // An unfinished flush continues at the next poll, whether or not more is written.
        if self.is_unflushed
            && let Poll::Ready(flushed) = Pin::new(&mut *self.transport).poll_flush(cx)
        {
            flushed?;
            self.is_unflushed = false;
        }
        Ok(())
    }
}

/// Polls a function once, without waking any task later. This is for a task that will not be polled
/// again, because its runtime is stopping. If this happens inside a task of another runtime, the
/// limits that tokio sets for that task do not apply, so that they cannot prevent the write.
fn now_or_never<T>(poll: impl FnMut(&mut Context<'_>) -> Poll<T>) -> Option<T> {
    unconstrained(std::future::poll_fn(poll)).now_or_never()
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};
    use std::task::Waker;

    use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

    use super::*;

    /// A stream on which every write fails, but which still has a reply to read.
    struct Closed(&'static [u8]);

    impl AsyncRead for Closed {
        fn poll_read(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
            buffer: &mut ReadBuf<'_>,
        ) -> Poll<io::Result<()>> {
            buffer.put_slice(std::mem::take(&mut self.0));
            Poll::Ready(Ok(()))
        }
    }

    impl AsyncWrite for Closed {
        fn poll_write(
            self: Pin<&mut Self>,
            _: &mut Context<'_>,
            _: &[u8],
        ) -> Poll<io::Result<usize>> {
            Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()))
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    /// A stream that accepts at most three bytes whenever it is polled, and has nothing to read.
    #[derive(Default)]
    struct Slow {
        accepted: Arc<Mutex<Vec<u8>>>,
        is_full: bool,
    }

    impl AsyncRead for Slow {
        fn poll_read(
            self: Pin<&mut Self>,
            _: &mut Context<'_>,
            _: &mut ReadBuf<'_>,
        ) -> Poll<io::Result<()>> {
            Poll::Pending
        }
    }

    impl AsyncWrite for Slow {
        fn poll_write(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
            bytes: &[u8],
        ) -> Poll<io::Result<usize>> {
            self.is_full = !self.is_full;
            if !self.is_full {
                return Poll::Pending;
            }
            let len = bytes.len().min(3);
            self.accepted.lock().unwrap().extend_from_slice(&bytes[..len]);
            Poll::Ready(Ok(len))
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    /// The server is always a few bytes behind, so the link never has an empty buffer.
    #[test]
    fn bytes_for_a_slow_server_are_written_in_order_and_then_forgotten() {
        let stream = Slow::default();
        let accepted = Arc::clone(&stream.accepted);
        let mut link = Link::Up(Up::new(Box::new(stream)));
        let mut cx = Context::from_waker(Waker::noop());
        let mut sent: Vec<u8> = (0..10).collect();
        link.send(&sent);
        for part in (0..=u8::MAX).cycle().take(3000).collect::<Vec<_>>().chunks(3) {
            assert!(link.poll_next(&mut cx).is_pending());
            link.send(part);
            sent.extend_from_slice(part);
            let Link::Up(up) = &link else { panic!("the connection is lost") };
            assert!(up.outgoing.len() < 40, "{} bytes are kept", up.outgoing.len());
        }
        while accepted.lock().unwrap().len() < sent.len() {
            assert!(link.poll_next(&mut cx).is_pending());
        }
        assert_eq!(*accepted.lock().unwrap(), sent);
    }

    #[test]
    fn received_replies_are_read_before_a_failed_write_is_reported() {
        let mut link = Link::Up(Up::new(Box::new(Closed(&[0, 0, 0, 1, 7]))));
        link.send(&[1, 2, 3]);
        let mut cx = Context::from_waker(Waker::noop());
        assert!(matches!(link.poll_next(&mut cx), Poll::Ready(LinkEvent::Readable)));
        assert_eq!(link.next_frame().unwrap().unwrap()[..], [7]);
        let broken = link.poll_next(&mut cx);
        let Poll::Ready(LinkEvent::Broken(error)) = broken else { panic!("{broken:?}") };
        assert_eq!(error.kind(), io::ErrorKind::BrokenPipe);
    }
}
