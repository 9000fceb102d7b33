//! [`KnownAddresses`]: looks up the hosts of other servers, and remembers their addresses for the
//! time in which the name server does not answer.
//!
//! An ensemble that has lost its leader must be able to elect another one during such a time. As in
//! Apache's servers, the addresses of the last successful lookup then count. They also count when
//! another server connects, and its certificate has to belong to its host.

use std::collections::BTreeMap;
#[cfg(feature = "__tls")]
use std::net::IpAddr;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use std::{io, mem};

use futures::FutureExt;
use tokio::sync::watch;
use tokio::time::timeout;
use znode::HostPort;

use crate::io::listen_attempts::{self, Resolver};

/// How long an attempt to connect waits for a lookup if earlier addresses of the host are known.
const LOOKUP_WAIT: Duration = Duration::from_secs(1);

/// The maximum number of hosts whose addresses are remembered. A stranger on the election port can
/// name any host.
const HOSTS_MAX: usize = 256;

/// The addresses of other servers. Clones refer to the same addresses.
#[derive(Clone, Default)]
pub(crate) struct KnownAddresses(Arc<Mutex<BTreeMap<String, Host>>>);

type Host = Arc<watch::Sender<State>>;

/// What is known of a host.
#[derive(Default)]
struct State {
    /// The result of the last successful lookup. Empty if there was none.
    addresses: Vec<SocketAddr>,
    /// Why the last lookup has failed, if it has.
    error: Option<String>,
    /// Whether a lookup is running. There is at most one at a time.
    is_running: bool,
}

/// The addresses of a host.
#[derive(Debug)]
pub(super) struct Found {
    /// The addresses, with the port 0.
    pub(super) addresses: Vec<SocketAddr>,
    /// Why the addresses are those of an earlier lookup. `None` if they are new.
    pub(super) outdated: Option<io::Error>,
}

impl KnownAddresses {
    /// Returns the addresses of a host. If earlier ones are known, this takes at most
    /// [`LOOKUP_WAIT`]. A slower lookup continues, and later calls return its result.
    ///
    /// # Errors
    /// The lookup has failed, and no earlier addresses are known.
    pub(super) async fn look_up(&self, host: &str, resolver: Resolver) -> io::Result<Found> {
        let state = self.begin(host, resolver);
        let is_known = !state.borrow().addresses.is_empty();
        if is_known {
            // If the time is up, the earlier addresses are used.
            let _ = timeout(LOOKUP_WAIT, ended(&state)).await;
        } else {
            ended(&state).await;
        }
        state.borrow().found()
    }

    /// Returns whether a host has this address. An address that an earlier lookup has found counts
    /// at once, so that a slow name server delays no election. The lookup then continues, and later
    /// calls use its result.
    #[cfg(feature = "__tls")]
    pub(super) async fn has_address(
        &self,
        host: &str,
        address: IpAddr,
        resolver: Resolver,
    ) -> bool {
        let state = self.begin(host, resolver);
        let is_found = || {
            let state = state.borrow();
            state.addresses.iter().any(|found| found.ip().to_canonical() == address.to_canonical())
        };
        if is_found() {
            return true;
        }
        ended(&state).await;
        is_found()
    }

    /// Begins to look up a host, unless this is already being done. Returns the state of the host.
    fn begin(&self, host: &str, resolver: Resolver) -> Host {
        let state = self.host(host);
        if state.send_if_modified(State::begin) {
            let lookup = listen_attempts::look_up(HostPort::new(host, 0), resolver);
            let state = Arc::clone(&state);
            tokio::spawn(
                async move {
                    let found = lookup.await;
                    state.send_modify(|state| state.end(found));
                }
                .boxed(),
            );
        }
        state
    }

    fn host(&self, host: &str) -> Host {
        let mut hosts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = hosts.get(host) {
            return Arc::clone(known);
        }
        let new = Arc::new(watch::Sender::new(State::default()));
        if hosts.len() < HOSTS_MAX {
            hosts.insert(host.to_owned(), Arc::clone(&new));
        }
        new
    }
}

/// Waits until the lookup of a host has ended.
async fn ended(host: &watch::Sender<State>) {
    let mut changes = host.subscribe();
    // This fails only after the sender was dropped, which the caller holds.
    drop(changes.wait_for(|state| !state.is_running).await);
}

impl State {
    /// Begins a lookup if none is running. Returns whether a lookup has begun.
    fn begin(&mut self) -> bool {
        !mem::replace(&mut self.is_running, true)
    }

    fn end(&mut self, found: io::Result<Vec<SocketAddr>>) {
        self.is_running = false;
        match found {
            Ok(addresses) => (self.addresses, self.error) = (addresses, None),
            Err(error) => self.error = Some(error.to_string()),
        }
    }

    fn found(&self) -> io::Result<Found> {
        let problem = match self.is_running {
            true => Some("the name server does not answer"),
            false => self.error.as_deref(),
        };
        match problem.map(io::Error::other) {
            Some(error) if self.addresses.is_empty() => Err(error),
            outdated => Ok(Found { addresses: self.addresses.clone(), outdated }),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::sync::atomic::{AtomicU8, Ordering};

    use tokio::time::sleep;
    use znode::Resolving;

    use super::*;

    /// Returns the address that the lookup with this number finds.
    fn address(lookup: u8) -> SocketAddr {
        SocketAddr::from(([10, 0, 0, lookup], 0))
    }

    #[tokio::test(start_paused = true)]
    async fn last_known_address_is_used_while_the_name_server_fails() {
        static LOOKUPS: AtomicU8 = AtomicU8::new(0);
        let resolver = |_: &HostPort| -> Resolving {
            match LOOKUPS.fetch_add(1, Ordering::Relaxed) {
                0 | 2 => Box::pin(async { Err(io::Error::other("SERVFAIL")) }),
                1 => Box::pin(async { Ok(vec![address(1)]) }),
                _ => Box::pin(pending()),
            }
        };
        let names = KnownAddresses::default();
        let error = names.look_up("zk1", resolver).await.unwrap_err();
        assert_eq!(error.to_string(), "SERVFAIL");
        let silence = "the name server does not answer";
        for expected in [None, Some("SERVFAIL"), Some(silence), Some(silence)] {
            let found = names.look_up("zk1", resolver).await.unwrap();
            assert_eq!(found.addresses, [address(1)]);
            assert_eq!(found.outdated.map(|error| error.to_string()).as_deref(), expected);
        }
        assert_eq!(LOOKUPS.load(Ordering::Relaxed), 4, "one lookup at a time");
    }

    #[tokio::test(start_paused = true)]
    async fn host_is_looked_up_again_after_a_lookup_without_an_answer() {
        static LOOKUPS: AtomicU8 = AtomicU8::new(0);
        let resolver = |_: &HostPort| -> Resolving {
            match LOOKUPS.fetch_add(1, Ordering::Relaxed) {
                0 => Box::pin(pending()),
                _ => Box::pin(async { Ok(vec![address(1)]) }),
            }
        };
        let names = KnownAddresses::default();
        let first = timeout(Duration::from_secs(3600), names.look_up("zk1", resolver)).await;
        let error = first.expect("the lookup has a time limit").unwrap_err().to_string();
        assert!(error.contains("zk1"), "{error}");
        assert_eq!(names.look_up("zk1", resolver).await.unwrap().addresses, [address(1)]);
    }

    /// Otherwise, a name server that does not answer would prevent elections.
    #[cfg(feature = "__tls")]
    #[tokio::test(start_paused = true)]
    async fn remembered_address_counts_without_waiting_for_a_lookup() {
        static LOOKUPS: AtomicU8 = AtomicU8::new(0);
        let resolver = |_: &HostPort| -> Resolving {
            match LOOKUPS.fetch_add(1, Ordering::Relaxed) {
                0 => Box::pin(async { Ok(vec![address(1)]) }),
                _ => Box::pin(pending()),
            }
        };
        let names = KnownAddresses::default();
        for _ in 0..3 {
            let found = names.has_address("zk1", address(1).ip(), resolver);
            // The second lookup takes much longer than that.
            assert!(timeout(LOOKUP_WAIT / 2, found).await.expect("it does not wait"));
        }
        assert!(!names.has_address("zk1", address(2).ip(), resolver).await);
    }

    #[cfg(feature = "__tls")]
    #[tokio::test]
    async fn new_address_of_a_host_is_looked_up() {
        static LOOKUPS: AtomicU8 = AtomicU8::new(0);
        let resolver = |_: &HostPort| -> Resolving {
            let lookup = LOOKUPS.fetch_add(1, Ordering::Relaxed);
            Box::pin(async move { Ok(vec![address(lookup)]) })
        };
        let names = KnownAddresses::default();
        for lookup in 0..3 {
            assert!(names.has_address("zk1", address(lookup).ip(), resolver).await);
        }
    }

    /// Otherwise, a server that has moved would never be found if each lookup takes long.
    #[tokio::test(start_paused = true)]
    async fn result_of_a_slow_lookup_is_used_by_the_next_attempt() {
        static LOOKUPS: AtomicU8 = AtomicU8::new(0);
        let resolver = |_: &HostPort| -> Resolving {
            let lookup = LOOKUPS.fetch_add(1, Ordering::Relaxed);
            Box::pin(async move {
                sleep(5 * LOOKUP_WAIT).await; // virtual: the clock is paused
                Ok(vec![address(lookup)])
            })
        };
        let names = KnownAddresses::default();
        for expected in [0, 0, 1, 2] {
            let found = names.look_up("zk1", resolver).await.unwrap();
            assert_eq!(found.addresses, [address(expected)]);
            sleep(5 * LOOKUP_WAIT).await; // This moves the paused clock.
        }
    }
}
