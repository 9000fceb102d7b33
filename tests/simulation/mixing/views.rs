//! Views: the access control list and the compression with which programs use recipes. Checks that
//! each node was written with the view of its recipe, in whatever session.

use std::io::Read;

use flate2::read::GzDecoder;
use znode::{Acl, Supervisor};
use znode_testing::NodeView;

use super::history::History;
use super::queues::{DEAD, NEXT};
use super::{ROOT, Run};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct View {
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
    pub(super) fn of(self, plain: &Supervisor) -> Supervisor {
        let view = if self.is_compressed { plain.with_compression() } else { plain.clone() };
        if self.is_private { view.with_default_acl(vec![Acl::creator_all()]) } else { view }
    }

    /// Returns what a client with this view reads; `None` if it cannot decompress the data.
    pub(super) fn read(self, node: &NodeView) -> Option<Vec<u8>> {
        let stored = node.data.as_deref().unwrap_or_default();
        if self.is_compressed && !stored.is_empty() { unzip(stored) } else { Some(stored.to_vec()) }
    }
}

impl Views {
    pub(super) fn at(&self, path: &str) -> View {
        match path.strip_prefix(ROOT) {
            Some(below) if below.starts_with(NEXT) => self.next,
            Some(below) if below.starts_with(DEAD) => self.dead,
            _ => self.main,
        }
    }
}

/// Returns the data of a node, whether or not it is stored in compressed form.
pub(super) fn data(node: &NodeView) -> Vec<u8> {
    let stored = node.data.as_deref().unwrap_or_default();
    unzip(stored).unwrap_or_else(|| stored.to_vec())
}

pub(super) fn text(node: &NodeView) -> String {
    String::from_utf8_lossy(&data(node)).into_owned()
}

pub(super) fn is_compressed(node: &NodeView) -> bool {
    node.data.as_ref().is_some_and(|data| data.starts_with(GZIP))
}

pub(super) fn audit(run: &Run, history: &History) {
    for life in history.lives("/") {
        let (node, path) = (life.node, &life.node.path);
        if path == ROOT || path.starts_with("/zookeeper") {
            continue;
        }
        assert!(path.starts_with(ROOT), "{path} was created outside of the chroot");
        let is_private = node.acl.iter().all(|(_, scheme, _)| scheme != "world");
        let view = run.swarm.views.at(path);
        let name = path.split("_c_").next().unwrap();
        assert!(is_private == view.is_private, "{name} lacks the access control list of its view");
        assert!(
            view.is_compressed || !is_compressed(node),
            "{name} is compressed, unlike its view"
        );
    }
}

/// The first bytes of compressed data.
const GZIP: &[u8] = &[0x1f, 0x8b, 8];

fn unzip(stored: &[u8]) -> Option<Vec<u8>> {
    let mut data = Vec::new();
    (stored.starts_with(GZIP) && GzDecoder::new(stored).read_to_end(&mut data).is_ok())
        .then_some(data)
}
