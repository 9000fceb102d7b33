//! A relay that makes a server execute requests after their client has left it.
//!
//! A frozen follower of Apache ZooKeeper can have a client's requests in one socket, and a
//! handshake that the client has given up in another. When it continues, its threads race. If the
//! handshake reaches the leader first, the follower owns the session again, and the requests are
//! executed. The relay does the same without a race, to any server: it holds both back, and later
//! sends the requests behind the handshake. It does not work with TLS or SASL.

mod connection;

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Waker;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use znode::__private::proto::{
    Decoder, ErrorCode, JutePut, OpCode, ReplyHeader, RequestHeader, Xid, Zxid,
};
use znode::{Connector, HostPort, SessionId, Transport};

use self::connection::Connection;

/// The xid of the `sync` that follows the late requests. Its reply is the last one.
const LAST_XID: Xid = Xid(i32::MAX);

/// The relay of one client. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct LateRelay(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// How many more writes pass before the server freezes.
    countdown: Option<usize>,
    held: Option<Held>,
    /// The number of freezes that have ended. A connection of an earlier freeze is broken.
    thaws: u64,
    /// The tasks that read from frozen connections.
    readers: Vec<Waker>,
}

/// What a frozen server has in its sockets.
#[derive(Debug)]
struct Held {
    host: HostPort,
    session: SessionId,
    /// The `auth` frames of the connection, and then its requests.
    frames: Vec<u8>,
    /// Whether the client has closed the connection of the requests.
    is_abandoned: bool,
    /// The client's next handshake. Further connections reach the server as usual.
    handshake: Option<Vec<u8>>,
}

impl LateRelay {
    /// Puts the relay between a client and its new connection to `host`.
    pub fn wrap(&self, host: &HostPort, server: Box<dyn Transport>) -> Box<dyn Transport> {
        Box::new(Connection::new(self.clone(), host.clone(), server))
    }

    /// Lets this number of writes pass. From the next write on, the client's server seems frozen:
    /// it replies neither to the requests of the connection, nor to the client's next handshake.
    pub fn freeze_after(&self, writes: usize) {
        self.state().countdown = Some(writes);
    }

    /// Returns whether the relay holds requests back.
    pub fn has_frozen(&self) -> bool {
        self.state().held.is_some()
    }

    /// Ends the freeze. If the client has left the server, the future sends the handshake and the
    /// requests, and returns the zxids in the replies to the successful writes. Otherwise the
    /// requests are lost with their connection.
    pub fn thaw<C: Connector>(&self, servers: C) -> impl Future<Output = Vec<Zxid>> + use<C> {
        let mut state = self.state();
        state.countdown = None;
        state.thaws += 1;
        for reader in state.readers.drain(..) {
            reader.wake();
        }

        // A client that is still connected has not given up its requests, so they are not late.
        let held = state.held.take().filter(|held| held.is_abandoned);
        async move {
            let mut committed = Vec::new();
            if let Some(held) = held {
                // The server may be down, and refuse or close the connection.
                _ = held.deliver(&servers, &mut committed).await;
            }
            committed
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Held {
    /// Sends the handshake and the requests, and adds the zxid of each successful write to
    /// `committed`.
    async fn deliver(self, servers: &impl Connector, committed: &mut Vec<Zxid>) -> io::Result<()> {
        let Some(handshake) = self.handshake else { return Ok(()) };
        let mut server = servers.connect(&self.host).await?;
        server.write_all(&handshake).await?;
        read_frame(&mut server).await?;

        // The server replies in order, so the reply to a final `sync` shows that it is done.
        let mut sync = Vec::new();
        sync.put(&RequestHeader { xid: LAST_XID, op: OpCode::Sync.code() });
        sync.put_string("/");
        let len = u32::try_from(sync.len()).map_err(io::Error::other)?.to_be_bytes();
        server.write_all(&[&self.frames[..], &len, &sync].concat()).await?;

        let mut writes = xids_of_writes(&self.frames);
        loop {
            let frame = read_frame(&mut server).await?;
            let header: ReplyHeader = Decoder::new(&frame).read().map_err(io::Error::other)?;
            if header.xid == LAST_XID {
                return Ok(());
            }

            let is_write = writes.extract_if(.., |xid| *xid == header.xid).count() > 0;
            if is_write && header.error == ErrorCode::Ok {
                committed.push(header.zxid);
            }
        }
    }
}

/// Returns the first frame of `bytes` with its length prefix, and the rest.
fn split_frame(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let len = u32::from_be_bytes(*bytes.first_chunk()?) as usize;
    bytes.split_at_checked(4 + len)
}

/// Returns the header of the request at the start of `bytes`, and whether the request is a write.
fn request_header(bytes: &[u8]) -> Option<(Xid, bool)> {
    let RequestHeader { xid, op } = Decoder::new(bytes.get(4..)?).read().ok()?;
    Some((xid, OpCode::try_from(op).is_ok_and(OpCode::changes_nodes)))
}

fn xids_of_writes(mut frames: &[u8]) -> Vec<Xid> {
    let mut xids = Vec::new();
    while let Some((frame, rest)) = split_frame(frames) {
        if let Some((xid, true)) = request_header(frame) {
            xids.push(xid);
        }
        frames = rest;
    }
    xids
}

async fn read_frame(server: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let len = server.read_u32().await?;
    let mut frame = Vec::new();
    server.take(len.into()).read_to_end(&mut frame).await?;
    Ok(frame)
}
