//! Queues that are so long that waiters remember their list, and ask only for the nodes ahead. The
//! remembered list must never give a second holder.

use futures::FutureExt;
use futures::future::join_all;
use znode::proto::OpCode;
use znode::{Client, CreateMode, Op, Parents, Version};
use znode_recipes::{
    Guard, Layout, LockErrorKind, LockOptions, Mutex, ReadWriteLock, Semaphore, WriteGuard,
};
use znode_tests::support::{Crowd, Wire, spawn};

use crate::fixture::{
    CUTS, Fixture, LOCK, children_are, contenders, delete, is_pending, make_lock, soon,
};

const OTHER_GUID: &str = "01234567-89ab-4def-8123-456789abcdef";

/// A holder of a mutex, and a crowd behind it.
struct Scene {
    fixture: Fixture,
    other: Client,
    holder: Guard,
    wire: Wire,
    crowd: Crowd,
}

impl Scene {
    async fn new() -> Self {
        let fixture = Fixture::start().await;
        let other = fixture.connect().await;
        let holder = soon(Mutex::new(&other, LOCK).lock()).await.unwrap();
        let (client, wire) = fixture.connect_wired().await;
        let crowd = Crowd::gather(&client, &wire, || Mutex::new(&client, LOCK).lock()).await;
        Self { fixture, other, holder, wire, crowd }
    }
}

async fn writers(fixture: &Fixture) -> (Crowd, Wire) {
    let (client, wire) = fixture.connect_wired().await;
    (Crowd::gather(&client, &wire, || ReadWriteLock::new(&client, LOCK).write()).await, wire)
}

async fn write(fixture: &Fixture, options: LockOptions) -> WriteGuard {
    let lock = ReadWriteLock::new(&fixture.connect().await, LOCK).with_options(options);
    soon(lock.write()).await.unwrap()
}

#[tokio::test]
async fn calls_of_a_session_share_their_lists() {
    let Scene { fixture, holder, wire, mut crowd, .. } = Scene::new().await;
    assert_eq!(wire.count(OpCode::GetChildren), 2);
    soon(holder.release()).await.unwrap();
    crowd.assert_served(Crowd::LEN / 2).await;
    assert_eq!(wire.count(OpCode::GetChildren), 2);

    crowd.assert_served(Crowd::LEN / 2).await;
    fixture.nothing_left().await;
}

#[tokio::test]
async fn writers_wait_for_our_downgraded_writer_in_each_layout() {
    for layout in [Layout::Curator, Layout::GoZookeeper, Layout::Kazoo] {
        for options in [LockOptions::new(), LockOptions::new().name_prefix("n-")] {
            let fixture = Fixture::start().await;
            let writer = write(&fixture, options.layout(layout)).await;
            let (mut crowd, wire) = writers(&fixture).await;

            let reader = crowd.assert_waits_after(soon(writer.downgrade())).await.unwrap();
            assert_eq!(wire.count(OpCode::MultiRead), 1, "{layout:?}");
            soon(reader.release()).await.unwrap();
            crowd.assert_served(Crowd::LEN).await;
        }
    }
}

/// The last writer has our mark at the place where the default layout has the GUID's version.
#[tokio::test]
async fn writers_wait_for_a_writer_that_downgrades_under_a_new_guid() {
    let hex = OTHER_GUID.replace('-', "");
    for (writer, reader) in [
        (format!("_c_{OTHER_GUID}-__WRIT__"), "_c_new-__READ__"),
        (format!("{hex}__lock__"), "new__rlock__"),
        (format!("_c_01234567-89ab-8000-_c_{OTHER_GUID}-__WRIT__"), "_c_new-__READ__"),
    ] {
        let fixture = Fixture::start().await;
        let other = fixture.connect().await;
        make_lock(&other).await;
        let created =
            other.create(&format!("{LOCK}/{writer}"), "", CreateMode::EphemeralSequential);
        let writer = soon(created).await.unwrap().path;
        let (mut crowd, _) = writers(&fixture).await;

        let reader = format!("{LOCK}/{reader}{}", &writer[writer.len() - 10..]);
        let downgrade =
            [Op::create(&reader, "", CreateMode::Ephemeral), Op::delete(writer, Version::ANY)];
        crowd.assert_waits_after(async { soon(other.multi(downgrade)).await.unwrap() }).await;
        delete(&other, &reader).await.unwrap();
        crowd.assert_served(Crowd::LEN).await;
    }
}

#[tokio::test]
async fn mutex_is_not_granted_beside_a_downgraded_writer_with_kazoos_names() {
    let fixture = Fixture::start().await;
    let writer = write(&fixture, LockOptions::new().layout(Layout::Kazoo)).await;
    let (client, wire) = fixture.connect_wired().await;
    let mut crowd = Crowd::gather(&client, &wire, || Mutex::new(&client, LOCK).lock()).await;

    let _reader = soon(writer.downgrade()).await.unwrap();
    for _ in 0..Crowd::LEN {
        assert_eq!(crowd.next().await.unwrap_err().kind(), LockErrorKind::OtherRecipe);
    }
}

#[tokio::test]
async fn call_whose_node_is_deleted_with_the_holders_queues_again() {
    let Scene { other, holder, mut crowd, fixture: _fixture, .. } = Scene::new().await;
    let oldest = format!("{LOCK}/{}", contenders(&other).await[1]);
    let deletions = [holder.path(), &oldest].map(|path| Op::delete(path, Version::ANY));
    soon(other.multi(deletions)).await.unwrap();

    // A release fails if its node did not exist.
    crowd.assert_served(Crowd::LEN).await;
}

#[tokio::test]
async fn calls_wait_for_the_holder_in_a_recreated_parent() {
    let Scene { other, wire, mut crowd, holder: _old, fixture: _fixture } = Scene::new().await;
    wire.hold_replies();
    soon(other.delete_all(LOCK)).await.unwrap();
    let holder = soon(Mutex::new(&other, LOCK).lock()).await.unwrap();

    crowd.assert_waits_after(async { wire.resume() }).await;
    children_are(&other, 1 + Crowd::LEN).await;
    soon(holder.release()).await.unwrap();
    crowd.assert_served(Crowd::LEN).await;
}

#[tokio::test]
async fn lost_probe_delays_no_call_for_good() {
    for cut in CUTS {
        let Scene { holder, wire, mut crowd, fixture: _fixture, other: _other } =
            Scene::new().await;
        cut(&wire, OpCode::MultiRead);
        soon(holder.release()).await.unwrap();
        crowd.assert_served(Crowd::LEN).await;
        assert!(wire.count(OpCode::MultiRead) > 1);
    }
}

#[tokio::test]
async fn server_without_multi_read_is_asked_for_it_once() {
    let fixture = Fixture::start().await;
    let other = fixture.connect().await;
    let holder = soon(ReadWriteLock::new(&other, LOCK).write()).await.unwrap();
    let (mut crowd, wire) = writers(&fixture).await;
    wire.unlearn(OpCode::MultiRead);
    soon(holder.release()).await.unwrap();
    crowd.assert_served(5).await;

    let guard = crowd.next().await.unwrap();
    assert_eq!(wire.count(OpCode::GetChildren), 3);
    soon(guard.release()).await.unwrap();
    crowd.assert_served(Crowd::LEN - 6).await;
    assert!(wire.count(OpCode::MultiRead) <= 1);
}

/// The older call sends its `create` again, and so gets the later node.
#[tokio::test]
async fn call_whose_create_is_repeated_holds_up_no_younger_call() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let holder = soon(Mutex::new(&fixture.connect().await, LOCK).lock()).await.unwrap();
    wire.throttle_next(OpCode::Create2, 1);
    let turn = || Mutex::new(&client, LOCK).lock().map(|guard| guard.unwrap().token());

    let release = async {
        children_are(&fixture.connect().await, 3).await;
        holder.release().await.unwrap();
    };
    let (older, younger, ()) = soon(async { tokio::join!(turn(), turn(), release) }).await;
    assert!(younger < older);
}

#[tokio::test]
async fn readers_that_are_not_polled_block_no_later_reader() {
    let fixture = Fixture::start().await;
    let writer = write(&fixture, LockOptions::new()).await;
    let (client, wire) = fixture.connect_wired().await;
    let lock = ReadWriteLock::new(&client, LOCK);

    // One reader stops during its wait, and another one before it knows its node.
    let mut waiting = lock.read().boxed();
    tokio::select! {
        _ = &mut waiting => panic!("a reader and a writer hold the lock"),
        () = wire.until(OpCode::GetData, 1) => {}
    }
    let mut creating = lock.read().boxed();
    assert!(is_pending(&mut creating));
    let later: Vec<_> = (0..Crowd::LEN).map(|_| spawn(lock.read())).collect();
    children_are(&client, 3 + Crowd::LEN).await;

    soon(writer.release()).await.unwrap();
    assert!(soon(join_all(later)).await.iter().all(|reader| matches!(reader, Ok(Ok(_)))));
    drop(soon(async { tokio::try_join!(waiting, creating) }).await.unwrap());
}

/// The older reader joins its line only after the younger one has begun to wait.
#[tokio::test]
async fn reader_gives_up_behind_a_blocked_reader_after_an_older_one_has_got_the_lock() {
    let fixture = Fixture::start().await;
    let first_writer = write(&fixture, LockOptions::new()).await;
    let (client, wire) = fixture.connect_wired().await;
    let lock = ReadWriteLock::new(&client, LOCK);
    let mut older = lock.read().boxed();
    assert!(is_pending(&mut older));
    children_are(&client, 2).await;

    let _second_writer = spawn(ReadWriteLock::new(&fixture.connect().await, LOCK).write());
    children_are(&client, 3).await;
    let _younger = spawn(lock.read());
    wire.until(OpCode::GetData, 1).await;

    soon(first_writer.release()).await.unwrap();
    let _held = soon(older).await.unwrap();
    assert_eq!(soon(lock.try_read()).await.unwrap_err().kind(), LockErrorKind::WouldBlock);
}

/// While the crowd waits for the mutex, the client ahead of it takes the only permit. A count from
/// before that would find the permit free.
#[tokio::test]
async fn semaphore_counts_its_leases_after_the_probe_that_grants_its_mutex() {
    let fixture = Fixture::start().await;
    let other = fixture.connect().await;
    soon(other.ensure_path(&format!("{LOCK}/leases"), Parents::Persistent)).await.unwrap();
    let (client, wire) = fixture.connect_wired().await;
    let semaphore = Semaphore::new(&client, LOCK, 1);
    soon(soon(semaphore.acquire()).await.unwrap().release()).await.unwrap();

    let mutex = soon(Mutex::new(&other, format!("{LOCK}/locks")).lock()).await.unwrap();
    let mut crowd = Crowd::gather(&client, &wire, || semaphore.acquire()).await;
    let lease = format!("{LOCK}/leases/_c_{OTHER_GUID}-lease-");
    let lease = other.create(&lease, "", CreateMode::EphemeralSequential);
    let lease = soon(lease).await.unwrap().path;

    // At the head of the queue, a call watches its own node.
    crowd.assert_waits_after(soon(mutex.release())).await.unwrap();
    assert_eq!(soon(semaphore.participants()).await.unwrap(), [lease.as_str()]);
    assert_eq!(wire.count(OpCode::MultiRead), 1);
    delete(&other, &lease).await.unwrap();
    crowd.assert_served(Crowd::LEN).await;
}
