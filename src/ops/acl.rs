//! Reads and writes access control lists.

use crate::client::Client;
use crate::client::reply::Reply;
use crate::error::Error;
use crate::proto::replies::{AclReply, StatReply};
use crate::proto::requests::{PathRequest, SetAclRequest};
use crate::proto::{JutePut, OpCode, Stat, Version};
use crate::types::acl::{Acl, InvalidAcl};

use super::create::records;

/// # Access control
impl Client {
    /// Returns the access control list and the metadata of a node. If the client does not have the
    /// permission ADMIN on the node, each hash in a `digest` id is replaced by `x`.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// let (acl, stat) = client.get_acl("/rates").await?;
    /// acl.iter().for_each(|entry| println!("{entry}"));
    /// println!("version {}", stat.aversion);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// `NoNode`; `NoAuth` without the permission READ or ADMIN.
    pub fn get_acl(&self, path: &str) -> Reply<(Vec<Acl>, Stat)> {
        self.on_path(
            OpCode::GetAcl,
            "get_acl",
            path,
            |path, out| out.put(&PathRequest { path: Some(path) }),
            |call, answer| {
                let AclReply { acl, stat } = call.read(answer)?;
                Ok((acl.into_iter().map(Acl::from_record).collect(), stat))
            },
        )
    }

    /// Replaces the access control list of a node if the present list has the version `version`.
    /// This version is in [`Stat::aversion`]. With [`Version::ANY`], replaces the list in any case.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// use znode::Acl;
    ///
    /// let (_, stat) = client.get_acl("/rates").await?;
    /// client.set_acl("/rates", &[Acl::read_only()], stat.aversion).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// `NoNode`, `BadVersion`, `InvalidAcl`; `NoAuth` without the permission ADMIN. An empty list
    /// is refused before anything is sent. After `ConnectionLoss` the list may have been written.
    pub fn set_acl(&self, path: &str, acl: &[Acl], version: impl Into<Version>) -> Reply<Stat> {
        const NAME: &str = "set_acl";

        if acl.is_empty() {
            let error = Error::invalid_acl(NAME, InvalidAcl::EmptyList).with_path(Some(path));
            return Reply::refused(error);
        }
        let (acl, version) = (Some(records(acl)), version.into());
        self.on_path(
            OpCode::SetAcl,
            NAME,
            path,
            |path, out| out.put(&SetAclRequest { path, acl, version }),
            |call, answer| call.read::<StatReply>(answer).map(|reply| reply.stat),
        )
    }
}
