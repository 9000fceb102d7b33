//! The connect request, by which a client opens or resumes a session, and the check of the server's
//! answer.

use std::time::Duration;

use crate::proto::{
    ConnectRequest, ConnectResponse, Decoder, ErrorCode, ReplyHeader, SessionId, Zxid,
};
use crate::types::secret::Secret;

/// The protocol version with which ClickHouse Keeper answers if it refuses a client, because it has
/// no leader, lags behind or is overloaded. The other fields of such an answer have no meaning.
const REFUSED_BY_KEEPER: i32 = 42;

/// The id and the password of the session, as far as they are known.
#[derive(Debug)]
pub(super) struct Identity {
    pub(super) session_id: SessionId,
    pub(super) password: Secret,
    /// Whether other servers know the session. A server that was cut off from its quorum creates
    /// sessions that no other server knows, and that end with their connection. In this case the
    /// client requests a new session from the next server, and accepts another id.
    pub(super) is_known: bool,
}

/// What a server's answer to the connect request means.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum HandshakeResult {
    /// The session is confirmed.
    Confirmed { session_id: SessionId, password: Secret, timeout: Duration, read_only: bool },
    /// The session has expired.
    Expired,
    /// The server is read-only and opens no new session, so the client tries another server.
    NoLocalSessions,
    /// The server opens and resumes no session at the moment, so the client tries another server.
    NotServing,
    /// The answer is not a handshake, so the client tries another server.
    Malformed,
}

impl Identity {
    /// Returns the connect request by which the client resumes this session, or opens a new one if
    /// no other server knows this session.
    pub(super) fn request(
        &self,
        timeout: Duration,
        last_zxid_seen: Zxid,
        read_only: bool,
    ) -> ConnectRequest<'_> {
        // A server that has not seen what this client has seen must refuse it, but only a client
        // that resumes has seen anything.
        let (session_id, password) = if self.is_known {
            (self.session_id, self.password.expose())
        } else {
            (SessionId::NONE, &[0; 16][..])
        };
        ConnectRequest {
            protocol_version: 0,
            last_zxid_seen,
            timeout_ms: i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX),
            session_id,
            password: Some(password),
            read_only: Some(read_only),
        }
    }

    /// Checks the answer to a connect request. If the server answers with another session, the
    /// requested one counts as expired. Accepting the other one would lose ephemeral nodes and
    /// watches without notice.
    pub(super) fn check_response(&self, frame: &[u8]) -> HandshakeResult {
        let Ok(response) = Decoder::new(frame).read::<ConnectResponse<'_>>() else {
            // Apache's read-only server without local sessions answers as to any other request.
            return match Decoder::new(frame).read::<ReplyHeader>() {
                Ok(header) if header.error == ErrorCode::NotReadOnly => {
                    HandshakeResult::NoLocalSessions
                }
                _ => HandshakeResult::Malformed,
            };
        };
        if response.protocol_version == REFUSED_BY_KEEPER {
            return HandshakeResult::NotServing;
        }
        let timeout_ms = match u64::try_from(response.timeout_ms) {
            Ok(timeout_ms) if timeout_ms > 0 && response.session_id != SessionId::NONE => {
                timeout_ms
            }
            _ => return HandshakeResult::Expired,
        };
        if self.is_known && response.session_id != self.session_id {
            return HandshakeResult::Expired;
        }
        HandshakeResult::Confirmed {
            session_id: response.session_id,
            password: Secret::new(response.password.unwrap_or_default()),
            timeout: Duration::from_millis(timeout_ms),
            read_only: response.read_only.unwrap_or(false),
        }
    }
}
