//! Subscriptions of settings on servers that lag.

use std::time::Duration;

use futures::StreamExt;
use znode::Client;
use znode_recipes::Configuration;
use znode_testing::Fault;

use crate::simulation;

fn settings(client: &Client) -> Configuration<String> {
    Configuration::new(client, "/settings").with_history(4)
}

/// The next subscription uses a server that has fewer transactions than the previous one.
#[test]
fn new_subscription_never_returns_older_settings() {
    for behind in 1..=3 {
        simulation(behind).run(move |world| async move {
            let clients = [world.connect().await.unwrap(), world.connect().await.unwrap()];
            let publisher = world.connect().await.unwrap();
            let configuration = settings(&publisher);
            let mut version = configuration.publish(None, &"first".to_owned()).await.unwrap();
            for other in (1..=3).filter(|other| *other != behind) {
                let lag = Duration::from_millis(200);
                world.apply(Fault::SlowServers(behind, other, lag)).await;
            }
            for round in 0..6 {
                let text = format!("round {round}");
                version = configuration.publish(Some(version), &text).await.unwrap();
                // No client, and not even the publisher itself, may get an older version than
                // another client has seen.
                for client in [&publisher, &clients[round % 2], &clients[(round + 1) % 2]] {
                    let received =
                        settings(client).subscribe("host").next().await.unwrap().unwrap();
                    assert_eq!(received.version, version, "server {behind} is behind");
                }
            }
        });
    }
}
