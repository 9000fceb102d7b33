//! Deletes nodes.

use crate::client::Client;
use crate::client::reply::Reply;
use crate::proto::requests::DeleteRequest;
use crate::proto::{JutePut, OpCode, Version};

impl Client {
    /// Deletes a node without children if its data has the version `version`. With
    /// [`Version::ANY`], deletes it whatever the version is.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// let (_, stat) = client.get_data("/job").await?;
    /// client.delete("/job", stat.version).await?; // unless it was written since
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// `NoNode`, `BadVersion`, `NotEmpty`; `NoAuth` without the DELETE permission on the parent;
    /// `BadArguments` for ZooKeeper's own nodes and for the root of the client. After
    /// `ConnectionLoss` the node may have been deleted.
    pub fn delete(&self, path: &str, version: impl Into<Version>) -> Reply<()> {
        let version = version.into();
        let full_path = self.chroot.full_to_delete(path);
        self.submit_at_path(
            OpCode::Delete,
            "delete",
            path,
            |_, out| out.put(&DeleteRequest { path: full_path, version }),
            |call, reply| call.accept(reply).map(drop),
        )
    }
}
