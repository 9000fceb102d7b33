//! Checks that all servers have the same tree, with all acknowledged writes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs;

use bytes::Bytes;
use futures::future::join_all;
use znode::{Acl, Client, Error, ErrorKind, SessionId, Stat};

use crate::false_alarms::{MISMATCH, is_harmless};
use crate::load::{Fate, Load, ROOT, Writer, retry_lost};
use crate::processes::{Ensemble, Member, soon, until};
use crate::words;

/// The data, stat and access control list of a node.
type NodeContent = (Bytes, Stat, Vec<Acl>);

type Tree = BTreeMap<String, NodeContent>;

/// How many nodes are read at once.
const ASKED_MAX: usize = 1000;
/// How often the trees are read if they keep changing.
const READINGS_MAX: usize = 100;

/// Returns the answer, or the default value if this client has no permission to read the node.
/// Other test suites have left such nodes. The digests of the trees cover them, too.
fn if_readable<T: Default>(answer: Result<T, Error>) -> Result<T, Error> {
    match answer {
        Err(error) if error.kind() == ErrorKind::NoAuth => Ok(T::default()),
        answer => answer,
    }
}

/// Returns all nodes of a server, after a `sync`.
async fn tree(client: &Client) -> Result<Tree, Error> {
    retry_lost(async || client.sync("/").await).await;
    let mut nodes = BTreeMap::new();
    let mut paths = VecDeque::from(["/".to_owned()]);
    while !paths.is_empty() {
        // A client accepts a limited number of requests at once.
        let level: Vec<String> = paths.drain(..paths.len().min(ASKED_MAX)).collect();
        let asked = level.iter().map(|path| {
            let (data, acl) = (client.get_data(path), client.get_acl(path));
            let children = client.get_children(path);
            async { (if_readable(data.await), if_readable(acl.await), if_readable(children.await)) }
        });
        let replies = soon(join_all(asked)).await;
        for (path, (data, acl, children)) in level.into_iter().zip(replies) {
            let ((data, mut stat), (acl, _), children) = (data?, acl?, children?);
            if path == "/zookeeper/config" {
                // Each server writes this node itself, at a different time.
                stat.mtime = 0;
            }
            let parent = path.trim_end_matches('/');
            paths.extend(children.into_iter().map(|child| format!("{parent}/{child}")));
            nodes.insert(path, (data, stat, acl));
        }
    }
    Ok(nodes)
}

/// Returns the trees of all servers at the same zxid. The leader deletes empty containers and
/// expired nodes by itself, so the trees can change although no client writes.
async fn trees(ensemble: &Ensemble) -> Vec<Tree> {
    let clients = join_all(ensemble.members.iter().map(Member::connect)).await;
    let zxid = async || {
        retry_lost(async || clients[0].sync("/").await).await;
        clients[0].last_zxid()
    };
    for _ in 0..READINGS_MAX {
        let before = zxid().await;
        let trees = join_all(clients.iter().map(tree)).await;
        if zxid().await == before {
            for client in &clients {
                soon(client.close()).await.unwrap();
            }
            return trees.into_iter().map(Result::unwrap).collect();
        }
    }
    panic!("the tree has changed during each of {READINGS_MAX} readings");
}

/// Returns how many wrong digests a server has found since its start.
async fn mismatches(address: &str) -> u64 {
    until(async || words::figure(address, "zk_digest_mismatches_count").await).await
}

/// Checks that no server has found a wrong digest. Known false alarms of Apache's servers are
/// allowed.
pub(crate) async fn no_mismatch(ensemble: &Ensemble) {
    for member in &ensemble.members {
        let count = mismatches(&member.address).await;
        assert!(
            count == 0 || is_harmless(ensemble, &member.log()),
            "{}: {count}, see {}",
            member.address,
            member.log().display()
        );
    }
}

/// Stops the load, and compares the trees of all servers with each other and with what the clients
/// know.
pub(crate) async fn agree(ensemble: &mut Ensemble, load: Load) {
    let (writers, abandoned) = load.finish().await;
    ensemble.all_serve().await;
    for member in &ensemble.members {
        let client = member.connect().await;
        retry_lost(async || client.sync("/").await).await;
        for path in &abandoned {
            until(async || client.exists(path).await.unwrap().is_none().then_some(())).await;
        }
        soon(client.close()).await.unwrap();
    }
    let trees = trees(ensemble).await;
    let first = &trees[0];
    for (member, other) in ensemble.members.iter().zip(&trees).skip(1) {
        same(&member.address, first, other);
    }
    for writer in &writers {
        for (path, fate) in &writer.account.nodes {
            let found = first.get(path).map(|(data, ..)| std::str::from_utf8(data).unwrap());
            let is_right = match (fate, found) {
                (Fate::Exists(data) | Fate::Unknown(data), Some(found)) => found == data,
                (Fate::Deleted | Fate::Unknown(_), None) => true,
                _ => false,
            };
            assert!(is_right, "{path}: {found:?}, expected {fate:?}");
        }
        let (data, ..) = &first[&writer.register()];
        let possible = &writer.account.register;
        let found = possible.iter().any(|possible| possible.as_bytes() == data);
        assert!(found, "{}: {data:?}, expected one of {possible:?}", writer.register());
    }
    ephemerals(first, &writers);
    no_mismatch(ensemble).await;
    for log in ensemble.logs() {
        let text = fs::read_to_string(&log).unwrap();
        let wrong = text.lines().find(|line| MISMATCH.iter().any(|message| line.contains(message)));
        assert!(wrong.is_none() || is_harmless(ensemble, &log), "{wrong:?} in {}", log.display());
    }
    for writer in writers {
        retry_lost(async || writer.client.sync("/").await).await;
        soon(writer.client.close()).await.unwrap();
    }
    assert!(
        first.keys().filter(|path| path.starts_with(ROOT)).count() > 10,
        "there are too few nodes to compare"
    );
}

/// Checks that the living sessions have their ephemeral nodes, and that there are no others.
fn ephemerals(tree: &Tree, writers: &[Writer]) {
    let owners = tree.iter().map(|(path, (_, stat, _))| (path, stat.ephemeral_owner));
    let found: BTreeMap<&String, SessionId> =
        owners.filter(|(_, owner)| *owner != SessionId::NONE).collect();
    for (path, owner) in &found {
        let is_of = |writer: &Writer| {
            // A node may exist if its deletion was not acknowledged.
            let is_possible = matches!(writer.account.nodes.get(*path), Some(Fate::Unknown(_)));
            writer.client.session_id() == *owner && (**path == writer.ephemeral() || is_possible)
        };
        assert!(writers.iter().any(is_of), "{path} was not deleted with its session {owner}");
    }
    for writer in writers {
        let (path, owner) = (writer.ephemeral(), writer.client.session_id());
        assert_eq!(found.get(&path), Some(&owner), "{path} is missing");
    }
}

#[track_caller]
fn same(address: &str, one: &Tree, other: &Tree) {
    let paths: BTreeSet<&String> = one.keys().chain(other.keys()).collect();
    let differ = paths.into_iter().filter(|path| one.get(*path) != other.get(*path));
    let differ: Vec<_> = differ
        .map(|path| format!("{path}: {:?}\n  {:?}", one.get(path), other.get(path)))
        .collect();
    let (count, first) = (differ.len(), &differ[..differ.len().min(5)]);
    assert!(differ.is_empty(), "{address} differs in {count} nodes:\n{}", first.join("\n"));
}
