use std::time::Duration;

use znode::{Parents, Supervisor, Version, path::encode_key};
use znode_recipes::Mutex;

type Error = Box<dyn std::error::Error + Send + Sync>;

async fn deposit(zk: &Supervisor, customer: &str, sum: i64) -> Result<(), Error> {
    let name = encode_key(customer);
    let lock = Mutex::supervised(zk, format!("/locks/accounts/{name}"));
    let guard = lock.lock_within(Duration::from_secs(10)).await?;

    let account = format!("/accounts/{name}");
    zk.client().ensure_path(&account, Parents::Persistent).await?;
    let (data, _stat) = zk.client().get_data(&account).await?;
    let balance: i64 = if data.is_empty() { 0 } else { str::from_utf8(&data)?.parse()? };

    guard.client().set_data(&account, (balance + sum).to_string(), Version::ANY).await?;
    Ok(()) // Dropping the guard releases the lock.
}
