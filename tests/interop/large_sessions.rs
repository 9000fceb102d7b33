//! Three of Apache's servers survive the end of a session that has used recipes very heavily.

use std::time::Duration;

use futures::future::{join_all, try_join_all};
use znode::{Acl, Client, ConnectOptions, CreateMode};
use znode_recipes::{Counter, Mutex, Queue, RecipeErrorKind};
use znode_tests::support::ApacheEnsemble;

const JVM_FLAGS: &str = "-Xmx1g";
const HANDLES: usize = 50_000;

struct Ensemble(ApacheEnsemble);

impl Ensemble {
    fn start() -> Self {
        Self(ApacheEnsemble::start(&["tickTime=2000", "forceSync=no"], JVM_FLAGS))
    }

    async fn connect(&self, server: usize) -> Client {
        let minute = Duration::from_secs(60);
        let options = ConnectOptions::new().session_timeout(minute).connect_timeout(minute);
        options.connect(&self.0.addresses[server]).await.unwrap()
    }

    /// Closes the session, restarts all servers, and writes through each of them.
    async fn survives_the_end_of(&self, client: &Client) {
        println!("the session has {} nodes", client.get_ephemerals("/").await.unwrap().len());
        client.close().await.unwrap();
        assert!(self.0.on_each_server("stop") && self.0.on_each_server("resume"));
        for server in 0..3 {
            let client = self.connect(server).await;
            client.create("/served-", "", CreateMode::PersistentSequential).await.unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Apache ZooKeeper; run `.ci/long large-sessions`"]
async fn burst_of_puts_through_one_handle_succeeds() {
    let ensemble = Ensemble::start();
    let client = ensemble.connect(0).await;
    let queue = Queue::new(&client, "/queues/mail");
    try_join_all((0..100_000).map(|_| queue.put("x"))).await.unwrap();
    assert_eq!(queue.item_count().await.unwrap(), 100_000);
    ensemble.survives_the_end_of(&client).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Apache ZooKeeper; run `.ci/long large-sessions`"]
async fn burst_of_puts_through_a_handle_each_succeeds() {
    let ensemble = Ensemble::start();
    let client = ensemble.connect(0).await;
    let queues: Vec<_> = (0..HANDLES).map(|_| Queue::new(&client, "/queues/mail")).collect();
    try_join_all(queues.iter().map(|queue| queue.put("x"))).await.unwrap();
    assert_eq!(queues[0].item_count().await.unwrap(), HANDLES);
    ensemble.survives_the_end_of(&client).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Apache ZooKeeper; run `.ci/long large-sessions`"]
async fn changes_of_kept_counters_succeed() {
    let ensemble = Ensemble::start();
    let client = ensemble.connect(0).await;
    let counter = |nth| Counter::<i64>::new(&client, format!("/counters/{nth}"));
    let counters: Vec<_> = (0..HANDLES).map(counter).collect();
    let sums = try_join_all(counters.iter().map(|counter| counter.add(1))).await.unwrap();
    assert!(sums.iter().all(|sum| *sum == 1));
    ensemble.survives_the_end_of(&client).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Apache ZooKeeper; run `.ci/long large-sessions`"]
async fn surplus_of_held_locks_is_refused() {
    let ensemble = Ensemble::start();
    let client = ensemble.connect(0).await;
    let locks: Vec<_> =
        (0..HANDLES).map(|nth| Mutex::new(&client, format!("/locks/{nth}"))).collect();
    let results = join_all(locks.iter().map(Mutex::lock)).await;
    for error in results.iter().filter_map(|result| result.as_ref().err()) {
        assert!(error.to_string().contains("owns too many ephemeral nodes"), "{error}");
    }
    let held = results.iter().flatten().count();
    assert!((25_000..30_000).contains(&held), "{held} locks are held");
    ensemble.survives_the_end_of(&client).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Apache ZooKeeper; run `.ci/long large-sessions`"]
async fn largest_batch_of_items_with_two_identities_can_be_read() {
    let ensemble = Ensemble::start();
    let client = ensemble.connect(0).await.with_default_acl(vec![Acl::creator_all()]);
    for identity in ["orders-service-production:a", "operators:b"] {
        client.add_auth("digest", identity).await.unwrap();
    }
    let queue = Queue::new(&client, "/k");
    let mut count = 12_000;
    while let Err(error) = queue.put_all(vec!["x"; count]).await {
        assert_eq!(error.kind(), RecipeErrorKind::InvalidArgument, "{error}");
        count -= 10;
    }
    // Each item has 183 bytes in the transaction, so servers can read about 11,460 of them.
    assert_eq!(count, 11_450);
    ensemble.survives_the_end_of(&client).await;
}
