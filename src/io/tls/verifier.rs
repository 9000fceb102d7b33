//! The verifiers that rustls calls to check the certificate of a server, one for each connection.
//!
//! The module does not appear in the documentation. The server in `testing-server` uses it, too,
//! and it may change in any version.

use std::sync::{Arc, OnceLock};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{DigitallySignedStruct, Error, SignatureScheme};

use super::explanation::explain;
use super::trust::Trust;

/// The place for an explanation of why a certificate was refused. The rustls error says what is
/// wrong, but not with which certificate.
pub(super) type Explanation = Arc<OnceLock<String>>;

/// Verifies for rustls that the server's certificate is trusted, and that the server has its
/// private key.
#[derive(Debug)]
pub struct Verifier {
    trust: Arc<Trust>,
    checks_name: bool,
    pub(super) explanation: Explanation,
}

/// Accepts every server for rustls; see `TlsOptions::dangerous_trust_any_server`. Not even the
/// server's signature is verified: anybody can make a certificate and sign with its key, and webpki
/// cannot parse all certificates.
#[derive(Debug)]
pub(super) struct TrustAnyServer(pub(super) WebPkiSupportedAlgorithms);

impl Verifier {
    /// Creates a verifier. Without `checks_name`, it accepts trusted certificates for any host.
    pub fn new(trust: Arc<Trust>, checks_name: bool) -> Self {
        Self { trust, checks_name, explanation: Explanation::default() }
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let checked = if self.checks_name {
            self.trust.check(certificate, issuers, name, now)
        } else {
            self.trust.check_issuer(certificate, issuers, now)
        };

        if let Err(error) = checked {
            self.explanation
                .get_or_init(|| explain(&self.trust, certificate, issuers, name, &error));
            return Err(error);
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signed, &self.trust.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signed, &self.trust.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.trust.algorithms.supported_schemes()
    }
}

impl ServerCertVerifier for TrustAnyServer {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}
