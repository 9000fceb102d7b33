//! A member of a partitioner that hands its parts over to kazoo without being asked.

use std::time::Duration;

use tokio::time::timeout;
use znode_recipes::{Part, ShareStates};

async fn work(part: Part, mut states: ShareStates, step: impl AsyncFn(&Part)) {
    let steps = async {
        loop {
            step(&part).await;
            let pause = Duration::from_secs(60);
            if timeout(pause, until_reassigned(&part, &mut states)).await.is_ok() {
                break;
            }
        }
    };
    if let Err(error) = part.guard().run(steps).await {
        eprintln!("a shard is lost: {error}");
    }
}

async fn until_reassigned(part: &Part, states: &mut ShareStates) {
    let reassigned = async {
        while let Some(state) = states.recv().await {
            if !state.due.contains(part.name()) {
                break;
            }
        }
    };
    tokio::select! {
        () = part.recalled() => {}
        () = reassigned => {}
    }
}

/// Returns how many seconds a new member needs for half of 16 parts, if it requests them one after
/// another, as kazoo does. The holder works in steps of 3 s, without a pause.
fn seconds_until_kazoo_begins(is_cured: bool) -> u64 {
    use futures::StreamExt;
    use tokio::time::sleep;
    use znode::CreateMode;
    use znode_recipes::{Layout, LockOptions, Mutex, Partitioner};

    const STEP: Duration = Duration::from_secs(3);

    znode_testing::Simulation::new(1).run(async |world| {
        let names: Vec<String> = (10..26).map(|number| number.to_string()).collect();
        let holder = world.connect().await.unwrap();
        let parts = Partitioner::new(&holder, "/shards", &names).unwrap();
        let share = parts.join("znode").await.unwrap();
        let mut states = share.states();
        world.spawn(async move {
            let mut share = share;
            let mut working = futures::stream::FuturesUnordered::new();
            loop {
                tokio::select! {
                    biased;
                    Some(()) = working.next() => {}
                    Some(part) = share.recv() => {
                        let part = part.unwrap();
                        let states = share.states();
                        working.push(async move {
                            if is_cured {
                                work(part, states, async |_| sleep(STEP).await).await;
                            } else {
                                while !part.is_recalled() {
                                    sleep(STEP).await;
                                }
                            }
                        });
                    }
                }
            }
        });
        while states.recv().await.unwrap().held.len() < names.len() {}

        let joined_at = world.elapsed();
        let kazoo = world.connect().await.unwrap();
        let member = format!("/shards/party/{}-kazoo", "0".repeat(32));
        kazoo.create(&member, "kazoo", CreateMode::Ephemeral).await.unwrap();
        let kept = loop {
            let state = states.recv().await.unwrap();
            if state.members.len() == 2 {
                break state.due;
            }
        };

        let mut guards = Vec::new();
        for name in names.iter().filter(|name| !kept.contains(*name)) {
            let lock = Mutex::new(&kazoo, format!("/shards/locks/{name}"));
            let lock = lock.with_options(LockOptions::new().layout(Layout::Kazoo));
            guards.push(lock.lock().await.unwrap());
        }
        assert_eq!(guards.len(), names.len() / 2);
        (world.elapsed() - joined_at).as_secs()
    })
}

#[test]
fn member_that_releases_reassigned_parts_lets_kazoo_begin_after_one_step() {
    let without_cure = seconds_until_kazoo_begins(false);
    assert!(without_cure >= 20, "{without_cure} s");

    let with_cure = seconds_until_kazoo_begins(true);
    assert!(with_cure <= 5, "{with_cure} s");
}
