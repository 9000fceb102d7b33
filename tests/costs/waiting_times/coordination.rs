//! The time from a step, such as the end of a term, until elections and barriers have followed it.

use std::ops::ControlFlow;

use futures::FutureExt;
use tokio::time::sleep;
use znode::{Client, Parents, Supervisor};
use znode_recipes::{
    Barrier, ColdStandby, CountdownLatch, DoubleBarrier, HotStandby, LeaderLatch, LeaderSelector,
    PeriodicJob, TwoPhaseCommit, Vote,
};
use znode_tests::support::spawn;

use super::service::{Board, PROCESSES, TASKS, Worker};
use super::{Arrivals, STEP, Scenario};
use crate::{MILLISECOND, MINUTE, PATH};

const ALL: usize = PROCESSES * TASKS;

/// Returns steps that end this number of waits, each within `limit` round trips.
fn steps(name: &'static str, waits: usize, limit: u32) -> Scenario {
    Scenario { name, arrivals: Arrivals::Steps(waits), median: limit, tail: limit }
}

fn begin_step<H>(_: &H, board: &Board) {
    board.begin_step();
}

/// Leads until the next step.
async fn lead(worker: Worker) -> ControlFlow<()> {
    worker.end_step();
    worker.next_step().await;
    ControlFlow::Continue(())
}

#[test]
fn latch_has_its_next_leader_promptly() {
    let open = |supervisor: &Supervisor| LeaderLatch::supervised(supervisor, PATH);
    let work = |latch: LeaderLatch, worker: Worker| async move {
        loop {
            let _guard = latch.lead().await.unwrap();
            worker.end_step();
            worker.next_step().await;
        }
    };
    steps("LeaderLatch", 1, 5).check(open, work, begin_step);
}

#[test]
fn selector_has_its_next_leader_promptly() {
    let open = |supervisor: &Supervisor| LeaderSelector::supervised(supervisor, PATH);
    let work = |selector: LeaderSelector, worker: Worker| async move {
        selector.run(move |_| lead(worker.clone())).await.unwrap();
    };
    steps("LeaderSelector", 1, 5).check(open, work, begin_step);
}

#[test]
fn hot_standby_takes_over_promptly() {
    let open = |supervisor: &Supervisor| HotStandby::supervised(supervisor, PATH);
    let work = |standby: HotStandby, worker: Worker| async move {
        standby.run(move |_| lead(worker.clone())).await.unwrap();
    };
    steps("HotStandby", 1, 6).check(open, work, begin_step);
}

#[test]
fn cold_standby_takes_over_promptly() {
    let open =
        |supervisor: &Supervisor| (supervisor.client(), ColdStandby::supervised(supervisor, PATH));
    let work = |(client, standby): (Client, ColdStandby), worker: Worker| async move {
        client.ensure_path(&format!("{PATH}/job"), Parents::Persistent).await.unwrap();
        standby.run(move |_| lead(worker.clone())).await.unwrap();
    };
    steps("ColdStandby", 1, 12).check(open, work, begin_step);
}

/// The periods are so short that one is always due.
#[test]
fn periodic_job_begins_its_next_missed_period_promptly() {
    let schedule = |time| time + MILLISECOND;
    let open =
        |supervisor: &Supervisor| PeriodicJob::supervised(supervisor, PATH, schedule, MINUTE);
    let work = |job: PeriodicJob, worker: Worker| async move {
        let attempt = move |_, _| lead(worker.clone()).map(|_| Ok::<_, String>(()));
        job.run(attempt).await.unwrap();
    };
    steps("PeriodicJob", 1, 10).check(open, work, begin_step);
}

#[test]
fn open_barrier_lets_all_tasks_pass_promptly() {
    let open = |supervisor: &Supervisor| Barrier::supervised(supervisor, PATH);
    let work = |barrier: Barrier, worker: Worker| async move {
        loop {
            barrier.close().await.unwrap();
            barrier.wait().await.unwrap();
            worker.end_step();
            // All tasks pass before the first one closes the barrier again.
            sleep(STEP / 2).await;
        }
    };
    steps("Barrier", ALL, 7).check(open, work, |barrier, board| {
        board.begin_step();
        let barrier = barrier.clone();
        spawn(async move { barrier.open().await.unwrap() });
    });
}

#[test]
fn countdown_latch_lets_all_tasks_pass_promptly() {
    let open = |supervisor: &Supervisor| CountdownLatch::supervised(supervisor, PATH, 1).unwrap();
    let work = |latch: CountdownLatch, worker: Worker| async move {
        loop {
            latch.wait().await.unwrap();
            worker.end_step();
            // The latch is reset in the meantime.
            sleep(STEP / 2).await;
        }
    };
    steps("CountdownLatch", ALL, 8).check(open, work, |latch, board| {
        board.begin_step();
        let latch = latch.clone();
        spawn(async move {
            latch.count_down().await.unwrap();
            sleep(STEP / 4).await;
            latch.reset().await.unwrap();
        });
    });
}

#[test]
fn members_of_a_double_barrier_enter_and_leave_promptly() {
    let members = u32::try_from(ALL).unwrap();
    let open =
        |supervisor: &Supervisor| DoubleBarrier::supervised(supervisor, PATH, members).unwrap();
    let work = |barrier: DoubleBarrier, worker: Worker| async move {
        loop {
            worker.next_step().await;
            barrier.enter().await.unwrap().leave().await.unwrap();
            worker.end_step();
        }
    };
    steps("DoubleBarrier", ALL, 20).check(open, work, begin_step);
}

/// A participant is a process, so only one of its tasks reads the ballots.
#[test]
fn participants_of_a_transaction_learn_its_decision_promptly() {
    let open = |supervisor: &Supervisor| TwoPhaseCommit::supervised(supervisor, PATH);
    let work = |commit: TwoPhaseCommit, worker: Worker| async move {
        if worker.task > 0 {
            return;
        }
        let mut ballots = commit.ballots(worker.process.to_string());
        while let Some(ballot) = ballots.recv().await {
            let voted = ballot.unwrap().vote(Vote::Yes).await.unwrap();
            let decision = voted.decision().await.unwrap();
            worker.end_step();
            decision.applied().await.unwrap();
        }
    };
    steps("TwoPhaseCommit", PROCESSES, 20).check(open, work, |commit, board| {
        board.begin_step();
        let commit = commit.clone();
        let id = board.world.elapsed().as_millis().to_string();
        spawn(async move {
            let participants = (0..PROCESSES).map(|process| process.to_string());
            let proposal = commit.propose(&id, participants, "change").await.unwrap();
            assert!(proposal.outcome().await.unwrap().is_committed());
        });
    });
}
