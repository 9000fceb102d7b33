//! The order in which busy consumers get the items of a queue.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use znode_recipes::Queue;
use znode_testing::{ClusterSpec, Fault, Simulation};
use znode_tests::support::size;

const MS: Duration = Duration::from_millis(1);

/// Returns by how many places each item is displaced, in ascending order. The items are put in
/// batches, and each consumer acknowledges its items in tasks.
fn displacements(consumers: usize, items: usize, batch: usize) -> Vec<usize> {
    let simulation = Simulation::new(1).cluster(ClusterSpec::new(1)).without_sockets();
    let taken = simulation.run(|world| async move {
        let taken = Arc::new(Mutex::new(Vec::<usize>::new()));
        for consumer in 0..consumers {
            let queue = Queue::new(&world.connect().await.unwrap(), "/jobs");
            world.apply(Fault::SlowLink(consumer, MS)).await;
            let (spawner, taken) = (world.clone(), Arc::clone(&taken));
            world.spawn(async move {
                while let Ok(item) = queue.take().await {
                    taken
                        .lock()
                        .unwrap()
                        .push(str::from_utf8(item.data()).unwrap().parse().unwrap());
                    let clock = spawner.clone();
                    spawner.spawn(async move {
                        clock.random_pause(200 * MS).await;
                        item.ack().await.unwrap();
                    });
                }
            });
        }
        let producer = Queue::new(&world.connect().await.unwrap(), "/jobs");
        for first in (0..items).step_by(batch) {
            producer.put_all((first..first + batch).map(|nth| nth.to_string())).await.unwrap();
            world.random_pause(300 * MS).await;
        }
        while producer.item_count().await.unwrap() > 0 {
            world.random_pause(300 * MS).await;
        }
        taken.lock().unwrap().clone()
    });
    assert_eq!(taken.len(), items);
    let mut places: Vec<_> =
        taken.iter().enumerate().map(|(at, item)| at.abs_diff(*item)).collect();
    places.sort_unstable();
    places
}

#[test]
fn only_consumer_keeps_the_order_while_it_acknowledges_in_tasks() {
    assert_eq!(displacements(1, 600, 50).last(), Some(&0));
}

/// The large form prints the figures of the manual.
#[test]
fn several_consumers_get_each_item_of_a_backlog_once() {
    let items = size(200, 1_000);
    for consumers in [2, 8] {
        let places = displacements(consumers, items, items);
        println!(
            "{consumers} consumers: median {}, maximum {}",
            places[items / 2],
            places[items - 1]
        );
    }
}
