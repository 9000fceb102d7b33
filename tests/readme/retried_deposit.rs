//! The deposit of `docs/transactions.md`, which is safe to retry.

use std::time::Duration;

use znode::{CreateMode, Op, Parents, Supervisor, Version, path::encode_key};
use znode_recipes::Mutex;

type Error = Box<dyn std::error::Error + Send + Sync>;

async fn deposit(zk: &Supervisor, customer: &str, id: &str, sum: i64) -> Result<(), Error> {
    let name = encode_key(customer);
    let lock = Mutex::supervised(zk, format!("/locks/accounts/{name}"));
    let guard = lock.lock_within(Duration::from_secs(10)).await?;

    let account = format!("/accounts/{name}");
    let receipt = format!("{account}/{}", encode_key(id));
    if zk.client().exists(&receipt).await?.is_some() {
        return Ok(()); // An earlier attempt has added the money.
    }

    zk.client().ensure_path(&account, Parents::Persistent).await?;
    let (data, _stat) = zk.client().get_data(&account).await?;
    let balance: i64 = if data.is_empty() { 0 } else { str::from_utf8(&data)?.parse()? };

    let add = Op::set_data(&account, (balance + sum).to_string(), Version::ANY);
    let record = Op::create(&receipt, "", CreateMode::Persistent);
    guard.client().multi([add, record]).await?;
    Ok(())
}

mod tests {
    use znode::ConnectOptions;
    use znode_testing::{LostReply, Simulation, TestingServer, with_error};

    use super::*;

    fn start(servers: &str) -> Supervisor {
        Supervisor::start(ConnectOptions::new().for_service(), servers).unwrap()
    }

    #[tokio::test]
    async fn retry_after_the_deposit_of_another_instance_adds_nothing() -> Result<(), Error> {
        let server = TestingServer::start().await?;
        let a = start(&server.connect_string());
        let b = start(&server.connect_string());
        deposit(&a, "ada", "first", 100).await?;

        server.lose_reply(LostReply::of_any_write().at("/accounts/ada"));
        deposit(&a, "ada", "second", 10).await.unwrap_err();
        deposit(&b, "ada", "third", 50).await?;
        deposit(&a, "ada", "second", 10).await?;

        let (balance, _stat) = a.client().get_data("/accounts/ada").await?;
        assert_eq!(balance, "160");
        Ok(())
    }

    #[test]
    fn retried_deposit_counts_once_after_each_fault() {
        Simulation::new(1).pair_limit(0).explore(with_error::<Error>(async |world| {
            let attempt = |servers: String| async move {
                deposit(&start(&servers), "ada", "first", 100).await
            };
            // The simulation's time limit bounds this loop.
            while !matches!(world.program(attempt).await, Some(Ok(()))) {
                tokio::time::sleep(Duration::from_secs(1)).await;
            }

            world.after_faults().await;
            let (balance, _stat) = world.connect().await?.get_data("/accounts/ada").await?;
            assert_eq!(balance, "100");
            Ok(())
        }));
    }
}
