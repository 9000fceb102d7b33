//! TLS on the server's side, the only place that uses rustls.
//!
//! [`options`] contains the settings from a test or a `zoo.cfg`. [`stores`] reads certificates and
//! private keys, [`certificates`] decides which of them are used after their files have changed,
//! and [`reload`] checks the files before each new connection. [`accept`] accepts connections from
//! clients, [`client_verifier`] decides which of their certificates are valid, and [`peers`] is for
//! the connections between servers. [`peer_names`] checks whether a server that connects has a
//! certificate for its host.

pub(crate) mod accept;
mod certificates;
mod client_verifier;
mod options;
mod peer_names;
mod peers;
mod reload;
mod stores;
pub(crate) mod subject;

pub use options::{ClientAuth, ServerTls, ServerTlsError};
pub(crate) use options::{SecurePort, TLS_VERSIONS, cipher_suites};
pub(crate) use peers::{PeerSecurity, PeerTls};
pub(crate) use reload::Reloadable;
pub(crate) use stores::{Source, Store, StoreKind};

/// Describes the error of a TLS handshake.
fn handshake_error(error: &std::io::Error) -> String {
    use rustls::{AlertDescription as Alert, CertificateError as Bad, Error, InvalidMessage};

    /// The alerts by which the other side refuses a certificate.
    const REFUSALS: [Alert; 6] = [
        Alert::BadCertificate,
        Alert::CertificateExpired,
        Alert::CertificateRevoked,
        Alert::CertificateUnknown,
        Alert::UnknownCA,
        Alert::UnsupportedCertificate,
    ];

    /// The errors of webpki that rustls passes on as text only, and what they mean.
    const UNSUPPORTED: [(&str, &str); 3] = [
        ("UnsupportedCertVersion", "is of X.509 version 1; issue a certificate of version 3"),
        (
            "UnsupportedCriticalExtension",
            "has a critical extension that this server does not support; issue the certificate \
             again without marking the extension as critical",
        ),
        (
            "CaUsedAsEndEntity",
            "is a CA certificate (CA:TRUE); issue a certificate with CA:FALSE, or add this one to \
             the trust store",
        ),
    ];

    let text = error.to_string();
    match error.get_ref().and_then(|source| source.downcast_ref::<Error>()) {
        Some(Error::InvalidMessage(InvalidMessage::InvalidContentType)) => {
            "the other side does not speak TLS".to_owned()
        }
        Some(Error::AlertReceived(alert)) if REFUSALS.contains(alert) => {
            format!("the other side does not accept this server's certificate: {alert:?}")
        }
        // The server checks only the names of other servers.
        Some(Error::InvalidCertificate(
            Bad::NotValidForName | Bad::NotValidForNameContext { .. },
        )) => format!(
            "{text}; issue a certificate for the host of that server, or accept certificates for \
             any host with ssl.quorum.hostnameVerification=false"
        ),
        _ => match UNSUPPORTED.iter().find(|(name, _)| text.contains(name)) {
            Some((_, why)) => format!("the certificate of the other side {why}"),
            None => text,
        },
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use rustls::{AlertDescription, Error};

    use super::handshake_error;

    #[test]
    fn error_says_whose_certificate_was_refused() {
        let alert = Error::AlertReceived(AlertDescription::CertificateUnknown);
        let error = handshake_error(&io::Error::new(io::ErrorKind::InvalidData, alert));
        assert!(error.contains("does not accept this server's certificate"), "{error}");
    }
}
