//! An operator deletes the node of a client that waits. That client must not become a second
//! holder.

use futures::future::{BoxFuture, FutureExt};
use znode::Client;
use znode::proto::OpCode;
use znode_recipes::{Guard, Layout, LeaderLatch, LockOptions, Mutex, ReadWriteLock};
use znode_tests::support::spawn;

use crate::fixture::{Fixture, LOCK, children_are, contenders, delete, is_pending, soon};

type Acquire = fn(&Client) -> BoxFuture<'static, Guard>;

#[tokio::test]
async fn waiter_whose_node_was_deleted_queues_behind_the_next_holder() {
    let recipes: [Acquire; 2] = [
        |client| Mutex::new(client, LOCK).lock().map(Result::unwrap).boxed(),
        |client| LeaderLatch::new(client, LOCK).lead().map(Result::unwrap).boxed(),
    ];
    for acquire in recipes {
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
