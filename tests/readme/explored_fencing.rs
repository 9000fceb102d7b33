//! Exploration finds a write to a database that is not fenced.

use std::sync::Arc;

use znode::{Client, Zxid};
use znode_recipes::{LockError, Mutex};
use znode_testing::World;

/// The test's fake of a database with one row. It keeps the token of each accepted write.
#[derive(Clone)]
struct Database {
    world: World,
    tokens: Arc<std::sync::Mutex<Vec<Zxid>>>,
    compares_tokens: bool,
}

impl Database {
    async fn store(&self, client: &Client, token: Zxid) {
        let (tokens, compares_tokens) = (Arc::clone(&self.tokens), self.compares_tokens);
        let arrive = move || {
            let mut tokens = tokens.lock().unwrap();
            // UPDATE report SET text = $1, token = $2 WHERE token <= $2
            if !compares_tokens || tokens.last() <= Some(&token) {
                tokens.push(token);
            }
        };
        self.world.external_write(client, "store the report", arrive).await;
    }
}

async fn report(servers: String, database: Database) -> Result<(), LockError> {
    let client = Client::connect(&servers).await?;
    let guard = Mutex::new(&client, "/locks/report").lock().await?;
    guard.run(database.store(&client, guard.token())).await?;
    guard.release().await
}

fn explore_two_reporters(compares_tokens: bool) {
    znode_testing::explore(async |world| {
        let database = Database { world: world.clone(), tokens: Arc::default(), compares_tokens };
        let rivals = [1, 2].map(|_| world.program(|servers| report(servers, database.clone())));
        for rival in rivals {
            assert!(matches!(rival.await, Some(Ok(()))) || world.has_fault());
        }
        world.after_faults().await;
        assert!(database.tokens.lock().unwrap().is_sorted(), "a former holder has written last");
        Ok(())
    });
}

#[test]
#[should_panic = "a former holder has written last"]
fn lock_alone_does_not_protect_the_report() {
    explore_two_reporters(false);
}

#[test]
fn database_that_compares_tokens_protects_the_report() {
    explore_two_reporters(true);
}
