//! Read locks and write locks: who can hold them at the same time, and how a read lock is changed
//! into a write lock and back.

use std::sync::Arc;
use std::sync::atomic::{AtomicIsize, Ordering};
use std::time::Duration;

use futures::future::join_all;
use znode::proto::OpCode;
use znode::{Client, CreateMode, Op, Version};
use znode_recipes::{
    Layout, LockErrorKind, LockOptions, LostReason, Mode, ReadGuard, ReadWriteLock, Upgrade,
    WriteGuard,
};

use crate::fixture::{
    Fixture, LOCK, children_are, contenders, delete, drop_at, is_pending, make_lock, soon,
};
use znode_tests::support::{Wire, if_free, in_time, spawn};

fn lock(client: &Client) -> ReadWriteLock {
    ReadWriteLock::new(client, LOCK)
}

/// Creates a contender's node as another client would.
async fn contend(client: &Client, prefix: &str) -> String {
    let path = format!("{LOCK}/{prefix}");
    soon(client.create(&path, "", CreateMode::EphemeralSequential)).await.unwrap().path
}

async fn upgraded(reader: ReadGuard) -> WriteGuard {
    match soon(reader.try_upgrade()).await.unwrap() {
        Upgrade::Done(writer) => writer,
        Upgrade::Refused(_) => panic!("another client holds a read lock"),
    }
}

async fn refused(reader: ReadGuard) -> ReadGuard {
    match soon(reader.try_upgrade()).await.unwrap() {
        Upgrade::Refused(reader) => reader,
        Upgrade::Done(_) => panic!("a write lock was granted beside a read lock"),
    }
}

#[tokio::test]
async fn read_locks_are_shared_and_write_locks_are_exclusive() {
    let fixture = Fixture::ignoring_stalls().await;
    let (one, other) = (fixture.connect().await, fixture.connect().await);
    let readers =
        [soon(lock(&one).read()).await.unwrap(), soon(lock(&other).read()).await.unwrap()];
    assert!(readers[1].token() > readers[0].token());
    assert_eq!((readers[0].mode(), readers[0].sequencer().mode()), (Mode::Shared, Mode::Shared));
    assert!(soon(if_free(lock(&one).try_write())).await.unwrap().is_none());
    let mut writer = spawn(lock(&other).write());
    children_are(&one, 3).await;
    for reader in readers {
        assert!(is_pending(&mut writer));
        soon(reader.release()).await.unwrap();
    }
    let writer = soon(writer).await.unwrap().unwrap();
    assert_eq!(writer.mode(), Mode::Exclusive);
    assert!(soon(if_free(lock(&one).try_read())).await.unwrap().is_none());
    assert!(soon(if_free(lock(&one).try_write())).await.unwrap().is_none());
    assert!(
        soon(in_time(lock(&one).read_within(Duration::from_millis(5)))).await.unwrap().is_none()
    );
    assert!(soon(in_time(lock(&one).write_within(Duration::ZERO))).await.unwrap().is_none());
    soon(writer.release()).await.unwrap();
    drop(soon(in_time(lock(&one).write_within(Duration::MAX))).await.unwrap().unwrap());
    drop(soon(in_time(lock(&one).read_within(Duration::MAX))).await.unwrap().unwrap());
    fixture.nothing_left().await;
}

#[tokio::test]
async fn nodes_of_a_read_write_lock_have_the_same_names_as_in_curator() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let reader = soon(lock(&client).read()).await.unwrap();
    assert!(reader.path().ends_with("-__READ__0000000000"), "{}", reader.path());
    soon(reader.release()).await.unwrap();
    let writer = soon(lock(&client).write()).await.unwrap();
    assert!(writer.path().ends_with("-__WRIT__0000000001"), "{}", writer.path());
    let stat = soon(client.exists(writer.path())).await.unwrap().unwrap();
    assert_eq!((stat.ephemeral_owner, stat.czxid), (client.session_id(), writer.token()));
    let reader = soon(writer.downgrade()).await.unwrap();
    // The node keeps its sequence number, and with it its position.
    assert!(reader.path().ends_with("-__READ__0000000001"), "{}", reader.path());
    assert_eq!(reader.token(), stat.czxid);
    let participants = soon(lock(&client).participants()).await.unwrap();
    assert_eq!(participants, [(Mode::Shared, reader.path().to_owned())]);
}

#[tokio::test]
async fn a_read_write_lock_waits_for_locks_of_kazoo() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    make_lock(&client).await;
    let hex = "0f3a5cdd23f14a94ae1b8b2a52ae3ee0";
    let reads = contend(&client, &format!("{hex}__rlock__")).await;
    drop(soon(lock(&client).try_read()).await.unwrap());
    assert!(soon(if_free(lock(&client).try_write())).await.unwrap().is_none());
    let writes = contend(&client, &format!("{hex}__lock__")).await;
    assert!(soon(if_free(lock(&client).try_read())).await.unwrap().is_none());
    delete(&client, &writes).await.unwrap();
    delete(&client, &reads).await.unwrap();
    let options = LockOptions::new().layout(Layout::Kazoo);
    let writer = soon(lock(&client).with_options(options).write()).await.unwrap();
    assert!(writer.path().contains("__lock__00000000"), "{}", writer.path());
    let reader = soon(writer.downgrade()).await.unwrap();
    assert!(reader.path().contains("__rlock__00000000"), "{}", reader.path());
    drop(upgraded(reader).await);
    fixture.nothing_left().await;
}

/// The next writer and the contenders behind that writer are not woken yet.
#[tokio::test]
async fn releasing_a_write_lock_wakes_only_the_next_readers() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let writer = soon(lock(&client).write()).await.unwrap();
    let mut waiters = Vec::new();
    for mode in [Mode::Shared, Mode::Shared, Mode::Exclusive, Mode::Shared] {
        let (client, wire) = fixture.connect_wired().await;
        let waiter = match mode {
            Mode::Shared => spawn(async move { lock(&client).read().await.map(drop) }),
            Mode::Exclusive => spawn(async move { lock(&client).write().await.map(drop) }),
        };
        wire.until(OpCode::GetData, 1).await;
        waiters.push((waiter, wire));
    }
    let notifications = |at: usize, waiters: &[(_, Wire)]| waiters[at].1.notifications();
    soon(writer.release()).await.unwrap();
    for (waiter, _) in &mut waiters {
        soon(waiter).await.unwrap().unwrap();
    }
    fixture.nothing_left().await;
    // The third waiter watches the second reader. If the first reader is released later than the
    // second one, the waiter then watches that reader, too.
    let notified: Vec<_> = (0..4).map(|at| notifications(at, &waiters)).collect();
    assert_eq!([notified[0], notified[1], notified[3]], [1, 1, 1], "{notified:?}");
    assert!(notified[2] <= 2, "{notified:?}");
}

/// In kazoo, a read lock also waited for writers that came later, and so waited forever
/// (kazoo#649).
#[tokio::test]
async fn a_reader_does_not_wait_for_later_writers() {
    let fixture = Fixture::start().await;
    let (one, other) = (fixture.connect().await, fixture.connect().await);
    let first = soon(lock(&one).write()).await.unwrap();
    let reader = spawn(lock(&one).read());
    children_are(&one, 2).await;
    let mut writer = spawn(lock(&other).write());
    children_are(&one, 3).await;
    soon(first.release()).await.unwrap();
    let reader = soon(reader).await.unwrap().unwrap();
    assert!(is_pending(&mut writer));
    drop(reader);
    drop(soon(writer).await.unwrap().unwrap());
    fixture.nothing_left().await;
}

/// Contenders do not overtake each other: a waiting writer keeps later readers waiting.
#[tokio::test]
async fn new_readers_wait_behind_a_waiting_writer() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let first = soon(lock(&client).read()).await.unwrap();
    let mut writer = spawn(lock(&client).write());
    children_are(&client, 2).await;
    let mut reader = spawn(lock(&client).read());
    children_are(&client, 3).await;
    soon(client.sync("/")).await.unwrap();
    assert!(is_pending(&mut writer) && is_pending(&mut reader));
    drop(first);
    let writer = soon(writer).await.unwrap().unwrap();
    assert!(is_pending(&mut reader));
    drop(writer);
    drop(soon(reader).await.unwrap().unwrap());
    fixture.nothing_left().await;
}

/// In Curator before 5.5, a waiting writer could get the lock during a downgrade (CURATOR-621).
#[tokio::test]
async fn no_writer_gets_the_lock_during_a_downgrade() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    let writer = soon(lock(&client).write()).await.unwrap();
    let mut next = spawn(lock(&other).write());
    children_are(&client, 2).await;
    let token = writer.token();
    let (lost, stale) = (writer.lost(), writer.client());
    let reader = soon(writer.downgrade()).await.unwrap();
    assert_eq!(
        reader.token(),
        token,
        "a new token would be larger than that of the waiting writer"
    );
    assert!(soon(reader.sequencer().verify(&other)).await.unwrap());
    soon(other.sync("/")).await.unwrap();
    assert!(is_pending(&mut next), "a write lock was granted beside a read lock");
    assert_eq!(contenders(&client).await.len(), 2, "each client has one node");
    // The guarded client of the former write lock can no longer write.
    assert_eq!(soon(lost).await, LostReason::Released);
    let error = soon(stale.create("/a", "", CreateMode::Persistent)).await.unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::LockLost);
    soon(reader.client().create("/a", "", CreateMode::Persistent)).await.unwrap();
    soon(reader.release()).await.unwrap();
    let next = soon(next).await.unwrap().unwrap();
    assert!(next.token() > token);
    drop(next);
    fixture.nothing_left().await;
}

#[tokio::test]
async fn a_downgrade_wakes_the_waiting_readers() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    let writer = soon(lock(&client).write()).await.unwrap();
    let waiting = spawn(lock(&other).read());
    children_are(&client, 2).await;
    let reader = soon(writer.downgrade()).await.unwrap();
    let waiting = soon(waiting).await.unwrap().unwrap();
    drop((reader, waiting));
    fixture.nothing_left().await;
}

#[tokio::test]
async fn a_reader_can_upgrade_to_a_write_lock_if_there_is_no_other_contender() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    let reader = soon(lock(&client).read()).await.unwrap();
    let token = reader.token();
    let writer = upgraded(reader).await;
    assert!(writer.token() > token && writer.mode() == Mode::Exclusive);
    assert_eq!(contenders(&client).await.len(), 1);
    let mut waiting = spawn(lock(&other).write());
    children_are(&client, 2).await;
    soon(other.sync("/")).await.unwrap();
    assert!(is_pending(&mut waiting), "there are two writers");
    soon(writer.client().create("/a", "", CreateMode::Persistent)).await.unwrap();
    let token = writer.token();
    soon(writer.release()).await.unwrap();
    let next = soon(waiting).await.unwrap().unwrap();
    assert!(next.token() > token);
    // Downgrades and upgrades can be repeated any number of times.
    let reader = soon(next.downgrade()).await.unwrap();
    let writer = upgraded(reader).await;
    soon(soon(writer.downgrade()).await.unwrap().release()).await.unwrap();
    fixture.nothing_left().await;
}

/// An upgrade creates a new node, whose token is larger than that of a writer that waits already.
/// If the upgrade succeeded first, a resource that remembers the largest token would reject the
/// waiting writer later.
#[tokio::test]
async fn an_upgrade_is_refused_while_a_writer_waits() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    let reader = soon(lock(&client).read()).await.unwrap();
    let waiting = spawn(lock(&other).write());
    children_are(&client, 2).await;
    let reader = refused(reader).await;
    let token = reader.token();
    soon(reader.release()).await.unwrap();
    let writer = soon(waiting).await.unwrap().unwrap();
    assert!(writer.token() > token);
    drop(writer);
    fixture.nothing_left().await;
}

/// The upgrade is refused because there is another reader.
#[tokio::test]
async fn reader_keeps_its_lock_if_its_upgrade_is_refused() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    let (first, second) =
        (soon(lock(&client).read()).await.unwrap(), soon(lock(&other).read()).await.unwrap());
    let (path, mut lost) = (first.path().to_owned(), first.lost());
    let first = refused(first).await;
    assert_eq!(first.path(), path, "the reader keeps its node");
    assert!(is_pending(&mut lost));
    let second = refused(second).await;
    assert_eq!(contenders(&client).await.len(), 2);
    soon(second.release()).await.unwrap();
    let first = upgraded(first).await;
    let mut reader = spawn(lock(&other).read());
    children_are(&client, 2).await;
    soon(other.sync("/")).await.unwrap();
    assert!(is_pending(&mut reader), "a read lock was granted beside a write lock");
    drop(first);
    drop(soon(reader).await.unwrap().unwrap());
    fixture.nothing_left().await;
}

/// Both clients create the node of a writer before either of them lists the contenders.
#[tokio::test]
async fn simultaneous_upgrades_of_two_readers_are_refused() {
    let fixture = Fixture::start().await;
    let observer = fixture.connect().await;
    let (mut attempts, mut wires) = (Vec::new(), Vec::new());
    for _ in 0..2 {
        let (client, wire) = fixture.connect_wired().await;
        attempts.push(soon(lock(&client).read()).await.unwrap());
        wires.push(wire);
    }
    let attempts: Vec<_> = (attempts.into_iter().zip(&wires))
        .map(|(reader, wire)| {
            wire.hold_replies();
            spawn(reader.try_upgrade())
        })
        .collect();
    children_are(&observer, 4).await;
    wires.iter().for_each(Wire::resume);
    // The first reader that is refused keeps its lock until the other reader is refused, too.
    for attempt in soon(join_all(attempts)).await {
        match attempt.unwrap().unwrap() {
            Upgrade::Refused(reader) => assert!(reader.state().is_held()),
            Upgrade::Done(_) => panic!("a write lock was granted beside a read lock"),
        }
    }
    fixture.nothing_left().await;
}

/// In Curator, a reader that wants to write waits for itself, and two such readers wait for each
/// other. Our upgrades fail instead, and there is never more than one writer.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_upgrades_never_deadlock() {
    let fixture = Fixture::start().await;
    let clients = join_all((0..4).map(|_| fixture.connect())).await;
    let writing = Arc::new(AtomicIsize::new(0));
    let tasks = clients.iter().map(|client| {
        let (client, writing) = (client.clone(), Arc::clone(&writing));
        spawn(async move {
            let mut upgrades = 0;
            for _ in 0..25 {
                let reader = lock(&client).read().await.unwrap();
                assert_eq!(writing.load(Ordering::SeqCst), 0, "there is a reader beside a writer");
                match reader.try_upgrade().await.unwrap() {
                    Upgrade::Done(writer) => {
                        upgrades += 1;
                        assert_eq!(
                            writing.fetch_add(1, Ordering::SeqCst),
                            0,
                            "there are two writers"
                        );
                        client.sync("/").await.unwrap();
                        writing.fetch_sub(1, Ordering::SeqCst);
                        let reader = writer.downgrade().await.unwrap();
                        reader.release().await.unwrap();
                    }
                    Upgrade::Refused(reader) => reader.release().await.unwrap(),
                }
            }
            upgrades
        })
    });
    let upgrades: Vec<i32> = soon(join_all(tasks)).await.into_iter().map(Result::unwrap).collect();
    println!("upgrades: {upgrades:?}");
    drop(upgraded(soon(lock(&clients[0]).read()).await.unwrap()).await);
    fixture.nothing_left().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_writer_never_holds_the_lock_at_the_same_time_as_another_client() {
    let fixture = Fixture::start().await;
    // The number of readers, or −1 while there is a writer.
    let inside = Arc::new(AtomicIsize::new(0));
    let clients = join_all((0..6).map(|_| fixture.connect())).await;
    let tasks = clients.iter().enumerate().map(|(number, client)| {
        let (client, inside) = (client.clone(), Arc::clone(&inside));
        spawn(async move {
            for round in 0..15 {
                if (round + number) % 3 == 0 {
                    let writer = lock(&client).write().await.unwrap();
                    let before = inside.swap(-1, Ordering::SeqCst);
                    assert_eq!(before, 0, "another client holds the lock beside a writer");
                    client.sync("/").await.unwrap();
                    assert_eq!(inside.swap(1, Ordering::SeqCst), -1);
                    let reader = writer.downgrade().await.unwrap();
                    assert!(inside.fetch_sub(1, Ordering::SeqCst) >= 1);
                    reader.release().await.unwrap();
                } else {
                    let reader = lock(&client).read().await.unwrap();
                    assert!(
                        inside.fetch_add(1, Ordering::SeqCst) >= 0,
                        "there is a reader beside a writer"
                    );
                    client.sync("/").await.unwrap();
                    inside.fetch_sub(1, Ordering::SeqCst);
                    reader.release().await.unwrap();
                }
            }
        })
    });
    for task in soon(join_all(tasks)).await {
        task.unwrap();
    }
    fixture.nothing_left().await;
}

#[tokio::test]
async fn upgrades_and_downgrades_take_effect_once_although_the_connection_breaks() {
    let fixture = Fixture::start().await;
    for cut in [Wire::cut_before_reply as fn(&Wire, OpCode), Wire::cut_before_arrival] {
        let (client, wire) = fixture.connect_wired().await;
        let writer = soon(lock(&client).write()).await.unwrap();
        cut(&wire, OpCode::Multi);
        let reader = soon(writer.downgrade()).await.unwrap();
        let names = contenders(&client).await;
        assert_eq!(names.len(), 1, "{names:?}");
        assert!(reader.path().ends_with(&names[0]));
        for op in [OpCode::Multi, OpCode::GetChildren, OpCode::Delete] {
            let reader = soon(lock(&client).read()).await.unwrap();
            cut(&wire, op);
            let reader = refused(reader).await;
            soon(reader.release()).await.unwrap();
        }
        let mut reader = reader;
        for op in [OpCode::Multi, OpCode::GetChildren, OpCode::Delete] {
            cut(&wire, op);
            let writer = upgraded(reader).await;
            let stat = soon(client.exists(writer.path())).await.unwrap().unwrap();
            assert_eq!(stat.czxid, writer.token());
            assert_eq!(contenders(&client).await.len(), 1);
            reader = soon(writer.downgrade()).await.unwrap();
        }
        drop(reader);
        fixture.nothing_left().await;
    }
}

#[tokio::test]
async fn upgrades_and_downgrades_can_be_dropped_at_every_await() {
    let fixture = Fixture::start().await;
    let other = fixture.connect().await;
    for is_cut in [false, true] {
        for upgrades in [false, true] {
            for pending in 1..100 {
                let (client, wire) = fixture.connect_wired().await;
                let reader = if upgrades { Some(lock(&client).read()) } else { None };
                let output = match reader {
                    Some(reader) => {
                        let reader = soon(reader).await.unwrap();
                        if is_cut {
                            wire.cut_before_reply(OpCode::Multi);
                        }
                        soon(drop_at(pending, reader.try_upgrade())).await.map(|it| it.map(drop))
                    }
                    None => {
                        let writer = soon(lock(&client).write()).await.unwrap();
                        if is_cut {
                            wire.cut_before_reply(OpCode::Multi);
                        }
                        soon(drop_at(pending, writer.downgrade())).await.map(|it| it.map(drop))
                    }
                };
                soon(lock(&other).write()).await.unwrap().release().await.unwrap();
                fixture.nothing_left().await;
                if let Some(output) = output {
                    output.unwrap();
                    assert!(pending > 1, "nothing was dropped");
                    break;
                }
            }
        }
    }
}

#[tokio::test]
async fn futures_of_waiting_readers_and_writers_can_be_dropped_at_every_await() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    let holder = soon(lock(&other).write()).await.unwrap();
    for pending in 1..8 {
        assert!(soon(drop_at(pending.min(2), lock(&client).read())).await.is_none());
        assert!(soon(drop_at(pending.min(2), lock(&client).write())).await.is_none());
        drop(soon(drop_at(pending, lock(&client).try_read())).await);
        drop(soon(drop_at(pending, lock(&client).try_write())).await);
        let limited = in_time(lock(&client).write_within(Duration::from_millis(1)));
        drop(soon(drop_at(pending, limited)).await);
        children_are(&other, 1).await;
    }
    drop(holder);
    fixture.nothing_left().await;
}

#[tokio::test]
async fn a_lost_lock_cannot_be_upgraded_or_downgraded() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    for is_known in [false, true] {
        let writer = soon(lock(&client).write()).await.unwrap();
        delete(&client, writer.path()).await.unwrap();
        if is_known {
            soon(writer.lost()).await;
        }
        let error = soon(writer.downgrade()).await.unwrap_err();
        assert_eq!((error.kind(), error.path()), (LockErrorKind::LockLost, Some(LOCK)));
        let reader = soon(lock(&client).read()).await.unwrap();
        delete(&client, reader.path()).await.unwrap();
        if is_known {
            soon(reader.lost()).await;
        }
        let error = soon(reader.try_upgrade()).await.unwrap_err();
        assert_eq!(error.kind(), LockErrorKind::LockLost);
        fixture.nothing_left().await;
    }
}

/// Waiting contenders are not notified.
#[tokio::test]
async fn all_holders_are_notified_of_a_revocation() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let lock = lock(&client);
    let readers = [soon(lock.read()).await.unwrap(), soon(lock.read()).await.unwrap()];
    let waiter = spawn(lock.write());
    children_are(&client, 3).await;
    assert_eq!(soon(lock.revoke()).await.unwrap(), 2);
    for reader in readers {
        soon(reader.revoked()).await;
        drop(reader);
    }
    let writer = soon(waiter).await.unwrap().unwrap();
    assert!(is_pending(&mut writer.revoked()));
    soon(client.multi([Op::check(writer.path(), Version(0))])).await.unwrap();
    assert_eq!(soon(lock.revoke()).await.unwrap(), 1);
    soon(writer.revoked()).await;
}

#[tokio::test]
async fn request_to_release_a_lock_survives_a_downgrade_and_an_upgrade() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    let writer = soon(lock(&client).write()).await.unwrap();
    assert_eq!(soon(lock(&other).revoke()).await.unwrap(), 1);
    let reader = soon(writer.downgrade()).await.unwrap();
    soon(reader.revoked()).await;
    let Upgrade::Done(writer) = soon(reader.try_upgrade()).await.unwrap() else {
        panic!("there is no other contender");
    };
    soon(writer.revoked()).await;
}
