//! Tests of moves from a server that works to another one.

use super::*;

#[test]
fn requests_in_flight_get_their_replies_before_the_session_moves() {
    let mut pair = Pair::new(Config { hosts: ring(1..2), ..config() });
    pair.shake_hands(7);
    pair.submit(OpCode::SetData, "a");
    pair.log();
    pair.requests();
    pair.step(Input::UpdateHosts(vec![HostPort::new("new", 1)]));
    pair.submit(OpCode::SetData, "b");
    assert!(pair.requests().is_empty());
    assert!(pair.log().is_empty());
    pair.reply(1, 1, ErrorCode::Ok);
    assert_eq!(pair.log(), ["a Ok", "disconnect", "state Suspect", "connect new:1"]);
    pair.shake_hands(7);
    assert_eq!(pair.requests(), [(2, OpCode::SetData)]);
    assert_eq!(pair.log(), ["state Connected"]);
}

#[test]
fn session_leaves_a_server_that_was_removed_during_the_handshake() {
    let mut pair = Pair::new(config());
    pair.step(Input::Connected);
    pair.step(Input::UpdateHosts(vec![HostPort::new("new", 1)]));
    pair.log();
    pair.greet(7, 9000);
    assert_eq!(pair.log(), ["state Connected", "disconnect", "state Suspect", "connect new:1"]);
    pair.shake_hands(7);
    assert_eq!(pair.log(), ["state Connected"]);
}

#[test]
fn read_only_session_moves_to_a_writable_server() {
    let mut pair = Pair::new(Config { hosts: ring(1..3), read_only: true, ..config() });
    let first = pair.log().remove(0);
    let (here, there) = if first == "connect zk:1" { (1, 2) } else { (2, 1) };
    let [here, there] = [here, there].map(|port| HostPort::new("zk", port));
    pair.step(Input::Connected);
    pair.greet_as(7, 9000, true);
    assert_eq!(pair.log(), ["state ConnectedReadOnly"]);
    pair.wait(Duration::from_millis(100));
    assert_eq!(pair.log(), [format!("probe {there}")]);
    pair.step(Input::Probed(there.clone(), Probed::ReadOnly));
    pair.wait(Duration::from_millis(200));
    assert_eq!(pair.log(), [format!("probe {here}")]);
    pair.step(Input::Probed(here, Probed::ReadOnly));
    pair.wait(Duration::from_millis(400));
    assert_eq!(pair.log(), [format!("probe {there}")]);
    pair.step(Input::Probed(there.clone(), Probed::Writable));
    assert_eq!(
        pair.log(),
        ["disconnect".to_owned(), "state Suspect".into(), format!("connect {there}")]
    );
    pair.step(Input::Connected);
    let frame = pair.inbox.pop().unwrap();
    let request: ConnectRequest<'_> = Decoder::new(&frame).read().unwrap();
    // No other server knows the session of a server that was cut off.
    assert_eq!(request.session_id, SessionId::NONE);
    pair.greet(8, 9000);
    assert_eq!(pair.log(), ["state Connected"]);
    pair.wait(T / 3);
    assert!(pair.log().is_empty());
    pair.step(Input::Broken);
    pair.log();
    pair.step(Input::Connected);
    pair.greet(9, 9000);
    assert_eq!(pair.log(), ["disconnect", "state Expired"]);
}

#[test]
fn client_returns_to_a_near_server_when_it_is_available_again() {
    let (near, far) = (HostPort::new("near", 1), HostPort::new("far", 1));
    let hosts = NearestFirst::new(vec![near.clone(), far], vec![near.clone()], 1);
    let mut pair = Pair::new(Config { hosts: Box::new(hosts), ..config() });
    assert_eq!(pair.log(), ["connect near:1"]);
    pair.step(Input::Broken);
    assert_eq!(pair.log(), ["connect far:1"]);
    pair.shake_hands(7);
    pair.log();
    pair.wait(Duration::from_millis(100));
    assert_eq!(pair.log(), ["probe near:1"]);
    pair.step(Input::Probed(near.clone(), Probed::Unreachable));
    pair.wait(Duration::from_millis(200));
    assert_eq!(pair.log(), ["probe near:1"]);
    pair.step(Input::Probed(near, Probed::Reachable));
    assert_eq!(pair.log(), ["disconnect", "state Suspect", "connect near:1"]);
    pair.shake_hands(7);
    pair.log();
    pair.wait(T / 3 - Duration::from_millis(1));
    assert!(pair.log().is_empty());
}

#[test]
fn client_tries_a_far_server_before_a_near_one_that_was_silent() {
    let (near, far) = (HostPort::new("near", 1), HostPort::new("far", 1));
    let hosts = NearestFirst::new(vec![near.clone(), far], vec![near], 1);
    let mut pair = Pair::new(Config { hosts: Box::new(hosts), ..config() });
    pair.shake_hands(7);
    pair.log();
    pair.wait(T * 2 / 3);
    assert_eq!(pair.log().last().unwrap(), "connect far:1");
}

#[test]
fn client_moves_to_a_near_server_that_is_added_to_the_list() {
    let (near, far) = (HostPort::new("near", 1), HostPort::new("far", 1));
    let hosts = NearestFirst::new(vec![far.clone()], vec![near.clone()], 1);
    let mut pair = Pair::new(Config { hosts: Box::new(hosts), ..config() });
    pair.shake_hands(7);
    pair.log();
    pair.step(Input::UpdateHosts(vec![far, near.clone()]));
    pair.wait(Duration::from_millis(100));
    assert_eq!(pair.log(), ["probe near:1"]);
    pair.step(Input::Probed(near, Probed::Writable));
    assert_eq!(pair.log(), ["disconnect", "state Suspect", "connect near:1"]);
}

/// Tests an application that passes the same list to `update_hosts` again and again.
#[test]
fn updates_of_the_list_do_not_postpone_the_search_for_a_near_server() {
    let (near, far) = (HostPort::new("near", 1), HostPort::new("far", 1));
    let list = vec![near.clone(), far];
    let hosts = NearestFirst::new(list.clone(), vec![near], 1);
    let mut pair = Pair::new(Config { hosts: Box::new(hosts), ..config() });
    pair.step(Input::Broken);
    pair.shake_hands(7);
    pair.log();
    for _ in 0..2 {
        pair.wait(Duration::from_millis(50));
        pair.step(Input::UpdateHosts(list.clone()));
    }
    assert_eq!(pair.log(), ["probe near:1"]);
}

#[test]
fn backoff_grows_after_failed_moves_to_a_better_server() {
    let (near, far) = (HostPort::new("near", 1), HostPort::new("far", 1));
    let hosts = NearestFirst::new(vec![near.clone(), far], vec![near.clone()], 1);
    let mut pair = Pair::new(Config { hosts: Box::new(hosts), ..config() });
    pair.step(Input::Broken);
    pair.log();
    for delay in [100, 200, 400] {
        pair.shake_hands(7);
        assert_eq!(pair.log(), ["state Connected"]);
        pair.wait(Duration::from_millis(delay - 1));
        assert!(pair.log().is_empty());
        pair.wait(Duration::from_millis(1));
        assert_eq!(pair.log(), ["probe near:1"]);
        pair.step(Input::Probed(near.clone(), Probed::Writable));
        assert_eq!(pair.log(), ["disconnect", "state Suspect", "connect near:1"]);
        while pair.log() != ["connect far:1"] {
            pair.step(Input::Broken);
            pair.wait(Duration::ZERO);
        }
    }
}
