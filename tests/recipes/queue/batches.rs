//! Nodes with several items or none, as Curator's `putMulti` creates them.

use znode::{CreateMode, Parents};
use znode_recipes::Queue;
use znode_tests::support::Capture;

use super::{QUEUE, next, queue};
use crate::race::Race;

#[tokio::test(start_paused = true)]
async fn data_warns_unless_its_node_has_exactly_one_item() {
    for (items, expected) in [(0, 1..=10), (1, 0..=0), (3, 1..=10)] {
        let (log, _recording) = Capture::start();
        let warnings = || log.text().matches("Delivery::items").count();
        let Race { client, server: _server, .. } = Race::start().await;
        // The version, each item with its length, and the end mark.
        let batch = [&[0, 1, 0, 1][..], &[1, 0, 0, 0, 1, b'a'].repeat(items), &[2]].concat();
        let path = format!("{QUEUE}/queue-");
        let mode = CreateMode::PersistentSequential;
        client.create_with_parents(&path, batch, mode, Parents::Persistent).await.unwrap();

        // The library moves the whole batch.
        let dead_letters = Queue::new(&client, "/dead");
        next(&queue(&client).with_dead_letters(&dead_letters, 1)).await.nack().await.unwrap();
        let delivery = next(&dead_letters).await;
        assert_eq!(delivery.items().len(), items);
        assert_eq!(warnings(), 0);

        for _ in 0..100 {
            assert_eq!(delivery.data().len(), items.min(1));
        }
        assert!(expected.contains(&warnings()), "{items} items: {} warnings", warnings());
    }
}
