//! How programs use locks and guards. Each function for a recipe uses it once, and returns `None`
//! if a call has failed or was cancelled.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use znode::Zxid;
use znode_recipes::{
    Guard, LockError, Mode, MultiLock, Mutex, ReadGuard, ReadWriteLock, Semaphore, Upgrade,
    WriteGuard,
};
use znode_tests::support::in_time;

use super::ROOT;
use super::calls::at_once;
use super::exemptions::Excuse;
use super::handles::make;
use super::holders::{Access, Grant, Hold};
use super::process::Program;
use super::progress::outlast;
use crate::SECOND;

pub(super) const MUTEX: &str = "/mutex";

/// How the holders of the mutex with a lock-delay have ended.
#[derive(Debug, Default)]
pub(super) struct Endings {
    /// The token of the last holder, until it begins to release a lock that it still has.
    unreleased: Option<Zxid>,
    /// The nodes of the holders whose release has succeeded, each with a transaction before it.
    released: BTreeMap<String, Zxid>,
}

pub(super) async fn mutex(program: &Program) -> Option<()> {
    let callers = if program.habits.has_local_queue { program.pick(&[1, 2, 6]) } else { 1 };
    join_all((0..callers).map(|_| use_mutex(program))).await.into_iter().collect()
}

async fn use_mutex(program: &Program) -> Option<()> {
    let mutex = kept_mutex(program);
    let guard = match program.patience() {
        None => program.acquire(behind_parked_request(program, &mutex)).await?,
        Some(Duration::ZERO) => program.lock_call(mutex.try_lock()).await??,
        Some(limit) => program.acquire(in_time(mutex.lock_within(limit))).await??,
    };
    use_guards(program, &[&guard], Kind::Lock).await;
    outlast(program, &guard, mutex.lock()).await;
    release(program, nodes(program, [&guard]), guard.release()).await
}

/// Waits for the mutex. In a local queue, an older request that is never polled again must not
/// block this one. A request that needs round trips to make its guard could keep the lock.
async fn behind_parked_request(program: &Program, mutex: &Mutex) -> Result<Guard, LockError> {
    let (habits, mut parked) = (&program.habits, Box::pin(mutex.lock()));
    let may_keep_lock = habits.is_strict || program.run.swarm.has_lock_delay;
    if program.sometimes(habits.parks && habits.has_local_queue && !may_keep_lock)
        && let Some(ended) = at_once(&mut parked)
    {
        return ended;
    }
    mutex.lock().await
}

pub(super) async fn read_write(program: &Program) -> Option<()> {
    enum AnyGuard {
        Read(ReadGuard),
        Write(WriteGuard),
    }
    let lock = kept_read_write(program);
    let mut held = match (program.below(2) == 0, program.patience()) {
        (true, None) => AnyGuard::Read(program.acquire(lock.read()).await?),
        (true, Some(Duration::ZERO)) => {
            AnyGuard::Read(program.lock_call(in_time(lock.read_within(Duration::ZERO))).await??)
        }
        (true, Some(limit)) => {
            AnyGuard::Read(program.acquire(in_time(lock.read_within(limit))).await??)
        }
        (false, None) => AnyGuard::Write(program.acquire(lock.write()).await?),
        (false, Some(Duration::ZERO)) => {
            AnyGuard::Write(program.lock_call(in_time(lock.write_within(Duration::ZERO))).await??)
        }
        (false, Some(limit)) => {
            AnyGuard::Write(program.acquire(in_time(lock.write_within(limit))).await??)
        }
    };
    let mut kind = Kind::Lock;
    loop {
        let guard: &Guard = match &held {
            AnyGuard::Read(guard) => guard,
            AnyGuard::Write(guard) => guard,
        };
        use_guards(program, &[guard], kind).await;
        let (nodes, is_done) = (nodes(program, [guard]), program.below(2) == 0);
        (held, kind) = match held {
            AnyGuard::Read(guard) if is_done => {
                return release(program, nodes, guard.release()).await;
            }
            AnyGuard::Write(guard) if is_done => {
                return release(program, nodes, guard.release()).await;
            }
            AnyGuard::Read(guard) => match program.lock_call(guard.try_upgrade()).await? {
                Upgrade::Done(guard) => (AnyGuard::Write(guard), Kind::Lock),
                Upgrade::Refused(guard) => (AnyGuard::Read(guard), Kind::SameToken),
            },
            AnyGuard::Write(guard) => {
                (AnyGuard::Read(program.lock_call(guard.downgrade()).await?), Kind::SameToken)
            }
        };
    }
}

pub(super) async fn semaphore(program: &Program) -> Option<()> {
    let limit = program.run.swarm.permits;
    let semaphore = program.kept("/semaphore", || {
        let semaphore = match program.sometimes(true) {
            true => shared_semaphore(program, "/semaphore", "/limit", limit),
            false => make!(program, Semaphore("/semaphore", limit)),
        };
        semaphore.with_options(program.lock_options())
    });
    let count = 1 + u32::try_from(program.below(limit as usize)).unwrap();
    let permits = match program.patience() {
        None => program.acquire(semaphore.acquire_many(count)).await?,
        Some(Duration::ZERO) => program.lock_call(semaphore.try_acquire_many(count)).await??,
        Some(limit) => program.acquire(in_time(semaphore.acquire_within(count, limit))).await??,
    };
    assert_eq!(permits.len(), count as usize);
    use_guards(program, &permits.iter().collect::<Vec<_>>(), Kind::Permit(limit)).await;
    release(program, nodes(program, permits.iter()), permits.release()).await
}

pub(super) async fn multi(program: &Program) -> Option<()> {
    let last = make!(program, Mutex("/second-mutex"));
    let last = last.with_options(program.lock_options());
    // Programs name the locks in different orders.
    let is_reversed = program.sometimes(true);
    let locks = if is_reversed { MultiLock::new().mutex(&last) } else { MultiLock::new() };
    let locks = match program.below(3) {
        0 => locks.read(&kept_read_write(program)),
        1 => locks.write(&kept_read_write(program)),
        _ => locks.mutex(&kept_mutex(program)),
    };
    let locks = if is_reversed { locks } else { locks.mutex(&last) };
    let guards = match program.patience() {
        None => program.acquire(locks.lock()).await?,
        Some(Duration::ZERO) => program.lock_call(locks.try_lock()).await??,
        Some(limit) => program.acquire(in_time(locks.lock_within(limit))).await??,
    };
    assert_eq!(guards.iter().count(), 2, "a multi-lock lacks a lock");
    use_guards(program, &guards.iter().collect::<Vec<_>>(), Kind::Lock).await;
    release(program, nodes(program, guards.iter()), guards.release()).await
}

pub(super) fn shared_semaphore(
    program: &Program,
    below: &str,
    limit: &str,
    seed: u32,
) -> Semaphore {
    let limit = program.path(limit);
    make!(program, Semaphore::with_shared_limit | supervised_with_shared_limit(below, limit, seed))
}

/// Gives a mutex the options of a program.
pub(super) fn with_habits(program: &Program, mutex: Mutex) -> Mutex {
    let mutex = mutex.with_options(program.lock_options());
    if program.habits.has_local_queue { mutex.with_local_queue() } else { mutex }
}

fn kept_mutex(program: &Program) -> Mutex {
    program.kept(MUTEX, || {
        let mutex = with_habits(program, make!(program, Mutex(MUTEX)));
        if program.run.swarm.has_lock_delay { mutex.with_lock_delay(SECOND / 2) } else { mutex }
    })
}

fn kept_read_write(program: &Program) -> ReadWriteLock {
    let below = if program.run.swarm.has_readers_at_the_mutex() { MUTEX } else { "/read-write" };
    program
        .kept(below, || make!(program, ReadWriteLock(below)).with_options(program.lock_options()))
}

/// How a program has got its guards.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Lock,
    /// In exchange for a guard with the same token.
    SameToken,
    /// As one of at most this many permits.
    Permit(u32),
}

/// Works under guards for some steps.
pub(super) async fn use_guards(program: &Program, guards: &[&Guard], kind: Kind) {
    let holds: Vec<_> = guards.iter().map(|guard| hold(program, guard, kind)).collect();
    let habits = &program.habits;
    let has_delay = |guard: &Guard| {
        program.run.swarm.has_lock_delay && guard.lock_path() == program.path(MUTEX)
    };
    let delayed = guards.iter().zip(&holds).find(|(guard, _)| has_delay(guard));
    if let Some((guard, hold)) = delayed {
        check_death(program, guard, hold);
    }
    for _ in 0..=program.below(3) {
        let at = program.below(guards.len());
        let (guard, hold) = (guards[at], &holds[at]);
        guard.deadline().inspect(|deadline| hold.promises(*deadline));
        if program.sometimes(habits.asks) {
            let work = async {
                hold.claims("run");
                program.work_a_step().await;
                hold.claims("run");
            };
            _ = guard.run(work).await;
        } else {
            program.work_a_step().await;
        }
        if habits.asks && !guard.state().is_lost() {
            hold.claims("state");
        }
        if program.sometimes(habits.writes) {
            hold.write(&guard.client()).await;
        }
        if program.sometimes(habits.renews) {
            program.lock_call(guard.renew()).await;
        }
        guard.deadline().inspect(|deadline| hold.promises(*deadline));
    }
    if let Some((guard, _)) = delayed.filter(|(_, hold)| hold.exists() != Some(false)) {
        let unreleased = &mut program.run.holders.endings.lock().unwrap().unreleased;
        unreleased.take_if(|token| *token == guard.token());
    }
}

fn hold<'a>(program: &'a Program, guard: &Guard, kind: Kind) -> Hold<'a> {
    let node = program.absolute(guard.path());
    let access = match (kind, guard.mode()) {
        (Kind::Permit(limit), _) => Access::Permit(limit),
        (_, Mode::Exclusive) => Access::Exclusive,
        _ => Access::Shared,
    };
    let lock = node.rsplit_once('/').unwrap().0.to_owned();
    let (token, keeps_token) = (guard.token(), kind == Kind::SameToken);
    Hold::new(program, Grant { lock, node: Some(node), token, access, keeps_token })
}

/// Checks what a new holder is told about the one before.
fn check_death(program: &Program, guard: &Guard, hold: &Hold<'_>) {
    let (run, exists) = (&program.run, hold.exists());
    let tombstone = format!("{ROOT}{MUTEX}-tombstone");
    let mut endings = program.run.holders.endings.lock().unwrap();
    if exists != Some(true) {
        // This holder may have removed the record, or may do so.
        endings.unreleased.take_if(|_| exists.is_none());
        return;
    }
    let before = endings.unreleased.replace(guard.token());
    match guard.unclean_death() {
        Some(death) => {
            let name = death.holder().path().rsplit('/').next().unwrap();
            let node = format!("{ROOT}{MUTEX}/{name}");
            let since = endings.released.get(&node);
            assert!(
                since.is_none_or(|since| run.excuses(Excuse::Release, &node, *since..)),
                "an orderly release is reported as a death"
            );
        }
        None => assert!(
            before.is_none_or(|token| run.excuses(Excuse::State, &tombstone, token..)),
            "the death of a holder with a lock-delay is not reported to the next one"
        ),
    }
}

pub(super) fn nodes<'a>(
    program: &Program,
    guards: impl IntoIterator<Item = &'a Guard>,
) -> Vec<String> {
    guards.into_iter().map(|guard| program.absolute(guard.path())).collect()
}

/// Awaits or drops the release of the guards that have these nodes.
pub(super) async fn release(
    program: &Program,
    nodes: Vec<String>,
    release: impl Future<Output = Result<(), LockError>>,
) -> Option<()> {
    if program.sometimes(program.habits.drops) {
        return None;
    }
    let seen = program.seen();
    program.lock_call(release).await?;
    let committed = program.committed()?;
    let is_left = nodes.iter().any(|node| committed.node(node).is_some());
    assert!(!is_left, "a release has succeeded, but the node exists");
    let released = nodes.into_iter().map(|node| (node, seen));
    program.run.holders.endings.lock().unwrap().released.extend(released);
    Some(())
}
