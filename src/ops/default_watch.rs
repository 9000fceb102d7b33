//! Reads that set watches whose events go to the default watcher.

use bytes::Bytes;

use super::{children, data, exists};
use crate::client::Client;
use crate::client::reply::{DecodeFn, Reply};
use crate::error::Error;
use crate::proto::requests::ReadRequest;
use crate::proto::{JutePut, OpCode, Stat};
use crate::session::{Registration, Want, WatchEffect, WatcherId};
use crate::types::path;

/// Read operations that also set a one-shot watch. They do not return a watcher: the stream of
/// [`Client::events`] yields the event of the watch.
///
/// These watches cannot be removed one by one, because that requires a watcher. If several reads
/// set the same watch, the stream yields only one event.
///
/// ```no_run
/// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
/// use znode::DefaultWatch;
///
/// let mut events = client.events();
/// let watch: DefaultWatch = client.default_watch();
/// let ready = watch.exists("/ready").await?;
/// let (rate, _) = watch.get_data("/rate").await?;
/// let (workers, _) = watch.get_children("/workers").await?;
/// println!("{:?}", events.recv().await); // whichever of the three changes first
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct DefaultWatch {
    client: Client,
}

impl Client {
    /// Returns a [`DefaultWatch`], whose read operations also set a one-shot watch. The stream of
    /// [`events`](Self::events) yields the event of this watch.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// let mut events = client.events();
    /// client.default_watch().exists("/ready").await?;
    /// println!("{:?}", events.recv().await);
    /// # Ok(())
    /// # }
    /// ```
    pub fn default_watch(&self) -> DefaultWatch {
        DefaultWatch { client: self.clone() }
    }
}

impl DefaultWatch {
    /// Returns the metadata of a node, or `None` if it does not exist, as [`Client::exists`] does.
    /// Also sets a watch for its creation, the next write of its data, or its deletion.
    ///
    /// # Errors
    /// As [`Client::exists`]. After an error, no watch is set.
    pub fn exists(&self, path: &str) -> Reply<Option<Stat>> {
        self.read(OpCode::Exists, exists::NAME, path, Want::Existence, |call, reply| {
            exists::decode(call, reply)
        })
    }

    /// Returns the data and the metadata of a node, as [`Client::get_data`] does. Also sets a watch
    /// for the next write of its data, or its deletion.
    ///
    /// # Errors
    /// As [`Client::get_data`]. After an error, no watch is set.
    pub fn get_data(&self, path: &str) -> Reply<(Bytes, Stat)> {
        self.read(OpCode::GetData, data::NAME, path, Want::Data, |call, reply| {
            data::decode(call, reply)
        })
    }

    /// Returns the names of a node's children and the metadata of the node, as
    /// [`Client::get_children_with_stat`] does. Also sets a watch for the next child that is
    /// created or deleted, or the deletion of the node itself.
    ///
    /// # Errors
    /// As [`Client::get_children`]. After an error, no watch is set.
    pub fn get_children(&self, path: &str) -> Reply<(Vec<String>, Stat)> {
        self.read(OpCode::GetChildren2, children::NAME, path, Want::Children, |call, reply| {
            children::decode(call, reply)
        })
    }

    /// Queues a read that registers its watch for the default watcher.
    fn read<T>(
        &self,
        op: OpCode,
        name: &'static str,
        path: &str,
        want: Want,
        decode: DecodeFn<T>,
    ) -> Reply<T> {
        if let Err(invalid) = path::validate(path) {
            return Reply::refused(Error::invalid_path(name, invalid));
        }

        let full_path = self.client.chroot.full(path);
        let watch = WatchEffect::Register(Registration {
            path: (*full_path).into(),
            want,
            watcher: WatcherId::DEFAULT,
        });
        let encode = |out: &mut Vec<u8>| out.put(&ReadRequest { path: full_path, watch: true });
        self.client.submit_simple(op, name, Some(path), watch, encode, decode)
    }
}
