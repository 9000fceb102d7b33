//! Several handles of one session maintain the same path, side by side or one after the other.

use std::time::Duration;

use futures::FutureExt;
use znode::proto::OpCode;
use znode::{Acl, Client, ConnectOptions, Perms, Supervisor, Version, Zxid};
use znode_recipes::{Group, PersistentNode, RecipeErrorKind, TtlNode};

use super::{GROUP, KINDS, NODE, created_after, ephemeral};
use crate::fixture::{CUTS, Fixture, delete, soon};
use crate::race::{Race, assert_waits, until_idle};

async fn read(client: &Client) -> Option<(String, Zxid)> {
    until_idle().await;
    client.exists(NODE).await.unwrap()?;
    let (data, stat) = client.get_data(NODE).await.unwrap();
    Some((String::from_utf8(data.to_vec()).unwrap(), stat.czxid))
}

async fn created(node: PersistentNode) -> PersistentNode {
    soon(node.until_created()).await.unwrap();
    node
}

#[tokio::test(start_paused = true)]
async fn node_stays_while_a_handle_is_left() {
    for (begin, data_left) in KINDS.into_iter().zip([["new", "old"], ["new", "new"]]) {
        for (gone, is_dropped) in [(0, true), (0, false), (1, true), (1, false)] {
            let race = Race::start().await;
            let old = created(begin(&race.client, NODE, "old").unwrap()).await;
            let czxid = old.until_created().await.unwrap();
            let new = created(begin(&race.client, NODE, "new").unwrap()).await;
            assert_eq!(read(&race.other).await, Some(("new".into(), czxid)));

            let mut nodes = vec![old, new];
            let node = nodes.remove(gone);
            if is_dropped {
                drop(node);
            } else {
                soon(node.remove()).await.unwrap();
            }
            assert_eq!(read(&race.other).await, Some((data_left[gone].into(), czxid)));

            soon(nodes.remove(0).remove()).await.unwrap();
            assert_eq!(read(&race.other).await, None);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn member_that_is_replaced_never_leaves_its_group() {
    let race = Race::start().await;
    let group = Group::new(&race.client, GROUP);
    let mut member = group.join("one", "first").await.unwrap();
    let (_, czxid) = read(&race.other).await.unwrap();

    for payload in ["second", "third"] {
        member = group.join("one", payload).await.unwrap();
        assert_eq!(read(&race.other).await, Some((payload.into(), czxid)));
    }
    drop(member);
    assert_eq!(read(&race.other).await, None);
}

#[tokio::test(start_paused = true)]
async fn handle_that_has_not_run_yet_takes_the_node_over() {
    let race = Race::start().await;
    let old = created(ephemeral(&race.client, "old")).await;
    let (_, czxid) = read(&race.other).await.unwrap();

    let new = ephemeral(&race.client, "new");
    drop(old);
    assert_eq!(read(&race.other).await, Some(("new".into(), czxid)));

    let newest = ephemeral(&race.client, "newest");
    drop((new, newest));
    assert_eq!(read(&race.other).await, None);
}

#[tokio::test(start_paused = true)]
async fn new_handle_waits_for_the_deletion_of_the_previous_node() {
    for is_dropped in [true, false] {
        let race = Race::start().await;
        let old = created(ephemeral(&race.client, "old")).await;
        until_idle().await;

        // The deletion has found its node, and has not seen the reply yet.
        race.wire.hold_replies();
        if is_dropped {
            drop(old);
        } else {
            assert_waits(&mut Box::pin(old.remove())).await;
        }
        until_idle().await;
        let new = ephemeral(&race.client, "new");
        until_idle().await;
        assert_eq!(race.wire.count(OpCode::Delete), 0);
        race.wire.resume();

        let czxid = soon(new.until_created()).await.unwrap();
        assert_eq!(read(&race.other).await, Some(("new".into(), czxid)));
        // The previous node was neither used nor written.
        assert_eq!(race.wire.count(OpCode::GetData), 0);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn member_that_joins_right_after_a_drop_keeps_its_node() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let group = Group::new(&client, GROUP);

    for _ in 0..40 {
        drop(soon(group.join("one", "old")).await.unwrap());
        let member = soon(group.join("one", "new")).await.unwrap();
        let czxid = created_after(&mut member.states(), Zxid::ZERO).await;
        for _ in 0..3 {
            let (data, stat) = soon(client.get_data(NODE)).await.unwrap();
            assert_eq!((&data[..], stat.czxid), (&b"new"[..], czxid));
        }
        soon(member.leave()).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn dropped_handle_does_not_keep_the_next_one_from_removing_the_node() {
    for begin in KINDS {
        let race = Race::start().await;
        let old = created(begin(&race.client, NODE, "old").unwrap()).await;
        let new = created(begin(&race.client, NODE, "new").unwrap()).await;

        // The task of `new` runs before that of `old` has ended.
        let mut removing = Box::pin(new.remove());
        assert!((&mut removing).now_or_never().is_none());
        drop(old);
        soon(removing).await.unwrap();
        assert_eq!(race.other.exists(NODE).await.unwrap(), None);
    }
}

#[tokio::test(start_paused = true)]
async fn data_that_an_older_handle_has_set_goes_with_that_handle() {
    let race = Race::start().await;
    let old = created(ephemeral(&race.client, "old")).await;
    let _new = created(ephemeral(&race.client, "new")).await;

    soon(old.set("draining")).await.unwrap();
    assert_eq!(read(&race.other).await.unwrap().0, "draining");
    soon(old.remove()).await.unwrap();
    assert_eq!(read(&race.other).await.unwrap().0, "new");
}

#[tokio::test(start_paused = true)]
async fn data_of_another_client_stays_when_an_older_handle_is_dropped() {
    let race = Race::start().await;
    let old = created(ephemeral(&race.client, "old")).await;
    let _new = created(ephemeral(&race.client, "new")).await;

    race.other.set_data(NODE, "edited", Version::ANY).await.unwrap();
    drop(old);
    assert_eq!(read(&race.other).await.unwrap().0, "edited");
}

#[tokio::test(start_paused = true)]
async fn node_has_the_data_of_the_newest_handle_after_a_deletion_and_in_the_next_session() {
    for begin in super::supervised::KINDS {
        let race = Race::start().await;
        let options = ConnectOptions::new().connector(race.server.connector());
        let supervisor = Supervisor::connect(options, "zk").await.unwrap();
        let old = created(begin(&supervisor, NODE, "old").unwrap()).await;
        let new = created(begin(&supervisor, NODE, "new").unwrap()).await;

        for _ in 0..3 {
            delete(&race.other, NODE).await.unwrap();
            assert_eq!(read(&race.other).await.unwrap().0, "new");

            let generation = supervisor.generation();
            assert!(race.server.expire(supervisor.client().session_id()).await);
            soon(supervisor.next_session(generation)).await.unwrap();
            until_idle().await;
            soon(old.until_created()).await.unwrap();
            soon(new.until_created()).await.unwrap();
            assert_eq!(read(&race.other).await.unwrap().0, "new");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn handles_with_different_chroots_share_only_the_same_node() {
    let race = Race::start().await;
    let old = created(ephemeral(&race.client, "old")).await;
    let (_, czxid) = read(&race.other).await.unwrap();
    let inside = race.client.with_chroot(GROUP).unwrap();
    let _same = created(PersistentNode::ephemeral(&inside, "/one", "new").unwrap()).await;
    let unrelated = created(PersistentNode::ephemeral(&inside, NODE, "").unwrap()).await;

    drop((old, unrelated));
    assert_eq!(read(&race.other).await, Some(("new".into(), czxid)));
    assert_eq!(inside.exists(NODE).await.unwrap(), None);
}

#[tokio::test(start_paused = true)]
async fn ttl_node_stays_until_its_last_handle_removes_it() {
    let race = Race::start().await;
    let [old, new] = ["old", "new"]
        .map(|data| TtlNode::new(&race.client, NODE, Duration::from_secs(60), data).unwrap());
    let czxid = soon(new.until_created()).await.unwrap();

    soon(old.remove()).await.unwrap();
    assert_eq!(read(&race.other).await, Some(("new".into(), czxid)));
    soon(new.remove()).await.unwrap();
    assert_eq!(read(&race.other).await, None);
}

#[tokio::test(start_paused = true)]
async fn data_of_a_persistent_node_outlasts_the_handle_that_has_set_it() {
    for gone in [0, 1] {
        let race = Race::start().await;
        let mut nodes = Vec::new();
        for _ in 0..2 {
            let node = PersistentNode::persistent(&race.client, NODE, "initial").unwrap();
            nodes.push(created(node).await);
        }

        soon(nodes[gone].set("saved")).await.unwrap();
        drop(nodes.remove(gone));
        assert_eq!(read(&race.other).await.unwrap().0, "saved");
    }
}

#[tokio::test(start_paused = true)]
async fn data_of_a_handle_is_stored_only_under_its_own_acl() {
    let acl = vec![Acl::new(Perms::READ | Perms::WRITE, "world", "anyone").unwrap()];
    for data in ["open", "secret"] {
        let race = Race::start().await;
        let old = created(ephemeral(&race.client, "open")).await;
        let restricted = race.client.with_default_acl(acl.clone());
        let refused = PersistentNode::ephemeral(&restricted, NODE, data).unwrap_err();
        assert_eq!(refused.kind(), RecipeErrorKind::InvalidArgument);
        soon(old.set("draining")).await.unwrap();
        assert_eq!(read(&race.other).await.unwrap().0, "draining");

        // The task of the dropped handle has not ended yet.
        drop(old);
        let new = created(ephemeral(&restricted, data)).await;
        let czxid = new.until_created().await.unwrap();
        assert_eq!(read(&race.other).await, Some((data.into(), czxid)));
        assert_eq!(race.other.get_acl(NODE).await.unwrap().0, acl);
        assert_eq!(race.wire.count(OpCode::SetData), 1);

        drop(new);
        assert_eq!(read(&race.other).await, None);
    }
}

#[tokio::test(start_paused = true)]
async fn read_only_node_is_recreated_with_the_data_of_the_next_handle() {
    for cut in [None].into_iter().chain(CUTS.map(Some)) {
        let race = Race::start().await;
        race.other.ensure_path(GROUP, znode::Parents::Persistent).await.unwrap();
        let group = Group::new(&race.client.with_default_acl(vec![Acl::read_only()]), GROUP);
        let old = group.join("one", "old").await.unwrap();

        if let Some(cut) = cut {
            cut(&race.wire, OpCode::Multi);
        }
        let new = soon(group.join("one", "new")).await.unwrap();
        assert_eq!(read(&race.other).await.unwrap().0, "new");
        let (_, changed) = race.other.exists_watched(NODE).await.unwrap();
        drop(new);
        soon(changed).await.unwrap();
        assert_eq!(read(&race.other).await.unwrap().0, "old");
        drop(old);
        assert_eq!(read(&race.other).await, None);
    }
}

#[tokio::test(start_paused = true)]
async fn node_of_a_cancelled_handle_gets_the_new_data_after_a_lost_reply() {
    let race = Race::start().await;
    race.other.ensure_path(GROUP, znode::Parents::Persistent).await.unwrap();
    race.wire.hold_replies();
    let old = ephemeral(&race.client, "old");
    until_idle().await;
    let new = ephemeral(&race.client, "new");
    drop(old);
    until_idle().await;
    assert_eq!(race.wire.count(OpCode::Create2), 2);

    race.wire.cut();
    race.wire.resume();
    soon(new.until_created()).await.unwrap();
    assert_eq!(read(&race.other).await.unwrap().0, "new");
}
