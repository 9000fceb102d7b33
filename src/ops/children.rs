//! Lists the children of a node, and counts its descendants.

use std::borrow::Cow;

use super::child_names::{ChildNames, NamesWithStat};
use crate::client::Client;
use crate::client::reply::{Call, DecodeFn, Reply};
use crate::client::watcher::OneshotWatcher;
use crate::error::Error;
use crate::proto::replies::{Children2Reply, CountReply, NamesReply};
use crate::proto::requests::{PathRequest, ReadRequest};
use crate::proto::{JutePut, OpCode, Stat};
use crate::session::{Answer, Want};

impl Client {
    /// Returns the names of a node's children, in no particular order.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// for name in client.get_children("/workers").await? {
    ///     println!("{name}");
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// `NoNode`, `NoAuth`.
    #[doc(alias("getChildren", "ls"))]
    pub fn get_children(&self, path: &str) -> Reply<Vec<String>> {
        self.submit_read(OpCode::GetChildren, NAME, path, |call, reply| {
            call.read::<NamesReply<'_>>(reply).map(|body| into_strings(body.names))
        })
    }

    /// Returns the names of a node's children, in no particular order, and the node's metadata.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// let (names, stat) = client.get_children_with_stat("/workers").await?;
    /// println!("{} workers, as of transaction {}", names.len(), stat.pzxid);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// `NoNode`, `NoAuth`.
    pub fn get_children_with_stat(&self, path: &str) -> Reply<(Vec<String>, Stat)> {
        self.submit_read(OpCode::GetChildren2, NAME, path, |call, reply| decode(call, reply))
    }

    /// Returns the same as [`get_children_with_stat`](Self::get_children_with_stat), and sets a
    /// watch. The watch reports the next creation or deletion of a child, or the deletion of the
    /// node itself.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// let (workers, _, changed) = client.get_children_watched("/workers").await?;
    /// println!("{} workers, then {}", workers.len(), changed.await?);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// `NoNode`, `NoAuth`. After an error, no watch is set.
    pub fn get_children_watched(&self, path: &str) -> Reply<(Vec<String>, Stat, OneshotWatcher)> {
        self.list_watched(path, |call, reply| {
            let (children, stat) = decode(call, reply)?;
            Ok((children, stat, call.watcher().oneshot()))
        })
    }

    /// Returns the number of nodes below a node, at any depth.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// let nodes = client.get_all_children_number("/").await?;
    /// println!("{nodes} nodes");
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// `NoNode`, `NoAuth`; `Unimplemented` from servers before ZooKeeper 3.6.
    #[doc(alias = "getAllChildrenNumber")]
    pub fn get_all_children_number(&self, path: &str) -> Reply<usize> {
        self.submit_at_path(
            OpCode::GetAllChildrenNumber,
            "get_all_children_number",
            path,
            |path, out| out.put(&PathRequest { path: Some(path) }),
            |call, reply| {
                let CountReply { count } = call.read(reply)?;
                usize::try_from(count).map_err(|_| {
                    let message = format!("the number of nodes is {count}");
                    call.name(Error::unexpected(call.op, &message))
                })
            },
        )
    }

    /// Requests the children and the metadata of a node, and sets a watch.
    fn list_watched<T>(&self, path: &str, decode: DecodeFn<T>) -> Reply<T> {
        self.submit_with_watcher(
            OpCode::GetChildren2,
            NAME,
            path,
            Want::Children,
            |path, out| out.put(&ReadRequest { path, watch: true }),
            decode,
        )
    }
}

pub(super) const NAME: &str = "get_children";

pub(super) fn decode(call: &Call, reply: &Answer) -> Result<(Vec<String>, Stat), Error> {
    let Children2Reply { children, stat } = call.read(reply)?;
    Ok((into_strings(children), stat))
}

fn into_strings(names: Vec<Cow<'_, str>>) -> Vec<String> {
    names.into_iter().map(Cow::into_owned).collect()
}

/// Returns the same as [`get_children`](Client::get_children) with fewer allocations. Only the
/// recipes use this.
///
/// # Errors
/// As [`get_children`](Client::get_children).
pub fn child_names(client: &Client, path: &str) -> Reply<ChildNames> {
    client.submit_read(OpCode::GetChildren, NAME, path, |call, reply| call.read(reply))
}

/// Returns the same as [`get_children_watched`](Client::get_children_watched) with fewer
/// allocations.
///
/// # Errors
/// As [`get_children_watched`](Client::get_children_watched).
pub fn child_names_watched(
    client: &Client,
    path: &str,
) -> Reply<(ChildNames, Stat, OneshotWatcher)> {
    client.list_watched(path, |call, reply| {
        let NamesWithStat(children, stat) = call.read(reply)?;
        Ok((children, stat, call.watcher().oneshot()))
    })
}
