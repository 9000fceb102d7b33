//! How processes use elections, standbys and partitioners. Each function for a recipe uses it once,
//! and returns `None` if a call has failed or was cancelled. [`holders`](super::holders) has most
//! of the checks.

use std::ops::ControlFlow;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::time::{sleep, timeout};
use znode::{Parents, Zxid};
use znode_recipes::{
    CloseMode, ColdStandby, HotStandby, LeaderLatch, LeaderSelector, Part, Partitioner, Shift, Term,
};

use super::calls::WorkRecord;
use super::exemptions::Exemption;
use super::handles::new_handle;
use super::holders::{Access, Grant, Holder};
use super::locks::{GuardKind, MUTEX, node_paths, release, use_guards};
use super::process::Process;
use super::progress::reacquire_with_lost_guard;
use super::{locked, server_path};
use crate::SECOND;

pub(super) const LATCH: &str = "/latch";
const JOBS: [&str; 2] = ["/jobs/a", "/jobs/b"];
const PARTS: [&str; 3] = ["p", "q", "r"];

pub(super) async fn latch(process: &Process) -> Option<()> {
    let guard = process.lock_call(cached_latch(process).lead()).await?;

    use_guards(process, &[&guard], GuardKind::Lock).await;
    reacquire_with_lost_guard(process, &guard, cached_latch(process).lead()).await;

    let nodes = node_paths(process, [&guard]);
    release(process, nodes, guard.release()).await
}

/// Joins an election, leads for a while, and leaves.
pub(super) async fn candidacy(process: &Process) -> Option<()> {
    let candidacy = cached_latch(process).join();
    for _ in 0..=process.random_below(2) {
        let token = process.lock_call(candidacy.until_leader()).await?;
        let holder = Holder::new(process, exclusive_grant(server_path(LATCH), None, token));

        for _ in 0..=process.random_below(3) {
            process.work().await;
            let still_leads = candidacy.is_leader() && candidacy.epoch() == Some(token);
            if !still_leads {
                break;
            }
            holder.check_still_held("is_leader");
            if let Some(client) = candidacy.client()
                && process.profile.writes
            {
                holder.guarded_write(&client).await;
            }
        }

        // Only a candidate that has lost its leadership can be elected again.
        if candidacy.epoch() == Some(token) {
            break;
        }
    }

    if process.sometimes(process.profile.drops) {
        return None;
    }
    process.lock_call(candidacy.leave(CloseMode::Silent)).await
}

pub(super) async fn selector(process: &Process) -> Option<()> {
    let subpath = if process.run.swarm.shares_paths { MUTEX } else { "/selector" };
    let selector = new_handle!(process, LeaderSelector(subpath));
    let selector = selector.with_options(process.lock_options());

    let work = |term: Term| async move {
        let holder = register_leader(process, server_path(subpath), &term);
        lead(process, &holder, &term).await
    };
    let record = WorkRecord::default();
    process.lock_call(record.check(selector.run(|term| record.track(work(term))))).await
}

pub(super) async fn hot_standby(process: &Process) -> Option<()> {
    let subpath = if process.run.swarm.shares_paths { JOBS[0] } else { "/hot" };
    let standby = new_handle!(process, HotStandby(subpath));
    let standby = standby.with_options(process.lock_options());

    let record = WorkRecord::default();
    let running = standby.run(|shift| record.track(run_job(process, shift)));
    process.lock_call(record.check(running)).await
}

pub(super) async fn cold_standby(process: &Process) -> Option<()> {
    let standby = new_handle!(process, ColdStandby("/jobs"));
    let standby = standby.with_options(process.lock_options());

    // The operator may delete the jobs, and then no instance would ever get one.
    let recreate_jobs = async {
        loop {
            for job in JOBS {
                _ = process.client().ensure_path(&process.path(job), Parents::Persistent).await;
            }
            sleep(4 * SECOND).await; // virtual: the clock is paused
        }
    };
    let record = WorkRecord::default();
    let running = standby.run(|shift| record.track(run_job(process, shift)));
    tokio::select! {
        biased;
        ended = process.lock_call(record.check(running)) => ended,
        never = recreate_jobs => never,
    }
}

/// Joins a partitioner, uses the parts that it gets, and leaves after 1 to 8 seconds.
///
/// Promise (progress): in the end, each member has exactly the parts that are assigned to it.
///
/// Promise (sessions): a supervised member joins again in each session.
pub(super) async fn partitioner(process: &Process) -> Option<()> {
    let partitioner = new_handle!(process, Partitioner("/parts", PARTS));
    let partitioner = partitioner.unwrap().with_options(process.lock_options());
    let partitioner = partitioner.with_division(process.run.swarm.division);
    let id = format!("{}-{}", process.number, process.random_below(1_000_000));
    let mut share = process.call(partitioner.with_settling(SECOND / 5).join(&id)).await?.ok()?;

    let leaves_at = process.now() + SECOND * (1 << process.random_below(4));
    let mut parts_in_use = FuturesUnordered::new();
    let unsettled = &process.run.observed.unsettled_shares;
    loop {
        let state = share.state();
        let is_settled = state.is_settled() && state.members.contains(&id);
        let _unfinished = if is_settled { None } else { Some(unsettled.add()) };

        // A departure wakes all members, so it would hide that one of them is stuck.
        let leaves =
            if process.is_ending() { unsettled.is_empty() } else { process.now() >= leaves_at };
        if leaves {
            break;
        }

        tokio::select! {
            biased;
            Some(_) = parts_in_use.next() => {}
            received = timeout(SECOND / 2, share.recv()) => match received {
                Ok(Some(Ok(part))) => parts_in_use.push(use_part(process, part)),
                Ok(None) => {
                    assert!(!process.profile.is_supervised, "a supervised share has ended");
                    return None;
                }
                Ok(Some(Err(_))) | Err(_) => {}
            },
        }
    }
    drop(parts_in_use);

    if process.sometimes(process.profile.drops) {
        return None;
    }
    process.call(share.leave()).await?.ok()
}

/// Works on a part. Mostly keeps it until it is recalled or lost, and sometimes releases it early.
async fn use_part(process: &Process, part: Part) -> Option<()> {
    use_guards(process, &[part.guard()], GuardKind::Lock).await;
    if process.is_ending() || !process.once_in(4) {
        let record = WorkRecord::default();
        _ = record.check(part.run(record.track(std::future::pending::<()>()))).await;
    }

    let nodes = node_paths(process, [part.guard()]);
    release(process, nodes, part.release()).await
}

pub(super) fn cached_latch(process: &Process) -> LeaderLatch {
    process.cached_handle(LATCH, || {
        new_handle!(process, LeaderLatch(LATCH)).with_options(process.lock_options())
    })
}

fn exclusive_grant(lock: String, node: Option<String>, token: Zxid) -> Grant {
    Grant { lock, node, token, access: Access::Exclusive, keeps_token: false }
}

pub(super) fn register_leader<'a>(process: &'a Process, lock: String, term: &Term) -> Holder<'a> {
    let name = term.sequencer().path().rsplit('/').next().unwrap();
    let node = format!("{lock}/{name}");
    Holder::new(process, exclusive_grant(lock, Some(node), term.epoch()))
}

/// Does the work of a leader.
///
/// Promise (one holder): the work is not polled after the leadership is lost.
pub(super) async fn lead(process: &Process, holder: &Holder<'_>, term: &Term) -> ControlFlow<()> {
    for _ in 0..=process.random_below(3) {
        holder.check_still_held("the work of a leader");
        process.work().await;
        holder.check_still_held("the work of a leader");
        if process.sometimes(process.profile.writes) {
            holder.guarded_write(term.client()).await;
        }
    }

    let continues = !process.is_ending() && process.once_in(2);
    if continues { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
}

/// Does the work of a standby that has become active, and saves the time as the next checkpoint.
///
/// Promise (one holder): a former instance cannot save a checkpoint.
async fn run_job(process: &Process, shift: Shift) -> ControlFlow<()> {
    let job = process.to_server_path(shift.path());
    let holder = register_leader(process, format!("{job}/instances"), shift.term());
    check_checkpoint(process, &job, &shift, &holder);

    let flow = lead(process, &holder, shift.term()).await;

    let since = process.last_seen_zxid();
    let checkpoint = process.now().as_millis();
    let node_existed = holder.node_exists();
    let is_saved = process.guarded_call(shift.save(checkpoint.to_be_bytes())).await.is_some();
    if is_saved && process.is_current_era() {
        assert!(node_existed != Some(false), "a former instance of {job} has saved a checkpoint");
        let mut checkpoints = locked(&process.run.holders.checkpoints);
        let newest = checkpoints.entry(job).or_default();
        *newest = (checkpoint, since).max(*newest);
    }
    flow
}

/// Promise (recipe): a job continues from its newest acknowledged checkpoint, or from a later one.
fn check_checkpoint(process: &Process, job: &str, shift: &Shift, holder: &Holder<'_>) {
    let run = &process.run;
    let newest = locked(&run.holders.checkpoints).get(job).copied();
    let Some((saved, since)) = newest else { return };
    // If this instance has lost its node already, its successor may have saved that checkpoint.
    if holder.node_exists() != Some(true) {
        return;
    }

    let found = shift.checkpoint().and_then(|data| data.try_into().ok()).map(u128::from_be_bytes);
    assert!(
        found >= Some(saved)
            || run.is_exempt(Exemption::State, &format!("{job}/checkpoint"), since..),
        "{job} has lost a checkpoint"
    );
}
