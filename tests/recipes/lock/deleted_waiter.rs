//! An operator deletes the node of a client that waits. That client must not become a second
//! holder. Events cannot tell it whether it has the lock; only a list of the queue can.

use futures::future::{BoxFuture, FutureExt};
use znode::proto::OpCode;
use znode::{Acl, Client, CreateMode, Op, Perms, Version};
use znode_recipes::{Guard, Layout, LeaderLatch, LockOptions, Mutex, ReadWriteLock};
use znode_tests::support::{Task, Wire, spawn};

use crate::fixture::{Fixture, LOCK, children_are, contenders, delete, is_pending, soon};

type Acquire = fn(&Client) -> BoxFuture<'static, Guard>;

const RECIPES: [Acquire; 2] = [
    |client| Mutex::new(client, LOCK).lock().map(Result::unwrap).boxed(),
    |client| LeaderLatch::new(client, LOCK).lead().map(Result::unwrap).boxed(),
];

/// A holder, and two clients that wait behind it.
struct Three {
    operator: Client,
    first: Guard,
    second: Task<Guard>,
    second_node: String,
    second_wire: Wire,
    third: Task<Guard>,
}

impl Three {
    async fn queue(fixture: &Fixture, acquire: Acquire) -> Self {
        let operator = fixture.connect().await;
        let first = soon(acquire(&fixture.connect().await)).await;
        let (client, second_wire) = fixture.connect_wired().await;
        let second = spawn(acquire(&client));
        second_wire.until(OpCode::GetData, 1).await;
        // After this reply, the server has set the watch.
        soon(client.sync("/")).await.unwrap();
        let second_node = format!("{LOCK}/{}", contenders(&operator).await[1]);
        let third = spawn(acquire(&fixture.connect().await));
        children_are(&operator, 3).await;
        Self { operator, first, second, second_node, second_wire, third }
    }
}

/// Checks that the second client gets the lock after the third one, and with a new node.
async fn second_follows_third(mut second: Task<Guard>, third: Task<Guard>, operator: &Client) {
    let third = soon(third).await.unwrap();
    tokio::select! {
        biased;
        _ = &mut second => panic!("two clients hold the lock"),
        () = children_are(operator, 2) => {}
    }
    let token = third.token();
    third.release().await.unwrap();
    let second = soon(second).await.unwrap();
    assert!(second.token() > token);
    second.release().await.unwrap();
}

/// The server sends an event for each deletion. On a slow link, the first one arrives alone, and
/// looks like a release.
#[tokio::test]
async fn waiter_whose_node_is_deleted_in_one_transaction_with_the_holders_gets_no_guard() {
    for acquire in RECIPES {
        for order in [[0, 1], [1, 0]] {
            let fixture = Fixture::start().await;
            let Three { operator, first, second, second_node, second_wire, third } =
                Three::queue(&fixture, acquire).await;
            second_wire.slow(4_000);
            let nodes = [first.path(), &second_node];
            let deletions = order.map(|at| Op::delete(nodes[at], Version::ANY));
            soon(operator.multi(deletions)).await.unwrap();
            second_follows_third(second, third, &operator).await;
        }
    }
}

/// Apache ZooKeeper 3.9.6 sends no event for a node that the client may not read.
#[tokio::test]
async fn waiter_whose_node_is_deleted_without_an_event_gets_no_guard() {
    for acquire in RECIPES {
        let fixture = Fixture::start().await;
        let Three { operator, first, second, second_node, third, .. } =
            Three::queue(&fixture, acquire).await;
        // The third client watches the same node, and would miss its deletion, too.
        third.abort();
        children_are(&operator, 2).await;
        let unreadable = [Acl::new(Perms::ADMIN, "world", "anyone").unwrap()];
        soon(operator.set_acl(&second_node, &unreadable, Version::ANY)).await.unwrap();
        delete(&operator, &second_node).await.unwrap();
        let third = spawn(acquire(&fixture.connect().await));
        children_are(&operator, 2).await;
        first.release().await.unwrap();
        second_follows_third(second, third, &operator).await;
    }
}

/// No node that the waiter knows has changed, except by the release.
#[tokio::test]
async fn waiter_waits_for_a_node_that_was_restored_ahead_of_the_holder() {
    let fixture = Fixture::start().await;
    let (operator, mutex) = (fixture.connect().await, RECIPES[0]);
    let former = soon(mutex(&operator)).await;
    let former_node = former.path().to_owned();
    let holder = spawn(mutex(&operator));
    children_are(&operator, 2).await;
    former.release().await.unwrap();
    let holder = soon(holder).await.unwrap();
    let (client, wire) = fixture.connect_wired().await;
    let mut waiter = spawn(mutex(&client));
    wire.until(OpCode::GetData, 1).await;

    soon(operator.create(&former_node, "", CreateMode::Persistent)).await.unwrap();
    holder.release().await.unwrap();
    tokio::select! {
        biased;
        _ = &mut waiter => panic!("the lock was granted although another node is ahead"),
        () = wire.until(OpCode::GetData, 2) => {}
    }
    delete(&operator, &former_node).await.unwrap();
    soon(waiter).await.unwrap().release().await.unwrap();
}

#[tokio::test]
async fn waiter_whose_node_was_deleted_queues_behind_the_next_holder() {
    for acquire in RECIPES {
        let fixture = Fixture::start().await;
        let operator = fixture.connect().await;
        let first = soon(acquire(&fixture.connect().await)).await;
        let (client, wire) = fixture.connect_wired().await;
        let mut second = spawn(acquire(&client));
        wire.until(OpCode::GetData, 1).await;
        let names = contenders(&operator).await;
        let name = names.iter().find(|name| !first.path().ends_with(*name)).unwrap();
        delete(&operator, &format!("{LOCK}/{name}")).await.unwrap();
        let third = spawn(acquire(&fixture.connect().await));
        children_are(&operator, 2).await;

        first.release().await.unwrap();
        let third = soon(third).await.unwrap();
        wire.until(OpCode::GetData, 2).await;
        assert!(is_pending(&mut second));
        third.release().await.unwrap();
        soon(second).await.unwrap().release().await.unwrap();
    }
}

/// With kazoo's names, both recipes see each other's nodes. A downgrade deletes the node for which
/// the mutex waits, and creates another one at the same place.
#[tokio::test]
async fn mutex_is_not_granted_beside_a_downgraded_writer() {
    let fixture = Fixture::start().await;
    let options = LockOptions::new().layout(Layout::Kazoo);
    let lock = ReadWriteLock::new(&fixture.connect().await, LOCK).with_options(options.clone());
    let writer = soon(lock.write()).await.unwrap();
    let (client, wire) = fixture.connect_wired().await;
    let waiter = spawn(Mutex::new(&client, LOCK).with_options(options).lock());
    wire.until(OpCode::GetData, 1).await;
    let _reader = soon(writer.downgrade()).await.unwrap();
    let error = soon(waiter).await.unwrap().unwrap_err();
    assert_eq!(error.kind(), znode_recipes::LockErrorKind::OtherRecipe);
}
