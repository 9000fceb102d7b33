//! The TLS keys for client ports and for connections between servers.
#![cfg_attr(not(feature = "__tls"), expect(dead_code, reason = "checked all the same"))]

use std::path::PathBuf;

use znode::Secret;

/// The values of the TLS keys for one kind of port.
#[derive(Debug, Clone, Default)]
pub(super) struct TlsKeys {
    pub(super) keys: StoreKeys,
    pub(super) trusted: StoreKeys,
    pub(super) client_auth: Option<String>,
    pub(super) protocol: Option<String>,
    pub(super) protocols: Vec<String>,
    pub(super) suites: Vec<String>,
    /// Whether new connections use files that have changed: `client.certReload` and
    /// `sslQuorumReloadCertFiles`.
    pub(super) reloads: bool,
}

/// The values of `ssl.keyStore.*` or `ssl.trustStore.*`.
#[derive(Debug, Clone, Default)]
pub(super) struct StoreKeys {
    pub(super) location: Option<PathBuf>,
    pub(super) password: Secret,
    pub(super) password_path: Option<PathBuf>,
    pub(super) kind: Option<String>,
}

/// The supported formats of key stores and trust stores.
pub(super) const STORE_KINDS: &[&str] = &["PEM", "PKCS12", "JKS"];

/// The names of the keys for one kind of port.
#[derive(Debug)]
pub(super) struct Names {
    prefix: &'static str,
    keys: &'static str,
    trusted: &'static str,
}

/// The names of the keys for client ports.
pub(super) const CLIENTS: Names =
    Names { prefix: "ssl", keys: "ssl.keyStore", trusted: "ssl.trustStore" };

/// The names of the keys for connections between servers.
pub(super) const PEERS: Names =
    Names { prefix: "ssl.quorum", keys: "ssl.quorum.keyStore", trusted: "ssl.quorum.trustStore" };

#[cfg(feature = "__tls")]
impl TlsKeys {
    /// Returns the TLS settings, or `None` if no key store is configured.
    ///
    /// # Errors
    /// The key with an invalid value, and what is allowed.
    pub(super) fn server_tls(
        &self,
        names: &Names,
    ) -> Result<Option<crate::io::tls::ServerTls>, String> {
        use crate::io::tls::{ClientAuth, ServerTls};

        let Some(keys) = self.keys.store(names.keys)? else { return Ok(None) };
        let mut tls = ServerTls::of(keys);
        tls.trusted = self.trusted.store(names.trusted)?;
        tls.client_auth = match self.client_auth.as_deref() {
            Some("none") => ClientAuth::None,
            Some("want") => ClientAuth::Want,
            _ => ClientAuth::Need,
        };
        tls.versions = self.versions(names)?;
        tls.suites = self.checked_suites(names)?;
        tls.reloads = self.reloads;
        Ok(Some(tls))
    }

    fn versions(
        &self,
        names: &Names,
    ) -> Result<Vec<&'static rustls::SupportedProtocolVersion>, String> {
        use crate::io::tls::TLS_VERSIONS;

        let protocols: Vec<&str> = match self.protocol.as_deref() {
            _ if !self.protocols.is_empty() => self.protocols.iter().map(String::as_str).collect(),
            Some(v12) if v12.eq_ignore_ascii_case("TLSv1.2") => vec!["TLSv1.2"],
            _ => vec!["TLSv1.2", "TLSv1.3"],
        };
        let version = |name: &&str| {
            let version = TLS_VERSIONS.iter().find(|(known, _)| known.eq_ignore_ascii_case(name));
            let version = version.map(|(_, version)| *version);
            version.ok_or_else(|| {
                format!(
                    "{}.enabledProtocols={name}: must be TLSv1.2 or TLSv1.3, or both separated by \
                     a comma",
                    names.prefix
                )
            })
        };
        protocols.iter().map(version).collect()
    }

    fn checked_suites(&self, names: &Names) -> Result<Vec<String>, String> {
        let known = crate::io::tls::cipher_suites().map_err(|error| error.to_string())?;
        match self.suites.iter().find(|suite| !known.contains(suite)) {
            Some(suite) => Err(format!(
                "{}.ciphersuites={suite}: must be among {}",
                names.prefix,
                known.join(", ")
            )),
            None => Ok(self.suites.clone()),
        }
    }
}

#[cfg(feature = "__tls")]
impl StoreKeys {
    fn store(&self, name: &'static str) -> Result<Option<crate::io::tls::Store>, String> {
        use crate::io::tls::{Source, Store, StoreKind};

        let Some(location) = &self.location else { return Ok(None) };
        let password = match &self.password_path {
            Some(path) => Source::File(path.clone()),
            None => Source::Memory(self.password.clone()),
        };
        let kind = self.kind.as_deref().and_then(StoreKind::parse);
        let store = Store::file(name, location.clone(), kind, password)?;
        // The server reads the password with the store. Here, an error still has a line number.
        store.read_password().map_err(|error| error.to_string())?;
        Ok(Some(store))
    }
}
