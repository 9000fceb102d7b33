//! The ACL of a new node for which the user has named none.
//!
//! ZooKeeper's nodes inherit no ACL, and its own tools create open ones, even below a protected
//! node. This command gives a new node the ACL of its parent.

use std::fmt;

use znode::__private::{
    check_path_limits, chosen_acl, read_after_sync, with_advice, without_chroot,
};
use znode::{Acl, Client, Error, ErrorKind, Outcome, Perms, path};

use crate::failure::{Failure, exit_code};
use crate::subtree::access;
use crate::transfer::quotas::stored_chroot;

/// Why the ACL of a new node is unknown.
#[derive(Debug, Clone)]
pub(crate) enum InheritanceError {
    /// This client may not read the complete ACL of this node.
    Hidden(String),
    /// Nobody could change the inherited ACL of this new node, or delete its children.
    Permanent(String),
    Client(Error),
}

/// Returns a client that gives new nodes the [inherited ACL](inherited_acl) of `path`.
///
/// # Errors
/// As [`inherited_acl`].
pub(crate) async fn inheriting_acl(
    client: &Client,
    path: &str,
) -> Result<Client, InheritanceError> {
    Ok(client.with_default_acl(inherited_acl(client, path).await?))
}

/// Returns the ACL for new nodes at or below `path`: the one that the settings have chosen, or else
/// that of the nearest node that exists.
///
/// # Errors
/// Returns an error if that node's ACL cannot be read completely.
pub(crate) async fn inherited_acl(
    client: &Client,
    path: &str,
) -> Result<Vec<Acl>, InheritanceError> {
    if let Some(acl) = chosen_acl(client) {
        return Ok(acl.to_vec());
    }

    // The caller's own request reports an invalid path, and creates nothing.
    if path::validate(path).is_err() {
        return Ok(vec![Acl::read_only()]);
    }

    // The chroot itself can be the new node.
    let full_path = path::join(client.chroot().as_str(), path);
    let chroot = client.chroot().as_str().trim_end_matches('/');
    let client = without_chroot(client);
    let mut node = full_path.as_str();
    loop {
        // A server that lags behind could lack a protected parent, or still show it as open.
        let error = match read_after_sync(&client, node, || client.get_acl(node)).await {
            Ok((acl, _)) => return of_child(node, &acl),
            Err(error) => error,
        };
        match (error.kind(), path::parent(node)) {
            (ErrorKind::NoNode, Some(parent)) if node == full_path => node = parent,
            (ErrorKind::NoNode, Some(parent)) => {
                check_missing_parent(node.strip_prefix(chroot).unwrap_or(node))?;
                node = parent;
            }
            (ErrorKind::NoAuth, _) => return Err(InheritanceError::Hidden(node.to_owned())),
            _ => return Err(InheritanceError::Client(error)),
        }
    }
}

/// Returns the ACL for a node that the user creates at `path`.
///
/// # Errors
/// As [`inherited_acl`]. Also returns an error if only a superuser could repair a node with that ACL.
pub(crate) async fn acl_for_create(
    client: &Client,
    path: &str,
) -> Result<Vec<Acl>, InheritanceError> {
    let acl = inherited_acl(client, parent_of_new(path)).await?;
    let can_repair = |entry: &Acl| entry.perms().intersects(Perms::ADMIN | Perms::DELETE);
    let can_create = |entry: &Acl| entry.perms().intersects(Perms::CREATE);
    // Without CREATE, the server's refusal names the cause.
    if chosen_acl(client).is_none() && acl.iter().any(can_create) && !acl.iter().any(can_repair) {
        return Err(InheritanceError::Permanent(path.to_owned()));
    }
    Ok(acl)
}

/// Returns a client that gives the nodes of a new quota of `path` their inherited ACL. Servers
/// store quotas in a tree of their own.
///
/// # Errors
/// As [`inherited_acl`].
pub(crate) async fn inheriting_for_quota(
    client: &Client,
    path: &str,
) -> Result<Client, InheritanceError> {
    let stored = path::join(&stored_chroot(client), path);
    Ok(client.with_default_acl(inherited_acl(&without_chroot(client), &stored).await?))
}

/// Returns the path from which a node inherits that is created at `path`. The path of a sequential
/// node is only a prefix, and may end with a slash.
pub(crate) fn parent_of_new(path: &str) -> &str {
    match path.rsplit_once('/') {
        Some(("", _)) => "/",
        Some((parent, _)) => parent,
        None => path,
    }
}

/// Returns what a new child inherits from a node with this ACL.
///
/// # Errors
/// Returns an error if the server has hidden a part of the ACL.
pub(crate) fn of_child(path: &str, acl: &[Acl]) -> Result<Vec<Acl>, InheritanceError> {
    access::for_child(acl).ok_or_else(|| InheritanceError::Hidden(path.to_owned()))
}

/// Fails if the client would not create a parent at this path. The search for an existing node
/// takes a round trip for each level.
fn check_missing_parent(path: &str) -> Result<(), InheritanceError> {
    check_path_limits(path).map_err(|oversized| {
        let error = Error::new(ErrorKind::InvalidPath, "create", Outcome::NotSent);
        InheritanceError::Client(with_advice(error.with_path(Some(path)), oversized.to_string()))
    })
}

impl fmt::Display for InheritanceError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Hidden(path) => write!(
                f,
                "a new node gets the ACL of {path:?}, but you may not read all of that ACL; use \
                 credentials with the a(dmin) permission, or choose an ACL with the setting \
                 default_acl; it must name each identity that uses the node, as in \
                 ZNODE_DEFAULT_ACL=auth::cdrwa,digest:SERVICE:HASH:cdrwa"
            ),
            Self::Permanent(path) => write!(
                f,
                "{path:?} would get the ACL of its parent, with which nobody could change that ACL \
                 or delete a child; choose an ACL, such as world:anyone:cdrwa, with the setting \
                 default_acl"
            ),
            Self::Client(error) => error.fmt(f),
        }
    }
}

impl From<InheritanceError> for Failure {
    fn from(error: InheritanceError) -> Self {
        match error {
            InheritanceError::Client(error) => error.into(),
            _ => Self::new(exit_code::DENIED, error.to_string()),
        }
    }
}
