//! A member keeps a part that is assigned to another one, until a contender requests it.

use std::collections::BTreeMap;

use znode::proto::OpCode;
use znode::{Acl, Client, CreateMode, Perms, Version};
use znode_recipes::{Layout, LockOptions, Mutex, Part, Share, ShareState};

use crate::fixture::{Fixture, Wire, delete, disconnect, readmit, soon};
use crate::partition::{PARTS, PARTY, TABLES, join, names, nothing_is_left, take, until};

/// A member with all parts, and the client of another member, which requests none.
struct Group {
    client: Client,
    wire: Wire,
    share: Share,
    parts: BTreeMap<String, Part>,
    other: Client,
}

impl Group {
    async fn start(fixture: &Fixture) -> Self {
        let (client, wire) = fixture.connect_wired().await;
        let mut share = join(&client, "1").await;
        let parts = take(&mut share, PARTS.len()).await;
        Self { client, wire, share, parts, other: fixture.connect().await }
    }

    /// Starts a group whose member keeps `b` and `d`, and has set its watches.
    async fn with_kept_parts(fixture: &Fixture) -> Self {
        let group = Self::start(fixture).await;
        let lists = group.wire.count(OpCode::GetChildren2);
        group.add_dead_member().await;

        // One list of the members, and one for each kept part.
        group.wire.until(OpCode::GetChildren2, lists + 3).await;
        soon(group.client.sync("/")).await.unwrap();
        group.assert_recalled(&[]);
        group
    }

    async fn add_dead_member(&self) {
        soon(self.other.create(&dead_node(), "", CreateMode::Ephemeral)).await.unwrap();
        until(&mut self.share.states(), |state| state.due == names(["a", "c", "e"])).await;
    }

    fn lock_of(&self, part: &str) -> Mutex {
        let options = LockOptions::new().layout(Layout::Kazoo);
        Mutex::new(&self.other, format!("{TABLES}/locks/{part}")).with_options(options)
    }

    #[track_caller]
    fn assert_recalled(&self, expected: &[&str]) {
        let recalled = self.parts.values().filter(|part| part.is_recalled()).map(Part::name);
        assert_eq!(recalled.collect::<Vec<_>>(), expected);
        assert_eq!(self.share.state().recalled().collect::<Vec<_>>(), expected);
    }
}

fn dead_node() -> String {
    format!("{PARTY}/0123-2")
}

#[tokio::test]
async fn part_of_a_dead_member_is_recalled_only_for_a_contender() {
    let fixture = Fixture::start().await;
    let group = Group::start(&fixture).await;
    group.add_dead_member().await;
    group.assert_recalled(&[]);
    assert!(!group.share.state().is_settled());

    let lock = group.lock_of("b");
    tokio::select! {
        granted = lock.lock() => panic!("{granted:?}"),
        () = soon(group.parts["b"].recalled()) => {}
    }

    // The contender has left, and the recall stands.
    soon(async { while lock.participants().await.unwrap().len() > 1 {} }).await;
    soon(group.client.sync("/")).await.unwrap();
    group.assert_recalled(&["b"]);
}

#[tokio::test]
async fn contender_that_came_before_the_division_recalls_the_part() {
    let fixture = Fixture::start().await;
    let group = Group::start(&fixture).await;
    let mut waiting = group.lock_of("d").queue(None);
    soon(waiting.recv()).await.unwrap().unwrap();

    group.add_dead_member().await;
    soon(group.parts["d"].recalled()).await;
    group.assert_recalled(&["d"]);
}

#[tokio::test]
async fn contender_that_came_during_a_lost_connection_recalls_the_part() {
    let fixture = Fixture::start().await;
    let group = Group::with_kept_parts(&fixture).await;

    disconnect(&group.client, &group.wire).await;
    let mut waiting = group.lock_of("d").queue(None);
    soon(waiting.recv()).await.unwrap().unwrap();
    readmit(&group.client, &group.wire).await;

    soon(group.parts["d"].recalled()).await;
    group.assert_recalled(&["d"]);
}

#[tokio::test]
async fn deleted_lock_node_recalls_a_kept_part() {
    let fixture = Fixture::start().await;
    let group = Group::with_kept_parts(&fixture).await;

    delete(&group.other, group.parts["b"].guard().path()).await.unwrap();
    soon(group.parts["b"].recalled()).await;
    group.assert_recalled(&["b"]);
}

#[tokio::test]
async fn kept_part_is_recalled_if_its_lock_cannot_be_watched() {
    let fixture = Fixture::start().await;
    let group = Group::start(&fixture).await;
    let lock = format!("{TABLES}/locks/b");
    let unreadable = [Acl::new(Perms::DELETE | Perms::ADMIN, "world", "anyone").unwrap()];
    soon(group.other.set_acl(&lock, &unreadable, Version::ANY)).await.unwrap();

    group.add_dead_member().await;
    soon(group.parts["b"].recalled()).await;
    group.assert_recalled(&["b"]);
    soon(group.other.set_acl(&lock, &[Acl::open()], Version::ANY)).await.unwrap();
}

#[tokio::test]
async fn member_that_leaves_recalls_its_kept_parts_and_ends_their_watches() {
    for is_dropped in [false, true] {
        let fixture = Fixture::start().await;
        let Group { client, share, parts, other, .. } = Group::with_kept_parts(&fixture).await;
        if is_dropped {
            drop(share);
        } else {
            soon(share.leave()).await.unwrap();
        }
        assert!(parts.values().all(Part::is_recalled));

        drop(parts);
        delete(&other, &dead_node()).await.unwrap();
        nothing_is_left(&fixture, &client).await;
    }
}

#[tokio::test]
async fn part_that_is_assigned_back_stays_with_its_holder_and_loses_its_watch() {
    let fixture = Fixture::start().await;
    let group = Group::with_kept_parts(&fixture).await;
    let removals = group.wire.count(OpCode::RemoveWatches);
    let creates = group.wire.count(OpCode::Create2);

    delete(&group.other, &dead_node()).await.unwrap();
    until(&mut group.share.states(), ShareState::is_settled).await;
    group.wire.until(OpCode::RemoveWatches, removals + 2).await;

    group.assert_recalled(&[]);
    assert_eq!(group.wire.count(OpCode::Create2), creates);
}
