//! Remembers the ancestors of registered nodes, so that missing ones can be created again as they
//! were.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use futures::future::join_all;

use crate::client::Client;
use crate::error::{Error, ErrorKind};
use crate::framework::Parents;
use crate::proto::ErrorCode;
use crate::types::acl::Acl;
use crate::types::path;

/// The maximum number of ancestors whose access control lists are remembered.
const KNOWN_MAX: usize = 10_000;

/// What is known about the ancestors of registered nodes, by their paths without a chroot. All
/// registrations of a supervisor share it, and it is kept from one session to the next.
#[derive(Debug, Clone, Default)]
pub(super) struct Ancestors(Arc<Mutex<BTreeMap<String, KnownAcl>>>);

/// What is known about the access control list of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
enum KnownAcl {
    Whole(Vec<Acl>),
    /// This client cannot read the list, or can read it only without the hashes of its digest ids.
    Hidden,
}

impl Ancestors {
    /// Returns whether the parent of a node was read, in this session or an earlier one. This is
    /// always so for the root.
    pub(super) fn knows_parent(&self, client: &Client, path: &str) -> bool {
        let is_known = |parent| self.lock().contains_key(&*client.chroot.full(parent));
        above(path).next().is_none_or(is_known)
    }

    /// Reads and remembers the access control lists of all ancestors of a node. If an ancestor does
    /// not exist any more, the list that was read before is kept.
    ///
    /// # Errors
    /// Those of [`Client::get_acl`], except `NoNode` and `NoAuth`.
    pub(super) async fn remember(&self, client: &Client, path: &str) -> Result<(), Error> {
        let reads = above(path).map(|ancestor| (ancestor, client.get_acl(ancestor)));
        let reads = reads.map(|(ancestor, read)| async move { (ancestor, read.await) });
        for (ancestor, read) in join_all(reads.collect::<Vec<_>>()).await {
            let seen = match read {
                Ok((acl, _)) => KnownAcl::of(acl),
                Err(error) if error.kind() == ErrorKind::NoAuth => KnownAcl::Hidden,
                Err(error) if error.kind() == ErrorKind::NoNode => continue,
                Err(error) => return Err(error),
            };
            let mut known = self.lock();
            known.insert(client.chroot.full(ancestor).into_owned(), seen);
            if known.len() > KNOWN_MAX {
                known.pop_first();
            }
        }
        Ok(())
    }

    /// Creates the missing ancestors of a node again, as containers. Each gets the access control
    /// list that it had. If that is not known, it gets `default_acl`, unless this list allows
    /// everything to everybody.
    ///
    /// # Errors
    /// `refused`, if the client has never seen the parent; `NoAuth` from `get_acl`, if neither list
    /// can be used for an ancestor; those of [`Client::ensure_path`].
    pub(super) async fn restore(
        &self,
        client: &Client,
        path: &str,
        default_acl: &[Acl],
        refused: Error,
    ) -> Result<(), Error> {
        let seen = self.lock().clone();
        let find = |path: &str| seen.get(&*client.chroot.full(path));
        let Some(parent) = path::parent(path).filter(|parent| find(parent).is_some()) else {
            return Err(refused);
        };
        let acl = |path: &str| match find(path) {
            Some(KnownAcl::Whole(acl)) => Ok(acl.clone()),
            _ if !is_open(default_acl) => Ok(default_acl.to_vec()),
            _ => Err(Error::rejected("get_acl", ErrorCode::NoAuth).with_path(Some(path))),
        };
        client.ensure_path_with(parent, Parents::Container, acl).await
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, KnownAcl>> {
        self.0.lock().expect("nothing panics while it holds this lock")
    }
}

impl KnownAcl {
    fn of(acl: Vec<Acl>) -> Self {
        // Without ADMIN a server shows `x` in place of the hash.
        let is_masked = |entry: &Acl| entry.scheme() == "digest" && entry.id().ends_with(":x");
        if acl.iter().any(is_masked) { Self::Hidden } else { Self::Whole(acl) }
    }
}

/// Returns whether an access control list grants all permissions to every client.
fn is_open(acl: &[Acl]) -> bool {
    acl.contains(&Acl::open())
}

/// Returns the ancestors of a path, without the root, from the parent upwards.
fn above(path: &str) -> impl Iterator<Item = &str> {
    std::iter::successors(path::parent(path), |ancestor| path::parent(ancestor))
        .take_while(|ancestor| *ancestor != "/")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::Perms;

    #[test]
    fn ancestors_of_a_node_do_not_include_the_root() {
        assert_eq!(above("/a/b/c").collect::<Vec<_>>(), ["/a/b", "/a"]);
        assert_eq!(above("/a").count(), 0);
    }

    #[test]
    fn access_control_list_with_masked_hashes_counts_as_unreadable() {
        let digest = |id| Acl::new(Perms::ALL, "digest", id).unwrap();
        let hash = "bob:kpXhvbkSRl7R6wVXYt6oGqUwQO8=";
        assert_eq!(KnownAcl::of(vec![Acl::read_only(), digest("bob:x")]), KnownAcl::Hidden);
        assert!(matches!(KnownAcl::of(vec![Acl::read_only(), digest(hash)]), KnownAcl::Whole(_)));
        assert!(matches!(KnownAcl::of(vec![Acl::open()]), KnownAcl::Whole(_)));
    }
}
