//! The settings of TLS connections, as the loader creates them from the user's options.

use std::sync::Arc;

use rustls::ClientConfig;
use rustls::sign::CertifiedKey;

use super::trust::Trust;
use super::verifier::{Explanation, Verifier};

/// The settings of TLS connections: a rustls configuration, and the trusted certificates.
#[derive(Clone)]
pub(super) struct Settings {
    pub(super) config: Arc<ClientConfig>,
    /// The trusted certificates. `None` if the configuration verifies certificates by itself.
    pub(super) trust: Option<Arc<Trust>>,
    /// The client's own certificate, for messages. `None` if the client has none, or if it is only
    /// in the configuration.
    pub(super) identity: Option<Arc<CertifiedKey>>,
}

impl Settings {
    /// Returns the configuration for one connection, and the place where its verifier stores an
    /// explanation if it refuses the server. Without `sends_name`, the handshake has no server name
    /// indication (SNI).
    pub(super) fn for_connection(&self, sends_name: bool) -> (Arc<ClientConfig>, Explanation) {
        let mut config = ClientConfig::clone(&self.config);
        config.enable_sni &= sends_name;
        let Some(trust) = &self.trust else {
            return (Arc::new(config), Explanation::default());
        };

        // Each connection has its own verifier, so that it gets its own explanation.
        let verifier = Verifier::new(Arc::clone(trust), true);
        let explanation = Arc::clone(&verifier.explanation);
        config.dangerous().set_certificate_verifier(Arc::new(verifier));
        (Arc::new(config), explanation)
    }
}
