//! Options of TLS connections: trusted certificates, and the client's own certificate.

use std::fmt;
use std::sync::{Arc, OnceLock};

use rustls::ClientConfig;

use super::key_store::KeyStore;
use super::loader::Loader;
use crate::error::tls::TlsError;
use crate::types::secret::Secret;

/// The options of TLS connections: the trusted certificates and the client's own certificate, for
/// [`ConnectOptions::tls`](crate::ConnectOptions::tls).
///
/// By default no certificate is trusted, and the client refuses every server. So name at least one
/// trusted certificate, or use `system_roots`. TLS 1.2 and 1.3 are supported. The certificate of a
/// server must contain the host name or IP address that the connect string contains for this
/// server, or else the [`server_name`](Self::server_name). The client also sends this name in the
/// handshake (SNI). It never looks up the host name of an IP address.
///
/// Requires the `tls` or `tls-installed-provider` feature.
///
/// ```no_run
/// # fn example() -> std::io::Result<()> {
/// use znode::{KeyStore, TlsOptions};
///
/// // The client reads these files again when they have changed.
/// let tls = TlsOptions::new()
///     .trust_store(KeyStore::file("ca.pem"))
///     .key_store(KeyStore::file("client.pem").key_file("client-key.pem"));
///
/// // Certificates in memory stay as they are.
/// let tls = TlsOptions::new()
///     .root_certificates(std::fs::read("ca.pem")?)
///     .client_certificate(std::fs::read("client.pem")?, std::fs::read("client-key.pem")?);
/// # let _ = tls;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Default)]
#[must_use = "options do nothing until they are given to `ConnectOptions::tls`"]
#[doc(alias = "ssl")]
pub struct TlsOptions {
    /// The certificates that are trusted.
    pub(super) roots: Vec<KeyStore>,
    /// Whether the operating system's certificates are trusted, too.
    pub(super) trusts_system: bool,
    /// The client's own certificate, and its key.
    pub(super) client: Option<KeyStore>,
    /// The name that all servers must have, instead of their host names.
    pub(super) server_name: Option<String>,
    pub(super) accepts_common_name: bool,
    pub(super) trusts_any_server: bool,
    /// The user's own rustls configuration, which replaces the stores.
    pub(super) custom_config: Option<Arc<ClientConfig>>,
    /// What was read from the stores for the last connection. A `Supervisor` connects with copies
    /// of its options, and must not fail while a file is being written.
    loader: Arc<OnceLock<Arc<Loader>>>,
}

impl TlsOptions {
    /// Creates options without trusted certificates and without a client certificate.
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates options from a complete rustls configuration. Of the other methods of
    /// `TlsOptions`, only [`server_name`](Self::server_name) then has an effect. Use this for
    /// features that these methods do not offer, such as revocation lists, or keys in hardware.
    ///
    /// ```no_run
    /// # fn example(config: rustls::ClientConfig) {
    /// use std::sync::Arc;
    ///
    /// let tls = znode::TlsOptions::from_config(Arc::new(config));
    /// # }
    /// ```
    pub fn from_config(config: Arc<ClientConfig>) -> Self {
        Self { custom_config: Some(config), ..Self::new() }
    }

    /// Trusts the certificates in `pem`, and all certificates that the authorities among them
    /// (`CA:TRUE`) have issued. Each call adds certificates.
    ///
    /// To trust a server that has signed its own certificate, pass that certificate. Besides PEM,
    /// the method accepts everything that [`KeyStore::bytes`] can read without a password.
    pub fn root_certificates(self, pem: impl Into<Vec<u8>>) -> Self {
        self.trust_store(KeyStore::bytes(pem))
    }

    /// Trusts the certificates in a store, and all certificates that the authorities among them
    /// (`CA:TRUE`) have issued. Each call adds certificates. Java's client calls this option
    /// `zookeeper.ssl.trustStore.location`.
    pub fn trust_store(mut self, store: KeyStore) -> Self {
        self.roots.push(store);
        self.changed()
    }

    /// Trusts the certificate authorities that the operating system trusts. Their certificates are
    /// read for each connection.
    ///
    /// Requires the `tls-system-roots` or `tls-installed-provider` feature.
    ///
    /// ```
    /// let options = znode::ConnectOptions::new().tls(znode::TlsOptions::new().system_roots());
    /// # let _ = options;
    /// ```
    #[cfg(any(feature = "tls-system-roots", feature = "tls-installed-provider"))]
    pub fn system_roots(mut self) -> Self {
        self.trusts_system = true;
        self.changed()
    }

    /// Sets the client's own certificate and its private key, both in PEM, for mutual TLS. `pem`
    /// can also contain the certificates of its issuers, in any order. By default, ZooKeeper's
    /// servers refuse clients without a certificate.
    #[doc(alias = "mtls", alias = "mutual_tls")]
    pub fn client_certificate(self, pem: impl Into<Vec<u8>>, key: impl Into<Secret>) -> Self {
        self.key_store(KeyStore::bytes(pem).key_bytes(key.into()))
    }

    /// Sets the client's own certificate and its private key. They are read from `store`. If the
    /// store contains several private keys, the first one is used. Java's client calls this option
    /// `zookeeper.ssl.keyStore.location`.
    pub fn key_store(mut self, store: KeyStore) -> Self {
        self.client = Some(store);
        self.changed()
    }

    /// Expects `name`, a DNS name or an IP address, in the certificates of all servers, instead of
    /// their host names. The client also sends this name in the handshake (SNI). Use it if servers
    /// are reached by IP addresses or through a tunnel, or if they share one certificate.
    ///
    /// Without this option, the client sends the host name, unless that contains an underscore:
    /// Java refuses such a name in the handshake. If a proxy routes by a name with an underscore,
    /// set it here.
    ///
    /// If the name is not valid, connecting fails with
    /// [`InvalidName`](crate::TlsFault::InvalidName).
    ///
    /// ```no_run
    /// # async fn example(tls: znode::TlsOptions) -> Result<(), znode::Error> {
    /// let options = znode::ConnectOptions::new().tls(tls.server_name("zookeeper.example.org"));
    /// let client = options.connect("tls://10.0.0.1:2281,10.0.0.2:2281").await?;
    /// # Ok(())
    /// # }
    /// ```
    #[doc(alias = "sni")]
    pub fn server_name(mut self, name: impl Into<String>) -> Self {
        self.server_name = Some(name.into());
        self
    }

    /// Also accepts a certificate that contains the host name of the server only as its common
    /// name. Java's clients also accept such certificates. For example,
    /// `keytool -genkeypair -dname "cn=$(hostname -f)"` creates them.
    ///
    /// The common name is still ignored in these cases:
    ///
    /// - The client connects to an IP address.
    /// - The certificate contains a host name in subjectAltName.
    /// - An issuer of the certificate has name constraints, and the certificate was not itself
    ///   added to the trusted certificates.
    ///
    /// ```no_run
    /// # fn example() -> std::io::Result<()> {
    /// let tls = znode::TlsOptions::new()
    ///     .root_certificates(std::fs::read("zk1.cer")?)
    ///     .accept_common_name();
    /// let options = znode::ConnectOptions::new().tls(tls);
    /// # let _ = options;
    /// # Ok(())
    /// # }
    /// ```
    pub fn accept_common_name(mut self) -> Self {
        self.accepts_common_name = true;
        self.changed()
    }

    /// Accepts every server, whatever its certificate. An attacker on the network can then read and
    /// change all traffic. Use it only for experiments on your own machine.
    ///
    /// ```
    /// // For a server on this machine that has made its own certificate.
    /// let tls = znode::TlsOptions::new().dangerous_trust_any_server();
    /// let options = znode::ConnectOptions::new().tls(tls);
    /// # let _ = options;
    /// ```
    #[doc(alias = "insecure_skip_verify")]
    pub fn dangerous_trust_any_server(mut self) -> Self {
        self.trusts_any_server = true;
        self.changed()
    }

    /// Returns the loader of the stores. Reads them, unless this was done for an earlier connection
    /// with these options. This may block the thread.
    ///
    /// # Errors
    /// `InvalidOptions`, which names the store and the reason.
    pub(super) fn loader(&self) -> Result<Arc<Loader>, TlsError> {
        if let Some(loader) = self.loader.get() {
            return Ok(Arc::clone(loader));
        }
        let loader = Arc::new(Loader::new(self)?);
        Ok(Arc::clone(self.loader.get_or_init(|| loader)))
    }

    /// Returns whether the content of the stores can change.
    pub(super) fn can_change(&self) -> bool {
        let mut stores = self.roots.iter().chain(&self.client);
        self.trusts_system || stores.any(KeyStore::has_files)
    }

    /// Returns whether the client presents a certificate.
    pub(crate) fn has_certificate(&self) -> bool {
        match &self.custom_config {
            Some(config) => config.client_auth_cert_resolver.has_certs(),
            None => self.client.is_some(),
        }
    }

    /// Returns whether these options, or a copy of them, have read their stores.
    pub(super) fn is_loaded(&self) -> bool {
        self.loader.get().is_some()
    }

    /// Returns these options after a change, so that their stores are read again. Copies of
    /// unchanged options use what one of the copies has read.
    fn changed(self) -> Self {
        Self { loader: Arc::default(), ..self }
    }
}

impl fmt::Debug for TlsOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsOptions")
            .field("roots", &self.roots.len())
            .field("has_client_certificate", &self.client.is_some())
            .field("server_name", &self.server_name)
            .field("accepts_common_name", &self.accepts_common_name)
            .field("trusts_anyone", &self.trusts_any_server)
            .field("is_ready", &self.custom_config.is_some())
            .finish_non_exhaustive()
    }
}
