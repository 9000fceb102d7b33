//! The costs of whole trees, and of paths that are far too deep or too long.

use std::cell::Cell;

use futures::TryStreamExt;
use tokio::time::{sleep, timeout};
use znode::{Client, ConnectOptions, CreateMode, ErrorKind, Op, Outcome, Parents, Version};
use znode_recipes::Cache;
use znode_testing::{Fault, Simulation};
use znode_tests::catalogue::USES;
use znode_tests::support::size;

use crate::meter::{Cost, simulate};
use crate::{MILLISECOND, MINUTE, SECOND};

const TREE: &str = "/tree";

/// Returns the paths of a tree in the order of a walk. `shape` has the number of children on each
/// level.
fn tree(root: &str, shape: &[usize]) -> Vec<String> {
    let mut paths = vec![root.to_owned()];
    if let [children, below @ ..] = shape {
        for child in 0..*children {
            paths.extend(tree(&format!("{root}/{child:04}"), below));
        }
    }
    paths
}

/// Creates nodes whose data is their path.
async fn create(client: &Client, paths: &[String]) {
    for batch in paths.chunks(500) {
        let ops = batch.iter().map(|path| Op::create(path, path, CreateMode::Persistent));
        client.multi(ops).await.unwrap();
    }
}

/// Returns the round trips of `walk`, `walk_with_data`, `export` and `copy_all`.
fn round_trips(paths: &[String]) -> [u128; 4] {
    let round_trip = 100 * MILLISECOND;
    let counts = Cell::new([0; 4]);
    simulate(async |meter| {
        create(&meter.other, paths).await;
        meter.round_trip.set(round_trip);
        let client = meter.client().await;
        let began = Cell::new(meter.world.elapsed());
        let lap = || {
            let now = meter.world.elapsed();
            (now - began.replace(now)).as_millis() / round_trip.as_millis()
        };

        let nodes: Vec<_> = client.walk(TREE).try_collect().await.unwrap();
        assert!(nodes.iter().map(|node| &node.path).eq(paths));
        let walk = lap();

        let nodes: Vec<_> = client.walk_with_data(TREE).try_collect().await.unwrap();
        let data = nodes.iter().map(|node| node.data.as_deref().unwrap());
        assert!(data.eq(paths.iter().map(String::as_bytes)));
        let walk_with_data = lap();

        assert_eq!(client.export(TREE).await.unwrap().nodes().count(), paths.len());
        let export = lap();

        client.copy_all(TREE, "/copy").await.unwrap();
        counts.set([walk, walk_with_data, export, lap()]);
        Cost::default()
    });
    println!("{} nodes: {:?} round trips", paths.len(), counts.get());
    counts.get()
}

#[test]
fn bushy_trees_take_a_round_trip_for_many_nodes() {
    for shape in [&[size(70, 1000), size(30, 100)][..], &[70, 5, 5], &[2; 10]] {
        let paths = tree(TREE, shape);
        let nodes = paths.len() as u128;
        let [walk, walk_with_data, export, copy] = round_trips(&paths);
        assert!(walk <= nodes / 30, "{shape:?}");
        assert!(walk_with_data.max(export).max(copy) <= nodes / 15, "{shape:?}");
    }
}

#[test]
fn wide_trees_take_a_round_trip_for_many_nodes_and_deep_ones_for_each_level() {
    let [walk, walk_with_data, export, _] = round_trips(&tree(TREE, &[25 * 64]));
    assert!(walk <= 8 && walk_with_data <= 27 && export <= 53);

    let [walk, walk_with_data, export, _] = round_trips(&tree(TREE, &[1; 49]));
    assert!(walk <= 50 && walk_with_data <= 50 && export <= 52);
}

/// Returns the round trips in which a cache reads a tree whose leaves have `len` bytes.
fn round_trips_of_cache(shape: &[usize], len: usize) -> u128 {
    let round_trip = 40 * MILLISECOND;
    let paths = tree(TREE, shape);
    let data = vec![0; len];
    let count = Cell::new(0);
    simulate(async |meter| {
        for batch in paths.chunks((500_000 / len).clamp(1, 500)) {
            let ops = batch.iter().map(|path| {
                let is_leaf = path.matches('/').count() > shape.len();
                Op::create(path, if is_leaf { &data[..] } else { &[] }, CreateMode::Persistent)
            });
            meter.other.multi(ops).await.unwrap();
        }
        meter.round_trip.set(round_trip);
        let client = meter.client().await;

        let began = meter.world.elapsed();
        let cache = Cache::tree(&client, TREE).start().await.unwrap();
        assert_eq!(cache.nodes().len(), paths.len());
        count.set((meter.world.elapsed() - began).as_millis() / round_trip.as_millis());
        Cost::default()
    });
    println!("cache of {shape:?} with {len} bytes: {} round trips", count.get());
    count.get()
}

#[test]
fn cache_fills_a_fast_link_with_small_and_with_large_nodes() {
    for (shape, len, round_trips_max) in [
        (&[5][..], 100, 4),
        (&[250], 100, 4),
        (&[5000], 100, 9),
        (&[1200], 5_000, 5),
        (&[250], 50_000, 5),
        (&[700], 50_000, 8),
        (&[40], 900_000, 8),
        (&[20, 10], 100_000, 8),
        (&[200, 7, 7], 100, 17),
        (&[10, 10, 10], 100, 8),
        (&[2; 10], 100, 22),
    ] {
        assert!(round_trips_of_cache(shape, len) <= round_trips_max, "{shape:?}, {len} bytes");
    }
}

/// While the walk descends to the wide node, it has time to read much of the later subtree.
#[test]
fn later_subtree_does_not_slow_down_the_walk_of_a_deep_and_wide_one() {
    let shape: Vec<_> = [1; 20].into_iter().chain([1000]).collect();
    let paths = [tree(TREE, &[]), tree("/tree/a", &shape), tree("/tree/b", &[1200])].concat();
    let [walk, walk_with_data, ..] = round_trips(&paths);
    assert!(walk <= 60 && walk_with_data <= 60);
}

#[test]
fn walk_resends_the_reads_of_a_lost_connection_together() {
    let round_trip = 100 * MILLISECOND;
    let paths = tree(TREE, &[1500]);
    simulate(async |meter| {
        create(&meter.other, &paths).await;
        meter.round_trip.set(round_trip);
        let mut walk = meter.client().await.walk_with_data(TREE);

        let began = meter.world.elapsed();
        for (nth, path) in paths.iter().enumerate() {
            assert_eq!(&walk.recv().await.unwrap().unwrap().path, path);
            if nth % 300 == 100 {
                meter.world.apply(Fault::CutLink(1)).await;
                meter.world.apply(Fault::SlowLink(1, round_trip / 2)).await;
            }
        }
        let took = meter.world.elapsed() - began;
        assert!(took < 100 * round_trip, "{took:?}");
        Cost::default()
    });
}

#[test]
fn calls_on_trees_keep_to_small_limits_of_requests() {
    let deep = "/deep".repeat(30);
    for (in_flight, waiting) in [(1, 0), (1, 2), (10, 10), (100, 0)] {
        Simulation::new(1).without_sockets().time_limit(10 * MINUTE).run(async |world| {
            let other = world.connect().await.unwrap();
            create(&other, &tree(TREE, &[120, 1])).await;
            let options = ConnectOptions::new().in_flight_max(in_flight).waiting_max(waiting);
            let client = world.connect_with(options).await.unwrap();

            client.copy_all(TREE, "/copy").await.unwrap();
            assert_eq!(other.get_all_children_number("/copy").await.unwrap(), 240);
            client.ensure_path(&deep, Parents::Persistent).await.unwrap();
            assert!(other.exists(&deep).await.unwrap().is_some());
            client.delete_all(TREE).await.unwrap();
            assert_eq!(other.exists(TREE).await.unwrap(), None);
            assert_eq!(client.stats().requests_not_sent, 0, "{in_flight} + {waiting}");
        });
    }
}

/// The limit of bytes allows one request at a time, which the calls learn only from refusals.
#[test]
fn calls_on_trees_make_progress_while_most_of_their_requests_are_refused() {
    let deep = "/deep".repeat(30);
    Simulation::new(1).without_sockets().time_limit(60 * MINUTE).run(async |world| {
        let other = world.connect().await.unwrap();
        create(&other, &tree(TREE, &[40, 1])).await;
        let options = ConnectOptions::new().in_flight_bytes_max(1).waiting_max(0);
        let client = world.connect_with(options).await.unwrap();

        assert_eq!(client.export(TREE).await.unwrap().nodes().count(), 81);
        client.ensure_path(&deep, Parents::Persistent).await.unwrap();
        assert!(other.exists(&deep).await.unwrap().is_some());
        client.delete_all(TREE).await.unwrap();
        assert_eq!(other.exists(TREE).await.unwrap(), None);

        // This call reads directly behind a `sync`.
        let error = client.set_quota(TREE, &znode::Quota::default()).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::NoNode);
    });
}

/// Returns paths with too many levels, with too many bytes, and with more than a request can have.
fn absurd_paths() -> [String; 3] {
    let long = |len| format!("/{}{}", "n".repeat(len), "/a".repeat(500));
    ["/a".repeat(100_000), long(100_000), long(2 << 20)]
}

#[test]
fn each_recipe_refuses_an_absurd_path_quickly_and_briefly() {
    simulate(async |meter| {
        let client = meter.client().await;
        for path in absurd_paths() {
            for it in USES {
                let call = async {
                    let result = timeout(10 * SECOND, it.run(&client, &path)).await;
                    let failure = result.unwrap_or_else(|_| panic!("{it} hangs")).unwrap_err();
                    let message = failure.to_string();
                    assert!(message.len() < 4_000, "{it}: {message:.500}");
                };
                let cost = meter.measure(call).await;
                assert!(cost.requests < 50, "{it}: {cost:?}");
            }
        }
        assert_eq!(meter.other.get_children("/").await.unwrap().len(), 2);
        Cost::default()
    });
}

#[test]
fn supervised_nodes_and_transactions_do_not_visit_each_level_of_an_absurd_path() {
    simulate(async |meter| {
        let supervisor = meter.supervisor().await;
        let client = supervisor.client();
        for path in absurd_paths() {
            let calls = async {
                let read = async |tx: znode::TransactionContext| {
                    tx.get("/home").await?;
                    tx.get(&path).await
                };
                client.transact(read).await.unwrap_err();
                let _node = supervisor.ephemeral(&path, "").unwrap();
                sleep(SECOND).await; // virtual: the clock is paused
            };
            let cost = meter.measure(calls).await;
            assert!(cost.requests < 50, "{cost:?}");
        }
        Cost::default()
    });
}

#[test]
fn parents_are_created_up_to_the_limits_and_existing_nodes_beyond_them_can_be_used() {
    simulate(async |meter| {
        let client = meter.client().await;
        for (top, longest, limit) in [
            ("/a", "/a".repeat(1_000), "1000 levels"),
            ("/b", format!("/b/{}", "n".repeat(65_533)), "65536 bytes"),
        ] {
            let beyond = format!("{longest}/c");
            let error = client.ensure_path(&beyond, Parents::Persistent).await.unwrap_err();
            assert_eq!((error.kind(), error.outcome()), (ErrorKind::InvalidPath, Outcome::NotSent));
            assert!(error.to_string().contains(limit), "{error}");
            assert_eq!(error.path(), Some(&*beyond));
            assert_eq!(client.exists(top).await.unwrap(), None);

            client.ensure_path(&longest, Parents::Persistent).await.unwrap();
            client.create(&beyond, "", CreateMode::Persistent).await.unwrap();
            client.ensure_path(&beyond, Parents::Persistent).await.unwrap();
            client.set_data(&beyond, "data", Version::ANY).await.unwrap();
            drop(znode_recipes::Mutex::new(&client, &beyond).lock().await.unwrap());
            client.copy_all(top, "/copy").await.unwrap();
            for path in [top, "/copy"] {
                client.delete_all(path).await.unwrap();
            }
        }
        Cost::default()
    });
}

#[test]
fn import_refuses_a_node_that_fits_into_no_request_before_any_write() {
    simulate(async |meter| {
        let long = "n".repeat(1 << 20);
        for node in [format!("/{long}\t"), format!("/a\t{long}")] {
            let tree = format!("znode-tree 1\n/\t\n{node}\n").parse().unwrap();
            let error = meter.other.import(TREE, &tree).await.unwrap_err();
            assert_eq!((error.kind(), error.outcome()), (ErrorKind::TooLarge, Outcome::NotSent));
            assert!(error.to_string().len() < 2_000);
            assert_eq!(meter.other.exists(TREE).await.unwrap(), None);
        }
        Cost::default()
    });
}

#[test]
fn walk_of_ten_thousand_nodes_on_three_levels_takes_at_most_sixty_round_trips() {
    let [walk, ..] = round_trips(&tree(TREE, &[200, 7, 7]));
    assert!(walk <= 60, "{walk}");
}

#[test]
fn copy_advances_the_counters_of_many_parents_together() {
    let mut paths = vec![TREE.to_owned()];
    for parent in 0..100 {
        paths.extend([format!("{TREE}/{parent:03}"), format!("{TREE}/{parent:03}/job-0000000007")]);
    }
    let [.., copy] = round_trips(&paths);
    assert!(copy <= 25, "{copy}");
}
