//! Exploration of two deposits, with and without the fence.

#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test and names its line")]

use std::sync::{Arc, Mutex};
use std::time::Duration;

use rusqlite::Connection;
use znode::{ConnectOptions, Supervisor};
use znode_testing::World;

use crate::account::{Database, Error, deposit};
use crate::sqlite::{open, query};

struct TestDatabase {
    world: World,
    zk: Supervisor,
    sqlite: Arc<Mutex<Connection>>,
    is_fenced: bool,
}

impl Database for TestDatabase {
    async fn update(&self, sql: &str, values: Vec<i64>) -> Result<Option<i64>, Error> {
        let text = if self.is_fenced { sql.into() } else { sql.replace("AND token = ?2", "") };
        let sqlite = Arc::clone(&self.sqlite);
        let arrive = move || query(&sqlite.lock().unwrap(), &text, &values);
        self.world.external_write(&self.zk.client(), sql, arrive).await
    }
}

fn explore_two_deposits(is_fenced: bool) {
    znode_testing::explore(async |world| {
        let sqlite = Arc::new(Mutex::new(open()?));
        let sums = [10, 50];
        let contenders = sums.map(|sum| {
            let for_program = world.clone();
            let sqlite = Arc::clone(&sqlite);
            world.program(move |servers| async move {
                let options = ConnectOptions::new().session_timeout(Duration::from_secs(4));
                let zk = Supervisor::start(options, &servers)?;
                let db = TestDatabase { world: for_program, zk, sqlite, is_fenced };
                deposit(&db.zk, &db, 1, sum).await
            })
        });

        let mut possible = vec![100];
        for (contender, sum) in contenders.into_iter().zip(sums) {
            let deposited: Vec<i64> = possible.iter().map(|balance| balance + sum).collect();
            match contender.await {
                // A confirmed deposit must be in the balance.
                Some(Ok(())) => possible = deposited,
                // After a fault, a program may fail or crash, with or without depositing.
                _ if world.has_fault() => possible.extend(deposited),
                failed => panic!("{failed:?}"),
            }
        }

        // Waits until the fault is over, and a late write has arrived.
        world.after_faults().await;
        let balance = query(&sqlite.lock().unwrap(), "SELECT balance FROM account", &[]);
        assert!(possible.contains(&balance.unwrap().unwrap()), "a deposit is lost");
        Ok(())
    });
}

#[test]
#[should_panic = "a deposit is lost"]
fn lock_alone_loses_a_deposit() {
    explore_two_deposits(false);
}

#[test]
fn fence_keeps_each_deposit() {
    explore_two_deposits(true);
}
