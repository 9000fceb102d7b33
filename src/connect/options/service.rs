//! The options for a service: the preset, and what it consists of.

use std::{env, fs, process};

use super::ConnectOptions;
use crate::client::Client;
use crate::connect::hooks::HOOKS;

impl ConnectOptions {
    /// Adds what a long-running service needs. Options that the application or its configuration
    /// sets, before or after this call, keep their values.
    ///
    /// - The client [leaves a silent server](Self::leave_silent_server), unless the connect string
    ///   names a `tls://` server.
    /// - The nodes of locks and elections contain `HOST:PID`, unless the application gives them
    ///   data or an id. So `znode holders` shows who holds a lock. The host name is that of the
    ///   kernel on Linux. Elsewhere it is the variable `COMPUTERNAME` or `HOSTNAME`, or else
    ///   `unknown-host`.
    ///
    /// Set [`tick_time`](Self::tick_time) yourself: strict guards rest on it, so it is never
    /// guessed. [`Supervisor::from_env`](crate::Supervisor::from_env) uses this preset.
    ///
    /// ```no_run
    /// # fn example(config: znode::ConnectConfig) -> Result<(), znode::Error> {
    /// let options = config.options().for_service();
    /// let supervisor = znode::Supervisor::start(options, config.connect_string())?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn for_service(mut self) -> Self {
        self.is_service = true;
        self
    }

    /// Sets whether the client leaves a frozen server after about two seconds. Otherwise it waits
    /// [longer](Self::session_timeout).
    ///
    /// If a request, a ping or an attempt to connect has had no reply for a second, the client
    /// sends a liveness probe (`srvr`) to its server on a second connection. A server that is only
    /// slow replies to that, and the client stays. Otherwise the client probes the other servers,
    /// and leaves if one of them leads. An idle client pings every two seconds.
    ///
    /// These times are free to change in any version.
    ///
    /// When the client leaves, the outcome of its writes in flight is unknown. So a follower that
    /// pauses for some seconds fails requests that would otherwise only be late.
    ///
    /// **With TLS, enable this only for a small fleet.** Each liveness probe then costs a server as
    /// much as a few hundred requests, and a short pause of the leader makes all clients probe at
    /// once. The same holds for plain connections to a port that also serves TLS.
    ///
    /// **Turn this off if the servers have `localSessionsEnabled`**, because a local session cannot
    /// move.
    ///
    /// The list of servers must name each server, including the leader. With a single name or
    /// address, the option has no effect.
    pub fn leave_silent_server(mut self, enabled: bool) -> Self {
        self.leave_silent_server = Some(enabled);
        self
    }

    /// Returns the default data of the nodes of locks and elections.
    pub(super) fn contender_name(&self) -> String {
        if !self.is_service {
            String::new()
        } else if HOOKS.get().is_some() {
            // A deterministic simulation needs the same bytes in each process.
            "simulation:1".to_owned()
        } else {
            format!("{}:{}", host_name(), process::id())
        }
    }
}

/// Returns the data for the client's nodes in locks and elections, if the application gives none.
pub fn contender_name(client: &Client) -> &str {
    &client.shared().contender_name
}

/// Returns the name of this host. The standard library has no function for that.
fn host_name() -> String {
    if cfg!(target_os = "linux")
        && let Ok(name) = fs::read_to_string("/proc/sys/kernel/hostname")
    {
        return name.trim().to_owned();
    }

    match env::var("COMPUTERNAME").or_else(|_| env::var("HOSTNAME")) {
        Ok(name) => name.trim().to_owned(),
        Err(_) => "unknown-host".to_owned(),
    }
}
