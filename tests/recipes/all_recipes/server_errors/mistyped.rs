//! A faulty server executes transactions, but replies with results of the wrong type.

use std::time::Duration;

use tokio::time::timeout;
use znode_tests::catalogue::USES;
use znode_tests::support::GUARD;

use crate::race::Race;

#[tokio::test(start_paused = true)]
async fn recipes_other_than_hot_standby_neither_panic_nor_hang() {
    // The work of this use asks for another term until its write succeeds.
    for recipe in USES.iter().filter(|recipe| recipe.name != "hot_standby") {
        let race = Race::start().await;
        // A loop of requests would otherwise keep the paused clock from advancing.
        race.server.delay_replies(Duration::from_millis(10));
        race.wire.mistype_results();
        let ended = timeout(GUARD, recipe.begin(&race.client, "/recipe")).await;
        assert!(ended.is_ok(), "{recipe} hangs");
    }
}
