//! A lock that protects a row of a SQL database. A holder is paused between its read and its write,
//! and loses its lock. The database then refuses its write, and keeps that of the next holder.
//!
//! `cargo run -p znode-fencing`

mod account;
#[cfg(test)]
mod exploration;
mod sqlite;

use rusqlite::Connection;
use tokio::sync::{Mutex, Notify};
use znode::{ConnectOptions, Supervisor};
use znode_testing::TestingServer;

use crate::account::{CLAIM, Database, Error, deposit};
use crate::sqlite::{open, query};

/// The id of the only account in the database.
const ACCOUNT: i64 = 1;

/// The database of a program that is paused after its claim, until it is resumed.
struct Pausing<'a> {
    sqlite: &'a Mutex<Connection>,
    paused: Notify,
    resumed: Notify,
}

impl Database for Pausing<'_> {
    async fn update(&self, sql: &str, values: Vec<i64>) -> Result<Option<i64>, Error> {
        let balance = self.sqlite.update(sql, values).await?;
        if sql == CLAIM {
            self.paused.notify_one();
            self.resumed.notified().await;
        }
        Ok(balance)
    }
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    let server = TestingServer::start().await?;
    let a = start(&server)?;
    let b = start(&server)?;
    let sqlite = Mutex::new(open()?);
    let pausing = Pausing { sqlite: &sqlite, paused: Notify::new(), resumed: Notify::new() };

    let meanwhile = async {
        pausing.paused.notified().await;
        println!("A has the lock, has read the balance, and is paused. Its session expires");
        server.expire(a.client().session_id()).await;
        let deposited = deposit(&b, &sqlite, ACCOUNT, 50).await;
        println!("B deposits 50: {deposited:?}");
        pausing.resumed.notify_one();
        deposited
    };
    let (of_a, of_b) = tokio::join!(deposit(&a, &pausing, ACCOUNT, 10), meanwhile);
    println!("A continues, and deposits 10: {of_a:?}");

    let sqlite = sqlite.into_inner();
    let balance = query(&sqlite, "SELECT balance FROM account", &[])?.ok_or("no account")?;
    println!("the balance is {balance}");
    assert!(of_a.is_err() && of_b.is_ok() && balance == 150);
    Ok(())
}

fn start(server: &TestingServer) -> Result<Supervisor, znode::Error> {
    Supervisor::start(ConnectOptions::new().for_service(), &server.connect_string())
}

#[test]
fn paused_holder_is_refused() -> Result<(), Error> {
    main()
}

/// Compiles only if the futures of each `Database` are `Send`.
#[tokio::test]
async fn generic_caller_can_spawn_a_deposit() -> Result<(), Error> {
    async fn spawn(zk: Supervisor, db: impl Database + Send + Sync + 'static) -> Result<(), Error> {
        tokio::spawn(async move { deposit(&zk, &db, ACCOUNT, 10).await }).await?
    }

    let server = TestingServer::start().await?;
    spawn(start(&server)?, Mutex::new(open()?)).await
}
