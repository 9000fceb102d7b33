//! Views: the default ACL and the compression with which processes use recipes. Checks that each
//! node was written with the view of its recipe.

use std::io::Read;

use flate2::read::GzDecoder;
use znode::{Acl, Supervisor};
use znode_testing::NodeView;

use super::history::History;
use super::queues::{DEAD, NEXT};
use super::{ROOT, Run};

/// The first bytes of compressed data.
const GZIP_MAGIC: &[u8] = &[0x1f, 0x8b, 8];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct View {
    /// Whether only the creator of a node has access to it.
    pub(super) is_private: bool,
    pub(super) is_compressed: bool,
}

/// The views of a run. Queues that get their items from another queue have their own.
#[derive(Debug, Clone, Copy)]
pub(super) struct Views {
    pub(super) main: View,
    pub(super) next: View,
    pub(super) dead: View,
}

impl View {
    /// Returns a supervisor with this view.
    pub(super) fn apply(self, plain: &Supervisor) -> Supervisor {
        let view = if self.is_compressed { plain.with_compression() } else { plain.clone() };
        if self.is_private { view.with_default_acl(vec![Acl::creator_all()]) } else { view }
    }

    /// Returns what a client with this view reads; `None` if it cannot decompress the data.
    pub(super) fn read(self, node: &NodeView) -> Option<Vec<u8>> {
        let stored = node.data.as_deref().unwrap_or_default();
        if self.is_compressed && !stored.is_empty() {
            decompress(stored)
        } else {
            Some(stored.to_vec())
        }
    }
}

impl Views {
    /// Returns the view with which the node at this path on the servers must be written.
    pub(super) fn at(&self, path: &str) -> View {
        match path.strip_prefix(ROOT) {
            Some(subpath) if subpath.starts_with(NEXT) => self.next,
            Some(subpath) if subpath.starts_with(DEAD) => self.dead,
            _ => self.main,
        }
    }
}

/// Returns the data of a node, whether or not it is stored in compressed form.
pub(super) fn data(node: &NodeView) -> Vec<u8> {
    let stored = node.data.as_deref().unwrap_or_default();
    decompress(stored).unwrap_or_else(|| stored.to_vec())
}

pub(super) fn text(node: &NodeView) -> String {
    String::from_utf8_lossy(&data(node)).into_owned()
}

pub(super) fn is_compressed(node: &NodeView) -> bool {
    node.data.as_ref().is_some_and(|data| data.starts_with(GZIP_MAGIC))
}

/// Promise (views): each node is inside the chroot, has the ACL of its view, and is compressed only
/// if its view is, in whatever session it was created.
pub(super) fn audit(run: &Run, history: &History) {
    for incarnation in history.incarnations("/") {
        let node = incarnation.node;
        let path = &node.path;
        if path == ROOT || path.starts_with("/zookeeper") {
            continue;
        }
        assert!(path.starts_with(ROOT), "{path} was created outside of the chroot");

        let view = run.swarm.views.at(path);
        let name = path.split("_c_").next().unwrap();
        let is_private = node.acl.iter().all(|(_, scheme, _)| scheme != "world");
        assert!(is_private == view.is_private, "{name} lacks the ACL of its view");
        assert!(
            view.is_compressed || !is_compressed(node),
            "{name} is compressed, unlike its view"
        );
    }
}

fn decompress(stored: &[u8]) -> Option<Vec<u8>> {
    if !stored.starts_with(GZIP_MAGIC) {
        return None;
    }
    let mut data = Vec::new();
    GzDecoder::new(stored).read_to_end(&mut data).ok()?;
    Some(data)
}
