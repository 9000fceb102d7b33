//! Connects a client: starts the task of a session, and waits until a server has confirmed the
//! session.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;

use super::{ConnectOptions, Hosts};
use crate::client::Client;
use crate::client::internals::ClientInternals;
use crate::client::reply::Reply;
use crate::client::session_ticket::SessionTicket;
use crate::connect::hooks::HOOKS;
use crate::error::Error;
use crate::error::tls::TlsError;
use crate::framework::Parents;
use crate::hosts::connect_string::{ConnectString, HostPort, Scheme, parse_connect_string};
use crate::hosts::{HostProvider, NearestFirst, ShuffledRing};
use crate::io::net::tcp::TcpConnector;
use crate::io::net::transport::Connector;
use crate::io::reconnect_jitter::ReconnectJitter;
use crate::io::rt::budget::yield_on_error;
use crate::io::rt::runtime::Runtime;
use crate::io::rt::task::SIMULATED_DOMAIN;
use crate::io::send_task::SendTask;
use crate::io::shared::Shared;
#[cfg(feature = "__tls")]
use crate::io::tls::TlsConnector;
use crate::ops::identities::Identities;
use crate::proto::SessionId;
use crate::session::{Config, Ending, Pacer, Sasl};
use crate::tap::FrameDecoder;
use crate::types::chroot::Chroot;

impl ConnectOptions {
    /// Connects to an ensemble, and returns the client once a server has confirmed its session.
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), znode::Error> {
    /// let options = znode::ConnectOptions::new().read_only(true);
    /// let client = options.connect("zk1:2181,zk2:2181/billing").await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// If the connect string has a chroot that does not exist, it is created only with the
    /// [`create_chroot`](Self::create_chroot) option.
    ///
    /// # Errors
    /// - `InvalidConnectString`, before anything is sent;
    /// - `InvalidConfig` if [`ConnectConfig::options`](crate::ConnectConfig::options) could not
    ///   read a file with a secret, or the session file is refused, before anything is sent;
    /// - `Tls(NotConfigured)`, or another error of the TLS options, before anything is sent;
    /// - `ConnectTimeout` if no server has confirmed the session in time. If the newest attempt has
    ///   failed because of TLS, the error is `Tls` instead. For each server, the message says why
    ///   the newest attempt to connect to this server has failed; [`Error::attempts`] returns the
    ///   same. [`source`](std::error::Error::source) returns only the reason of the newest attempt;
    /// - with the [`fail_fast`](Self::fail_fast) option: `Unreachable` or `Tls` if no server can be
    ///   used;
    /// - with the [`create_chroot`](Self::create_chroot) option: `InvalidAcl` if the client has a
    ///   login and no default ACL, before anything is sent; the errors of [`Client::ensure_path`]
    ///   if the chroot cannot be created;
    /// - with the [`resume`](Self::resume) option: `SessionExpired` if the session does not exist
    ///   any more;
    /// - `AuthFailed` if a server refuses an identity;
    /// - `Unreachable` if the client needs its [own thread](Self::own_thread), and the operating
    ///   system refuses to start it.
    ///
    /// # Cancel safety
    /// If the future is dropped after a session was opened, this session is closed.
    ///
    /// # Panics
    /// In a tokio runtime without time or IO, unless the client has its own thread.
    pub async fn connect(mut self, connect_string: &str) -> Result<Client, Error> {
        let ensemble = yield_on_error(self.adopt_connect_string(connect_string)).await?;
        self.connect_to(&ensemble).await
    }

    /// Parses the application's connect string, and completes the options for it.
    pub(crate) fn adopt_connect_string(&mut self, text: &str) -> Result<ConnectString, Error> {
        let parsed = parse_connect_string(text, self.default_scheme());
        let ensemble = parsed.map_err(Error::invalid_connect_string)?;
        self.demand_default_acl(&ensemble)?;
        Ok(ensemble)
    }

    /// Does what [`connect`](Self::connect) does, with a connect string that was parsed before.
    /// Afterwards, these options have the simulated link and the session file for later sessions.
    pub(crate) async fn connect_to(&mut self, ensemble: &ConnectString) -> Result<Client, Error> {
        self.link_if_simulated(ensemble);
        yield_on_error(self.acquire_session_file()).await?;

        let connected = async {
            let client = self.begin(ensemble).await?;
            self.complete(ensemble, &client).await?;
            Ok(client)
        }
        .await;

        match &connected {
            Ok(client) => self.store_ticket(client),
            Err(_) => self.release_session_file(),
        }
        yield_on_error(connected).await
    }

    /// Takes the first step of [`connect`](Self::connect): returns a client that begins to connect.
    pub(crate) async fn begin(&self, ensemble: &ConnectString) -> Result<Client, Error> {
        self.origin.check()?;
        let runtime = self.choose_runtime()?;
        let connector = self.secured_connector(&runtime).await.map_err(Error::tls)?;
        check_schemes(ensemble, &*connector)?;
        Ok(self.start(ensemble, connector, &runtime))
    }

    /// Takes all other steps of [`connect`](Self::connect), with the client of
    /// [`begin`](Self::begin).
    pub(crate) async fn complete(
        &self,
        ensemble: &ConnectString,
        client: &Client,
    ) -> Result<(), Error> {
        self.authenticate(client).await.map_err(|error| self.origin.explain(error, client))?;
        self.prepare(ensemble, client).await
    }

    /// Closes the replaced sessions and prepares the chroot, once `client` is authenticated.
    pub(crate) async fn prepare(
        &self,
        ensemble: &ConnectString,
        client: &Client,
    ) -> Result<(), Error> {
        self.close_predecessor(ensemble, client).await;
        self.close_replaced(ensemble, client).await;
        if !ensemble.chroot().is_root() {
            self.prepare_chroot(client).await?;
        }
        Ok(())
    }

    /// Opens a new session, or resumes one, and adds the identities of the options.
    pub(super) async fn open(&self, ensemble: &ConnectString) -> Result<Client, Error> {
        let client = self.begin(ensemble).await?;
        self.authenticate(&client).await?;
        Ok(client)
    }

    /// Waits until a server has confirmed the session and accepted the identities of the options.
    async fn authenticate(&self, client: &Client) -> Result<(), Error> {
        let identities = self.add_identities(client);
        client.established().await?;
        for identity in identities {
            identity.await?;
        }
        Ok(())
    }

    pub(super) fn add_identities(&self, client: &Client) -> Vec<Reply<()>> {
        self.auth.iter().map(|(scheme, auth)| client.add_auth(scheme, auth)).collect()
    }

    /// Creates the chroot of the client, if the options allow it. Otherwise logs a warning if the
    /// chroot does not exist. If the log level hides warnings, no request is sent for that.
    async fn prepare_chroot(&self, client: &Client) -> Result<(), Error> {
        let chroot = client.chroot().clone();
        if self.create_chroot {
            let root = client.without_chroot();
            return root.ensure_path(chroot.as_str(), Parents::Persistent).await;
        }

        if tracing::enabled!(tracing::Level::WARN) {
            let lookup = client.without_deadline().exists("/");
            let session_id = client.session_id();
            // In a task, so that `connect` does not wait for a warning.
            client.runtime().spawn(async move {
                if matches!(lookup.await, Ok(None)) {
                    tracing::warn!(
                        %session_id,
                        %chroot,
                        "the chroot of the connect string does not exist, so no node can be \
                         created; if its name is right, create the chroot as a persistent node, \
                         or set ConnectOptions::create_chroot"
                    );
                }
            });
        }
        Ok(())
    }

    /// Returns the runtime for a session with these options, and starts its thread if it needs one.
    pub(super) fn choose_runtime(&self) -> Result<Runtime, Error> {
        match &self.runtime {
            Some(shared) => Ok(shared.clone()),
            None => Runtime::new(self.own_thread).map_err(|error| Error::no_thread(&error)),
        }
    }

    /// Lets the simulation of this thread connect the client, if `ensemble` names its servers. All
    /// sessions with these options then share one simulated link.
    pub(super) fn link_if_simulated(&mut self, ensemble: &ConnectString) {
        let Some(hooks) = HOOKS.get() else { return };
        let simulated_host =
            ensemble.hosts().iter().find(|host| host.host().ends_with(SIMULATED_DOMAIN));
        let Some(host) = simulated_host else { return };

        // A real file would carry a ticket from one run into another, whose sessions have the same
        // ids.
        self.session_file_path = None;
        if self.connector.is_none() {
            // Another thread would not follow the virtual time.
            *self = (hooks.link)(self.clone().own_thread(false), host);
        }
    }

    pub(super) fn plain_connector(&self) -> Arc<dyn Connector> {
        self.connector.clone().unwrap_or_else(|| Arc::new(TcpConnector))
    }

    /// Returns the connector of the options, with TLS if that is configured.
    #[cfg_attr(not(feature = "__tls"), expect(unused_variables, reason = "only TLS reads files"))]
    async fn secured_connector(&self, runtime: &Runtime) -> Result<Arc<dyn Connector>, TlsError> {
        let connector = self.plain_connector();
        #[cfg(feature = "__tls")]
        if let Some(options) = &self.tls {
            let secured = TlsConnector::load(options.clone(), runtime).await?;
            return Ok(Arc::new(secured.over(connector)));
        }
        Ok(connector)
    }

    /// Starts the task of a session, and returns its first handle.
    pub(super) fn start(
        &self,
        ensemble: &ConnectString,
        connector: Arc<dyn Connector>,
        runtime: &Runtime,
    ) -> Client {
        // The session takes its clock and its timer from its own runtime.
        let _entered = runtime.enter();

        // Each component that draws random numbers gets its own variation of this seed.
        let seed = self.seed.unwrap_or_else(|| RandomState::new().hash_one(()));
        let resumed_id = self.resume.as_ref().map_or(SessionId::NONE, SessionTicket::session_id);
        let is_secure = ensemble.has_tls();
        let scheme = if is_secure { Scheme::Tls } else { Scheme::Tcp };
        let session_timeout = self.requested_timeout();

        let mut shared = Shared::new(connector, scheme, resumed_id, session_timeout, !seed);
        shared.default_scheme = self.default_scheme();
        shared.contender_name = self.contender_name();
        shared.slow_request = self.slow_request;
        shared.request_len_max = self.limits.request_len_max;
        shared.requests_max = self.limits.in_flight_max.saturating_add(self.limits.waiting_max);
        shared.tick = self.tick;
        shared.fail_fast = self.fail_fast;
        shared.purpose = self.purpose;
        shared.warnings = Arc::clone(&self.warnings);
        shared.creates_open_nodes = Arc::clone(&self.creates_open_nodes);
        // A certificate or a login adds an identity whose name only the server knows.
        if (is_secure && self.may_have_certificate()) || self.sasl.is_some() {
            shared.locals.get::<Identities>().add_unnamed();
        }
        if self.has_login(ensemble) {
            shared.locals.get::<Identities>().add_login();
        }
        let shared = Arc::new(shared);

        let config = Config {
            hosts: self.hosts.provider(ensemble.hosts().to_vec(), seed),
            session_timeout,
            connect_timeout: if self.gives_up { self.connect_timeout } else { Duration::MAX },
            read_only: self.read_only,
            resume: self.resume.as_ref().map(SessionTicket::resume),
            limits: self.limits,
            sasl: self.sasl.clone().map(|mechanism| Sasl::new(mechanism, seed.rotate_left(32))),
            tick: self.tick,
            haste: self.haste(is_secure),
        };
        let tap = self.tap.as_ref().map(|tap| FrameDecoder::new(Arc::clone(&tap.0)));
        let jitter = ReconnectJitter::new(self.reconnect_jitter, seed.rotate_left(16));
        let pacer = Pacer::new(self.history.clone(), self.connect_timeout, seed.rotate_left(48));
        let used_addresses = self.used_addresses.clone();
        let mut task =
            SendTask::new(config, pacer, used_addresses, Arc::clone(&shared), tap, jitter);

        // With TLS, the liveness probes of a fleet would overload the servers.
        if self.leave_silent_server.unwrap_or(self.is_service && !is_secure) {
            task.leave_silent_server(ensemble.hosts());
        }
        runtime.spawn_session(task.run());

        // A session that shares its runtime runs in the background of another handle.
        let owner = if self.runtime.is_some() { None } else { runtime.new_owner(&shared) };
        let chroot = Chroot::new(ensemble.chroot().clone());
        Client::new(shared, runtime.clone(), owner, chroot, self.default_acl.clone())
    }
}

/// Returns an error if `connector` does not support the scheme of one of the servers.
pub(super) fn check_schemes(
    ensemble: &ConnectString,
    connector: &dyn Connector,
) -> Result<(), Error> {
    match ensemble.hosts().iter().find(|host| !connector.supports(host.scheme())) {
        Some(host) => Err(Error::tls(TlsError::not_configured(host))),
        None => Ok(()),
    }
}

impl Hosts {
    fn provider(&self, hosts: Vec<HostPort>, seed: u64) -> Box<dyn HostProvider> {
        match self {
            Self::Shuffled => Box::new(ShuffledRing::new(hosts, seed)),
            Self::NearestFirst(near) => Box::new(NearestFirst::new(hosts, near.clone(), seed)),
            Self::Provider(make) => make(hosts, seed),
        }
    }
}

impl Client {
    /// Waits until a server has confirmed the session. Returns an error if the session ends before.
    pub(crate) async fn established(&self) -> Result<(), Error> {
        let mut changes = self.shared().states();
        while let Some(change) = changes.next().await {
            if change.is_some_and(|change| change.state.is_connected()) {
                return Ok(());
            }
        }
        Err(self.connect_error(self.shared().ending().unwrap_or(Ending::Closed)))
    }

    /// Returns the error that says why no server has confirmed the session so far.
    pub(crate) fn connect_error(&self, ending: Ending) -> Error {
        let attempts = self.shared().attempts();
        let last_error = self.shared().last_error();
        Error::ended("connect", ending).with_attempts(attempts, last_error)
    }

    /// Returns whether a server has opened a session for this client, or the client resumes one.
    pub(crate) fn has_had_session(&self) -> bool {
        self.session_id() != SessionId::NONE
    }
}

/// Returns the reply of one server to `srvr`, for `znode check`. Opens no session, and has no
/// timeout.
///
/// # Errors
/// The error of the connection, or of the TLS settings.
///
/// # Cancel safety
/// Cancel safe: it only reads.
pub async fn server_status(options: &ConnectOptions, host: &HostPort) -> std::io::Result<String> {
    options.origin.check()?;
    let runtime = options.choose_runtime().map_err(std::io::Error::other)?;
    let connector = options.secured_connector(&runtime).await.map_err(std::io::Error::other)?;
    let reply = crate::io::net::probe::ask(connector.connect(host)).await?;
    Ok(String::from_utf8_lossy(&reply).into_owned())
}

/// Checks that all files with secrets were read, for `znode check`.
///
/// # Errors
/// `InvalidConfig`.
pub fn check_secrets(options: &ConnectOptions) -> Result<(), Error> {
    options.origin.check()
}
