//! Tests of reconfigurations in an ensemble without other faults.

use std::time::Duration;

use znode::__private::proto::requests::ReconfigRequest;
use znode::__private::proto::{ErrorCode, Zxid};
use znode::Moment;

use super::world::{Layout, World};
use crate::core::ServerCore;
use crate::core::outbox::{Outbox, Output};
use crate::ensemble::peer::{QuorumPeer, Role};
use crate::ensemble::quorum::{QuorumConfig, Sid};

/// Creates a request to add or change the members in `joining` and to remove the members in
/// `leaving`.
pub(super) fn request(joining: &str, leaving: &str) -> ReconfigRequest<'static> {
    ReconfigRequest {
        joining: Some(joining.to_owned().into()),
        leaving: Some(leaving.to_owned().into()),
        new_members: None,
        current_config_id: -1,
    }
}

/// Creates an ensemble of voters and further servers that are not members. Servers are numbered
/// from zero here, and from one in the configuration.
fn world(participants: u32, spares: u32) -> World {
    let layout = Layout { spares, reconfigures: true, ..Layout::voters(participants) };
    let mut world = World::quiet(&layout);
    (0..world.servers.len()).for_each(|server| world.start(server));
    settle(&mut world);
    world
}

fn settle(world: &mut World) {
    pass(world, Duration::from_secs(3));
}

fn pass(world: &mut World, time: Duration) {
    let end = world.now + time;
    while world.step(end) {}
}

fn peer(world: &World, server: usize) -> &QuorumPeer {
    let core = world.servers[server].core.as_ref().expect("the server is running");
    core.peer.as_deref().expect("the server belongs to an ensemble")
}

fn agreed(world: &World, server: usize) -> &QuorumConfig {
    &peer(world, server).state.quorums.committed
}

fn voters(world: &World, server: usize) -> Vec<i64> {
    agreed(world, server).voters().map(|sid| sid.0).collect()
}

fn leader(world: &World) -> usize {
    let leads = |server: &usize| {
        world.servers[*server].core.as_ref().is_some_and(ServerCore::is_ordering_writes)
    };
    let leaders: Vec<usize> = (0..world.servers.len()).filter(leads).collect();
    assert_eq!(leaders.len(), 1, "{leaders:?}");
    leaders[0]
}

/// Requests a reconfiguration that the leader must accept.
fn change(world: &mut World, leader: usize, request: &ReconfigRequest<'_>) -> Zxid {
    world.ask_reconfiguration(leader, request).expect("the leader accepts the request")
}

/// Holds back all messages from one server to another until [`World::end_faults`] is called.
fn cut(world: &mut World, from: usize, to: usize) {
    world.cut.entry((from, to)).or_default();
}

/// The version is the zxid at which the first epoch starts. Apache's issue ZOOKEEPER-1783.
#[test]
fn initial_configuration_has_the_same_version_on_all_servers() {
    let world = world(3, 1);
    for server in 0..4 {
        // The fourth server started with a configuration in which it is a member, unlike the
        // others.
        assert_eq!(voters(&world, server), [1, 2, 3], "{server}");
        assert_eq!(agreed(&world, server).version, Zxid(1 << 32));
    }
    assert_eq!(peer(&world, 3).describe(), "following - broadcast");
}

#[test]
fn second_reconfiguration_is_refused_while_the_first_is_in_progress() {
    let mut world = world(2, 0);
    let leads = leader(&world);
    cut(&mut world, leads, 1 - leads);
    let moves = request("server.1=h1:1:7;9", "");
    let zxid = change(&mut world, leads, &moves);
    assert_eq!(peer(&world, leads).state.proposed_version(), Some(zxid));
    let again = world.ask_reconfiguration(leads, &moves);
    assert_eq!(again, Err(ErrorCode::ReconfigInProgress));
    world.end_faults();
    settle(&mut world);
    assert_eq!(agreed(&world, leads).version, zxid);
    let leads = leader(&world);
    assert!(world.ask_reconfiguration(leads, &request("server.1=h1:1:8;9", "")).is_ok());
}

#[test]
fn reconfiguration_of_an_outdated_configuration_is_refused() {
    let mut world = world(3, 0);
    let leads = leader(&world);
    let of = |version| ReconfigRequest { current_config_id: version, ..request("", "1") };
    assert_eq!(world.ask_reconfiguration(leads, &of(0)), Err(ErrorCode::BadVersion));
    assert!(world.ask_reconfiguration(leads, &of(1 << 32)).is_ok());
}

#[test]
fn configuration_without_enough_synchronized_voters_is_refused() {
    let mut world = world(3, 2);
    world.kill(3);
    world.kill(4);
    settle(&mut world);
    let leads = leader(&world);
    // Only one of the three new voters is running.
    let other = if leads == 1 { "1,3" } else { "1,2" };
    let join = request("server.4=h4:1:2;9,server.5=h5:1:2;9", other);
    assert_eq!(world.ask_reconfiguration(leads, &join), Err(ErrorCode::NewConfigNoQuorum));
    world.start(3);
    settle(&mut world);
    let leads = leader(&world);
    assert!(world.ask_reconfiguration(leads, &join).is_ok());
}

/// If the leader accepted the second reconfiguration, it could never commit it, because an observer
/// acknowledges no proposal. No later leader could discard it either.
#[test]
fn configuration_that_needs_the_vote_of_a_new_observer_is_refused() {
    let mut world = world(3, 0);
    let leads = leader(&world);
    let (lagging, other) = ((leads + 1) % 3, (leads + 2) % 3);
    let sid = lagging + 1;
    cut(&mut world, leads, lagging);
    let zxid =
        change(&mut world, leads, &request(&format!("server.{sid}=h{sid}:1:2:observer;9"), ""));
    pass(&mut world, Duration::from_millis(20));
    assert_eq!(agreed(&world, leads).version, zxid);

    let needs_its_vote = request(&format!("server.{sid}=h{sid}:1:2;9"), &(other + 1).to_string());
    let answer = world.ask_reconfiguration(leads, &needs_its_vote);

    assert_eq!(answer, Err(ErrorCode::NewConfigNoQuorum));
    world.end_faults();
    settle(&mut world);
    assert!(world.is_settled());
}

#[test]
fn new_leader_completes_a_proposed_reconfiguration() {
    let mut world = world(3, 0);
    let leads = leader(&world);
    let others: Vec<usize> = (0..3).filter(|server| *server != leads).collect();
    // Both followers log the proposal, but their acknowledgements do not arrive.
    others.iter().for_each(|other| cut(&mut world, *other, leads));
    let leaving = (others[0] + 1).to_string();
    let zxid = change(&mut world, leads, &request("", &leaving));
    pass(&mut world, Duration::from_millis(60));
    assert_eq!(peer(&world, others[1]).state.proposed_version(), Some(zxid));
    world.kill(leads);
    settle(&mut world);
    // One of the two remaining servers leaves with the proposal, so they need the third one for a
    // quorum of the new configuration.
    assert!(others.iter().all(|other| !peer(&world, *other).is_serving()));
    world.end_faults();
    settle(&mut world);
    for server in 0..3 {
        assert_eq!(agreed(&world, server).version, zxid, "{server}");
        assert_eq!(voters(&world, server).len(), 2);
        assert!(peer(&world, server).state.quorums.proposed.is_none());
    }
}

/// A leader that completes a configuration with another address for itself must stop leading. Its
/// learners look for a new leader, and must not return to the old one.
#[test]
fn leader_steps_down_if_its_address_has_changed() {
    let mut world = world(5, 0);
    let leads = leader(&world);
    let others: Vec<usize> = (0..5).filter(|server| *server != leads).collect();
    others.iter().for_each(|other| cut(&mut world, *other, leads));
    let moves = request(&format!("server.{0}=h{0}:7:2;9", leads + 1), "");
    let zxid = change(&mut world, leads, &moves);
    pass(&mut world, Duration::from_millis(10));
    (0..5).for_each(|server| world.kill(server));
    world.cut.clear();
    (0..5).for_each(|server| world.start(server));
    while agreed(&world, leads).version != zxid {
        assert!(world.step(Moment::NEVER));
    }
    assert!(matches!(peer(&world, leads).role, Role::Looking), "the server still leads");
    settle(&mut world);
    assert!(world.is_settled());
    assert_eq!(agreed(&world, others[0]).version, zxid);
    let leads = leader(&world);
    assert!(world.ask_reconfiguration(leads, &request("", "1")).is_ok(), "the leader accepts it");
}

/// The new leader does not know yet that it leads, so a learner cannot find it. The learner finds
/// the old leader instead, and a quorum still votes for it.
#[test]
fn learners_do_not_return_to_the_previous_leader() {
    let mut world = world(3, 0);
    let leads = leader(&world);
    let (next, other) = ((leads + 1) % 3, (leads + 2) % 3);
    cut(&mut world, other, leads);
    let moves = request(&format!("server.{0}=h{0}:7:2;9", leads + 1), "");
    let zxid = change(&mut world, leads, &moves);
    while peer(&world, next).state.proposed_version() != Some(zxid) {
        assert!(world.step(Moment::NEVER));
    }
    cut(&mut world, leads, next);
    while agreed(&world, leads).version != zxid {
        assert!(world.step(Moment::NEVER));
    }
    deliver_held_messages(&mut world, other, leads);
    pass(&mut world, Duration::from_millis(350));
    deliver_held_messages(&mut world, leads, next);
    settle(&mut world);
    assert!(world.is_settled());
    let leads = leader(&world);
    assert!(world.ask_reconfiguration(leads, &request("", "1")).is_ok(), "the leader accepts it");
}

/// Delivers the messages that were held back, in order.
fn deliver_held_messages(world: &mut World, from: usize, to: usize) {
    for event in world.cut.remove(&(from, to)).unwrap_or_default() {
        world.deliver(event);
    }
}

#[test]
fn reconfiguration_that_only_one_server_knows_is_discarded() {
    let mut world = world(3, 0);
    let leads = leader(&world);
    let others: Vec<usize> = (0..3).filter(|server| *server != leads).collect();
    others.iter().for_each(|other| cut(&mut world, leads, *other));
    let leaving = (others[0] + 1).to_string();
    let zxid = change(&mut world, leads, &request("", &leaving));
    pass(&mut world, Duration::from_millis(10));
    world.kill(leads);
    world.cut.clear();
    settle(&mut world);
    assert_eq!(voters(&world, others[0]), [1, 2, 3]);
    world.start(leads);
    assert_eq!(peer(&world, leads).state.proposed_version(), Some(zxid), "the proposal is on disk");
    settle(&mut world);
    assert_eq!((voters(&world, leads), agreed(&world, leads).version.0), (vec![1, 2, 3], 1 << 32));
    assert_eq!(peer(&world, leads).state.proposed_version(), None);
}

#[test]
fn reconfiguration_without_a_logged_transaction_is_discarded() {
    let mut world = world(3, 0);
    let leads = leader(&world);
    let committed = agreed(&world, leads).clone();
    (0..3).for_each(|other| cut(&mut world, leads, other));
    let zxid = change(&mut world, leads, &request("", "1"));
    // The configuration is on the disk, but not the transaction.
    let disk = &mut world.servers[leads].disk;
    disk.complete();
    disk.waiting.clear();
    (0..3).for_each(|server| world.kill(server));
    let stored = world.servers[leads].disk.quorums(&committed);
    assert_eq!(stored.last_seen().version, zxid);
    world.cut.clear();
    (0..3).for_each(|server| world.start(server));
    settle(&mut world);
    assert_eq!(leader(&world), leads);
    for server in 0..3 {
        assert_eq!(voters(&world, server), [1, 2, 3], "{server}");
        assert_eq!(peer(&world, server).state.proposed_version(), None, "{server}");
    }
    let digests = world.digests();
    assert!(digests.iter().all(|digest| *digest == digests[0]), "{digests:?}");
}

/// The joining server can neither lead, nor vote for a server whose log is shorter than its own.
#[test]
fn leader_is_elected_if_only_a_joining_server_has_logged_the_reconfiguration() {
    let mut world = world(1, 1);
    let zxid = change(&mut world, 0, &request("server.2=h2:1:2;9", ""));
    // The configuration is on the leader's disk, but not the transaction.
    let disk = &mut world.servers[0].disk;
    disk.complete();
    disk.waiting.clear();
    world.servers[0].is_paused = true;
    pass(&mut world, Duration::from_millis(60));
    assert!(world.servers[1].disk.holds(zxid));

    world.kill(0);
    world.end_faults();
    settle(&mut world);
    assert!(world.is_settled());
    assert_eq!(voters(&world, 1), [1]);
}

#[test]
fn restarted_server_learns_the_current_members() {
    let mut world = world(2, 3);
    let leads = leader(&world);
    change(&mut world, leads, &request("server.3=h3:1:2;9", ""));
    settle(&mut world);
    // All other members are replaced while the third server is down.
    world.kill(2);
    settle(&mut world);
    let leads = leader(&world);
    let join = request("server.4=h4:1:2;9,server.5=h5:1:2;9", "1,2");
    change(&mut world, leads, &join);
    settle(&mut world);
    assert_eq!(voters(&world, 3), [3, 4, 5]);
    world.start(2);
    assert_eq!(voters(&world, 2), [1, 2, 3]);
    settle(&mut world);
    assert_eq!(voters(&world, 2), [3, 4, 5]);
    assert!(world.is_settled());
}

/// The removed server continues to follow the leader.
#[test]
fn removed_server_loses_its_vote() {
    let mut world = world(3, 0);
    let leads = leader(&world);
    let follower = (leads + 1) % 3;
    let leaving = (follower + 1).to_string();
    change(&mut world, leads, &request("", &leaving));
    settle(&mut world);
    assert_eq!(peer(&world, follower).describe(), "following - broadcast");
    // The two remaining voters must both run. The removed server does not replace one of them.
    let other = (leads + 2) % 3;
    world.kill(other);
    settle(&mut world);
    assert!(!peer(&world, leads).is_serving() && !peer(&world, follower).is_serving());
}

#[test]
fn new_voter_can_vote_before_it_knows_its_new_role() {
    let mut world = world(1, 1);
    cut(&mut world, 0, 1);
    let zxid = change(&mut world, 0, &request("server.2=h2:1:2;9", ""));
    settle(&mut world);
    assert!(!peer(&world, 0).is_serving(), "both voters are needed");
    assert_eq!(peer(&world, 1).state.proposed_version(), None);
    // Its election round is then ahead of that of the other server.
    world.kill(0);
    settle(&mut world);
    world.end_faults();
    settle(&mut world);
    assert_eq!((agreed(&world, 0).version, voters(&world, 1)), (zxid, vec![1, 2]));
    assert!(world.is_settled());
}

#[test]
fn server_votes_only_for_known_voters() {
    let mut world = world(2, 1);
    let leads = leader(&world);
    let other = 1 - leads;
    // The third server logs the proposal, which the second one never receives, and has the highest
    // number.
    cut(&mut world, leads, other);
    let leaving = (other + 1).to_string();
    let zxid = change(&mut world, leads, &request("server.3=h3:1:2;9", &leaving));
    pass(&mut world, Duration::from_millis(60));
    assert_eq!(peer(&world, 2).state.proposed_version(), Some(zxid));
    assert_eq!(peer(&world, other).state.proposed_version(), None);
    world.kill(leads);
    world.cut.clear();
    world.start(leads);
    settle(&mut world);
    assert!(world.is_settled());
    assert_eq!(voters(&world, other), voters(&world, leads));
    assert_eq!(agreed(&world, other).version, zxid);
}

/// Commits a configuration with this address for the clients of the first server, which listens on
/// port 2181. Returns the address to which the server moves, if it may have to move.
fn client_address(world: &mut World, address: &str) -> Option<String> {
    let mut config = agreed(world, 0).clone();
    config.version = Zxid(config.version.0 + 1);
    let member = format!("h1:1:2;{address}").parse().expect("the address is valid");
    config.members.insert(Sid(1), member);
    let core = world.servers[0].core.as_mut().expect("the server is running");
    let mut out = Outbox::default();
    let peer = core.peer.as_deref_mut().expect("the server belongs to an ensemble");
    peer.state.commit_config(config, &mut core.replica.settings, &mut out);
    out.outputs().iter().find_map(|output| match output {
        Output::MoveClients { host, port } => Some(format!("{host}:{port}")),
        _ => None,
    })
}

#[test]
fn reconfiguration_without_a_client_address_does_not_lift_a_restriction() {
    let mut world = world(1, 0);
    let restrict = |world: &mut World, host: Option<&str>| {
        let core = world.servers[0].core.as_mut().expect("the server is running");
        core.replica.settings.client_host = host.map(str::to_owned);
    };
    restrict(&mut world, Some("127.0.0.1"));
    assert_eq!(client_address(&mut world, "2182").as_deref(), Some("127.0.0.1:2182"));
    assert_eq!(client_address(&mut world, "2181").as_deref(), Some("127.0.0.1:2181"));
    assert_eq!(client_address(&mut world, "2181"), None);
    // An address in the line replaces the restriction.
    assert_eq!(client_address(&mut world, "10.0.0.5:2181").as_deref(), Some("10.0.0.5:2181"));
    assert_eq!(client_address(&mut world, "2182").as_deref(), Some("10.0.0.5:2182"));

    restrict(&mut world, None);
    assert_eq!(client_address(&mut world, "127.0.0.1:2181").as_deref(), Some("127.0.0.1:2181"));
    assert_eq!(client_address(&mut world, "2181").as_deref(), Some("0.0.0.0:2181"));
}

#[cfg(feature = "admin")]
#[test]
fn voting_view_command_lists_the_voters() {
    use crate::core::admin::json::Json;
    let mut world = world(2, 1);
    let leads = leader(&world);
    change(&mut world, leads, &request("server.3=h3:1:2:observer;9,server.1=h1:5:2;9", ""));
    settle(&mut world);
    let core = world.servers[1].core.as_ref().expect("the server is running");
    assert_eq!(
        Json::Map(core.voting_view()).print(),
        r#"{
  "current_config" : {
    "1" : {
      "serverAddresses" : [ "h1:5" ],
      "electionAddresses" : [ "h1:2" ],
      "clientAddress" : "0.0.0.0:9",
      "learnerType" : "participant"
    },
    "2" : {
      "serverAddresses" : [ "h2:1" ],
      "electionAddresses" : [ "h2:2" ],
      "clientAddress" : "0.0.0.0:9",
      "learnerType" : "participant"
    }
  }
}"#
    );
}
