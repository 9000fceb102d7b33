//! How processes use barriers and countdown latches. Checks that no client passes too early, and
//! that each one passes in the end.

use std::collections::BTreeSet;

use tokio::time::sleep;
use znode::Zxid;
use znode_recipes::{Barrier, CountdownLatch, DoubleBarrier};
use znode_testing::NodeView;
use znode_tests::support::in_time;

use super::calls::Effect;
use super::exemptions::Exemption;
use super::existing_nodes::with_nested_lock;
use super::handles::new_handle;
use super::history::{END_OF_TIME, History, counts_between};
use super::process::Process;
use super::views::data;
use super::{POLL, Run, locked, server_path};

/// The barrier. It is closed while its node exists.
const GATE: &str = "/gate";
/// The prefix of the countdown latches.
const COUNTDOWN: &str = "/countdown";
/// The double barrier.
const STEPS: &str = "/steps";

#[derive(Debug, Default)]
pub(super) struct Observations {
    /// How many calls may have closed the barrier.
    close_calls: usize,
    count_downs: Vec<CountDown>,
    /// The nodes of the members that have entered the double barrier.
    entered: BTreeSet<String>,
}

/// A call of `count_down`.
#[derive(Debug)]
struct CountDown {
    /// The path of the latch on the servers.
    latch: String,
    /// The remaining count that the call has returned.
    result: Result<u32, Effect>,
}

/// Closes and opens the barrier, and concurrently waits at it.
pub(super) async fn barrier(process: &Process) -> Option<()> {
    let ((), waited) = tokio::join!(biased; close_and_open(process), wait_at_barrier(process));
    waited
}

async fn close_and_open(process: &Process) {
    let barrier = cached_barrier(process);
    let since = process.client().last_zxid();
    locked(&process.run.observed.barriers).close_calls += 1;
    if process.recipe_call(barrier.close()).await.is_ok() {
        check_barrier_state(process, "close", since, true);
    }

    process.work().await;

    // Retry until the barrier is open, or its waiters would wait for ever.
    loop {
        let barrier = cached_barrier(process);
        let since = process.client().last_zxid();
        if process.recipe_call(barrier.open()).await.is_ok() {
            check_barrier_state(process, "open", since, false);
            return;
        }
        sleep(POLL).await; // virtual: the clock is paused
    }
}

async fn wait_at_barrier(process: &Process) -> Option<()> {
    process.idle().await;

    let barrier = cached_barrier(process);
    let since = process.client().last_zxid();
    let passed = match process.draw_timeout() {
        None => process.recipe_call(barrier.wait()).await.map(Some),
        Some(timeout) => process.recipe_call(in_time(barrier.wait_within(timeout))).await,
    };
    process.count_use();

    if passed.ok()?.is_some() {
        check_barrier_state(process, "wait", since, false);
    }
    Some(())
}

fn cached_barrier(process: &Process) -> Barrier {
    process.cached_handle(GATE, || new_handle!(process, Barrier(GATE)))
}

/// Promise (recipe): the barrier had the state that a call reports at some time during that call.
fn check_barrier_state(process: &Process, call: &str, since: Zxid, is_closed: bool) {
    let Some(history) = process.history() else { return };
    let had_state =
        history.states_since(&server_path(GATE), since).any(|node| node.is_some() == is_closed);
    assert!(had_state, "{call} has returned a state that the barrier never had during the call");
}

/// Waits at a latch, and counts it down meanwhile.
///
/// Promise (recipe): a client passes a latch only if the count was zero during its call.
pub(super) async fn countdown_latch(process: &Process) -> Option<()> {
    // A latch opens only once, so the processes move on to a new one every three seconds.
    let subpath = format!("{COUNTDOWN}-{}", process.now().as_secs() / 3);
    let latch = cached_latch(process, &subpath);
    let since = process.client().last_zxid();

    let wait = async {
        match process.draw_timeout() {
            None => latch.wait().await.map(|()| true),
            Some(timeout) => in_time(latch.wait_within(timeout)).await.map(|ended| ended.is_some()),
        }
    };
    let keep_counting = async {
        loop {
            count_down(process, &subpath).await;
            process.idle().await;
        }
    };
    let is_open = tokio::select! {
        biased;
        is_open = process.recipe_call(wait) => is_open.ok()?,
        never = keep_counting => never,
    };
    process.count_use();

    let history = process.history()?;
    let was_zero = history
        .states_since(&server_path(&subpath), since)
        .any(|node| remaining_count(node) == Some(0));
    assert!(was_zero || !is_open, "a client has passed a latch whose count was not zero");
    Some(())
}

async fn count_down(process: &Process, subpath: &str) {
    let observed = &process.run.observed.barriers;
    let index = locked(observed).count_downs.len();
    let record = CountDown { latch: server_path(subpath), result: Err(Effect::Unknown) };
    locked(observed).count_downs.push(record);

    let latch = cached_latch(process, subpath);
    let result = with_nested_lock(process, subpath, process.recipe_call(latch.count_down())).await;
    locked(observed).count_downs[index].result = result;
}

fn cached_latch(process: &Process, subpath: &str) -> CountdownLatch {
    let count = initial_count(&process.run);
    process.cached_handle(subpath, || new_handle!(process, CountdownLatch(subpath, count)).unwrap())
}

/// Enters the double barrier, works, and leaves it.
///
/// Promise (recipe): a member enters only after enough members were present at the same time, and
/// leaves only after all that have entered with it are done.
pub(super) async fn double_barrier(process: &Process) -> Option<()> {
    let size = process.run.swarm.permits.clamp(2, 3);
    let barrier =
        process.cached_handle(STEPS, || new_handle!(process, DoubleBarrier(STEPS, size)).unwrap());
    let path = server_path(STEPS);
    let since = process.client().last_zxid();

    let enter = async {
        match process.draw_timeout() {
            None => barrier.enter().await.map(Some),
            Some(timeout) => in_time(barrier.enter_within(timeout)).await,
        }
    };
    // In the final phase no new members come, so a member gives up if too few others are left.
    let inside = tokio::select! {
        biased;
        inside = process.recipe_call(enter) => inside.ok()??,
        () = until_too_few_members(process, size as usize) => return None,
    };
    let _unfinished = process.run.observed.members_inside.add();
    process.count_use();

    if let Some(history) = process.history() {
        let mut members = history.children(&path);
        members.retain(|member| is_member(member.path()));
        let was_full =
            counts_between(&members, since, END_OF_TIME).any(|count| count >= size as usize);
        assert!(was_full, "a member has entered before enough members were present");
    }
    locked(&process.run.observed.barriers).entered.insert(process.to_server_path(inside.path()));

    process.work().await;
    if process.sometimes(process.profile.drops) {
        return None;
    }

    let entered = locked(&process.run.observed.barriers).entered.clone();
    let seen_before_leaving = process.client().last_zxid();
    let left = match process.draw_timeout() {
        None => process.recipe_call(inside.leave()).await.map(Some),
        Some(timeout) => process.recipe_call(in_time(inside.leave_within(timeout))).await,
    };

    // The last write of `ready` that the client had seen has let the older members enter.
    let history = process.history()?;
    let ready_writes = history.writes(&format!("{path}/ready"));
    let opening = ready_writes
        .iter()
        .rfind(|write| write.zxid <= seen_before_leaving && write.node.is_some())?;
    let has_member_inside = history.children(&path).iter().any(|member| {
        member.deleted.is_none()
            && member.created() < opening.zxid
            && entered.contains(member.path())
    });
    if left == Ok(Some(())) && has_member_inside {
        let is_exempt = process.run.is_exempt(Exemption::State, &format!("{path}/*"), since..);
        assert!(is_exempt, "a member has left too early");
    }
    Some(())
}

/// Waits for the final phase, and then until the double barrier has fewer than `size` members, all
/// of which wait to enter.
///
/// Promise (progress): a member that leaves does not wait for one that waits to enter.
async fn until_too_few_members(process: &Process, size: usize) {
    process.until_ending().await;
    let inside = &process.run.observed.members_inside;
    loop {
        let has_too_few = member_count(process).is_some_and(|count| count < size);
        if has_too_few && (inside.is_empty() || has_lost_only_ready(process)) {
            return;
        }
        sleep(POLL).await; // virtual: the clock is paused
    }
}

/// Returns whether the operator has deleted the newest `ready` node, but not the whole barrier.
/// `DoubleBarrier` says: "If `ready` is deleted while members are inside", "all wait for each
/// other".
fn has_lost_only_ready(process: &Process) -> bool {
    let Some(history) = process.history() else { return false };
    let path = server_path(STEPS);
    let Some(last) = history.writes(&format!("{path}/ready")).last() else { return false };

    let has_path = history.states_since(&path, last.zxid).all(|node| node.is_some());
    process.run.is_exempt_if(Exemption::State, last.is_forced && has_path)
}

fn member_count(process: &Process) -> Option<usize> {
    let children = process.committed()?.children(&server_path(STEPS));
    Some(children.iter().filter(|(path, _)| is_member(path)).count())
}

/// Promise (outcome): no call has closed the barrier twice, or counted a latch down twice.
pub(super) fn audit(run: &Run, history: &History) {
    let observed = locked(&run.observed.barriers);

    // The first state is that of the backup. Each later one with a node is a closing.
    let closings =
        history.states_since(&server_path(GATE), history.restored).skip(1).flatten().count();
    // The witnesses of `close` are siblings of the barrier's node.
    let witnesses = server_path("/_c_*-witness");
    assert!(
        closings <= observed.close_calls
            || run.is_exempt(Exemption::Witness, &witnesses, history.restored..),
        "a barrier was closed more often than processes asked for"
    );

    let latches: BTreeSet<_> = observed.count_downs.iter().map(|call| &call.latch).collect();
    for path in latches {
        let calls = observed.count_downs.iter().filter(|call| call.latch == *path);
        let mut results: Vec<_> = calls.map(|call| call.result).collect();
        results.retain(|result| *result != Err(Effect::NotApplied));
        audit_latch(run, history, path, &results);
    }
}

/// Compares the writes of a latch with the results of the calls that may have counted it down.
///
/// Promise (outcome): each write lowers the count by one and belongs to one call, and each count
/// above zero that a call has returned was written for that call.
fn audit_latch(run: &Run, history: &History, path: &str, results: &[Result<u32, Effect>]) {
    let states: Vec<_> =
        history.states_since(path, history.restored).map(remaining_count).collect();
    let mut written_counts = Vec::new();
    for pair in states.windows(2) {
        let before = pair[0].unwrap_or(initial_count(run));
        let Some(after) = pair[1] else { continue };
        if after != before {
            assert!(after + 1 == before, "a latch has not counted down by one");
            written_counts.push(after);
        }
    }

    assert!(
        written_counts.len() <= results.len()
            || run.is_exempt(Exemption::Witness, &format!("{path}/*-witness"), history.restored..),
        "a latch has counted a call twice"
    );

    // A call at an open latch returns zero without changing the count.
    for returned in results.iter().flatten().filter(|count| **count > 0) {
        let index = written_counts.iter().position(|written| written == returned);
        written_counts.swap_remove(index.expect("a latch has not counted a call"));
    }
}

/// Returns the initial count of all latches.
fn initial_count(run: &Run) -> u32 {
    2 * run.swarm.permits
}

/// Returns the count in the node of a latch, which has the format of Curator's `SharedCount`.
fn remaining_count(node: Option<&NodeView>) -> Option<u32> {
    data(node?).try_into().ok().map(u32::from_be_bytes)
}

/// Returns whether a child of the double barrier is the node of a member.
fn is_member(path: &str) -> bool {
    !path.ends_with("/ready")
}
