//! Finds out whether a node exists.

use crate::client::Client;
use crate::client::reply::{Call, Reply};
use crate::client::watcher::OneshotWatcher;
use crate::error::Error;
use crate::proto::replies::StatReply;
use crate::proto::requests::ReadRequest;
use crate::proto::{ErrorCode, JutePut, OpCode, Stat};
use crate::session::{Answer, Want};

impl Client {
    /// Returns the metadata of a node, or `None` if it does not exist.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// if let Some(stat) = client.exists("/leader").await? {
    ///     println!("held by session {}", stat.ephemeral_owner);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// `NoAuth` if the node exists, but this client has no permission to read it. Apache's servers
    /// check this since 3.8.4 and 3.9.2; older ones return the metadata to every client.
    #[doc(alias = "checkExists")]
    pub fn exists(&self, path: &str) -> Reply<Option<Stat>> {
        self.submit_read(OpCode::Exists, NAME, path, |call, reply| decode(call, reply))
    }

    /// Returns the same as [`exists`](Self::exists), and sets a watch. If the node exists, the
    /// watch reports the next write of its data, or its deletion; otherwise the watch reports the
    /// creation of the node.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// let (there, changed) = client.exists_watched("/ready").await?;
    /// if there.is_none() {
    ///     changed.await?; // it has been created
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`exists`](Self::exists). After an error, no watch is set.
    pub fn exists_watched(&self, path: &str) -> Reply<(Option<Stat>, OneshotWatcher)> {
        self.submit_with_watcher(
            OpCode::Exists,
            NAME,
            path,
            Want::Existence,
            |path, out| out.put(&ReadRequest { path, watch: true }),
            |call, reply| Ok((decode(call, reply)?, call.watcher().oneshot())),
        )
    }
}

pub(super) const NAME: &str = "exists";

pub(super) fn decode(call: &Call, reply: &Answer) -> Result<Option<Stat>, Error> {
    if reply.code == ErrorCode::NoNode {
        return Ok(None);
    }
    call.read::<StatReply>(reply).map(|body| Some(body.stat))
}
