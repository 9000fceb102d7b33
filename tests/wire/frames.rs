//! Decodes each frame of the client protocol, and encodes it again. The request decides how a reply
//! is decoded.

use std::collections::BTreeMap;
use std::fmt::Debug;

use znode::__private::proto::multi::{MultiRequest, MultiResponse};
use znode::__private::proto::replies::{
    AclReply, Children2Reply, CountReply, Create2Reply, DataReply, ErrorReply, NamesReply,
    PathReply, StatReply, SyncReply, WhoAmIReply,
};
use znode::__private::proto::requests::{
    AddWatchRequest, AuthRequest, CheckVersionRequest, CreateRequest, CreateTtlRequest,
    DeleteContainerRequest, DeleteRequest, PathRequest, ReadRequest, ReconfigRequest, SaslRequest,
    SetAclRequest, SetDataRequest, SetWatches2Request, SetWatchesRequest, WatchesRequest,
};
use znode::__private::proto::{
    ConnectRequest, ConnectResponse, Decode, DecodeError, Decoder, Encode, ErrorCode, OpCode,
    ReplyHeader, RequestHeader, WatcherEvent, Xid,
};

use crate::notation::{Notation, words};

/// A decoded frame, and the bytes of its records when they are encoded again.
#[derive(Debug)]
pub(crate) struct Reading {
    /// All records of the frame, as `Debug` shows them.
    pub(crate) text: String,
    /// All records of the frame, in the notation of `golden.txt`.
    pub(crate) notation: String,
    /// The xid of the request or reply, or `None` in a handshake.
    pub(crate) xid: Option<Xid>,
    /// The error of a reply.
    pub(crate) error: ErrorCode,
    /// The records, encoded again.
    pub(crate) bytes: Vec<u8>,
    /// The number of bytes that belong to no record.
    pub(crate) remaining: usize,
}

/// Both directions of a connection. Requests are remembered, because they decide how their replies
/// are decoded.
#[derive(Debug, Default)]
pub(crate) struct Conversation {
    /// Whether the client has sent its handshake.
    has_client_handshake: bool,
    /// Whether the server has replied to it.
    has_server_handshake: bool,
    /// The operation of each request without a reply.
    pending: BTreeMap<Xid, i32>,
}

impl Conversation {
    /// A connection after its handshake.
    pub(crate) fn after_handshake() -> Self {
        Self { has_client_handshake: true, has_server_handshake: true, ..Self::default() }
    }

    /// Decodes a frame from the client.
    pub(crate) fn client(&mut self, frame: &[u8]) -> Result<Reading, DecodeError> {
        let mut reader = Reader::new(frame);
        if !self.has_client_handshake {
            self.has_client_handshake = true;
            reader.reread::<ConnectRequest<'_>>()?;
            return Ok(reader.finish());
        }
        let header = reader.reread::<RequestHeader>()?;
        self.pending.insert(header.xid, header.op);
        reader.xid = Some(header.xid);
        // An unknown operation has an unknown body.
        if let Ok(op) = OpCode::try_from(header.op) {
            request(op, &mut reader)?;
        }
        Ok(reader.finish())
    }

    /// Decodes a frame from the server.
    pub(crate) fn server(&mut self, frame: &[u8]) -> Result<Reading, DecodeError> {
        let mut reader = Reader::new(frame);
        if !self.has_server_handshake {
            self.has_server_handshake = true;
            reader.reread::<ConnectResponse<'_>>()?;
            return Ok(reader.finish());
        }
        let header = reader.reread::<ReplyHeader>()?;
        reader.xid = Some(header.xid);
        reader.error = header.error;
        if header.xid == Xid::NOTIFICATION {
            reader.reread::<WatcherEvent<'_>>()?;
            return Ok(reader.finish());
        }
        let op = self.pending.remove(&header.xid);
        let op = op.unwrap_or_else(|| panic!("no request belongs to the reply {header:?}"));
        // An error may also have a body, which has the format of the operation's reply.
        if header.error == ErrorCode::Ok || reader.from.remaining() > 0 {
            let op = OpCode::try_from(op).expect("only known operations have a body");
            reply(op, &mut reader)?;
        }
        Ok(reader.finish())
    }
}

/// Decodes the body of a request.
pub(crate) fn request(op: OpCode, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
    match op {
        OpCode::Create | OpCode::Create2 | OpCode::CreateContainer => {
            reader.reread::<CreateRequest<'_>>().map(drop)
        }
        OpCode::CreateTtl => reader.reread::<CreateTtlRequest<'_>>().map(drop),
        OpCode::Delete => reader.reread::<DeleteRequest<'_>>().map(drop),
        OpCode::Exists | OpCode::GetData | OpCode::GetChildren | OpCode::GetChildren2 => {
            reader.reread::<ReadRequest<'_>>().map(drop)
        }
        OpCode::SetData => reader.reread::<SetDataRequest<'_>>().map(drop),
        OpCode::SetAcl => reader.reread::<SetAclRequest<'_>>().map(drop),
        OpCode::Check => reader.reread::<CheckVersionRequest<'_>>().map(drop),
        OpCode::GetAcl | OpCode::Sync | OpCode::GetEphemerals | OpCode::GetAllChildrenNumber => {
            reader.reread::<PathRequest<'_>>().map(drop)
        }
        OpCode::Multi | OpCode::MultiRead => reader.reread::<MultiRequest<'_>>().map(drop),
        OpCode::Reconfig => reader.reread::<ReconfigRequest<'_>>().map(drop),
        OpCode::CheckWatches | OpCode::RemoveWatches => {
            reader.reread::<WatchesRequest<'_>>().map(drop)
        }
        OpCode::DeleteContainer => reader.reread::<DeleteContainerRequest<'_>>().map(drop),
        OpCode::Auth => reader.reread::<AuthRequest<'_>>().map(drop),
        OpCode::SetWatches => reader.reread::<SetWatchesRequest<'_>>().map(drop),
        OpCode::SetWatches2 => reader.reread::<SetWatches2Request<'_>>().map(drop),
        OpCode::Sasl => reader.reread::<SaslRequest<'_>>().map(drop),
        OpCode::AddWatch => reader.reread::<AddWatchRequest<'_>>().map(drop),
        // These have no body.
        _ => Ok(()),
    }
}

/// Decodes the body of a reply without an error.
pub(crate) fn reply(op: OpCode, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
    match op {
        OpCode::Create => reader.reread::<PathReply<'_>>().map(drop),
        OpCode::Sync => reader.reread::<SyncReply<'_>>().map(drop),
        OpCode::Create2 | OpCode::CreateContainer | OpCode::CreateTtl => {
            reader.reread::<Create2Reply<'_>>().map(drop)
        }
        OpCode::Exists | OpCode::SetData | OpCode::SetAcl => reader.reread::<StatReply>().map(drop),
        OpCode::GetData | OpCode::Reconfig => reader.reread::<DataReply<'_>>().map(drop),
        OpCode::GetAcl => reader.reread::<AclReply<'_>>().map(drop),
        OpCode::GetChildren | OpCode::GetEphemerals => reader.reread::<NamesReply<'_>>().map(drop),
        OpCode::GetChildren2 => reader.reread::<Children2Reply<'_>>().map(drop),
        OpCode::GetAllChildrenNumber => reader.reread::<CountReply>().map(drop),
        OpCode::Multi | OpCode::MultiRead => reader.reread::<MultiResponse<'_>>().map(drop),
        OpCode::AddWatch => reader.reread::<ErrorReply>().map(drop),
        OpCode::WhoAmI => reader.reread::<WhoAmIReply<'_>>().map(drop),
        OpCode::Sasl => reader.reread::<SaslRequest<'_>>().map(drop),
        // These have no body.
        _ => Ok(()),
    }
}

/// Reads records, and encodes each of them again.
pub(crate) struct Reader<'a> {
    from: Decoder<'a>,
    text: String,
    notation: Vec<String>,
    bytes: Vec<u8>,
    xid: Option<Xid>,
    error: ErrorCode,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(frame: &'a [u8]) -> Self {
        Self {
            from: Decoder::new(frame),
            text: String::new(),
            notation: Vec::new(),
            bytes: Vec::new(),
            xid: None,
            error: ErrorCode::Ok,
        }
    }

    fn reread<T: Decode<'a> + Encode + Debug + Notation>(&mut self) -> Result<T, DecodeError> {
        let record: T = self.from.read()?;
        record.encode(&mut self.bytes);
        if !self.text.is_empty() {
            self.text.push(' ');
        }
        self.text.push_str(&format!("{record:?}"));
        self.notation.push(record.notation());
        Ok(record)
    }

    pub(crate) fn finish(self) -> Reading {
        let notation: Vec<&str> = self.notation.iter().map(|part| &part[..]).collect();
        Reading {
            text: self.text,
            notation: words(&notation),
            xid: self.xid,
            error: self.error,
            bytes: self.bytes,
            remaining: self.from.remaining(),
        }
    }
}
