//! The naming schemes of lock nodes, for compatibility with other client libraries.

use std::sync::Arc;

/// The naming scheme for the nodes of a lock, for compatibility with other client libraries.
///
/// Clients that use this crate wait for the nodes of all layouts. Clients that use another library
/// wait only for nodes whose names they recognize:
///
/// | layout | Curator's clients wait | go-zookeeper's clients wait | kazoo's clients wait |
/// |---|---|---|---|
/// | [`Curator`](Self::Curator) | yes | yes | only with `extra_lock_patterns=["lock-"]` |
/// | [`GoZookeeper`](Self::GoZookeeper) | yes | yes | only with `extra_lock_patterns=["lock-"]` |
/// | [`Kazoo`](Self::Kazoo) | no | yes | yes |
///
/// So if Curator's clients use the same lock, use the default, which is `Curator`. If kazoo's
/// clients use the same lock, use `Kazoo`. Do not let Curator's clients and kazoo's clients use the
/// same lock: Curator's clients do not wait for kazoo's nodes, whatever layout this client has.
///
/// The `shared_lock` of the `zookeeper-async` crate needs `Kazoo`, too. For the locks of the
/// `zookeeper-client` crate, see [`LockOptions::name_prefix`](crate::LockOptions::name_prefix).
///
/// ```no_run
/// # fn example(client: znode::Client) {
/// use znode_recipes::{Layout, LockOptions, Mutex};
///
/// // Kazoo's clients use the same lock.
/// let options = LockOptions::new().layout(Layout::Kazoo);
/// let mutex = Mutex::new(&client, "/locks/invoice-run").with_options(options);
/// # }
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
#[non_exhaustive]
pub enum Layout {
    /// Names the nodes of a lock `_c_<uuid>-lock-<number>`. Its missing parents are created as
    /// containers.
    #[default]
    Curator,
    /// Names the nodes of a lock `<hex>__lock__<number>`. Missing parents are created as persistent
    /// nodes, because kazoo does not create its path again after the server has deleted an empty
    /// container.
    Kazoo,
    /// Names the nodes of a lock `_c_<hex>-lock-<number>`. Missing parents are created as
    /// persistent nodes. For read-write locks, which go-zookeeper does not have, the names end like
    /// Curator's.
    GoZookeeper,
}

/// The options of a lock that decide how its nodes are named, and which other nodes they wait for.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct NameOptions {
    pub(crate) layout: Layout,
    /// The text before each name; see
    /// [`LockOptions::name_prefix`](crate::LockOptions::name_prefix).
    pub(crate) prefix: Option<Arc<str>>,
}

impl Layout {
    /// Returns a node's name without its sequence number: the GUID, and the marker of the recipe.
    pub(crate) fn prefix(self, guid: &str, marker: &str) -> String {
        match self {
            Self::Curator => ["_c_", guid, "-", marker].concat(),
            Self::Kazoo => guid.replace('-', "") + marker,
            Self::GoZookeeper => ["_c_", &guid.replace('-', ""), "-", marker].concat(),
        }
    }

    /// Returns the kind of node that is created for a missing parent.
    pub(crate) fn parents(self) -> znode::Parents {
        match self {
            Self::Curator => znode::Parents::Container,
            Self::Kazoo | Self::GoZookeeper => znode::Parents::Persistent,
        }
    }
}
