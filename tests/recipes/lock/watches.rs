//! Which nodes the holders and waiters of a lock watch, and whom a change wakes.

use futures::StreamExt;
use tokio::runtime::Handle;
use znode::Client;
use znode::proto::OpCode;
use znode_recipes::{Guard, LeaderLatch, Mutex};

use crate::fixture::{Fixture, LOCK, children_are, contenders, is_pending, make_lock, soon};
use znode_tests::support::{Task, Wire, size, spawn};

#[tokio::test]
async fn guard_starts_a_task_only_if_its_holder_asks_for_the_state() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    make_lock(&client).await;
    let tasks = || Handle::current().metrics().num_alive_tasks();
    let before = tasks();
    let guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    assert_eq!(tasks(), before);
    assert!(guard.state().is_held());
    assert_eq!(tasks(), before + 1);
    soon(guard.release()).await.unwrap();
}

#[tokio::test]
async fn learning_of_a_new_leader_takes_three_requests() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let other = fixture.connect().await;
    let mut guard = soon(LeaderLatch::new(&other, LOCK).lead()).await.unwrap();
    let mut changes = LeaderLatch::new(&client, LOCK).changes();
    soon(changes.next()).await.unwrap().unwrap();
    for _ in 0..3 {
        let before = wire.requests();
        let next = spawn(LeaderLatch::new(&other, LOCK).lead());
        children_are(&other, 2).await;
        let mut changed = spawn(async move { (changes.next().await, changes) });
        wire.until(OpCode::GetData, wire.count(OpCode::GetData) + 1).await;
        assert!(is_pending(&mut changed));
        soon(guard.release()).await.unwrap();
        guard = soon(next).await.unwrap().unwrap();
        let leader;
        (leader, changes) = soon(changed).await.unwrap();
        assert_eq!(leader.unwrap().unwrap().unwrap().epoch, guard.token());
        assert_eq!(wire.requests() - before, 3);
    }
}

#[tokio::test]
async fn detecting_the_loss_of_a_lock_takes_one_additional_request() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    make_lock(&client).await;
    let mutex = Mutex::new(&client, LOCK);
    let asks: [fn(&Guard); 5] = [
        |guard| drop(guard.lost()),
        |guard| drop(guard.states()),
        |guard| drop(guard.revoked()),
        |guard| drop(guard.run(async {})),
        |guard| assert!(guard.state().is_held()),
    ];
    for ask in asks {
        let (before, reads) = (wire.requests(), wire.count(OpCode::GetData));
        let guard = soon(mutex.lock()).await.unwrap();
        for ask in [ask, asks[0]] {
            ask(&guard);
        }
        wire.until(OpCode::GetData, reads + 1).await;
        guard.release().await.unwrap();
        assert_eq!(wire.requests() - before, 4);
    }
    fixture.nothing_left().await;
}

/// The third contender watches the node of the second one. When that is deleted, the lock is free
/// only if it was the first node.
#[tokio::test]
async fn the_third_contender_keeps_waiting_when_the_second_contender_gives_up() {
    let fixture = Fixture::start().await;
    let a = soon(Mutex::new(&fixture.connect().await, LOCK).lock()).await.unwrap();
    let (client, b_wire) = fixture.connect_wired().await;
    let b = spawn(Mutex::new(&client, LOCK).lock());
    b_wire.until(OpCode::GetData, 1).await;
    let (client, c_wire) = fixture.connect_wired().await;
    let mut c = spawn(Mutex::new(&client, LOCK).lock());
    c_wire.until(OpCode::GetData, 1).await;
    b.abort();
    // The third client has listed the contenders again, and waits for the holder.
    c_wire.until(OpCode::GetData, 2).await;
    soon(client.sync("/")).await.unwrap();
    assert!(is_pending(&mut c), "two clients hold the lock");
    assert_eq!(c_wire.count(OpCode::GetChildren), 2);
    a.release().await.unwrap();
    soon(c).await.unwrap().unwrap().release().await.unwrap();
    fixture.nothing_left().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_released_lock_wakes_only_one_waiting_contender() {
    const CLIENTS: usize = 20;

    let each = size(10, 50);
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let holder = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    let (mut waiters, mut wires) = (Vec::new(), Vec::new());
    for _ in 0..CLIENTS {
        let (client, wire) = fixture.connect_in_memory().await;
        let mutex = Mutex::new(&client, LOCK);
        waiters.extend((0..each).map(|_| {
            let lock = mutex.lock();
            spawn(async move { lock.await.unwrap().release().await.unwrap() })
        }));
        wire.until(OpCode::Create2, each).await;
        wire.until(OpCode::GetData, 1).await;
        soon(client.sync("/")).await.unwrap();
        wires.push(wire);
    }
    holder.release().await.unwrap();
    for waiter in waiters {
        soon(waiter).await.unwrap();
    }
    let total = |op| wires.iter().map(|wire| wire.count(op)).sum::<usize>();
    let notifications: usize = wires.iter().map(Wire::notifications).sum();
    // A call needs no event if the node ahead is gone before it asks.
    assert!(notifications <= CLIENTS * each, "at most one event for each release");
    assert_eq!(total(OpCode::Create2), CLIENTS * each);
    assert_eq!(total(OpCode::Delete), CLIENTS * each);
    // A contender looks at the queue when it is woken. Only few look at the beginning, too.
    let looks = total(OpCode::GetChildren) + total(OpCode::MultiRead);
    assert!(looks < 3 * CLIENTS * each / 2, "{looks}");
    assert!(total(OpCode::GetData) < 3 * CLIENTS * each / 2);
    fixture.nothing_left().await;
}

#[tokio::test]
async fn a_contender_watches_only_the_node_before_its_own_node() {
    const WAITERS: usize = 10;

    let fixture = Fixture::start().await;
    let (client, holder_wire) = fixture.connect_wired().await;
    let holder = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    let (mut waiters, mut wires) = (Vec::new(), Vec::new());
    for number in 0..WAITERS {
        let (client, wire) = fixture.connect_wired().await;
        waiters.push(spawn(Mutex::new(&client, LOCK).lock()));
        wire.until(OpCode::GetData, 1).await;
        wires.push((client, wire));
        assert_eq!(contenders(&client_of(&wires)).await.len(), number + 2);
    }
    // The holder watches its own node, and each waiter watches the node of the contender before it.
    drop(holder.lost());
    holder_wire.until(OpCode::GetData, 1).await;
    soon(client.sync("/")).await.unwrap();
    let mut watched = fixture.watched().await;
    let total = watched.len();
    assert_eq!(total, 1 + WAITERS);
    watched.sort();
    watched.dedup();
    assert_eq!(
        watched.len(),
        WAITERS,
        "two clients watch the holder's node, and none the last one's"
    );

    let requests: Vec<_> = wires.iter().map(|(_, wire)| wire.requests()).collect();
    holder.release().await.unwrap();
    let guard = soon(waiters.remove(0)).await.unwrap().unwrap();
    for (client, _) in &wires {
        // Other notifications, if any, arrive before this reply.
        soon(client.sync("/")).await.unwrap();
    }
    let notified: Vec<_> = wires.iter().map(|(_, wire)| wire.notifications()).collect();
    assert_eq!(notified.iter().sum::<usize>(), 1, "{notified:?}");
    assert_eq!(notified[0], 1);
    for (at, (_, wire)) in wires.iter().enumerate().skip(1) {
        assert_eq!(wire.requests() - requests[at], 1, "the sync, and nothing else");
    }
    waiters.iter().for_each(Task::abort);
    drop(guard);
    children_are(&client, 0).await;
    fixture.nothing_left().await;
}

fn client_of(wires: &[(Client, Wire)]) -> Client {
    wires.last().unwrap().0.clone()
}

#[tokio::test]
async fn a_contender_that_gives_up_wakes_only_the_next_contender() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let holder = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    let mut waiters = Vec::new();
    for _ in 0..3 {
        let (client, wire) = fixture.connect_wired().await;
        let waiter = spawn(Mutex::new(&client, LOCK).lock());
        wire.until(OpCode::GetData, 1).await;
        waiters.push((waiter, client, wire));
    }
    let (first, middle, last) = (waiters.remove(0), waiters.remove(0), waiters.remove(0));
    let before = first.2.requests();
    middle.0.abort();
    children_are(&client, 3).await;
    // The last contender lists again, and now waits for the first one.
    last.2.until(OpCode::GetData, 2).await;
    assert_eq!(first.2.requests(), before);
    assert_eq!(first.2.notifications(), 0);
    assert!(!first.0.is_finished() && !last.0.is_finished());

    holder.release().await.unwrap();
    let guard = soon(first.0).await.unwrap().unwrap();
    assert!(!last.0.is_finished());
    guard.release().await.unwrap();
    drop(soon(last.0).await.unwrap().unwrap());
    fixture.nothing_left().await;
}
