//! Starts a supervisor before it has a session.

use super::{Missed, Supervisor};
use crate::client::internals::ClientInternals;
use crate::connect::config::ConnectConfig;
use crate::connect::options::ConnectOptions;
use crate::error::Error;
use crate::types::purpose::Purpose;

impl Supervisor {
    /// [Starts](Self::start) the supervisor of a service, with the settings of the
    /// [`ZNODE_*` variables](ConnectConfig::from_env). What they do not set comes from the preset
    /// [`for_service`](ConnectOptions::for_service).
    ///
    /// ```no_run
    /// # fn example() -> Result<(), znode::Error> {
    /// // ZNODE_CONNECT=zk1:2181,zk2:2181,zk3:2181/billing ZNODE_TICK_TIME=2s
    /// let supervisor = znode::Supervisor::from_env()?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Those of [`ConnectConfig::from_env`] and of [`start`](Self::start).
    ///
    /// # Panics
    /// In a tokio runtime without time or IO.
    pub fn from_env() -> Result<Self, Error> {
        let config = ConnectConfig::from_env()?;
        Self::start(config.options().for_service(), config.connect_string())
    }

    /// Returns a supervisor at once, and opens its first session in the background. Use this for a
    /// service that must start while no server can be reached.
    ///
    /// The supervisor retries forever, with exponential backoff, also while the names of the
    /// servers do not resolve. If it has no session after the
    /// [connect timeout](ConnectOptions::connect_timeout), it logs a warning and reports
    /// [`Unreachable`](super::SupervisorEvent::Unreachable). It reports the first session as
    /// [`SessionOpened`](super::SupervisorEvent::SessionOpened), with the generation 0.
    /// [`fail_fast`](ConnectOptions::fail_fast) has no effect.
    ///
    /// All methods and recipes can be used at once. [`client`](Self::client) returns the client of
    /// the first session. Until that session is open, the state of this client is
    /// [`Connecting`](crate::State::Connecting), its session id is
    /// [`NONE`](crate::SessionId::NONE), and its requests are queued, up to
    /// [`waiting_max`](ConnectOptions::waiting_max). They are sent in their order after the
    /// identities of the options, and they fail with `Closed` if the supervisor is closed before.
    /// With the options [`create_chroot`](ConnectOptions::create_chroot) and
    /// [`replace`](ConnectOptions::replace), a short, separate session does this work first. The
    /// supervisor retries that session until it succeeds, and reports its errors as `Unreachable`.
    /// Queued requests wait meanwhile, also if a server refuses an identity or the chroot.
    ///
    /// If a server refuses an identity, or the session to [resume](ConnectOptions::resume) has
    /// expired, the first session ends like any other, and the supervisor opens the next one.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), znode::Error> {
    /// use znode::{ConnectOptions, State, Supervisor};
    ///
    /// let supervisor = Supervisor::start(ConnectOptions::new(), "127.0.0.1:1")?; // no server
    /// let _here = supervisor.ephemeral("/host-1", "10.0.0.1:8080")?; // created in the session
    /// assert_eq!(supervisor.state(), State::Connecting);
    /// supervisor.close().await
    /// # }
    /// ```
    ///
    /// # Errors
    /// - `InvalidConnectString`, or `InvalidConfig` if a file with a secret could not be read, or
    ///   the session file is refused;
    /// - `InvalidAcl` with `create_chroot`, if the options have a login and no default ACL;
    /// - `Tls(NotConfigured)`, or another error of the TLS options. This call reads their files;
    /// - `Unreachable` if the supervisor needs its [own thread](ConnectOptions::own_thread), and
    ///   the operating system refuses to start it.
    ///
    /// # Panics
    /// In a tokio runtime without time or IO, unless the client has its own thread.
    pub fn start(mut options: ConnectOptions, connect_string: &str) -> Result<Self, Error> {
        options.purpose = Purpose::Supervised;
        let ensemble = options.adopt_connect_string(connect_string)?;
        let mut starting = options.start_in_background(&ensemble)?;

        let (supervisor, task) = Self::new(&starting.client, options, ensemble);
        supervisor.shared.current.lock().missed = Some(Missed::default());

        // The task's client must not count as one of the application's handles.
        starting.client = starting.client.for_background();
        supervisor.client().runtime().spawn(task.start(starting));
        Ok(supervisor)
    }
}
