//! Tests of the state that the handles of a session share.

use std::cell::Cell;
use std::task::{Context, Wake, Waker};

use futures::FutureExt;

use futures::StreamExt;

use super::listeners::add_listener;
use super::*;
use crate::io::event_queue::EVENTS_MAX;
use crate::io::event_queue::EventReceiver;
use crate::io::net::tcp::TcpConnector;
use crate::types::path::Path;

fn read<T>(mut events: EventReceiver<T>) -> Vec<T> {
    std::iter::from_fn(|| events.next().now_or_never().flatten()).collect()
}

fn shared() -> Shared {
    Shared::new(Arc::new(TcpConnector), Scheme::Tcp, SessionId(1), Duration::ZERO, 0)
}

/// A waker that reads the state of the session at once.
struct ReadState(Arc<Shared>, Mutex<Vec<State>>);

impl Wake for ReadState {
    fn wake(self: Arc<Self>) {
        self.1.lock().push(self.0.change().state);
    }
}

impl StateListener for ReadState {
    fn state_changed(&self) {
        self.1.lock().push(self.0.change().state);
    }
}

#[test]
fn state_listener_can_read_the_state_of_the_session() {
    let shared = Arc::new(shared());
    let reader = Arc::new(ReadState(Arc::clone(&shared), Mutex::default()));
    let listener = Arc::downgrade(&reader);
    shared.add_state_listener(listener);
    shared.enter(State::Suspect, None);
    assert_eq!(*reader.1.lock(), [State::Suspect]);
}

#[test]
fn waker_of_a_listener_can_read_the_state_of_the_session() {
    let shared = Arc::new(shared());
    let reader = Arc::new(ReadState(Arc::clone(&shared), Mutex::default()));
    let waker = Waker::from(Arc::clone(&reader));
    let mut states = shared.states();
    while states.poll_next_unpin(&mut Context::from_waker(&waker)).is_ready() {}
    shared.enter(State::Suspect, None);
    assert_eq!(*reader.1.lock(), [State::Suspect]);
}

#[cfg(feature = "__tls")]
#[test]
fn timeout_does_not_hide_a_refused_certificate() {
    use crate::error::tls::{TlsError, TlsFault};

    let shared = shared();
    let servers: crate::ConnectString = "zk1:2181,zk2:2181".parse().unwrap();
    let [first, second] = servers.hosts() else { panic!("there are two servers") };
    let reports_tls = |host, error: io::Error| {
        shared.attempt_failed(host, error);
        TlsError::of(&shared.last_error().unwrap()).is_some()
    };
    assert!(reports_tls(first, io::Error::other(TlsError::new(TlsFault::WrongName))));
    assert!(!reports_tls(second, io::ErrorKind::TimedOut.into()), "it is another server");
    assert!(reports_tls(first, io::ErrorKind::TimedOut.into()));
    assert!(!reports_tls(first, io::ErrorKind::ConnectionRefused.into()));
}

#[cfg(feature = "__tls")]
#[test]
fn unfinished_lookup_does_not_hide_a_refused_certificate() {
    use crate::error::tls::{TlsError, TlsFault};

    let shared = shared();
    let servers: crate::ConnectString = "zk1:2181,zk2:2181".parse().unwrap();
    let hosts = servers.hosts();
    shared.attempt_failed(&hosts[0], io::Error::other(TlsError::new(TlsFault::WrongName)));
    shared.set_unresolved(hosts.iter());
    let [refused, unresolved] = &shared.attempts()[..] else { panic!("there are two servers") };
    assert!(refused.tls_failure().is_some(), "{refused}");
    assert!(unresolved.to_string().contains("cannot resolve zk2"), "{unresolved}");
}

/// Checks that the number of listeners that were looked at is proportional to the number of
/// subscriptions.
#[test]
fn many_listeners_are_added_in_linear_time() {
    let looks = Cell::new(0);
    let mut listeners = Vec::new();
    for listener in 0..10_000 {
        // Every other one is dropped before the next look.
        add_listener(&mut listeners, listener, |listener| {
            looks.set(looks.get() + 1);
            listener % 2 == 1
        });
    }
    assert!(looks.get() < 20_000, "{} listeners were looked at", looks.get());
    let left = listeners.iter().filter(|listener| *listener % 2 == 0).count();
    assert_eq!(left, 5_000);
    assert!(listeners.len() < 10_000, "no dropped listener was removed");
}

#[test]
fn only_the_newest_unread_changes_are_kept() {
    const CHANGES: u64 = 100_000;

    let shared = shared();
    let chroot = Chroot::new(Path::parse("/").unwrap());
    let (states, events) = (shared.states(), shared.events(chroot));
    for change in 1..=CHANGES {
        let state = if change % 2 == 0 { State::Connected } else { State::Suspect };
        shared.enter(state, None);
    }
    let dropped = CHANGES - EVENTS_MAX as u64;

    let states = read(states);
    assert_eq!(states[0], None);
    let generations: Vec<_> = states.iter().flatten().map(|state| state.generation).collect();
    assert_eq!(generations, Vec::from_iter(dropped + 1..=CHANGES));

    let events = read(events);
    assert_eq!(events[0], ClientEvent::Lagged(dropped));
    assert_eq!(events[1..].len(), EVENTS_MAX);
    assert_eq!(events.last(), Some(&ClientEvent::State(shared.change())));
}
