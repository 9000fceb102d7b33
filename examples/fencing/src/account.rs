//! A deposit under a lock, which the database fences.

#![allow(unreachable_pub, reason = "the tutorial shows this code as a module of a library")]

use std::time::Duration;

use znode::Supervisor;
use znode_recipes::Mutex;

pub type Error = Box<dyn std::error::Error + Send + Sync>;

pub const CLAIM: &str =
    "UPDATE account SET token = ?2 WHERE id = ?1 AND token <= ?2 RETURNING balance";
pub const WRITE: &str =
    "UPDATE account SET balance = ?3 WHERE id = ?1 AND token = ?2 RETURNING balance";

/// Stands in for your database driver.
pub trait Database {
    /// Returns the balance, or `None` if the statement has changed no row.
    fn update(
        &self,
        sql: &str,
        values: Vec<i64>,
    ) -> impl Future<Output = Result<Option<i64>, Error>> + Send;
}

pub async fn deposit(zk: &Supervisor, db: &impl Database, id: i64, sum: i64) -> Result<(), Error> {
    let lock = Mutex::supervised(zk, format!("/locks/accounts/{id}"));
    let guard = lock.lock_within(Duration::from_secs(10)).await?;
    let token = i64::from(guard.token());

    let claimed = db.update(CLAIM, vec![id, token]).await?;
    let balance = claimed.ok_or("the account is missing, or the lock has a later holder")?;
    let written = db.update(WRITE, vec![id, token, balance + sum]).await?;
    written.ok_or("the lock has a later holder")?;
    Ok(())
}
