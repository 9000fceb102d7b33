//! A server that serves read-only clients finds a leader again.

use std::time::Duration;

use super::world::{Event, Layout, World};

/// The index of the first leader.
const LEADER: usize = 2;

/// Otherwise clients could read transactions that the server already knows to be uncommitted.
#[test]
fn server_is_not_read_only_while_it_reloads_its_truncated_log() {
    let mut world = World::quiet(&Layout { clients: 1, ..Layout::voters(3) });
    world.read_only_after = Some(Duration::from_millis(300));
    (0..3).for_each(|server| world.start(server));
    world.pass(2);
    world.write_transactions(3);
    // The leader logs a transaction that no other server receives.
    world.cut.extend([0, 1].map(|follower| ((LEADER, follower), Vec::new())));
    world.at(Duration::ZERO, Event::Client(0));
    world.pass(1);
    world.forget_clients();
    world.kill(LEADER);
    world.cut.clear();
    world.pass(2);
    world.write_transactions(3);
    (0..2).for_each(|server| world.kill(server));

    let is_read_only = |world: &World| {
        world.servers[LEADER].core.as_ref().expect("the server runs").is_read_only()
    };
    world.start(LEADER);
    world.pass(2);
    assert!(is_read_only(&world));
    world.script = Some(Vec::new());
    (0..2).for_each(|server| world.start(server));
    let end = world.now + Duration::from_secs(5);
    while is_read_only(&world) {
        assert!(world.step(end), "the server finds no leader");
    }
    while world.step(end) {
        assert!(!is_read_only(&world));
    }
    assert!(world.is_settled());
    let messages = world.script.unwrap_or_default().join("\n");
    assert!(messages.to_lowercase().contains("trunc"), "{messages}");
}
