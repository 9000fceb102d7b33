//! Uses of locks that can go wrong without a second holder: a lock is free and wanted, and no
//! client gets it. A call that waits for ever fails the run, as each call does.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{sleep, timeout};
use znode::State;
use znode_recipes::{Guard, LockError, LostReason, Mutex, Semaphore};
use znode_testing::Fault;
use znode_tests::support::in_time;

use super::locks::{Kind, shared_semaphore, use_guards, with_habits};
use super::process::Program;
use super::{FAULTS_END, POLL, locked, rooted};

/// The first and highest value of the limit that changes, and its node.
const LIMIT_MAX: u32 = 4;
const LIMIT: &str = "/changing-limit";

/// The number of calls in a rush, and the round trip of their client.
const CALLS: u32 = 60;
const ROUND_TRIP: Duration = Duration::from_millis(40);

#[derive(Debug, Default)]
pub(super) struct Notes {
    /// How many requests wait for each number of permits below the limit that changes.
    waiting: BTreeMap<u32, usize>,
}

/// Counts a request for this number of permits as waiting, until it is dropped.
struct Waiting<'a>(&'a Program, u32);

/// After the faults, makes more timed calls or attempts than a lock can grant. Each holder releases
/// at once, so calls must also succeed when the rush is at its height.
pub(super) async fn rush(program: &Program) -> Option<()> {
    program.until_ending().await;
    let (client, world) = (program.client(), &program.run.world);
    let path = program.path(&format!("/rush-{}", client.guid()));
    let mutex = with_habits(program, Mutex::new(&client, &path));
    let semaphore = Semaphore::new(&client, &path, program.run.swarm.permits);
    let (kind, gap) = (program.below(4), ROUND_TRIP / program.pick(&[2, 3]));
    let call = async |number: u32| {
        sleep(number * gap).await; // virtual: the clock is paused
        Ok::<_, LockError>(match kind {
            0 => mutex.try_lock().await?.is_some(),
            1 => semaphore.try_acquire().await?.is_some(),
            2 => in_time(mutex.lock_within(4 * ROUND_TRIP)).await?.is_some(),
            _ => in_time(semaphore.acquire_within(1, 4 * ROUND_TRIP)).await?.is_some(),
        })
    };
    program.lock_call(call(0)).await?;
    world.apply(Fault::SlowLink(program.number, ROUND_TRIP / 2)).await;
    let height = program.now() + CALLS / 2 * gap + 4 * ROUND_TRIP;
    let connection = client.liveness().0;
    let results =
        join_all((0..CALLS).map(async |number| (call(number).await, program.now()))).await;
    let is_connected = connection.state == State::Connected && client.liveness().0 == connection;
    world.apply(Fault::MendLink(program.number)).await;
    let is_granted = results.iter().any(|(result, at)| matches!(result, Ok(true)) && *at >= height);
    assert!(is_granted || !is_connected, "a free lock is granted to no call of a rush");
    program.count_use();
    Some(())
}

/// Uses a semaphore whose limit the holders change. A request above the last limit stays until all
/// others have ended, because it must not block them.
pub(super) async fn changing_limit(program: &Program) -> Option<()> {
    let semaphore = program.kept(LIMIT, || {
        shared_semaphore(program, "/changing", LIMIT, LIMIT_MAX)
            .with_options(program.lock_options())
    });
    let count = program.pick(&[1, 2, 2, 3, LIMIT_MAX]);
    let waiting = Waiting::new(program, count);
    let permits = tokio::select! {
        biased;
        permits = program.lock_call(semaphore.acquire_many(count)) => permits?,
        () = until_no_request_fits(program) => return None,
    };
    drop(waiting);
    use_guards(program, &permits.iter().collect::<Vec<_>>(), Kind::Permit(LIMIT_MAX)).await;
    program.lock_call(semaphore.set_permits(program.pick(&[2, 3, LIMIT_MAX]))).await.map(drop)
}

async fn until_no_request_fits(program: &Program) {
    program.until_ending().await;
    loop {
        let node = program.committed().and_then(|committed| committed.node(&rooted(LIMIT)));
        let limit = node.and_then(|node| node.data?.last().copied()).map_or(LIMIT_MAX, u32::from);
        if locked(&program.run.notes.progress).waiting.range(..=limit).all(|(_, it)| *it == 0) {
            return;
        }
        sleep(POLL).await; // virtual: the clock is paused
    }
}

/// Stalls the link of a strict holder until its guard is overdue. Then requests the lock `again`,
/// while the program keeps the lost guard.
pub(super) async fn outlast(
    program: &Program,
    guard: &Guard,
    again: impl Future<Output = Result<Guard, LockError>>,
) -> Option<()> {
    let (world, habits) = (&program.run.world, &program.habits);
    let left = FAULTS_END.checked_sub(program.now())?;
    program.sometimes(habits.is_strict && habits.keeps_lost_guards).then_some(())?;
    world.apply(Fault::StallLink(program.number)).await;
    let lost = timeout(left, guard.lost()).await;
    world.apply(Fault::MendLink(program.number)).await;
    if lost == Ok(LostReason::Overdue) {
        use_guards(program, &[&program.lock_call(again).await?], Kind::Lock).await;
    }
    Some(())
}

impl<'a> Waiting<'a> {
    fn new(program: &'a Program, count: u32) -> Self {
        *locked(&program.run.notes.progress).waiting.entry(count).or_default() += 1;
        Self(program, count)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        *locked(&self.0.run.notes.progress).waiting.entry(self.1).or_default() -= 1;
    }
}
