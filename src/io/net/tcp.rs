//! Establishes and closes TCP connections, after it has looked up the addresses of the server.

use std::cell::Cell;
use std::io::{self, Read, Write};
use std::mem::DropGuard;
use std::net::{Shutdown, SocketAddr};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use super::dial::dial;
use super::system_resolver;
use super::transport::{Connecting, Connector, Resolving, Transport};
use crate::hosts::connect_string::HostPort;

/// The number of bytes that are read at once from a socket before it is closed.
const LAST_READ_LEN: usize = 16 * 1024;
/// The maximum number of reads from a socket before it is closed.
const LAST_READS_MAX: usize = 64;

/// A [`Connector`] that uses TCP, with Nagle's algorithm off.
///
/// For each attempt to connect, it looks up all addresses of the server again. It starts to connect
/// to the next address when an earlier one has failed, or after a quarter of a second, and uses the
/// first connection that is established.
///
/// ```no_run
/// # async fn example() -> std::io::Result<()> {
/// use znode::{Connector, HostPort, Scheme, TcpConnector};
///
/// assert!(!TcpConnector.supports(Scheme::Tls));
/// let stream = TcpConnector.connect(&HostPort::new("zk1", 2181)).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, Copy, Default)]
pub struct TcpConnector;

impl Connector for TcpConnector {
    fn connect(&self, host: &HostPort) -> Connecting {
        let resolving = self.resolve(host);
        let host = host.clone();
        Box::pin(async move { TcpConnector.connect_to(&host, resolving.await?).await })
    }

    fn resolve(&self, host: &HostPort) -> Resolving {
        let host = host.clone();
        Box::pin(async move { system_resolver::resolve(&host).await })
    }

    fn connect_to(&self, _: &HostPort, addresses: Vec<SocketAddr>) -> Connecting {
        Box::pin(async move {
            let stream = dial(addresses).await?;
            stream.set_nodelay(true)?;
            Ok(Box::new(Socket { in_runtime: Some(stream), detached: None }) as Box<dyn Transport>)
        })
    }
}

thread_local! {
    /// Until when sockets may block this thread, while it runs [`without_runtime`].
    static BLOCK_UNTIL: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// Runs `work`, in which the sockets of a [`TcpConnector`] do not need their runtime: they block
/// instead, for at most `timeout` in total. A socket that was used in this way cannot return to its
/// runtime. The setting belongs to the thread, because the socket may lie beneath TLS, or beneath
/// a transport of the user's.
pub(in crate::io) fn without_runtime<T>(timeout: Duration, work: impl FnOnce() -> T) -> T {
    let previous = BLOCK_UNTIL.replace(Some(real_time() + timeout));
    let _restore = DropGuard::new(previous, |previous| BLOCK_UNTIL.set(previous));
    work()
}

#[expect(clippy::disallowed_methods, reason = "a blocked socket does not follow tokio's clock")]
fn real_time() -> Instant {
    Instant::now()
}

/// A TCP socket that can outlive its runtime, and that reads everything that has arrived before it
/// is closed.
///
/// If a socket is closed with unread bytes, the connection is reset. The server may then discard
/// requests that it has received and not read yet, such as the one that closes the session.
struct Socket {
    /// The stream, until it is taken out of its runtime.
    in_runtime: Option<TcpStream>,
    /// The stream after that.
    detached: Option<std::net::TcpStream>,
}

impl Socket {
    /// Returns the stream, unless the socket is used [without its runtime](without_runtime).
    #[inline]
    fn in_runtime(&mut self) -> Option<Pin<&mut TcpStream>> {
        let stream = self.in_runtime.as_mut()?;
        if BLOCK_UNTIL.get().is_some() { None } else { Some(Pin::new(stream)) }
    }

    /// Takes the socket out of its runtime, and reads or writes once. Returns `Pending` if that is
    /// not possible in the time that is left.
    #[cold]
    fn transfer_detached<T>(
        &mut self,
        transfer: impl FnOnce(&mut std::net::TcpStream) -> io::Result<T>,
    ) -> Poll<io::Result<T>> {
        if let Some(stream) = self.in_runtime.take() {
            self.detached = Some(stream.into_std()?);
        }
        let stream = self.detached.as_mut().ok_or(io::ErrorKind::NotConnected)?;

        // A socket refuses a timeout of zero. So without time left, it becomes non-blocking.
        let time_left = BLOCK_UNTIL.get().map(|until| until.saturating_duration_since(real_time()));
        let timeout = time_left.filter(|time_left| !time_left.is_zero());
        stream.set_nonblocking(timeout.is_none())?;
        stream.set_read_timeout(timeout)?;
        stream.set_write_timeout(timeout)?;

        match transfer(stream) {
            Err(error) if is_timeout(&error) => Poll::Pending,
            done => Poll::Ready(done),
        }
    }
}

fn is_timeout(error: &io::Error) -> bool {
    use io::ErrorKind::{Interrupted, TimedOut, WouldBlock};
    matches!(error.kind(), WouldBlock | TimedOut | Interrupted)
}

impl Drop for Socket {
    fn drop(&mut self) {
        // tokio knows only of bytes that its runtime has noticed, and that may have stopped.
        let mut bytes = [0; LAST_READ_LEN];
        without_runtime(Duration::ZERO, || {
            for _ in 0..LAST_READS_MAX {
                let read = self.transfer_detached(|stream| stream.read(&mut bytes));
                if !matches!(read, Poll::Ready(Ok(1..))) {
                    return;
                }
            }
        });
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Some(stream) = self.in_runtime() {
            return stream.poll_read(cx, buf);
        }
        let len = ready!(self.transfer_detached(|stream| stream.read(buf.initialize_unfilled())))?;
        buf.advance(len);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.in_runtime() {
            Some(stream) => stream.poll_write(cx, buf),
            None => self.transfer_detached(|stream| stream.write(buf)),
        }
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.in_runtime() {
            Some(stream) => stream.poll_write_vectored(cx, bufs),
            None => self.transfer_detached(|stream| stream.write_vectored(bufs)),
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    /// A TCP socket holds back nothing.
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.in_runtime() {
            Some(stream) => stream.poll_shutdown(cx),
            None => self.transfer_detached(|stream| stream.shutdown(Shutdown::Write)),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use tokio::io::AsyncWriteExt;

    use super::*;

    #[tokio::test]
    async fn closing_a_socket_with_unread_data_does_not_reset_the_connection() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (mut server, _) = listener.accept().unwrap();
        let mut unread = [7; 3 * LAST_READ_LEN];
        server.write_all(&unread).unwrap();

        // On macOS, another thread delivers the bytes, so they may arrive after the write returns.
        let arrival = async {
            while stream.peek(&mut unread).await.unwrap() < unread.len() {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), arrival).await.unwrap();

        let mut client = Socket { in_runtime: Some(stream), detached: None };
        client.write_all(b"the last request").await.unwrap();
        drop(client);
        let mut received = String::new();
        server.read_to_string(&mut received).expect("the connection ends in order");
        assert_eq!(received, "the last request");
    }
}
