//! What follows the servers' data shows this data again after the servers were restored from a
//! backup, or wiped and filled again. These tests run on our servers only.

use std::time::Duration;

use tokio::time::sleep;
use znode::{Client, ConnectOptions, CreateMode, Supervisor, Version};
use znode_recipes::{Cache, CacheChange, Configuration, Subscription};
use znode_testing::{Fault, Simulation, TestingServer, World};

use crate::cache::supervised::Replaceable;
use crate::fixture::soon;

const MINUTE: Duration = Duration::from_secs(60);

async fn create(client: &Client, path: &str, data: &str) {
    client.create(path, data, CreateMode::Persistent).await.unwrap();
}

async fn publish(client: &Client, seen: Option<u64>, text: &str) {
    Configuration::<String>::new(client, "/motd").publish(seen, &text.to_owned()).await.unwrap();
}

async fn supervise(world: &World) -> Supervisor {
    let options = world.linked(ConnectOptions::new());
    Supervisor::connect(options, &world.cluster().connect_string()).await.unwrap()
}

/// Restores the backup, and writes until the ids of the lost transactions are in use again.
async fn restore(world: &World) {
    world.apply(Fault::Restore).await;
    let client = world.connect().await.unwrap();
    for _ in 0..30 {
        client.set_data("/", "", Version::ANY).await.unwrap();
    }
    sleep(2 * MINUTE).await; // virtual: the clock is paused
}

/// The restored parent has the same metadata as at the time when the cache listed its children.
#[test]
fn cache_finds_a_node_that_a_backup_has_brought_back() {
    Simulation::new(1).without_sockets().run(|world| async move {
        let client = world.connect().await.unwrap();
        for path in ["/hosts", "/hosts/a", "/hosts/b"] {
            create(&client, path, "").await;
        }
        world.apply(Fault::Backup).await;
        let supervisor = supervise(&world).await;
        let cache = Cache::supervised_children(&supervisor, "/hosts").start().await.unwrap();
        let mut changes = cache.changes();
        client.delete("/hosts/b", Version::ANY).await.unwrap();
        assert!(matches!(changes.recv().await, Some(Ok(CacheChange::Deleted(_)))));
        restore(&world).await;
        assert!(cache.is_current());
        assert_eq!(cache.nodes().len(), 2);
    });
}

#[test]
fn subscription_returns_to_the_settings_of_a_backup() {
    Simulation::new(1).without_sockets().run(|world| async move {
        let client = world.connect().await.unwrap();
        publish(&client, None, "saved").await;
        world.apply(Fault::Backup).await;
        publish(&client, Some(1), "lost").await;
        let supervisor = supervise(&world).await;
        let mut motd = Subscription::<String>::supervised(&supervisor, "/motd", "host");
        assert_eq!(motd.recv().await.unwrap().unwrap().settings, "lost");
        restore(&world).await;
        let now = motd.recv().await.unwrap().unwrap();
        assert_eq!((now.version, now.settings.as_str(), motd.is_current()), (1, "saved", true));
    });
}

/// Both servers are filled by the same steps, so other data has the same transaction ids.
#[tokio::test(start_paused = true)]
async fn followers_notice_other_data_with_the_same_transaction_ids() {
    let filled = async |text: &str| {
        let server = TestingServer::start().await.unwrap();
        let client = server.connect().await.unwrap();
        create(&client, "/tree", text).await;
        create(&client, &format!("/tree/{text}"), "").await;
        publish(&client, None, text).await;
        (server, client)
    };
    let (first, _client) = filled("old").await;
    let (second, client) = filled("refilled").await;
    for _ in 0..10 {
        client.set_data("/", "", Version::ANY).await.unwrap();
    }
    let servers = Replaceable::new(&first);
    let options = ConnectOptions::new().connector(servers.clone());
    let supervisor = Supervisor::connect(options, &first.connect_string()).await.unwrap();
    let cache = Cache::supervised_tree(&supervisor, "/tree").start().await.unwrap();
    let mut data = supervisor.watch_data("/tree");
    let mut names = supervisor.watch_children("/tree");
    let mut motd = Subscription::<String>::supervised(&supervisor, "/motd", "host");
    for text in ["old", "refilled"] {
        if text == "refilled" {
            servers.replace(&second);
            first.stop().await;
            sleep(MINUTE).await; // virtual: the clock is paused
        }
        assert_eq!(soon(data.recv()).await.unwrap().unwrap().unwrap().0, text);
        assert_eq!(soon(names.recv()).await.unwrap().unwrap().unwrap().0, [text]);
        assert_eq!(soon(motd.recv()).await.unwrap().unwrap().settings, text);
        assert!(cache.is_current() && motd.is_current());
        assert_eq!(*cache.get("/tree").unwrap().data, *text.as_bytes());
        assert!(cache.get(&format!("/tree/{text}")).is_some() && cache.nodes().len() == 2);
    }
}
