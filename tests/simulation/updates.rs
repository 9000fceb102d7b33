//! Conflicts of `Client::update` and `Client::transact`: their backoff, and their turns.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;

use futures::future::join_all;
use tokio::time::{interval, sleep, timeout};
use znode::{Client, CreateMode, ErrorKind, Outcome, Version};
use znode_testing::{ClusterSpec, Fault, Simulation};

use crate::SECOND;
use crate::slow_link::Link;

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

/// Makes 100 calls a second for one node, through a stall of 15 s.
/// Returns how many calls succeed in the ten seconds that begin half a minute after the stall.
fn successes_after_a_stall<F>(call: impl Fn(Client) -> F) -> u32
where
    F: Future<Output = Result<(), znode::Error>> + Send + 'static,
{
    let call = &call;
    Simulation::new(1).cluster(ClusterSpec::new(1)).without_sockets().run(|world| async move {
        let client = Link::new(&world).client(&world).await;
        client.create("/state", [0; 1_000], CreateMode::Persistent).await.unwrap();

        let successes = Arc::new(AtomicU32::new(0));
        let mut ticks = interval(SECOND / 100);
        for tick in 0..5_600 {
            ticks.tick().await;
            match tick {
                100 => world.apply(Fault::Pause(1)).await,
                1_600 => world.apply(Fault::Resume(1)).await,
                4_600 => successes.store(0, Relaxed),
                _ => {}
            }
            let (calling, successes) = (call(client.clone()), Arc::clone(&successes));
            world.spawn(timeout(30 * SECOND, async move {
                successes.fetch_add(u32::from(calling.await.is_ok()), Relaxed);
            }));
        }
        successes.load(Relaxed)
    })
}

#[test]
fn busy_updates_recover_from_a_stall() {
    let update = async |client: Client| client.update("/state", Clone::clone).await.map(drop);
    let successes = successes_after_a_stall(update);
    assert!(successes >= 900, "{successes}");
}

#[test]
fn busy_transactions_recover_from_a_stall() {
    let successes = successes_after_a_stall(async |client: Client| {
        let copying = client.transact(async |tx| {
            tx.set("/state", tx.get("/state").await?.unwrap_or_default());
            Ok(())
        });
        copying.await
    });
    assert!(successes >= 900, "{successes}");
}

#[test]
fn updates_that_are_not_polled_delay_the_others_only_for_seconds() {
    Simulation::new(1).without_sockets().run(|world| async move {
        let client = world.connect().await.unwrap();
        world.apply(Fault::SlowLink(0, SECOND / 100)).await;
        client.create("/n", "", CreateMode::Persistent).await.unwrap();
        let add_mark = || client.update("/n", |marks| [&marks[..], b"|"].concat());

        // All but one have had a conflict, and wait for their turns.
        let mut parked = pin!(join_all((0..200).map(|_| add_mark())));
        assert!(timeout(SECOND / 10, &mut parked).await.is_err());
        timeout(10 * SECOND, add_mark()).await.unwrap().unwrap();

        assert!(parked.await.iter().all(Result::is_ok));
        assert_eq!(client.get_data("/n").await.unwrap().0.len(), 201);
    });
}

#[test]
fn transactions_that_only_read_the_changed_node_retry_side_by_side() {
    Simulation::new(1).without_sockets().run(|world| async move {
        let client = world.connect().await.unwrap();
        world.apply(Fault::SlowLink(0, SECOND / 100)).await;
        client.create("/settings", "old", CreateMode::Persistent).await.unwrap();
        let since = world.elapsed();

        let copy = async |number| {
            let copying = client.transact(async |tx| {
                let settings = tx.get("/settings").await?.unwrap_or_default();
                tx.create(&format!("/copy-{number}"), settings, CreateMode::Persistent);
                Ok(())
            });
            copying.await.unwrap();
        };
        let change = async { client.set_data("/settings", "new", Version::ANY).await.unwrap() };
        tokio::join!(join_all((0..30).map(copy)), change);

        assert_eq!(client.get_data("/copy-29").await.unwrap().0, "new");
        assert!(world.elapsed() - since < SECOND / 4, "{:?}", world.elapsed() - since);
    });
}

/// The calls overlap, and so write more often than once in two round trips. One of them conflicts.
#[test]
fn conflict_leaves_no_backlog_of_updates() {
    Simulation::new(1).cluster(ClusterSpec::new(1)).without_sockets().run(|world| async move {
        let client = world.connect().await.unwrap();
        world.apply(Fault::SlowLink(0, SECOND / 100)).await;
        client.create("/n", "", CreateMode::Persistent).await.unwrap();
        let since = world.elapsed();

        let update = async |number: u32| {
            sleep(number * SECOND / 35).await; // virtual: the clock is paused
            client.update("/n", Clone::clone).await.unwrap();
        };
        join_all((0..350).chain([0]).map(update)).await;
        assert!(world.elapsed() - since < 11 * SECOND, "{:?}", world.elapsed() - since);
    });
}

#[test]
fn deadline_of_requests_does_not_end_a_call_that_waits_for_its_turn() {
    Simulation::new(1).without_sockets().run(|world| async move {
        let client = world.connect().await.unwrap().with_deadline(SECOND / 2);
        world.apply(Fault::SlowLink(0, SECOND / 100)).await;
        client.create("/n", "", CreateMode::Persistent).await.unwrap();
        let results = join_all((0..60).map(|_| client.update("/n", Clone::clone))).await;
        assert!(results.iter().all(Result::is_ok));
    });
}

/// Another process always writes before the slow closures have finished.
#[test]
fn slow_transactions_that_keep_losing_do_not_hold_up_an_update() {
    Simulation::new(1).without_sockets().run(|world| async move {
        let (client, rival) = (world.connect().await.unwrap(), world.connect().await.unwrap());
        client.create("/n", "", CreateMode::Persistent).await.unwrap();

        let slow = |_| {
            client.transact(async |tx| {
                tx.set("/n", tx.get("/n").await?.unwrap_or_default());
                sleep(SECOND / 3).await; // virtual: the clock is paused
                rival.set_data("/n", "", Version::ANY).await.map(drop)
            })
        };
        let mut losing = pin!(join_all((0..20).map(slow)));
        assert!(timeout(SECOND, &mut losing).await.is_err());

        let mut is_first = true;
        let overtaken_once = client.update("/n", |_| {
            if std::mem::take(&mut is_first) {
                drop(client.set_data("/n", "", Version::ANY));
            }
            ""
        });
        tokio::select! {
            updated = timeout(2 * SECOND, overtaken_once) => assert!(updated.unwrap().is_ok()),
            _ = losing => panic!("the transactions have ended first"),
        }
    });
}
