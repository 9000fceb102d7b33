//! A server loses its disk and restarts without the transactions that it has acknowledged.

use std::time::Duration;

use znode::Moment;

use super::world::{Event, Layout, World};
use crate::core::injected_bugs::Bug;

/// Three servers and one client.
const LAYOUT: Layout = Layout { clients: 1, ..Layout::voters(3) };

impl World {
    pub(super) fn pass(&mut self, seconds: u64) {
        let end = self.now + Duration::from_secs(seconds);
        while self.step(end) {}
    }

    /// Lets the client write until this number of further transactions is committed.
    pub(super) fn write_transactions(&mut self, count: usize) {
        let wanted = self.oracle.len() + count;
        self.at(Duration::ZERO, Event::Client(0));
        while self.oracle.len() < wanted {
            assert!(self.step(Moment::NEVER), "the simulation has no events left");
        }
        self.forget_clients();
        self.pass(2);
    }
}

/// Returns an ensemble in which only the third server has all acknowledged transactions, and is
/// stopped.
fn without_the_third(injected: Option<Bug>) -> World {
    let mut world = World::quiet(&LAYOUT);
    world.script = None;
    world.injected = injected;
    (0..3).for_each(|server| world.start(server));
    world.pass(2);
    world.write_transactions(3);
    world.kill(0);
    world.pass(2);
    world.write_transactions(5);
    world.kill(1);
    world.servers[1].disk.lose();
    world.kill(2);
    world.start(0);
    world.start(1);
    world.pass(30);
    world
}

/// The server votes again after it has synchronized with another server.
#[test]
fn server_that_has_lost_its_data_does_not_vote() {
    let mut world = without_the_third(None);
    assert!(!world.has_leader(), "a leader without all acknowledged writes was elected");
    world.start(2);
    world.pass(2);
    assert!(world.is_settled());
    assert!(!world.servers[1].disk.is_lost);
    let digests = world.digests();
    assert!(digests.iter().all(|digest| *digest == digests[0]), "{digests:?}");
    // After it has synchronized, the server votes again.
    world.kill(2);
    world.pass(2);
    assert!(world.has_leader());
}

/// The ensemble then elects a leader without all acknowledged writes.
#[test]
fn injected_bug_lets_a_server_vote_without_its_data() {
    assert!(without_the_third(Some(Bug::MissingDataTrusted)).has_leader());
}
