//! Authentication: determines the identities of a connection from its certificate, from `auth`
//! requests, or by SASL. Refuses requests of clients that have not authenticated with a required
//! scheme.

use std::net::SocketAddr;
use std::sync::Arc;

use znode::__private::proto::requests::{AuthRequest, SaslRequest};
use znode::__private::proto::{Decoder, ErrorCode, JutePut, Zxid};

use crate::core::Replica;
use crate::core::auth::Identity;
use crate::core::auth::sasl::{Step, nonce};
use crate::core::auth::x509;
use crate::core::connection::TlsState;
use crate::core::input::{ConnId, UndecodableSubject};
use crate::core::log_limit::{Admitted, LogTopic};
use crate::core::outbox::{Outbox, ReplyTo};
use crate::core::refusal::Refusal;

/// The maximum number of identities of a client, and the maximum size of all its identities in
/// bytes. A learner sends the identities to its leader with every forwarded request, and every
/// permission check compares them.
const IDENTITIES_MAX: usize = 1024;
const IDENTITIES_LEN_MAX: usize = 64 * 1024;

/// The maximum number of characters of an unknown scheme's name that are logged. A client can send
/// a name with a million characters.
const SCHEME_LOGGED_MAX: usize = 32;

impl Replica {
    /// Records that a connection has started a TLS handshake.
    pub(crate) fn tls_handshake_started(&mut self, conn: ConnId) {
        if let Some(connection) = self.connections.get_mut(conn) {
            connection.tls = TlsState::Handshaking;
        }
    }

    /// Counts a failed TLS handshake in the metrics.
    pub(crate) fn tls_handshake_failed(&mut self) {
        self.stats.unsuccessful_handshakes += 1;
        self.stats.auth_failed += 1;
    }

    /// Records that a connection is encrypted. If the client has sent a certificate, its identities
    /// are added to the connection.
    pub(crate) fn tls_handshake_completed(
        &mut self,
        conn: ConnId,
        subject: Option<Result<&str, UndecodableSubject>>,
        out: &mut Outbox,
    ) {
        let Some(connection) = self.connections.get_mut(conn) else {
            return;
        };
        connection.tls = TlsState::Secure;

        // A client need not have a certificate.
        let Some(subject) = subject else {
            return;
        };
        let Ok(subject) = subject else {
            self.stats.auth_failed += 1;
            return self.refuse(conn, Refusal::NO_SUBJECT, out);
        };

        let identities = x509::identities(subject, self.settings.rules.x509_super_user.as_deref());
        if !self.add_identities(conn, identities) {
            self.stats.auth_failed += 1;
            self.close(conn, out);
        }
    }

    /// Processes an `auth` request. The new identity applies to all later requests.
    pub(super) fn auth(&mut self, to: ReplyTo, mut from: Decoder<'_>, out: &mut Outbox) {
        let Ok(request) = from.read::<AuthRequest<'_>>() else {
            return self.refuse(to.conn, Refusal::INVALID_REQUEST, out);
        };
        let Some(connection) = self.connections.get(to.conn) else {
            return;
        };

        // The identity from the certificate is already known, so this request changes nothing.
        let is_x509 = |identity: &Identity| &*identity.scheme == "x509";
        if request.scheme == "x509" && connection.identities.iter().any(is_x509) {
            return out.reply(to, Zxid::ZERO, ErrorCode::Ok);
        }

        let client = connection.peer;
        let scheme = self.schemes.find(&request.scheme);
        let error = match scheme {
            Some(_) => "the scheme does not accept the client's credentials",
            None => "this server has no such scheme",
        };
        let identities = scheme.and_then(|scheme| scheme.authenticate(client.ip(), request.auth));

        let is_authenticated = match identities {
            Some(identities) => self.add_identities(to.conn, identities),
            None => {
                self.log_failed_auth(client, &request.scheme, error);
                false
            }
        };
        if is_authenticated {
            out.reply(to, Zxid::ZERO, ErrorCode::Ok);
        } else {
            self.stats.auth_failed += 1;
            out.reply(to, Zxid::ZERO, ErrorCode::AuthFailed);
            self.close(to.conn, out);
        }
    }

    fn log_failed_auth(&mut self, client: SocketAddr, scheme: &str, error: &str) {
        if let Some(Admitted { suppressed }) = self.admit_log(LogTopic::Authentication) {
            let scheme: String = scheme.chars().take(SCHEME_LOGGED_MAX).collect();
            tracing::warn!(
                %client,
                scheme,
                error,
                similar_lines_omitted = suppressed,
                "authentication failed for a client"
            );
        }
    }

    /// Processes a `sasl` request. If no SASL users are configured, the reply contains no error and
    /// no token, as in Apache ZooKeeper.
    pub(super) fn sasl(&mut self, to: ReplyTo, mut from: Decoder<'_>, out: &mut Outbox) {
        let Ok(SaslRequest { token: Some(token) }) = from.read::<SaslRequest<'_>>() else {
            return self.refuse(to.conn, Refusal::INVALID_REQUEST, out);
        };
        let logins = &self.settings.rules.logins;
        let connection = match self.connections.get_mut(to.conn) {
            Some(connection) if !logins.users.is_empty() => connection,
            _ => return reply_with_token(to, ErrorCode::Ok, None, out),
        };

        self.nonces += 1;
        let nonce = nonce(self.settings.nonce_seed, self.nonces);
        match connection.sasl.answer(logins, token, nonce) {
            Step::Challenge(challenge) => {
                // DIGEST-MD5 begins without a token. A client of another mechanism gives up when it
                // reads the challenge.
                if !token.is_empty()
                    && let Some(Admitted { suppressed }) =
                        self.log_limits.admit(LogTopic::Authentication, self.now)
                {
                    tracing::warn!(
                        client = %connection.peer,
                        similar_lines_omitted = suppressed,
                        "a client may use another SASL mechanism, such as Kerberos or PLAIN; this \
                         server supports only DIGEST-MD5"
                    );
                }
                reply_with_token(to, ErrorCode::Ok, Some(&challenge), out);
            }
            Step::Authenticated { user, proof } => {
                let identities = logins.identities(&user);
                if !self.add_identities(to.conn, identities) {
                    reply_with_token(to, ErrorCode::AuthFailed, None, out);
                    return self.close(to.conn, out);
                }
                reply_with_token(to, ErrorCode::Ok, Some(&proof), out);
            }
            Step::Failed(error) => {
                let client = connection.peer;
                let line = self.log_limits.admit(LogTopic::Authentication, self.now);
                if let Some(Admitted { suppressed }) = line {
                    tracing::warn!(
                        %client,
                        error,
                        similar_lines_omitted = suppressed,
                        "SASL authentication failed for a client"
                    );
                }

                // The client then continues without a SASL identity.
                if logins.allow_failed && !logins.is_required() {
                    return reply_with_token(to, ErrorCode::Ok, None, out);
                }

                let error = if logins.is_required() {
                    ErrorCode::SessionClosedRequireSaslAuth
                } else {
                    ErrorCode::AuthFailed
                };
                reply_with_token(to, error, None, out);
                self.close(to.conn, out);
            }
        }
    }

    /// Returns whether a connection has authenticated as required and may send requests. If not,
    /// the client gets an error, and the connection is closed.
    #[inline]
    pub(super) fn enforce_authentication(&mut self, to: ReplyTo, out: &mut Outbox) -> bool {
        self.settings.rules.logins.enforced.is_empty() || self.check_enforced_schemes(to, out)
    }

    fn check_enforced_schemes(&mut self, to: ReplyTo, out: &mut Outbox) -> bool {
        let Some(connection) = self.connections.get(to.conn) else {
            return false;
        };

        let is_admitted = self.settings.rules.logins.admit(&connection.identities);
        if !is_admitted {
            out.reply(to, Zxid::ZERO, ErrorCode::SessionClosedRequireSaslAuth);
            self.close(to.conn, out);
        }
        is_admitted
    }

    /// Adds identities to a connection. They apply to all later requests. Returns `false` and adds
    /// none of them if the client would have too many identities.
    fn add_identities(&mut self, conn: ConnId, proved: Vec<Identity>) -> bool {
        let Some(connection) = self.connections.get_mut(conn) else {
            return false;
        };
        let known = connection.identities.to_vec();
        let added = proved.into_iter().filter(|identity| !known.contains(identity));
        let identities: Arc<[Identity]> = known.iter().cloned().chain(added).collect();

        // In a packet, the scheme and the id each have a length prefix of four bytes.
        let lens = identities.iter().map(|identity| 8 + identity.scheme.len() + identity.id.len());
        if identities.len() > IDENTITIES_MAX || lens.sum::<usize>() > IDENTITIES_LEN_MAX {
            let client = connection.peer;
            if let Some(Admitted { suppressed }) = self.admit_log(LogTopic::Authentication) {
                tracing::warn!(
                    %client,
                    similar_lines_omitted = suppressed,
                    "authentication refused: too many identities for one connection"
                );
            }
            return false;
        }

        connection.identities = identities;
        true
    }
}

fn reply_with_token(to: ReplyTo, error: ErrorCode, token: Option<&str>, out: &mut Outbox) {
    out.reply_with(to, Zxid::ZERO, error, |body| body.put_buffer(token.map(str::as_bytes)));
}
