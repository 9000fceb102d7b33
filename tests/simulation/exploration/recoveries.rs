//! A second fault hits the code that recovers from the first.

use znode::CreateMode::Persistent;
use znode::{Client, Error, Version};
use znode_testing::{Simulation, World};

use super::{Checked, finds, set_up};

/// Marks a node while it writes. After an error, it tries only once to remove the mark.
async fn migrate(servers: String, is_fixed: bool) -> Result<(), Error> {
    let client = Client::connect(&servers).await?;
    let mark = |text: &'static str| client.set_data("/mark", text, Version::ANY);
    client.retry_idempotent(|| mark("busy")).await?;
    if client.create("/result", "", Persistent).await.is_ok() || is_fixed {
        client.retry_idempotent(|| mark("")).await?;
    } else {
        client.retry_idempotent(|| client.sync("/")).await?;
        let _ = mark("").await;
    }
    Ok(())
}

async fn mark_is_removed(world: World, is_fixed: bool) -> Checked {
    let client = set_up(&world, &["/mark"]).await?;
    if let Some(Ok(())) = world.program(|at| migrate(at, is_fixed)).await {
        assert!(client.get_data("/mark").await?.0.is_empty(), "the mark stays");
    }
    Ok(())
}

#[test]
fn cleanup_that_is_tried_once_is_found() {
    let faults = "the first fault: `create /result` of client 1 was lost with the connection, \
        before a server got it\nthe second fault: `set_data /mark` of client 1 was lost";
    finds("ZNODE_EXPLORATION_RUN=lost-request.1.3+lost-request.1.6", faults, mark_is_removed);
}

#[test]
fn test_can_refuse_second_faults() {
    let explored = Simulation::new(1).pair_limit(0).explore(|world| mark_is_removed(world, false));
    assert!(explored.pairs.is_empty() && explored.possible_pairs > 0, "{explored}");
}

#[test]
fn restarted_program_gets_a_second_fault_only_on_request() {
    let test = async |world: World| {
        set_up(&world, &["/mark"]).await?;
        let start = || world.program(|at| migrate(at, true));
        if !matches!(start().await, Some(Ok(()))) {
            assert!(matches!(start().await, Some(Ok(()))), "the restart has failed");
        }
        Ok(())
    };
    assert!(!Simulation::new(1).explore(test).pairs.is_empty());
    let failure = Simulation::new(1).second_fault_in_any_program().try_explore(test).unwrap_err();
    let report = failure.to_string();
    let second = "the second fault: the program crashed just before `create /result` of client 2";
    assert!(report.contains("the restart has failed") && report.contains(second), "{report}");
}
