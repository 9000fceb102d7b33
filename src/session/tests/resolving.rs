//! Tests of lookups of servers that take long, fail, or end after those of other servers.

use super::*;

const SECOND: Duration = Duration::from_secs(1);

/// Returns a session that is looking up `servers` servers, and these servers in the order in which
/// it tries them.
fn looking_up(servers: u16) -> (Pair, Vec<HostPort>) {
    let connect_timeout = Duration::from_secs(60);
    let mut pair = Pair::connected();
    pair.session = Session::new(
        Moment::START,
        Config { hosts: ring(1..servers + 1), connect_timeout, ..config() },
    );
    pair.looks_up = true;
    pair.step(Input::Tick);
    pair.wait(10 * SECOND);
    let turns = pair.log().into_iter().map(|word| {
        let (word, port) = word.split_once(" zk:").unwrap();
        assert_eq!(word, "resolve");
        HostPort::new("zk", port.parse().unwrap())
    });
    (pair, turns.collect())
}

#[test]
fn slow_lookup_runs_once_and_is_never_restarted() {
    let (_, turns) = looking_up(3);
    let mut ports: Vec<_> = turns.iter().map(HostPort::port).collect();
    ports.sort_unstable();
    assert_eq!(ports, [1, 2, 3]);
}

#[test]
fn slow_lookup_does_not_shorten_the_next_connection_attempt() {
    let (mut pair, turns) = looking_up(2);
    pair.step(Input::Resolved { host: turns[0].clone(), addresses: 1 });
    assert_eq!(pair.log(), [format!("connect {}", turns[0])]);
    // An attempt has 4.5 s: the session timeout, shared by two servers.
    pair.wait(4 * SECOND);
    pair.shake_hands(7);
    assert_eq!(pair.log(), ["state Connected"]);
}

/// A name may lead to several servers, of which the first one does not reply.
#[test]
fn number_of_addresses_limits_the_time_for_each_connection_attempt() {
    for (addresses, limit) in [(1, T), (2, T / 2), (3, T / 3), (100, T / 3)] {
        let (mut pair, turns) = looking_up(1);
        pair.step(Input::Resolved { host: turns[0].clone(), addresses });
        pair.step(Input::Connected);
        assert_eq!(pair.log(), ["connect zk:1"]);
        pair.wait(limit - Duration::from_millis(1));
        assert!(pair.log().is_empty());
        pair.wait(Duration::from_millis(1));
        assert_eq!(pair.log(), ["disconnect"]);
    }
}

#[test]
fn slow_lookup_does_not_delay_other_servers() {
    let (mut pair, turns) = looking_up(3);
    pair.step(Input::Resolved { host: turns[2].clone(), addresses: 1 });
    assert_eq!(pair.log(), [format!("connect {}", turns[2])]);
    pair.step(Input::Resolved { host: turns[0].clone(), addresses: 1 });
    assert!(pair.log().is_empty(), "only one connection at a time");
    pair.shake_hands(7);
    assert_eq!(pair.log(), ["state Connected"]);
}

#[test]
fn refused_connection_does_not_interrupt_a_lookup() {
    let (mut pair, turns) = looking_up(2);
    pair.step(Input::Resolved { host: turns[1].clone(), addresses: 1 });
    pair.step(Input::Broken);
    pair.wait(2 * SECOND);
    let log = pair.log();
    assert_eq!(log[0], format!("connect {}", turns[1]));
    assert!(!log.contains(&format!("resolve {}", turns[0])), "it is still running: {log:?}");
    pair.step(Input::Resolved { host: turns[0].clone(), addresses: 1 });
    assert_eq!(pair.log(), [format!("connect {}", turns[0])]);
}

#[test]
fn failed_lookups_are_repeated_after_a_delay() {
    let (mut pair, turns) = looking_up(2);
    for host in turns {
        assert!(pair.log().is_empty());
        pair.step(Input::Unresolved(host));
    }
    pair.wait(SECOND);
    assert!(pair.log()[0].starts_with("resolve zk:"));
}

#[test]
fn number_of_running_lookups_is_limited() {
    let (mut pair, turns) = looking_up(30);
    assert_eq!(turns.len(), 16);
    pair.step(Input::Unresolved(turns[0].clone()));
    pair.wait(2 * SECOND);
    assert_eq!(pair.log().len(), 1, "the next lookup takes the free place");
}

#[test]
fn connect_timeout_applies_to_endless_lookups() {
    let (mut pair, _) = looking_up(2);
    pair.submit(OpCode::GetData, "a");
    pair.wait(Duration::from_secs(60));
    assert_eq!(pair.log(), ["state Closed", "a failed unsent Ended(ConnectTimeout)"]);
}

#[test]
fn closing_the_session_does_not_wait_for_a_lookup() {
    let (mut pair, turns) = looking_up(1);
    pair.submit(OpCode::CloseSession, "close");
    assert_eq!(pair.log(), ["state Closed", "close failed unsent Ended(LeftToExpire)"]);
    pair.step(Input::Resolved { host: turns[0].clone(), addresses: 1 });
    assert!(pair.log().is_empty());
}

#[test]
fn lookup_is_cancelled_when_its_server_is_removed_from_the_list() {
    let (mut pair, turns) = looking_up(2);
    let list = vec![HostPort::new("new", 1), turns[1].clone()];
    pair.step(Input::UpdateHosts(list));
    pair.wait(SECOND);
    assert_eq!(pair.log(), [format!("cancel {}", turns[0]), "resolve new:1".to_owned()]);
    pair.step(Input::Resolved { host: turns[1].clone(), addresses: 1 });
    assert_eq!(pair.log(), [format!("connect {}", turns[1])]);
}
