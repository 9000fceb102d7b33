//! An operator who deletes two neighbours in the queue of a lock, in one transaction. The faults of
//! a simulation delete any node, so they seldom hit a client at the moment of its turn.

use tokio::time::timeout;
use znode::{Client, ConnectOptions, Op, Version, Zxid};

use super::holders::sequence;
use super::{FAULTS_END, ROOT, Run, Runs};
use crate::SECOND;

/// Runs until all faults are repaired. It must be spawned after the programs, so that their clients
/// have the first numbers.
pub(super) async fn run(runs: Runs) {
    let world = runs.present().world.clone();
    let deletions = async {
        let options = ConnectOptions::new().auth("digest", "mixed:secret");
        let Ok(client) = world.connect_with(options).await else { return };
        loop {
            world.random_pause(2 * SECOND).await;
            delete_neighbours(&runs.present(), &client).await;
        }
    };
    _ = timeout(FAULTS_END, deletions).await;
}

async fn delete_neighbours(run: &Run, client: &Client) {
    let Some(committed) = run.facts.committed(Zxid::ZERO) else { return };
    let mut pairs = Vec::new();
    for mut parent in committed.tree(ROOT) {
        parent.children.retain(|name| sequence(name).is_some());
        parent.children.sort_by_key(|name| sequence(name));
        let path = |name: &String| format!("{}/{name}", parent.path);
        pairs.extend(parent.children.windows(2).map(|pair| [path(&pair[0]), path(&pair[1])]));
    }
    if pairs.is_empty() {
        return;
    }
    let mut pair = pairs.swap_remove(run.world.random_below(pairs.len()));
    pair.rotate_left(run.world.random_below(2));
    run.facts.note_deletions(&pair);
    _ = client.multi(pair.iter().map(|path| Op::delete(path, Version::ANY))).await;
}
