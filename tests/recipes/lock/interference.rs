//! Another client changes the nodes of a lock between two requests of a call. These tests run on
//! our server only, on a paused clock.

use std::pin::pin;
use std::time::Duration;

use znode::proto::OpCode;
use znode::{Outcome, Parents, Perms, Version};
use znode_recipes::{LockErrorKind, LockOptions, Mutex, ReadWriteLock, Semaphore};
use znode_tests::support::spawn;

use crate::fixture::{LOCK, Wire, children_are, contenders, delete, soon};
use crate::race::{Race, assert_waits, until_idle};

const SEMAPHORE: &str = "/semaphore";
const LEASES: &str = "/semaphore/leases";
const QUEUE: &str = "/semaphore/locks";
const SECOND: Duration = Duration::from_secs(1);

fn strict() -> LockOptions {
    LockOptions::new().strict()
}

/// Deletes the child with the highest sequence number.
async fn delete_newest(race: &Race, parent: &str) {
    let names = race.other.get_children(parent).await.unwrap();
    let newest = names.iter().max_by_key(|name| znode::path::sequence(name)).unwrap();
    delete(&race.other, &format!("{parent}/{newest}")).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn strict_lock_queues_again_if_its_node_is_deleted_before_the_first_renewal() {
    let race = Race::start().await;
    race.other.ensure_path(LOCK, Parents::Persistent).await.unwrap();
    let mutex = Mutex::new(&race.client, LOCK).with_options(strict());

    let deletion = race.wire.before(OpCode::Multi, 1, async || delete_newest(&race, LOCK).await);
    let (guard, ()) = tokio::join!(soon(mutex.lock()), deletion);
    let guard = guard.unwrap();
    assert!(race.other.exists(guard.path()).await.unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn mutex_replaces_a_waiting_node_that_was_deleted() {
    let race = Race::start().await;
    let holder = Mutex::new(&race.other, LOCK).lock().await.unwrap();
    let mut waiter = spawn(Mutex::new(&race.client, LOCK).lock());
    assert_waits(&mut waiter).await;

    delete_newest(&race, LOCK).await;
    holder.release().await.unwrap();
    let guard = soon(waiter).await.unwrap().unwrap();
    assert!(race.other.exists(guard.path()).await.unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn revoke_finds_no_holder_if_the_lock_is_released_before_its_write() {
    let race = Race::start().await;
    let holder = Mutex::new(&race.other, LOCK).lock().await.unwrap();
    let mutex = Mutex::new(&race.client, LOCK);

    let release = race.wire.before(OpCode::SetData, 1, async || holder.release().await);
    let (is_revoked, ()) = tokio::try_join!(soon(mutex.revoke()), release).unwrap();
    assert!(!is_revoked);
}

#[tokio::test(start_paused = true)]
async fn lock_is_granted_although_the_record_of_a_dead_holder_is_deleted_meanwhile() {
    let race = Race::start().await;
    let _dead = Mutex::new(&race.other, LOCK).with_lock_delay(SECOND).lock().await.unwrap();
    delete_newest(&race, LOCK).await;

    let mut locking = pin!(Mutex::new(&race.client, LOCK).with_lock_delay(SECOND).lock());
    race.pause_after(OpCode::GetData, &mut locking).await;
    delete(&race.other, &format!("{LOCK}-tombstone")).await.unwrap();
    soon(locking).await.unwrap().release().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn downgrade_reports_the_loss_of_a_node_that_was_written_and_then_deleted() {
    let race = Race::start().await;
    let writer = ReadWriteLock::new(&race.client, LOCK).write().await.unwrap();
    race.other.set_data(writer.path(), "written", Version::ANY).await.unwrap();
    until_idle().await;

    let deletion = race.wire.before(OpCode::GetData, 1, async || delete_newest(&race, LOCK).await);
    let (reader, ()) = tokio::join!(soon(writer.downgrade()), deletion);
    assert_eq!(reader.unwrap_err().kind(), LockErrorKind::LockLost);
}

#[tokio::test(start_paused = true)]
async fn mutex_refuses_a_node_of_another_recipe_whose_number_has_wrapped_around() {
    let race = Race::start().await;
    let writer = format!("{LOCK}/_c_a-__WRIT__-000000005");
    race.other.ensure_path(&writer, Parents::Persistent).await.unwrap();

    let error = soon(Mutex::new(&race.client, LOCK).lock()).await.unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::OtherRecipe);
}

#[tokio::test(start_paused = true)]
async fn node_whose_reply_was_lost_is_deleted_once_the_lock_can_be_listed() {
    let race = Race::start().await;
    race.other.ensure_path(LOCK, Parents::Persistent).await.unwrap();
    race.restrict(LOCK, Perms::CREATE | Perms::ADMIN).await;
    race.wire.cut_before_reply(OpCode::Create2);
    soon(Mutex::new(&race.client, LOCK).lock()).await.unwrap_err();
    until_idle().await;

    race.restrict(LOCK, Perms::ALL).await;
    assert_eq!(contenders(&race.other).await.len(), 1);
    children_are(&race.other, 0).await;
}

/// Returns a semaphore with one permit, whose parent nodes exist.
async fn semaphore(race: &Race) -> Semaphore {
    for parent in [LEASES, QUEUE] {
        race.other.ensure_path(parent, Parents::Persistent).await.unwrap();
    }
    Semaphore::new(&race.client, SEMAPHORE, 1)
}

#[tokio::test(start_paused = true)]
async fn request_whose_place_is_deleted_before_its_grant_waits_for_the_next_holder() {
    let race = Race::start().await;
    let mut waiter = spawn(semaphore(&race).await.acquire());
    let overtaking = race.wire.before(OpCode::Multi, 1, async || {
        delete_newest(&race, QUEUE).await;
        Semaphore::new(&race.other, SEMAPHORE, 1).acquire().await.unwrap()
    });
    let holder = overtaking.await;
    assert_waits(&mut waiter).await;

    holder.release().await.unwrap();
    soon(waiter).await.unwrap().unwrap().release().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn permit_is_granted_although_the_parent_of_the_leases_is_deleted_just_before() {
    let race = Race::start().await;
    let acquiring = semaphore(&race).await.acquire();
    let deletion =
        race.wire.before(OpCode::Multi, 1, async || delete(&race.other, LEASES).await.unwrap());

    let (permit, ()) = tokio::join!(soon(acquiring), deletion);
    assert_eq!(permit.unwrap().path(), race.child(LEASES, "lease").await);
}

#[tokio::test(start_paused = true)]
async fn request_for_a_permit_queues_again_if_its_waiting_node_is_deleted() {
    let race = Race::start().await;
    let semaphore = semaphore(&race).await;
    let holder = semaphore.acquire().await.unwrap();
    let mut first = spawn(semaphore.acquire());
    assert_waits(&mut first).await;
    let mut second = spawn(semaphore.acquire());
    assert_waits(&mut second).await;

    delete_newest(&race, QUEUE).await;
    drop(holder);
    drop(soon(first).await.unwrap().unwrap());
    soon(second).await.unwrap().unwrap().release().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn lease_of_a_late_request_does_not_keep_the_permit() {
    let race = Race::start().await;
    let acquiring = semaphore(&race).await.acquire();
    let late_grant = race.wire.before(OpCode::Multi, 1, async || {
        race.wire.until_attempts(2).await;
        race.wire.cut();
        race.wire.duplicate(OpCode::Multi);
    });

    let (permit, ()) = tokio::join!(soon(acquiring), late_grant);
    let permit = permit.unwrap();
    assert_eq!(znode::path::sequence(permit.path()), Some(1));
    assert_eq!(race.other.get_children(LEASES).await.unwrap().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn lease_whose_reply_was_lost_is_deleted_once_the_leases_can_be_listed() {
    let race = Race::start().await;
    let acquiring = semaphore(&race).await.acquire();
    let lost_reply = race.wire.before(OpCode::Multi, 1, async || {
        race.restrict(LEASES, Perms::CREATE | Perms::ADMIN).await;
        race.wire.cut_before_reply(OpCode::Multi);
    });
    let (permit, ()) = tokio::join!(soon(acquiring), lost_reply);
    permit.unwrap_err();

    race.restrict(LEASES, Perms::ALL).await;
    soon(Semaphore::new(&race.other, SEMAPHORE, 1).acquire())
        .await
        .unwrap()
        .release()
        .await
        .unwrap();
}

#[tokio::test(start_paused = true)]
async fn node_of_a_failed_downgrade_is_deleted_once_it_can_be_read() {
    let race = Race::start().await;
    race.other.ensure_path(LOCK, Parents::Persistent).await.unwrap();
    let writer = ReadWriteLock::new(&race.client, LOCK).write().await.unwrap();

    race.wire.cut_before_reply(OpCode::Multi);
    let refusal = race.wire.before(OpCode::Sync, 1, async || {
        let successor = race.child(LOCK, "READ").await;
        race.restrict(&successor, Perms::ADMIN).await;
        successor
    });
    let (reader, successor) = tokio::join!(soon(writer.downgrade()), refusal);
    reader.unwrap_err();

    race.restrict(&successor, Perms::ALL).await;
    children_are(&race.other, 0).await;
}

#[tokio::test(start_paused = true)]
async fn node_of_a_failed_upgrade_is_deleted_once_it_can_be_read() {
    let race = Race::start().await;
    race.other.ensure_path(LOCK, Parents::Persistent).await.unwrap();
    let reader = ReadWriteLock::new(&race.client, LOCK).read().await.unwrap();

    race.wire.cut_before_reply(OpCode::Multi);
    let refusal = race.wire.before(OpCode::Sync, 1, async || {
        let successor = race.child(LOCK, "WRIT").await;
        race.restrict(&successor, Perms::ADMIN).await;
        successor
    });
    let (upgrade, successor) = tokio::join!(soon(reader.try_upgrade()), refusal);
    upgrade.unwrap_err();

    race.restrict(&successor, Perms::ALL).await;
    children_are(&race.other, 0).await;
}

#[tokio::test(start_paused = true)]
async fn strict_permit_is_not_handed_out_after_its_lease_was_deleted() {
    let race = Race::start().await;
    let mut acquiring = pin!(semaphore(&race).await.with_options(strict()).acquire());
    race.pause_after(OpCode::Multi, &mut acquiring).await;

    delete_newest(&race, LEASES).await;
    assert_eq!(soon(acquiring).await.unwrap_err().kind(), LockErrorKind::LockLost);
}

#[tokio::test(start_paused = true)]
async fn request_for_several_permits_does_not_overtake_an_earlier_one_at_its_deadline() {
    let race = Race::start().await;
    let semaphore = Semaphore::new(&race.client, SEMAPHORE, 3);
    let _holder = semaphore.acquire().await.unwrap();
    let mut earlier = spawn(semaphore.acquire_many(3));
    assert_waits(&mut earlier).await;

    let error = soon(semaphore.acquire_within(2, SECOND)).await.unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::Timeout);
}

#[tokio::test(start_paused = true)]
async fn set_permits_writes_once_and_leaves_a_later_limit() {
    for (op, version) in [(OpCode::Create2, 0), (OpCode::SetData, 1)] {
        for is_replaced in [false, true] {
            let race = Race::start().await;
            let [ours, theirs] = [&race.client, &race.other]
                .map(|client| Semaphore::with_shared_limit(client, SEMAPHORE, "/limit", 1));
            if op == OpCode::SetData {
                drop(theirs.try_acquire().await.unwrap());
            }

            let meanwhile = async {
                if is_replaced {
                    theirs.set_permits(2).await.unwrap();
                }
            };
            let set = race.interrupt(Wire::cut_before_reply, op, ours.set_permits(50), meanwhile);
            let result = set.await.map_err(|error| error.outcome());

            let (data, stat) = race.other.get_data("/limit").await.unwrap();
            let expected = if is_replaced {
                (2, version + 1, Err(Outcome::Unknown))
            } else {
                (50, version, Ok(true))
            };
            assert_eq!((data[3], stat.version.0, result), expected, "{op:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn revoke_writes_once_and_leaves_later_data() {
    for is_replaced in [false, true] {
        let race = Race::start().await;
        let holder = Mutex::new(&race.other, LOCK).lock().await.unwrap();
        let mutex = Mutex::new(&race.client, LOCK);

        let meanwhile = async {
            if is_replaced {
                race.other.set_data(holder.path(), "declined", Version::ANY).await.unwrap();
            }
        };
        let cut = Wire::cut_before_reply;
        let revoked = race.interrupt(cut, OpCode::SetData, mutex.revoke(), meanwhile).await;

        let (data, stat) = race.other.get_data(holder.path()).await.unwrap();
        let expected = if is_replaced {
            (&b"declined"[..], 2, Err(Outcome::Unknown))
        } else {
            (&b"__REVOKE__"[..], 1, Ok(true))
        };
        assert_eq!((&data[..], stat.version.0, revoked.map_err(|error| error.outcome())), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn limit_is_stored_although_its_node_is_deleted_before_the_write() {
    let race = Race::start().await;
    let semaphore = Semaphore::with_shared_limit(&race.client, SEMAPHORE, "/limit", 1);
    semaphore.set_permits(2).await.unwrap();

    let deletion =
        race.wire.before(OpCode::SetData, 1, async || delete(&race.other, "/limit").await.unwrap());
    let (stored, ()) = tokio::join!(soon(semaphore.set_permits(3)), deletion);
    assert!(stored.unwrap());
    drop(soon(semaphore.try_acquire_many(3)).await.unwrap());
}
