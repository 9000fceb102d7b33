//! What a supervisor does with the nodes that it finds in a resumed session.

use znode::proto::OpCode;
use znode::{
    Acl, Client, ConnectOptions, CreateMode, Quota, Supervisor, SupervisorEvent, Version, Zxid,
};
use znode_testing::{InstanceSpec, TestingServer};
use znode_tests::support::{Capture, Wire};

use crate::fixture::{Fixture, soon};
use crate::supervisor::supervised::{created, until};

const NODE: &str = "/host";

/// Returns a supervisor that has resumed a session, in which the node has the data `old`.
async fn inherit(fixture: &Fixture, acl: Acl) -> (Supervisor, Wire) {
    let earlier = fixture.connect().await;
    soon(earlier.create_with_acl(NODE, "old", CreateMode::Ephemeral, &[acl])).await.unwrap();
    resume(fixture, &earlier).await
}

async fn resume(fixture: &Fixture, earlier: &Client) -> (Supervisor, Wire) {
    let ticket = soon(earlier.detach()).await.unwrap();
    let wire = Wire::tcp();
    let options = ConnectOptions::new().connector(wire.clone()).resume(ticket);
    let supervisor = soon(Supervisor::connect(options, &fixture.connect_string())).await.unwrap();
    (supervisor, wire)
}

fn standing(event: &SupervisorEvent) -> Option<Zxid> {
    match event {
        SupervisorEvent::EphemeralStands { czxid, .. } => Some(*czxid),
        _ => None,
    }
}

async fn assert_node(client: &Client, data: &str, version: i32) {
    let (stored, stat) = soon(client.get_data(NODE)).await.unwrap();
    assert_eq!((&stored[..], stat.version), (data.as_bytes(), Version(version)));
}

#[tokio::test]
async fn inherited_node_is_written_only_if_its_data_differs() {
    for (data, version) in [("old", 0), ("new", 1)] {
        let fixture = Fixture::start().await;
        let (supervisor, _) = inherit(&fixture, Acl::open()).await;
        let mut events = supervisor.events();
        let _node = supervisor.ephemeral(NODE, data).unwrap();
        until(&mut events, created).await;
        assert_node(&supervisor.client(), data, version).await;
    }
}

#[tokio::test]
async fn later_write_to_an_inherited_node_stays() {
    let fixture = Fixture::start().await;
    let (supervisor, _) = inherit(&fixture, Acl::open()).await;
    let mut events = supervisor.events();
    let _node = supervisor.ephemeral(NODE, "new").unwrap();
    until(&mut events, created).await;

    let other = fixture.connect().await;
    soon(other.set_data(NODE, "edited", Version::ANY)).await.unwrap();
    until(&mut events, created).await;
    assert_node(&other, "edited", 2).await;
}

#[tokio::test]
async fn inherited_node_is_written_once_through_a_lost_connection() {
    for cut in [Wire::cut_before_arrival, Wire::cut_before_reply] {
        let fixture = Fixture::start().await;
        let (supervisor, wire) = inherit(&fixture, Acl::open()).await;
        let mut events = supervisor.events();
        cut(&wire, OpCode::SetData);
        let _node = supervisor.ephemeral(NODE, "new").unwrap();
        until(&mut events, created).await;
        assert_node(&supervisor.client(), "new", 1).await;
    }
}

#[tokio::test]
async fn write_between_the_comparison_and_the_update_of_an_inherited_node_stays() {
    let fixture = Fixture::start().await;
    let (supervisor, wire) = inherit(&fixture, Acl::open()).await;
    let mut events = supervisor.events();
    let other = fixture.connect().await;

    let edit = async || soon(other.set_data(NODE, "edited", Version::ANY)).await.unwrap();
    let editing = wire.before(OpCode::SetData, 1, edit);
    let _node = supervisor.ephemeral(NODE, "new").unwrap();
    editing.await;
    until(&mut events, created).await;
    assert_node(&other, "edited", 1).await;
}

#[tokio::test]
async fn inherited_node_that_is_deleted_before_the_comparison_is_not_written() {
    for is_recreated in [false, true] {
        let fixture = Fixture::start().await;
        let (supervisor, wire) = inherit(&fixture, Acl::open()).await;
        let mut events = supervisor.events();
        let other = fixture.connect().await;

        let deleting = wire.before(OpCode::GetData, 1, async || {
            soon(other.delete(NODE, Version::ANY)).await.unwrap();
            if is_recreated {
                soon(other.create(NODE, "theirs", CreateMode::Ephemeral)).await.unwrap();
            }
        });
        let _node = supervisor.ephemeral(NODE, "new").unwrap();
        deleting.await;

        let is_taken = until(&mut events, |event| match event {
            SupervisorEvent::EphemeralStands { .. } => Some(false),
            SupervisorEvent::EphemeralTaken { .. } => Some(true),
            SupervisorEvent::EphemeralRefused { error, .. } => panic!("{error}"),
            _ => None,
        });
        assert_eq!(is_taken.await, is_recreated);
        assert_node(&other, if is_recreated { "theirs" } else { "new" }, 0).await;
    }
}

#[tokio::test]
async fn inherited_node_that_cannot_be_written_is_recreated() {
    let fixture = Fixture::start().await;
    let (supervisor, _) = inherit(&fixture, Acl::read_only()).await;
    let mut events = supervisor.events();
    let _node = supervisor.ephemeral(NODE, "new").unwrap();
    until(&mut events, created).await;
    assert_node(&supervisor.client(), "new", 0).await;
}

#[tokio::test]
async fn handle_with_another_acl_recreates_the_node() {
    for cut in [Wire::cut_before_arrival, Wire::cut_before_reply] {
        let fixture = Fixture::start().await;
        let (supervisor, wire) = inherit(&fixture, Acl::open()).await;
        let client = supervisor.client();
        let mut events = supervisor.events();
        let _open = supervisor.ephemeral(NODE, "old").unwrap();
        let czxid = until(&mut events, standing).await;

        // The first of these handles is replaced before it has changed the node.
        cut(&wire, OpCode::Multi);
        let restricted = supervisor.with_default_acl(vec![Acl::read_only()]);
        let nodes = ["first", "second"].map(|data| restricted.ephemeral(NODE, data).unwrap());
        let recreated = until(&mut events, standing).await;
        assert!(recreated > czxid);
        assert_eq!(soon(client.get_acl(NODE)).await.unwrap().0, [Acl::read_only()]);
        assert_node(&client, "second", 0).await;

        drop(nodes);
        until(&mut events, standing).await;
        assert_eq!(soon(client.get_acl(NODE)).await.unwrap().0, [Acl::open()]);
        assert_node(&client, "old", 0).await;
    }
}

#[tokio::test]
async fn inherited_node_is_kept_with_a_warning_if_its_new_data_exceeds_a_quota() {
    let (log, _guard) = Capture::start();
    let server = TestingServer::start_with(InstanceSpec::new().enforce_quota(true)).await.unwrap();
    let earlier = soon(server.connect()).await.unwrap();
    soon(earlier.create(NODE, "old", CreateMode::Ephemeral)).await.unwrap();
    let quota = Quota { bytes_hard: Some(3), ..Quota::default() };
    soon(earlier.set_quota(NODE, &quota)).await.unwrap();

    let options = ConnectOptions::new().resume(soon(earlier.detach()).await.unwrap());
    let supervisor = soon(Supervisor::connect(options, &server.connect_string())).await.unwrap();
    let mut events = supervisor.events();
    let _node = supervisor.ephemeral(NODE, "too long").unwrap();
    until(&mut events, created).await;
    assert_node(&supervisor.client(), "old", 0).await;
    assert!(log.text().contains("may keep its old data"), "{}", log.text());
}

#[tokio::test]
async fn write_after_a_lost_reply_to_the_update_of_an_inherited_node_stays() {
    let fixture = Fixture::start().await;
    let (supervisor, wire) = inherit(&fixture, Acl::open()).await;
    let mut events = supervisor.events();
    let other = fixture.connect().await;
    let (_, written) = soon(other.exists_watched(NODE)).await.unwrap();

    wire.refuse();
    wire.cut_before_reply(OpCode::SetData);
    let _node = supervisor.ephemeral(NODE, "new").unwrap();
    soon(written).await.unwrap();
    soon(other.set_data(NODE, "edited", Version::ANY)).await.unwrap();
    wire.admit();
    until(&mut events, created).await;
    assert_node(&other, "edited", 2).await;
}

#[tokio::test]
async fn node_stays_with_the_data_of_its_newest_handle() {
    let fixture = Fixture::start().await;
    let (supervisor, wire) = inherit(&fixture, Acl::open()).await;
    let client = supervisor.client();
    let mut events = supervisor.events();
    let first = supervisor.ephemeral(NODE, "old").unwrap();
    let czxid = until(&mut events, standing).await;

    let second = supervisor.ephemeral(NODE, "second").unwrap();
    assert_eq!(until(&mut events, standing).await, czxid);
    assert_node(&client, "second", 1).await;
    drop(first);

    let third = supervisor.ephemeral(NODE, "third").unwrap();
    assert_eq!(until(&mut events, standing).await, czxid);
    assert_node(&client, "third", 2).await;

    drop(third);
    assert_eq!(until(&mut events, standing).await, czxid);
    assert_node(&client, "second", 3).await;

    let fourth = supervisor.ephemeral(NODE, "fourth").unwrap();
    assert_eq!(until(&mut events, standing).await, czxid);
    fixture.end_session(&client, &wire).await;
    until(&mut events, |event| standing(event).filter(|newer| *newer > czxid)).await;
    assert_node(&supervisor.client(), "fourth", 0).await;

    let (_, deleted) = soon(supervisor.client().exists_watched(NODE)).await.unwrap();
    drop((second, fourth));
    assert_eq!(soon(deleted).await.unwrap().kind, znode::EventType::NodeDeleted);
}

#[tokio::test]
async fn inherited_node_in_another_format_gets_the_new_data() {
    let fixture = Fixture::start().await;
    let (supervisor, _) = inherit(&fixture, Acl::open()).await;
    let mut events = supervisor.events();
    let compressing = supervisor.with_compression();
    let _node = compressing.ephemeral(NODE, "new").unwrap();
    until(&mut events, created).await;
    assert_node(&compressing.client(), "new", 1).await;
}

#[tokio::test]
async fn node_of_another_session_is_neither_read_nor_written_by_a_resumed_one() {
    let fixture = Fixture::start().await;
    let other = fixture.connect().await;
    soon(other.create(NODE, "theirs", CreateMode::Ephemeral)).await.unwrap();
    let (supervisor, wire) = resume(&fixture, &fixture.connect().await).await;
    let mut events = supervisor.events();
    let _node = supervisor.ephemeral(NODE, "new").unwrap();
    let taken = |event: &_| matches!(event, SupervisorEvent::EphemeralTaken { .. }).then_some(());
    until(&mut events, taken).await;
    assert_eq!((wire.count(OpCode::GetData), wire.count(OpCode::SetData)), (0, 0));
}

#[tokio::test]
async fn node_of_a_session_that_was_not_resumed_is_neither_read_nor_written() {
    let fixture = Fixture::start().await;
    let wire = Wire::tcp();
    let options = ConnectOptions::new().connector(wire.clone());
    let supervisor = soon(Supervisor::connect(options, &fixture.connect_string())).await.unwrap();
    soon(supervisor.client().create(NODE, "old", CreateMode::Ephemeral)).await.unwrap();
    let reads = wire.count(OpCode::GetData);
    let mut events = supervisor.events();
    let _node = supervisor.ephemeral(NODE, "new").unwrap();
    until(&mut events, created).await;
    assert_eq!((wire.count(OpCode::GetData), wire.count(OpCode::SetData)), (reads, 0));
}
