//! Writes data to a path, whether a node exists there or not.

use super::after_sync::read_after_sync;
use super::anchors::{Denials, KeptBy, is_blank};
use super::parents::Parents;
use crate::client::Client;
use crate::client::reply::Reply;
use crate::error::{Error, ErrorKind, lacks_acl, with_advice};
use crate::ops::Created;
use crate::proto::{ErrorCode, Perms, Stat, Version};
use crate::types::acl::Acl;
use crate::types::acl_rules::of_world;
use crate::types::container_acl::is_marked_acl;
use crate::types::create_mode::CreateMode;

/// How often in one call other clients may delete the node between the attempt to create it and the
/// write of its data. After that, the call fails.
const RACES_MAX: usize = 16;

/// The result of [`Client::create_or_set`].
///
/// ```no_run
/// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
/// use znode::{CreateMode, Stored};
///
/// let stored = client.create_or_set("/rate", "0.19", CreateMode::Persistent).await?;
/// match &stored {
///     Stored::Created(created) => println!("{} is new", created.path),
///     Stored::Set(stat) => println!("written {} times", stat.version),
/// }
/// println!("as of transaction {}", stored.stat().mzxid);
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Stored {
    /// The node was created.
    Created(Created),
    /// The node existed, and its data was written. This is its metadata after the write.
    Set(Stat),
}

impl Stored {
    /// Returns the metadata of the node.
    pub fn stat(&self) -> &Stat {
        match self {
            Self::Created(created) => &created.stat,
            Self::Set(stat) => stat,
        }
    }
}

impl Client {
    /// Creates a node. If the node exists already, replaces its data, whatever version the node
    /// has. For an existing node, the client only needs the WRITE permission. The mode of an
    /// existing node does not change. The parent must exist;
    /// [`create_or_set_with_parents`](Self::create_or_set_with_parents) also creates missing
    /// parents.
    ///
    /// If a recipe has created the node as a container, this method first [adds the child
    /// `znode-anchor`](crate::manual::recipes#data-at-or-above-a-recipe), so that the data stays. It
    /// adds none if `mode` is `Container`. The anchor needs the CREATE permission. The method fails
    /// with `NoAuth` if the node is a parent that has never had data, and everybody can read it, unlike
    /// a node with the default ACL.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// use znode::CreateMode;
    ///
    /// client.create_or_set("/rates/eur", "1.07", CreateMode::Persistent).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`create`](Self::create) and [`set_data`](Self::set_data). After `ConnectionLoss` the
    /// data may have been written. The write is not retried, because that could overwrite a later
    /// write of another client. `NodeExists` or `NoNode` if other clients create and delete the
    /// node again and again.
    ///
    /// `NodeExists` if the data would vanish too early: the node is ephemeral, and either another
    /// session owns it, or `mode` is not ephemeral. After a restart, the owner can be the previous
    /// process, until its session expires.
    /// [`Supervisor::ephemeral`](crate::Supervisor::ephemeral) waits for that.
    ///
    /// # Cancel safety
    /// If the future is dropped, a queued request is still executed.
    #[doc(alias("orSetData", "upsert"))]
    pub async fn create_or_set(
        &self,
        path: &str,
        data: impl AsRef<[u8]>,
        mode: CreateMode,
    ) -> Result<Stored, Error> {
        let stored = self.store(path, data.as_ref(), mode).await;
        stored.map_err(|error| error.within("create_or_set"))
    }

    /// Does what [`create_or_set`](Self::create_or_set) does, and also creates missing ancestors,
    /// as [`create_with_parents`](Self::create_with_parents) does.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// use znode::{CreateMode, Parents};
    ///
    /// let (path, mode) = ("/app/rates/eur", CreateMode::Persistent);
    /// client.create_or_set_with_parents(path, "1.07", mode, Parents::Persistent).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`create_or_set`](Self::create_or_set). If an ancestor cannot be created, the error names
    /// that ancestor. `NoNode` if the chroot of this client does not exist (this method does not
    /// create the chroot), or if other clients delete ancestors again and again.
    ///
    /// # Cancel safety
    /// If the future is dropped, queued requests are still executed: ancestors may have been
    /// created, and the node may have been written.
    pub async fn create_or_set_with_parents(
        &self,
        path: &str,
        data: impl AsRef<[u8]>,
        mode: CreateMode,
        parents: Parents,
    ) -> Result<Stored, Error> {
        let data = data.as_ref();
        let stored = self.with_parents(path, parents, || self.store(path, data, mode)).await;
        stored.map_err(|error| error.within("create_or_set_with_parents"))
    }

    /// Creates the node, or writes its data if it exists.
    async fn store(&self, path: &str, data: &[u8], mode: CreateMode) -> Result<Stored, Error> {
        let mut races = 0;
        loop {
            // The read is sent with the create, so that it needs no round trip of its own.
            let create = self.create(path, data, mode);
            let read = self.get_acl(path);

            let create_error = match create.await {
                Err(error) if error.kind() == ErrorKind::NodeExists => error,
                // Such a refusal comes before the server looks for the node. So the node may exist,
                // unless the server adds a number to its path.
                Err(error) if may_not_create(&error) && !mode.is_sequential() => error,
                result => return result.map(Stored::Created),
            };

            let set_error = match self.set_existing(path, data, mode, Some(read)).await {
                Err(error) if error.kind() == ErrorKind::NoNode => error,
                result => return result.map(Stored::Set),
            };

            // The node is missing, and this client may not create it.
            if may_not_create(&create_error) {
                return Err(create_error);
            }

            // Another client has deleted the node since the create.
            if races == RACES_MAX {
                return Err(set_error);
            }
            races += 1;
        }
    }

    /// Writes the data of an existing node, unless the data would not stay. `read` is the request
    /// for the node's ACL, if that is in flight.
    async fn set_existing(
        &self,
        path: &str,
        data: &[u8],
        mode: CreateMode,
        mut read: Option<Reply<(Vec<Acl>, Stat)>>,
    ) -> Result<Stat, Error> {
        let kept_by = if mode == CreateMode::Container { KeptBy::Caller } else { KeptBy::Anchor };
        let mut denials = Denials::default();
        loop {
            let seen = match self.read_acl(path, read.take()).await {
                Ok((acl, stat)) => {
                    self.check_lifetime(path, &stat, mode)?;
                    self.check_secrecy(path, &acl, &stat)?;
                    Box::pin(self.take_over(path, &acl, kept_by)).await?;
                    Some(stat)
                }
                // The client may still have the permission to write.
                Err(error) if error.kind() == ErrorKind::NoAuth => None,
                Err(error) => return Err(error),
            };

            let error = match self.set_data(path, data, Version::ANY).await {
                // The node may have been unreadable, or may have been replaced since the read.
                Ok(stat) => {
                    let checked = self.check_lifetime(path, &stat, mode);
                    return checked.map(|()| stat).map_err(|error| error.unknown_if(true));
                }
                Err(error) => error,
            };

            let Some(seen) = seen else { return Err(error) };
            if !denials.should_retry(self, path, &seen, kept_by, &error).await? {
                return Err(error);
            }
        }
    }

    /// Reads a node's ACL, unless that request is `in_flight`. If it finds no node, reads again after
    /// a `sync`.
    pub(super) async fn read_acl(
        &self,
        path: &str,
        mut in_flight: Option<Reply<(Vec<Acl>, Stat)>>,
    ) -> Result<(Vec<Acl>, Stat), Error> {
        let read = || in_flight.take().unwrap_or_else(|| self.get_acl(path));
        match self.retry_idempotent(read).await {
            Err(error) if error.kind() == ErrorKind::NoNode => {
                read_after_sync(self, path, || self.get_acl(path)).await
            }
            read => read,
        }
    }

    /// Fails if the node may exist only as the parent of other nodes, and would show everybody the
    /// data that a new node would hide.
    pub(super) fn check_secrecy(&self, path: &str, acl: &[Acl], stat: &Stat) -> Result<(), Error> {
        let is_public = |acl: &[Acl]| of_world(acl).intersects(Perms::READ);
        let is_marked = is_marked_acl(acl);
        let is_parent = is_blank(stat) && (is_marked || stat.cversion != 0);
        // Somebody has set this ACL on purpose. One change can be a take-over, which removes the marks.
        let is_chosen = stat.aversion.0 > i32::from(!is_marked);
        if !is_parent || is_chosen || !is_public(acl) || is_public(self.default_acl.or_open()) {
            return Ok(());
        }

        let reason = "the node exists as a parent without data, and everybody can read it, unlike the \
                      nodes of this client; give it a private ACL, store the data at another path, \
                      or use update if the data is public";
        Err(with_advice(Error::refused("set_data", ErrorKind::NoAuth), reason)
            .with_path(Some(path)))
    }

    /// Fails if an existing node can end with a session that a new node with `mode` would outlive.
    pub(super) fn check_lifetime(
        &self,
        path: &str,
        stat: &Stat,
        mode: CreateMode,
    ) -> Result<(), Error> {
        let owner = stat.ephemeral_owner;
        let reason = if !stat.is_ephemeral() {
            return Ok(());
        } else if owner != self.session_id() {
            format!(
                "it is ephemeral, so the data would vanish with another session, {owner}; wait \
                 until that session has ended, or delete the node"
            )
        } else if !mode.is_ephemeral() {
            "it is ephemeral, so the data would vanish with this session; delete the node first"
                .to_owned()
        } else {
            return Ok(());
        };

        let error = Error::rejected("create", ErrorCode::NodeExists).with_path(Some(path));
        Err(with_advice(error, reason))
    }
}

/// Does what [`Client::create_or_set`] does for a persistent node, but creates none.
///
/// # Errors
/// As `create_or_set`; also `NoNode`.
///
/// # Cancel safety
/// As `create_or_set`.
pub async fn set_existing(client: &Client, path: &str, data: &[u8]) -> Result<Stat, Error> {
    client.set_existing(path, data, CreateMode::Persistent, None).await
}

/// Returns whether a create has failed because the client lacks the permission, or a default ACL.
fn may_not_create(error: &Error) -> bool {
    error.kind() == ErrorKind::NoAuth || lacks_acl(error)
}
