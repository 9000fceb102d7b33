//! The settings of a TLS port: the certificate of the server, and which certificates clients must
//! have.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::server::NoServerSessionStorage;
use rustls::{ServerConfig, SupportedProtocolVersion};
use znode::Secret;

use super::certificates::Certificates;
use super::client_verifier::ClientVerifier;
use super::reload::Reloadable;
use super::stores::Store;

/// The settings of a server's TLS port: its certificate and private key, and whether clients need
/// certificates. Pass this value to [`InstanceSpec::tls`](crate::InstanceSpec::tls).
///
/// The server supports TLS 1.2 and 1.3. If a client has a certificate, the identity of the client
/// is the subject of the certificate, in the authentication scheme `x509`.
///
/// ```no_run
/// # async fn example() -> std::io::Result<()> {
/// use znode_testing::{InstanceSpec, ServerTls, TestingServer};
///
/// let tls = ServerTls::new(std::fs::read("server.pem")?, std::fs::read("server-key.pem")?);
/// let server = TestingServer::start_with(InstanceSpec::new().tls(tls)).await?;
/// println!("tls://localhost:{}", server.secure_address().expect("it has TLS").port());
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
#[must_use = "settings do nothing until they are passed to `InstanceSpec::tls`"]
pub struct ServerTls {
    pub(crate) keys: Store,
    /// The issuers whose certificates are accepted from clients.
    pub(crate) trusted: Option<Store>,
    pub(crate) client_auth: ClientAuth,
    pub(crate) versions: Vec<&'static SupportedProtocolVersion>,
    /// The allowed cipher suites, by their names in Java. If the list is empty, all suites are
    /// allowed.
    pub(crate) suites: Vec<String>,
    /// Whether new connections use certificate files that have changed since the start.
    pub(crate) reloads: bool,
}

/// Whether clients must present a certificate: `ssl.clientAuth`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ClientAuth {
    /// The server does not request certificates.
    None,
    /// The server requests a certificate. A client without one can connect, but has no identity.
    Want,
    /// The server requests a certificate. A client without one cannot connect.
    Need,
}

/// The error if a server cannot use a certificate or a private key. It says where the certificate
/// or key was configured, and what is wrong with it.
#[derive(Debug)]
pub struct ServerTlsError {
    place: String,
    what: String,
    source: Option<Box<dyn std::error::Error + Send + Sync>>,
}

/// The supported versions of TLS, by their names in Java.
pub(crate) const TLS_VERSIONS: [(&str, &SupportedProtocolVersion); 2] =
    [("TLSv1.2", &rustls::version::TLS12), ("TLSv1.3", &rustls::version::TLS13)];

impl ServerTls {
    /// Creates settings with a certificate and its private key, both in PEM. `certificates` starts
    /// with the server's own certificate; the certificates of its issuers follow. The server does
    /// not request certificates from clients.
    pub fn new(certificates: impl Into<Vec<u8>>, key: impl Into<Secret>) -> Self {
        Self::of(Store::pem("certificate and key", certificates.into(), &key.into()))
    }

    pub(crate) fn of(keys: Store) -> Self {
        Self {
            keys,
            trusted: None,
            client_auth: ClientAuth::None,
            versions: TLS_VERSIONS.iter().map(|(_, version)| *version).collect(),
            suites: Vec::new(),
            reloads: false,
        }
    }

    /// Requests certificates from clients. `issuers` contains certificates in PEM. The server
    /// accepts the certificate of a client only if `issuers` contains this certificate or the
    /// certificate of its issuer.
    ///
    /// ```no_run
    /// # fn example(tls: znode_testing::ServerTls) -> std::io::Result<()> {
    /// use znode_testing::ClientAuth;
    ///
    /// let tls = tls.client_certificates(ClientAuth::Need, std::fs::read("ca.pem")?);
    /// # Ok(())
    /// # }
    /// ```
    pub fn client_certificates(mut self, auth: ClientAuth, issuers: impl Into<Vec<u8>>) -> Self {
        let none = Secret::default();
        self.trusted =
            Some(Store::pem("authorities for client certificates", issuers.into(), &none));
        self.client_auth = auth;
        self
    }

    /// Reads the certificates, and returns the rustls settings for connections from clients.
    ///
    /// # Errors
    /// A certificate or private key cannot be used. The error says which one, and why.
    pub(crate) fn config(&self) -> Result<Reloadable<Arc<ServerConfig>>, ServerTlsError> {
        let mut tls = self.clone();
        if tls.client_auth == ClientAuth::None {
            // Nothing is compared with these certificates, so their file may be missing.
            tls.trusted = None;
        }
        let options = tls.clone();
        Reloadable::new(&tls, move |certificates| options.server_config(certificates))
    }

    /// Returns the rustls settings for accepted connections, with these certificates.
    ///
    /// # Errors
    /// A certificate or private key cannot be used. The error says which one, and why.
    pub(super) fn server_config(
        &self,
        certificates: &Certificates,
    ) -> Result<Arc<ServerConfig>, ServerTlsError> {
        let provider = self.provider()?;
        let builder = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&self.versions)
            .map_err(|error| ServerTlsError::new("TLS versions and cipher suites", error))?;
        let builder = match self.client_auth {
            ClientAuth::None => builder.with_no_client_auth(),
            ClientAuth::Want | ClientAuth::Need => {
                builder.with_client_cert_verifier(Arc::new(self.verifier(provider, certificates)?))
            }
        };
        let mut config = builder.with_cert_resolver(certificates.identity());
        if self.client_auth != ClientAuth::None {
            // A client that resumes a session shows no certificate, though it may have expired.
            config.session_storage = Arc::new(NoServerSessionStorage {});
        }
        Ok(Arc::new(config))
    }

    /// Returns the cryptography provider, with only the allowed cipher suites.
    ///
    /// # Errors
    /// The program has not installed a provider.
    pub(super) fn provider(&self) -> Result<Arc<CryptoProvider>, ServerTlsError> {
        let mut provider = Arc::unwrap_or_clone(crypto_provider()?);
        if !self.suites.is_empty() {
            provider.cipher_suites.retain(|suite| self.suites.contains(&java_name(suite)));
        }
        Ok(Arc::new(provider))
    }

    fn verifier(
        &self,
        provider: Arc<CryptoProvider>,
        certificates: &Certificates,
    ) -> Result<ClientVerifier, ServerTlsError> {
        let (Some(store), Some(trust)) = (&self.trusted, certificates.trust()) else {
            return Err(ServerTlsError::invalid(
                "ssl.trustStore.location",
                "must be set unless ssl.clientAuth=none; the default is ssl.clientAuth=need",
            ));
        };
        let verifier = ClientVerifier::new(trust, provider, self.client_auth == ClientAuth::Need);
        verifier.map_err(|error| ServerTlsError::new(&store.place(), error))
    }
}

/// Returns the names in Java of all supported cipher suites.
///
/// # Errors
/// The program has not installed a provider.
pub(crate) fn cipher_suites() -> Result<Vec<String>, ServerTlsError> {
    Ok(crypto_provider()?.cipher_suites.iter().map(java_name).collect())
}

/// Returns the provider of cryptography, which is the same as the client's.
///
/// # Errors
/// The program has not installed a provider.
pub(super) fn crypto_provider() -> Result<Arc<CryptoProvider>, ServerTlsError> {
    znode::__private::tls_provider::choose().map_err(|error| ServerTlsError::new("TLS", error))
}

fn java_name(suite: &rustls::SupportedCipherSuite) -> String {
    format!("{:?}", suite.suite()).replace("TLS13_", "TLS_")
}

impl ServerTlsError {
    pub(super) fn new(place: &str, source: impl std::error::Error + Send + Sync + 'static) -> Self {
        let what = source.to_string();
        Self { place: place.to_owned(), what, source: Some(Box::new(source)) }
    }

    pub(super) fn invalid(place: &str, what: impl Into<String>) -> Self {
        Self { place: place.to_owned(), what: what.into(), source: None }
    }

    /// Returns where the unusable certificate or private key was configured: a setting of `zoo.cfg`
    /// with its value, such as `ssl.keyStore.location=/etc/keys.pem`, or a description of the
    /// option.
    pub fn place(&self) -> &str {
        &self.place
    }
}

impl fmt::Display for ServerTlsError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.place, self.what)
    }
}

impl std::error::Error for ServerTlsError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        let source = self.source.as_deref()?;
        Some(source)
    }
}

impl From<ServerTlsError> for std::io::Error {
    fn from(error: ServerTlsError) -> Self {
        Self::new(std::io::ErrorKind::InvalidInput, error)
    }
}

/// The address and the TLS settings of a secure port.
#[derive(Debug, Clone)]
pub(crate) struct SecurePort {
    /// The IP address. If it is `None`, the secure port uses that of the plain port.
    pub(crate) address: Option<IpAddr>,
    /// The port number, or `None` if only the plain port accepts TLS.
    pub(crate) port: Option<u16>,
    pub(crate) tls: ServerTls,
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::super::stores::Source;
    use super::*;

    #[test]
    fn errors_about_key_stores_name_the_setting_and_the_file() {
        let nothing = ServerTls::new("", "").config().unwrap_err();
        assert_eq!(nothing.place(), "certificate and key");
        assert!(nothing.to_string().contains("no certificate"), "{nothing}");

        let missing = PathBuf::from("/no/such/keys.pem");
        let password = Source::Memory(Secret::default());
        let store = Store::file("ssl.keyStore", missing, None, password).unwrap();
        let error = ServerTls::of(store).config().unwrap_err().to_string();
        assert!(error.starts_with("ssl.keyStore.location=/no/such/keys.pem: "), "{error}");
    }

    #[test]
    fn tls_cipher_suites_are_named_as_in_java() {
        let suites = cipher_suites().unwrap();
        for name in ["TLS_AES_128_GCM_SHA256", "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"] {
            assert!(suites.iter().any(|suite| suite == name), "{suites:?}");
        }
    }
}
