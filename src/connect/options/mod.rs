//! The options with which a client connects.

// The reference of `ConnectOptions` lists its methods in the order of these modules.
mod defaults;

pub(crate) mod service;

pub(crate) mod connect;

mod session;

mod session_file;

mod security;

mod servers;

mod requests;

pub(crate) mod background;
mod replace;

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use crate::client::session_ticket::SessionTicket;
use crate::connect::config::Origin;
use crate::hosts::HostProvider;
use crate::hosts::connect_string::HostPort;
use crate::io::net::lookups::UsedAddresses;
use crate::io::net::transport::Connector;
use crate::io::report::warnings::Warnings;
use crate::io::rt::runtime::Runtime;
use crate::io::session_file::SessionFile;
#[cfg(feature = "__tls")]
use crate::io::tls::TlsOptions;
use crate::sasl::SaslMechanism;
use crate::session::{History, Limits};
use crate::tap::WireTap;
use crate::types::default_acl::DefaultAcl;
use crate::types::purpose::Purpose;
use crate::types::secret::Secret;

/// The options with which a client connects. Nothing happens before [`connect`](Self::connect) is
/// called.
///
/// ```no_run
/// # async fn example() -> Result<(), znode::Error> {
/// let client = znode::ConnectOptions::new()
///     .auth("digest", "user:secret")
///     .default_acl(vec![znode::Acl::creator_all()])
///     .connect("zk1:2181,zk2:2181/billing")
///     .await?;
/// # Ok(())
/// # }
/// ```
///
/// This client prefers the server in its own zone, and logs slow requests:
///
/// ```
/// use std::time::Duration;
/// use znode::{ConnectOptions, HostPort};
///
/// let options = ConnectOptions::new()
///     .nearest_first([HostPort::new("zk-here", 2181)])
///     .slow_request(Duration::from_millis(100));
/// # let _ = options;
/// ```
#[derive(Debug, Clone)]
#[doc(alias("CuratorFrameworkFactory", "ZKClientConfig"))]
#[must_use = "options do nothing until `connect`"]
pub struct ConnectOptions {
    /// `None` here and in `leave_silent_server` means that the preset may choose.
    session_timeout: Option<Duration>,
    /// Whether the client takes part in an exploration of faults.
    pub(crate) is_explored: bool,
    leave_silent_server: Option<bool>,
    /// Whether the preset for services applies.
    is_service: bool,
    pub(crate) connect_timeout: Duration,
    /// Whether the client ends at the connect timeout. One that starts in the background does not.
    gives_up: bool,
    /// What the previous session of a supervisor has learned about the servers.
    pub(crate) history: History,
    pub(crate) used_addresses: UsedAddresses,
    /// `None` means TCP, or the link to a simulated server.
    connector: Option<Arc<dyn Connector>>,
    /// Whether the custom connector is known to present a client certificate.
    connector_has_certificate: bool,
    #[cfg(feature = "__tls")]
    tls: Option<TlsOptions>,
    read_only: bool,
    seed: Option<u64>,
    resume: Option<SessionTicket>,
    replaced: Option<SessionTicket>,
    /// Whether the application has named the replaced session. Otherwise a supervisor has.
    is_replaced_explicitly: bool,
    /// The session file that the application has named, until a client or supervisor acquires it.
    session_file_path: Option<PathBuf>,
    /// The session file of the client or supervisor that owns this copy of the options.
    session_file: Option<Arc<SessionFile>>,
    pub(crate) auth: Vec<(String, Secret)>,
    default_acl: DefaultAcl,
    /// Shared by the sessions of one supervisor; see `Shared::creates_open_nodes`.
    creates_open_nodes: Arc<OnceLock<bool>>,
    limits: Limits,
    hosts: Hosts,
    sasl: Option<Arc<dyn SaslMechanism>>,
    slow_request: Option<Duration>,
    tap: Option<Tap>,
    tick: Option<Duration>,
    fail_fast: bool,
    create_chroot: bool,
    reconnect_jitter: Duration,
    own_thread: bool,
    /// The runtime of another session of the same client or supervisor, which this one shares.
    pub(crate) runtime: Option<Runtime>,
    pub(crate) purpose: Purpose,
    pub(super) origin: Origin,
    warnings: Arc<Warnings>,
}

/// The wire tap that gets every frame of the session.
#[derive(Clone)]
struct Tap(Arc<dyn WireTap>);

/// How the client chooses the server to which it connects next.
#[derive(Clone)]
enum Hosts {
    Shuffled,
    NearestFirst(Vec<HostPort>),
    Provider(Arc<MakeProvider>),
}

type MakeProvider = dyn Fn(Vec<HostPort>, u64) -> Box<dyn HostProvider> + Send + Sync;

impl std::fmt::Debug for Tap {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Tap")
    }
}

impl std::fmt::Debug for Hosts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Shuffled => f.write_str("Shuffled"),
            Self::NearestFirst(near) => f.debug_tuple("NearestFirst").field(near).finish(),
            Self::Provider(_) => f.write_str("Provider"),
        }
    }
}
