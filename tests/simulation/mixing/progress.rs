//! Uses of locks that can go wrong without a second holder: a lock is free and wanted, and no
//! client gets it. As everywhere, a call that waits for ever fails the run.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{sleep, timeout};
use znode::__private::ClientInternals;
use znode::State;
use znode_recipes::{Guard, LockError, LostReason, Mutex, Semaphore};
use znode_testing::Fault;
use znode_tests::support::{if_free, in_time};

use super::locks::{GuardKind, configure_mutex, shared_semaphore, use_guards};
use super::process::Process;
use super::{FAULTS_END, POLL, locked, server_path};

/// The node of the semaphore limit that changes.
const LIMIT: &str = "/changing-limit";
/// The initial and highest value of that limit.
const LIMIT_MAX: u32 = 4;

/// The number of calls in an overload.
const CALLS: u32 = 60;
/// The round-trip time of the client during an overload.
const ROUND_TRIP: Duration = Duration::from_millis(40);

#[derive(Debug, Default)]
pub(super) struct Observations {
    /// For each number of permits, how many requests wait for it at the limit that changes.
    waiting: BTreeMap<u32, usize>,
}

/// Counts a request as waiting, until this is dropped.
struct Waiting<'a> {
    process: &'a Process,
    permits: u32,
}

/// After the faults, makes more attempts, or calls with a timeout, than a lock can grant.
///
/// Promise (progress): each holder releases at once, so calls must still succeed at the peak of the
/// overload.
pub(super) async fn overload(process: &Process) -> Option<()> {
    process.until_ending().await;

    let client = process.client();
    let world = &process.run.world;
    let path = process.path(&format!("/rush-{}", client.guid()));
    let mutex = configure_mutex(process, Mutex::new(&client, &path));
    let semaphore = Semaphore::new(&client, &path, process.run.swarm.permits);

    let method = process.random_below(4);
    let interval = ROUND_TRIP / process.pick(&[2, 3]);
    // Returns whether the call with this number was granted, and drops the guard.
    let contend = async |number: u32| {
        sleep(number * interval).await; // virtual: the clock is paused
        Ok::<_, LockError>(match method {
            0 => if_free(mutex.try_lock()).await?.is_some(),
            1 => if_free(semaphore.try_acquire()).await?.is_some(),
            2 => in_time(mutex.lock_within(4 * ROUND_TRIP)).await?.is_some(),
            _ => in_time(semaphore.acquire_within(1, 4 * ROUND_TRIP)).await?.is_some(),
        })
    };
    process.lock_call(contend(0)).await?;

    world.apply(Fault::SlowLink(process.number, ROUND_TRIP / 2)).await;
    let peak_at = process.now() + CALLS / 2 * interval + 4 * ROUND_TRIP;
    let connection = client.liveness().0;
    let results =
        join_all((0..CALLS).map(async |number| (contend(number).await, process.now()))).await;
    let stayed_connected =
        connection.state == State::Connected && client.liveness().0 == connection;
    world.apply(Fault::MendLink(process.number)).await;

    let is_granted =
        results.iter().any(|(result, ended_at)| matches!(result, Ok(true)) && *ended_at >= peak_at);
    assert!(is_granted || !stayed_connected, "a free lock is granted to no call of an overload");
    process.count_use();
    Some(())
}

/// Uses a semaphore whose limit the holders change.
///
/// Promise (progress): a request for more permits than the limit does not block smaller ones. So it
/// keeps waiting here until all of those have ended.
pub(super) async fn changing_limit(process: &Process) -> Option<()> {
    let semaphore = process.cached_handle(LIMIT, || {
        shared_semaphore(process, "/changing", LIMIT, LIMIT_MAX)
            .with_options(process.lock_options())
    });

    let count = process.pick(&[1, 2, 2, 3, LIMIT_MAX]);
    let waiting = Waiting::new(process, count);
    let permits = tokio::select! {
        biased;
        permits = process.lock_call(semaphore.acquire_many(count)) => permits?,
        () = until_no_request_fits(process) => return None,
    };
    drop(waiting);
    use_guards(process, &permits.iter().collect::<Vec<_>>(), GuardKind::Permit(LIMIT_MAX)).await;

    let new_limit = process.pick(&[2, 3, LIMIT_MAX]);
    process.lock_call(semaphore.set_permits(new_limit)).await?;
    Some(())
}

/// Waits for the final phase, and then until each waiting request is above the limit.
async fn until_no_request_fits(process: &Process) {
    process.until_ending().await;
    while has_request_that_fits(process) {
        sleep(POLL).await; // virtual: the clock is paused
    }
}

fn has_request_that_fits(process: &Process) -> bool {
    let node = process.committed().and_then(|committed| committed.node(&server_path(LIMIT)));
    // The limit is a small big-endian number, so its last byte is enough.
    let limit = node.and_then(|node| node.data?.last().copied()).map_or(LIMIT_MAX, u32::from);
    let observed = locked(&process.run.observed.progress);
    observed.waiting.range(..=limit).any(|(_, requests)| *requests > 0)
}

/// Sometimes stalls the link of a strict holder until its guard is overdue. Then awaits
/// `reacquire`, while the process keeps the lost guard.
///
/// Promise (progress): a lost guard does not block the lock, even if it is never dropped.
pub(super) async fn reacquire_with_lost_guard(
    process: &Process,
    guard: &Guard,
    reacquire: impl Future<Output = Result<Guard, LockError>>,
) {
    let Some(until_faults_end) = FAULTS_END.checked_sub(process.now()) else { return };
    if !process.sometimes(process.profile.is_strict && process.profile.keeps_lost_guards) {
        return;
    }

    let world = &process.run.world;
    world.apply(Fault::StallLink(process.number)).await;
    let lost = timeout(until_faults_end, guard.lost()).await;
    world.apply(Fault::MendLink(process.number)).await;

    if lost == Ok(LostReason::Overdue)
        && let Some(new_guard) = process.lock_call(reacquire).await
    {
        use_guards(process, &[&new_guard], GuardKind::Lock).await;
    }
}

impl<'a> Waiting<'a> {
    fn new(process: &'a Process, permits: u32) -> Self {
        *locked(&process.run.observed.progress).waiting.entry(permits).or_default() += 1;
        Self { process, permits }
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        *locked(&self.process.run.observed.progress).waiting.entry(self.permits).or_default() -= 1;
    }
}
