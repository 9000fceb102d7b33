//! Creates the settings of TLS connections from the user's options, and creates them again when a
//! file has changed.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rustls::client::Resumption;
use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::CertificateDer;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, RootCertStore};
use tokio::runtime::Handle;

use super::key_store::{Content, KeyStore};
use super::options::TlsOptions;
use super::provider;
use super::settings::Settings;
use super::trust::Trust;
use super::verifier::{TrustAnyServer, Verifier};
use crate::error::tls::{TlsError, TlsFault};
use crate::io::rt::file_reads::read_files;
use crate::types::mutex::Mutex;

/// How long a connection waits while another one reads the files. After that, the disk probably
/// hangs, and the connection uses the current settings.
const READER_TIMEOUT: Duration = Duration::from_secs(1);

/// Provides the settings for each new TLS connection, and reads changed files before that.
pub(super) struct Loader {
    current: Mutex<Settings>,
    /// The stores of certificates and keys. `None` if they cannot change.
    files: Option<Arc<tokio::sync::Mutex<Stores>>>,
    /// How often a connection has begun to read the files.
    reads_begun: AtomicU64,
}

/// All stores of certificates and keys in the user's options, with the newest usable content of
/// each.
struct Stores {
    provider: Arc<CryptoProvider>,
    accepts_common_name: bool,
    trusts_any_server: bool,
    /// The issuers that the operating system trusts, if the user wants to trust them.
    system: Option<RootCertStore>,
    trusted: Vec<Loaded<Vec<CertificateDer<'static>>>>,
    identity: Option<Loaded<Arc<CertifiedKey>>>,
}

/// A store of certificates or keys, its content when it was last read, and the certificates or keys
/// from the newest content that could be used.
struct Loaded<T> {
    store: KeyStore,
    /// The content when the store was last read. `None` if a file could not be read.
    seen: Option<Content>,
    value: T,
}

/// The result of reading a store whose content has changed.
enum Change {
    Applied { location: String },
    Unusable { location: String, error: TlsError },
}

impl Loader {
    /// Reads all stores. This blocks the thread.
    ///
    /// # Errors
    /// `InvalidOptions`, which names the store and the reason.
    pub(super) fn new(options: &TlsOptions) -> Result<Self, TlsError> {
        if let Some(config) = &options.custom_config {
            let settings = Settings { config: Arc::clone(config), trust: None, identity: None };
            return Ok(Self::with_settings(settings, None));
        }

        let stores = Stores::read(options)?;
        let settings = stores.settings()?;
        Ok(Self::with_settings(settings, options.can_change().then_some(stores)))
    }

    fn with_settings(settings: Settings, files: Option<Stores>) -> Self {
        Self {
            current: Mutex::new(settings),
            files: files.map(|stores| Arc::new(tokio::sync::Mutex::new(stores))),
            reads_begun: AtomicU64::new(0),
        }
    }

    /// Returns the settings for a new connection. Before that, reads the files again if they have
    /// changed.
    pub(super) async fn settings(self: Arc<Self>) -> Settings {
        self.read_changed_files().await;
        self.current.lock().clone()
    }

    /// Makes the settings reflect the files as they were at this call, or later.
    ///
    /// Clients with cloned options share a loader. A read that is in progress may have passed a
    /// file before it changed, so it does not count. But one later read serves all waiting callers.
    async fn read_changed_files(self: &Arc<Self>) {
        let Some(files) = &self.files else { return };

        let reads_before = self.reads_begun.load(Ordering::SeqCst);
        let locked = tokio::time::timeout(READER_TIMEOUT, Arc::clone(files).lock_owned()).await;
        let Ok(mut stores) = locked else { return };

        // Another caller has read the files while this one waited for the lock.
        if self.reads_begun.load(Ordering::SeqCst) != reads_before {
            return;
        }
        self.reads_begun.fetch_add(1, Ordering::SeqCst);

        let loader = Arc::clone(self);
        match read_files(&Handle::current(), move || loader.refresh(&mut stores)).await {
            Ok(changes) => changes.iter().for_each(Change::log),
            Err(error) => tracing::warn!(
                %error,
                "cannot check whether certificates have changed; continuing with the previous ones"
            ),
        }
    }

    /// Reads the files again, and returns what has changed. This blocks the thread.
    fn refresh(&self, stores: &mut Stores) -> Vec<Change> {
        let mut changes = stores.refresh();
        if changes.iter().any(|change| matches!(change, Change::Applied { .. })) {
            match stores.settings() {
                Ok(settings) => *self.current.lock() = settings,
                Err(error) => {
                    changes.push(Change::Unusable { location: "options".to_owned(), error });
                }
            }
        }
        changes
    }
}

impl Stores {
    fn read(options: &TlsOptions) -> Result<Self, TlsError> {
        let provider = provider::choose().map_err(unusable)?;

        let mut trusted = Vec::new();
        for store in &options.roots {
            trusted.push(Loaded::new(store, KeyStore::trusted)?);
        }
        let identity = match &options.client {
            Some(store) => Some(Loaded::new(store, identity_parser(&provider))?),
            None => None,
        };
        let system = options.trusts_system.then(system_roots);

        Ok(Self {
            provider,
            accepts_common_name: options.accepts_common_name,
            trusts_any_server: options.trusts_any_server,
            system,
            trusted,
            identity,
        })
    }

    /// Reads all stores again, and returns what has changed. This blocks the thread.
    fn refresh(&mut self) -> Vec<Change> {
        let mut changes = Vec::new();
        for loaded in &mut self.trusted {
            changes.extend(loaded.refresh(KeyStore::trusted));
        }
        if let Some(loaded) = &mut self.identity {
            changes.extend(loaded.refresh(identity_parser(&self.provider)));
        }

        if let Some(known) = &mut self.system {
            let found = system_roots();
            // A failed read finds no certificates, and must not replace the previous ones.
            if !found.is_empty() && found.roots != known.roots {
                *known = found;
                let location = "the operating system's certificates".to_owned();
                changes.push(Change::Applied { location });
            }
        }
        changes
    }

    fn settings(&self) -> Result<Settings, TlsError> {
        let algorithms = self.provider.signature_verification_algorithms;
        let trust =
            if self.trusts_any_server { None } else { Some(Arc::new(self.trust(algorithms)?)) };
        let verifier: Arc<dyn ServerCertVerifier> = match &trust {
            Some(trust) => Arc::new(Verifier::new(Arc::clone(trust), true)),
            None => Arc::new(TrustAnyServer(algorithms)),
        };

        let builder = ClientConfig::builder_with_provider(Arc::clone(&self.provider))
            .with_safe_default_protocol_versions()
            .map_err(unusable)?
            .dangerous()
            .with_custom_certificate_verifier(verifier);
        let mut config = match &self.identity {
            None => builder.with_no_client_auth(),
            Some(loaded) => {
                let identity = SingleCertAndKey::from(Arc::clone(&loaded.value));
                builder.with_client_cert_resolver(Arc::new(identity))
            }
        };

        // A server that resumes a session shows no certificate, though it may have expired.
        config.resumption = Resumption::disabled();

        let identity = self.identity.as_ref().map(|loaded| Arc::clone(&loaded.value));
        Ok(Settings { config: Arc::new(config), trust, identity })
    }

    fn trust(&self, algorithms: WebPkiSupportedAlgorithms) -> Result<Trust, TlsError> {
        let system = self.system.clone().unwrap_or_else(RootCertStore::empty);
        let configured = self.trusted.iter().flat_map(|loaded| &loaded.value).cloned().collect();
        Trust::new(system, configured, self.accepts_common_name, algorithms).map_err(unusable)
    }
}

/// Reads the certificates that the operating system trusts. This blocks the thread.
#[cfg(any(feature = "tls-system-roots", feature = "tls-installed-provider"))]
fn system_roots() -> RootCertStore {
    let found = rustls_native_certs::load_native_certs();
    for error in found.errors {
        tracing::warn!(
            %error,
            "cannot read a trusted certificate of the operating system; continuing without it"
        );
    }
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(found.certs);
    roots
}

#[cfg(not(any(feature = "tls-system-roots", feature = "tls-installed-provider")))]
fn system_roots() -> RootCertStore {
    RootCertStore::empty()
}

/// Returns the error for options that the TLS library refuses.
fn unusable(error: impl std::error::Error + Send + Sync + 'static) -> TlsError {
    TlsError::new(TlsFault::InvalidOptions).with_explanation(error.to_string()).caused_by(error)
}

/// Returns the function that reads the client's own certificate and key from the content of a
/// store.
fn identity_parser(
    provider: &CryptoProvider,
) -> impl Fn(&KeyStore, &Content) -> Result<Arc<CertifiedKey>, TlsError> {
    move |store, content| store.identity(content, provider).map(Arc::new)
}

impl<T> Loaded<T> {
    fn new(
        store: &KeyStore,
        parse: impl Fn(&KeyStore, &Content) -> Result<T, TlsError>,
    ) -> Result<Self, TlsError> {
        let content = store.read()?;
        let value = parse(store, &content)?;
        Ok(Self { store: store.clone(), seen: Some(content), value })
    }

    /// Reads the store again. Returns `None` if its content has not changed since the last call, so
    /// content that cannot be used is reported once.
    fn refresh(
        &mut self,
        parse: impl Fn(&KeyStore, &Content) -> Result<T, TlsError>,
    ) -> Option<Change> {
        let read = self.store.read();
        let content = read.as_ref().ok().cloned();
        if content == self.seen {
            return None;
        }
        self.seen = content;

        let location = self.store.location();
        match read.and_then(|content| parse(&self.store, &content)) {
            Ok(value) => {
                self.value = value;
                Some(Change::Applied { location })
            }
            Err(error) => Some(Change::Unusable { location, error }),
        }
    }
}

impl Change {
    fn log(&self) {
        match self {
            Self::Applied { location } => tracing::info!(
                file = %location,
                "new connections use the changed certificates"
            ),
            Self::Unusable { location, error } => tracing::warn!(
                file = %location,
                %error,
                "cannot use changed certificates; continuing with the previous ones"
            ),
        }
    }
}

#[cfg(all(test, not(feature = "tls-installed-provider")))]
mod tests {
    use super::*;

    /// Each connection replaces the verifier, but its safety must not depend on that.
    #[test]
    fn shared_configuration_trusts_any_server_only_on_request() {
        // rustls shows the verifier of a configuration only in its `Debug` output.
        let trusts_any_server = |options: TlsOptions| {
            let loader = Loader::new(&options).unwrap();
            format!("{:?}", loader.current.lock().config).contains("TrustAnyServer")
        };
        assert!(!trusts_any_server(TlsOptions::new()));
        assert!(trusts_any_server(TlsOptions::new().dangerous_trust_any_server()));
    }
}
