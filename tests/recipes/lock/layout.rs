//! The nodes that our locks create, and how our locks work together with those of other clients.

use znode::proto::OpCode;
use znode::{Client, ConnectOptions, CreateMode, Parents, Version};
use znode_recipes::{
    GuardState, Layout, LeaderLatch, LockErrorKind, LockOptions, LostReason, Mutex, ReadWriteLock,
};
use znode_tests::support::{if_free, spawn};

use crate::fixture::{
    Fixture, LOCK, children_are, contenders, delete, is_pending, make_lock, soon, supervise,
};

const CURATOR: &str = "_c_6c0ae3f5-0f4c-4bd3-a3d2-7e0c2bf9d5c1-lock-";
const GO: &str = "_c_6c0ae3f50f4c4bd3a3d27e0c2bf9d5c1-lock-";
const KAZOO: &str = "0f3a5cdd23f14a94ae1b8b2a52ae3ee0__lock__";

/// Creates a contender's node as another client would, and returns its path.
async fn contend(client: &Client, prefix: &str) -> String {
    let path = format!("{LOCK}/{prefix}");
    soon(client.create(&path, "10.0.0.1", CreateMode::EphemeralSequential)).await.unwrap().path
}

#[tokio::test]
async fn node_of_a_lock_contender_has_the_same_name_as_in_curator() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let mutex = Mutex::new(&client, LOCK);
    let mut seen = std::collections::BTreeSet::new();
    for number in 0..5 {
        let guard = soon(mutex.lock()).await.unwrap();
        let name = guard.path().strip_prefix(&format!("{LOCK}/")).unwrap();
        let (guid, digits) = name
            .strip_prefix("_c_")
            .unwrap()
            .split_once("-lock-")
            .expect("the name contains the marker");
        assert_eq!(digits, format!("{number:010}"));
        let groups: Vec<_> = guid.split('-').collect();
        assert_eq!(groups.iter().map(|group| group.len()).collect::<Vec<_>>(), [8, 4, 4, 4, 12]);
        assert!(guid.chars().all(|c| matches!(c, '0'..='9' | 'a'..='f' | '-')), "{guid}");
        assert!(groups[2].starts_with('4'), "{guid} is not of version 4");
        assert!(groups[3].starts_with(['8', '9', 'a', 'b']), "{guid} has the wrong variant");
        assert!(seen.insert(guid.to_owned()), "{guid} was used twice");
        guard.release().await.unwrap();
    }
}

#[tokio::test]
async fn node_of_a_lock_contender_is_ephemeral_and_its_parents_are_containers() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    let (data, stat) = soon(client.get_data(guard.path())).await.unwrap();
    assert!(data.is_empty());
    assert_eq!(stat.ephemeral_owner, client.session_id());
    for parent in ["/locks", LOCK] {
        // Clients cannot ask a server whether a node is a container. Our testing server has a
        // method for that.
        let stat = soon(client.exists(parent)).await.unwrap().unwrap();
        assert!(!stat.is_ephemeral());
        if let Some(is_container) = fixture.is_container(parent).await {
            assert!(is_container, "{parent}");
        }
    }
}

#[tokio::test]
async fn locking_does_not_change_existing_parent_nodes() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    soon(client.create("/locks", "mine", CreateMode::Persistent)).await.unwrap();
    let guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    let (data, stat) = soon(client.get_data("/locks")).await.unwrap();
    assert_eq!((&data[..], stat.version), (&b"mine"[..], Version(0)));
    guard.release().await.unwrap();
}

/// Covers CURATOR-43 and kazoo cc8ce89.
#[tokio::test]
async fn a_lock_ignores_children_that_are_not_contenders() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    make_lock(&client).await;
    for name in ["config", "a-lock-", "lock-x", "lock-99999999999", "_c_-__WRIT__", "queue-1"] {
        let path = format!("{LOCK}/{name}");
        soon(client.create(&path, "", CreateMode::Persistent)).await.unwrap();
    }
    let mutex = Mutex::new(&client, LOCK);
    let guard = soon(mutex.lock()).await.unwrap();
    guard.release().await.unwrap();
    drop(soon(mutex.try_lock()).await.unwrap());
}

/// The other libraries are Curator, kazoo and go-zookeeper.
#[tokio::test]
async fn locks_wait_for_contenders_that_use_other_client_libraries() {
    let fixture = Fixture::start().await;
    for family in [CURATOR, GO, KAZOO] {
        let (client, other) = (fixture.connect().await, fixture.connect().await);
        if contenders(&client).await.is_empty() && client.exists(LOCK).await.unwrap().is_none() {
            make_lock(&client).await;
        }
        let theirs = contend(&other, family).await;
        let mutex = Mutex::new(&client, LOCK);
        assert!(soon(if_free(mutex.try_lock())).await.unwrap().is_none(), "{family}");
        let mut waiter = spawn(mutex.lock());
        children_are(&other, 2).await;
        assert!(is_pending(&mut waiter), "{family}");
        delete(&other, &theirs).await.unwrap();
        let guard = soon(waiter).await.unwrap().unwrap();

        // A contender that comes later waits for ours.
        let later = contend(&other, family).await;
        let ours = guard.path().rsplit('/').next().unwrap();
        assert_eq!(contenders(&other).await[0], ours);
        assert_eq!(guard.state(), GuardState::Held);
        guard.release().await.unwrap();
        delete(&other, &later).await.unwrap();
    }
    fixture.nothing_left().await;
}

#[tokio::test]
async fn latch_waits_for_the_leader_of_another_rust_client() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    make_lock(&client).await;
    let theirs = contend(&client, "latch-host1-").await;
    let latch = LeaderLatch::new(&client, LOCK);
    let candidate = spawn(latch.lead());
    children_are(&client, 2).await;
    assert_eq!(soon(latch.leader()).await.unwrap().unwrap().id, "10.0.0.1");
    delete(&client, &theirs).await.unwrap();
    drop(soon(candidate).await.unwrap().unwrap());
}

#[tokio::test]
async fn mutex_refuses_the_lock_of_another_rust_client_until_both_wait_for_each_other() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    make_lock(&client).await;
    let options = LockOptions::new;
    for (prefix, advice, options) in [
        ("6c0ae3f5-0f4c-4bd3-a3d2-7e0c2bf9d5c1_", "Layout::Kazoo", options().layout(Layout::Kazoo)),
        ("n-", "name_prefix(\"n-\")", options().name_prefix("n-")),
    ] {
        let theirs = contend(&client, prefix).await;
        let error = soon(Mutex::new(&client, LOCK).try_lock()).await.unwrap_err();
        assert_eq!(error.kind(), LockErrorKind::OtherRecipe);
        assert!(std::error::Error::source(&error).unwrap().to_string().contains(advice));
        let mutex = Mutex::new(&client, LOCK).with_options(options);
        assert!(soon(if_free(mutex.try_lock())).await.unwrap().is_none(), "{prefix}");
        delete(&client, &theirs).await.unwrap();
        soon(soon(mutex.lock()).await.unwrap().release()).await.unwrap();
    }
}

#[tokio::test]
async fn name_prefix_with_a_slash_is_refused() {
    let fixture = Fixture::start().await;
    let options = LockOptions::new().name_prefix("other/n-");
    let mutex = Mutex::new(&fixture.connect().await, LOCK).with_options(options);
    assert_eq!(soon(mutex.lock()).await.unwrap_err().kind(), LockErrorKind::InvalidPath);
}

#[tokio::test]
async fn lock_is_refused_beside_an_ephemeral_child_with_an_unknown_name() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    soon(other.ensure_path(LOCK, Parents::Persistent)).await.unwrap();
    for prefix in ["job-", "lock_", "lock", "n_", "member_", "write-", ""] {
        let theirs = other.create(&format!("{LOCK}/{prefix}"), "", CreateMode::EphemeralSequential);
        let theirs = soon(theirs).await.unwrap().path;

        let errors = [
            soon(Mutex::new(&client, LOCK).lock()).await.unwrap_err(),
            soon(ReadWriteLock::new(&client, LOCK).read()).await.unwrap_err(),
            soon(LeaderLatch::new(&client, LOCK).lead()).await.unwrap_err(),
        ];
        for error in errors {
            assert_eq!(error.kind(), LockErrorKind::OtherRecipe, "{prefix}");
            assert!(error.to_string().contains(znode::path::name(&theirs)), "{error}");
        }
        delete(&other, &theirs).await.unwrap();
    }
}

#[tokio::test]
async fn lock_is_refused_beside_an_unknown_holder_whose_waiter_has_just_left() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let other = fixture.connect().await;
    make_lock(&other).await;
    let create = || other.create(&format!("{LOCK}/n_"), "", CreateMode::EphemeralSequential);
    soon(create()).await.unwrap();
    let waiter = soon(create()).await.unwrap().path;

    let leave = wire.before(OpCode::Exists, 1, async || delete(&other, &waiter).await.unwrap());
    let (locked, ()) = tokio::join!(soon(Mutex::new(&client, LOCK).lock()), leave);
    assert_eq!(locked.unwrap_err().kind(), LockErrorKind::OtherRecipe);
}

#[tokio::test]
async fn lock_does_not_chase_sequential_items_that_come_and_go() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let other = fixture.connect().await;
    make_lock(&other).await;
    // This child has a higher number than any item.
    soon(other.create(&format!("{LOCK}/run-1799464049"), "", CreateMode::Persistent))
        .await
        .unwrap();
    let create = || other.create(&format!("{LOCK}/item_"), "", CreateMode::PersistentSequential);
    let item = soon(create()).await.unwrap().path;

    let replace = wire.before(OpCode::Exists, 1, async || {
        soon(create()).await.unwrap();
        delete(&other, &item).await.unwrap();
    });
    let (locked, ()) = tokio::join!(soon(Mutex::new(&client, LOCK).lock()), replace);
    drop(locked.unwrap());
    assert_eq!(wire.count(OpCode::Exists), 2, "one for each prefix");
}

#[tokio::test]
async fn ephemeral_child_whose_name_ends_with_a_timestamp_blocks_nothing() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    make_lock(&client).await;
    soon(client.create(&format!("{LOCK}/owner-1799464049"), "", CreateMode::Ephemeral))
        .await
        .unwrap();
    drop(soon(Mutex::new(&client, LOCK).lock()).await.unwrap());
}

#[tokio::test]
async fn lock_asks_once_for_each_prefix_of_persistent_children_and_for_at_most_16() {
    for (prefixes, expected) in [(0, 0), (2, 2), (30, 16)] {
        let fixture = Fixture::start().await;
        let (client, wire) = fixture.connect_wired().await;
        let holder = soon(Mutex::new(&fixture.connect().await, LOCK).lock()).await.unwrap();
        for prefix in (0..prefixes).flat_map(|prefix| [prefix; 3]) {
            let path = format!("{LOCK}/invoice{prefix}_");
            soon(client.create(&path, "", CreateMode::PersistentSequential)).await.unwrap();
        }

        let waiter = spawn(Mutex::new(&client, LOCK).lock());
        wire.until(OpCode::GetData, 1).await;
        soon(holder.release()).await.unwrap();
        drop(soon(waiter).await.unwrap().unwrap());
        assert_eq!(wire.count(OpCode::Exists), expected);
    }
}

#[tokio::test]
async fn supervised_candidate_leads_once_an_unknown_holder_has_gone() {
    let fixture = Fixture::start().await;
    let other = fixture.connect().await;
    make_lock(&other).await;
    let theirs = other.create(&format!("{LOCK}/n_"), "", CreateMode::EphemeralSequential);
    let theirs = soon(theirs).await.unwrap().path;

    let (supervisor, wire) = supervise(&fixture, ConnectOptions::new()).await;
    let candidacy = LeaderLatch::supervised(&supervisor, LOCK).join();
    wire.until(OpCode::Exists, 2).await;
    assert!(!candidacy.is_leader());
    delete(&other, &theirs).await.unwrap();
    soon(candidacy.until_leader()).await.unwrap();
}

#[tokio::test]
async fn lock_contenders_are_ordered_by_sequence_number() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    make_lock(&client).await;
    // Curator compares whole names if it does not find its own marker. kazoo's names begin with a
    // hexadecimal digit, which can be smaller or larger than the `_` of `_c_`. So with Curator,
    // kazoo would wait forever, or not at all.
    let first = contend(&other, "ffffffffffffffffffffffffffffffff__lock__").await;
    let mut waiter = spawn(Mutex::new(&client, LOCK).lock());
    children_are(&other, 2).await;
    let third = contend(&other, "00000000000000000000000000000000__lock__").await;
    assert!(is_pending(&mut waiter));
    delete(&other, &first).await.unwrap();
    let guard = soon(waiter).await.unwrap().unwrap();
    drop(guard);
    delete(&other, &third).await.unwrap();
    fixture.nothing_left().await;
}

/// Covers go-zookeeper 21b4929.
#[tokio::test]
async fn locking_fails_if_a_sequence_number_has_overflowed() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    make_lock(&client).await;
    let rolled = format!("{LOCK}/{CURATOR}-2147483648");
    soon(client.create(&rolled, "", CreateMode::Ephemeral)).await.unwrap();
    for _ in 0..2 {
        let error = soon(Mutex::new(&client, LOCK).lock()).await.unwrap_err();
        assert_eq!(error.kind(), LockErrorKind::SequenceExhausted);
        assert!(std::error::Error::source(&error).unwrap().to_string().contains("overflowed"));
    }
    delete(&client, &rolled).await.unwrap();
    fixture.nothing_left().await;
}

#[tokio::test]
async fn data_written_to_the_node_of_a_contender_does_not_affect_the_lock() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    let guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    let mut waiter = spawn(Mutex::new(&other, LOCK).lock());
    children_are(&client, 2).await;
    // With this data, Curator asks a holder to release its lock.
    for _ in 0..5 {
        soon(client.set_data(guard.path(), "__REVOKE__", Version::ANY)).await.unwrap();
    }
    soon(other.sync("/")).await.unwrap();
    assert!(is_pending(&mut waiter));
    assert_eq!(guard.state(), GuardState::Held);
    // Both still notice what happens next.
    delete(&other, guard.path()).await.unwrap();
    assert_eq!(soon(guard.lost()).await, LostReason::Deleted);
    drop(soon(waiter).await.unwrap().unwrap());
    fixture.nothing_left().await;
}

#[tokio::test]
async fn layout_option_determines_the_names_of_lock_nodes() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    for (layout, before, after) in
        [(Layout::Kazoo, "", "__lock__"), (Layout::GoZookeeper, "_c_", "-lock-")]
    {
        let options = LockOptions::new().layout(layout).data("me:17");
        let mutex = Mutex::new(&client, "/theirs/one").with_options(options);
        let guard = soon(mutex.lock()).await.unwrap();
        let name = guard.path().strip_prefix("/theirs/one/").unwrap();
        let (hex, digits) = name.strip_prefix(before).unwrap().split_once(after).unwrap();
        assert_eq!((hex.len(), digits.len()), (32, 10), "{name}");
        assert!(hex.chars().all(|c| matches!(c, '0'..='9' | 'a'..='f')), "{name}");
        let (data, _) = soon(client.get_data(guard.path())).await.unwrap();
        assert_eq!(&data[..], b"me:17");
        // Clients that use these layouts do not create the path again after a server has deleted
        // it.
        if let Some(is_container) = fixture.is_container("/theirs/one").await {
            assert!(!is_container);
        }
        guard.release().await.unwrap();
    }
}

#[tokio::test]
async fn clients_with_different_layouts_never_hold_a_lock_at_the_same_time() {
    let fixture = Fixture::start().await;
    let layouts = [Layout::Kazoo, Layout::Curator, Layout::GoZookeeper, Layout::Kazoo];
    let client = fixture.connect().await;
    make_lock(&client).await;
    let mut waiters = std::collections::VecDeque::new();
    for (number, layout) in layouts.into_iter().enumerate() {
        let options = LockOptions::new().layout(layout);
        let mutex = Mutex::new(&fixture.connect().await, LOCK).with_options(options);
        waiters.push_back(spawn(mutex.lock()));
        children_are(&client, number + 1).await;
    }
    while let Some(first) = waiters.pop_front() {
        let guard = soon(first).await.unwrap().unwrap();
        soon(client.sync("/")).await.unwrap();
        assert!(waiters.iter_mut().all(is_pending), "two clients hold the lock");
        guard.release().await.unwrap();
    }
    fixture.nothing_left().await;
}

/// The client deletes its own node again.
#[tokio::test]
async fn locking_fails_at_the_path_of_another_recipe() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    make_lock(&client).await;
    for theirs in ["_c_x-__WRIT__", "_c_x-latch-", "_c_x-lease-", "queue-", "x__rlock__"] {
        let path = format!("{LOCK}/{theirs}");
        let made = client.create(&path, "", CreateMode::PersistentSequential);
        let made = soon(made).await.unwrap().path;
        let mutex = Mutex::new(&client, LOCK);
        for error in [
            soon(mutex.lock()).await.unwrap_err(),
            soon(mutex.try_lock()).await.unwrap_err(),
            soon(mutex.participants()).await.unwrap_err(),
        ] {
            assert_eq!((error.kind(), error.path()), (LockErrorKind::OtherRecipe, Some(LOCK)));
            let source = std::error::Error::source(&error).unwrap().to_string();
            assert!(source.contains(theirs), "{source}");
        }
        delete(&client, &made).await.unwrap();
        fixture.nothing_left().await;
    }
    // A semaphore's path has these children.
    for child in ["locks", "leases"] {
        soon(client.create(&format!("{LOCK}/{child}"), "", CreateMode::Container)).await.unwrap();
    }
    let error = soon(Mutex::new(&client, LOCK).lock()).await.unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::OtherRecipe);
}
