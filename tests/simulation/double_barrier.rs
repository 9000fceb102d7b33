//! The rounds of a double barrier go on, although its members have no timeout.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use znode::Client;
use znode_recipes::DoubleBarrier;
use znode_testing::{ClusterSpec, Fault, RunningProgram, Simulation, World};

use crate::{SECOND, seed_count};

const PATH: &str = "/steps";
const COUNT: u32 = 3;
/// Close to the session timeout, so that a restarted member often meets its predecessor's node.
const STEP_MAX: Duration = Duration::from_secs(8);
const FAULTS: usize = 6;

/// A process that runs the loop of the barrier's documentation.
struct Member {
    program: RunningProgram<()>,
    /// The number of its client in faults.
    client: usize,
    rounds: watch::Receiver<u32>,
}

impl Member {
    fn start(world: &World, client: usize) -> Self {
        let (counter, rounds) = watch::channel(0);
        let steps = world.clone();
        let program = world.program(|servers| async move {
            let client = Client::connect(&servers).await.unwrap();
            let barrier = DoubleBarrier::new(&client, PATH, COUNT).unwrap();
            loop {
                let inside = barrier.enter().await.unwrap();
                steps.random_pause(STEP_MAX).await;
                inside.leave().await.unwrap();
                counter.send_modify(|rounds| *rounds += 1);
            }
        });
        Self { program, client, rounds }
    }
}

/// Waits until each member has completed two more rounds. The next fault must wait for that,
/// because it could dissolve a deadlock.
async fn expect_progress(members: &mut [Member]) {
    let goals: Vec<u32> = members.iter().map(|member| *member.rounds.borrow() + 2).collect();
    for (member, goal) in members.iter_mut().zip(goals) {
        let reached =
            timeout(20 * STEP_MAX, member.rounds.wait_for(|rounds| *rounds >= goal)).await;
        reached.expect("the barrier stands still").unwrap();
    }
}

async fn disturb_members(world: World, surplus: usize) {
    let size = COUNT as usize + surplus;
    let mut members: Vec<_> = (0..size).map(|client| Member::start(&world, client)).collect();
    expect_progress(&mut members).await;

    let mut next_client = size;
    for _ in 0..FAULTS {
        let victim = &mut members[world.random_below(size)];
        if world.random_below(3) == 0 {
            // A round has just ended, so the pause often begins within `leave` or `enter`.
            world.apply(Fault::PauseClient(victim.client)).await;
            world.random_pause(2 * SECOND).await;
            world.apply(Fault::ResumeClient(victim.client)).await;
        } else {
            world.random_pause(STEP_MAX).await;
            victim.program.kill();
            world.random_pause(STEP_MAX).await;
            *victim = Member::start(&world, next_client);
            next_client += 1;
        }
        expect_progress(&mut members).await;
    }
}

fn simulation(seed: u64) -> Simulation {
    let standalone = Simulation::new(seed).cluster(ClusterSpec::new(1));
    standalone.like_apache().without_sockets().time_limit(3_600 * SECOND)
}

#[test]
fn rounds_go_on_while_members_crash_restart_pause_and_outnumber_the_count() {
    // The barrier stands still in a third of all seeds if each leaving member deletes `ready`.
    // These include 8 and 9.
    Simulation::seeds(8..8 + seed_count(), |selected| {
        for surplus in [0, 1] {
            simulation(selected.seed()).run(|world| disturb_members(world, surplus));
        }
    });
}

#[test]
fn rounds_go_on_if_the_path_is_deleted_while_all_members_are_inside() {
    simulation(1).run(async |world| {
        let client = world.connect().await.unwrap();
        let first = DoubleBarrier::new(&client, PATH, 2).unwrap();
        let second = DoubleBarrier::new(&client, PATH, 2).unwrap();
        let (fast, slow) = tokio::try_join!(first.enter(), second.enter()).unwrap();
        client.delete_all(PATH).await.unwrap();

        fast.leave().await.unwrap();
        let waiting = world.spawn(async move { first.enter().await });
        sleep(SECOND).await; // virtual: the clock is paused
        slow.leave_within(SECOND).await.expect("it does not wait for the next round's member");
        let _inside = (second.enter().await.unwrap(), waiting.await.unwrap().unwrap());
    });
}
