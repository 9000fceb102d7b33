//! The settings of the server core, and its built-in limits.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::rules::Rules;
use crate::core::admin::Whitelist;

/// The default maximum number of waiting requests: `globalOutstandingLimit`. When it is reached,
/// the server stops reading from connections that have a waiting request. Without this limit,
/// clients could fill the memory with waiting requests.
pub(crate) const OUTSTANDING_MAX: usize = 1000;

/// The default maximum size of all waiting large requests together, in bytes.
pub(crate) const LARGE_REQUEST_BYTES_MAX: usize = 100 * 1024 * 1024;

/// The default maximum number of connections. Each connection uses memory before its client has
/// authenticated. This number of idle connections uses less than 64 MiB.
pub(crate) const CONNECTIONS_MAX: usize = 32_768;

/// The time that a client has to open a session before its connection is closed:
/// `sessionlessCnxnTimeout`. Clients that send nothing must not occupy connections.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// The settings with which a server starts.
#[derive(Debug, Clone)]
pub(crate) struct Settings {
    /// The settings that a test or a `zoo.cfg` can change.
    pub(crate) rules: Rules,
    /// The number of this server in its ensemble. The maximum is 254, since 255 marks nodes with a
    /// time to live.
    pub(crate) server_id: u8,
    /// Whether transactions are written to a disk.
    pub(crate) durable: bool,
    /// The wall clock time at `Moment::START`, in milliseconds since 1970. It changes when the
    /// system's clock has been set.
    pub(crate) origin_ms: u64,
    /// Whether client certificates provide identities for access control lists.
    pub(crate) x509: bool,
    /// The seed for SASL nonces, which must not be predictable.
    pub(crate) nonce_seed: [u64; 2],
    /// The four-letter words that the server answers: `4lw.commands.whitelist`.
    pub(crate) words: Whitelist,
    /// The client port; zero if it is not known yet.
    pub(crate) client_port: u16,
    /// The host to which clients without TLS are restricted: `clientPortAddress`. `None` if there
    /// is no restriction, so that the server's `server.N` line determines the host.
    pub(crate) client_host: Option<String>,
    /// The client port for TLS, if there is one.
    pub(crate) secure_client_port: Option<u16>,
    /// The directories of snapshots and logs; `None` if the server has no files.
    pub(crate) dirs: Option<(PathBuf, PathBuf)>,
    /// The seed for the hashes of paths.
    pub(crate) hash_seed: u64,
    /// Whether an ensemble with a single member runs as a standalone server: `standaloneEnabled`.
    /// If so, a reconfiguration must leave at least two voters.
    pub(crate) standalone_enabled: bool,
}

impl Settings {
    /// Returns the directories of snapshots and logs as text, for reports to operators. Both are
    /// empty if the server has no files.
    pub(crate) fn version_dirs(&self) -> (String, String) {
        let version = |dir: &Path| dir.join("version-2").display().to_string();
        let dirs = self.dirs.as_ref().map(|(data, log)| (version(data), version(log)));
        dirs.unwrap_or_default()
    }

    /// Sets the ports on which the server listens for clients without TLS and for clients with TLS.
    pub(crate) fn set_ports(&mut self, plain: Option<SocketAddr>, secure: Option<SocketAddr>) {
        self.client_port = plain.map_or(0, |address| address.port());
        self.secure_client_port = secure.map(|address| address.port());
    }
}

#[cfg(any(test, feature = "counting", feature = "fuzzing"))]
impl Settings {
    /// Returns the settings of [`fixed`](Self::fixed), with rules that `change` has changed.
    #[cfg(any(test, feature = "fuzzing"))]
    pub(crate) fn with_rules(change: impl FnOnce(&mut Rules)) -> Self {
        let mut settings = Self::fixed();
        change(&mut settings.rules);
        settings
    }

    /// Returns settings with fixed seeds and times, so that every run is identical.
    pub(crate) fn fixed() -> Self {
        use std::sync::LazyLock;

        use crate::core::auth::digest::digest;

        // The hash is computed only once, because fuzz targets create very many servers.
        static SUPER_DIGEST: LazyLock<String> = LazyLock::new(|| digest("super:secret"));

        let super_digest = Some(SUPER_DIGEST.as_str().into());
        Self {
            rules: Rules { super_digest, reconfig_enabled: false, ..Rules::new() },
            server_id: 1,
            durable: true,
            origin_ms: 1_700_000_000_000,
            x509: false,
            nonce_seed: [12, 13],
            words: Whitelist::parse("*"),
            client_port: 2181,
            client_host: None,
            secure_client_port: None,
            dirs: None,
            hash_seed: 11,
            standalone_enabled: true,
        }
    }
}
