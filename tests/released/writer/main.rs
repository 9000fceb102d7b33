//! Writes data with all recipes that keep nodes after their session has ended. `programs.sh write`
//! compiles this program with the last release.

mod since_0_2_0;
mod since_0_3_0;
mod since_0a5a0450;
mod since_0d719cc9;
mod since_10b30d1b;
mod since_53683d97;
mod since_bd513e01;

use std::ops::ControlFlow;
use std::time::Duration;

use znode::{Acl, Client, CreateMode, Quota, Version};
use znode_recipes::*;
use znode_testing::{InstanceSpec, TestingServer};

type Error = Box<dyn std::error::Error + Send + Sync>;

#[tokio::main]
async fn main() -> Result<(), Error> {
    let directory = std::env::args().nth(1).ok_or("a directory")?;
    let spec = InstanceSpec::new().data_dir(&directory);
    let spec = spec.session_timeout_limits(Duration::from_secs(1), since_bd513e01::SESSION_TIMEOUT);
    let server = TestingServer::start_with(spec).await?;
    let client = Client::connect(&server.connect_string()).await?;
    write(&client).await?;
    let znode = std::env::args().nth(2).ok_or("the program znode")?;
    let servers = server.connect_string();
    since_0d719cc9::write_queues(&client).await?;
    since_0d719cc9::write_exports(&client, &servers, &znode, directory.as_ref()).await?;
    since_53683d97::write_recipes(&client, &server).await?;
    since_53683d97::write_export(&client, &servers, &znode, directory.as_ref()).await?;
    since_53683d97::interrupt_imports(&client, &server, &znode, directory.as_ref()).await?;
    since_10b30d1b::write_checkpoints(&client).await?;
    since_10b30d1b::write_cooldown(&servers, &znode).await?;
    since_10b30d1b::write_keys(&client).await?;
    since_0a5a0450::write_anchors(&client).await?;
    since_0_2_0::write_containers(&client).await?;
    since_0_2_0::write_decisions(&client).await?;
    since_0_2_0::write_split_batch(&client).await?;
    since_0_2_0::write_ttl_node(&client).await?;
    since_0_2_0::write_signature(&servers).await?;
    since_0_2_0::write_tree(&client, directory.as_ref()).await?;
    since_0_3_0::write_container(&client).await?;
    since_0_3_0::write_locks(&servers).await?;
    since_bd513e01::write_turns(&client, &server.connect_string()).await?;
    client.close().await?;
    server.stop().await;
    Ok(())
}

async fn write(client: &Client) -> Result<(), Error> {
    client.create("/plain", "data", CreateMode::Persistent).await?;
    client.create("/plain/child-", "", CreateMode::PersistentSequential).await?;
    client.create("/container", "", CreateMode::Container).await?;
    client.set_data("/plain", "more data", Version(0)).await?;
    client.set_acl("/plain/child-0000000000", &[Acl::read_only()], Version::ANY).await?;
    client.set_quota("/plain", &Quota { count: Some(10), ..Quota::default() }).await?;

    let settings: Configuration<String> = Configuration::new(client, "/settings");
    let first = settings.publish(None, &"workers = 8".to_owned()).await?;
    let second = settings.stage(Some(first), &"workers = 16".to_owned(), 0).await?;
    println!("configuration {first} {second}");

    let queue = Queue::new(client, "/queues/plain");
    queue.put("first").await?;
    queue.put("second").await?;
    Queue::by_priority(client, "/queues/priority")
        .put(Item::new("urgent").with_priority(1))
        .await?;
    Queue::delayed(client, "/queues/delayed")
        .put(Item::new("late").with_delay(Duration::from_millis(1)))
        .await?;
    Queue::by_id(client, "/queues/ids").put(Item::new("named").with_id("order-7")).await?;
    ShardedQueue::new(client, "/queues/sharded").put("sharded").await?;
    SimpleQueue::new(client, "/queues/simple").put("simple").await?;

    Counter::<i64>::new(client, "/counters/long").add(41).await?;
    Counter::<i32>::new(client, "/counters/int").add(-7).await?;
    AtomicValue::new(client, "/counters/value").set("value").await?;
    println!("id {}", UniqueIds::new(client, "/ids").next().await?);
    Semaphore::with_shared_limit(client, "/permits", "/permit-count", 3).set_permits(5).await?;

    let orders = TwoPhaseCommit::new(client, "/orders");
    let proposal = orders.propose("order-1", ["stock", "payments"], "2 lamps").await?;
    drop(proposal);
    println!("transactions {}", orders.transactions().await?.len());
    let standby = HotStandby::new(client, "/standby");
    let saved = |shift: Shift| async move { ControlFlow::Break(shift.save("row 30").await) };
    standby.run(saved).await??;
    Ok(())
}
