//! Uses of locks and elections.

use std::ops::ControlFlow;
use std::time::Duration;

use znode::__private::ClientInternals;
use znode::{Client, CreateMode, ErrorKind, Parents, Version};
use znode_recipes::{
    CloseMode, ColdStandby, HotStandby, LeaderLatch, LeaderSelector, LockOptions, MultiLock, Mutex,
    PeriodicJob, ReadWriteLock, ReentrantGuard, Semaphore, Shift, Upgrade,
};

use super::{Begun, MOMENT, finish_with, keep};
use crate::support::{GUARD, if_free, in_time, run_one_period};

/// Requests a lock in another task. Debug builds warn if a task requests a lock that it holds.
async fn in_task<T: Send + 'static>(
    client: &Client,
    request: impl Future<Output = T> + Send + 'static,
) -> T {
    client.runtime().spawn_owned(request).await.expect("the request does not panic")
}

pub(super) async fn mutex(client: Client, path: String) -> Begun {
    let mutex = Mutex::new(&client, path);
    let first = in_task(&client, mutex.try_lock()).await?;
    first.renew().await?;
    assert!(first.sequencer().verify(&client).await?);
    assert!(if_free(mutex.try_lock()).await?.is_none());
    let (second, ()) = tokio::try_join!(mutex.lock(), async { first.release().await })?;
    finish_with(async { second.release().await })
}

pub(super) async fn strict_mutex(client: Client, path: String) -> Begun {
    let mutex = Mutex::new(&client, path).with_options(LockOptions::new().strict());
    mutex.try_lock().await?.release().await?;
    let guard = in_task(&client, mutex.lock_within(GUARD)).await?;
    assert!(in_time(mutex.lock_within(MOMENT)).await?.is_none());
    let lost = guard.lost();
    finish_with(async {
        let released = guard.release().await;
        lost.await;
        released
    })
}

pub(super) async fn reentrant_guard(client: Client, path: String) -> Begun {
    keep(ReentrantGuard::from(Mutex::new(&client, path).lock().await?))
}

pub(super) async fn lock_delay(client: Client, path: String) -> Begun {
    let mutex = Mutex::new(&client, path).with_lock_delay(Duration::ZERO);
    let strict = mutex.clone().with_options(LockOptions::new().strict());
    strict.with_lock_delay(Duration::ZERO).lock().await?.release().await?;
    let guard = mutex.lock().await?;
    assert_eq!(guard.unclean_death(), None);
    guard.wait_out_delay().await?;
    mutex.revoke().await?;
    finish_with(async { guard.release().await })
}

pub(super) async fn guarded_writes(client: Client, path: String) -> Begun {
    let guard = Mutex::new(&client, &path).lock().await?;
    for writer in [guard.client(), guard.client().with_grace(GUARD)] {
        // A write whose reply is lost returns that error.
        if let Err(error) = writer.set_data(guard.path(), "", Version::ANY).await
            && error.client_error().is_none_or(|it| it.kind() != ErrorKind::ConnectionLoss)
        {
            return Err(error.into());
        }
    }
    finish_with(async { guard.release().await })
}

pub(super) async fn read_write_lock(client: Client, path: String) -> Begun {
    let lock = ReadWriteLock::new(&client, path);
    let first = lock.write_within(GUARD).await?.downgrade().await?;
    let second = in_task(&client, lock.read_within(GUARD)).await?;
    finish_with(async {
        let Upgrade::Refused(first) = first.try_upgrade().await? else {
            panic!("the upgrade must be refused beside another reader");
        };
        second.release().await?;
        let Upgrade::Done(writer) = first.try_upgrade().await? else {
            panic!("the only reader must be able to upgrade");
        };
        writer.release().await
    })
}

pub(super) async fn semaphore(client: Client, path: String) -> Begun {
    let permits = Semaphore::new(&client, path, 2).acquire_within(2, GUARD).await?;
    finish_with(async { permits.release().await })
}

pub(super) async fn shared_limit(client: Client, path: String) -> Begun {
    let semaphore = Semaphore::with_shared_limit(&client, &path, format!("{path}-limit"), 3);
    let two = semaphore.acquire_many(2).await?;
    assert!(if_free(semaphore.try_acquire_many(2)).await?.is_none());
    let one = semaphore.acquire().await?;
    two.release().await?;
    finish_with(async { one.release().await })
}

pub(super) async fn multi_lock(client: Client, path: String) -> Begun {
    let mutex = Mutex::new(&client, format!("{path}/one"));
    let lock = ReadWriteLock::new(&client, format!("{path}/two"));
    MultiLock::new().write(&lock).mutex(&mutex).lock().await?.release().await?;
    let both = MultiLock::new().mutex(&mutex).read(&lock).lock_within(GUARD).await?;
    finish_with(async { both.release().await })
}

pub(super) async fn leader_latch(client: Client, path: String) -> Begun {
    let latch = LeaderLatch::new(&client, path);
    latch.lead().await?.release().await?;
    let leader = latch.join();
    leader.until_leader().await?;
    let successor = latch.join();
    assert!(latch.leader().await?.is_some());
    finish_with(async {
        successor.leave(CloseMode::Silent).await?;
        leader.leave(CloseMode::Silent).await
    })
}

pub(super) async fn leader_selector(client: Client, path: String) -> Begun {
    let selector = LeaderSelector::new(&client, path);
    selector.run(|_| async { ControlFlow::Break(()) }).await?;
    keep(selector)
}

pub(super) async fn hot_standby(client: Client, path: String) -> Begun {
    let until_resumed = |shift: Shift| async move {
        let is_resumed = shift.checkpoint().is_some();
        match shift.save("begun").await {
            Ok(()) if is_resumed => ControlFlow::Break(()),
            _ => ControlFlow::Continue(()),
        }
    };
    let standby = HotStandby::new(&client, path);
    standby.run(until_resumed).await?;
    keep(standby)
}

pub(super) async fn cold_standby(client: Client, path: String) -> Begun {
    let job = format!("{path}/one");
    client.ensure_path(&job, Parents::Persistent).await?;
    let standby = ColdStandby::new(&client, path);
    let once = |shift: Shift| async move { ControlFlow::Break(shift.path().to_owned()) };
    assert_eq!(standby.run(once).await?, job);
    keep(standby)
}

pub(super) async fn periodic_job(client: Client, path: String) -> Begun {
    // Each use finds a missed period, so it needs no clock that advances with the server's.
    let checkpoint = format!("{path}/checkpoint");
    let create = || client.create(&checkpoint, "2001-01-01T00:00:00Z", CreateMode::Persistent);
    client.ensure_path(&path, Parents::Persistent).await?;
    if let Err(error) = client.retry_idempotent_write(create).await
        && error.kind() != ErrorKind::NodeExists
    {
        return Err(error.into());
    }

    let job = PeriodicJob::new(&client, path, |time| time + MOMENT, GUARD);
    run_one_period(&job).await?;
    keep(job)
}
