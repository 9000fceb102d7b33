//! Single calls whose writes are late.

use std::cell::Cell;
use std::ops::ControlFlow;
use std::time::Duration;

use futures::future::{join_all, try_join_all};
use tokio::time::sleep;
use znode::{CreateMode, Op, Outcome, Parents, TransactionContext, Version};
use znode_recipes::{Counter, Group, HotStandby, LockOptions, Mutex, Queue, Semaphore, Shift};
use znode_testing::TestingCluster;

use super::{Addresses, CLEANUP_MAX, Ensemble, Relayed, has_no_ephemeral};

async fn start() -> (Relayed, TestingCluster) {
    let (ensemble, cluster) = Ensemble::ours().await;
    let run = ensemble.connect(Addresses::Balancer).await;
    run.client.ensure_path("/a", Parents::Persistent).await.unwrap();
    (run, cluster)
}

async fn children(run: &Relayed, path: &str) -> Vec<String> {
    run.observer.sync("/").await.unwrap();
    run.observer.get_children(path).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn concurrent_puts_happen_once_wherever_the_server_freezes() {
    let (run, _cluster) = start().await;
    Queue::new(&run.client, "/a/queue").put("first").await.unwrap();
    let mut items = 1;
    for answered in [0, 1, 7] {
        let queue = Queue::new(&run.client, "/a/queue");
        sleep(Duration::from_secs(1)).await; // virtual: the previous witness is deleted
        run.relay.freeze_after(answered);
        try_join_all((0..50).map(|_| queue.put("x"))).await.unwrap();
        assert!(run.thaw().await);
        items += 50;
        assert_eq!(children(&run, "/a/queue").await.len(), items);
    }
}

#[tokio::test(start_paused = true)]
async fn late_writes_are_expected_if_a_load_balancer_has_closed_the_handshake() {
    let (ensemble, _cluster) = Ensemble::ours().await;
    let run = ensemble.connect(Addresses::ClosingBalancer).await;
    let queue = Queue::new(&run.client, "/queue");
    queue.put("first").await.unwrap();
    run.relay.freeze_after(0);
    queue.put("second").await.unwrap();
    assert!(run.thaw().await);
    assert_eq!(children(&run, "/queue").await.len(), 2);

    let run = ensemble.connect(Addresses::ClosingBalancer).await;
    run.client.ensure_path("/lock", Parents::Persistent).await.unwrap();
    run.relay.freeze_after(0);
    Mutex::new(&run.client, "/lock").lock().await.unwrap().release().await.unwrap();
    assert!(run.thaw().await);
    assert_eq!(run.wrong_nodes(CLEANUP_MAX, has_no_ephemeral).await, None);
}

#[tokio::test(start_paused = true)]
async fn addition_to_an_existing_counter_happens_once() {
    let (run, _cluster) = start().await;
    Counter::<i64>::new(&run.observer, "/a/n").add(5).await.unwrap();
    let counter = Counter::<i64>::new(&run.client, "/a/n");
    for sum in [6, 7] {
        run.relay.freeze_after(0);
        assert_eq!(counter.add(1).await.unwrap(), sum);
        run.thaw().await;
    }
    run.observer.sync("/").await.unwrap();
    assert_eq!(Counter::<i64>::new(&run.observer, "/a/n").get().await.unwrap(), 7);
}

#[tokio::test(start_paused = true)]
async fn fence_of_a_proven_transaction_stays_for_five_minutes() {
    let (run, _cluster) = start().await;
    run.relay.freeze_after(0);
    let mail = Op::create("/mail-", "x", CreateMode::PersistentSequential);
    run.client.multi_proven([mail], "/a").await.unwrap();
    sleep(Duration::from_secs(290)).await; // virtual: the clock is paused
    assert!(run.thaw().await);
    assert_eq!(run.nodes().await.len(), 1);
    assert_eq!(children(&run, "/a").await.len(), 1);
    sleep(Duration::from_secs(10) + CLEANUP_MAX).await; // virtual: the clock is paused
    assert_eq!(children(&run, "/a").await.len(), 0);
}

#[tokio::test(start_paused = true)]
async fn fence_does_not_keep_its_session_open() {
    let (run, _cluster) = start().await;
    run.relay.freeze_after(0);
    run.client.multi_proven([], "/a").await.unwrap();
    let Relayed { client, observer, .. } = run;
    drop(client);
    sleep(Duration::from_secs(1)).await; // virtual: the clock is paused
    assert!(observer.get_children("/a").await.unwrap().is_empty());
}

#[tokio::test(start_paused = true)]
async fn second_protected_node_is_deleted() {
    use CreateMode::{Ephemeral, EphemeralSequential, Persistent, PersistentSequential};
    let (run, _cluster) = start().await;
    for mode in [Ephemeral, EphemeralSequential, Persistent, PersistentSequential] {
        run.relay.freeze_after(0);
        let created = run.client.create_protected("/a/b-", "", mode).await.unwrap();
        assert!(run.thaw().await);
        sleep(CLEANUP_MAX).await; // virtual: the clock is paused
        assert_eq!(children(&run, "/a").await, [znode::path::name(&created.path)]);
        run.observer.delete(&created.path, Version::ANY).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn create_that_may_be_late_has_an_unknown_outcome() {
    let (run, _cluster) = start().await;
    run.relay.freeze_after(0);
    let proven = run.client.create_proven("/a/b", "", CreateMode::Ephemeral).await;
    assert_eq!(proven.unwrap_err().outcome(), Outcome::Unknown);
    assert!(run.thaw().await);
    assert_eq!(children(&run, "/a").await, ["b"]);
}

#[tokio::test(start_paused = true)]
async fn conditional_writes_happen_once() {
    let (run, _cluster) = start().await;
    let read = run.client.exists("/a").await.unwrap().unwrap();
    run.relay.freeze_after(0);
    run.client.set_data_proven("/a", "x", &read).await.unwrap();
    run.thaw().await;
    run.client.retry_idempotent_write(|| run.client.multi([Op::check("/a", 1)])).await.unwrap();
    run.relay.freeze_after(0);
    let append = async |tx: TransactionContext| {
        tx.set("/a", [&tx.get("/a").await?.unwrap()[..], b"y"].concat());
        Ok::<_, znode::Error>(())
    };
    run.client.transact(append).await.unwrap();
    assert!(run.thaw().await);
    assert_eq!(run.nodes().await, ["/a = [120, 121]"]);
}

#[tokio::test(start_paused = true)]
async fn late_limit_does_not_overwrite_the_next_one() {
    let (run, _cluster) = start().await;
    let semaphore = Semaphore::with_shared_limit(&run.client, "/a/s", "/a/limit", 1);
    semaphore.set_permits(1).await.unwrap();
    run.relay.freeze_after(0);
    semaphore.set_permits(2).await.unwrap();
    semaphore.set_permits(3).await.unwrap();
    assert!(run.relay.has_frozen());
    assert!(!run.thaw().await, "the server has executed the late write");
    run.observer.sync("/").await.unwrap();
    assert_eq!(run.observer.get_data("/a/limit").await.unwrap().0, [0, 0, 0, 3][..]);
}

#[tokio::test(start_paused = true)]
async fn late_acknowledgement_does_not_count_its_item_again() {
    let (run, _cluster) = start().await;
    let (queue, total) =
        (Queue::new(&run.client, "/a/q"), Counter::<i64>::new(&run.client, "/a/n"));
    queue.put_all(["x", "y"]).await.unwrap();
    Counter::<i64>::new(&run.observer, "/a/n").initialize(0).await.unwrap();
    for sum in [1, 2] {
        let delivery = queue.take().await.unwrap();
        run.relay.freeze_after(0);
        assert_eq!(delivery.ack_and_add(&total, 1).await.unwrap(), sum);
        run.thaw().await;
    }
    assert!(children(&run, "/a/q").await.is_empty());
    assert_eq!(Counter::<i64>::new(&run.observer, "/a/n").get().await.unwrap(), 2);
}

#[tokio::test(start_paused = true)]
async fn late_commit_does_not_repeat_the_parts_of_a_transaction() {
    let (run, _cluster) = start().await;
    let (queue, total) =
        (Queue::new(&run.client, "/a/q"), Counter::<i64>::new(&run.client, "/a/n"));
    let guard = Mutex::new(&run.client, "/a/lock").lock().await.unwrap();
    run.client.create("/a/cursor", "", CreateMode::Persistent).await.unwrap();
    total.add(1).await.unwrap();
    queue.put("x").await.unwrap();

    let is_frozen = Cell::new(false);
    let body = async |tx: TransactionContext| {
        tx.set("/a/cursor", [&tx.get("/a/cursor").await?.unwrap()[..], b"|"].concat());
        total.add_in(&tx, 1).await?;
        queue.put_in(&tx, "y").await?;
        if !is_frozen.replace(true) {
            run.relay.freeze_after(0);
        }
        Ok(())
    };
    queue.take().await.unwrap().ack_in_transaction(&body).await.unwrap();
    run.thaw().await;
    is_frozen.set(false);
    guard.client().transact(&body).await.unwrap();
    run.thaw().await;

    assert_eq!(children(&run, "/a/q").await.len(), 2);
    assert_eq!(run.observer.get_data("/a/cursor").await.unwrap().0, "||");
    assert_eq!(Counter::<i64>::new(&run.observer, "/a/n").get().await.unwrap(), 3);
}

#[tokio::test(start_paused = true)]
async fn late_claim_neither_keeps_its_item_nor_counts_as_an_attempt() {
    let (run, _cluster) = start().await;
    let rival = Queue::new(&run.observer, "/a/queue");
    rival.put("x").await.unwrap();
    run.relay.freeze_after(0);
    let delivery = Queue::new(&run.client, "/a/queue").take().await.unwrap();
    delivery.nack_after(Duration::ZERO).await.unwrap();
    assert!(run.thaw().await);
    let delivery = rival.take_timeout(CLEANUP_MAX).await.unwrap();
    assert_eq!(delivery.map(|it| it.attempts()), Some(2));
}

#[tokio::test(start_paused = true)]
async fn late_claim_gives_no_further_attempt_to_a_new_item_with_the_same_name() {
    let (run, _cluster) = start().await;
    let other = Queue::new(&run.observer, "/a/queue");
    other.put("old").await.unwrap();
    run.relay.freeze_after(0);
    let delivery = Queue::new(&run.client, "/a/queue").take().await.unwrap();
    delivery.nack_after(Duration::ZERO).await.unwrap();
    assert!(run.thaw().await);

    run.observer.delete_all("/a/queue").await.unwrap();
    other.put("new").await.unwrap();
    let late_claim = run.observer.exists("/a/queue-locks/queue-0000000000").await.unwrap();
    assert!(late_claim.is_some());

    other.take().await.unwrap().nack().await.unwrap();
    assert_eq!(other.take().await.unwrap().attempts(), 2);
}

#[tokio::test(start_paused = true)]
async fn member_that_has_joined_again_keeps_its_node() {
    let (run, _cluster) = start().await;
    let group = Group::new(&run.client, "/a");
    run.relay.freeze_after(0);
    group.join("one", "x").await.unwrap().leave().await.unwrap();
    let member = group.join("one", "x").await.unwrap();
    run.observer.sync("/").await.unwrap();
    let before = run.observer.exists("/a/one").await.unwrap().unwrap();
    sleep(4 * CLEANUP_MAX).await; // virtual: the clock is paused
    assert_eq!(run.observer.exists("/a/one").await.unwrap(), Some(before));
    member.leave().await.unwrap();
    assert!(run.thaw().await);
    assert_eq!(run.wrong_nodes(CLEANUP_MAX, has_no_ephemeral).await, None);
}

#[tokio::test(start_paused = true)]
async fn withdrawn_node_of_a_supervisor_does_not_return() {
    let (ensemble, _cluster) = Ensemble::ours().await;
    let (run, supervisor) = ensemble.supervise(Addresses::Balancer).await;
    run.relay.freeze_after(0);
    let node = supervisor.ephemeral("/a", "x").unwrap();
    let exists = |nodes: &[String]| !has_no_ephemeral(nodes);
    assert_eq!(run.wrong_nodes(4 * CLEANUP_MAX, exists).await, None);
    drop(node);
    assert_eq!(run.wrong_nodes(CLEANUP_MAX, has_no_ephemeral).await, None);
    assert!(run.thaw().await);
    assert_eq!(run.wrong_nodes(CLEANUP_MAX, has_no_ephemeral).await, None);
}

/// Concurrent saves expect consecutive versions, so a single later write would not outdate all.
#[tokio::test(start_paused = true)]
async fn late_saves_do_not_move_the_checkpoint_back() {
    for (earlier, late) in [(0, 1), (0, 4), (1, 1), (1, 2), (3, 20)] {
        let (run, _cluster) = start().await;
        // A fenced holder outlasts the silence.
        let job = HotStandby::new(&run.client, "/a/job").with_options(LockOptions::new().fenced());
        let work = async |shift: Shift| {
            for _ in 0..earlier {
                shift.save("earlier").await.unwrap();
            }
            run.relay.freeze_after(0);
            let results = join_all((0..late).map(|_| shift.save("late"))).await;
            assert!(results.iter().all(Result::is_err));

            run.client.retry_idempotent(|| run.client.sync("/")).await.unwrap();
            shift.save("newest").await.unwrap();
            run.thaw().await;
            ControlFlow::Break(())
        };
        job.run(work).await.unwrap();

        run.observer.sync("/").await.unwrap();
        let (checkpoint, _) = run.observer.get_data("/a/job/checkpoint").await.unwrap();
        assert_eq!(checkpoint, "newest", "{earlier} earlier saves, {late} late ones");
    }
}
