//! Maintained nodes and groups that our clients, Curator's and kazoo's use together: when one
//! client leaves, the other one creates the node, and all clients see all members.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::StreamExt;
use znode::{Client, EventType, Version};
use znode_recipes::{Group, GroupChanges, Layout, NodeState, NodeStates, PersistentNode, TtlNode};
use znode_tests::support::soon;

use super::Fixture;
use super::worker::Others;

/// Waits until our node reaches a state.
async fn becomes(states: &mut NodeStates, is_it: impl Fn(&NodeState) -> bool) {
    while !is_it(&soon(states.next()).await.expect("the node is maintained")) {}
}

fn exists(state: &NodeState) -> bool {
    matches!(state, NodeState::Standing { .. })
}

fn is_occupied(state: &NodeState) -> bool {
    matches!(state, NodeState::Occupied { .. })
}

/// Returns the data of a node, and whether our session owns it.
async fn look(client: &Client, path: &str) -> (String, bool) {
    soon(client.sync("/")).await.unwrap();
    let (data, stat) = soon(client.get_data(path)).await.unwrap();
    let data = String::from_utf8(data.to_vec()).unwrap();
    (data, stat.ephemeral_owner == client.session_id())
}

/// When one client removes the node, the other client creates it again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Curator"]
async fn our_client_and_curator_can_maintain_the_same_node() {
    let mut fixture = Fixture::open().await;
    while let Some(path) = fixture.next_path() {
        let (client, other) = (fixture.connect().await, fixture.connect().await);
        let mut theirs = fixture.worker(Others::Curator, "node", &path).await;
        assert_eq!(theirs.run("keep theirs").await, [""; 0]);
        assert_eq!(theirs.run("stands").await, [""; 0]);
        assert_eq!(look(&client, &path).await, ("theirs".to_owned(), false));

        let ours = PersistentNode::ephemeral(&client, &path, "ours").unwrap();
        let mut states = ours.states();
        becomes(&mut states, is_occupied).await;
        assert_eq!(look(&client, &path).await.0, "theirs", "our client has changed their node");
        // Curator deletes its node, and our client creates one.
        assert_eq!(theirs.run("go").await, [""; 0]);
        becomes(&mut states, exists).await;
        assert_eq!(look(&client, &path).await, ("ours".to_owned(), true));
        // Curator writes to our node, and creates one when ours is deleted.
        assert_eq!(theirs.run("keep theirs-again").await, [""; 0]);
        assert_eq!(theirs.run("stands").await, [""; 0]);
        assert_eq!(look(&client, &path).await, ("theirs-again".to_owned(), true));
        soon(ours.remove()).await.unwrap();
        until_created(&client, &path).await;
        assert_eq!(look(&client, &path).await, ("theirs-again".to_owned(), false));

        // When the node is deleted, the first of both clients creates it again. The other one does
        // so when that client leaves.
        let ours = PersistentNode::ephemeral(&client, &path, "ours").unwrap();
        let mut states = ours.states();
        becomes(&mut states, is_occupied).await;
        soon(other.delete(&path, Version::ANY)).await.unwrap();
        becomes(&mut states, |state| exists(state) || is_occupied(state)).await;
        assert_eq!(theirs.run("go").await, [""; 0]);
        let is_ours = |node| matches!(node, Some((data, true)) if data == "ours");
        soon(async { while !is_ours(look_if_any(&client, &path).await) {} }).await;
        soon(ours.remove()).await.unwrap();
        theirs.end().await;
    }
}

async fn until_created(client: &Client, path: &str) {
    soon(async { while client.exists(path).await.unwrap().is_none() {} }).await;
}

async fn look_if_any(client: &Client, path: &str) -> Option<(String, bool)> {
    until_created(client, path).await;
    let (data, stat) = soon(client.get_data(path)).await.ok()?;
    let data = String::from_utf8(data.to_vec()).unwrap();
    Some((data, stat.ephemeral_owner == client.session_id()))
}

/// The node exists as long as one of both clients maintains it, no matter which one has created it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Curator"]
async fn our_client_and_curator_can_maintain_the_same_ttl_node() {
    let mut fixture = Fixture::open().await;
    let ttl = Duration::from_secs(1);
    let keep = format!("keep {} theirs", ttl.as_millis());
    while let Some(path) = fixture.next_path() {
        let client = fixture.connect().await;
        let mut theirs = fixture.worker(Others::Curator, "ttl-node", &path).await;
        assert_eq!(theirs.run(&keep).await, [""; 0]);
        let created =
            soon(client.exists(&path)).await.unwrap().expect("the worker has created it").czxid;
        let ours = TtlNode::new(&client, &path, ttl, "ours").unwrap();
        assert_eq!(soon(ours.until_created()).await.unwrap(), created);
        assert_eq!(theirs.run("go").await, [""; 0]);
        touched(&client, &path, 5).await;
        assert_eq!(theirs.run(&keep).await, [""; 0]);
        drop(ours);
        touched(&client, &path, 5).await;
        let (stat, deleted) = soon(client.exists_watched(&path)).await.unwrap();
        assert_eq!(stat.expect("the node was never deleted").czxid, created);
        assert_eq!(theirs.run("go").await, [""; 0]);
        assert_eq!(soon(deleted).await.unwrap().kind, EventType::NodeDeleted);
        theirs.end().await;
    }
}

/// Waits until the child was written this many times.
async fn touched(client: &Client, path: &str, times: usize) {
    let touch = format!("{path}/touch");
    let mut last = None;
    for _ in 0..=times {
        let before = last;
        soon(async {
            while last == before {
                last = client.exists(&touch).await.unwrap().map(|stat| stat.mzxid);
            }
        })
        .await;
    }
}

/// Waits until our group has exactly these members.
async fn see(changes: &mut GroupChanges, wanted: &[(&str, &str)]) {
    let wanted: BTreeMap<String, Vec<u8>> =
        wanted.iter().map(|(id, data)| ((*id).to_owned(), data.as_bytes().to_vec())).collect();
    while soon(changes.next()).await.expect("the stream has not ended").unwrap() != wanted {}
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Curator"]
async fn our_group_works_together_with_curators_group_member() {
    let mut fixture = Fixture::open().await;
    while let Some(path) = fixture.next_path() {
        fixture.create_parent(&path).await;
        let client = fixture.connect().await;
        let group = Group::new(&client, &path);
        let mut changes = group.changes();
        let mut theirs = fixture.worker(Others::Curator, "group", &path).await;
        assert_eq!(theirs.run("join theirs idle").await, [""; 0]);
        see(&mut changes, &[("theirs", "idle")]).await;
        let ours = soon(group.join("ours", "idle")).await.unwrap();
        see(&mut changes, &[("ours", "idle"), ("theirs", "idle")]).await;
        assert_eq!(theirs.run("sees ours=idle,theirs=idle").await, [""; 0]);
        soon(ours.set("busy")).await.unwrap();
        assert_eq!(theirs.run("sees ours=busy,theirs=idle").await, [""; 0]);
        soon(ours.leave()).await.unwrap();
        assert_eq!(theirs.run("sees theirs=idle").await, [""; 0]);
        assert_eq!(theirs.run("leave").await, [""; 0]);
        see(&mut changes, &[]).await;
        theirs.end().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs kazoo"]
async fn our_group_works_together_with_kazoos_party() {
    let mut fixture = Fixture::open().await;
    while let Some(path) = fixture.next_path() {
        let client = fixture.connect().await;
        let party = Group::new(&client, &path).with_layout(Layout::Kazoo);
        let mut changes = party.changes();
        let ours = soon(party.join("ours", "")).await.unwrap();
        // Kazoo creates the path itself here. Our client would create a container, which would be
        // deleted when our member leaves.
        let mut theirs = fixture.worker(Others::Kazoo, "party", &path).await;
        for command in ["join one", "join other", "sees one,other,ours"] {
            assert_eq!(theirs.run(command).await, [""; 0], "{command}");
        }
        see(&mut changes, &[("one", ""), ("other", ""), ("ours", "")]).await;
        let members = soon(party.members()).await.unwrap();
        assert_eq!(members.keys().collect::<Vec<_>>(), ["one", "other", "ours"]);
        soon(ours.leave()).await.unwrap();
        for command in ["sees one,other", "leave other", "sees one", "leave one"] {
            assert_eq!(theirs.run(command).await, [""; 0], "{command}");
        }
        see(&mut changes, &[]).await;
        fixture.reap_containers().await;
        assert_eq!(theirs.run("join last").await, [""; 0]);
        see(&mut changes, &[("last", "")]).await;
        theirs.end().await;
    }
}
