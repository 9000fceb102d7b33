//! The options with which a client connects.

pub(crate) mod background;
mod connect;
mod replace;
pub(crate) mod service;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use crate::client::Client;
use crate::client::session_ticket::SessionTicket;
use crate::connect::config::Origin;
use crate::connect::connect_string::HostPort;
use crate::connect::hosts::HostProvider;
use crate::io::runtime::Runtime;
use crate::io::state_log::Purpose;
#[cfg(feature = "__tls")]
use crate::io::tls::TlsOptions;
use crate::io::transport::Connector;
use crate::proto::FRAME_LEN_MAX;
use crate::sasl::SaslMechanism;
use crate::session::{Ending, Limits};
use crate::tap::WireTap;
use crate::types::random::Random;
use crate::types::secret::Secret;

/// The session timeout that a client requests by default.
const SESSION_TIMEOUT: Duration = Duration::from_secs(10);

/// The default time limit until a server must have confirmed the session.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The default maximum of the random pause before an idle client reconnects.
const RECONNECT_JITTER: Duration = Duration::from_millis(100);

/// The default limits for requests. A ZooKeeper server stops reading when it has 1000 unanswered
/// requests (`globalOutstandingLimit`), so the client sends no more than that. The number of bytes
/// in flight allows for some requests of the maximum length. The queue is longer than a
/// well-behaved program ever needs.
const LIMITS: Limits = Limits {
    in_flight_max: 1000,
    in_flight_bytes_max: 16 << 20,
    waiting_max: 1 << 17,
    request_len_max: FRAME_LEN_MAX,
};

/// The options with which a client connects. Nothing happens before [`connect`](Self::connect) is
/// called.
///
/// ```no_run
/// # async fn example() -> Result<(), znode::Error> {
/// use std::time::Duration;
///
/// let client = znode::ConnectOptions::new()
///     .session_timeout(Duration::from_secs(30))
///     .auth("digest", "user:secret")
///     .connect("zk1:2181,zk2:2181/billing")
///     .await?;
/// # Ok(())
/// # }
/// ```
///
/// The following example shows options that few programs need:
///
/// ```
/// use std::time::Duration;
/// use znode::{ConnectOptions, HostPort, ShuffledRing, TcpConnector, TextTap};
///
/// let options = ConnectOptions::new()
///     .connect_timeout(Duration::from_secs(3))
///     .tick_time(Duration::from_secs(2))
///     .connector(TcpConnector)
///     .read_only(true)
///     .seed(42)
///     .slow_request(Duration::from_millis(100))
///     .wire_tap(TextTap::stderr())
///     .in_flight_max(100)
///     .in_flight_bytes_max(1 << 20)
///     .waiting_max(10_000)
///     .request_len_max(4 << 20)
///     .reconnect_jitter(Duration::from_millis(500));
/// // Use one of these two options to change the order in which the client tries the servers:
/// let near = options.clone().nearest_first([HostPort::new("zk-here", 2181)]);
/// let ring = options.host_provider(ShuffledRing::new);
/// # let _ = (near, ring);
/// ```
#[derive(Debug, Clone)]
#[must_use = "options do nothing until `connect`"]
pub struct ConnectOptions {
    /// `None` in this field and the next means that the preset may choose.
    session_timeout: Option<Duration>,
    leave_silent_server: Option<bool>,
    names_contenders: bool,
    connect_timeout: Duration,
    /// `None` means TCP, or the link to a simulated server.
    connector: Option<Arc<dyn Connector>>,
    #[cfg(feature = "__tls")]
    tls: Option<TlsOptions>,
    read_only: bool,
    seed: Option<u64>,
    resume: Option<SessionTicket>,
    replaced: Option<SessionTicket>,
    pub(crate) auth: Vec<(String, Secret)>,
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
    has_warned_of_keeper: Arc<AtomicBool>,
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

impl Default for ConnectOptions {
    fn default() -> Self {
        Self::new()
    }
}

impl ConnectOptions {
    /// Creates options with the defaults: connections by TCP, and 10 seconds each for the session
    /// timeout and the connect timeout. A service adds [`for_service`](Self::for_service).
    pub fn new() -> Self {
        Self {
            session_timeout: None,
            leave_silent_server: None,
            names_contenders: false,
            connect_timeout: CONNECT_TIMEOUT,
            connector: None,
            #[cfg(feature = "__tls")]
            tls: None,
            read_only: false,
            seed: None,
            resume: None,
            replaced: None,
            auth: Vec::new(),
            limits: LIMITS,
            hosts: Hosts::Shuffled,
            sasl: None,
            slow_request: None,
            tap: None,
            tick: None,
            fail_fast: false,
            create_chroot: false,
            reconnect_jitter: RECONNECT_JITTER,
            own_thread: false,
            runtime: None,
            purpose: Purpose::Standalone,
            origin: Origin::default(),
            has_warned_of_keeper: Arc::default(),
        }
    }

    /// Sets the session timeout that the client requests. The default is 10 seconds. When the
    /// servers have not heard from the client for this time, they end the session and delete its
    /// ephemeral nodes. The servers limit the timeout, and [`Client::session_timeout`] returns the
    /// one that was granted.
    pub fn session_timeout(mut self, timeout: Duration) -> Self {
        self.session_timeout = Some(timeout);
        self
    }

    /// Sets the time limit for [`connect`](Self::connect). The default is 10 seconds. If no server
    /// has confirmed the session by then, `connect` fails. The limit is for all servers and
    /// attempts together.
    pub fn connect_timeout(mut self, timeout: Duration) -> Self {
        self.connect_timeout = timeout;
        self
    }

    /// Sets whether [`connect`](Self::connect) fails early if no server is usable. A server is not
    /// usable if it refuses the connection, has no address, has a certificate that the client
    /// refuses, or does not speak ZooKeeper's protocol. By default, `connect` tries again until the
    /// connect timeout, because the servers may be about to start.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() {
    /// use znode::{ConnectOptions, ErrorKind};
    ///
    /// let options = ConnectOptions::new().fail_fast(true);
    /// let error = options.connect("127.0.0.1:1").await.unwrap_err(); // nothing listens there
    /// assert_eq!(error.kind(), ErrorKind::Unreachable);
    /// # }
    /// ```
    pub fn fail_fast(mut self, enabled: bool) -> Self {
        self.fail_fast = enabled;
        self
    }

    /// Sets whether [`connect`](Self::connect) creates the chroot of the connect string if it does
    /// not exist. The new nodes are persistent, have no data, and have an access control list that
    /// allows everything to everybody. Without this option, a missing chroot is logged as a
    /// warning, and creating nodes below it fails with [`NoNode`](crate::ErrorKind::NoNode).
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), znode::Error> {
    /// let options = znode::ConnectOptions::new().create_chroot(true);
    /// let client = options.connect("zk1:2181,zk2:2181/billing").await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn create_chroot(mut self, enabled: bool) -> Self {
        self.create_chroot = enabled;
        self
    }

    /// Sets whether the client runs on a thread of its own, so that blocking work in the caller's
    /// tokio runtime cannot delay its pings. All sessions of a [`Supervisor`](crate::Supervisor),
    /// and the tasks and timers of recipes, use this thread, too. By default, the client runs in
    /// the caller's runtime, which is faster and allows a paused clock. A caller without a tokio
    /// runtime always gets a thread.
    ///
    /// The thread keeps the session alive even if the rest of the program hangs, and so the program
    /// keeps its locks. Dropping the last handle closes the session, waits for that for at most
    /// 200 ms, and ends the thread; see [The end of a program](crate#the-end-of-a-program).
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), znode::Error> {
    /// let client = znode::ConnectOptions::new().own_thread(true).connect("zk1:2181").await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn own_thread(mut self, enabled: bool) -> Self {
        self.own_thread = enabled;
        self
    }

    /// Sets the `tickTime` with which the servers are configured. The client cannot ask the servers
    /// for this value. It needs the value only to compute how long a session certainly exists; see
    /// [`session_valid_until`](Client::session_valid_until).
    ///
    /// Without this option, the client assumes that the `tickTime` is half of the session timeout.
    /// The real `tickTime` can be longer only if the `minSessionTimeout` of the servers was set to
    /// less than two ticks.
    pub fn tick_time(mut self, tick: Duration) -> Self {
        self.tick = Some(tick);
        self
    }

    /// Sets the maximum time that an idle client waits before it reconnects, after the server has
    /// closed the connection. The default is 100 ms. The length of each pause is random, and all
    /// lengths up to `max` are equally likely.
    ///
    /// When a server with many clients crashes, all these clients connect to the other servers.
    /// Because of the random pauses, they do not do this at the same moment. Otherwise, some of
    /// them could connect only after a second: new connections wait in a queue of the operating
    /// system, which has 50 places by default in Apache ZooKeeper, and a client that finds the
    /// queue full has to try again.
    ///
    /// A request ends the pause, so a client that is in use reconnects at once. Only watch events
    /// can arrive later because of the pause. The pause is never longer than a fortieth of the
    /// session timeout. If `max` is zero, there is no pause.
    pub fn reconnect_jitter(mut self, max: Duration) -> Self {
        self.reconnect_jitter = max;
        self
    }

    /// Sets the [`Connector`] that establishes the connections. By default, the client uses TCP.
    pub fn connector(mut self, connector: impl Connector) -> Self {
        self.connector = Some(Arc::new(connector));
        self
    }

    /// Sets the options of TLS, for the `tls://` servers of the connect string: which certificates
    /// the client trusts, and which certificate it presents. These options do not affect `tcp://`
    /// servers. With a custom [`connector`](Self::connector), TLS uses the connections that this
    /// connector establishes.
    ///
    /// [`TlsOptions`] supports every kind of certificate that ZooKeeper's servers use.
    ///
    /// Requires the feature `tls` or `tls-installed-provider`.
    ///
    /// ```no_run
    /// # async fn example(roots: Vec<u8>) -> Result<(), znode::Error> {
    /// use znode::{ConnectOptions, TlsOptions};
    ///
    /// let tls = TlsOptions::new().root_certificates(roots);
    /// let client = ConnectOptions::new().tls(tls).connect("tls://zk1:2281/billing").await?;
    /// # Ok(())
    /// # }
    /// ```
    #[cfg(feature = "__tls")]
    #[cfg_attr(docsrs, doc(cfg(any(feature = "tls", feature = "tls-installed-provider"))))]
    pub fn tls(mut self, options: TlsOptions) -> Self {
        self.tls = Some(options);
        self
    }

    /// Sets whether the client also connects to a read-only server if it finds no other server. By
    /// default, it does not. Apache's servers become read-only without a quorum if
    /// `readonlymode.enabled` is set. They then open new sessions only if `localSessionsEnabled` is
    /// set, too.
    pub fn read_only(mut self, allowed: bool) -> Self {
        self.read_only = allowed;
        self
    }

    /// Sets the seed for the random numbers of the client: the order of the servers, the length of
    /// pauses, and [`Client::random`]. By default, the seed comes from the operating system. With a
    /// fixed seed, a simulation can be repeated.
    pub fn seed(mut self, seed: u64) -> Self {
        self.seed = Some(seed);
        self
    }

    /// Resumes the session of `ticket` instead of opening a new session. The session must still
    /// exist.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// use znode::{ConnectOptions, SessionTicket};
    ///
    /// let ticket: SessionTicket = client.detach().await?; // can also be done by another process
    /// let client = ConnectOptions::new().resume(ticket).connect("zk1:2181").await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn resume(mut self, ticket: SessionTicket) -> Self {
        self.resume = Some(ticket);
        self
    }

    /// Replaces an earlier session of the same program. [`connect`](Self::connect) first opens the
    /// new session. If the servers still keep the earlier session, `connect` then closes the
    /// earlier session before it returns.
    ///
    /// Without this option, the locks and ephemeral nodes of the earlier session can block the new
    /// session for up to a session timeout. This happens when a program crashes and is started
    /// again. It also happens after an outage of all servers: the client has given up its session,
    /// but the restarted servers still keep this session, and its timeout begins again.
    ///
    /// `connect` waits for at most 5 seconds until the earlier session is closed, and logs a
    /// warning if that has failed. A [`Supervisor`](crate::Supervisor) replaces its sessions by
    /// itself.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// use znode::{ConnectOptions, SessionTicket, State};
    ///
    /// if client.state() == State::Expired {
    ///     let options = ConnectOptions::new().replace(SessionTicket::of(&client));
    ///     let client = options.connect("zk1:2181,zk2:2181").await?;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn replace(mut self, earlier: SessionTicket) -> Self {
        self.replaced = Some(earlier);
        self
    }

    /// Prepares the options for the next session of a supervisor. The new session replaces the
    /// session of `last` and does not resume it. It generates other random numbers.
    pub(crate) fn prepare_next(&mut self, last: &Client) {
        self.resume = None;
        if last.has_had_session() {
            // A session that was detached belongs to the holder of its ticket.
            let is_over = matches!(last.shared().ending(), Some(Ending::Closed | Ending::Detached));
            self.replaced = (!is_over).then(|| SessionTicket::of(last));
        }
        // A supervisor tries until it is closed.
        self.fail_fast = false;
        self.seed = self.seed.map(|seed| Random::new(seed).next_u64());
    }

    /// Adds an identity that the client sends on every connection; see [`Client::add_auth`]. A
    /// [`Supervisor`](crate::Supervisor) opens no session without an identity of this scheme.
    pub fn auth(mut self, scheme: impl Into<String>, auth: impl Into<Secret>) -> Self {
        self.auth.push((scheme.into(), auth.into()));
        self
    }

    /// Sets the SASL mechanism by which the client authenticates on each connection, before any
    /// other request.
    ///
    /// The session ends with `AuthFailed` if the server refuses the login, is not configured for
    /// SASL, or cannot prove its own identity.
    /// [`ClientEvent::SaslAuthenticated`](crate::ClientEvent) reports success.
    ///
    /// There are two mechanisms: `DigestMd5` uses a password, and needs the feature `sasl`.
    /// `Kerberos`, in the package `znode-gssapi`, uses a ticket.
    ///
    /// ```no_run
    /// # async fn example(login: impl znode::sasl::SaslMechanism) -> Result<(), znode::Error> {
    /// // `login` is, for example, `DigestMd5::new("bob", "secret")`.
    /// let client = znode::ConnectOptions::new().sasl(login).connect("zk1:2181").await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn sasl(mut self, mechanism: impl SaslMechanism) -> Self {
        self.sasl = Some(Arc::new(mechanism));
        self
    }

    /// Logs a warning, with the operation and the path, for each request that takes at least
    /// `latency` from the call to its answer or failure. Without this option, the client logs no
    /// such warnings. At the level TRACE it logs all requests, with or without this option.
    pub fn slow_request(mut self, latency: Duration) -> Self {
        self.slow_request = Some(latency);
        self
    }

    /// Sets a [`WireTap`] that gets every request, reply and event between the client and the
    /// servers, decoded and without secrets. Use a `WireTap` for debugging only, because it makes
    /// the client slower.
    pub fn wire_tap(mut self, tap: impl WireTap) -> Self {
        self.tap = Some(Tap(Arc::new(tap)));
        self
    }

    /// Sets the maximum number of requests in flight. A request is in flight if it was sent and has
    /// no answer yet. The default is 1000, and the minimum is 1. Further requests are queued in the
    /// order of the calls. When a connection is lost, the outcome of all requests in flight is
    /// unknown.
    pub fn in_flight_max(mut self, requests: usize) -> Self {
        self.limits.in_flight_max = requests;
        self
    }

    /// Sets the maximum number of bytes of all requests in flight together, 16 MiB by default.
    /// Further requests are queued in the order of the calls. The client sends the next request if
    /// the requests in flight have fewer bytes than the limit. So the total can exceed the limit by
    /// up to one request.
    pub fn in_flight_bytes_max(mut self, bytes: usize) -> Self {
        self.limits.in_flight_bytes_max = bytes;
        self
    }

    /// Sets the maximum number of queued requests, 131,072 by default. Further requests fail with
    /// [`Overloaded`](crate::ErrorKind::Overloaded). With 0 there is no queue: a request that
    /// cannot be sent immediately fails immediately.
    pub fn waiting_max(mut self, requests: usize) -> Self {
        self.limits.waiting_max = requests;
        self
    }

    /// Sets the maximum number of bytes of a request, 1,048,575 by default. Longer requests fail
    /// with [`TooLarge`](crate::ErrorKind::TooLarge) before anything is sent. Use the
    /// `jute.maxbuffer` of the servers as the limit. If a server gets a longer request, it closes
    /// the connection, and every other request on this connection fails, too.
    pub fn request_len_max(mut self, bytes: usize) -> Self {
        self.limits.request_len_max = bytes;
        self
    }

    /// Prefers some servers of the list, such as those in the client's own zone. The client
    /// connects to other servers only if it can reach no preferred server. It moves back as soon as
    /// it can reach a preferred server again. Each preferred server must have the same host and
    /// port as in the connect string.
    pub fn nearest_first(mut self, near: impl IntoIterator<Item = HostPort>) -> Self {
        self.hosts = Hosts::NearestFirst(near.into_iter().collect());
        self
    }

    /// Sets the [`HostProvider`] that chooses the server to which the client connects next. `make`
    /// creates it from the list of servers and a seed.
    pub fn host_provider<P: HostProvider>(
        mut self,
        make: impl Fn(Vec<HostPort>, u64) -> P + Send + Sync + 'static,
    ) -> Self {
        let make = move |hosts, seed| Box::new(make(hosts, seed)) as Box<dyn HostProvider>;
        self.hosts = Hosts::Provider(Arc::new(make));
        self
    }
}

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
