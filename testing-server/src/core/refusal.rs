//! Refusals: the reasons why the server closes a client's connection without a reply. The client
//! does not learn the reason, so the server logs it.

use std::net::SocketAddr;

use znode::__private::proto::SessionId;
use znode::Moment;

use super::Replica;
use super::input::ConnId;
use super::log_limit::{Admitted, LogLimits};
use super::outbox::Outbox;

/// The first bytes of a TLS connection: a handshake record of any TLS version. ZooKeeper's protocol
/// begins with the length of a frame, and these bytes would mean 350 MiB.
const TLS_RECORD: [u8; 2] = [0x16, 0x03];

/// The first bytes of an HTTP request.
const HTTP_METHODS: [&[u8]; 8] =
    [b"GET ", b"HEAD", b"POST", b"PUT ", b"DELE", b"OPTI", b"CONN", b"PRI "];

/// A reason to close the connection of a client without a reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Refusal {
    /// The log message. Each reason has a different message.
    message: &'static str,
    /// The number that exceeds the limit, if the reason is a limit.
    actual: Option<usize>,
    /// The limit, if the reason is a limit: the name of the setting, with the sign before the
    /// value, and the value.
    limit: Option<(&'static str, usize)>,
}

impl Refusal {
    /// The server knows no leader, or the leader has no quorum yet.
    pub(crate) const NO_QUORUM: Self =
        Self::new("refusing a client: this server does not belong to a quorum at the moment");
    /// The server is the leader and accepts no clients: `leaderServes=no`.
    pub(crate) const LEADER: Self = Self::new(
        "refusing a client: this server is the leader, and leaderServes=no lets only the other \
         servers accept clients",
    );
    /// Too many clients have connected in a short time: `connection_throttle_tokens`.
    pub(crate) const FAST_CLIENTS: Self = Self::new(
        "refusing a client: clients connect faster than connection_throttle_tokens allows",
    );
    /// The server is read-only, and the client requires a server that accepts writes.
    pub(crate) const READ_ONLY: Self = Self::new(
        "refusing a client: this server is read-only until it belongs to a quorum, and the client \
         requires a server that accepts writes",
    );
    /// The server is read-only, and the client wants to resume a session that only the ensemble
    /// knows.
    pub(crate) const SESSION_OF_QUORUM: Self = Self::new(
        "refusing a client: this server cannot resume a session until it belongs to a quorum",
    );
    /// The client's session is closing, and its ephemeral nodes are being deleted.
    pub(crate) const SESSION_ENDS: Self =
        Self::new("refusing a client: the client's session is being closed");
    /// The client's certificate is trusted, but has no valid subject with which to identify the
    /// client.
    pub(crate) const NO_SUBJECT: Self =
        Self::new("refusing a client: the client's certificate has no valid subject");
    /// The client has not opened a session in time.
    pub(crate) const NO_SESSION: Self =
        Self::new("disconnecting a client: the client has not opened a session in time");
    /// A frame of the client cannot be decoded.
    pub(crate) const INVALID_REQUEST: Self = Self::new(
        "disconnecting a client: the client has sent an invalid request; its client library has a \
         fault, or a proxy has changed the request",
    );
    /// The client has sent the operation with which the leader deletes an empty container.
    pub(crate) const DELETE_CONTAINER: Self = Self::new(
        "disconnecting a client: the client has sent deleteContainer, which only servers may use",
    );
    /// A request has waited longer than the session timeout: `request_stale_latency_check`.
    pub(crate) const LATE_REQUEST: Self = Self::new(
        "disconnecting a client: a request has waited longer than the session timeout \
         (request_stale_latency_check=true)",
    );
    /// The client does not read the replies that the server has sent.
    pub(crate) const UNREAD_REPLIES: Self =
        Self::new("disconnecting a client: the client does not read its replies");
    const TLS: Self =
        Self::new("disconnecting a client: the client uses TLS, and this port does not");
    const HTTP: Self = Self::new(
        "disconnecting a client: the client uses HTTP, and this port is for ZooKeeper clients",
    );
    const OTHER_PROTOCOL: Self =
        Self::new("disconnecting a client: the client does not use ZooKeeper's protocol");
    const INVALID_LENGTH: Self = Self::new(
        "disconnecting a client: the client has sent a request with a negative length; its client \
         library has a fault, or a proxy has changed the request",
    );

    const fn new(message: &'static str) -> Self {
        Self { message, actual: None, limit: None }
    }

    /// Returns the reason for a client whose IP address has too many connections. `max` is the
    /// limit (`maxClientCnxns`).
    pub(crate) fn address_limit(actual: usize, max: usize) -> Self {
        let message = "refusing a client: too many connections from this address";
        Self { message, actual: Some(actual), limit: Some(("maxClientCnxns=", max)) }
    }

    /// Returns the reason for a client that connects while the server has too many connections.
    /// `max` is the limit (`maxCnxns`).
    pub(crate) fn connection_limit(actual: usize, max: usize) -> Self {
        let message = "refusing a client: the server has too many connections";
        Self { message, actual: Some(actual), limit: Some(("maxCnxns=", max)) }
    }

    /// Returns the reason for a client that connects while the process has few file descriptors
    /// left. `max` is the limit of open files.
    pub(crate) fn descriptor_limit(max: usize) -> Self {
        let message = "refusing a client: the remaining file descriptors are reserved for the \
                       server's files and for other servers; raise the limit of open files";
        Self { message, actual: None, limit: Some(("ulimit -n ", max)) }
    }

    /// Returns the reason for a client whose large request does not fit beside the waiting ones.
    /// `max` is the limit in bytes (`largeRequestMaxBytes`).
    pub(crate) fn large_requests(actual: usize, max: usize) -> Self {
        let message = "disconnecting a client: its large request and the large requests that \
                       already wait have too many bytes together";
        Self { message, actual: Some(actual), limit: Some(("largeRequestMaxBytes=", max)) }
    }

    fn long_request(actual: usize, max: usize) -> Self {
        let message = "disconnecting a client: a request of the client is too long";
        Self { message, actual: Some(actual), limit: Some(("jute.maxbuffer=", max)) }
    }

    /// Returns the reason for a client that has sent `bytes` where a valid frame must begin.
    /// `is_first` states whether they are the first bytes of the connection, and `len_max` is the
    /// maximum length of a frame.
    pub(crate) fn of_frame(bytes: &[u8], is_first: bool, len_max: usize) -> Self {
        if is_first && bytes.starts_with(&TLS_RECORD) {
            return Self::TLS;
        }
        if is_first && HTTP_METHODS.iter().any(|method| bytes.starts_with(method)) {
            return Self::HTTP;
        }
        // The first request opens a session, and is always short.
        if is_first {
            return Self::OTHER_PROTOCOL;
        }
        let len = bytes.first_chunk().map(|len| i32::from_be_bytes(*len));
        match len.and_then(|len| usize::try_from(len).ok()) {
            Some(len) => Self::long_request(len, len_max),
            None => Self::INVALID_LENGTH,
        }
    }

    /// Logs why a client is refused, unless the same line about this IP address was logged a few
    /// seconds ago.
    pub(crate) fn log(
        self,
        limits: &mut LogLimits,
        now: Moment,
        client: SocketAddr,
        session: Option<SessionId>,
    ) {
        let Self { message, actual, limit } = self;
        let line = limits.admit_refusal(message, client.ip(), now);
        let Some(Admitted { suppressed }) = line else { return };
        let limit = limit.map(|(setting, max)| format!("{setting}{max}"));
        tracing::warn!(
            session_id = session.map(display),
            %client,
            actual,
            limit,
            similar_lines_omitted = suppressed,
            "{message}"
        );
    }
}

impl Replica {
    /// Closes the connection of a client without a reply, and logs why.
    #[cold]
    pub(crate) fn refuse(&mut self, conn: ConnId, why: Refusal, out: &mut Outbox) {
        self.log_refused_client(self.now, conn, why);
        self.close(conn, out);
    }

    /// Logs why the connection of a client is about to be closed without a reply.
    #[cold]
    pub(crate) fn log_refused_client(&mut self, now: Moment, conn: ConnId, why: Refusal) {
        let Some(connection) = self.connections.get(conn) else { return };
        let client = connection.peer;
        let slot = connection.phase.session();
        let session = slot.and_then(|slot| self.sessions.get(slot)).map(|session| session.id);
        why.log(&mut self.log_limits, now, client, session);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusal_recognizes_tls_and_http_clients() {
        let cases: [(&[u8], Refusal); 6] = [
            (b"\x16\x03\x01\x02\x00", Refusal::TLS),
            (b"GET / HTTP/1.1\r\n", Refusal::HTTP),
            (b"POST /", Refusal::HTTP),
            (b"PRI * HTTP/2.0\r\n", Refusal::HTTP),
            (b"SSH-2.0-", Refusal::OTHER_PROTOCOL),
            (b"\xff\xff\xff\xff", Refusal::OTHER_PROTOCOL),
        ];
        for (bytes, why) in cases {
            assert_eq!(Refusal::of_frame(bytes, true, 1000), why, "{bytes:?}");
        }
    }

    #[test]
    fn refusal_says_that_a_request_has_an_invalid_length() {
        let of = |len: i32| Refusal::of_frame(&len.to_be_bytes(), false, 1000);
        assert_eq!(of(1001), Refusal::long_request(1001, 1000));
        assert_eq!(of(0x1603_0102), Refusal::long_request(0x1603_0102, 1000));
        assert_eq!(of(-1), Refusal::INVALID_LENGTH);
    }
}
