//! Conflicts of `Client::update`, and its backoff.

use futures::future::join_all;
use znode::{CreateMode, ErrorKind, Outcome, Version};
use znode_testing::{Fault, Simulation};

use crate::SECOND;

/// There are more clients than an update has attempts, and only one wins each round of a race.
#[test]
fn crowd_of_updates_succeeds_because_it_backs_off() {
    const CLIENTS: usize = 120;

    Simulation::new(1).without_sockets().run(|world| async move {
        let mut clients = Vec::new();
        for link in 0..CLIENTS {
            clients.push(world.connect().await.unwrap());
            world.apply(Fault::SlowLink(link, SECOND / 1000)).await;
        }
        clients[0].create("/marks", "", CreateMode::Persistent).await.unwrap();

        let add_mark = |marks: &bytes::Bytes| [&marks[..], b"|"].concat();
        let results =
            join_all(clients.iter().map(|client| client.update("/marks", add_mark))).await;

        assert_eq!(results.iter().filter(|result| result.is_err()).count(), 0);
        clients[0].sync("/").await.unwrap();
        assert_eq!(clients[0].get_data("/marks").await.unwrap().0.len(), CLIENTS);
        let requests: u64 = (0..CLIENTS).map(|link| world.requests(link)).sum();
        assert!(requests <= 30 * CLIENTS as u64, "{requests} requests");
    });
}

#[test]
fn update_gives_up_after_a_hundred_conflicts_and_within_twenty_seconds() {
    Simulation::new(1).without_sockets().run(|world| async move {
        let client = world.connect().await.unwrap();
        client.create("/n", "", CreateMode::Persistent).await.unwrap();
        let since = world.elapsed();

        // In each attempt, another write is sent before the write of the update.
        let overtaken = client.update("/n", |_| {
            drop(client.set_data("/n", "", Version::ANY));
            ""
        });
        let error = overtaken.await.unwrap_err();

        assert_eq!((error.kind(), error.outcome()), (ErrorKind::BadVersion, Outcome::Rejected));
        assert_eq!(client.get_data("/n").await.unwrap().1.version, Version(100));
        assert!(world.elapsed() - since < 20 * SECOND);
    });
}
