//! Parts that are divided among members whose servers, connections and sessions fail at random. No
//! part ever has two owners, and in the end each part has one owner.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::{Arc, Mutex as Std};
use std::time::Duration;

use futures::StreamExt;
use tokio::time::sleep;
use znode::{Client, ConnectOptions, CreateMode, Parents, State, Supervisor, Version, Zxid};
use znode_recipes::{Division, LockOptions, Part, Partitioner, Share};
use znode_testing::{ClusterSpec, Fault, Faults, World};

use crate::{SECOND, with_short_tick};

const PARTS: [&str; 5] = ["a", "b", "c", "d", "e"];
const DIVISIONS: [Division; 2] = [Division::RoundRobin, Division::Stable];

/// The user of each part, and its last token.
#[derive(Clone, Default)]
struct Table(Arc<Std<Uses>>);

#[derive(Default)]
struct Uses {
    by: BTreeMap<String, usize>,
    newest: BTreeMap<String, Zxid>,
    count: usize,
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
        uses.count += 1;
        Using(self.clone(), name)
    }

    fn count(&self) -> usize {
        self.0.lock().unwrap().count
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

fn tables(client: &Client, division: Division, settling: Duration) -> Partitioner {
    let tables = Partitioner::new(client, "/tables", PARTS).unwrap();
    tables.with_division(division).with_settling(settling)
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

/// Joins again and again until `end`, because its session ends or because it leaves at random.
async fn take_part(world: World, table: Table, who: usize, division: Division, end: Duration) {
    while world.elapsed() < end {
        let Some(client) = connect(&world).await else { continue };
        while client.state() != State::Expired && world.elapsed() < end {
            // A plain guard trusts a server that answers a ping and then stops.
            let strict = LockOptions::new().strict();
            let tables = tables(&client, division, SECOND / 10).with_options(strict);
            let Ok(mut share) = tables.join(&who.to_string()).await else {
                world.random_pause(SECOND / 4).await;
                continue;
            };
            let stays = Duration::from_millis(world.random_below(15_000) as u64);
            let mut stays = pin!(sleep(stays)); // virtual: the clock is paused
            loop {
                tokio::select! {
                    biased;
                    () = &mut stays => break,
                    part = share.next() => match part {
                        Some(Ok(part)) => use_it(&world, &table, who, part),
                        Some(Err(_)) | None => break,
                    },
                }
            }
            match world.random_below(2) {
                0 => drop(share),
                _ => drop(share.leave().await),
            }
        }
    }
}

/// Checks that two new members get all parts, and that no node is left when they have left.
async fn all_parts_are_held(world: &World, division: Division) {
    let clients = [world.connect().await.unwrap(), world.connect().await.unwrap()];
    let mut shares: Vec<Share> = Vec::new();
    for (who, client) in clients.iter().enumerate() {
        let tables = tables(client, division, SECOND / 10);
        shares.push(tables.join(&format!("last-{who}")).await.unwrap());
    }
    let mut held = BTreeSet::new();
    for share in &shares {
        let mut states = share.states();
        while let Some(state) = states.next().await {
            if state.members == ["last-0", "last-1"] && state.is_settled() {
                held.extend(state.held);
                break;
            }
        }
    }
    assert_eq!(held.len(), PARTS.len(), "{held:?}");
    for share in shares {
        share.leave().await.unwrap();
    }
    sleep(SECOND).await; // virtual: the clock is paused
    clients[0].sync("/").await.unwrap();
    let locks = PARTS.map(|part| format!("/tables/locks/{part}"));
    for path in locks.iter().map(String::as_str).chain(["/tables/party"]) {
        let left = clients[0].get_children(path).await.unwrap();
        assert_eq!(left, Vec::<String>::new(), "nodes were left over below {path}");
    }
}

/// These faults end no session before its timeout, because the holder could not notice that in
/// time. In that case, only tokens protect a resource.
#[test]
fn no_part_ever_has_two_owners() {
    let mut uses = 0;
    for seed in 1..=crate::seed_count() {
        let division = DIVISIONS[usize::try_from(seed % 2).unwrap()];
        let faults = Faults::random().until(20 * SECOND).without_expiry();
        uses += with_short_tick(seed).faults(faults).run(|world| async move {
            let table = Table::default();
            let member = |who| take_part(world.clone(), table.clone(), who, division, 20 * SECOND);
            let members: Vec<_> = (0..4).map(|who| world.spawn(member(who))).collect();
            for member in members {
                member.await.unwrap();
            }
            world.after_faults().await;
            // Sessions that have ended for their clients end on the servers, too.
            sleep(10 * SECOND).await; // virtual: the clock is paused
            all_parts_are_held(&world, division).await;
            table.count()
        });
    }
    crate::assert_per_seed(uses, 20.0, "uses of parts");
}

/// Joins once, and uses its parts in all sessions of a supervisor, until `end`. Returns the share
/// once all three members know each other, and this one has its parts.
async fn outlive_sessions(world: World, table: Table, who: usize, end: Duration) -> Share {
    let servers = world.cluster().connect_string();
    let options = world.linked(ConnectOptions::new().session_timeout(2 * SECOND));
    let mut share = loop {
        let Ok(supervisor) = Supervisor::connect(options.clone(), &servers).await else { continue };
        let tables = Partitioner::supervised(&supervisor, "/tables", PARTS).unwrap();
        let tables = tables.with_settling(SECOND / 10);
        if let Ok(share) = tables.join(&who.to_string()).await {
            break share;
        }
    };
    let mut states = share.states();
    let settled = async {
        sleep(end.saturating_sub(world.elapsed())).await; // virtual: the clock is paused
        while !states.next().await.is_some_and(|it| it.members.len() == 3 && it.is_settled()) {}
    };
    let mut settled = pin!(settled);
    loop {
        tokio::select! {
            biased;
            () = &mut settled => return share,
            part = share.next() => use_it(&world, &table, who, part.unwrap().unwrap()),
        }
    }
}

#[test]
fn supervised_members_regain_all_parts_after_lost_sessions() {
    let mut uses = 0;
    for seed in 1..=crate::seed_count() {
        let faults = Faults::random().until(20 * SECOND).without_expiry();
        uses += with_short_tick(seed).faults(faults).run(|world| async move {
            let (table, end) = (Table::default(), 40 * SECOND);
            let member = |who| outlive_sessions(world.clone(), table.clone(), who, end);
            let members: Vec<_> = (0..3).map(|who| world.spawn(member(who))).collect();
            let mut shares = Vec::new();
            for member in members {
                shares.push(member.await.unwrap());
            }
            let held: Vec<String> = shares.iter().flat_map(Share::held).collect();
            assert_eq!(BTreeSet::from_iter(&held).len(), PARTS.len(), "{held:?}");
            assert_eq!(held.len(), PARTS.len(), "{held:?}");
            table.count()
        });
    }
    crate::assert_per_seed(uses, 10.0, "uses of parts");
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
                let tables = tables(client, Division::RoundRobin, Duration::ZERO);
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

/// The parts are divided again only after the members have not changed for a while.
#[test]
fn short_absence_of_a_member_does_not_change_the_division_of_parts() {
    with_short_tick(1).run(|world| async move {
        let (client, other) = (world.connect().await.unwrap(), world.connect().await.unwrap());
        let settling = 10 * SECOND;
        let joining = |client: &Client, id| {
            let tables = tables(client, Division::RoundRobin, settling);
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
        let tables = tables(&client, Division::RoundRobin, SECOND);
        let mut share = tables.join("constant").await.unwrap();
        let _part = share.next().await.unwrap().unwrap();
        let took = world.elapsed() - since;
        assert!((9 * SECOND..12 * SECOND).contains(&took), "{took:?}");
        restarting.abort();
    });
}
