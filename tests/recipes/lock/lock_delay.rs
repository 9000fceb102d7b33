//! Lock delays: after a holder has died, the next holder is told so, and can wait before it starts
//! its work.

use std::time::Duration;

use znode::proto::OpCode;
use znode::{CreateMode, Version};
use znode_recipes::{LockErrorKind, MultiLock, Mutex, UncleanDeath};
use znode_testing::TestingServer;

use crate::fixture::{Fixture, LOCK, children_are, delete, drop_at, is_pending, soon};
use znode_tests::support::{Wire, connect_wired, if_free, in_time, spawn};

const TOMBSTONE: &str = "/locks/one-tombstone";
const DELAY: Duration = Duration::from_millis(150);

fn mutex(client: &znode::Client) -> Mutex {
    Mutex::new(client, LOCK).with_lock_delay(DELAY)
}

/// This record is called the tombstone. It remains when the holder dies, and warns the next holder.
#[tokio::test]
async fn releasing_a_lock_deletes_the_record_of_its_holder() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    for is_dropped in [false, true] {
        let guard = soon(mutex(&client).lock()).await.unwrap();
        assert_eq!(guard.unclean_death(), None);
        soon(guard.wait_out_delay()).await.unwrap();
        assert!(soon(client.exists(TOMBSTONE)).await.unwrap().is_some());
        if is_dropped {
            drop(guard);
        } else {
            guard.release().await.unwrap();
        }
        assert_eq!(soon(client.exists(TOMBSTONE)).await.unwrap(), None);
    }
    assert_eq!(
        wire.count(OpCode::Delete),
        0,
        "one transaction deletes the lock's node and the tombstone"
    );
    fixture.nothing_left().await;
}

/// The next holder can wait for the lock delay before it starts its work.
#[tokio::test]
async fn next_holder_learns_that_the_previous_holder_has_died() {
    let fixture = Fixture::ignoring_stalls().await;
    let (client, wire) = fixture.connect_wired().await;
    let other = fixture.connect().await;
    let dead = soon(mutex(&client).lock()).await.unwrap();
    let waiter = spawn(mutex(&other).lock());
    children_are(&other, 2).await;
    fixture.end_session(&client, &wire).await;
    let guard = soon(waiter).await.unwrap().unwrap();
    let death = guard.unclean_death().expect("the last holder has died");
    assert_eq!((death.holder(), death.delay()), (&dead.sequencer(), DELAY));
    assert!(!soon(death.holder().verify(&other)).await.unwrap());
    let mut wait = Box::pin(guard.wait_out_delay());
    assert!(is_pending(&mut wait));
    soon(wait).await.unwrap();
    soon(guard.wait_out_delay()).await.unwrap();
    guard.release().await.unwrap();
    // Only the first holder after the death is told.
    let next = soon(mutex(&other).lock()).await.unwrap();
    assert_eq!(next.unclean_death(), None);
    drop((next, dead));
    fixture.nothing_left().await;
}

#[tokio::test]
async fn deleted_lock_node_counts_as_the_death_of_its_holder() {
    let fixture = Fixture::ignoring_stalls().await;
    let client = fixture.connect().await;
    let dead = soon(mutex(&client).lock()).await.unwrap();
    delete(&client, dead.path()).await.unwrap();
    let error = soon(dead.release()).await.unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::LockLost);
    let guard = soon(mutex(&client).lock()).await.unwrap();
    assert!(guard.unclean_death().is_some());
    // The wait ends when the lock is lost meanwhile.
    let wait = spawn({
        let path = guard.path().to_owned();
        let waited = async move { guard.wait_out_delay().await };
        delete(&client, &path).await.unwrap();
        waited
    });
    assert_eq!(soon(wait).await.unwrap().unwrap_err().kind(), LockErrorKind::LockLost);
}

/// Several holders die one after the other. Each next holder is told about the most recent death.
#[tokio::test]
async fn each_holder_that_dies_is_reported_to_the_next_holder() {
    let fixture = Fixture::start().await;
    let observer = fixture.connect().await;
    let mut last = None;
    for _ in 0..3 {
        let (client, wire) = fixture.connect_wired().await;
        let guard = soon(mutex(&client).lock()).await.unwrap();
        assert_eq!(guard.unclean_death().map(|death| death.holder().clone()), last);
        last = Some(guard.sequencer());
        fixture.end_session(&client, &wire).await;
        soon(guard.lost()).await;
    }
    let guard = soon(mutex(&observer).lock()).await.unwrap();
    assert_eq!(guard.unclean_death().map(|death| death.holder().clone()), last);
    guard.release().await.unwrap();
}

#[tokio::test]
async fn a_lost_reply_is_not_reported_as_the_death_of_a_holder() {
    let fixture = Fixture::start().await;
    for cut in [Wire::cut_before_reply as fn(&Wire, OpCode), Wire::cut_before_arrival] {
        let (client, wire) = fixture.connect_wired().await;
        cut(&wire, OpCode::Multi);
        let guard = soon(mutex(&client).lock()).await.unwrap();
        assert_eq!(guard.unclean_death(), None);
        cut(&wire, OpCode::Multi);
        guard.release().await.unwrap();
        assert_eq!(soon(client.exists(TOMBSTONE)).await.unwrap(), None);
    }
    fixture.nothing_left().await;
}

#[tokio::test]
async fn lock_call_with_a_lock_delay_can_be_dropped_at_every_await() {
    let fixture = Fixture::start().await;
    let other = fixture.connect().await;
    soon(mutex(&other).lock()).await.unwrap().release().await.unwrap();
    for is_cut in [false, true] {
        for pending in 1..100 {
            let (client, wire) = fixture.connect_wired().await;
            if is_cut {
                wire.cut_before_reply(OpCode::Multi);
            }
            let output = soon(drop_at(pending, mutex(&client).lock())).await;
            let is_complete = output.is_some();
            drop(output.transpose().unwrap());
            let next = soon(mutex(&other).lock()).await.unwrap();
            assert_eq!(next.unclean_death(), None, "dropped at await {pending}");
            next.release().await.unwrap();
            fixture.nothing_left().await;
            assert_eq!(soon(other.exists(TOMBSTONE)).await.unwrap(), None);
            if is_complete {
                assert!(pending > 2, "nothing was dropped");
                break;
            }
        }
    }
}

/// The node that records the death (tombstone) remains until a holder has been told.
#[tokio::test]
async fn dead_holder_is_reported_even_if_a_lock_call_was_dropped() {
    let fixture = Fixture::start().await;
    let other = fixture.connect().await;
    for pending in 1..100_usize {
        let (client, wire) = fixture.connect_wired().await;
        let dead = soon(mutex(&client).lock()).await.unwrap();
        fixture.end_session(&client, &wire).await;
        soon(dead.lost()).await;
        let (client, wire) = fixture.connect_wired().await;
        if pending % 2 == 0 {
            wire.cut_before_reply(OpCode::Multi);
        }
        let output = soon(drop_at(pending.div_ceil(2), mutex(&client).lock())).await;
        let is_reported = output.is_some();
        drop(output.transpose().unwrap());
        let next = soon(mutex(&other).lock()).await.unwrap();
        let found = next.unclean_death().map(|death| death.holder().clone());
        let expected = (!is_reported).then(|| dead.sequencer());
        assert_eq!(found, expected, "dropped at await {pending}");
        next.release().await.unwrap();
        if is_reported && pending % 2 == 0 {
            assert!(pending > 4, "nothing was dropped");
            break;
        }
    }
}

#[tokio::test]
async fn locking_fails_if_a_foreign_node_uses_the_path_of_the_holder_record() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    soon(mutex(&client).lock()).await.unwrap().release().await.unwrap();
    soon(client.create(TOMBSTONE, "mine", CreateMode::Persistent)).await.unwrap();
    let error = soon(mutex(&client).lock()).await.unwrap_err();
    assert_eq!((error.kind(), error.path()), (LockErrorKind::OtherRecipe, Some(LOCK)));
    let (data, stat) = soon(client.get_data(TOMBSTONE)).await.unwrap();
    assert_eq!((&data[..], stat.version), (&b"mine"[..], Version(0)));
    fixture.nothing_left().await;
    let root = Mutex::new(&client.with_chroot("/locks").unwrap(), "/").with_lock_delay(DELAY);
    assert_eq!(soon(root.lock()).await.unwrap_err().kind(), LockErrorKind::InvalidPath);
}

#[tokio::test]
async fn lock_can_be_released_after_the_record_of_its_holder_was_deleted() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    for is_dropped in [false, true] {
        let guard = soon(mutex(&client).lock()).await.unwrap();
        delete(&client, TOMBSTONE).await.unwrap();
        if is_dropped {
            drop(guard);
        } else {
            guard.release().await.unwrap();
        }
        fixture.nothing_left().await;
    }
    // Nor does a tombstone that another client has written to. It belongs to that client now.
    let guard = soon(mutex(&client).lock()).await.unwrap();
    soon(client.set_data(TOMBSTONE, "mine", Version::ANY)).await.unwrap();
    guard.release().await.unwrap();
    fixture.nothing_left().await;
    let (data, _) = soon(client.get_data(TOMBSTONE)).await.unwrap();
    assert_eq!(&data[..], b"mine");
}

/// Lets a holder with a long lock-delay die. Returns a mutex of another client for the same lock.
async fn after_a_death(fixture: &Fixture) -> Mutex {
    let mutex = |client: &znode::Client| {
        Mutex::new(client, LOCK).with_lock_delay(Duration::from_secs(3600))
    };
    let (client, wire) = fixture.connect_wired().await;
    let _dead = soon(mutex(&client).lock()).await.unwrap();
    fixture.end_session(&client, &wire).await;
    mutex(&fixture.connect().await)
}

#[tokio::test]
async fn multi_lock_that_gives_up_keeps_the_record_of_a_death() {
    let fixture = Fixture::start().await;
    let first = after_a_death(&fixture).await;
    let second = Mutex::new(&fixture.connect().await, "/locks/two");
    let busy = soon(second.lock()).await.unwrap();
    let both = MultiLock::new().mutex(&first).mutex(&second);
    assert!(soon(if_free(both.try_lock())).await.unwrap().is_none());
    assert!(soon(in_time(both.lock_within(DELAY))).await.unwrap().is_none());
    busy.release().await.unwrap();
    let guards = soon(both.lock()).await.unwrap();
    assert!(guards[0].unclean_death().is_some());
    guards.release().await.unwrap();
    assert_eq!(soon(first.lock()).await.unwrap().unclean_death(), None);
}

#[tokio::test]
async fn cancelled_wait_for_the_lock_delay_keeps_the_record_of_a_death() {
    let fixture = Fixture::start().await;
    let mutex = after_a_death(&fixture).await;
    let guard = soon(mutex.lock()).await.unwrap();
    let death = guard.unclean_death().cloned();
    assert!(death.is_some() && is_pending(&mut Box::pin(guard.wait_out_delay())));
    guard.release().await.unwrap();
    assert_eq!(soon(mutex.lock()).await.unwrap().unclean_death(), death.as_ref());
}

#[tokio::test]
async fn holder_that_panics_counts_as_dead() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let guard = soon(mutex(&client).lock()).await.unwrap();
    let holder = guard.sequencer();
    let work = tokio::spawn(async move {
        let _guard = guard;
        panic!("the work has panicked");
    });
    assert!(work.await.unwrap_err().is_panic());
    let next = soon(mutex(&client).lock()).await.unwrap();
    assert_eq!(next.unclean_death().map(UncleanDeath::holder), Some(&holder));
}

#[tokio::test(start_paused = true)]
async fn contender_whose_node_is_deleted_before_it_writes_the_tombstone_gets_no_guard() {
    let server = TestingServer::start().await.unwrap();
    let (client, wire) = connect_wired(&server).await;
    let other = server.connect().await.unwrap();
    wire.cut_before_arrival(OpCode::Multi);
    wire.refuse();
    let mut contender = spawn(mutex(&client).lock());
    wire.until_cut().await;

    other.delete_all(LOCK).await.unwrap();
    let holder = soon(mutex(&other).lock()).await.unwrap();
    wire.admit();
    tokio::select! {
        biased;
        result = &mut contender => panic!("the contender did not wait: {result:?}"),
        () = children_are(&other, 2) => {}
    }
    holder.release().await.unwrap();
    assert_eq!(soon(contender).await.unwrap().unwrap().unclean_death(), None);
}
