//! A deposit under a lock, which the database fences.

#![allow(unreachable_pub, reason = "the guide shows this code as a module of a library")]

use znode::Client;
use znode_recipes::Mutex;

pub type Error = Box<dyn std::error::Error + Send + Sync>;

pub const CLAIM: &str = "UPDATE account SET token = ?1 WHERE token <= ?1 RETURNING balance";
pub const WRITE: &str = "UPDATE account SET balance = ?2 WHERE token = ?1 RETURNING balance";

pub trait Database {
    /// Returns the balance, or `None` if the statement has changed no row.
    fn update(
        &self,
        sql: &str,
        values: Vec<i64>,
    ) -> impl Future<Output = Result<Option<i64>, Error>> + Send;
}

pub async fn deposit(client: &Client, db: &impl Database, sum: i64) -> Result<(), Error> {
    let guard = Mutex::new(client, "/locks/account").lock().await?;
    let token = i64::from(guard.token());
    let balance = db.update(CLAIM, vec![token]).await?.ok_or("the lock has a later holder")?;
    db.update(WRITE, vec![token, balance + sum]).await?.ok_or("the lock has a later holder")?;
    Ok(())
}
