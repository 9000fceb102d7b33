//! [`TestingServer`]: a ZooKeeper server that a test starts and stops.

use std::hash::{BuildHasher, RandomState};
use std::io;
use std::net::SocketAddr;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::SystemTime;

use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use tokio::task::coop::unconstrained;
use znode::{Client, ConnectOptions};

use crate::config::instance_spec::InstanceSpec;
use crate::config::membership::Membership;
use crate::core::ServerCore;
use crate::core::admin::Whitelist;
use crate::core::settings::Settings;
use crate::ensemble::peer::{Epochs, PeerState, QuorumPeer};
use crate::ensemble::quorum::Quorums;
use crate::io::acceptor::Acceptor;
use crate::io::disk::config_file::{self, ConfigFile};
use crate::io::disk::history::epochs;
use crate::io::disk::load::load;
use crate::io::disk::lock::DirectoryLock;
use crate::io::disk::storage::Files;
use crate::io::disk::{Disk, DiskOptions};
use crate::io::engine::{Engine, Shared};
use crate::io::listeners::{ListenAddresses, Listeners};
use crate::io::memory::MemoryConnector;
use crate::io::owned_task::OwnedTask;
use crate::io::reserved_ports::ReservedPorts;
use crate::io::wall_clock::WallClock;

/// A ZooKeeper server that runs inside the test process and listens on its own port.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use znode::CreateMode;
/// use znode_testing::TestingServer;
///
/// let server = TestingServer::start().await?;
/// let client = server.connect().await?;
/// client.create("/greeting", "hello", CreateMode::Persistent).await?;
/// println!("other clients can connect to {}", server.connect_string());
/// # Ok(())
/// # }
/// ```
///
/// By default, the server keeps its data in memory until this value is dropped, even while the
/// server is stopped. With [`data_dir`](InstanceSpec::data_dir), it keeps its data in files and
/// reads them again at each restart.
///
/// The server runs on the tokio runtime that started it. Without a runtime, or with
/// [`own_thread`](InstanceSpec::own_thread), it has its own thread, as blocking clients need.
/// A test can pause the clock of its runtime. If the clients of the test then connect through
/// [`connector`](Self::connector), waiting takes no real time: a session expires as soon as the
/// runtime has no other work. Such a test runs in exactly the same way each time.
///
/// Concurrent calls of `stop`, `kill` and `restart` take effect one after the other, in the order
/// in which they are first polled.
///
/// Dropping this value stops the server and frees its ports at once. The connections are closed and
/// the last writes are completed a moment later. A server that this process starts on the same data
/// directory waits for these writes.
#[derive(Debug)]
#[doc(alias = "TestingZooKeeperServer", alias = "embedded")]
pub struct TestingServer {
    shared: Arc<Shared>,
    connector: MemoryConnector,
    /// The addresses of the listeners. They stay the same while the server is stopped.
    addresses: ListenAddresses,
    /// The ports of these addresses, while the server is stopped.
    reserved: ReservedPorts,
    own_thread: bool,
    settings: Settings,
    /// The location of the data files; `None` if the server keeps its data in memory.
    disk: Option<DiskOptions>,
    /// The server's membership in an ensemble; `None` for a standalone server.
    membership: Option<Membership>,
    /// The running server task; `None` while the server is stopped.
    running: Mutex<Option<Running>>,
    /// Serializes stops and restarts. It is tokio's mutex, since a stop waits for the server's
    /// task.
    lifecycle: AssertUnwindSafe<tokio::sync::Mutex<()>>,
}

/// A handle to the running server task. Dropping it stops the task.
#[derive(Debug)]
struct Running {
    _task: OwnedTask,
    stop: oneshot::Sender<()>,
    /// Completes when the task has ended.
    stopped: oneshot::Receiver<()>,
}

impl TestingServer {
    /// Starts a server with the default settings of [`InstanceSpec::new`]. When this method
    /// returns, the server accepts connections.
    ///
    /// # Errors
    /// The operating system refuses to open a socket.
    ///
    /// # Cancel safety
    /// Dropping the future stops the server and frees its port.
    pub async fn start() -> io::Result<Self> {
        Self::start_with(InstanceSpec::new()).await
    }

    /// Starts a server with the given specification. When this method returns, the server accepts
    /// connections.
    ///
    /// # Errors
    /// - A port is in use, or the operating system refuses to open a socket or to start a thread.
    /// - A certificate or private key cannot be used. The error then contains a `ServerTlsError`
    ///   that says which one.
    /// - A [data file](InstanceSpec::data_dir) cannot be used or is incomplete. The message names
    ///   the file and the position of the fault in it.
    /// - Another server uses the same data directory. The error then contains a
    ///   [`DirectoryInUse`](crate::DirectoryInUse).
    ///
    /// # Cancel safety
    /// Dropping the future stops the server and frees its port.
    pub async fn start_with(spec: InstanceSpec) -> io::Result<Self> {
        let membership = match &spec.ensemble {
            Some(ensemble) => Some(Membership::over_tcp(ensemble, &spec)?),
            None => None,
        };
        Self::start_on(spec.listen_addresses()?.bind()?, &spec, membership, |_| {})
    }

    /// Starts a server on listeners that are already bound. The other members of its ensemble can
    /// thus know its addresses before it starts. `prepare` is called before the server runs.
    pub(crate) fn start_on(
        (addresses, listeners): (ListenAddresses, Listeners),
        spec: &InstanceSpec,
        membership: Option<Membership>,
        prepare: impl FnOnce(&mut Engine),
    ) -> io::Result<Self> {
        let mut settings = settings(spec);
        if let Some(Membership { me, standalone_enabled, .. }) = &membership {
            settings.standalone_enabled = *standalone_enabled;
            settings.server_id = u8::try_from(me.0).unwrap_or(u8::MAX);
        }

        let mut disk = spec.disk.clone();
        if let Some(disk) = &mut disk
            && let Some(Membership { me, config_file, .. }) = &membership
        {
            disk.config_file = config_file.clone().map(|path| ConfigFile { path, me: *me });
        }

        let server = Self {
            shared: Shared::new(settings.clone()),
            settings,
            connector: MemoryConnector::new(),
            addresses,
            reserved: ReservedPorts::default(),
            own_thread: spec.own_thread || Handle::try_current().is_err(),
            disk,
            membership,
            running: Mutex::new(None),
            lifecycle: AssertUnwindSafe::default(),
        };

        if spec.follows_system_clock {
            server.shared.follow_clock(WallClock::of_system());
        }
        // A server with files joins its ensemble each time that it has loaded them.
        if server.disk.is_none() {
            let mut engine = server.shared.lock();
            server.join(&mut engine.core, None, Epochs::default());
        }

        prepare(&mut server.shared.lock());
        server.serve(listeners)?;
        Ok(server)
    }

    /// Returns the connect string for TCP clients on this machine: `127.0.0.1:PORT`, or the address
    /// that the specification sets. On Windows, 127.0.0.1 replaces 0.0.0.0, to which no client can
    /// connect there. For a server that accepts only TLS connections, the string is
    /// `tls://127.0.0.1:PORT`. It stays the same after a restart.
    pub fn connect_string(&self) -> String {
        self.addresses.connect_string()
    }

    /// Returns the address of the TLS listener, if the server has one. A certificate is issued for
    /// a host name or an IP address, so clients must connect to that name or address, as in
    /// `tls://localhost:PORT`.
    pub fn secure_address(&self) -> Option<SocketAddr> {
        self.addresses.secure()
    }

    /// Returns the address of the admin server, if it is [enabled](InstanceSpec::admin). Requires
    /// the `admin` feature.
    #[cfg(feature = "admin")]
    pub fn admin_address(&self) -> Option<SocketAddr> {
        self.addresses.admin()
    }

    /// Returns the address of the Prometheus metrics endpoint, if it is
    /// [enabled](InstanceSpec::metrics). Requires the `admin` feature.
    #[cfg(feature = "admin")]
    pub fn metrics_address(&self) -> Option<SocketAddr> {
        self.addresses.metrics()
    }

    /// Connects a client to this server through an in-memory pipe.
    ///
    /// To set other options, pass [`connector`](Self::connector) to [`ConnectOptions::connector`].
    ///
    /// # Errors
    /// The errors of [`ConnectOptions::connect`]. If the server is stopped, the connection attempt
    /// times out.
    ///
    /// # Cancel safety
    /// The same as for [`ConnectOptions::connect`].
    pub async fn connect(&self) -> Result<Client, znode::Error> {
        let options = ConnectOptions::new().connector(self.connector());
        options.connect(&self.connect_string()).await
    }

    /// Returns a connector for clients in this process. The clients connect to this server through
    /// in-memory pipes instead of sockets.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// use std::time::Duration;
    /// use znode::ConnectOptions;
    /// use znode_testing::TestingServer;
    ///
    /// let server = TestingServer::start().await?;
    /// let options = ConnectOptions::new()
    ///     .connector(server.connector())
    ///     .session_timeout(Duration::from_secs(30));
    /// let client = options.connect(&server.connect_string()).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn connector(&self) -> MemoryConnector {
        self.connector.clone()
    }

    /// Stops the server. It first refuses new connections, then closes the existing ones, then
    /// frees the port. Sessions and data are kept. Stopping a stopped server does nothing.
    ///
    /// On Linux, the port is then reserved for [`restart`](Self::restart): other sockets only get
    /// it if they ask for this port. On rare occasions, another socket gets it before it is reserved.
    ///
    /// # Cancel safety
    /// The stop begins when the future is polled for the first time. Dropping the future after that
    /// does not cancel the stop, but the port is then not reserved.
    pub async fn stop(&self) {
        let _lifecycle = self.lock_lifecycle().await;
        self.stop_locked().await;
    }

    /// Waits for the earlier stops and restarts. Without any, the first poll succeeds.
    pub(super) async fn lock_lifecycle(&self) -> tokio::sync::MutexGuard<'_, ()> {
        unconstrained(self.lifecycle.lock()).await
    }

    /// Stops the server. The caller holds the [lifecycle lock](Self::lock_lifecycle).
    pub(super) async fn stop_locked(&self) {
        if let Some(Running { _task, stop, stopped }) = self.take_running() {
            self.connector.open(None);
            // The task may have ended together with its runtime. In that case the server has
            // already stopped.
            let _ = stop.send(());
            let _ = stopped.await;

            self.reserved.reserve(self.addresses.of_sockets());
            #[cfg(feature = "simulation")]
            self.shared.record_stop();
        }

        // A pause ends with the process.
        self.shared.pause(false);
    }

    /// Waits until the server stops because of a disk failure, and returns the error. A server
    /// stops when it cannot write or sync one of its [files](InstanceSpec::data_dir). No
    /// acknowledged write is lost: [`restart`](Self::restart) reads all of them from the disk.
    ///
    /// # Cancel safety
    /// Dropping the future has no effect.
    pub async fn failed(&self) -> io::Error {
        loop {
            let notified = self.shared.has_failed.notified();
            if let Some(error) = self.shared.failure() {
                return io::Error::new(error.kind(), error.to_string());
            }
            notified.await;
        }
    }

    /// Restarts the server on the same port and with the same data. A running server is stopped
    /// first. Every session gets its full timeout again, and its client can resume it. When this
    /// method returns, the server accepts connections.
    ///
    /// # Errors
    /// The errors of [`start_with`](Self::start_with), for example because another process has
    /// taken the port in the meantime.
    ///
    /// # Cancel safety
    /// If the future is dropped, it is possible that the server was stopped and not started again.
    /// No data is lost.
    pub async fn restart(&self) -> io::Result<()> {
        let _lifecycle = self.lock_lifecycle().await;
        self.stop_locked().await;

        let (_, listeners) = self.addresses.bind()?;
        self.serve(listeners)?;
        self.reserved.release();
        Ok(())
    }

    /// Closes every connection at once. Replies that have not arrived yet are lost. Sessions
    /// continue until they expire, and their clients can resume them. In a cluster, the server's
    /// links to the other servers break, too, so a leader steps down.
    ///
    /// # Cancel safety
    /// The method takes effect when the future is polled for the first time. Dropping the future
    /// after that does not undo this.
    pub async fn drop_connections(&self) {
        self.shared.drop_connections();
    }

    /// Returns the addresses of the listeners.
    pub(crate) fn addresses(&self) -> &ListenAddresses {
        &self.addresses
    }

    pub(crate) fn disk_options(&self) -> Option<&DiskOptions> {
        self.disk.as_ref()
    }

    /// Loads the data files, if the server has any, and starts the disk thread.
    fn load(&self) -> io::Result<()> {
        let Some(options) = &self.disk else { return Ok(()) };
        let lock = DirectoryLock::take(options)?;
        let files = Files::new(&options.faults);
        let loaded = load(&files, options, &self.settings)?;

        let mut core = ServerCore::standalone(loaded.replica);
        if self.membership.is_some() {
            // Without `reconfigEnabled`, the members are those with which the server was created.
            let quorums = if self.settings.rules.reconfig_enabled {
                config_file::load(&files, options)?
            } else {
                None
            };
            let epochs = epochs(&files, options, core.replica.last_processed)?;
            self.join(&mut core, quorums, epochs);

            if let Some(peer) = core.peer.as_deref_mut() {
                peer.state.history.set_committed_log(loaded.committed_log);
                peer.state.trust_data(loaded.is_trusted);
            }
        }

        if !loaded.is_trusted {
            report_missing_data(options, self.membership.is_some())?;
        }

        let shared = Arc::downgrade(&self.shared);
        let seed = self.settings.hash_seed;
        let disk = Disk::start(options.clone(), lock, seed, loaded.replayed, shared)?;
        self.shared.install(core, disk);
        Ok(())
    }

    /// Makes the core a member of its ensemble, if the server belongs to one. `quorums` is the
    /// configuration that was read from a file. Without one, the server uses the configuration that
    /// it was created with.
    fn join(&self, core: &mut ServerCore, quorums: Option<Quorums>, epochs: Epochs) {
        let Some(Membership { me, config, settings, .. }) = &self.membership else { return };

        let last = core.replica.last_processed;
        let quorums = quorums.unwrap_or_else(|| Quorums::new(config.clone()));
        let state = PeerState::new(*me, settings.clone(), quorums, config, epochs, last);
        core.peer = Some(Box::new(QuorumPeer::new(state)));
    }

    /// Replaces the data of a stopped server that has no files.
    #[cfg(feature = "simulation")]
    pub(crate) fn replace_data(&self, replica: crate::core::Replica, quorums: Option<Quorums>) {
        let mut core = ServerCore::standalone(replica);
        let epochs = Epochs::default().with_log(core.replica.last_processed);
        self.join(&mut core, quorums, epochs);

        let mut engine = self.shared.lock();
        // The server must not reuse the session ids that it has handed out with its old data.
        core.replica.session_ids.follow(&engine.core.replica.session_ids);
        engine.core = core;
    }

    /// Returns the engine that runs this server, for code that connects several servers.
    pub(crate) fn shared(&self) -> &Arc<Shared> {
        &self.shared
    }

    /// Returns whether the server is running. A server that has stopped because of a disk failure
    /// is not running.
    pub(crate) fn is_running(&self) -> bool {
        let is_started = self.running.lock().unwrap_or_else(PoisonError::into_inner).is_some();
        is_started && self.shared.failure().is_none()
    }

    fn take_running(&self) -> Option<Running> {
        self.running.lock().unwrap_or_else(PoisonError::into_inner).take()
    }

    /// Loads the data and starts the task that serves connections on these listeners.
    fn serve(&self, listeners: Listeners) -> io::Result<()> {
        self.load()?;
        // A core loaded from files does not know its ports yet.
        self.shared.set_ports(self.addresses.plain(), self.addresses.secure());

        let (stop, stop_requested) = oneshot::channel();
        let (report_stopped, stopped) = oneshot::channel();
        let (open_pipe, pipes) = mpsc::unbounded_channel();
        let peers = self.membership.as_ref().map(|membership| {
            let (sender, receiver) = mpsc::unbounded_channel();
            self.shared.connect_peers(sender);
            (membership.network.clone(), receiver)
        });
        let acceptor = Acceptor {
            shared: Arc::clone(&self.shared),
            listeners,
            pipes,
            peers,
            stop: stop_requested,
            stopped: report_stopped,
        };

        self.shared.lock().is_starting = true;
        let task = OwnedTask::spawn(self.own_thread, || Ok(acceptor.run()))?;
        self.connector.open(Some(open_pipe));
        *self.running.lock().unwrap_or_else(PoisonError::into_inner) =
            Some(Running { _task: task, stop, stopped });
        Ok(())
    }
}

/// Reports that the data directory is empty although `db.autocreate=false` requires data. An
/// ensemble member only logs a warning, since it can get the data from its leader.
///
/// # Errors
/// The server is standalone, so no other server has the data.
fn report_missing_data(options: &DiskOptions, is_member: bool) -> io::Result<()> {
    let dir = options.data_dir.display();
    if is_member {
        tracing::warn!(
            %dir,
            "no data, and db.autocreate=false: this server does not vote until it has synchronized \
             with a leader"
        );
        return Ok(());
    }

    let why = "the directory has no data, and db.autocreate=false: restore the data, correct \
               dataDir, or create a file `initialize` in the directory to start without data";
    Err(io::Error::new(io::ErrorKind::NotFound, format!("{dir}: {why}")))
}

#[expect(clippy::disallowed_methods, reason = "the wall clock enters here, once")]
fn settings(spec: &InstanceSpec) -> Settings {
    let origin = spec.started_at.unwrap_or_else(SystemTime::now);
    let since_1970 = origin.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();

    Settings {
        rules: spec.rules.clone(),
        server_id: 1,
        origin_ms: u64::try_from(since_1970.as_millis()).unwrap_or(u64::MAX),
        #[cfg(feature = "__tls")]
        x509: spec.secure.is_some(),
        #[cfg(not(feature = "__tls"))]
        x509: false,
        nonce_seed: [0, 1].map(|part| RandomState::new().hash_one(part)),
        secure_client_port: None,
        dirs: spec.disk.as_ref().map(|disk| (disk.data_dir.clone(), disk.log_dir.clone())),
        words: Whitelist::parse(&spec.words),
        client_port: spec.port,
        client_host: spec.restricted_client_host(),
        durable: spec.disk.is_some(),
        standalone_enabled: true,
        // The seed does not affect the server's behaviour, because no hash table is iterated.
        hash_seed: RandomState::new().hash_one(0),
    }
}

impl Drop for TestingServer {
    fn drop(&mut self) {
        // A connector may outlive the server. Its new connections must then fail.
        self.connector.open(None);

        // A simulation reports the failure itself.
        let can_fail = self.addresses.simulated_host.is_none() && !std::thread::panicking();
        let failure = self.shared.lock().test_failure();
        if let Some(why) = failure
            && can_fail
        {
            panic!("{why}");
        }
    }
}
