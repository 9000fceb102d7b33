//! Chooses some servers before all others, such as those in the client's own zone, while they can
//! be reached.

use std::time::Duration;

use super::provider::{Attempt, HostProvider};
use super::shuffled::round_backoff;
use crate::hosts::connect_string::HostPort;
use crate::types::random::Random;

/// A [`HostProvider`] that prefers near servers, such as those in the client's own zone. The client
/// connects to a far server only if it cannot connect to any near server. When a near server can be
/// reached again, the client moves to it.
///
/// ```
/// use znode::{HostPort, HostProvider, NearestFirst};
///
/// let [near, far] = ["zk-here", "zk-there"].map(|host| HostPort::new(host, 2181));
/// let mut hosts = NearestFirst::new(vec![far.clone(), near.clone()], vec![near.clone()], 7);
/// assert_eq!(hosts.next().host, near);
/// hosts.confirmed(&far);
/// assert_eq!(hosts.better(), Some(near));
/// ```
#[derive(Debug)]
#[doc(alias("zone_aware", "locality"))]
pub struct NearestFirst {
    /// The servers that are near. The list of servers may lack some of them.
    near: Vec<HostPort>,
    /// The list of servers: first the near ones, shuffled, then the far ones, shuffled.
    order: Vec<HostPort>,
    near_count: usize,
    /// The position in `order` of the server that is tried next. Every search begins with the near
    /// ones.
    next: usize,
    /// How many servers were tried since a server last confirmed the session.
    tried: usize,
    /// The server that was the last to confirm the session.
    current: Option<HostPort>,
    /// The position in `order` of the near server that was last returned by `better`.
    offered: usize,
    random: Random,
}

impl NearestFirst {
    /// Creates a provider for the servers in `hosts`. Those whose host and port are also in `near`
    /// are tried first, whatever their scheme is. `seed` determines the order of the near servers,
    /// and that of the others.
    ///
    /// # Panics
    /// If `hosts` is empty.
    pub fn new(hosts: Vec<HostPort>, near: Vec<HostPort>, seed: u64) -> Self {
        let mut provider = Self {
            near,
            order: Vec::new(),
            near_count: 0,
            next: 0,
            tried: 0,
            current: None,
            offered: 0,
            random: Random::new(seed),
        };
        provider.arrange(hosts);
        provider
    }

    /// Replaces the list of servers, and begins again with the near ones.
    fn arrange(&mut self, hosts: Vec<HostPort>) {
        assert!(!hosts.is_empty(), "the list of servers must not be empty");

        let (mut near, mut far): (Vec<_>, Vec<_>) =
            hosts.into_iter().partition(|host| self.is_near(host));
        self.random.shuffle(&mut near);
        self.random.shuffle(&mut far);

        self.near_count = near.len();
        self.order = near;
        self.order.append(&mut far);
        self.next = 0;
    }

    /// Returns whether a server is near. One that was resolved matches by its name or its address.
    fn is_near(&self, server: &HostPort) -> bool {
        let names = [server.configured_name(), server.host()];
        self.near.iter().any(|near| near.port() == server.port() && names.contains(&near.host()))
    }
}

impl HostProvider for NearestFirst {
    fn next(&mut self) -> Attempt {
        let failed_rounds = self.tried / self.order.len();
        let begins_round = self.next == 0;
        let delay = if begins_round {
            round_backoff(failed_rounds, &mut self.random)
        } else {
            Duration::ZERO
        };

        let host = self.order[self.next].clone();
        self.next = (self.next + 1) % self.order.len();
        self.tried = self.tried.saturating_add(1);
        Attempt { host, pause: delay }
    }

    fn confirmed(&mut self, host: &HostPort) {
        self.next = 0;
        self.tried = 0;
        self.current = Some(host.clone());
    }

    fn size(&self) -> usize {
        self.order.len()
    }

    fn update(&mut self, hosts: Vec<HostPort>, current: Option<&HostPort>) -> bool {
        self.arrange(hosts);
        current.is_some_and(|current| !self.order.contains(current))
    }

    fn better(&mut self) -> Option<HostPort> {
        let near = self.order.get(..self.near_count)?;
        let current = self.current.as_ref()?;
        if near.is_empty() || near.contains(current) {
            return None;
        }

        // Each call offers another near server, because some of them may be down.
        self.offered = (self.offered + 1) % near.len();
        Some(near[self.offered].clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(port: u16) -> HostPort {
        HostPort::new("h", port)
    }

    fn provider() -> NearestFirst {
        NearestFirst::new((1..6).map(host).collect(), vec![host(2), host(4)], 1)
    }

    #[test]
    fn near_servers_are_tried_first_in_each_search() {
        let mut provider = provider();
        let mut first: Vec<_> = (0..2).map(|_| provider.next().host.port()).collect();
        first.sort_unstable();
        assert_eq!(first, [2, 4]);
        assert!(![2, 4].contains(&provider.next().host.port()));
        provider.confirmed(&host(1));
        assert!([2, 4].contains(&provider.next().host.port()));
    }

    #[test]
    fn client_moves_only_from_a_far_to_a_near_server() {
        let mut provider = provider();
        assert_eq!(provider.better(), None);
        provider.confirmed(&host(4));
        assert_eq!(provider.better(), None);
        provider.confirmed(&host(5));
        let offers = [provider.better(), provider.better()].map(|host| host.unwrap().port());
        assert!(offers == [2, 4] || offers == [4, 2]);
    }

    #[test]
    fn client_backs_off_between_attempts_if_no_server_is_near() {
        let mut provider = NearestFirst::new(vec![host(1)], vec![host(9)], 1);
        assert_eq!(provider.next().pause, Duration::ZERO);
        assert_eq!(provider.better(), None);
        assert!(!provider.next().pause.is_zero());
    }
}
