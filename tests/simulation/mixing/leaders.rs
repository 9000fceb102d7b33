//! How programs use elections, standbys and partitioners. Each function for a recipe uses it once,
//! and returns `None` if a call has failed or was cancelled.

use std::ops::ControlFlow;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::time::{sleep, timeout};
use znode::Parents;
use znode_recipes::{
    CloseMode, ColdStandby, HotStandby, LeaderLatch, LeaderSelector, Part, Partitioner, Shift, Term,
};

use super::ROOT;
use super::exemptions::Excuse;
use super::handles::make;
use super::holders::{Access, Grant, Hold};
use super::locks::{Kind, MUTEX, nodes, release, use_guards};
use super::process::Program;
use super::progress::outlast;
use crate::SECOND;

const LATCH: &str = "/latch";
const JOBS: [&str; 2] = ["/jobs/a", "/jobs/b"];

pub(super) async fn latch(program: &Program) -> Option<()> {
    let guard = program.lock_call(kept_latch(program).lead()).await?;
    use_guards(program, &[&guard], Kind::Lock).await;
    outlast(program, &guard, kept_latch(program).lead()).await;
    release(program, nodes(program, [&guard]), guard.release()).await
}

pub(super) async fn candidacy(program: &Program) -> Option<()> {
    let candidacy = kept_latch(program).join();
    for _ in 0..=program.below(2) {
        let token = program.lock_call(candidacy.until_leader()).await?;
        let grant = exclusive(format!("{ROOT}{LATCH}"), None, token);
        let leads = || candidacy.is_leader() && candidacy.epoch() == Some(token);
        let hold = Hold::new(program, grant);
        for _ in 0..=program.below(3) {
            program.work_a_step().await;
            if !leads() {
                break;
            }
            hold.claims("is_leader");
            if let Some(client) = candidacy.client().filter(|_| program.habits.writes) {
                hold.write(&client).await;
            }
        }
        if candidacy.epoch() == Some(token) {
            break;
        }
    }
    if program.sometimes(program.habits.drops) {
        return None;
    }
    program.lock_call(candidacy.leave(CloseMode::Silent)).await
}

pub(super) async fn selector(program: &Program) -> Option<()> {
    let below = if program.run.swarm.shares_paths { MUTEX } else { "/selector" };
    let selector = make!(program, LeaderSelector(below));
    let selector = selector.with_options(program.lock_options());
    let work = |term: Term| async move {
        let hold = hold(program, format!("{ROOT}{below}"), &term);
        lead(program, &hold, &term).await
    };
    program.lock_call(selector.run(work)).await
}

pub(super) async fn hot_standby(program: &Program) -> Option<()> {
    let path = program.path(if program.run.swarm.shares_paths { JOBS[0] } else { "/hot" });
    let standby = match program.habits.is_supervised {
        true => HotStandby::supervised(&program.supervisor, path),
        false => HotStandby::new(&program.client(), path),
    };
    let standby = standby.with_options(program.lock_options());
    program.lock_call(standby.run(|shift| run_job(program, shift))).await
}

pub(super) async fn cold_standby(program: &Program) -> Option<()> {
    let create_jobs = async || {
        for job in JOBS {
            _ = program.client().ensure_path(&program.path(job), Parents::Persistent).await;
        }
    };
    let standby = make!(program, ColdStandby("/jobs"));
    let standby = standby.with_options(program.lock_options());
    // The operator may delete the jobs, and then no instance would ever get one.
    let keep_jobs = async {
        loop {
            create_jobs().await;
            sleep(4 * SECOND).await; // virtual: the clock is paused
        }
    };
    tokio::select! {
        biased;
        ended = program.lock_call(standby.run(|shift| run_job(program, shift))) => ended,
        never = keep_jobs => never,
    }
}

pub(super) async fn partitioner(program: &Program) -> Option<()> {
    let (path, parts) = (program.path("/parts"), ["p", "q", "r"]);
    let partitioner = match program.habits.is_supervised {
        true => Partitioner::supervised(&program.supervisor, path, parts),
        false => Partitioner::new(&program.client(), path, parts),
    };
    let partitioner = partitioner.unwrap().with_options(program.lock_options());
    let id = format!("{}-{}", program.number, program.below(1_000_000));
    let mut share = program.call(partitioner.with_settling(SECOND / 5).join(&id)).await?.ok()?;
    let leaves_at = program.run.world.elapsed() + SECOND * (1 << program.below(4));
    let mut parts = FuturesUnordered::new();
    loop {
        // In the end, each member stays until it has exactly the parts that are assigned to it.
        let state = share.state();
        match program.is_ending() {
            true if state.is_settled() && state.members.contains(&id) => break,
            false if program.run.world.elapsed() >= leaves_at => break,
            _ => {}
        }
        tokio::select! {
            biased;
            Some(_) = parts.next() => {}
            part = timeout(SECOND / 2, share.recv()) => {
                if let Ok(part) = part {
                    parts.extend(part?.ok().map(|part| use_part(program, part)));
                }
            }
        }
    }
    drop(parts);
    if program.sometimes(program.habits.drops) {
        return None;
    }
    program.call(share.leave()).await?.ok()
}

async fn use_part(program: &Program, part: Part) -> Option<()> {
    use_guards(program, &[part.guard()], Kind::Lock).await;
    if program.is_ending() || program.below(4) > 0 {
        _ = part.run(std::future::pending::<()>()).await;
    }
    release(program, nodes(program, [part.guard()]), part.release()).await
}

fn kept_latch(program: &Program) -> LeaderLatch {
    program.kept(LATCH, || make!(program, LeaderLatch(LATCH)).with_options(program.lock_options()))
}

fn exclusive(lock: String, node: Option<String>, token: znode::Zxid) -> Grant {
    Grant { lock, node, token, access: Access::Exclusive, keeps_token: false }
}

fn hold<'a>(program: &'a Program, lock: String, term: &Term) -> Hold<'a> {
    let name = term.sequencer().path().rsplit('/').next().unwrap();
    let node = format!("{lock}/{name}");
    Hold::new(program, exclusive(lock, Some(node), term.epoch()))
}

/// The work of a leader. It must not be polled after the leadership is lost.
async fn lead(program: &Program, hold: &Hold<'_>, term: &Term) -> ControlFlow<()> {
    for _ in 0..=program.below(3) {
        hold.claims("the work of a leader");
        program.work_a_step().await;
        hold.claims("the work of a leader");
        if program.sometimes(program.habits.writes) {
            hold.write(term.client()).await;
        }
    }
    let continues = !program.is_ending() && program.below(2) == 0;
    if continues { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
}

/// Checks that a job continues from the newest checkpoint, and saves the time as the next one.
async fn run_job(program: &Program, shift: Shift) -> ControlFlow<()> {
    let (job, run) = (program.absolute(shift.path()), &program.run);
    let hold = hold(program, format!("{job}/instances"), shift.term());
    let saved = run.holders.checkpoints.lock().unwrap().get(&job).copied();
    if let Some((saved, since)) = saved.filter(|_| hold.exists() == Some(true)) {
        let found = shift.checkpoint().and_then(|data| data.try_into().ok());
        assert!(
            found.map(u128::from_be_bytes) >= Some(saved)
                || run.excuses(Excuse::State, &format!("{job}/checkpoint"), since..),
            "{job} has lost a checkpoint"
        );
    }
    let flow = lead(program, &hold, shift.term()).await;
    let seen = program.seen();
    let (time, existed) = (run.world.elapsed().as_millis(), hold.exists());
    if program.guarded_call(shift.save(time.to_be_bytes())).await.is_some() && program.is_current()
    {
        assert!(existed != Some(false), "a former instance of {job} has saved a checkpoint");
        let mut checkpoints = run.holders.checkpoints.lock().unwrap();
        let newest = checkpoints.entry(job).or_default();
        *newest = (time, seen).max(*newest);
    }
    flow
}
