//! The settings that a test or a `zoo.cfg` can change.

use std::sync::Arc;
use std::time::Duration;

use znode::__private::proto::FRAME_LEN_MAX;
use znode::Secret;

use super::server_version::ServerVersion;
use super::settings::{CONNECTIONS_MAX, LARGE_REQUEST_BYTES_MAX, OUTSTANDING_MAX};
use crate::core::auth::AuthScheme;
use crate::core::auth::digest_algorithm::DigestAlgorithm;
use crate::core::auth::sasl::Logins;
use crate::core::pipeline::connection_throttle::ConnectionThrottleSettings;
use crate::core::pipeline::throttle::ThrottleSettings;

/// The default number of applied transactions that a server keeps for learners. A lower number
/// cannot be configured, as in Apache ZooKeeper.
pub(crate) const COMMITTED_LOG_COUNT: usize = 500;

/// Apache's default of `multiRead.maxOps`.
const MULTI_READ_OPS_MAX: u64 = 1000;
/// Apache's default of `multiRead.maxResponseBytes`.
const MULTI_READ_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// The configurable settings of a server.
#[derive(Debug, Clone)]
pub(crate) struct Rules {
    /// The length of a tick (`tickTime`). Sessions expire at multiples of it.
    pub(crate) tick: Duration,
    /// The minimum session timeout.
    pub(crate) session_timeout_min: Duration,
    /// The maximum session timeout.
    pub(crate) session_timeout_max: Duration,
    /// Whether nodes may have a time to live: `extendedTypesEnabled`.
    pub(crate) extended_types: bool,
    /// The identity of the superuser, as `user:hash`.
    pub(crate) super_digest: Option<Secret>,
    /// Whether clients can authenticate with the scheme `digest`:
    /// `DigestAuthenticationProvider.enabled`.
    pub(crate) has_digest_scheme: bool,
    /// The hash function of the scheme `digest`: `DigestAuthenticationProvider.digestAlg`.
    pub(crate) digest_algorithm: DigestAlgorithm,
    /// The interval at which the reaper looks for containers to delete:
    /// `znode.container.checkIntervalMs`.
    pub(crate) container_check_interval: Duration,
    /// The maximum number of nodes that the reaper deletes per minute:
    /// `znode.container.maxPerMinute`.
    pub(crate) containers_per_minute_max: u32,
    /// The time after which a container that never had a child is deleted, or `None` if it is kept:
    /// `znode.container.maxNeverUsedIntervalMs`.
    pub(crate) container_never_used_max: Option<Duration>,
    /// Whether hard limits of quotas are enforced: `enforceQuota`.
    pub(crate) enforce_quota: bool,
    /// Whether access control lists are ignored: `skipACL`.
    pub(crate) skip_acl: bool,
    /// Authentication schemes in addition to `digest` and `ip`.
    pub(crate) schemes: Vec<Arc<dyn AuthScheme>>,
    /// The certificate subject of the superuser: `X509AuthenticationProvider.superUser`.
    pub(crate) x509_super_user: Option<String>,
    /// The settings for SASL authentication.
    pub(crate) logins: Logins,
    /// The maximum number of connections: `maxCnxns`.
    pub(crate) connections_max: usize,
    /// The maximum number of requests that wait for the disk: `globalOutstandingLimit`.
    pub(crate) outstanding_max: usize,
    /// The size in bytes above which a request counts as large; `None` if no request does:
    /// `largeRequestThreshold`.
    pub(crate) large_request_threshold: Option<usize>,
    /// The maximum total size of waiting large requests, in bytes: `largeRequestMaxBytes`.
    pub(crate) large_request_bytes_max: usize,
    /// The maximum number of connections from one IP address; `None` means no limit:
    /// `maxClientCnxns`.
    pub(crate) connections_per_address_max: Option<usize>,
    /// The text of the `zoo.cfg` from which the server was created.
    pub(crate) initial_config: String,
    /// The settings in the `zoo.cfg` that Apache's server would turn into Java system properties.
    pub(crate) system_properties: Vec<(String, String)>,
    /// Whether the members of the ensemble can be changed: `reconfigEnabled`.
    pub(crate) reconfig_enabled: bool,
    /// Whether the server keeps a digest of its tree: `zookeeper.digest.enabled`.
    pub(crate) digest: bool,
    /// The settings of the connection throttle.
    pub(crate) connection_throttle: ConnectionThrottleSettings,
    /// The settings of the request throttle.
    pub(crate) throttle: ThrottleSettings,
    /// The maximum length of a frame from a client: `jute.maxbuffer`. The limits for the packets
    /// between servers follow from it.
    pub(crate) frame_len_max: usize,
    /// The limits of one `multiRead`.
    pub(crate) multi_read: MultiReadLimits,
    /// The configured number of applied transactions that the server keeps in memory for learners
    /// that reconnect: `commitLogCount`.
    pub(crate) committed_log_count: usize,
    /// The ZooKeeper version whose behaviour the server imitates.
    pub(crate) server_version: ServerVersion,
    /// Whether a test has asked for the less convenient behaviour of Apache's server.
    pub(crate) like_apache: bool,
}

/// The limits of one `multiRead`, as they were set. A limit that is 0, or is not set, has no effect.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct MultiReadLimits {
    /// The maximum number of reads: `multiRead.maxOps`.
    pub(crate) ops: Option<u64>,
    /// The maximum size of the data and the names in the results: `multiRead.maxResponseBytes`.
    pub(crate) bytes: Option<u64>,
}

impl Rules {
    /// Returns the default settings. [`InstanceSpec::new`](crate::InstanceSpec::new) documents
    /// them.
    pub(crate) fn new() -> Self {
        Self {
            tick: Duration::from_millis(100),
            session_timeout_min: Duration::from_millis(200),
            session_timeout_max: Duration::from_secs(60),
            extended_types: true,
            super_digest: None,
            has_digest_scheme: true,
            digest_algorithm: DigestAlgorithm::default(),
            container_check_interval: Duration::from_secs(60),
            containers_per_minute_max: 10_000,
            container_never_used_max: None,
            enforce_quota: false,
            skip_acl: false,
            schemes: Vec::new(),
            logins: Logins::default(),
            x509_super_user: None,
            initial_config: String::new(),
            system_properties: Vec::new(),
            connections_max: CONNECTIONS_MAX,
            outstanding_max: OUTSTANDING_MAX,
            large_request_threshold: None,
            large_request_bytes_max: LARGE_REQUEST_BYTES_MAX,
            connections_per_address_max: None,
            reconfig_enabled: false,
            digest: true,
            connection_throttle: ConnectionThrottleSettings::default(),
            throttle: ThrottleSettings::default(),
            frame_len_max: FRAME_LEN_MAX,
            multi_read: MultiReadLimits::default(),
            committed_log_count: COMMITTED_LOG_COUNT,
            server_version: ServerVersion::default(),
            like_apache: false,
        }
    }

    /// Replaces the defaults for tests by the values of Apache's sample `zoo.cfg`, once.
    pub(crate) fn imitate_apache(&mut self) {
        const TICK: Duration = Duration::from_secs(2);

        if std::mem::replace(&mut self.like_apache, true) {
            return;
        }
        let defaults = Self::new();
        if self.tick == defaults.tick {
            self.tick = TICK;
        }
        if self.session_timeout_min == defaults.session_timeout_min {
            self.session_timeout_min = self.session_timeout_max.min(self.tick.saturating_mul(2));
        }
        if self.session_timeout_max == defaults.session_timeout_max {
            self.session_timeout_max = self.session_timeout_min.max(20 * TICK);
        }
        self.connections_per_address_max.get_or_insert(60);
        self.multi_read.imitate_apache();
    }

    /// Returns the number of applied transactions that the server keeps in memory for learners that
    /// reconnect. A configured number below the default has no effect, as in Apache ZooKeeper.
    pub(crate) fn committed_log_count_max(&self) -> usize {
        self.committed_log_count.max(COMMITTED_LOG_COUNT)
    }
}

impl MultiReadLimits {
    /// Gives Apache's default to each limit that is not set.
    pub(crate) fn imitate_apache(&mut self) {
        self.ops.get_or_insert(MULTI_READ_OPS_MAX);
        self.bytes.get_or_insert(MULTI_READ_BYTES_MAX);
    }

    /// Returns the maximum number of reads, if there is one.
    pub(crate) fn ops_max(self) -> Option<u64> {
        self.ops.filter(|max| *max > 0)
    }

    /// Returns the maximum size of the data and the names in the results, if there is one.
    pub(crate) fn bytes_max(self) -> Option<u64> {
        self.bytes.filter(|max| *max > 0)
    }
}
