//! Parked calls of locks and elections.

use std::ops::ControlFlow;
use std::time::Duration;

use futures::{FutureExt, TryStreamExt};
use znode::{Client, Parents, Version};
use znode_recipes::{
    CloseMode, ColdStandby, HotStandby, LeaderLatch, LeaderSelector, LockOptions, MultiLock, Mutex,
    PeriodicJob, ReadWriteLock, Semaphore,
};
use znode_tests::support::{if_free, run_one_period};

use super::{Calls, Ended, HOUR, Scene};

fn mutex(client: &Client, path: &str) -> Mutex {
    Mutex::new(client, path)
}

fn read_write(client: &Client, path: &str) -> ReadWriteLock {
    ReadWriteLock::new(client, path)
}

fn two_locks(client: &Client, path: &str) -> MultiLock {
    let [one, two] = ["one", "two"].map(|name| Mutex::new(client, format!("{path}/{name}")));
    MultiLock::new().mutex(&one).mutex(&two)
}

async fn lock_once(mutex: &Mutex) -> Calls {
    Ok(mutex.lock().await?.release().await?)
}

async fn read_once(lock: &ReadWriteLock) -> Calls {
    Ok(lock.read().await?.release().await?)
}

async fn write_once(lock: &ReadWriteLock) -> Calls {
    Ok(lock.write().await?.release().await?)
}

async fn acquire_once(semaphore: &Semaphore) -> Calls {
    Ok(semaphore.acquire().await?.release().await?)
}

async fn lock_both(locks: &MultiLock) -> Calls {
    Ok(locks.lock().await?.release().await?)
}

async fn lead_once(latch: &LeaderLatch) -> Calls {
    Ok(latch.lead().await?.release().await?)
}

/// Makes each kind of request of a semaphore.
async fn acquire_all(semaphore: &Semaphore) -> Calls {
    acquire_once(semaphore).await?;
    semaphore.acquire_many(2).await?.release().await?;
    semaphore.acquire_within(2, HOUR).await?.release().await?;
    semaphore.try_acquire().await?.release().await?;
    semaphore.try_acquire_many(2).await?.release().await?;
    semaphore.set_permits(9).await?;
    Ok(semaphore.participants().await.map(drop)?)
}

pub(super) async fn lock(scene: &Scene) -> Ended {
    scene.check(mutex, lock_once, lock_once).await
}

pub(super) async fn try_lock(scene: &Scene) -> Ended {
    scene.check(mutex, async |it| Ok(if_free(it.try_lock()).await.map(drop)?), lock_once).await
}

pub(super) async fn lock_within(scene: &Scene) -> Ended {
    scene.check(mutex, async |it| Ok(it.lock_within(HOUR).await.map(drop)?), lock_once).await
}

pub(super) async fn queue(scene: &Scene) -> Ended {
    let parked = async |it: &Mutex| Ok(it.queue(None).try_next().await.map(drop)?);
    scene.check(mutex, parked, lock_once).await
}

pub(super) async fn lock_with_delay(scene: &Scene) -> Ended {
    let make = |client: &Client, path: &str| mutex(client, path).with_lock_delay(Duration::ZERO);
    scene.check(make, lock_once, lock_once).await
}

pub(super) async fn mutex_without_a_request(scene: &Scene) -> Ended {
    let parked = async |it: &Mutex| {
        it.participants().await?;
        Ok(it.revoke().await.map(drop)?)
    };
    scene.check(mutex, parked, lock_once).await
}

pub(super) async fn release(scene: &Scene) -> Ended {
    let make = |client: &Client, path: &str| mutex(client, path).with_lock_delay(Duration::ZERO);
    let guard = make(&scene.ours, &scene.path).lock().await?;
    scene.check(make, async |_| Ok(guard.release().await?), lock_once).await
}

/// The other calls use the same guard, which must stay valid meanwhile.
pub(super) async fn guard_calls(scene: &Scene) -> Ended {
    scene.ours.ensure_path(&scene.path, Parents::Persistent).await?;
    let strict = mutex(&scene.ours, &scene.path).with_options(LockOptions::new().strict());
    let guard = strict.lock().await?;
    let calls = async || {
        for writer in [guard.client(), guard.client().with_grace(HOUR)] {
            guard.run(writer.set_data(&scene.path, "x", Version::ANY)).await??;
        }
        guard.renew().await?;
        assert!(guard.sequencer().verify(&scene.theirs).await?);
        Ok(())
    };
    scene.beside(calls().boxed_local(), calls().boxed_local()).await
}

pub(super) async fn write(scene: &Scene) -> Ended {
    scene.check(read_write, write_once, read_once).await
}

pub(super) async fn read_beside_writers(scene: &Scene) -> Ended {
    scene.check(read_write, read_once, write_once).await
}

pub(super) async fn read(scene: &Scene) -> Ended {
    let parked = async |it: &ReadWriteLock| {
        read_once(it).await?;
        drop(if_free(it.try_read()).await?);
        Ok(it.read_within(HOUR).await.map(drop)?)
    };
    scene.check(read_write, parked, read_once).await
}

pub(super) async fn try_upgrade(scene: &Scene) -> Ended {
    let guard = read_write(&scene.ours, &scene.path).read().await?;
    scene.check(read_write, async |_| Ok(guard.try_upgrade().await.map(drop)?), read_once).await
}

pub(super) async fn downgrade(scene: &Scene) -> Ended {
    let guard = read_write(&scene.ours, &scene.path).write().await?;
    scene.check(read_write, async |_| Ok(guard.downgrade().await.map(drop)?), read_once).await
}

pub(super) async fn last_permit(scene: &Scene) -> Ended {
    scene.check(|client, path| Semaphore::new(client, path, 1), acquire_once, acquire_once).await
}

pub(super) async fn semaphore(scene: &Scene) -> Ended {
    scene.check(|client, path| Semaphore::new(client, path, 9), acquire_all, acquire_all).await
}

pub(super) async fn shared_limit(scene: &Scene) -> Ended {
    let limit = format!("{}-limit", scene.path);
    let make = |client: &Client, path: &str| Semaphore::with_shared_limit(client, path, &limit, 9);
    scene.check(make, acquire_all, acquire_all).await
}

/// The parked request is at the head of the queue when the permits become free.
pub(super) async fn semaphore_that_was_full(scene: &Scene) -> Ended {
    let [ours, clone, theirs] = scene.handles(|client, path| Semaphore::new(client, path, 2));
    let all = theirs.acquire_many(2).await?;
    let others = async {
        all.release().await?;
        acquire_once(&clone).await?;
        acquire_once(&theirs).await
    };
    scene.beside(acquire_once(&ours).boxed_local(), others.boxed_local()).await
}

pub(super) async fn multi_lock(scene: &Scene) -> Ended {
    scene.check(two_locks, lock_both, lock_both).await
}

pub(super) async fn multi_release(scene: &Scene) -> Ended {
    let guards = two_locks(&scene.ours, &scene.path).lock().await?;
    scene.check(two_locks, async |_| Ok(guards.release().await?), lock_both).await
}

pub(super) async fn lead(scene: &Scene) -> Ended {
    scene.check(|client, path| LeaderLatch::new(client, path), lead_once, lead_once).await
}

pub(super) async fn candidacy(scene: &Scene) -> Ended {
    let leader = LeaderLatch::new(&scene.ours, &scene.path).join();
    leader.until_leader().await?;
    let parked = async |it: &LeaderLatch| {
        leader.leave(CloseMode::Silent).await?;
        it.changes().try_next().await?;
        it.participants().await?;
        Ok(it.leader().await.map(drop)?)
    };
    scene.check(|client, path| LeaderLatch::new(client, path), parked, lead_once).await
}

pub(super) async fn leader_selector(scene: &Scene) -> Ended {
    let run = async |it: &LeaderSelector| Ok(it.run(|_| async { ControlFlow::Break(()) }).await?);
    scene.check(|client, path| LeaderSelector::new(client, path), run, run).await
}

pub(super) async fn hot_standby(scene: &Scene) -> Ended {
    let run = async |it: &HotStandby| Ok(it.run(|_| async { ControlFlow::Break(()) }).await?);
    scene.check(|client, path| HotStandby::new(client, path), run, run).await
}

pub(super) async fn periodic_job(scene: &Scene) -> Ended {
    let schedule = |time| time + Duration::from_millis(1);
    let run = async |job: &PeriodicJob| Ok(run_one_period(job).await?);
    scene.check(|client, path| PeriodicJob::new(client, path, schedule, HOUR), run, run).await
}

pub(super) async fn cold_standby(scene: &Scene) -> Ended {
    scene.ours.ensure_path(&format!("{}/job", scene.path), Parents::Persistent).await?;
    let run = async |it: &ColdStandby| Ok(it.run(|_| async { ControlFlow::Break(()) }).await?);
    scene.check(|client, path| ColdStandby::new(client, path), run, run).await
}
