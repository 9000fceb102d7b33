//! Work of single parts of the server: the tree, its watches, a log, a snapshot.

use std::hint::black_box;

use znode::__private::proto::{EventType, Zxid};

use super::Work;
use super::server::{CountedServer, DATA, NODES, path};
use crate::core::log::record::Logged;
use crate::core::tree::acl_cache::AclId;
use crate::core::tree::node::Image;
use crate::core::tree::watches::{Modes, Watches};
use crate::core::tree::{NewNode, Tree};

/// The number of connections that watch the same node.
const WATCHERS: u32 = 10;

/// Creates a tree with [`NODES`] nodes, and returns it with their paths.
fn large_tree() -> (Tree, Vec<String>) {
    let mut tree = Tree::new(11);
    let paths: Vec<String> = (0..NODES).map(path).collect();
    add(&mut tree, "/all");
    paths.iter().for_each(|path| add(&mut tree, path));
    (tree, paths)
}

fn add(tree: &mut Tree, path: &str) {
    tree.acls.retain(AclId::OPEN);
    let image = Image::new(path.as_bytes(), Some(DATA));
    tree.create(NewNode { image, acl: AclId::OPEN, owner: 0, parent_cversion: 0 }, Zxid(1), 1);
}

pub(super) fn find() -> Work {
    let (tree, paths) = large_tree();
    let mut next = 0;
    Box::new(move || {
        black_box(tree.lookup(black_box(paths[next % NODES].as_bytes())));
        next += 1;
    })
}

pub(super) fn set() -> Work {
    let (mut tree, paths) = large_tree();
    let mut next = 0;
    Box::new(move || {
        let image = Image::new(paths[next % NODES].as_bytes(), Some(DATA));
        black_box(tree.set_data(image, 1, Zxid(2), 2));
        next += 1;
    })
}

pub(super) fn create_delete() -> Work {
    let (mut tree, _) = large_tree();
    Box::new(move || {
        add(&mut tree, "/all/another");
        black_box(tree.delete(b"/all/another", Zxid(2)));
    })
}

pub(super) fn trigger() -> Work {
    let mut watches = Watches::new(11);
    let mut notified = Vec::new();
    Box::new(move || {
        (0..WATCHERS).for_each(|conn| watches.add(b"/all/node", conn, Modes::DATA));
        notified.clear();
        watches.trigger(b"/all/node", EventType::NodeDataChanged, &mut notified);
        assert_eq!(notified.len(), WATCHERS as usize);
    })
}

pub(super) fn unwatched() -> Work {
    let mut watches = Watches::new(11);
    let mut notified = Vec::new();
    for nth in 0..NODES {
        watches.add(path(nth).as_bytes(), 0, Modes::DATA);
    }
    Box::new(move || {
        watches.trigger(b"/few/node", EventType::NodeDataChanged, &mut notified);
        assert!(notified.is_empty());
    })
}

pub(super) fn replay() -> Work {
    let mut served = CountedServer::new(true);
    Box::new(move || {
        let logged = Logged::read(&served.logged).expect("the server can read its own log");
        served.core.replica.replay(&logged);
    })
}

/// The snapshot also contains the system nodes and the nodes of the client.
pub(super) fn snapshot() -> Work {
    let mut served = CountedServer::new(false);
    Box::new(move || _ = black_box(served.core.replica.snapshot()))
}
