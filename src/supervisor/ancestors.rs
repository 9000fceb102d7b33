//! Remembers the ancestors of registered nodes, so that missing ones can be created again as they
//! were.
//!
//! A change of an ACL causes no event, so what is remembered can be outdated. But an operator who
//! retires a password changes a whole subtree, and the ancestor that still exists shows how.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::join_all;

use crate::client::Client;
use crate::error::{Error, ErrorKind};
use crate::framework::Parents;
use crate::framework::parents::levels_at_once;
use crate::proto::ErrorCode;
use crate::types::acl::Acl;
use crate::types::acl_rules::{after_change_above, has_hidden_hash, is_open};
use crate::types::container_acl::unmarked_acl;
use crate::types::mutex::Mutex;
use crate::types::path;
use crate::types::path_limits::check_path_limits;

/// The maximum number of ancestors whose ACLs are remembered.
const KNOWN_MAX: usize = 10_000;

/// What is known about the ancestors of registered nodes, by their paths without a chroot. All
/// registrations of a supervisor share it, and it is kept from one session to the next.
#[derive(Debug, Clone, Default)]
pub(super) struct Ancestors(Arc<Mutex<BTreeMap<String, Ancestor>>>);

/// The ACL of an ancestor, and the ACL that its own parent had at the same time.
#[derive(Debug, Clone)]
struct Ancestor {
    acl: KnownAcl,
    above: KnownAcl,
}

/// What is known about a node's ACL.
#[derive(Debug, Clone, PartialEq, Eq)]
enum KnownAcl {
    Readable(Vec<Acl>),
    /// This client cannot read the ACL, or can read it only without the hashes of its digest ids.
    Hidden,
}

impl Ancestors {
    /// Returns whether the parent of a node was read, in this session or an earlier one. This is
    /// always so for the root.
    pub(super) fn knows_parent(&self, client: &Client, path: &str) -> bool {
        match ancestors_of(path).next() {
            Some(parent) => self.0.lock().contains_key(&*client.chroot.full(parent)),
            None => true,
        }
    }

    /// Reads and remembers the ACLs of all ancestors of a node. If an ancestor does not exist any
    /// more, the ACL that was read before is kept.
    ///
    /// # Errors
    /// Those of [`Client::get_acl`], except `NoNode` and `NoAuth`.
    pub(super) async fn remember(&self, client: &Client, path: &str) -> Result<(), Error> {
        // Such a parent is never created again, so no ACL is needed.
        if path::parent(path).is_some_and(|parent| check_path_limits(parent).is_err()) {
            return Ok(());
        }

        let mut above = KnownAcl::Hidden;
        for (ancestor, acl) in read_acls(client, path).await? {
            let Some(acl) = acl else { continue };
            let above = std::mem::replace(&mut above, acl.clone());
            if ancestor == "/" {
                continue;
            }

            let mut known = self.0.lock();
            known.insert(client.chroot.full(ancestor).into_owned(), Ancestor { acl, above });
            if known.len() > KNOWN_MAX {
                known.pop_first();
            }
        }
        Ok(())
    }

    /// Recreates the missing ancestors of a node, as containers. Each gets the ACL that it had,
    /// with the changes that were made above it since. If that is not known, it gets `default_acl`,
    /// unless that ACL allows everything to everybody.
    ///
    /// # Errors
    /// `no_node`, if the client has never seen the parent; `NoAuth` from `get_acl`, if neither ACL
    /// can be used for an ancestor; those of [`Client::ensure_path`].
    pub(super) async fn restore(
        &self,
        client: &Client,
        path: &str,
        default_acl: &[Acl],
        no_node: Error,
    ) -> Result<(), Error> {
        // A copy, because the lock must not be held across the requests.
        let known = self.0.lock().clone();

        let Some(parent) = path::parent(path) else { return Err(no_node) };
        if !known.contains_key(&*client.chroot.full(parent)) {
            return Err(no_node);
        }

        // The server has ordered the failed `create` among all writes, so it does not lag.
        let mut acls = BTreeMap::new();
        let mut above = KnownAcl::Hidden;
        for (ancestor, current) in read_acls(client, path).await? {
            let remembered = known.get(&*client.chroot.full(ancestor));
            above = match (current, remembered) {
                (Some(current), _) => current,
                (None, Some(remembered)) => remembered.acl_below(&above),
                (None, None) => KnownAcl::Hidden,
            };
            acls.insert(ancestor, above.clone());
        }

        let acl_for = |ancestor: &str| match acls.get(ancestor) {
            Some(KnownAcl::Readable(acl)) => Ok(acl.clone()),
            _ if !is_open(default_acl) => Ok(default_acl.to_vec()),
            // The node may have been protected, and must not come back open to everybody.
            _ => Err(Error::rejected("get_acl", ErrorCode::NoAuth).with_path(Some(ancestor))),
        };
        client.ensure_path_with(parent, Parents::Container, acl_for).await.map(drop)
    }
}

impl Ancestor {
    /// Returns the ACL with which this node is recreated, if its parent now has the ACL `above`.
    fn acl_below(&self, above: &KnownAcl) -> KnownAcl {
        use KnownAcl::{Hidden, Readable};

        match (&self.acl, &self.above, above) {
            (Readable(acl), Readable(before), Readable(now)) => {
                let [acl, before, now] = [acl, before, now].map(|acl| unmarked_acl(acl));
                after_change_above(&acl, &before, &now).map_or(Hidden, Readable)
            }
            _ => self.acl.clone(),
        }
    }
}

impl KnownAcl {
    fn new(acl: Vec<Acl>) -> Self {
        if has_hidden_hash(&acl) { Self::Hidden } else { Self::Readable(acl) }
    }
}

/// Reads the ACLs of the ancestors of a node, from the top down. A missing ancestor has none.
async fn read_acls<'a>(
    client: &Client,
    path: &'a str,
) -> Result<Vec<(&'a str, Option<KnownAcl>)>, Error> {
    let mut ancestors: Vec<_> = ancestors_of(path).collect();
    // A chroot belongs to the application. The servers' root may deny the read, which would count
    // towards an alert.
    if !ancestors.is_empty() && !client.chroot().is_root() {
        ancestors.push("/");
    }
    ancestors.reverse();

    let mut results = Vec::with_capacity(ancestors.len());
    // A refusal for overload is not retried here, because the supervisor reports it.
    for chunk in ancestors.chunks(client.pipeline_len(levels_at_once(path))) {
        let reads: Vec<_> = chunk.iter().map(|ancestor| client.get_acl(ancestor)).collect();
        results.extend(join_all(reads).await);
    }

    let mut acls = Vec::with_capacity(ancestors.len());
    for (ancestor, result) in ancestors.into_iter().zip(results) {
        let acl = match result {
            Ok((acl, _)) => Some(KnownAcl::new(acl)),
            Err(error) if error.kind() == ErrorKind::NoAuth => Some(KnownAcl::Hidden),
            Err(error) if error.kind() == ErrorKind::NoNode => None,
            Err(error) => return Err(error),
        };
        acls.push((ancestor, acl));
    }
    Ok(acls)
}

/// Returns the ancestors of a path, without the root, from the parent upwards.
fn ancestors_of(path: &str) -> impl Iterator<Item = &str> {
    std::iter::successors(path::parent(path), |ancestor| path::parent(ancestor))
        .take_while(|ancestor| *ancestor != "/")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::Perms;

    #[test]
    fn ancestors_of_a_node_do_not_include_the_root() {
        assert_eq!(ancestors_of("/a/b/c").collect::<Vec<_>>(), ["/a/b", "/a"]);
        assert_eq!(ancestors_of("/a").count(), 0);
    }

    #[test]
    fn acl_with_masked_hashes_counts_as_unreadable() {
        let digest = |id| Acl::new(Perms::ALL, "digest", id).unwrap();
        let hash = "bob:kpXhvbkSRl7R6wVXYt6oGqUwQO8=";
        assert_eq!(KnownAcl::new(vec![Acl::read_only(), digest("bob:x")]), KnownAcl::Hidden);
        assert!(matches!(
            KnownAcl::new(vec![Acl::read_only(), digest(hash)]),
            KnownAcl::Readable(_)
        ));
        assert!(matches!(KnownAcl::new(vec![Acl::open()]), KnownAcl::Readable(_)));
    }
}
