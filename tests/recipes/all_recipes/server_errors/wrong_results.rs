//! A faulty server executes transactions, but replies with wrong results.

use std::time::Duration;

use tokio::time::{sleep, timeout};
use znode_tests::catalogue::USES;
use znode_tests::support::{GUARD, WrongResults};

use crate::race::Race;

/// Checks that each use of a recipe ends without a panic, and leaves no ephemeral node.
///
/// `hot_standby` is left out. Its work asks for another term until its write succeeds, so it cannot
/// end while all results are wrong.
async fn check(wrong_results: WrongResults) {
    let mut leftovers = Vec::new();
    for recipe in USES.iter().filter(|recipe| recipe.name != "hot_standby") {
        let race = Race::start().await;
        // A loop of requests would otherwise keep the paused clock from advancing.
        race.server.delay_replies(Duration::from_millis(10));
        race.wire.alter_results(wrong_results.clone());
        let has_ended = timeout(GUARD, recipe.run(&race.client, "/recipe")).await.is_ok();
        assert!(has_ended, "{recipe} hangs");

        sleep(GUARD).await; // virtual: the clock is paused
        let nodes = race.client.get_ephemerals("/").await.unwrap();
        leftovers.extend(nodes.iter().map(|node| format!("{recipe} leaves {node}")));
    }
    assert!(leftovers.is_empty(), "{leftovers:#?}");
}

#[tokio::test(start_paused = true)]
async fn calls_end_and_leave_no_node_if_results_have_the_wrong_type() {
    check(WrongResults::AllChecks).await;
}

#[tokio::test(start_paused = true)]
async fn calls_end_and_leave_no_node_if_a_result_is_missing() {
    check(WrongResults::LastMissing).await;
}
