//! Lets the server of the session catch up with the leader.

use crate::client::Client;
use crate::client::reply::Reply;
use crate::proto::requests::PathRequest;
use crate::proto::{JutePut, OpCode};

impl Client {
    /// Waits until the server of this session has applied all transactions that the leader had
    /// committed when the leader got this request. Reads made after this call see at least these
    /// transactions.
    ///
    /// Apache's leader replies without asking its quorum. So a leader that was replaced, but does
    /// not know that yet, can reply although newer writes exist. The leader of a `znode-testing`
    /// ensemble asks its quorum first. On rare occasions, a client of Apache's healthy leader also
    /// misses a write that a follower has just confirmed to another client.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// let caught_up = client.sync("/config");
    /// let read = client.get_data("/config"); // executed after the `sync`
    /// caught_up.await?;
    /// println!("{:?}", read.await?.0);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Only errors of the connection or the session, and `InvalidPath`. The node at `path` need not
    /// exist.
    pub fn sync(&self, path: &str) -> Reply<()> {
        self.submit_at_path(
            OpCode::Sync,
            "sync",
            path,
            |path, out| out.put(&PathRequest { path: Some(path) }),
            |call, reply| call.accept(reply).map(drop),
        )
    }
}
