//! Tests of the request throttle, which works like Apache's.

use super::*;
use crate::core::pipeline::throttle::ThrottleSettings;

const MS: fn(u64) -> Duration = Duration::from_millis;

fn world(throttle: ThrottleSettings) -> (World, ConnId, ConnId) {
    let mut world = World::with(Settings::with_rules(|rules| rules.throttle = throttle));
    let (c, d) = (world.connect(), world.connect());
    world.create(c, "/a");
    world.slow_disk = true;
    (world, c, d)
}

fn two() -> ThrottleSettings {
    ThrottleSettings { requests_max: Some(2), ..ThrottleSettings::default() }
}

/// Returns the received replies with their xids.
fn answers(world: &mut World, conn: ConnId) -> Vec<(Xid, ErrorCode)> {
    std::iter::from_fn(|| world.take(conn))
        .map(|answer| (answer.header.xid, answer.header.error))
        .collect()
}

#[test]
fn requests_above_the_limit_wait_and_are_processed_in_order() {
    let (mut world, c, d) = world(two());
    let writes: Vec<Xid> =
        (0..5).map(|_| world.send(c, OpCode::SetData.code(), &set_data("/a", b"x", -1))).collect();
    let read = world.send(d, OpCode::Exists.code(), &read("/a", false));
    assert_eq!(
        (world.appended.len(), world.core.replica.throttle.len()),
        (5, 4),
        "two of five writes are in progress; the others and the read wait"
    );
    assert!(answers(&mut world, d).is_empty());
    world.persist();
    assert_eq!(answers(&mut world, c).len(), 2);
    assert_eq!(world.core.replica.throttle.len(), 2);
    world.persist();
    world.persist();
    let last = answers(&mut world, c);
    assert_eq!(last.iter().map(|(xid, _)| *xid).collect::<Vec<_>>(), writes[2..]);
    let seen = answers(&mut world, d);
    assert_eq!(seen, [(read, ErrorCode::Ok)], "after the writes that arrived before");
    assert!(world.core.replica.throttle.is_empty());
}

#[test]
fn server_forgets_waiting_requests_at_a_restart() {
    let mut world = World::with(Settings::with_rules(|rules| {
        rules.throttle = ThrottleSettings { requests_max: Some(1), ..ThrottleSettings::default() };
        rules.large_request_threshold = Some(1000);
        rules.large_request_bytes_max = 5000;
    }));
    let c = world.connect();
    world.create(c, "/a");
    let large = [0; 2000];
    world.slow_disk = true;
    for _ in 0..2 {
        world.send(c, OpCode::SetData.code(), &set_data("/a", &large, -1));
    }
    assert_eq!(world.core.replica.throttle.len(), 1);
    world.step(Input::Restart);
    world.persist();
    world.slow_disk = false;
    let c = world.connect();
    assert_eq!(world.set_data(c, "/a", &[0; 4500]).data_length, 4500);
}

/// The replies still arrive in the order of the requests.
#[test]
fn request_that_waited_too_long_is_refused() {
    let (mut world, c, _) = world(ThrottleSettings { wait_max: Some(MS(100)), ..two() });
    for _ in 0..2 {
        world.send(c, OpCode::SetData.code(), &set_data("/a", b"x", -1));
    }
    let late = world.send(c, OpCode::Create.code(), &create("/late", 0));
    let ops = vec![MultiOp::Create(OpCode::Create, create("/late", 0))];
    let multi = world.send(c, OpCode::Multi.code(), &MultiRequest { ops });
    world.frame(c, &request(Xid::PING, OpCode::Ping.code(), &Empty));
    world.pass(MS(101));
    let punctual = world.send(c, OpCode::Exists.code(), &read("/late", false));
    answers(&mut world, c);
    let zxid = world.core.replica.last_prepared;
    world.persist();
    let expected = [
        (late, ErrorCode::ThrottledOp),
        (multi, ErrorCode::ThrottledOp),
        (Xid::PING, ErrorCode::Ok),
        (punctual, ErrorCode::NoNode),
    ];
    assert_eq!(answers(&mut world, c)[2..], expected);
    assert_eq!(world.core.replica.last_prepared, zxid, "no zxid is taken");
    assert_eq!(world.core.replica.stats.throttled, 2);
}

#[test]
fn close_session_is_never_refused() {
    let (mut world, c, d) = world(ThrottleSettings { wait_max: Some(MS(1)), ..two() });
    for _ in 0..2 {
        world.send(d, OpCode::SetData.code(), &set_data("/a", b"x", -1));
    }
    world.frame(c, &request(Xid(90), OpCode::CloseSession.code(), &Empty));
    world.send(c, OpCode::Create.code(), &create("/behind", 1));
    world.pass(MS(50));
    world.slow_disk = false;
    world.persist();
    world.persist();
    assert!(world.is_closed(c));
    assert_eq!(world.core.replica.session_views().len(), 1);
    assert!(world.stat(d, "/behind").is_none());
}

#[test]
fn held_requests_of_a_disconnected_client_are_dropped() {
    let (mut world, c, d) = world(two());
    for _ in 0..2 {
        world.send(d, OpCode::SetData.code(), &set_data("/a", b"x", -1));
    }
    world.send(c, OpCode::Create.code(), &create("/left", 0));
    world.step(Input::Closed { conn: c });
    assert!(world.core.replica.throttle.is_empty());
    world.slow_disk = false;
    world.persist();
    assert!(world.stat(d, "/left").is_none());
}

#[test]
fn request_older_than_the_session_timeout_closes_the_connection() {
    let (mut world, _, d) = world(ThrottleSettings { drop_late: true, ..two() });
    let (short, ..) = {
        world.slow_disk = false;
        let connected = world.connect_for(200);
        world.slow_disk = true;
        connected
    };
    for _ in 0..2 {
        world.send(d, OpCode::SetData.code(), &set_data("/a", b"x", -1));
    }
    world.send(short, OpCode::Create.code(), &create("/old", 0));
    // The server has not processed a tick since then, so the session has not expired yet.
    world.now += MS(201);
    world.slow_disk = false;
    world.persist();
    assert!(world.is_closed(short));
    assert!(world.stat(d, "/old").is_none());
}

/// Tests the protection against exhaustion.
#[test]
fn limit_of_waiting_requests_includes_throttled_requests() {
    let settings = Settings::with_rules(|rules| {
        rules.throttle = two();
        rules.outstanding_max = 10;
    });
    let mut world = World::with(settings);
    let c = world.connect();
    world.create(c, "/a");
    world.slow_disk = true;
    for _ in 0..10 {
        assert!(!world.core.replica.is_throttled(c));
        world.send(c, OpCode::SetData.code(), &set_data("/a", b"x", -1));
    }
    assert!(world.core.replica.is_throttled(c));
    while !world.core.replica.throttle.is_empty() {
        world.persist();
    }
    assert!(!world.core.replica.is_throttled(c));
}
