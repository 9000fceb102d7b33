//! Tries the servers of a list in a random order, again and again. It backs off after each round
//! without success.

use std::collections::BTreeSet;
use std::time::Duration;

use super::provider::{Attempt, HostProvider};
use crate::hosts::connect_string::HostPort;
use crate::types::backoff::Backoff;
use crate::types::random::Random;

/// The backoff after each round through all servers without success. With its maximum, clients find
/// a restarted server within about a second, and do not overload an ensemble that is starting.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(1));

/// The default [`HostProvider`]. It shuffles the list of servers once, and then tries the servers
/// in this order again and again. So the clients of an ensemble are spread evenly over its servers.
///
/// When the list changes, each client decides at random whether it moves to another server. The
/// probability is chosen so that all servers have the same load afterwards, and no more clients
/// move than necessary, as with ZooKeeper's own client (ZOOKEEPER-1355).
///
/// ```
/// use std::collections::BTreeSet;
/// use znode::{ConnectString, HostProvider, ShuffledRing};
///
/// let ensemble: ConnectString = "zk1,zk2,zk3".parse()?;
/// let mut ring = ShuffledRing::new(ensemble.hosts().to_vec(), 7);
/// let lap: BTreeSet<_> = (0..3).map(|_| ring.next().host).collect();
/// assert_eq!(lap.len(), ring.size(), "each is tried once");
/// # Ok::<(), znode::InvalidConnectString>(())
/// ```
#[derive(Debug)]
#[doc(alias = "StaticHostProvider")]
pub struct ShuffledRing {
    hosts: Vec<HostPort>,
    /// The position in `hosts` of the server that is tried next.
    next: usize,
    /// How many servers were tried since a server last confirmed the session. A server that accepts
    /// connections and then drops them does not reset this number, so the client does not flood
    /// such a server with connections.
    tried: usize,
    /// The order in which servers are tried first after the list has changed, so that clients
    /// spread their load.
    spread: Option<RebalanceGroups>,
    random: Random,
}

/// The servers that a client tries first after the list of servers has changed. There are two
/// groups, the new servers and those that were in the list before, and a random number decides from
/// which group the next server is taken.
#[derive(Debug)]
struct RebalanceGroups {
    joined: Vec<HostPort>,
    stayed: Vec<HostPort>,
    /// The probability with which a new server is tried next, and not one that was in the list
    /// before.
    joined_odds: Probability,
}

/// A probability as a fraction: `of` divided by `out_of`.
#[derive(Debug, Clone, Copy)]
struct Probability {
    of: usize,
    out_of: usize,
}

impl ShuffledRing {
    /// Creates a provider that tries `hosts` in an order that depends on `seed`.
    ///
    /// # Panics
    /// If `hosts` is empty.
    pub fn new(mut hosts: Vec<HostPort>, seed: u64) -> Self {
        assert!(!hosts.is_empty(), "the list of servers must not be empty");
        let mut random = Random::new(seed);
        random.shuffle(&mut hosts);
        Self { hosts, next: 0, tried: 0, spread: None, random }
    }

    fn next_host(&mut self) -> HostPort {
        // After the list has changed, each server is first tried once in the order that spreads the
        // load.
        if let Some(groups) = &mut self.spread
            && let Some(host) = groups.draw(&mut self.random)
        {
            return host;
        }
        self.spread = None;

        let host = self.hosts[self.next].clone();
        self.next = (self.next + 1) % self.hosts.len();
        host
    }
}

impl HostProvider for ShuffledRing {
    fn next(&mut self) -> Attempt {
        let host = self.next_host();

        let failed_rounds = self.tried / self.hosts.len();
        let begins_round = self.tried.is_multiple_of(self.hosts.len());
        let delay = if begins_round {
            round_backoff(failed_rounds, &mut self.random)
        } else {
            Duration::ZERO
        };

        self.tried = self.tried.saturating_add(1);
        Attempt { host, pause: delay }
    }

    fn confirmed(&mut self, _: &HostPort) {
        self.tried = 0;
        self.spread = None;
    }

    fn size(&self) -> usize {
        self.hosts.len()
    }

    fn update(&mut self, mut hosts: Vec<HostPort>, current: Option<&HostPort>) -> bool {
        self.random.shuffle(&mut hosts);
        let old_hosts: BTreeSet<&HostPort> = self.hosts.iter().collect();
        let (stayed, joined): (Vec<_>, Vec<_>) =
            hosts.iter().cloned().partition(|host| old_hosts.contains(host));
        let current_stayed = current.is_some_and(|current| hosts.contains(current));

        let old_count = self.hosts.len();
        let new_count = hosts.len();
        self.hosts = hosts;
        self.next = 0;

        self.spread = if new_count > old_count {
            // Servers were added: enough clients move to them that the load is even.
            let move_odds = Probability { of: new_count - old_count, out_of: new_count };
            let is_chosen = move_odds.draw(&mut self.random);
            if is_chosen || !current_stayed {
                Some(RebalanceGroups { joined, stayed, joined_odds: Probability::CERTAIN })
            } else {
                None
            }
        } else if current_stayed {
            None
        } else {
            // Clients whose server was removed are divided among old and new servers, so that each
            // gets its share.
            let removed_count = old_count - stayed.len();
            let stayed_odds = Probability {
                of: stayed.len() * (old_count - new_count),
                out_of: new_count * removed_count.max(1),
            };
            Some(RebalanceGroups { joined, stayed, joined_odds: stayed_odds.complement() })
        };

        // A client without a server uses the groups, too, but has nothing to leave.
        self.spread.is_some() && current.is_some()
    }
}

impl RebalanceGroups {
    /// Removes and returns the next server to try, or `None` if both groups are empty.
    fn draw(&mut self, random: &mut Random) -> Option<HostPort> {
        if self.joined.is_empty() {
            self.stayed.pop()
        } else if self.stayed.is_empty() || self.joined_odds.draw(random) {
            self.joined.pop()
        } else {
            self.stayed.pop()
        }
    }
}

impl Probability {
    const CERTAIN: Self = Self { of: 1, out_of: 1 };

    /// Returns `true` with this probability.
    fn draw(self, random: &mut Random) -> bool {
        random.below(self.out_of as u64) < self.of as u64
    }

    fn complement(self) -> Self {
        Self { of: self.out_of.saturating_sub(self.of), out_of: self.out_of }
    }
}

/// Returns the delay before a round through all servers, with jitter. The first round has none.
pub(super) fn round_backoff(failed_rounds: usize, random: &mut Random) -> Duration {
    let Some(earlier_delays) = failed_rounds.checked_sub(1) else { return Duration::ZERO };
    let earlier_delays = u32::try_from(earlier_delays).unwrap_or(u32::MAX);
    BACKOFF.jittered(earlier_delays, random.next_u64())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hosts(ports: std::ops::Range<u16>) -> Vec<HostPort> {
        ports.map(|port| HostPort::new("h", port)).collect()
    }

    #[test]
    fn each_round_tries_every_host_once() {
        let mut ring = ShuffledRing::new(hosts(1..6), 3);
        let mut ports = Vec::new();
        for _ in 0..5 {
            let Attempt { host, pause } = ring.next();
            ports.push(host.port());
            assert_eq!(pause, Duration::ZERO);
        }
        ports.sort_unstable();
        assert_eq!(ports, [1, 2, 3, 4, 5]);
    }

    #[test]
    fn backoff_grows_until_a_server_confirms_the_session() {
        let mut ring = ShuffledRing::new(hosts(1..3), 3);
        let mut delays: Vec<_> = (0..40).map(|_| ring.next().pause).collect();
        delays.retain(|pause| !pause.is_zero());
        assert_eq!(delays.len(), 19);
        assert!((10..=20).contains(&delays[0].as_millis()));
        assert!(*delays.last().unwrap() >= Duration::from_millis(500));
        assert!(delays.iter().all(|pause| *pause <= Duration::from_secs(1)));
        ring.confirmed(&HostPort::new("h", 1));
        assert_eq!(ring.next().pause, Duration::ZERO);
    }

    #[test]
    fn different_seeds_give_different_orders_of_servers() {
        let order = |seed| {
            let mut ring = ShuffledRing::new(hosts(1..9), seed);
            (0..8).map(|_| ring.next().host.port()).collect::<Vec<_>>()
        };
        assert_ne!(order(1), order(2));
        assert_eq!(order(1), order(1));
    }

    /// Returns how many clients each server of the list `after` has, if many clients that were
    /// spread evenly over the list `before` get the new list.
    fn spread(before: &[HostPort], after: &[HostPort], clients: u64) -> Vec<u64> {
        let mut load = vec![0; after.len()];
        for client in 0..clients {
            let mut ring = ShuffledRing::new(before.to_vec(), client * 7919 + 1);
            let mut current = ring.next().host;
            ring.confirmed(&current);
            if ring.update(after.to_vec(), Some(&current)) {
                current = ring.next().host;
            }
            let at = after.iter().position(|host| *host == current);
            load[at.expect("clients leave a removed server")] += 1;
        }
        load
    }

    #[test]
    fn clients_are_spread_evenly_after_the_list_of_servers_has_changed() {
        let cases = [
            (hosts(1..4), hosts(1..6)),  // grown
            (hosts(1..6), hosts(1..4)),  // shrunk
            (hosts(1..6), hosts(3..8)),  // exchanged
            (hosts(1..6), hosts(4..8)),  // shrunk and exchanged
            (hosts(1..4), hosts(7..10)), // replaced
        ];
        for (before, after) in cases {
            let load = spread(&before, &after, 6000);
            let share = 6000 / u64::try_from(after.len()).unwrap();
            for on_one in &load {
                assert!(on_one.abs_diff(share) < share / 8, "{before:?} to {after:?}: {load:?}");
            }
        }
    }

    #[test]
    fn client_keeps_its_server_if_the_list_is_unchanged() {
        let list = hosts(1..6);
        for seed in 0..100 {
            let mut ring = ShuffledRing::new(list.clone(), seed);
            let current = ring.next().host;
            assert!(!ring.update(list.clone(), Some(&current)));
        }
    }

    #[test]
    fn each_round_tries_all_servers_of_the_new_list() {
        let mut ring = ShuffledRing::new(hosts(1..3), 1);
        let current = ring.next().host;
        ring.update(hosts(5..9), Some(&current));
        let mut ports: Vec<_> = (0..4).map(|_| ring.next().host.port()).collect();
        ports.sort_unstable();
        assert_eq!(ports, [5, 6, 7, 8]);
        let mut ports: Vec<_> = (0..4).map(|_| ring.next().host.port()).collect();
        ports.sort_unstable();
        assert_eq!(ports, [5, 6, 7, 8]);
    }
}
