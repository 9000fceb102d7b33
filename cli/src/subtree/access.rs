//! The ACL of a node that an import has not finished.
//!
//! The ACL of a node may forbid the import to create its children. So the node first gets an ACL
//! with two more entries, and its own ACL when everything below it is written. One entry gives the
//! importing session all permissions; other clients never get more than the final ACL allows. The
//! other entry allows nothing, and tells a second run that the node is unfinished.

use znode::__private::acl::{granted, has_hidden_hash, is_auth, is_open, of_world};
use znode::__private::{is_marked_acl, unmarked_acl};
use znode::{Acl, Perms};

/// The user of the entry that marks a node, and of the identity of an import without credentials.
pub(crate) const IMPORT_USER: &str = "znode-import";

/// Which of the two entries the servers accept from this session.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Marks {
    /// Whether the session has credentials, to which an entry can give permissions.
    pub(crate) has_identity: bool,
    /// Whether the servers know the scheme of the [`mark`].
    pub(crate) has_digest: bool,
}

impl Marks {
    /// What is assumed for an input in which all nodes are open.
    pub(crate) const ANONYMOUS: Self = Self { has_identity: false, has_digest: true };

    /// Returns the ACL that a node has until it gets this one.
    pub(crate) fn add_to(self, acl: &[Acl]) -> Vec<Acl> {
        let access = (!is_open(acl)).then(Acl::creator_all);
        acl.iter().cloned().chain(access).chain(self.has_digest.then(mark)).collect()
    }
}

/// Returns the entry that marks a node as unfinished.
pub(crate) fn mark() -> Acl {
    let mark = Acl::new(Perms::NONE, "digest", format!("{IMPORT_USER}:unfinished"));
    mark.expect("the id has a user and a hash")
}

/// Returns an ACL that allows what both ACLs allow.
pub(crate) fn common(one: &[Acl], other: &[Acl]) -> Vec<Acl> {
    let reduced = |entry: &Acl| {
        let perms = Perms(granted(one, entry).0 & granted(other, entry).0);
        Acl::new(perms, entry.scheme(), entry.id()).ok().filter(|_| perms != Perms::NONE)
    };
    // The server removes entries that are repeated.
    one.iter().chain(other).filter_map(reduced).collect()
}

/// Returns whether the old ACL lets a client read, or give itself that permission, and the new
/// ACL does not.
pub(crate) fn loses_reader(old: &[Acl], new: &[Acl]) -> bool {
    let mut readers =
        old.iter().filter(|entry| entry.perms().intersects(Perms::READ | Perms::ADMIN));
    readers.any(|entry| !granted(new, entry).intersects(Perms::READ))
}

/// Returns whether the ACL of a node has all wanted entries. A server replaces an entry of the
/// scheme `auth` by the identities of its writer.
pub(crate) fn contains(found: &[Acl], wanted: &[Acl]) -> bool {
    wanted.iter().all(|entry| is_auth(entry) || found.contains(entry))
}

/// Returns whether a node is a recipe's container that has never had data. A container also keeps
/// its marks once a writer without ADMIN has given it an anchor and data.
pub(crate) fn is_bare_container(acl: &[Acl], stat: &znode::Stat) -> bool {
    is_marked_acl(acl) && stat.version == znode::Version(0)
}

/// Returns whether an ACL is that of an unfinished node.
pub(crate) fn is_marked(acl: &[Acl]) -> bool {
    acl.iter().any(is_of_import)
}

/// Returns the ACL that a new child inherits: without what marks its parent as unfinished or as a
/// container. Returns `None` if a server has hidden a part of it.
pub(crate) fn for_child(parent: &[Acl]) -> Option<Vec<Acl>> {
    let mut acl = unmarked_acl(parent);
    acl.retain(|entry| !is_of_import(entry));
    if is_open(&acl) {
        // Further entries add nothing, and zkCli's scripts expect exactly this ACL.
        return Some(vec![Acl::open()]);
    }
    (!has_hidden_hash(&acl)).then_some(acl)
}

/// Returns whether some clients cannot compare the data or the ACL with the input.
pub(crate) fn is_private(acl: &[Acl]) -> bool {
    let has_hash = acl.iter().any(|entry| entry.scheme() == "digest");
    let world = of_world(acl);
    !world.intersects(Perms::READ)
        || acl.iter().any(is_auth)
        || (has_hash && !world.intersects(Perms::ADMIN))
}

fn is_of_import(entry: &Acl) -> bool {
    let user = entry.id().split_once(':').map(|(user, _)| user);
    entry.scheme() == "digest" && user == Some(IMPORT_USER)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::values::acl_entry;

    fn list(entries: &str) -> Vec<Acl> {
        entries.split(' ').map(|entry| acl_entry(entry).unwrap()).collect()
    }

    #[test]
    fn clients_of_both_lists_keep_their_access_while_a_node_is_overwritten() {
        let old = list("world:anyone:r sasl:app:w sasl:former:rw");
        let new = list("sasl:app:cdrwa sasl:next:rw");
        assert_eq!(common(&old, &new), list("sasl:app:rw sasl:app:rw sasl:next:r"));
        assert!(loses_reader(&old, &new) && !loses_reader(&new, &old));
        assert!(loses_reader(&list("world:anyone:a"), &new));
    }
}
