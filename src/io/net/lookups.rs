//! Looks up the addresses of servers while the session tries other servers.

use std::io;
use std::net::SocketAddr;
use std::task::{Context, Poll};
use std::time::Duration;

use super::transport::Resolving;
use crate::hosts::connect_string::HostPort;
use crate::io::rt::clock::Clock;
use crate::types::moment::Moment;

/// How long addresses may be used after a lookup has found them. The time is long enough for the
/// client to try all other servers first, and so short that the server probably still has the same
/// addresses.
const ADDRESS_TTL: Duration = Duration::from_secs(30);

/// The maximum number of addresses whose last use is remembered. No ensemble has as many servers
/// for clients.
const USED_MAX: usize = 64;

/// The running lookups of a session, at most one for each server, and the addresses that they have
/// found. The session limits how many lookups run at once.
pub(in crate::io) struct Lookups {
    list: Vec<Lookup>,
    used: UsedAddresses,
}

/// The addresses with which attempts to connect have begun, the newest last.
///
/// A supervisor carries them into its next session. One attempt can fill the whole connect timeout,
/// so each session would otherwise try only the first address of a name.
#[derive(Debug, Clone, Default)]
pub(crate) struct UsedAddresses(Vec<SocketAddr>);

struct Lookup {
    host: HostPort,
    state: State,
}

enum State {
    Running(Resolving),
    Found(Found),
}

struct Found {
    addresses: Vec<SocketAddr>,
    found_at: Moment,
    /// Whether [`Lookups::next`] has returned this result since the session last asked for it.
    is_reported: bool,
}

impl Lookups {
    pub(in crate::io) fn new(used: UsedAddresses) -> Self {
        Self { list: Vec::new(), used }
    }

    pub(in crate::io) fn used(&self) -> &UsedAddresses {
        &self.used
    }

    /// Starts to look up the addresses of a server. If they were found a short time ago,
    /// [`next`](Self::next) returns that result again instead.
    pub(in crate::io) fn start(
        &mut self,
        now: Moment,
        host: &HostPort,
        resolve: impl FnOnce() -> Resolving,
    ) {
        self.list.retain(|lookup| match &lookup.state {
            State::Running(_) => true,
            State::Found(found) => now < found.found_at + ADDRESS_TTL,
        });

        match self.list.iter_mut().find(|lookup| lookup.host == *host) {
            Some(Lookup { state: State::Found(found), .. }) => found.is_reported = false,
            Some(Lookup { state: State::Running(_), .. }) => {}
            None => {
                let state = State::Running(resolve());
                self.list.push(Lookup { host: host.clone(), state });
            }
        }
    }

    /// Stops the lookup of a server, and forgets the addresses that it has found.
    pub(in crate::io) fn cancel(&mut self, host: &HostPort) {
        self.list.retain(|lookup| lookup.host != *host);
    }

    /// Stores the addresses of a server that a probe has found. Does nothing if the server is being
    /// looked up.
    pub(in crate::io) fn insert(
        &mut self,
        now: Moment,
        host: &HostPort,
        addresses: Vec<SocketAddr>,
    ) {
        if self.list.iter().all(|lookup| lookup.host != *host) {
            let state = State::Found(Found { addresses, found_at: now, is_reported: true });
            self.list.push(Lookup { host: host.clone(), state });
        }
    }

    /// Removes and returns the addresses of a server, so that the next attempt looks them up again.
    ///
    /// The first one is an address with which no attempt has begun, or else the one whose last
    /// attempt was the longest time ago. Otherwise, if the server at one address accepts
    /// connections but does not serve clients, the client would never reach the other addresses.
    pub(in crate::io) fn take(&mut self, host: &HostPort) -> Vec<SocketAddr> {
        let found = self.list.extract_if(.., |lookup| lookup.host == *host).next();
        let mut addresses = match found.map(|lookup| lookup.state) {
            Some(State::Found(found)) => found.addresses,
            Some(State::Running(_)) | None => Vec::new(),
        };

        self.used.begin_attempt(&mut addresses);
        addresses
    }

    /// Returns whether no lookup is running, and no addresses are stored.
    pub(in crate::io) fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    /// Returns the servers that are being looked up.
    pub(in crate::io) fn running(&self) -> impl Iterator<Item = &HostPort> {
        let running = self.list.iter().filter(|lookup| matches!(lookup.state, State::Running(_)));
        running.map(|lookup| &lookup.host)
    }

    /// Waits until a lookup has ended, and returns how many addresses it has found. Waits forever
    /// if no lookup is running.
    ///
    /// # Cancel safety
    /// Nothing is lost if the future is dropped: the lookups stay in `self`, and the next call
    /// continues them.
    pub(in crate::io) async fn next(&mut self, clock: &Clock) -> (HostPort, io::Result<usize>) {
        std::future::poll_fn(|cx| self.poll_next(clock, cx)).await
    }

    fn poll_next(
        &mut self,
        clock: &Clock,
        cx: &mut Context<'_>,
    ) -> Poll<(HostPort, io::Result<usize>)> {
        for index in 0..self.list.len() {
            let Lookup { host, state } = &mut self.list[index];
            match state {
                State::Found(found) if found.is_reported => {}
                // `start` has found these addresses in the cache.
                State::Found(found) => {
                    found.is_reported = true;
                    return Poll::Ready((host.clone(), Ok(found.addresses.len())));
                }
                State::Running(resolving) => match resolving.as_mut().poll(cx) {
                    Poll::Pending => {}
                    Poll::Ready(Ok(addresses)) => {
                        let count = addresses.len();
                        let found_at = clock.now();
                        *state = State::Found(Found { addresses, found_at, is_reported: true });
                        return Poll::Ready((host.clone(), Ok(count)));
                    }
                    Poll::Ready(Err(error)) => {
                        // A failure is not cached, so the next attempt looks the server up again.
                        let failed = self.list.remove(index);
                        return Poll::Ready((failed.host, Err(error)));
                    }
                },
            }
        }
        Poll::Pending
    }
}

impl UsedAddresses {
    /// Forgets the newest attempt, so that its address comes before all that were tried earlier.
    pub(crate) fn forget_newest(&mut self) {
        self.0.pop();
    }

    /// Sorts `addresses` by their last use, and records the first one as used.
    fn begin_attempt(&mut self, addresses: &mut [SocketAddr]) {
        // An address that was never used has the position `None`, which sorts first.
        addresses.sort_by_key(|address| self.0.iter().position(|used| used == address));
        let Some(first) = addresses.first() else { return };

        self.0.retain(|used| used != first);
        if self.0.len() == USED_MAX {
            self.0.remove(0);
        }
        self.0.push(*first);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Many name servers return the same addresses in another order each time.
    #[test]
    fn each_attempt_begins_with_another_address() {
        let mut lookups = Lookups::new(UsedAddresses::default());
        let host = HostPort::new("zk", 2181);
        let mut addresses: Vec<_> =
            (1..4).map(|port| SocketAddr::from(([127, 0, 0, 1], port))).collect();
        let mut first_port = || {
            addresses.rotate_left(1);
            lookups.insert(Moment::START, &host, addresses.clone());
            let taken = lookups.take(&host);
            assert_eq!(taken.len(), addresses.len());
            taken[0].port()
        };
        assert_eq!([(); 6].map(|()| first_port()), [2, 3, 1, 2, 3, 1]);
    }

    /// Starts a lookup that finds nothing, and returns the number of addresses that are reported.
    fn look_up(lookups: &mut Lookups, now: Moment, host: &HostPort) -> Poll<usize> {
        lookups.start(now, host, || Box::pin(async { Ok(Vec::new()) }));
        let mut cx = Context::from_waker(std::task::Waker::noop());
        lookups.poll_next(&Clock::start(), &mut cx).map(|(_, found)| found.unwrap())
    }

    #[test]
    fn addresses_are_reported_again_until_they_are_too_old() {
        let mut lookups = Lookups::new(UsedAddresses::default());
        let host = HostPort::new("zk", 2181);
        lookups.insert(Moment::START, &host, vec![SocketAddr::from(([127, 0, 0, 1], 2181))]);

        assert_eq!(look_up(&mut lookups, Moment::START + ADDRESS_TTL / 2, &host), Poll::Ready(1));
        assert_eq!(look_up(&mut lookups, Moment::START + ADDRESS_TTL, &host), Poll::Ready(0));
    }

    #[test]
    fn lookup_that_hangs_is_replaced_only_after_it_was_cancelled() {
        let mut lookups = Lookups::new(UsedAddresses::default());
        let host = HostPort::new("zk", 2181);
        lookups.start(Moment::START, &host, || Box::pin(std::future::pending()));
        assert_eq!(look_up(&mut lookups, Moment::START, &host), Poll::Pending);

        lookups.cancel(&host);
        assert_eq!(look_up(&mut lookups, Moment::START, &host), Poll::Ready(0));
    }
}
