//! Explains to users why an attempt to connect has failed.

use std::io;

use super::framing::BadLength;
use crate::error::tls::TlsError;
use crate::hosts::connect_string::Scheme;
use crate::proto::SessionId;
use crate::session::{Session, Unconfirmed};

/// Returns a more helpful error for a connection that has ended before the client could use it.
/// Other errors are returned unchanged. `session_id` is the id of the session, if it exists.
pub(in crate::io) fn explain_connection_error<R>(
    error: io::Error,
    session: &Session<R>,
    session_id: SessionId,
) -> io::Error {
    if session.is_handshaking() {
        explain_unconfirmed(error, session.host().scheme(), session_id == SessionId::NONE)
    } else if session.is_logging_in() && is_closed(&error) {
        let message = "the server closed the connection during the login by SASL; it may have \
                       refused the user, the password or the Kerberos ticket";
        io::Error::new(error.kind(), message)
    } else {
        error
    }
}

/// Returns a more helpful error for a connection that has ended before the server has confirmed the
/// session. `scheme` is the protocol of the connection. `is_new_session` says whether the client
/// has requested a new session.
fn explain_unconfirmed(error: io::Error, scheme: Scheme, is_new_session: bool) -> io::Error {
    // An invalid first frame means that the peer speaks another protocol.
    let bad_length = error.get_ref().and_then(|source| source.downcast_ref::<BadLength>());
    if let Some(bad_length) = bad_length {
        return io::Error::new(io::ErrorKind::InvalidData, bad_length.describe_peer());
    }
    if !is_closed(&error) {
        return error;
    }

    // The server has sent no reason, so the message lists all that are possible.
    let other_reasons = match (is_new_session, scheme) {
        (true, Scheme::Tcp) => "or expect TLS",
        (true, Scheme::Tls) => "or refuse this client's certificate",
        (false, Scheme::Tcp) => "or lack data that this client has seen",
        (false, Scheme::Tls) => "lack data that this client has seen, or refuse its certificate",
    };
    let message = format!(
        "the server closed the connection without confirming the session; it may have no quorum, \
         have too many connections from this host (maxClientCnxns), {other_reasons}; a proxy also \
         closes it while its servers are down"
    );
    io::Error::new(error.kind(), message)
}

/// Returns whether the other side has closed the connection.
pub(in crate::io) fn is_closed(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe
    )
}

/// Returns whether another attempt to connect would fail in the same way, until the configuration
/// of the server or of the client changes.
pub(in crate::io) fn is_permanent(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::ConnectionRefused | io::ErrorKind::InvalidData)
        || TlsError::of(error).is_some()
}

impl From<Unconfirmed> for io::Error {
    fn from(reason: Unconfirmed) -> Self {
        let (kind, message) = match reason {
            Unconfirmed::Refused(code) => {
                return Self::other(format!("the server refuses this connection: {code}"));
            }
            Unconfirmed::OlderServer => (
                io::ErrorKind::Unsupported,
                "the server does not support an operation; the client uses an older one if it can",
            ),
            Unconfirmed::NoConnection => {
                (io::ErrorKind::TimedOut, "the connection was not established in time")
            }
            Unconfirmed::NoAnswer => (
                io::ErrorKind::TimedOut,
                "the server accepted the connection, but did not confirm the session in time; it \
                 may be frozen, overloaded, or a proxy whose servers are down",
            ),
            Unconfirmed::NoToken => (
                io::ErrorKind::TimedOut,
                "the SASL login took too long; if it uses Kerberos, check whether the KDC can be \
                 reached",
            ),
            Unconfirmed::NoLocalSessions => (
                io::ErrorKind::Other,
                "the server has no quorum, and opens no read-only sessions; set \
                 localSessionsEnabled=true on the servers to allow them",
            ),
            Unconfirmed::NotServing => (
                io::ErrorKind::Other,
                "the server serves no clients at the moment; it has no leader, lags behind, or is \
                 overloaded",
            ),
            Unconfirmed::NotZooKeeper => {
                (io::ErrorKind::InvalidData, "the server does not speak ZooKeeper's protocol")
            }
            Unconfirmed::Silent => (io::ErrorKind::TimedOut, "the server did not reply in time"),
            Unconfirmed::OutOfOrder => (
                io::ErrorKind::InvalidData,
                "the server, or a proxy, replied to requests in the wrong order",
            ),
        };
        Self::new(kind, message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::net::framing::FrameReader;

    fn error_for_reply(bytes: &[u8]) -> String {
        let mut frames = FrameReader::default();
        frames.read_buffer().extend_from_slice(bytes);
        let bad = frames.next().unwrap_err();
        let error = io::Error::new(io::ErrorKind::InvalidData, bad);
        let error = explain_unconfirmed(error, Scheme::Tcp, true);
        assert!(is_permanent(&error));
        error.to_string()
    }

    #[test]
    fn error_says_that_the_server_speaks_another_protocol() {
        assert!(error_for_reply(b"HTTP/1.1 400 Bad Request").contains("speaks HTTP"));
        assert!(error_for_reply(&[0x15, 3, 3, 0, 2, 2, 22]).contains("speaks TLS"));
        assert!(
            error_for_reply(b"SSH-2.0-OpenSSH").contains("does not speak ZooKeeper's protocol")
        );
    }

    #[test]
    fn error_says_why_a_server_may_have_closed_a_new_connection() {
        for (is_new_session, reason) in
            [(true, "expect TLS"), (false, "lack data that this client has")]
        {
            let closed = io::Error::from(io::ErrorKind::UnexpectedEof);
            let text = explain_unconfirmed(closed, Scheme::Tcp, is_new_session).to_string();
            assert!(text.contains("maxClientCnxns") && text.contains(reason), "{text}");
        }
    }
}
