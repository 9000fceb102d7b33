//! Recipes on nodes that were created in advance, are the parents of other recipes, or were deleted
//! and created again. The clock is paused, so the tests run only on our server.

use std::cell::Cell;
use std::time::Duration;

use tokio::time::sleep;
use znode::proto::OpCode;
use znode::{Client, ConnectOptions, CreateMode, Parents, Version};
use znode_recipes::{
    AtomicValue, Barrier, Configuration, CountdownLatch, Counter, Discovery, Mutex,
    RecipeErrorKind, Semaphore, ServiceInstance, Strategy, TwoPhaseCommit,
};
use znode_testing::TestingServer;
use znode_tests::support::{if_free, in_time, spawn};

use crate::fixture::{CUTS, Wire, disconnect, readmit, soon};

const SECOND: Duration = Duration::from_secs(1);
/// Within this time, the server deletes all containers that have become empty.
const REAPING: Duration = Duration::from_secs(300);

/// Starts a server that has these nodes, without data.
async fn start(paths: &[&str]) -> (TestingServer, Client) {
    let server = TestingServer::start().await.unwrap();
    let client = server.connect().await.unwrap();
    for path in paths {
        client.ensure_path(path, Parents::Persistent).await.unwrap();
    }
    (server, client)
}

async fn connect_wired(server: &TestingServer) -> (Client, Wire) {
    let wire = Wire::over(server.connector());
    let options = ConnectOptions::new().session_timeout(30 * SECOND).connector(wire.clone());
    (options.connect(&server.connect_string()).await.unwrap(), wire)
}

async fn pass(time: Duration) {
    sleep(time).await; // virtual: the clock is paused
}

#[tokio::test(start_paused = true)]
async fn latch_on_an_empty_node_has_its_initial_count() {
    let (_server, client) = start(&["/latch"]).await;
    let latch = CountdownLatch::new(&client, "/latch", 2).unwrap();
    for left in [2, 1] {
        assert!(in_time(latch.wait_within(SECOND)).await.unwrap().is_none());
        assert_eq!(latch.count().await.unwrap(), left);
        assert_eq!(latch.count_down().await.unwrap(), left - 1);
    }
    soon(latch.wait()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn reset_of_an_unused_latch_returns_its_initial_count() {
    let (_server, client) = start(&["/empty"]).await;
    for path in ["/missing", "/empty"] {
        assert_eq!(CountdownLatch::new(&client, path, 3).unwrap().reset().await.unwrap(), 3);
    }
}

#[tokio::test(start_paused = true)]
async fn empty_node_is_initialized_once_and_gets_no_lasting_child() {
    let (_server, client) = start(&["/counter"]).await;
    let counter = Counter::<i64>::new(&client, "/counter");
    assert!(counter.initialize(50).await.unwrap());
    assert!(!counter.initialize(70).await.unwrap());
    assert_eq!(counter.add(1).await.unwrap(), 51);
    drop(counter);
    client.delete("/counter", Version::ANY).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn empty_node_is_a_closed_barrier_and_an_empty_value() {
    let (_server, client) = start(&["/node"]).await;
    assert!(Barrier::new(&client, "/node").is_closed().await.unwrap());
    for client in [client.with_compression(), client] {
        let value = AtomicValue::new(&client, "/node");
        assert!(!value.initialize("first").await.unwrap());
        assert_eq!(value.get().await.unwrap(), Some(Vec::new()));
    }
}

#[tokio::test(start_paused = true)]
async fn first_seed_becomes_the_limit_in_an_empty_node() {
    let (_server, client) = start(&["/limit"]).await;
    for (path, limit) in [("/one", "/limit"), ("/two", "/two"), ("/three/permits", "/three")] {
        for seeds in [[1, 5], [5, 5]] {
            let [first, second] =
                seeds.map(|it| Semaphore::with_shared_limit(&client, path, limit, it));
            let permit = soon(first.acquire()).await.unwrap();
            assert!(if_free(second.try_acquire()).await.unwrap().is_none(), "{limit}");
            permit.release().await.unwrap();
            pass(REAPING).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn configuration_begins_in_an_empty_node() {
    let (_server, client) = start(&["/one", "/two/versions"]).await;
    for path in ["/one", "/two"] {
        let motd = Configuration::<String>::new(&client, path);
        let mut changes = motd.subscribe("host");
        assert!(motd.rollout().await.unwrap().is_none());
        assert!(motd.get("host").await.unwrap().is_none());
        assert_eq!(motd.publish(None, &"open".into()).await.unwrap(), 1);
        assert_eq!(soon(changes.recv()).await.unwrap().unwrap().settings, "open");
    }
}

#[tokio::test(start_paused = true)]
async fn counter_in_the_parent_of_a_lock_keeps_its_number() {
    for cut in CUTS {
        let (server, _) = start(&[]).await;
        for number in 1..=3 {
            let (client, wire) = connect_wired(&server).await;
            let _guard = Mutex::new(&client, "/orders/lock").lock().await.unwrap();
            cut(&wire, OpCode::Create2);
            assert_eq!(Counter::<i64>::new(&client, "/orders").add(1).await.unwrap(), number);
            client.close().await.unwrap();
            pass(REAPING).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn value_limit_and_settings_stay_in_a_container_that_had_children() {
    let (_server, client) = start(&[]).await;
    let paths = ["/value", "/limit", "/settings"];
    for path in paths {
        Mutex::new(&client, path).lock().await.unwrap().release().await.unwrap();
    }
    let value = AtomicValue::new(&client, "/value");
    assert!(!value.compare_and_set("other", "never").await.unwrap());
    value.set("kept").await.unwrap();
    drop(value);
    Semaphore::with_shared_limit(&client, "/permits", "/limit", 1).set_permits(4).await.unwrap();
    Configuration::new(&client, "/settings").publish(None, &"kept".to_owned()).await.unwrap();
    pass(REAPING).await;
    for path in paths {
        assert!(!client.get_data(path).await.unwrap().0.is_empty(), "{path}");
    }
}

#[tokio::test(start_paused = true)]
async fn subscription_continues_after_its_configuration_was_deleted() {
    let (_server, client) = start(&[]).await;
    let motd = Configuration::<String>::new(&client, "/motd");
    let mut changes = motd.subscribe("host");
    for text in ["first", "second"] {
        motd.publish(None, &text.into()).await.unwrap();
        assert_eq!(soon(changes.recv()).await.unwrap().unwrap().settings, text);
        assert!(changes.is_current());
        client.delete_all("/motd").await.unwrap();
        assert_eq!(soon(changes.recv()).await.unwrap().unwrap_err().kind(), RecipeErrorKind::Lost);
    }
}

#[tokio::test(start_paused = true)]
async fn settings_are_published_after_all_versions_were_deleted() {
    let (_server, client) = start(&[]).await;
    let motd = Configuration::<String>::new(&client, "/motd");
    motd.publish(None, &"first".into()).await.unwrap();
    client.delete_all("/motd/versions").await.unwrap();
    motd.publish(Some(1), &"second".into()).await.unwrap();
    assert_eq!(motd.get("host").await.unwrap().unwrap().settings, "second");
}

#[tokio::test(start_paused = true)]
async fn old_index_gives_no_version_of_a_recreated_configuration() {
    let (server, other) = start(&[]).await;
    let (client, wire) = connect_wired(&server).await;
    let motd = Configuration::<String>::new(&other, "/motd");
    motd.publish(None, &"for all".into()).await.unwrap();
    wire.hold_replies();
    let read =
        spawn(async move { Configuration::<String>::new(&client, "/motd").get("host").await });
    pass(SECOND).await;
    other.delete_all("/motd").await.unwrap();
    motd.stage(None, &"for no member".into(), 0).await.unwrap();
    wire.resume();
    assert_eq!(read.await.unwrap().unwrap(), None);
}

#[tokio::test(start_paused = true)]
async fn ballot_with_a_reused_id_comes_after_earlier_proposals() {
    let (server, other) = start(&[]).await;
    let (client, wire) = connect_wired(&server).await;
    let commits = TwoPhaseCommit::new(&other, "/commits");
    let _old = commits.propose("reused", ["payments"], "").await.unwrap();
    let mut ballots = TwoPhaseCommit::new(&client, "/commits").ballots("stock");
    wire.hold_replies();
    let received = spawn(async move { [ballots.recv().await, ballots.recv().await] });
    pass(SECOND).await;
    other.delete_all("/commits/reused").await.unwrap();
    let ids = ["unique", "reused"];
    for id in ids {
        drop(commits.propose(id, ["stock"], "").await.unwrap());
    }
    wire.resume();
    assert_eq!(soon(received).await.unwrap().map(|it| it.unwrap().unwrap().id().to_owned()), ids);
}

#[tokio::test(start_paused = true)]
async fn second_outage_gives_a_missing_instance_no_more_time() {
    let (server, other) = start(&[]).await;
    let (client, wire) = connect_wired(&server).await;
    let discovery = Discovery::new(&other, "/services");
    let first = discovery.register(ServiceInstance::new("mail", "first")).await.unwrap();
    let second = discovery.register(ServiceInstance::new("mail", "second")).await.unwrap();
    let provider =
        Discovery::new(&client, "/services").provider("mail", Strategy::round_robin()).unwrap();
    assert_eq!(provider.instances().await.unwrap().len(), 2);
    for (leaving, listed) in [(first, 2), (second, 1)] {
        disconnect(&client, &wire).await;
        pass(3 * SECOND).await;
        readmit(&client, &wire).await;
        leaving.unregister().await.unwrap();
        pass(6 * SECOND).await;
        assert_eq!(provider.instances().await.unwrap().len(), listed);
    }
    pass(5 * SECOND).await;
    assert!(provider.instances().await.unwrap().is_empty() && provider.is_current());
}

#[tokio::test(start_paused = true)]
async fn witness_that_is_named_again_keeps_its_first_version() {
    let (_server, client) = start(&["/jobs"]).await;
    let attempts = Cell::new(0);
    let done = client.transact(async |tx| {
        tx.witness("/jobs").await?;
        tx.get("/jobs/state").await?;
        attempts.set(attempts.get() + 1);
        if attempts.get() == 1 {
            client.set_data("/jobs", "", Version::ANY).await?;
        }
        tx.witness("/jobs").await?;
        tx.create("/jobs/job", "", CreateMode::Persistent);
        Ok(())
    });
    done.await.unwrap();
    assert_eq!(attempts.get(), 2);
}

/// ClickHouse Keeper does not advance `pzxid` when a child is deleted.
#[tokio::test(start_paused = true)]
async fn deleted_child_is_reported_although_pzxid_is_unchanged() {
    let (server, other) = start(&["/workers/one"]).await;
    let (client, wire) = connect_wired(&server).await;
    let mut lists = client.watch_children("/workers");
    let (_, before) = soon(lists.recv()).await.unwrap().unwrap().unwrap();
    other.delete("/workers/one", Version::ANY).await.unwrap();
    // The metadata in a reply ends with the number of children, here zero, and `pzxid`.
    let [real, unchanged] = [other.last_zxid(), before.pzxid].map(|pzxid| {
        String::from_utf8([&[0; 4][..], &pzxid.0.to_be_bytes()].concat()).unwrap().leak()
    });
    wire.rename(real, unchanged);
    let (names, after) = soon(lists.recv()).await.unwrap().unwrap().unwrap();
    assert_eq!((names.len(), after.pzxid), (0, before.pzxid));
}
