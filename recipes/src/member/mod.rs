//! Group membership, and nodes that are recreated when they are deleted.
//!
//! | recipe | purpose | compatible with |
//! |---|---|---|
//! | [`Group`] | join a group, and list its members | Curator's `GroupMember`; kazoo's `Party` |
//! | [`PersistentNode`] | a node that is recreated if deleted | Curator's `PersistentNode` |
//! | [`TtlNode`] | a node that outlives its session for a time | Curator's `PersistentTtlNode` |
//!
//! The types that belong to them:
//!
//! - for [`Group`]: [`Membership`], [`GroupChanges`];
//! - for [`PersistentNode`], [`TtlNode`]: [`NodeState`], [`NodeStates`].

mod group;
mod maintain;
mod member_list;
mod member_names;
mod member_updates;
mod node;
mod node_state;
mod node_status;
mod path_use;
mod removal;
mod touch;
mod ttl;
mod upkeep;

pub(crate) use group::child;
pub use group::{Group, GroupChanges, Membership};
#[cfg(feature = "discovery")]
pub(crate) use member_list::read_children;
#[cfg(feature = "discovery")]
pub(crate) use member_updates::{Updates, member_updates};
pub use node::PersistentNode;
pub use node_state::{NodeState, NodeStates};
pub use ttl::TtlNode;
pub(crate) use upkeep::NodeSpec;
