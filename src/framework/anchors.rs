//! Lets a container that was created as a parent take data, and keeps it with that data.
//!
//! Such a container has [a marked ACL](crate::types::container_acl), which refuses data. A call
//! that stores data there *takes the container over*: it first adds a persistent child, the anchor,
//! and then restores the ACL. So the node is never writable while the servers can delete it.
//!
//! A client without ADMIN only adds the anchor. Its entry has kept WRITE, so it gets no denial, and
//! neither does any client of servers that skip ACLs. That is why a writer looks for the marks before
//! a node's first write, with [`allow_data`]. After a denial, it looks again, with [`Denials`].
//!
//! `set_data` and `multi` take nothing over. They are one request, which has its place in the
//! session's order when it is called.
//!
//! A container must never lose its anchor and keep its restored ACL. So an anchor is deleted only in
//! one transaction with its parent.

use std::time::Duration;

use futures::future::{OptionFuture, join, try_join, try_join_all};

use super::retry::{Retries, RetryPolicy};
use crate::client::Client;
use crate::client::reply::Reply;
use crate::error::{Error, ErrorKind, ignore, with_advice};
use crate::ops::Created;
use crate::proto::{Perms, Stat, Version};
use crate::types::acl::Acl;
use crate::types::acl_rules::has_hidden_hash;
use crate::types::container_acl::{is_marked_acl, marked_acl, unmarked_acl};
use crate::types::create_mode::CreateMode;
use crate::types::path;

/// The name of the persistent child that keeps the servers from deleting a container with its data.
pub const ANCHOR: &str = "znode-anchor";

/// A version that a node reaches only after four billion changes.
const NO_VERSION: Version = Version(-2);

/// How many children are read to find out whether they are members. A group has no other children.
const SAMPLE_MAX: usize = 16;

/// The backoff after a denial that may pass, and the time after which it counts as final.
const BACKOFF_MIN: Duration = Duration::from_millis(5);
const BACKOFF_MAX: Duration = Duration::from_millis(200);
const DENIALS_TIME_MAX: Duration = Duration::from_secs(5);

/// What keeps a container once it takes data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeptBy {
    /// The child [`ANCHOR`].
    Anchor,
    /// A child that the caller creates, or nothing, if the caller wants a container.
    Caller,
}

/// Decides whether one call writes again after a server has denied its write of a node's data.
#[derive(Debug, Default)]
pub struct Denials(Option<Box<Retries>>);

impl Denials {
    /// Returns whether `error` is a denial at the node `seen` that may pass. Then it has taken the
    /// node over if that is marked, and has backed off. The caller should read the node again.
    ///
    /// # Errors
    /// As [`allow_data`], but not `NoNode`.
    ///
    /// # Cancel safety
    /// As [`allow_data`].
    pub async fn should_retry(
        &mut self,
        client: &Client,
        path: &str,
        seen: &Stat,
        kept_by: KeptBy,
        error: &Error,
    ) -> Result<bool, Error> {
        if error.kind() != ErrorKind::NoAuth || error.path() != Some(path) {
            return Ok(false);
        }

        // Boxed, because few calls get here.
        let may_pass = match Box::pin(client.may_denial_pass(path, seen, kept_by)).await {
            Err(error) if error.kind() == ErrorKind::NoNode => true,
            // The caller reports its own denial.
            Err(error) if error.kind() == ErrorKind::NoAuth => false,
            may_pass => may_pass?,
        };

        let policy = RetryPolicy::exponential(BACKOFF_MIN, BACKOFF_MAX);
        let policy = policy.elapsed_max(DENIALS_TIME_MAX).at_once(1);
        let retries = self.0.get_or_insert_with(|| Box::new(policy.retries()));
        Ok(may_pass && Box::pin(retries.pause(client, ())).await.is_ok())
    }
}

/// Creates one empty parent with the client's default ACL. A container gets the marked form of it.
///
/// # Errors
/// As [`Client::create`].
pub fn create_parent(client: &Client, path: &str, mode: CreateMode) -> Reply<Created> {
    match client.acl_for_new_node("create", path) {
        Ok(acl) => client.create_parent_with_acl(path, mode, acl),
        Err(error) => Reply::refused(error),
    }
}

/// Takes over the node at `path` if it is a marked container. `seen` is what the caller has read of
/// the node. Sends nothing if the node has ever had data.
///
/// # Errors
/// `NoAuth` if the client lacks a permission for that, or if the anchor would count as a member.
/// `NoNode` if the node is gone. The caller must then read it again: its write could hit a new
/// container. Lost connections cause no error.
///
/// # Cancel safety
/// If the future is dropped, the container may have an anchor and still refuse data. The next call
/// completes the change.
pub async fn allow_data(
    client: &Client,
    path: &str,
    seen: &Stat,
    kept_by: KeptBy,
) -> Result<(), Error> {
    allow_checked(client, path, seen, kept_by, false).await
}

/// Does what [`allow_data`] does. With `is_blind`, the application has not seen the node, and may
/// count on a new one with its default ACL; then a container that would expose the data is refused.
pub(super) async fn allow_checked(
    client: &Client,
    path: &str,
    seen: &Stat,
    kept_by: KeptBy,
    is_blind: bool,
) -> Result<(), Error> {
    if !is_blank(seen) {
        return Ok(());
    }

    // Boxed, because few calls get here.
    Box::pin(async {
        match client.retry_idempotent(|| client.get_acl(path)).await {
            Ok((acl, stat)) => {
                if is_blind {
                    client.check_secrecy(path, &acl, &stat)?;
                }
                client.take_over(path, &acl, kept_by).await.map(drop)
            }
            // The client may still have the permission to write.
            Err(error) if error.kind() == ErrorKind::NoAuth => Ok(()),
            Err(error) => Err(error),
        }
    })
    .await
}

/// Returns whether `path` is that of an anchor.
pub fn is_anchor(path: &str) -> bool {
    path::name(path) == ANCHOR
}

/// Fails if the operation `op` would delete an anchor without its parent.
///
/// # Errors
/// `BadArguments`.
pub fn refuse_anchor(op: &'static str, path: &str) -> Result<(), Error> {
    if !is_anchor(path) {
        return Ok(());
    }
    let message = "this node keeps the servers from deleting its parent with its data; delete the \
                   parent recursively, or leave both";
    Err(Error::bad_arguments(op, path, message))
}

/// Returns whether a node can be a parent that has never had data.
pub(super) fn is_blank(stat: &Stat) -> bool {
    stat.version == Version(0) && stat.data_length == 0 && !stat.is_ephemeral()
}

impl Client {
    /// Does what [`create_parent`] does, with another ACL.
    pub(super) fn create_parent_with_acl(
        &self,
        path: &str,
        mode: CreateMode,
        acl: &[Acl],
    ) -> Reply<Created> {
        let acl = if mode == CreateMode::Container { marked_acl(acl) } else { acl.to_vec() };
        // The node has no data, so it needs no compression.
        self.without_compression().create_with_acl(path, "", mode, &acl)
    }

    /// Takes over a node if its `acl` has marks. Returns whether this client has restored the ACL,
    /// or has found it restored.
    ///
    /// # Errors
    /// As [`allow_data`].
    pub(super) async fn take_over(
        &self,
        path: &str,
        acl: &[Acl],
        kept_by: KeptBy,
    ) -> Result<bool, Error> {
        if !is_marked_acl(acl) {
            return Ok(false);
        }

        let lacks_anchor = async { Ok(kept_by == KeptBy::Anchor && !self.has_anchor(path).await?) };
        let (is_admin, lacks_anchor) = try_join(self.is_admin(path, acl), lacks_anchor).await?;
        if lacks_anchor {
            self.create_anchor(path, acl).await?;
        }
        if !is_admin {
            return Ok(false);
        }

        // Another node may have replaced the container, until the anchor has prevented that.
        let (acl, stat) = self.retry_idempotent(|| self.get_acl(path)).await?;
        if is_marked_acl(&acl) {
            self.restore_acl(path, &acl, stat.aversion, kept_by).await?;
        }
        Ok(true)
    }

    /// Takes over the node at `path`, whose `acl` and `stat` were read together, so that plain writes
    /// work, and so that it stays.
    ///
    /// # Errors
    /// As [`allow_data`].
    pub(super) async fn keep(&self, path: &str, acl: &[Acl], stat: &Stat) -> Result<(), Error> {
        self.check_secrecy(path, acl, stat)?;
        if !self.take_over(path, acl, KeptBy::Anchor).await? {
            return Ok(());
        }

        // The caller's next write has no retries, so a write that must fail waits for the new ACL.
        let mut denials = Denials::default();
        let write = || self.without_compression().set_data(path, "", NO_VERSION);
        let mut seen = *stat;
        while let Err(error) = self.retry_idempotent(write).await
            && denials.should_retry(self, path, &seen, KeptBy::Anchor, &error).await?
        {
            (_, seen) = self.retry_idempotent(|| self.get_acl(path)).await?;
        }
        Ok(())
    }

    /// Returns whether a denied write of the node `seen` can succeed now or soon.
    async fn may_denial_pass(
        &self,
        path: &str,
        seen: &Stat,
        kept_by: KeptBy,
    ) -> Result<bool, Error> {
        let (acl, stat) = self.retry_idempotent(|| self.get_acl(path)).await?;
        if stat.czxid != seen.czxid {
            return Ok(true);
        }

        // After a take-over, ZooKeeper before 3.9.7 and 3.8.8 checks the old ACL for as long as
        // changes of the node's children are in flight.
        let is_busy = stat.aversion != Version(0) && stat.pzxid != seen.pzxid;
        let is_restored = self.take_over(path, &acl, kept_by).await?;
        Ok(is_restored || is_busy || stat.aversion != seen.aversion)
    }

    /// Returns whether this client may change the marked `acl` of a node.
    ///
    /// # Errors
    /// `NoAuth` if it may not, and no entry has kept WRITE. Such a client must leave no anchor.
    async fn is_admin(&self, path: &str, acl: &[Acl]) -> Result<bool, Error> {
        let is_granted = |perms| acl.iter().any(|entry| entry.perms().intersects(perms));
        let has_writer = is_granted(Perms::WRITE);
        // A denial would count towards an alert.
        if has_writer && (!is_granted(Perms::ADMIN) || has_hidden_hash(acl)) {
            return Ok(false);
        }

        // Servers check the permission before the version.
        match self.retry_idempotent(|| self.set_acl(path, acl, NO_VERSION)).await {
            Err(error) if error.kind() == ErrorKind::NoAuth && has_writer => Ok(false),
            Err(error) if error.kind() != ErrorKind::BadVersion => Err(error),
            _ => Ok(true),
        }
    }

    /// Removes the marks from an `acl` that has this version. Another version is no error: usually,
    /// another call has taken the container over.
    async fn restore_acl(
        &self,
        path: &str,
        acl: &[Acl],
        version: Version,
        kept_by: KeptBy,
    ) -> Result<(), Error> {
        let restored = unmarked_acl(acl);
        let attempt = || {
            let written = self.set_acl(path, &restored, version);
            // No transaction can contain `set_acl`. If the node is deleted with its anchor meanwhile,
            // that request can hit a new container. So a second `create` of the anchor follows it.
            let anchor = (kept_by == KeptBy::Anchor).then(|| self.send_anchor(path, acl));
            async { join(written, OptionFuture::from(anchor)).await.0 }
        };
        ignore(ErrorKind::BadVersion, self.retry_idempotent(attempt).await)
    }

    async fn create_anchor(&self, path: &str, acl: &[Acl]) -> Result<(), Error> {
        ignore(ErrorKind::NodeExists, self.retry_idempotent(|| self.send_anchor(path, acl)).await)
    }

    /// Sends the `create` of the anchor of a node with this `acl`.
    fn send_anchor(&self, path: &str, acl: &[Acl]) -> Reply<Created> {
        let acl = if has_hidden_hash(acl) {
            // The anchor has no data, and the container's other clients must be able to list it.
            [self.default_acl.chosen().unwrap_or_default(), &[Acl::read_only()]].concat()
        } else {
            unmarked_acl(acl)
        };
        self.create_parent_with_acl(&path::join(path, ANCHOR), CreateMode::Persistent, &acl)
    }

    /// Returns whether a node has an anchor.
    ///
    /// # Errors
    /// `NoAuth` if it has none, and has members, like a group. Other libraries would count the anchor
    /// as one of them, whereas their locks and elections work beside it.
    async fn has_anchor(&self, path: &str) -> Result<bool, Error> {
        let names = self.retry_idempotent(|| self.get_children(path)).await?;
        if names.iter().any(|name| name == ANCHOR) {
            return Ok(true);
        }

        let sample = names.iter().filter(|name| may_be_member(name)).take(SAMPLE_MAX);
        let reads = sample.map(|name| self.is_ephemeral(path::join(path, name)));
        if !try_join_all(reads).await?.contains(&true) {
            return Ok(false);
        }

        let reason = "the node is a container, which the servers would delete with its data; a \
                      child that keeps it would count as one of its ephemeral members; store the \
                      data at another path";
        Err(with_advice(Error::refused("set_data", ErrorKind::NoAuth), reason)
            .with_path(Some(path)))
    }

    /// Returns whether a node exists, can be read, and is ephemeral.
    async fn is_ephemeral(&self, path: String) -> Result<bool, Error> {
        match self.retry_idempotent(|| self.exists(&path)).await {
            Ok(stat) => Ok(stat.is_some_and(|stat| stat.is_ephemeral())),
            Err(error) if error.kind() == ErrorKind::NoAuth => Ok(false),
            Err(error) => Err(error),
        }
    }
}

/// Returns whether a name is neither that of a witness, nor that of a contender, which ends with a
/// separator and ten digits.
fn may_be_member(name: &str) -> bool {
    let stem = name.trim_end_matches(|letter: char| letter.is_ascii_digit());
    let is_contender = name.len() - stem.len() == 10 && stem.ends_with(['-', '_']);
    !is_contender && !name.ends_with("-witness")
}
