//! Decides for rustls whether the certificate of a client, or of another server that connects, is
//! accepted.

use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{VerifierBuilderError, WebPkiClientVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore,
    SignatureScheme,
};
use znode::__private::tls_trust::{Trust, Usage, check_configured};

/// Accepts the certificates that webpki accepts, and also every certificate that is itself in the
/// trust store. webpki refuses the self-signed certificates of `openssl req -x509`, because they
/// are marked as issuers (`CA:TRUE`).
#[derive(Debug)]
pub(super) struct ClientVerifier {
    trust: Arc<Trust>,
    /// webpki's verifier for the trusted issuers. `None` if the trust store contains no issuer, but
    /// only certificates of clients.
    issuers: Option<Arc<dyn ClientCertVerifier>>,
    /// The names of all trusted certificates, which clients receive. Java's client presents its
    /// certificate only if the server names the issuer. That is the client itself if it has signed
    /// its own certificate.
    names: Vec<DistinguishedName>,
    /// Whether clients without a certificate are refused.
    is_mandatory: bool,
}

impl ClientVerifier {
    /// Creates a verifier for the certificates that `trust` allows.
    ///
    /// # Errors
    /// The trusted issuers cannot be used.
    pub(super) fn new(
        trust: Arc<Trust>,
        provider: Arc<CryptoProvider>,
        is_mandatory: bool,
    ) -> Result<Self, VerifierBuilderError> {
        let roots = Some(trust.roots.clone()).filter(|roots| !roots.is_empty());
        let issuers = roots.map(|roots| {
            WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider).build()
        });
        let issuers = issuers.transpose()?;
        let mut all = RootCertStore::empty();
        all.add_parsable_certificates(trust.configured.iter().cloned());
        Ok(Self { trust, issuers, names: all.subjects(), is_mandatory })
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_mandatory
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.names
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let checked = match &self.issuers {
            Some(trusted) => trusted.verify_client_cert(certificate, issuers, now),
            None => Err(CertificateError::UnknownIssuer.into()),
        };
        if checked.is_err() && self.trust.is_configured(certificate) {
            check_configured(certificate, now, Usage::Client)?;
            return Ok(ClientCertVerified::assertion());
        }
        checked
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
