//! Lists the ephemeral nodes of the session.

use crate::client::Client;
use crate::client::reply::Reply;
use crate::proto::replies::NamesReply;
use crate::proto::requests::PathRequest;
use crate::proto::{JutePut, OpCode};

/// # Ephemeral nodes of a session
impl Client {
    /// Returns the paths of this session's ephemeral nodes, but only those paths that begin with
    /// `prefix`. The prefix `/` finds all ephemeral nodes below the client's chroot. The prefix is
    /// compared as text: `/a` also finds `/ab`.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// let mine = client.get_ephemerals("/").await?;
    /// println!("{mine:?}");
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// `InvalidPath`; `Unimplemented` from servers before ZooKeeper 3.6.
    #[doc(alias = "getEphemerals")]
    pub fn get_ephemerals(&self, prefix: &str) -> Reply<Vec<String>> {
        self.submit_at_path(
            OpCode::GetEphemerals,
            "get_ephemerals",
            prefix,
            |prefix, out| out.put(&PathRequest { path: Some(prefix) }),
            |call, reply| {
                let NamesReply { names } = call.read(reply)?;
                // A sibling of the chroot may have a name with the same beginning.
                let paths = names.iter().filter_map(|path| call.chroot.strip(path));
                Ok(paths.map(str::to_owned).collect())
            },
        )
    }
}
