//! How programs use barriers and countdown latches. Checks that no client passes too early, and
//! that each one passes in the end.

use std::collections::BTreeSet;

use tokio::time::sleep;
use znode::Zxid;
use znode_recipes::{Barrier, CountdownLatch, DoubleBarrier};
use znode_testing::NodeView;

use super::calls::Effect;
use super::exemptions::Excuse;
use super::existing_nodes::nested;
use super::handles::make;
use super::history::{History, counts};
use super::process::Program;
use super::views::data;
use super::{POLL, Run, locked, rooted};

const GATE: &str = "/gate";
const COUNTDOWN: &str = "/countdown";
const STEPS: &str = "/steps";

#[derive(Debug, Default)]
pub(super) struct Notes {
    /// How many calls may have closed the gate.
    closings: usize,
    /// The latch of each call of `count_down`, and its result.
    count_downs: Vec<(String, Result<u32, Effect>)>,
    /// The nodes of the members that have entered the double barrier.
    entered: BTreeSet<String>,
}

pub(super) async fn barrier(program: &Program) -> Option<()> {
    let gate =
        || (program.kept(GATE, || make!(program, Barrier(GATE))), program.client().last_zxid());
    // Whether the gate was in a state at some time during a call.
    let check = |since: Zxid, is_closed: bool, call: &str| {
        let Some(history) = program.history() else { return };
        let has_been = history.since(&rooted(GATE), since).any(|it| it.is_some() == is_closed);
        assert!(has_been, "{call} has returned a state that the barrier never had during the call");
    };
    let keep = async {
        let (barrier, since) = gate();
        locked(&program.run.notes.barriers).closings += 1;
        if program.recipe_call(barrier.close()).await.is_ok() {
            check(since, true, "close");
        }
        program.work_a_step().await;
        loop {
            let (barrier, since) = gate();
            if program.recipe_call(barrier.open()).await.is_ok() {
                return check(since, false, "open");
            }
            sleep(POLL).await; // virtual: the clock is paused
        }
    };
    let wait = async {
        program.idle().await;
        let (barrier, since) = gate();
        let is_open = match program.patience() {
            None => program.recipe_call(barrier.wait()).await.map(|()| true),
            Some(limit) => program.recipe_call(barrier.wait_timeout(limit)).await,
        };
        program.count_use();
        if is_open.ok()? {
            check(since, false, "wait");
        }
        Some(())
    };
    tokio::join!(biased; keep, wait).1
}

pub(super) async fn countdown(program: &Program) -> Option<()> {
    let below = format!("{COUNTDOWN}-{}", program.now().as_secs() / 3);
    let new = || make!(program, CountdownLatch(&below, count(&program.run))).unwrap();
    let kept = || program.kept(&below, new);
    let count_down = async {
        loop {
            let calls = &program.run.notes.barriers;
            let index = locked(calls).count_downs.len();
            locked(calls).count_downs.push((rooted(&below), Err(Effect::Unknown)));
            let left = nested(program, &below, program.recipe_call(kept().count_down())).await;
            locked(calls).count_downs[index].1 = left;
            program.idle().await;
        }
    };
    let (latch, since) = (kept(), program.client().last_zxid());
    let wait = async {
        match program.patience() {
            None => latch.wait().await.map(|()| true),
            Some(limit) => latch.wait_timeout(limit).await,
        }
    };
    let is_open = tokio::select! {
        biased;
        is_open = program.recipe_call(wait) => is_open.ok()?,
        never = count_down => never,
    };
    program.count_use();
    let was_zero = program.history()?.since(&rooted(&below), since).any(|it| left(it) == Some(0));
    assert!(was_zero || !is_open, "a client has passed a latch whose count was not zero");
    Some(())
}

pub(super) async fn double(program: &Program) -> Option<()> {
    let count = program.run.swarm.permits.clamp(2, 3);
    let barrier = program.kept(STEPS, || make!(program, DoubleBarrier(STEPS, count)).unwrap());
    let (path, since, count) = (rooted(STEPS), program.client().last_zxid(), count as usize);
    let enter = async {
        match program.patience() {
            None => barrier.enter().await.map(Some),
            Some(limit) => barrier.enter_timeout(limit).await,
        }
    };
    // In the end, a member gives up if too few others are left.
    let too_few = async {
        program.until_ending().await;
        let present = || Some(program.committed()?.children(&path));
        while present().is_none_or(|all| all.iter().filter(|it| is_member(&it.0)).count() >= count)
        {
            sleep(POLL).await; // virtual: the clock is paused
        }
    };
    let inside = tokio::select! {
        biased;
        inside = program.recipe_call(enter) => inside.ok()??,
        () = too_few => return None,
    };
    program.count_use();
    if let Some(history) = program.history() {
        let mut members = history.children(&path);
        members.retain(|life| is_member(&life.node.path));
        let has_met = counts(&members, since, Zxid(i64::MAX)).any(|present| present >= count);
        assert!(has_met, "a member has entered before enough members were present");
    }
    locked(&program.run.notes.barriers).entered.insert(program.absolute(inside.path()));
    program.work_a_step().await;
    if program.sometimes(program.habits.drops) {
        return None;
    }
    let (entered, seen) =
        (locked(&program.run.notes.barriers).entered.clone(), program.client().last_zxid());
    let has_left = match program.patience() {
        None => program.recipe_call(inside.leave()).await.map(|()| true),
        Some(limit) => program.recipe_call(inside.leave_timeout(limit)).await,
    };
    // The last write of `ready` that the client had seen has let the older members enter.
    let history = program.history()?;
    let opened = history
        .writes(&format!("{path}/ready"))
        .iter()
        .rfind(|it| it.zxid <= seen && it.node.is_some())?;
    let is_left_behind = history.children(&path).iter().any(|life| {
        life.deleted.is_none() && life.created() < opened.zxid && entered.contains(&life.node.path)
    });
    let is_excused = || program.run.excuses(Excuse::State, &format!("{path}/*"), since..);
    assert!(has_left != Ok(true) || !is_left_behind || is_excused(), "a member has left too early");
    Some(())
}

pub(super) fn audit(run: &Run, history: &History) {
    let notes = locked(&run.notes.barriers);
    let closings = history.since(&rooted(GATE), history.restored).skip(1).flatten().count();
    assert!(closings <= notes.closings, "a barrier was closed more often than programs asked for");
    let latches: BTreeSet<_> = notes.count_downs.iter().map(|(path, _)| path).collect();
    for path in latches {
        let results = notes.count_downs.iter().filter(|call| call.0 == *path).map(|call| call.1);
        let results: Vec<_> = results.filter(|result| *result != Err(Effect::Refused)).collect();
        let states: Vec<_> = history.since(path, history.restored).map(left).collect();
        let mut counted = Vec::new();
        for pair in states.windows(2) {
            let before = pair[0].unwrap_or(count(run));
            let Some(after) = pair[1].filter(|after| *after != before) else { continue };
            assert!(after + 1 == before, "a latch has not counted down by one");
            counted.push(after);
        }
        let is_excused =
            || run.excuses(Excuse::Witness, &format!("{path}/*-witness"), history.restored..);
        assert!(counted.len() <= results.len() || is_excused(), "a latch has counted a call twice");
        for left in results.into_iter().flatten().filter(|it| *it > 0) {
            let step = counted.iter().position(|it| *it == left);
            counted.swap_remove(step.expect("a latch has not counted a call"));
        }
    }
}

/// Returns the initial count of all latches.
fn count(run: &Run) -> u32 {
    2 * run.swarm.permits
}

/// Returns the count in the node of a latch, which has the format of Curator's `SharedCount`.
fn left(node: Option<&NodeView>) -> Option<u32> {
    data(node?).try_into().ok().map(u32::from_be_bytes)
}

fn is_member(path: &str) -> bool {
    !path.ends_with("/ready")
}
