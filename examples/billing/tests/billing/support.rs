//! A database for each test, and the way to it from a simulation.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{env, thread};

use anyhow::{Context, Result, ensure};
use billing::database::{Database, TIMEOUT};
use tokio::runtime::{Builder, Runtime};
use tokio::time::timeout;
use tokio_postgres::types::Type;
use tokio_postgres::{Client, NoTls, Row, SimpleQueryMessage};
use znode::{ConnectOptions, Supervisor};
use znode_testing::World;

/// Returns the connection string of the server, as `host=… user=…`.
pub(crate) fn server_url() -> Result<String> {
    env::var("ZNODE_TEST_POSTGRES").context("set ZNODE_TEST_POSTGRES, or run .ci/long postgres")
}

/// Creates an empty database, and returns its connection string.
pub(crate) async fn create_database(name: &str) -> Result<String> {
    let url = server_url()?;
    let server = connect(&url).await?;
    server.batch_execute(&format!("DROP DATABASE IF EXISTS billing_test_{name}")).await?;
    server.batch_execute(&format!("CREATE DATABASE billing_test_{name}")).await?;
    Ok(format!("{url} dbname=billing_test_{name}"))
}

pub(crate) async fn connect(url: &str) -> Result<Client> {
    let (client, connection) = tokio_postgres::connect(url, NoTls).await?;
    tokio::spawn(connection);
    Ok(client)
}

/// Returns the blocks of SQL in the README, from this heading on.
pub(crate) fn documented_sql(heading: &str) -> Result<Vec<&'static str>> {
    let readme = include_str!("../../README.md");
    let (_, text) = readme.split_once(&format!("## {heading}\n")).context("no such heading")?;
    let blocks = text.split("```sql\n").skip(1);
    blocks.map(|block| Ok(block.split_once("```").context("a block has no end")?.0)).collect()
}

/// A connection whose calls block. Virtual time stands still meanwhile.
pub(crate) struct Blocking {
    client: Client,
    runtime: Runtime,
    /// Makes the statements of the replicas fail.
    pub(crate) is_down: AtomicBool,
}

impl Blocking {
    pub(crate) fn create(name: &str) -> Result<Arc<Self>> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let url = runtime.block_on(create_database(name))?;
        let client = runtime.block_on(connect(&url))?;
        Ok(Arc::new(Self { client, runtime, is_down: AtomicBool::new(false) }))
    }

    pub(crate) fn execute(&self, statements: &str) -> Result<()> {
        Ok(self.wait(self.client.batch_execute(statements))?)
    }

    pub(crate) fn number(&self, sql: &str) -> Result<i64> {
        Ok(self.wait(self.client.query_one(sql, &[]))?.try_get(0)?)
    }

    /// Runs statements, and returns the first value that `psql` would print for them.
    pub(crate) fn printed(&self, statements: &str) -> Result<String> {
        let messages = self.wait(self.client.simple_query(statements))?;
        let value = messages.iter().find_map(|message| match message {
            SimpleQueryMessage::Row(row) => row.get(0),
            _ => None,
        });
        Ok(value.context("the statements return no value")?.to_owned())
    }

    fn query(&self, sql: &str, values: &[i64]) -> Result<Vec<Row>> {
        ensure!(!self.is_down.load(Ordering::Relaxed), "the database is down");
        let values: Vec<_> = values.iter().map(|value| (value as _, Type::INT8)).collect();
        Ok(self.wait(self.client.query_typed(sql, &values))?)
    }

    /// Waits on a helper thread, because the caller's thread runs the simulation's runtime.
    fn wait<T: Send>(&self, future: impl Future<Output = T> + Send) -> T {
        let joined = thread::scope(|scope| scope.spawn(|| self.runtime.block_on(future)).join());
        joined.expect("the driver does not panic")
    }
}

/// The session and the database of a replica in a simulation.
pub(crate) struct Simulated {
    pub(crate) supervisor: Supervisor,
    /// Changes each statement, so that a test can remove a protection.
    pub(crate) edit: fn(&str) -> String,
    world: World,
    postgres: Arc<Blocking>,
}

impl Simulated {
    pub(crate) fn start(world: World, servers: &str, postgres: Arc<Blocking>) -> Result<Self> {
        let supervisor = Supervisor::start(ConnectOptions::new().for_service(), servers)?;
        Ok(Self { supervisor, edit: str::to_owned, world, postgres })
    }
}

impl Database for Simulated {
    async fn query(&self, sql: &str, values: &[i64]) -> Result<Vec<Row>> {
        let words: Vec<&str> = sql.split_whitespace().take(2).collect();
        let name = format!("{} {values:?}", words.join(" "));

        let postgres = Arc::clone(&self.postgres);
        let sql = (self.edit)(sql);
        let values = values.to_vec();
        let arrive = move || postgres.query(&sql, &values);

        let client = self.supervisor.client();
        timeout(TIMEOUT, self.world.external_write(&client, &name, arrive)).await?
    }
}
