//! A server that sends the same bytes for every request, so that only the client's own cost is
//! measured.
//!
//! It keeps no state. Each reply contains a node with a fixed amount of data, which all reads and
//! writes of the benchmarks can decode. With `--synced`, the server first appends the requests to a
//! file and syncs it, which no durable server can avoid.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;

use znode::__private::proto::replies::{Create2Reply, DataReply, PathReply, StatReply};
use znode::__private::proto::{
    ConnectResponse, Decoder, ErrorCode, JutePut, OpCode, ReplyHeader, RequestHeader, SessionId,
    Zxid,
};
use znode::Stat;

use crate::frames::{next_frame, put_frame};
use crate::group_commit::GroupCommit;
use crate::options::Options;

/// How much is read at once.
const READ_LEN: usize = 256 * 1024;

/// Starts the server on a free port. It runs until the process ends.
pub(crate) fn start(options: &Options) -> io::Result<SocketAddr> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?;
    let payload = options.payload;
    let log = options.synced.then(|| GroupCommit::start(&options.directory)).transpose()?;
    let log = log.map(Arc::new);
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let log = log.clone();
            thread::spawn(move || serve(stream, &vec![b'x'; payload], log.as_deref()));
        }
    });
    Ok(address)
}

/// Replies to the requests of a connection until it ends. If there is a log, the requests are
/// synced before the replies are sent.
fn serve(mut stream: TcpStream, data: &[u8], log: Option<&GroupCommit>) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let mut unread = Vec::with_capacity(READ_LEN);
    let mut chunk = vec![0; READ_LEN];
    let mut replies = Vec::new();
    let mut has_session = false;

    loop {
        let len = stream.read(&mut chunk)?;
        if len == 0 {
            return Ok(());
        }
        if let Some(log) = log {
            let synced = log.append(&chunk[..len]);
            synced.inspect_err(|error| eprintln!("cannot sync the requests: {error}"))?;
        }

        unread.extend_from_slice(&chunk[..len]);
        let mut rest = &unread[..];
        while let Some(frame) = next_frame(&mut rest) {
            if has_session {
                reply(frame, data, &mut replies);
            } else {
                accept_session(&mut replies);
            }
            has_session = true;
        }
        let taken = unread.len() - rest.len();
        unread.drain(..taken);

        stream.write_all(&replies)?;
        replies.clear();
    }
}

fn accept_session(out: &mut Vec<u8>) {
    put_frame(out, |out| {
        out.put(&ConnectResponse {
            protocol_version: 0,
            timeout_ms: 30_000,
            session_id: SessionId(1),
            password: Some(&[0; 16]),
            read_only: Some(false),
        });
    });
}

fn reply(frame: &[u8], data: &[u8], out: &mut Vec<u8>) {
    let Ok(header) = Decoder::new(frame).read::<RequestHeader>() else { return };
    put_frame(out, |out| {
        out.put(&ReplyHeader { xid: header.xid, zxid: Zxid(1), error: ErrorCode::Ok });
        let stat = Stat::default();
        match OpCode::try_from(header.op) {
            Ok(OpCode::GetData) => out.put(&DataReply { data: Some(data), stat }),
            Ok(OpCode::SetData | OpCode::Exists) => out.put(&StatReply { stat }),
            Ok(OpCode::Create) => out.put(&PathReply { path: "/constant".into() }),
            Ok(OpCode::Create2) => out.put(&Create2Reply { path: "/constant".into(), stat }),
            _ => {}
        }
    });
}
