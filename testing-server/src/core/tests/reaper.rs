//! Tests of the reaper: which nodes it deletes, when, and how fast.

use super::*;

const CHECK: Duration = Duration::from_secs(60);

fn container(world: &mut World, conn: ConnId, path: &str) {
    assert_eq!(world.error(conn, OpCode::CreateContainer, &create(path, 4)), ErrorCode::Ok);
}

fn exists(world: &World, path: &str) -> bool {
    world.core.replica.tree.node(path.as_bytes()).is_some()
}

/// Lets time pass in steps that keep the session alive. Returns the events that the client
/// received.
fn pass(world: &mut World, conn: ConnId, time: Duration) -> Vec<(EventType, String)> {
    let end = world.now + time;
    let mut events = Vec::new();
    while world.now < end {
        let left = end.since(world.now);
        world.pass(left.min(Duration::from_secs(5)));
        events.extend(world.events(conn));
        world.call(conn, OpCode::Exists, &read("/", false));
    }
    events
}

#[test]
fn container_is_deleted_only_after_its_last_child_was_deleted() {
    let mut world = World::new();
    let c = world.connect();
    container(&mut world, c, "/used");
    container(&mut world, c, "/unused");
    world.create(c, "/used/child");
    pass(&mut world, c, CHECK);
    assert!(exists(&world, "/used"), "it has a child");
    world.delete(c, "/used/child");
    assert!(exists(&world, "/used"), "the reaper searches once a minute");
    world.call(c, OpCode::GetData, &read("/used", true));
    let events = pass(&mut world, c, CHECK);
    assert!(!exists(&world, "/used"));
    assert!(exists(&world, "/unused"));
    assert_eq!(events, [(EventType::NodeDeleted, "/used".to_owned())]);
}

#[test]
fn nested_containers_are_deleted_one_level_at_a_time() {
    let mut world = World::new();
    let c = world.connect();
    container(&mut world, c, "/a");
    container(&mut world, c, "/a/b");
    world.create(c, "/a/b/c");
    world.delete(c, "/a/b/c");
    pass(&mut world, c, CHECK);
    assert_eq!((exists(&world, "/a"), exists(&world, "/a/b")), (true, false));
    pass(&mut world, c, CHECK);
    assert!(!exists(&world, "/a"));
}

/// A container is unused if it never had a child.
#[test]
fn unused_container_is_deleted_after_a_configurable_time() {
    let never_used = Some(Duration::from_secs(90));
    let settings = Settings::with_rules(|rules| rules.container_never_used_max = never_used);
    let mut world = World::with(settings);
    let c = world.connect();
    container(&mut world, c, "/unused");
    pass(&mut world, c, CHECK);
    assert!(exists(&world, "/unused"));
    pass(&mut world, c, CHECK);
    assert!(!exists(&world, "/unused"));
}

/// Only a write of the node's data has this effect, not a change of its children.
#[test]
fn writing_a_node_restarts_its_time_to_live() {
    let mut world = World::new();
    let c = world.connect();
    for path in ["/a", "/b", "/busy"] {
        let made = world.error(c, OpCode::CreateTtl, &create_ttl(path, 5, 70_000));
        assert_eq!(made, ErrorCode::Ok);
    }
    world.create(c, "/busy/child");
    pass(&mut world, c, Duration::from_secs(60));
    world.set_data(c, "/b", b"again");
    pass(&mut world, c, Duration::from_secs(60));
    let left = ["/a", "/b", "/busy"].map(|path| exists(&world, path));
    assert_eq!(left, [false, true, true]);
    pass(&mut world, c, Duration::from_secs(60));
    assert!(!exists(&world, "/b"));
    world.delete(c, "/busy/child");
    pass(&mut world, c, Duration::from_secs(60));
    assert!(!exists(&world, "/busy"), "changed children do not extend its lifetime");
}

/// The clock of a machine is set by an hour, or the machine was suspended for an hour.
#[test]
fn jump_of_the_wall_clock_does_not_shorten_the_time_to_live() {
    const HOUR_MS: i64 = 3_600_000;
    let mut world = World::new();
    let c = world.connect();
    let create = |world: &mut World, path: &str| {
        let made = world.error(c, OpCode::CreateTtl, &create_ttl(path, 5, 90_000));
        assert_eq!(made, ErrorCode::Ok);
    };
    create(&mut world, "/before");
    pass(&mut world, c, Duration::from_secs(10));
    let right_ms = world.core.replica.wall_ms(world.now) + HOUR_MS;
    world.core.replica.correct_clock(world.now, right_ms.cast_unsigned());
    assert_eq!(world.core.replica.wall_ms(world.now), right_ms);
    create(&mut world, "/after");
    pass(&mut world, c, Duration::from_secs(50));
    assert!(exists(&world, "/before"), "only a minute has passed");
    // The reaper deletes one node after the other.
    pass(&mut world, c, CHECK + Duration::from_secs(1));
    assert_eq!(["/before", "/after"].map(|path| exists(&world, path)), [false, false]);
}

#[test]
fn reaper_spreads_its_deletions_over_a_minute() {
    let settings = Settings::with_rules(|rules| rules.containers_per_minute_max = 60);
    let mut world = World::with(settings);
    let c = world.connect();
    for n in 0..5 {
        container(&mut world, c, &format!("/c{n}"));
        world.create(c, &format!("/c{n}/child"));
        world.delete(c, &format!("/c{n}/child"));
    }
    let before = world.core.replica.tree.len();
    pass(&mut world, c, CHECK);
    assert_eq!(before - world.core.replica.tree.len(), 1);
    assert_eq!(world.core.next_deadline().since(world.now), Duration::from_millis(100));
    pass(&mut world, c, Duration::from_secs(3));
    assert_eq!(before - world.core.replica.tree.len(), 4);
}

#[test]
fn reaper_needs_no_timer_if_there_are_no_containers() {
    let mut world = World::new();
    assert_eq!(world.core.replica.reaper_deadline(), Moment::NEVER);
    let c = world.connect();
    container(&mut world, c, "/c");
    assert_ne!(world.core.replica.reaper_deadline(), Moment::NEVER);
    world.delete(c, "/c");
    assert_eq!(world.core.replica.reaper_deadline(), Moment::NEVER);
}

#[test]
fn container_is_kept_while_a_child_is_being_created() {
    let mut world = World::new();
    let c = world.connect();
    container(&mut world, c, "/c");
    world.create(c, "/c/child");
    world.delete(c, "/c/child");
    world.slow_disk = true;
    world.send(c, OpCode::Create.code(), &create("/c/late", 0));
    let zxid = world.core.replica.last_processed;
    pass_slowly(&mut world, CHECK);
    world.persist();
    assert!(exists(&world, "/c/late"));
    assert!(
        world.core.replica.last_processed > Zxid(zxid.0 + 1),
        "the transaction that deletes the container was refused"
    );
}

fn pass_slowly(world: &mut World, time: Duration) {
    world.pass(time.saturating_sub(Duration::from_secs(1)));
    world.pass(Duration::from_secs(1));
}

/// The reaper finds many nodes at once and deletes them one at a time.
#[test]
fn ordinary_node_that_replaces_a_container_is_not_deleted() {
    let settings = Settings::with_rules(|rules| rules.containers_per_minute_max = 60);
    let mut world = World::with(settings);
    let c = world.connect();
    for path in ["/c0", "/c1", "/c2"] {
        container(&mut world, c, path);
        world.create(c, &format!("{path}/child"));
        world.delete(c, &format!("{path}/child"));
    }
    pass(&mut world, c, CHECK);
    let paths = ["/c0", "/c1", "/c2"];
    let left: Vec<_> = paths.into_iter().filter(|path| exists(&world, path)).collect();
    assert_eq!(left.len(), 2);
    world.delete(c, left[0]);
    world.create(c, left[0]);
    pass(&mut world, c, Duration::from_secs(10));
    assert_eq!([exists(&world, left[0]), exists(&world, left[1])], [true, false]);
}
