//! The options that decide to which server the client connects, when, and how.

use std::sync::Arc;
use std::time::Duration;

use super::{ConnectOptions, Hosts};
use crate::hosts::HostProvider;
use crate::hosts::connect_string::HostPort;
use crate::io::net::transport::Connector;

impl ConnectOptions {
    /// Sets whether the client also connects to a read-only server if it finds no other server. By
    /// default, it does not. Apache's servers become read-only without a quorum if they have the
    /// Java option `-Dreadonlymode.enabled=true`. They then open new sessions only if
    /// `localSessionsEnabled` is set, too. Since ZooKeeper 3.7, they refuse an existing global
    /// session, which stays `Suspect` and expires unless a quorum returns in time.
    #[doc(alias = "canBeReadOnly")]
    pub fn read_only(mut self, allowed: bool) -> Self {
        self.read_only = allowed;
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
    /// creates it from the list of servers and a seed. Use either this option or
    /// [`nearest_first`](Self::nearest_first).
    pub fn host_provider<P: HostProvider>(
        mut self,
        make: impl Fn(Vec<HostPort>, u64) -> P + Send + Sync + 'static,
    ) -> Self {
        let make = move |hosts, seed| Box::new(make(hosts, seed)) as Box<dyn HostProvider>;
        self.hosts = Hosts::Provider(Arc::new(make));
        self
    }

    /// Sets the maximum time that an idle client waits before it reconnects, after the server has
    /// closed the connection. The default is 100 ms. The length of each delay is random, and all
    /// lengths up to `max` are equally likely.
    ///
    /// When a server with many clients crashes, all these clients connect to the other servers.
    /// This jitter keeps them from doing so at the same moment, as a thundering herd. Otherwise,
    /// some of them could connect only after a second: new connections wait in a queue of the
    /// operating system, which has 50 slots by default in Apache ZooKeeper, and a client that finds
    /// the queue full has to try again.
    ///
    /// A request ends the delay, so a client that is in use reconnects at once. Only watch events
    /// can arrive later because of the delay. The delay is never longer than a fortieth of the
    /// session timeout. If `max` is zero, there is no delay.
    pub fn reconnect_jitter(mut self, max: Duration) -> Self {
        self.reconnect_jitter = max;
        self
    }

    /// Sets the [`Connector`] that establishes the connections. By default, the client uses TCP.
    pub fn connector(mut self, connector: impl Connector) -> Self {
        #[cfg(feature = "__tls")]
        {
            self.connector_has_certificate = crate::io::tls::presents_certificate(&connector);
        }
        self.connector = Some(Arc::new(connector));
        self
    }
}
