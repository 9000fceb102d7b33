//! Ephemeral nodes whose create request a silent server may still execute. These tests run on our
//! server only, on a paused clock.

use std::time::Duration;

use tokio::time::sleep;
use znode::proto::OpCode;
use znode::{Acl, CreateMode, Version};
use znode_recipes::{DoubleBarrier, PersistentNode, Queue, ReadWriteLock, Semaphore};
use znode_tests::support::{Capture, spawn};

use crate::fixture::{is_pending, soon};
use crate::race::Race;

const NODE: &str = "/node";

#[tokio::test(start_paused = true)]
async fn node_that_a_late_request_creates_after_the_drop_of_its_handle_is_deleted() {
    let race = Race::start().await;
    let node = PersistentNode::ephemeral(&race.client, NODE, "").unwrap();
    let silence = race.wire.before(OpCode::Create2, 1, async || {
        drop(node);
        race.wire.until_attempts(2).await;
        race.wire.cut();
    });
    silence.await;
    race.wire.until(OpCode::Exists, 1).await;

    // This request stands in for the late one.
    race.client.create(NODE, "", CreateMode::Ephemeral).await.unwrap();
    let (_, _, deletion) = race.other.get_data_watched(NODE).await.unwrap();
    soon(deletion).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn member_of_a_barrier_uses_the_node_of_its_own_late_request() {
    let race = Race::start().await;
    race.other.create("/barrier", "", CreateMode::Persistent).await.unwrap();
    let barrier = DoubleBarrier::new(&race.client, "/barrier", 1).unwrap();

    let late_create = race.wire.before(OpCode::Create2, 1, async || {
        race.wire.until_attempts(2).await;
        race.wire.cut();
        race.wire.duplicate(OpCode::Create2);
    });
    let (inside, ()) = tokio::join!(soon(barrier.enter()), late_create);
    let _inside = inside.unwrap();
    assert_eq!(barrier.members().await.unwrap(), 1);
}

/// All attempts of a downgrade create the same node. The first one is executed late, or never.
#[tokio::test(start_paused = true)]
async fn downgrade_keeps_its_node_whichever_attempt_creates_it() {
    for is_executed_late in [true, false] {
        let race = Race::start().await;
        let writer = ReadWriteLock::new(&race.client, "/lock").write().await.unwrap();

        let silence = race.wire.before(OpCode::Multi, 1, async || {
            race.wire.until_attempts(2).await;
            race.wire.cut();
            if is_executed_late {
                race.wire.duplicate(OpCode::Multi);
            }
        });
        let (reader, ()) = tokio::join!(soon(writer.downgrade()), silence);
        let reader = reader.unwrap();
        sleep(Duration::from_secs(60)).await; // virtual: the clock is paused
        assert!(race.other.exists(reader.path()).await.unwrap().is_some());
    }
}

/// The deletion of a call that is dropped during the silence loses its reply. That of a call that
/// is dropped afterwards finds no node.
#[tokio::test(start_paused = true)]
async fn member_that_a_late_request_creates_after_a_dropped_enter_is_deleted() {
    for is_dropped_during_silence in [true, false] {
        let race = Race::start().await;
        race.other.create("/barrier", "", CreateMode::Persistent).await.unwrap();
        let barrier = DoubleBarrier::new(&race.client, "/barrier", 2).unwrap();

        let (capture, _guard) = Capture::start();
        let mut entering = Some(Box::pin(barrier.enter()));
        assert!(is_pending(entering.as_mut().unwrap()));
        let create = capture.spans().into_iter().find(|span| span.name == "create").unwrap();

        let silence = race.wire.before(OpCode::Create2, 1, async || {
            if is_dropped_during_silence {
                entering = None;
            }
            race.wire.until_attempts(2).await;
            race.wire.refuse();
            race.wire.cut();
        });
        silence.await;
        drop(entering);
        race.wire.admit();
        race.wire.until(OpCode::Exists, 1).await;

        // This request stands in for the late one.
        let member = &create.fields["path"];
        race.client.create(member, "", CreateMode::Ephemeral).await.unwrap();
        let (_, _, deletion) = race.other.get_data_watched(member).await.unwrap();
        soon(deletion).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn search_for_the_late_claim_of_a_dropped_take_spares_the_next_claim() {
    let race = Race::start().await;
    let queue = Queue::new(&race.client, "/jobs");
    queue.put("item").await.unwrap();

    let worker = queue.clone();
    let taking = spawn(async move { worker.take().await });
    let silence = race.wire.before(OpCode::Multi, 1, async || {
        taking.abort();
        race.wire.until_attempts(2).await;
        race.wire.cut();
    });
    silence.await;

    let delivery = soon(queue.take()).await.unwrap();
    sleep(Duration::from_secs(10)).await; // virtual: the clock is paused
    soon(delivery.ack()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn claim_of_another_worker_is_not_mistaken_for_a_late_one() {
    let race = Race::start().await;
    let ours = Queue::new(&race.client, "/jobs");
    let theirs = Queue::new(&race.other, "/jobs");
    ours.put("item").await.unwrap();

    let taking = spawn(async move { ours.try_take().await });
    let silence = race.wire.before(OpCode::Multi, 1, async || {
        race.wire.until_attempts(2).await;
        race.wire.cut();
    });
    silence.await;
    let delivery = race.wire.before(OpCode::Multi, 1, async || theirs.take().await.unwrap()).await;

    assert!(soon(taking).await.unwrap().unwrap().is_none());
    soon(delivery.ack()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn late_leases_are_expected_if_their_missing_parent_cannot_be_created() {
    let race = Race::start().await;
    let semaphore = Semaphore::new(&race.client, "/pool", 1);
    semaphore.acquire().await.unwrap().release().await.unwrap();

    let silence = race.wire.before(OpCode::Multi, 1, async || {
        race.other.delete_all("/pool/leases").await.unwrap();
        race.other.set_acl("/pool", &[Acl::read_only()], Version::ANY).await.unwrap();
        race.wire.until_attempts(2).await;
        race.wire.cut();
    });
    let (permit, ()) = tokio::join!(soon(semaphore.acquire()), silence);
    permit.unwrap_err();

    // Only the sweeper still has a reason to list the leases.
    sleep(Duration::from_secs(1)).await; // virtual: the clock is paused
    race.wire.until(OpCode::GetChildren, race.wire.count(OpCode::GetChildren) + 1).await;
}
