//! The trait that chooses the server to which a session connects next.

use std::fmt;
use std::time::Duration;

use crate::hosts::connect_string::HostPort;

/// The next attempt to connect: the server, and how long the client waits before the attempt.
///
/// ```
/// use std::time::Duration;
/// use znode::{Attempt, HostPort, HostProvider, ShuffledRing};
///
/// let mut ring = ShuffledRing::new(vec![HostPort::new("zk1", 2181)], 7);
/// let Attempt { host, pause } = ring.next();
/// assert_eq!((host.to_string(), pause), ("zk1:2181".to_owned(), Duration::ZERO));
/// assert!(!ring.next().pause.is_zero(), "the attempt has failed");
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Attempt {
    /// The server.
    pub host: HostPort,
    /// The delay before the attempt.
    #[doc(alias("backoff", "delay"))]
    pub pause: Duration,
}

/// Chooses the server to which a client connects next. An implementation must not read a clock, and
/// must generate random numbers from a seed, so that a simulation is deterministic.
///
/// The client calls [`next`](Self::next) before each attempt to connect, and
/// [`confirmed`](Self::confirmed) when a server has confirmed the session. Until `confirmed` is
/// called, the delays that `next` returns should grow, as a backoff. They should also grow if
/// servers accept connections but do not confirm the session.
///
/// Return only servers of the list that the provider was given. A server from [`HostPort::new`]
/// means plain text, even if the connect string has `tls://`.
///
/// ```
/// use std::time::Duration;
/// use znode::{Attempt, ConnectOptions, HostPort, HostProvider};
///
/// /// Tries the servers in the order of the list, and waits a second before it begins again.
/// #[derive(Debug)]
/// struct InOrder {
///     hosts: Vec<HostPort>,
///     tried: usize,
/// }
///
/// impl HostProvider for InOrder {
///     fn next(&mut self) -> Attempt {
///         let at = self.tried % self.hosts.len();
///         let is_lap = at == 0 && self.tried > 0;
///         let pause = if is_lap { Duration::from_secs(1) } else { Duration::ZERO };
///         self.tried += 1;
///         Attempt { host: self.hosts[at].clone(), pause }
///     }
///
///     fn confirmed(&mut self, _: &HostPort) {
///         self.tried = 0;
///     }
///
///     fn size(&self) -> usize {
///         self.hosts.len()
///     }
///
///     fn update(&mut self, hosts: Vec<HostPort>, current: Option<&HostPort>) -> bool {
///         (self.hosts, self.tried) = (hosts, 0);
///         current.is_some_and(|current| !self.hosts.contains(current))
///     }
/// }
///
/// let options = ConnectOptions::new().host_provider(|hosts, _| InOrder { hosts, tried: 0 });
/// # let _ = options;
/// ```
pub trait HostProvider: fmt::Debug + Send + 'static {
    /// Returns the next server to try, and the delay before the attempt.
    fn next(&mut self) -> Attempt;

    /// Records that the server `host` has confirmed the session.
    #[doc(alias = "onConnected")]
    fn confirmed(&mut self, host: &HostPort);

    /// Returns the number of servers in the list, which is at least one. The timeout of an attempt
    /// to connect is the session timeout divided by this number, so that the client can try all
    /// servers. If the host name of a server has more addresses than the list has servers, the
    /// number of addresses counts instead, but at most three. To leave time for another attempt, an
    /// attempt also takes at most about half of the time that is left until the session expires, or
    /// until the connect timeout. Attempts get more time once several servers have accepted a
    /// connection and not replied.
    fn size(&self) -> usize;

    /// Replaces the list of servers with `hosts`, which is never empty. `current` is the server to
    /// which the client is connected or connecting, or `None` if there is none.
    ///
    /// Returns whether the client should leave `current` for another server, either because the new
    /// list lacks `current`, or to spread the load of many clients over the new list.
    #[doc(alias = "updateServerList")]
    fn update(&mut self, hosts: Vec<HostPort>, current: Option<&HostPort>) -> bool;

    /// Returns a server that is better than the one to which the client is connected, or `None` if
    /// there is none. The client checks in the background whether the better server can be reached,
    /// and then moves to it. The default implementation returns `None`.
    fn better(&mut self) -> Option<HostPort> {
        None
    }
}
