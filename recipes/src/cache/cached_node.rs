//! `CachedNode`: a node as a cache returns it.

use std::sync::Arc;

use znode::Stat;

/// A node in the state in which a cache has last seen it.
///
/// ```
/// fn describe(node: &znode_recipes::CachedNode) -> String {
///     format!("{} has {} bytes since {}", node.path, node.data.len(), node.stat.mzxid)
/// }
/// # let _ = describe;
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
#[doc(alias = "ChildData")]
pub struct CachedNode {
    /// The path of the node.
    pub path: Arc<str>,
    /// The metadata that was read with the data. The number of children may have changed since.
    pub stat: Stat,
    /// The data of the node; empty in a cache [without data](crate::CacheBuilder::without_data).
    pub data: Box<[u8]>,
}
