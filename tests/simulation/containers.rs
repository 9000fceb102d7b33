//! Data at or above a lock stays under ACLs with several identities, while locks come and go, calls
//! are cancelled, and the servers remove containers within milliseconds.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{sleep, timeout};
use znode::{Acl, Client, ConnectOptions, CreateMode, Error, ErrorKind, Parents, Perms, Version};
use znode_recipes::Mutex;
use znode_testing::{ClusterSpec, Fault, InstanceSpec, Simulation, World};

use crate::{SECOND, assert_per_seed, seed_count};

const MILLISECOND: Duration = Duration::from_millis(1);
const RECORDS: [&str; 2] = ["/orders/1", "/orders/2"];
const ROUNDS: usize = 16;

/// The credentials of each identity, and its id in an ACL.
const IDENTITIES: [(&str, &str); 3] = [
    ("a:a", "a:mDmPUap4qvYwm+PZOtJ/scGyHLY="),
    ("b:b", "b:+F8zPn3x1CLx3qpYHEaRwIheWcc="),
    ("c:c", "c:K7CO7OxIfBOQxczG+7FI9BdZ6/s="),
];

/// Returns the clients of one to three identities, each of which has ADMIN or lacks it.
async fn connect(world: &World) -> Vec<Client> {
    let identities = &IDENTITIES[..1 + world.random_below(IDENTITIES.len())];
    let crwd = Perms::CREATE | Perms::READ | Perms::WRITE | Perms::DELETE;
    let entry = |(_, id): &(&str, &str)| {
        Acl::new([Perms::ALL, crwd][world.random_below(2)], "digest", *id).unwrap()
    };
    let acl: Vec<_> = identities.iter().map(entry).collect();

    let mut clients = Vec::new();
    for (link, (login, _)) in identities.iter().cycle().take(4).enumerate() {
        let options = ConnectOptions::new().auth("digest", *login).default_acl(acl.clone());
        clients.push(world.connect_with(options).await.unwrap());
        let delay = MILLISECOND * u32::try_from(world.random_below(4)).unwrap();
        world.apply(Fault::SlowLink(link, delay)).await;
    }
    clients
}

/// Writes a record by one of the methods that take it over.
async fn write(world: &World, client: &Client, path: &str) -> Result<(), Error> {
    let parents = Parents::Container;
    match world.random_below(4) {
        0 => {
            let mode = CreateMode::Persistent;
            client.create_or_set_with_parents(path, "paid", mode, parents).await.map(drop)
        }
        1 => client.update(path, |_| "paid").await.map(drop),
        2 => {
            client
                .transact(async |tx| {
                    tx.set(path, "paid");
                    Ok(())
                })
                .await
        }
        _ => client.ensure_path(path, Parents::Persistent).await,
    }
}

/// Makes a random call, and cancels some. Returns whether it has confirmed that the record stays.
async fn act(world: &World, client: &Client, path: &str, may_delete: bool) -> bool {
    let limit = match world.random_below(3) {
        0 => MILLISECOND * u32::try_from(world.random_below(30)).unwrap(),
        _ => Duration::MAX,
    };

    let call = async {
        match world.random_below(if may_delete { 8 } else { 6 }) {
            0..5 => {
                let lock = [path.to_owned(), format!("{path}/lock")];
                let guard = Mutex::new(client, &lock[world.random_below(2)]).try_lock().await;
                world.random_pause(10 * MILLISECOND).await;
                drop(guard);
                Ok(false)
            }
            5 => write(world, client, path).await.map(|()| true),
            _ => client.delete_all(path).await.map(|()| false),
        }
    };
    timeout(limit, call).await.unwrap_or(Ok(false)).unwrap_or_else(|error| {
        assert!(matches!(error.kind(), ErrorKind::NoNode | ErrorKind::NotEmpty), "{error}");
        false
    })
}

/// Rounds with deletions alternate with rounds without them, whose confirmed writes must stay.
#[test]
fn confirmed_writes_stay_and_permitted_calls_succeed() {
    let checked = Cell::new(0_u64);
    Simulation::seeds(1..=4 * seed_count(), |simulation| {
        let each = InstanceSpec::new().container_checks(3 * MILLISECOND);
        let spec = ClusterSpec::new(3).each(each.containers_per_minute(6_000_000));
        let checked = &checked;
        simulation.cluster(spec).without_sockets().run(|world| async move {
            let clients = connect(&world).await;
            for round in 0..ROUNDS {
                let may_delete = round.is_multiple_of(2);
                let confirmed = RefCell::new(BTreeSet::new());
                join_all(clients.iter().map(async |client| {
                    for _ in 0..4 {
                        let path = RECORDS[world.random_below(RECORDS.len())];
                        if act(&world, client, path, may_delete).await && !may_delete {
                            confirmed.borrow_mut().insert(path);
                        }
                        world.random_pause(10 * MILLISECOND).await;
                    }
                }))
                .await;

                // Cancelled requests are executed, too.
                sleep(SECOND / 10).await; // virtual: the clock is paused
                for path in confirmed.into_inner() {
                    let read = clients[0].get_data(path).await;
                    assert!(read.is_ok(), "round {round}: {read:?}");
                    checked.set(checked.get() + 1);

                    // Each identity can still write, and the next round begins without the record.
                    for client in &clients {
                        client.ensure_path(path, Parents::Persistent).await.unwrap();
                        client.set_data(path, "sent", Version::ANY).await.unwrap();
                    }
                    if world.random_below(2) == 0 {
                        clients[world.random_below(clients.len())].delete_all(path).await.unwrap();
                    }
                }
            }
        });
    });
    assert_per_seed(checked.get(), 12.0, "confirmed records");
}
