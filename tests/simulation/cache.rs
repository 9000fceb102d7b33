//! A cache whose nodes change faster than it can read them, or whose link is slow.

use std::time::Duration;

use futures::{FutureExt, TryStreamExt};
use znode::{CreateMode, Parents, Version};
use znode_recipes::{Cache, CacheChange, Mutex};
use znode_testing::{Fault, TestingServer};
use znode_tests::support::connect_wired;

use crate::{SECOND, simulation};

const PATHS: [&str; 7] = ["/t", "/t/a", "/t/a/x", "/t/a/y", "/t/b", "/t/b/z", "/t/c"];

/// Many nodes change during each read, so the cache is reading all the time.
#[test]
fn cache_starts_even_if_all_nodes_change_constantly() {
    simulation(1).run(|world| async move {
        let reader = world.connect().await.unwrap();
        let writer = world.connect().await.unwrap();
        for path in PATHS {
            writer.create(path, "", CreateMode::Persistent).await.unwrap();
        }
        let same = writer.clone();
        let writing = world.spawn(async move {
            for round in 0..u64::MAX {
                let write = |path| same.set_data(path, round.to_string(), Version::ANY);
                futures::future::try_join_all(PATHS.map(write)).await.unwrap();
            }
        });
        world.apply(Fault::SlowLink(0, Duration::from_millis(20))).await;
        let soon = |what| tokio::time::timeout(SECOND, what);
        let cache = Cache::tree(&reader, "/t").jitter(Duration::ZERO).start();
        let cache =
            soon(cache.boxed()).await.expect("the cache starts within a few round trips").unwrap();
        assert_eq!(cache.nodes().len(), PATHS.len());
        let mut changes = cache.changes();
        for turn in 0..20 {
            let path = PATHS[turn % PATHS.len()];
            let written = writer.set_data(path, "", Version::ANY).await.unwrap();
            let node = tokio::time::timeout(SECOND, cache.get_at_least(path, written.mzxid));
            let node = node.await.expect("the call takes a few round trips").unwrap().unwrap();
            assert!(node.stat.mzxid >= written.mzxid);
        }
        world.apply(Fault::CutLink(0)).await;
        world.apply(Fault::SlowLink(0, Duration::from_millis(20))).await;
        let mut followed = 0;
        let resynced = async {
            while let Some(change) = changes.try_next().await.unwrap() {
                followed += usize::from(matches!(change, CacheChange::Changed { .. }));
                if matches!(change, CacheChange::Resynced) {
                    break;
                }
            }
        };
        tokio::time::timeout(5 * SECOND, resynced).await.expect("the cache is resynced");
        assert!(followed > 20, "changes are reported while others arrive: {followed}");
        assert!(reader.stats().reconnects > 0);
        writing.abort();
    });
}

/// The session's `sync` waits behind the replies to the cache.
#[tokio::test(start_paused = true)]
async fn guard_survives_while_its_session_loads_a_cache_over_a_slow_link() {
    for (parents, children, len) in [(1, 700, 50_000), (1, 40, 900_000), (20, 10, 200_000)] {
        let server = TestingServer::start().await.unwrap();
        let (client, wire) = connect_wired(&server).await;
        let data = vec![0; len];
        for parent in 0..parents {
            let parent = format!("/t/{parent}");
            client.ensure_path(&parent, Parents::Persistent).await.unwrap();
            for child in 0..children {
                let path = format!("{parent}/{child}");
                client.create(&path, &data, CreateMode::Persistent).await.unwrap();
            }
        }

        wire.slow(1_000_000);
        let guard = Mutex::new(&client, "/lock").lock().await.unwrap();
        let began_at = crate::now();
        let loaded = guard.run(Cache::tree(&client, "/t").start()).await;
        let cache = loaded.unwrap_or_else(|error| panic!("nodes of {len} bytes: {error}")).unwrap();
        assert_eq!(cache.nodes().len(), 1 + parents + parents * children);

        // The link was never idle.
        let transfer = Duration::from_micros((parents * children * len) as u64);
        assert!(began_at.elapsed() < transfer + SECOND, "{:?}", began_at.elapsed());
    }
}
