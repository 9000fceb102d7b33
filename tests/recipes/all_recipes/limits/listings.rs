//! Lists of children that are longer than the limit for requests. Servers send such lists, and
//! recipes can read them.

use futures::future::try_join_all;
use znode::__private::proto::FRAME_LEN_MAX;
use znode::{Client, CreateMode};
use znode_recipes::{Barrier, Cache, Counter, Group, Mutex, Queue};
use znode_tests::support::if_free;

use crate::fixture::{Fixture, soon};

/// The number of foreign nodes. Each name has 250 characters, so the list is longer than the limit
/// for a frame.
const NAMES: usize = 4_500;
const ALL: &str = "/all";

/// Creates nodes that belong to no recipe, and returns their names.
async fn create_foreign_nodes(client: &Client) -> Vec<String> {
    soon(client.create(ALL, "", CreateMode::Persistent)).await.unwrap();
    let names: Vec<String> = (0..NAMES).map(|nth| format!("{nth:0250}")).collect();
    let paths = names.iter().map(|name| format!("{ALL}/{name}"));
    for some in paths.collect::<Vec<_>>().chunks(500) {
        let made = some.iter().map(|path| client.create(path, "", CreateMode::Persistent));
        soon(try_join_all(made)).await.unwrap();
    }
    names
}

/// The list of these nodes is longer than the limit for a request.
#[tokio::test]
async fn recipes_work_beside_a_very_large_number_of_foreign_nodes() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let names = create_foreign_nodes(&client).await;
    let list = soon(client.get_children(ALL)).await.unwrap();
    assert!(list.iter().map(|name| 4 + name.len()).sum::<usize>() > FRAME_LEN_MAX);

    let queue = Queue::new(&client, ALL);
    soon(queue.put("item")).await.unwrap();
    let delivery = soon(queue.take()).await.unwrap();
    assert_eq!(delivery.data(), b"item");
    soon(delivery.ack()).await.unwrap();

    let mutex = Mutex::new(&client, ALL);
    let guard = soon(mutex.lock()).await.unwrap();
    assert!(soon(if_free(mutex.try_lock())).await.unwrap().is_none());
    soon(guard.release()).await.unwrap();

    let members = soon(Group::new(&client, ALL).members()).await.unwrap();
    assert_eq!(members.len(), NAMES);
    let cache = soon(Cache::children(&client, ALL).nodes_max(NAMES).start()).await.unwrap();
    assert_eq!(cache.nodes().len(), NAMES);

    // Recipes at other paths are not affected.
    assert_eq!(soon(Counter::<i64>::new(&client, "/count").add(1)).await.unwrap(), 1);
    assert!(!soon(Barrier::new(&client, "/gate").is_closed()).await.unwrap());
    let mut left = soon(client.get_children(ALL)).await.unwrap();
    left.sort_unstable();
    assert_eq!(left, names);
}
