//! An operator who does what the faults of a simulation do not. Each function runs until all faults
//! are repaired. It must be spawned after the programs, so that their clients have the first numbers.

use std::time::Duration;

use tokio::time::{sleep, timeout};
use znode::{Acl, Client, ConnectOptions, ErrorKind, Op, Perms, SessionId, Version, Zxid};
use znode_testing::NodeView;

use super::holders::sequence;
use super::{FAULTS_END, POLL, ROOT, Run, Runs};
use crate::SECOND;

/// Deletes two neighbours in the queue of a lock, in one transaction. The faults of a simulation
/// delete any node, so they seldom hit a client at the moment of its turn.
pub(super) async fn delete_neighbours(runs: Runs) {
    let world = runs.present().world.clone();
    let deletions = async {
        let Ok(client) = world.connect_with(options()).await else { return };
        loop {
            world.random_pause(2 * SECOND).await;
            delete_pair(&runs.present(), &client).await;
        }
    };
    _ = timeout(FAULTS_END, deletions).await;
}

/// Takes the permission to delete from the parent of an ephemeral node, for up to three seconds.
pub(super) async fn forbid_deletions(runs: Runs) {
    let world = runs.present().world.clone();
    world.random_pause(6 * SECOND).await;
    let run = runs.present();
    let Some(parent) = choose_parent(&run) else { return };
    let acl = |without: Perms| -> Vec<Acl> {
        let all = [Perms::READ, Perms::WRITE, Perms::CREATE, Perms::DELETE, Perms::ADMIN];
        let perms =
            all.into_iter().filter(|it| *it != without).fold(Perms::NONE, |all, it| all | it);
        parent.acl.iter().map(|(_, scheme, id)| Acl::new(perms, scheme, id).unwrap()).collect()
    };
    let Ok(mut client) = world.connect_with(options()).await else { return };
    run.facts.note_prohibition(&parent.path, Duration::MAX);
    _ = client.set_acl(&parent.path, &acl(Perms::DELETE), Version::ANY).await;
    world.random_pause(3 * SECOND).await;
    while let Err(error) = client.set_acl(&parent.path, &acl(Perms::NONE), Version::ANY).await
        && error.kind() != ErrorKind::NoNode
    {
        sleep(POLL).await; // virtual: the clock is paused
        if error.is_session_over() {
            client = world.connect_with(options()).await.unwrap_or(client);
        }
    }
    run.facts.note_prohibition(&parent.path, world.elapsed());
}

fn options() -> ConnectOptions {
    ConnectOptions::new().auth("digest", "mixed:secret")
}

/// Returns the parent of a contender, a lease, a member or a claim.
fn choose_parent(run: &Run) -> Option<NodeView> {
    let committed = run.facts.committed(Zxid::ZERO)?;
    let mut nodes = committed.tree(ROOT);
    nodes.retain(|it| it.stat.ephemeral_owner != SessionId::NONE && !it.path.ends_with("witness"));
    let node = nodes.get(run.world.random_below(nodes.len().max(1)))?;
    committed.node(znode::path::parent(&node.path)?)
}

async fn delete_pair(run: &Run, client: &Client) {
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
