//! Groups that are large enough to be followed with a persistent watch.

use std::collections::BTreeMap;
use std::ops::Range;

use znode::proto::OpCode;
use znode::{Acl, Client, ConnectOptions, CreateMode, Op, Perms, Version};
use znode_recipes::{Group, GroupChanges};
use znode_testing::TestingServer;

use crate::fixture::{Fixture, Wire, disconnect, readmit, soon, supervise};
use crate::race::until_idle;

const GROUP: &str = "/group";

fn path(member: usize) -> String {
    format!("{GROUP}/{member}")
}

/// Lets members leave and join in one transaction.
async fn replace(client: &Client, leaving: Range<usize>, joining: Range<usize>) {
    soon(client.ensure_path(GROUP, znode::Parents::Persistent)).await.unwrap();
    let leaving = leaving.map(|it| Op::delete(path(it), Version::ANY));
    let joining = joining.map(|it| Op::create(path(it), "up", CreateMode::Ephemeral));
    soon(client.multi(leaving.chain(joining))).await.unwrap();
}

async fn members_become(changes: &mut GroupChanges, members: Range<usize>) {
    let wanted: BTreeMap<_, _> = members.map(|it| (it.to_string(), b"up".to_vec())).collect();
    loop {
        let list = soon(changes.recv()).await.unwrap().unwrap();
        if list == wanted {
            return;
        }
        assert!(!list.is_empty(), "the group has never been empty");
    }
}

#[tokio::test]
async fn group_is_followed_while_it_grows_is_replaced_and_shrinks() {
    let fixture = Fixture::start().await;
    let fleet = fixture.connect().await;
    let (supervisor, wire) = supervise(&fixture, ConnectOptions::new()).await;
    replace(&fleet, 0..0, 0..3).await;
    let mut changes = Group::supervised(&supervisor, GROUP).changes();
    members_become(&mut changes, 0..3).await;
    replace(&fleet, 0..1, 3..40).await;
    members_become(&mut changes, 1..40).await;

    let lists = || wire.count(OpCode::GetChildren) + wire.count(OpCode::GetChildren2);
    let before = lists();
    soon(fleet.set_data(&path(1), "draining", Version::ANY)).await.unwrap();
    assert_eq!(soon(changes.recv()).await.unwrap().unwrap()["1"], b"draining");
    replace(&fleet, 1..2, 40..41).await;
    members_become(&mut changes, 2..41).await;
    assert_eq!(lists(), before);

    disconnect(&supervisor.client(), &wire).await;
    replace(&fleet, 2..10, 41..50).await;
    readmit(&supervisor.client(), &wire).await;
    members_become(&mut changes, 10..50).await;
    replace(&fleet, 10..50, 50..90).await;
    members_become(&mut changes, 50..90).await;
    fixture.end_session(&supervisor.client(), &wire).await;
    replace(&fleet, 50..60, 0..0).await;
    members_become(&mut changes, 60..90).await;
    replace(&fleet, 60..90, 0..0).await;
    members_become(&mut changes, 0..0).await;
}

#[tokio::test(start_paused = true)]
async fn large_group_is_followed_without_persistent_watches() {
    let old_release: fn(&Wire) = |wire| wire.unlearn(OpCode::AddWatch);
    for (imitate, connections_max) in [(old_release, 2), (Wire::bind_sessions, 1)] {
        let server = TestingServer::start().await.unwrap();
        let (fleet, wire) = (server.connect().await.unwrap(), Wire::over(server.connector()));
        imitate(&wire);
        let options = ConnectOptions::new().connector(wire.clone());
        let client = options.connect(&server.connect_string()).await.unwrap();
        replace(&fleet, 0..0, 0..40).await;
        for first in 0..3 {
            let mut changes = Group::new(&client, GROUP).changes();
            members_become(&mut changes, first..40).await;
            replace(&fleet, first..first + 1, 0..0).await;
            members_become(&mut changes, first + 1..40).await;
        }
        assert!(wire.handshakes().len() <= connections_max);
        assert!(wire.count(OpCode::AddWatch) < connections_max);
    }
}

#[tokio::test(start_paused = true)]
async fn member_leaves_a_large_group_although_its_event_is_withheld() {
    let server = TestingServer::start().await.unwrap();
    let (fleet, client) = tokio::try_join!(server.connect(), server.connect()).unwrap();
    replace(&fleet, 0..0, 0..40).await;
    let mut changes = Group::new(&client, GROUP).changes();
    members_become(&mut changes, 0..40).await;
    let unreadable = [Acl::new(Perms::ADMIN, "world", "anyone").unwrap()];
    fleet.set_acl(&path(0), &unreadable, Version::ANY).await.unwrap();
    replace(&fleet, 0..1, 0..0).await;
    members_become(&mut changes, 1..40).await;
}

#[tokio::test(start_paused = true)]
async fn member_of_a_large_group_is_listed_after_its_node_has_become_readable() {
    let server = TestingServer::start().await.unwrap();
    let (fleet, client) = tokio::try_join!(server.connect(), server.connect()).unwrap();
    replace(&fleet, 0..0, 0..40).await;
    let unreadable = [Acl::new(Perms::ADMIN, "world", "anyone").unwrap()];
    fleet.set_acl(&path(0), &unreadable, Version::ANY).await.unwrap();
    let mut changes = Group::new(&client, GROUP).changes();
    members_become(&mut changes, 1..40).await;

    // A change of an ACL causes no event, so the member is found with the next change.
    fleet.set_acl(&path(0), &[Acl::open()], Version::ANY).await.unwrap();
    replace(&fleet, 0..0, 40..41).await;
    let members = soon(changes.recv()).await.unwrap().unwrap();
    assert_eq!(members.len(), 41);
}

#[tokio::test(start_paused = true)]
async fn slow_reader_of_a_large_group_misses_no_departure() {
    let server = TestingServer::start().await.unwrap();
    let client = server.connect().await.unwrap();
    replace(&client, 0..0, 0..40).await;
    let mut changes = Group::new(&client, GROUP).changes();
    members_become(&mut changes, 0..40).await;

    // The changes after the departure have more data than a stream keeps.
    replace(&client, 0..1, 0..0).await;
    for byte in 0..70 {
        client.set_data(&path(1), vec![byte; 1_000_000], Version::ANY).await.unwrap();
        until_idle().await;
    }

    let members = soon(changes.recv()).await.unwrap().unwrap();
    assert_eq!((members.len(), members["1"][0]), (39, 69));
}
