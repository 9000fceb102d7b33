//! How processes use locks and guards. Each function for a recipe uses it once, and returns `None`
//! if a call has failed or was cancelled. [`holders`](super::holders) has most of the checks.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use znode::Zxid;
use znode_recipes::{
    Guard, LockError, Mode, MultiLock, Mutex, ReadGuard, ReadWriteLock, Semaphore, Upgrade,
    WriteGuard,
};
use znode_tests::support::{if_free, in_time};

use super::calls::WorkRecord;
use super::exemptions::Exemption;
use super::handles::new_handle;
use super::holders::{Access, Grant, Holder};
use super::process::Process;
use super::progress::reacquire_with_lost_guard;
use super::{ROOT, locked};
use crate::SECOND;

pub(super) const MUTEX: &str = "/mutex";

/// How the holders of the mutex with a lock-delay have ended.
#[derive(Debug, Default)]
pub(super) struct Releases {
    /// The fencing token of the last holder, until it begins to release a lock that it still has.
    unreleased: Option<Zxid>,
    /// The nodes of the holders whose release has succeeded, each with a transaction before it.
    released: BTreeMap<String, Zxid>,
}

/// How a process has got its guards.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum GuardKind {
    Lock,
    /// In exchange for a guard with the same fencing token.
    SameToken,
    /// As one of at most this many permits.
    Permit(u32),
}

enum ReadOrWrite {
    Read(ReadGuard),
    Write(WriteGuard),
}

pub(super) async fn mutex(process: &Process) -> Option<()> {
    let callers = if process.profile.has_many_callers { process.pick(&[1, 2, 6]) } else { 1 };
    let results = join_all((0..callers).map(|_| use_mutex(process))).await;
    results.into_iter().collect()
}

async fn use_mutex(process: &Process) -> Option<()> {
    let mutex = cached_mutex(process);
    let guard = match process.draw_timeout() {
        None => process.acquire(mutex.lock()).await?,
        Some(Duration::ZERO) => process.lock_call(if_free(mutex.try_lock())).await??,
        Some(timeout) => process.acquire(in_time(mutex.lock_within(timeout))).await??,
    };

    use_guards(process, &[&guard], GuardKind::Lock).await;
    reacquire_with_lost_guard(process, &guard, mutex.lock()).await;

    let nodes = node_paths(process, [&guard]);
    release(process, nodes, guard.release()).await
}

/// Gets a read or a write lock, and upgrades and downgrades it a random number of times.
pub(super) async fn read_write(process: &Process) -> Option<()> {
    let lock = cached_read_write_lock(process);
    let mut held = if process.once_in(2) {
        ReadOrWrite::Read(acquire_read(process, &lock).await?)
    } else {
        ReadOrWrite::Write(acquire_write(process, &lock).await?)
    };
    let mut kind = GuardKind::Lock;

    loop {
        let guard: &Guard = match &held {
            ReadOrWrite::Read(guard) => guard,
            ReadOrWrite::Write(guard) => guard,
        };
        use_guards(process, &[guard], kind).await;

        let nodes = node_paths(process, [guard]);
        if process.once_in(2) {
            return match held {
                ReadOrWrite::Read(guard) => release(process, nodes, guard.release()).await,
                ReadOrWrite::Write(guard) => release(process, nodes, guard.release()).await,
            };
        }

        held = match held {
            ReadOrWrite::Read(guard) => match process.lock_call(guard.try_upgrade()).await? {
                Upgrade::Done(guard) => ReadOrWrite::Write(guard),
                Upgrade::Refused(guard) => ReadOrWrite::Read(guard),
            },
            ReadOrWrite::Write(guard) => {
                ReadOrWrite::Read(process.lock_call(guard.downgrade()).await?)
            }
        };
        // An upgrade needs a new fencing token. A downgrade or a refused upgrade keeps the old one.
        kind = match held {
            ReadOrWrite::Write(_) => GuardKind::Lock,
            ReadOrWrite::Read(_) => GuardKind::SameToken,
        };
    }
}

async fn acquire_read(process: &Process, lock: &ReadWriteLock) -> Option<ReadGuard> {
    match process.draw_timeout() {
        None => process.acquire(lock.read()).await,
        // A request with a timeout of zero does not continue in the next session.
        Some(Duration::ZERO) => {
            process.lock_call(in_time(lock.read_within(Duration::ZERO))).await?
        }
        Some(timeout) => process.acquire(in_time(lock.read_within(timeout))).await?,
    }
}

async fn acquire_write(process: &Process, lock: &ReadWriteLock) -> Option<WriteGuard> {
    match process.draw_timeout() {
        None => process.acquire(lock.write()).await,
        Some(Duration::ZERO) => {
            process.lock_call(in_time(lock.write_within(Duration::ZERO))).await?
        }
        Some(timeout) => process.acquire(in_time(lock.write_within(timeout))).await?,
    }
}

/// Promise (recipe): a request gets all the permits that it has asked for, or none.
pub(super) async fn semaphore(process: &Process) -> Option<()> {
    let limit = process.run.swarm.permits;
    let semaphore = process.cached_handle("/semaphore", || {
        let semaphore = if process.once_in(2) {
            shared_semaphore(process, "/semaphore", "/limit", limit)
        } else {
            new_handle!(process, Semaphore("/semaphore", limit))
        };
        semaphore.with_options(process.lock_options())
    });

    let count = 1 + u32::try_from(process.random_below(limit as usize)).unwrap();
    let permits = match process.draw_timeout() {
        None => process.acquire(semaphore.acquire_many(count)).await?,
        Some(Duration::ZERO) => {
            process.lock_call(if_free(semaphore.try_acquire_many(count))).await??
        }
        Some(timeout) => {
            process.acquire(in_time(semaphore.acquire_within(count, timeout))).await??
        }
    };
    assert_eq!(permits.len(), count as usize);

    use_guards(process, &permits.iter().collect::<Vec<_>>(), GuardKind::Permit(limit)).await;

    let nodes = node_paths(process, permits.iter());
    release(process, nodes, permits.release()).await
}

/// Promise (recipe): a multi-lock gets all its locks or none, and does not deadlock although the
/// processes name the locks in different orders.
pub(super) async fn multi(process: &Process) -> Option<()> {
    let second = new_handle!(process, Mutex("/second-mutex"));
    let second = second.with_options(process.lock_options());

    let is_reversed = process.once_in(2);
    let mut locks = MultiLock::new();
    if is_reversed {
        locks = locks.mutex(&second);
    }
    locks = match process.random_below(3) {
        0 => locks.read(&cached_read_write_lock(process)),
        1 => locks.write(&cached_read_write_lock(process)),
        _ => locks.mutex(&cached_mutex(process)),
    };
    if !is_reversed {
        locks = locks.mutex(&second);
    }

    let guards = match process.draw_timeout() {
        None => process.acquire(locks.lock()).await?,
        Some(Duration::ZERO) => process.lock_call(if_free(locks.try_lock())).await??,
        Some(timeout) => process.acquire(in_time(locks.lock_within(timeout))).await??,
    };
    assert_eq!(guards.iter().count(), 2, "a multi-lock lacks a lock");

    use_guards(process, &guards.iter().collect::<Vec<_>>(), GuardKind::Lock).await;

    let nodes = node_paths(process, guards.iter());
    release(process, nodes, guards.release()).await
}

/// Creates a semaphore whose limit is stored in the node at `limit_subpath`.
pub(super) fn shared_semaphore(
    process: &Process,
    subpath: &str,
    limit_subpath: &str,
    initial: u32,
) -> Semaphore {
    let limit = process.path(limit_subpath);
    new_handle!(
        process,
        Semaphore::with_shared_limit | supervised_with_shared_limit(subpath, limit, initial)
    )
}

/// Gives a mutex the options of a process.
pub(super) fn configure_mutex(process: &Process, mutex: Mutex) -> Mutex {
    mutex.with_options(process.lock_options())
}

fn cached_mutex(process: &Process) -> Mutex {
    process.cached_handle(MUTEX, || {
        let mutex = configure_mutex(process, new_handle!(process, Mutex(MUTEX)));
        if process.run.swarm.has_lock_delay { mutex.with_lock_delay(SECOND / 2) } else { mutex }
    })
}

fn cached_read_write_lock(process: &Process) -> ReadWriteLock {
    let subpath = if process.run.swarm.has_readers_at_mutex() { MUTEX } else { "/read-write" };
    process.cached_handle(subpath, || {
        new_handle!(process, ReadWriteLock(subpath)).with_options(process.lock_options())
    })
}

/// Registers guards with the checker, and works under them for one to three steps.
pub(super) async fn use_guards(process: &Process, guards: &[&Guard], kind: GuardKind) {
    let holders: Vec<_> =
        guards.iter().map(|guard| register_holder(process, guard, kind)).collect();
    let delayed = guards.iter().position(|guard| has_lock_delay(process, guard));
    if let Some(index) = delayed {
        check_unclean_death(process, guards[index], &holders[index]);
    }

    for _ in 0..=process.random_below(3) {
        let index = process.random_below(guards.len());
        work_under_guard(process, guards[index], &holders[index]).await;
    }

    // From here on, the holder may release the lock, so the next one need not be told of a death.
    if let Some(index) = delayed
        && holders[index].node_exists() != Some(false)
    {
        let mut releases = locked(&process.run.holders.releases);
        if releases.unreleased == Some(guards[index].token()) {
            releases.unreleased = None;
        }
    }
}

/// Makes one step of work, and checks each method of the guard that says that the lock is held.
async fn work_under_guard(process: &Process, guard: &Guard, holder: &Holder<'_>) {
    let profile = &process.profile;
    if let Some(deadline) = guard.deadline() {
        holder.record_deadline(deadline);
    }

    if process.sometimes(profile.observes) {
        let work = async {
            holder.check_still_held("run");
            process.work().await;
            holder.check_still_held("run");
        };
        let record = WorkRecord::default();
        _ = record.check(guard.run(record.track(work))).await;
    } else {
        process.work().await;
    }

    if profile.observes && !guard.state().is_lost() {
        holder.check_still_held("state");
    }
    if process.sometimes(profile.writes) {
        holder.guarded_write(&guard.client()).await;
    }
    if process.sometimes(profile.renews) {
        process.lock_call(guard.renew()).await;
    }

    if let Some(deadline) = guard.deadline() {
        holder.record_deadline(deadline);
    }
}

fn register_holder<'a>(process: &'a Process, guard: &Guard, kind: GuardKind) -> Holder<'a> {
    let node = process.to_server_path(guard.path());
    let access = match (kind, guard.mode()) {
        (GuardKind::Permit(limit), _) => Access::Permit(limit),
        (_, Mode::Exclusive) => Access::Exclusive,
        _ => Access::Shared,
    };
    let grant = Grant {
        lock: node.rsplit_once('/').unwrap().0.to_owned(),
        node: Some(node),
        token: guard.token(),
        access,
        keeps_token: kind == GuardKind::SameToken,
    };
    Holder::new(process, grant)
}

fn has_lock_delay(process: &Process, guard: &Guard) -> bool {
    process.run.swarm.has_lock_delay && guard.lock_path() == process.path(MUTEX)
}

/// Promise (recipe): with a lock-delay, a new holder is told if its predecessor has lost the lock
/// without releasing it. It is not told so after a successful release.
fn check_unclean_death(process: &Process, guard: &Guard, holder: &Holder<'_>) {
    let run = &process.run;
    let node_exists = holder.node_exists();
    let mut releases = locked(&run.holders.releases);

    // A holder that may have lost its node already is not checked.
    let Some(node_exists) = node_exists else {
        // This holder may have removed the record of a death, or may do so.
        releases.unreleased = None;
        return;
    };
    if !node_exists {
        return;
    }

    let unreleased_predecessor = releases.unreleased.replace(guard.token());
    if let Some(death) = guard.unclean_death() {
        let name = death.holder().path().rsplit('/').next().unwrap();
        let node = format!("{ROOT}{MUTEX}/{name}");
        if let Some(&released_after) = releases.released.get(&node) {
            assert!(
                run.is_exempt(Exemption::Release, &node, released_after..),
                "an orderly release is reported as a death"
            );
        }
    } else if let Some(token) = unreleased_predecessor {
        let tombstone = format!("{ROOT}{MUTEX}-tombstone");
        assert!(
            run.is_exempt(Exemption::State, &tombstone, token..),
            "the death of a holder with a lock-delay is not reported to the next one"
        );
    }
}

/// Returns the paths by which the servers know the nodes of these guards.
pub(super) fn node_paths<'a>(
    process: &Process,
    guards: impl IntoIterator<Item = &'a Guard>,
) -> Vec<String> {
    guards.into_iter().map(|guard| process.to_server_path(guard.path())).collect()
}

/// Awaits or drops the release of the guards that have these nodes.
///
/// Promise (outcome): after a successful release, the nodes are gone.
pub(super) async fn release(
    process: &Process,
    nodes: Vec<String>,
    release: impl Future<Output = Result<(), LockError>>,
) -> Option<()> {
    if process.sometimes(process.profile.drops) {
        return None;
    }
    let since = process.last_seen_zxid();
    process.lock_call(release).await?;

    let committed = process.committed()?;
    let has_node_left = nodes.iter().any(|node| committed.node(node).is_some());
    assert!(!has_node_left, "a release has succeeded, but the node exists");

    let mut releases = locked(&process.run.holders.releases);
    for node in nodes {
        releases.released.insert(node, since);
    }
    Some(())
}
