//! The database of the account.

use rusqlite::{Connection, OptionalExtension, params_from_iter};

use crate::account::{Database, Error};

/// Opens a database with the account 1, whose balance is 100.
pub(crate) fn open() -> rusqlite::Result<Connection> {
    let sqlite = Connection::open_in_memory()?;
    sqlite.execute("CREATE TABLE account AS SELECT 1 AS id, 100 AS balance, 0 AS token", [])?;
    Ok(sqlite)
}

pub(crate) fn query(sqlite: &Connection, sql: &str, values: &[i64]) -> Result<Option<i64>, Error> {
    Ok(sqlite.query_row(sql, params_from_iter(values), |row| row.get(0)).optional()?)
}

// A connection is not `Sync`, so tasks share it through a mutex.
impl Database for tokio::sync::Mutex<Connection> {
    async fn update(&self, sql: &str, values: Vec<i64>) -> Result<Option<i64>, Error> {
        query(&*self.lock().await, sql, &values)
    }
}
