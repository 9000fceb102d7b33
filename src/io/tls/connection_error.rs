//! Converts the errors of TLS connections, so that they say what is wrong and what to do.

use std::io;

use rustls::pki_types::UnixTime;
use rustls::sign::CertifiedKey;
use rustls::{AlertDescription as Alert, CertificateError, Error};

use super::explanation::explain_client_certificate;
use crate::error::tls::{TlsError, TlsFault};
use crate::hosts::connect_string::HostPort;
use crate::io::net::attempt::is_closed;

/// The beginning of the text that rustls reports if the server's process was killed. The rest
/// refers programmers to the manual of rustls.
const NO_CLOSE_NOTIFY: &str = "peer closed connection without sending TLS close_notify";

/// Converts a rustls error into a [`TlsError`], with an explanation if there is one. Returns other
/// errors unchanged, except for one text that is meant for programmers. `identity` is the client's
/// own certificate, if it has one.
pub(super) fn explain_tls_error(
    error: io::Error,
    host: &HostPort,
    explanation: Option<String>,
    identity: Option<&CertifiedKey>,
) -> io::Error {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<Error>());
    match inner.cloned() {
        Some(rustls_error) => {
            let explanation = explanation.unwrap_or_else(|| advice(&rustls_error, identity));
            TlsError::new(fault(&rustls_error))
                .with_host(host)
                .with_explanation(explanation)
                .caused_by(rustls_error)
                .into()
        }
        None if error.to_string().starts_with(NO_CLOSE_NOTIFY) => {
            io::Error::new(error.kind(), "the server closed the connection")
        }
        None => error,
    }
}

/// Adds an explanation to the error of a connection that has ended during the TLS handshake.
/// Returns other errors unchanged.
pub(super) fn explain_closed_handshake(error: io::Error) -> io::Error {
    if !is_closed(&error) {
        return error;
    }
    io::Error::new(
        error.kind(),
        "the server closed the connection during the TLS handshake; perhaps it is a proxy whose \
         servers are down, or this port does not use TLS: connect to the server's \
         secureClientPort, or write tcp:// before the servers for plain text",
    )
}

fn fault(rustls_error: &Error) -> TlsFault {
    match rustls_error {
        Error::InvalidCertificate(reason) => match reason {
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
                TlsFault::WrongName
            }
            CertificateError::UnknownIssuer => TlsFault::UnknownIssuer,
            CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
                TlsFault::Expired
            }
            CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
                TlsFault::NotYetValid
            }
            CertificateError::Revoked => TlsFault::Revoked,
            _ => TlsFault::BadCertificate,
        },
        Error::AlertReceived(Alert::ProtocolVersion | Alert::HandshakeFailure) => {
            TlsFault::Handshake
        }
        Error::AlertReceived(_) => TlsFault::Refused,
        _ => TlsFault::Handshake,
    }
}

/// Returns what the user can do about a rustls error that is not about the server's certificate.
fn advice(rustls_error: &Error, identity: Option<&CertifiedKey>) -> String {
    let certificate = identity.and_then(|identity| identity.cert.first());
    let about_certificate = certificate
        .and_then(|certificate| explain_client_certificate(certificate, UnixTime::now()));

    match rustls_error {
        Error::AlertReceived(Alert::ProtocolVersion | Alert::HandshakeFailure) => {
            // With TLS 1.2, OpenSSL also sends this alert if the client has no certificate.
            let alternative = match about_certificate {
                Some(_) => "",
                None => ", or it requires a client certificate; set one by TlsOptions::key_store",
            };
            format!(
                "{rustls_error}; the server must offer TLS 1.3, or TLS 1.2 with ECDHE and AES-GCM \
                 or ChaCha20{alternative}"
            )
        }
        Error::AlertReceived(Alert::CertificateRequired) => {
            format!(
                "{rustls_error}; this client has sent no certificate; set one by \
                 TlsOptions::key_store"
            )
        }
        Error::AlertReceived(_) => match about_certificate {
            Some(explanation) => format!("{rustls_error}; {explanation}"),
            None => format!(
                "{rustls_error}; the server may require a client certificate that it trusts; set \
                 one by TlsOptions::key_store"
            ),
        },
        Error::InvalidMessage(_) => {
            format!(
                "{rustls_error}; perhaps this port does not use TLS: use the server's \
                 secureClientPort, or write tcp:// before the servers for plain text"
            )
        }
        _ => rustls_error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tls_error_contains_the_error_of_rustls_as_its_cause() {
        let host = HostPort::new("zk", 1);
        let rustls_error = Error::InvalidCertificate(CertificateError::Expired);
        let error = explain_tls_error(
            io::Error::new(io::ErrorKind::InvalidData, rustls_error),
            &host,
            None,
            None,
        );
        let tls = TlsError::of(&error).unwrap();
        assert_eq!(tls.fault(), TlsFault::Expired);
        let source = std::error::Error::source(&tls).unwrap();
        assert!(source.downcast_ref::<Error>().is_some());
        let refused = explain_tls_error(io::ErrorKind::ConnectionRefused.into(), &host, None, None);
        assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
        assert!(TlsError::of(&refused).is_none());
    }

    /// This is what rustls reports after the end of a server's process.
    #[test]
    fn error_of_a_closed_connection_does_not_refer_to_the_manual_of_rustls() {
        let text = "peer closed connection without sending TLS close_notify: https://docs.rs/";
        let closed = io::Error::new(io::ErrorKind::UnexpectedEof, text);
        let closed = explain_tls_error(closed, &HostPort::new("zk", 1), None, None);
        assert_eq!(closed.kind(), io::ErrorKind::UnexpectedEof);
        assert_eq!(closed.to_string(), "the server closed the connection");
    }

    /// Tests the connection of a user's own connector, below TLS.
    #[test]
    fn reason_for_which_a_tunnel_has_closed_is_kept() {
        let closed = io::Error::new(io::ErrorKind::UnexpectedEof, "the tunnel has ended");
        let closed = explain_tls_error(closed, &HostPort::new("zk", 1), None, None);
        assert_eq!(closed.to_string(), "the tunnel has ended");
    }

    #[test]
    fn advice_after_a_failed_handshake_mentions_a_missing_client_certificate() {
        let advice = advice(&Error::AlertReceived(Alert::HandshakeFailure), None);
        assert!(advice.contains("TlsOptions::key_store"), "{advice}");
    }
}
