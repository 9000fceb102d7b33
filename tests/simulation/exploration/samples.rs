//! A sample contains each kind of single fault, and the result names the kinds that it lacks.

use tokio::time::sleep;
use znode::CreateMode::Persistent;
use znode::{Client, Error};
use znode_testing::{Explored, Simulation, World};

use super::SECOND;

/// Makes many requests, and one write to another system. Then it idles.
async fn work(servers: String, world: World) -> Result<(), Error> {
    let client = Client::connect(&servers).await?;
    for number in 0..10 {
        let path = format!("/{number}");
        client.retry_idempotent(|| client.create(&path, "", Persistent)).await?;
    }
    world.external_write(&client, "store", || ()).await;
    sleep(4 * SECOND).await; // virtual: the clock is paused
    Ok(())
}

fn explore(simulation: &Simulation) -> Explored {
    simulation.explore(async |world| {
        world.program(|at| work(at, world.clone())).await;
        Ok(())
    })
}

/// Returns the lines of the result that follow its counts.
fn left_out(simulation: &Simulation) -> Vec<String> {
    explore(simulation).to_string().lines().skip(1).map(str::to_owned).collect()
}

/// The program calls for twelve kinds: nine at requests, and three at its write.
#[test]
fn each_fault_of_a_rare_write_is_in_the_sample() {
    for seed in 1..=3 {
        let explored = explore(&Simulation::new(seed).run_limit(12));
        let at_write = explored.faults.iter().filter(|fault| fault.contains("the write `store`"));
        assert_eq!((at_write.count(), explored.runs), (3, 12), "{explored:?}");
        assert!(explored.warnings.is_empty(), "{explored}");
    }
}

#[test]
fn result_names_the_stages_that_a_run_limit_leaves_out() {
    let limited = Simulation::new(1).run_limit(12);
    let expected = [
        "not tried: pairs of faults; `pair_limit` adds them",
        "not tried: expiry-at-ping, late-reply, lost-ping; `extra_limit` adds them",
    ];
    assert_eq!(left_out(&limited), expected);
    assert_eq!(left_out(&limited.pair_limit(1).extra_limit(3)), [""; 0]);
}

#[test]
fn result_names_the_setting_that_limits_a_single_fault() {
    let shared = left_out(&Simulation::new(1).run_limit(0));
    assert!(shared[0].starts_with("not tried: crash, crash-at-write, expiry, "), "{shared:?}");
    assert!(shared[0].contains("late-write") && shared[0].ends_with("`run_limit` adds them"));

    let refused = left_out(&Simulation::new(1).run_limit(9).delay_limit(0));
    let delays = "interleaved-write, late-reply, late-request, late-write";
    assert_eq!(refused[0], format!("not tried: {delays}; `delay_limit` adds them"));
}
