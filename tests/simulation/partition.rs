//! When parts move between members: after a lost connection, and while the members change.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex as Std};
use std::time::Duration;

use futures::StreamExt;
use tokio::time::{sleep, timeout};
use znode::{Client, ConnectOptions, CreateMode, Parents, Version, Zxid};
use znode_recipes::{Part, Partitioner};
use znode_testing::{ClusterSpec, Fault, World};

use crate::{SECOND, with_short_tick};

const PARTS: [&str; 5] = ["a", "b", "c", "d", "e"];

/// The user of each part, and its last token.
#[derive(Clone, Default)]
struct Table(Arc<Std<Uses>>);

#[derive(Default)]
struct Uses {
    by: BTreeMap<String, usize>,
    newest: BTreeMap<String, Zxid>,
}

/// Ends the use of a part when it is dropped.
struct Using(Table, String);

impl Table {
    fn begin(&self, who: usize, part: &Part) -> Using {
        let name = part.name().to_owned();
        let mut uses = self.0.lock().unwrap();
        let other = uses.by.insert(name.clone(), who);
        assert_eq!(other, None, "{who} and another member use {name}");
        let before = uses.newest.insert(name.clone(), part.token());
        assert!(
            before.is_none_or(|before| before < part.token()),
            "the token is not larger than the previous"
        );
        Using(self.clone(), name)
    }
}

impl Drop for Using {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            self.0.0.lock().unwrap().by.remove(&self.1);
        }
    }
}

async fn connect(world: &World) -> Option<Client> {
    world.connect_with(ConnectOptions::new().session_timeout(2 * SECOND)).await.ok()
}

fn tables(client: &Client, settling: Duration) -> Partitioner {
    let tables = Partitioner::new(client, "/tables", PARTS).unwrap();
    tables.with_settling(settling)
}

/// Uses a part until it is recalled or lost, and releases it after a random time.
fn use_it(world: &World, table: &Table, who: usize, part: Part) {
    let (world_of_it, table) = (world.clone(), table.clone());
    world.spawn(async move {
        let used = async {
            let _using = table.begin(who, &part);
            part.recalled().await;
            world_of_it.random_pause(SECOND).await;
        };
        let _ = part.guard().run(used).await;
        let _ = part.release().await;
    });
}

/// A member that has lost its connection can keep its parts only as long as its session certainly
/// exists.
#[test]
fn no_member_gets_a_part_while_a_disconnected_member_uses_the_part() {
    for seed in 1..=10 {
        with_short_tick(seed).cluster(ClusterSpec::new(3)).run(|world| async move {
            let table = Table::default();
            let (first, second) = (connect(&world).await.unwrap(), connect(&world).await.unwrap());
            let joining = |client: &Client, id: &'static str| {
                let tables = tables(client, Duration::ZERO);
                async move { tables.join(id).await.unwrap() }
            };
            let mut one = joining(&first, "1").await;
            for _ in PARTS {
                let part = one.next().await.unwrap().unwrap();
                use_it(&world, &table, 1, part);
            }
            world.apply(Fault::StallLink(0)).await;
            let mut other = joining(&second, "2").await;
            for _ in PARTS {
                let part = other.next().await.unwrap().unwrap();
                use_it(&world, &table, 2, part);
            }
            assert_eq!(other.held().len(), PARTS.len());
            assert!(one.next().await.unwrap().unwrap_err().is_session_over());
            assert_eq!(one.held(), BTreeSet::new());
        });
    }
}

/// A holder keeps a part until it sees a request, and a contender does not watch its own node.
#[test]
fn part_moves_although_its_request_was_deleted_before_the_holder_saw_it() {
    with_short_tick(1).run(|world| async move {
        let table = Table::default();
        let holder = world.connect().await.unwrap();
        let mut first = tables(&holder, SECOND).join("1").await.unwrap();
        for _ in PARTS {
            use_it(&world, &table, 1, first.next().await.unwrap().unwrap());
        }

        // The holder's next requests arrive only after the deletions.
        world.apply(Fault::MuteLink(0)).await;
        let newcomer = world.connect().await.unwrap();
        let mut second = tables(&newcomer, Duration::ZERO).join("2").await.unwrap();
        sleep(SECOND / 2).await; // virtual: the clock is paused
        let owned = newcomer.get_ephemerals("/tables/locks").await.unwrap();
        assert_eq!(owned.len(), 2);
        for request in owned {
            newcomer.delete(&request, Version::ANY).await.unwrap();
        }
        world.apply(Fault::MendLink(0)).await;

        sleep(10 * SECOND).await; // virtual: the clock is paused
        assert_eq!(first.held().len(), PARTS.len(), "the holder has seen a request");
        let moved = async { [second.next().await, second.next().await] };
        let parts = timeout(30 * SECOND, moved).await.expect("the newcomer asks again");
        assert!(parts.iter().all(|part| matches!(part, Some(Ok(_)))));
    });
}

/// The parts are divided again only after the members have not changed for a while.
#[test]
fn short_absence_of_a_member_does_not_change_the_division_of_parts() {
    with_short_tick(1).run(|world| async move {
        let (client, other) = (world.connect().await.unwrap(), world.connect().await.unwrap());
        let settling = 10 * SECOND;
        let joining = |client: &Client, id| {
            let tables = tables(client, settling);
            async move { tables.join(id).await.unwrap() }
        };
        let since = world.elapsed();
        let mut share = joining(&client, "1").await;
        let mut parts = Vec::new();
        let second = joining(&other, "2").await;
        for _ in 0..3 {
            parts.push(share.next().await.unwrap().unwrap());
        }
        let took = world.elapsed() - since;
        assert!(took >= settling && took < 11 * SECOND, "{took:?}");
        let before = share.state();
        assert_eq!(before.members, ["1", "2"]);
        second.leave().await.unwrap();
        sleep(settling / 2).await; // virtual: the clock is paused
        let again = joining(&other, "2").await;
        sleep(2 * settling).await; // virtual: the clock is paused
        assert_eq!(share.state(), before);
        // If a member leaves and does not join again, others get its parts.
        let since = world.elapsed();
        again.leave().await.unwrap();
        for _ in 0..2 {
            parts.push(share.next().await.unwrap().unwrap());
        }
        let took = world.elapsed() - since;
        assert!(took >= settling && took < 11 * SECOND, "{took:?}");
        assert!(parts.iter().all(|part| !part.is_recalled()));
    });
}

/// A member that crashes and restarts all the time changes the list of members again and again.
#[test]
fn parts_are_divided_even_if_the_list_of_members_never_settles() {
    with_short_tick(1).run(|world| async move {
        let (client, other) = (world.connect().await.unwrap(), world.connect().await.unwrap());
        other.ensure_path("/tables/party", Parents::Persistent).await.unwrap();
        let restarting = world.spawn(async move {
            for _ in 0..200 {
                let node = "/tables/party/0123-restarting";
                other.create(node, "", CreateMode::Ephemeral).await.unwrap();
                sleep(SECOND / 4).await; // virtual: the clock is paused
                other.delete(node, Version::ANY).await.unwrap();
                sleep(SECOND / 4).await; // virtual: the clock is paused
            }
        });
        let since = world.elapsed();
        let tables = tables(&client, SECOND);
        let mut share = tables.join("constant").await.unwrap();
        let _part = share.next().await.unwrap().unwrap();
        let took = world.elapsed() - since;
        assert!((9 * SECOND..12 * SECOND).contains(&took), "{took:?}");
        restarting.abort();
    });
}
