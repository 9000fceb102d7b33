//! The records of the handshake, which have no header.

use super::ids::{SessionId, Zxid};
use super::jute::{Decode, DecodeError, Decoder, Encode, JutePut};

/// The first message of a client on a connection: it opens or resumes a session.
#[derive(Clone, PartialEq, Eq)]
pub struct ConnectRequest<'a> {
    /// Always 0.
    pub protocol_version: i32,
    /// The newest transaction that the client has seen. A server that has not applied this
    /// transaction yet must refuse the client.
    pub last_zxid_seen: Zxid,
    /// The requested session timeout in milliseconds.
    pub timeout_ms: i32,
    /// The session to resume, or [`SessionId::NONE`].
    pub session_id: SessionId,
    /// The password of the session to resume.
    pub password: Option<&'a [u8]>,
    /// Whether the client accepts a read-only server. `None` if the byte is absent, as in requests
    /// of old clients.
    pub read_only: Option<bool>,
}

/// The first message of a server on a connection: it confirms or refuses the session.
#[derive(Clone, PartialEq, Eq)]
pub struct ConnectResponse<'a> {
    /// Always 0 from ZooKeeper's servers. ClickHouse Keeper sends 42 if it refuses the client.
    pub protocol_version: i32,
    /// The session timeout that the server has granted, in milliseconds. 0 or less means that the
    /// session has expired.
    pub timeout_ms: i32,
    /// The id of the session, or [`SessionId::NONE`] if it has expired.
    pub session_id: SessionId,
    /// The password that a client needs to resume the session.
    pub password: Option<&'a [u8]>,
    /// Whether this server is read-only. `None` if the byte is absent: servers leave it out if the
    /// client's request did not have it either (ZOOKEEPER-4814).
    pub read_only: Option<bool>,
}

/// Reads the last byte of a handshake record, which both sides may leave out.
fn decode_read_only(from: &mut Decoder<'_>) -> Result<Option<bool>, DecodeError> {
    if from.remaining() == 0 { Ok(None) } else { from.read().map(Some) }
}

impl<'a> Decode<'a> for ConnectRequest<'a> {
    const MIN_LEN: usize = 28;

    fn decode(from: &mut Decoder<'a>) -> Result<Self, DecodeError> {
        Ok(Self {
            protocol_version: from.read()?,
            last_zxid_seen: from.read()?,
            timeout_ms: from.read()?,
            session_id: from.read()?,
            password: from.read()?,
            read_only: decode_read_only(from)?,
        })
    }
}

impl Encode for ConnectRequest<'_> {
    fn encode(&self, out: &mut Vec<u8>) {
        out.put(&self.protocol_version);
        out.put(&self.last_zxid_seen);
        out.put(&self.timeout_ms);
        out.put(&self.session_id);
        out.put(&self.password);
        if let Some(read_only) = self.read_only {
            out.put(&read_only);
        }
    }
}

impl<'a> Decode<'a> for ConnectResponse<'a> {
    const MIN_LEN: usize = 20;

    fn decode(from: &mut Decoder<'a>) -> Result<Self, DecodeError> {
        Ok(Self {
            protocol_version: from.read()?,
            timeout_ms: from.read()?,
            session_id: from.read()?,
            password: from.read()?,
            read_only: decode_read_only(from)?,
        })
    }
}

impl Encode for ConnectResponse<'_> {
    fn encode(&self, out: &mut Vec<u8>) {
        out.put(&self.protocol_version);
        out.put(&self.timeout_ms);
        out.put(&self.session_id);
        out.put(&self.password);
        if let Some(read_only) = self.read_only {
            out.put(&read_only);
        }
    }
}
