//! Servers that elect a leader and end before they follow it.

use std::time::Duration;

use znode::Moment;

use super::world::{Layout, World};
use crate::ensemble::peer::Role;

/// The maximum time without a leader in these tests. It is half of `initLimit`.
const OUTAGE_MAX: Duration = Duration::from_millis(500);

/// Starts these servers and waits until one of them is elected. No server follows it yet.
fn elect(participants: u32, servers: &[usize]) -> World {
    let mut world = World::quiet(&Layout::voters(participants));
    world.script = None;
    servers.iter().for_each(|server| world.start(*server));
    let is_elected = |world: &World| {
        let cores = world.servers.iter().filter_map(|server| server.core.as_ref());
        let mut peers = cores.filter_map(|core| core.peer.as_ref());
        peers.any(|peer| matches!(peer.role, Role::Leading(_)))
    };
    while !is_elected(&world) {
        assert!(world.step(Moment::NEVER), "the simulation has no events left");
    }
    world
}

/// Returns whether a leader begins to serve clients within [`OUTAGE_MAX`].
fn gets_a_leader(world: &mut World) -> bool {
    let end = world.now + OUTAGE_MAX;
    while !world.has_leader() && world.step(end) {}
    world.has_leader()
}

/// Apache's issue ZOOKEEPER-3109.
#[test]
fn leader_gives_up_soon_if_its_only_voter_has_restarted() {
    let mut world = elect(3, &[0, 1]);
    world.kill(0);
    world.start(0);
    assert!(gets_a_leader(&mut world));
}

#[test]
fn leader_gives_up_soon_if_a_voter_has_crashed() {
    let mut world = elect(5, &[0, 1, 2]);
    world.kill(0);
    world.start(3);
    world.start(4);
    assert!(gets_a_leader(&mut world));
}
