//! Recipes whose client has a chroot that does not exist.

use futures::future::BoxFuture;
use znode::Client;
use znode_recipes::{
    AtomicValue, Barrier, Configuration, Counter, Mutex, Queue, Semaphore, ShardedQueue,
    SimpleQueue,
};

use crate::fixture::{Fixture, soon};

/// A write by a recipe, and the text of its error.
type Write = fn(Client) -> BoxFuture<'static, Option<String>>;

macro_rules! writes {
    ($($name:literal => |$client:ident| $write:expr,)*) => {
        [$(($name, (|$client| {
            Box::pin(async move { $write.await.err().map(|error| error.to_string()) })
        }) as Write),)*]
    };
}

/// The user must create the chroot. Recipes do not, so all their requests fail until it exists. The
/// errors name the chroot.
#[tokio::test]
async fn recipes_fail_quickly_if_the_chroot_is_missing() {
    let writes = writes! {
        "Configuration::publish" => |client| {
            let settings = Configuration::<String>::new(&client, "/one");
            async move { settings.publish(None, &"x".to_owned()).await }
        },
        "Configuration::stage" => |client| {
            let settings = Configuration::<String>::new(&client, "/one");
            async move { settings.stage(None, &"x".to_owned(), 10).await }
        },
        "Counter::add" => |client| {
            let counter = Counter::<i64>::new(&client, "/one");
            async move { counter.add(1).await }
        },
        "Barrier::close" => |client| {
            let barrier = Barrier::new(&client, "/one");
            async move { barrier.close().await }
        },
        "Mutex::lock" => |client| {
            let mutex = Mutex::new(&client, "/one");
            async move { mutex.lock().await }
        },
        "Queue::put" => |client| {
            let queue = Queue::new(&client, "/one");
            async move { queue.put("x").await }
        },
        "Semaphore::acquire" => |client| {
            let semaphore = Semaphore::with_shared_limit(&client, "/one", "/two", 1);
            async move { semaphore.acquire().await }
        },
        "Semaphore::set_permits" => |client| {
            let semaphore = Semaphore::with_shared_limit(&client, "/one", "/two", 1);
            async move { semaphore.set_permits(2).await }
        },
        "ShardedQueue::put" => |client| {
            let queue = ShardedQueue::new(&client, "/one");
            async move { queue.put("x").await }
        },
        "AtomicValue::set" => |client| {
            let value = AtomicValue::new(&client, "/one");
            async move { value.set("x").await }
        },
        "SimpleQueue::put" => |client| {
            let queue = SimpleQueue::new(&client, "/one");
            async move { queue.put("x").await }
        },
    };
    let fixture = Fixture::start().await;
    for (name, write) in writes {
        let (client, wire) = fixture.connect_wired().await;
        let before = wire.requests();
        let lost = client.with_chroot("/missing").unwrap();
        let error = soon(write(lost)).await;
        let error = error.unwrap_or_else(|| panic!("{name} has written into a missing chroot"));
        assert!(error.contains("/missing\" does not exist"), "{name}: {error}");
        client.sync("/").await.unwrap();
        let requests = wire.requests() - before;
        assert!(requests <= 20, "{name} has made {requests} requests");
    }
}
