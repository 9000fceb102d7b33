//! Reads and writes the data of nodes.

use bytes::Bytes;

use crate::client::Client;
use crate::client::reply::{Call, Reply};
use crate::client::watcher::OneshotWatcher;
use crate::error::Error;
use crate::proto::replies::{DataReply, StatReply};
use crate::proto::requests::{ReadRequest, SetDataRequest};
use crate::proto::{JutePut, OpCode, Stat, Version};
use crate::session::{Answer, Want};

/// Data of at least this length is not copied out of the buffer into which it was read. Shorter
/// data is copied, so that a caller who keeps a few bytes does not keep a whole buffer in memory.
const SHARED_LEN_MIN: usize = 8 * 1024;

impl Client {
    /// Returns the data and the metadata of a node. If another client has written null as data,
    /// this method returns empty data.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// let (rate, stat) = client.get_data("/rates/eur").await?;
    /// println!("{rate:?}, version {}", stat.version);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// `NoNode`, `NoAuth`.
    #[doc(alias = "getData")]
    pub fn get_data(&self, path: &str) -> Reply<(Bytes, Stat)> {
        self.submit_read(OpCode::GetData, NAME, path, |call, reply| decode(call, reply))
    }

    /// Returns the same as [`get_data`](Self::get_data), and sets a watch. The watch reports the
    /// next write of the data, or the deletion of the node.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// loop {
    ///     let (rate, _, changed) = client.get_data_watched("/rates/eur").await?;
    ///     println!("{rate:?}");
    ///     changed.await?;
    /// }
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`get_data`](Self::get_data). After an error, no watch is set.
    pub fn get_data_watched(&self, path: &str) -> Reply<(Bytes, Stat, OneshotWatcher)> {
        self.submit_with_watcher(
            OpCode::GetData,
            NAME,
            path,
            Want::Data,
            |path, out| out.put(&ReadRequest { path, watch: true }),
            |call, reply| {
                let (data, stat) = decode(call, reply)?;
                Ok((data, stat, call.watcher().oneshot()))
            },
        )
    }

    /// Writes the data of a node if the current data has the version `version`. With
    /// [`Version::ANY`], writes it in any case.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// let (_, stat) = client.get_data("/rates/eur").await?;
    /// client.set_data("/rates/eur", "1.07", stat.version).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// `NoNode`, `BadVersion`, `NoAuth`, `QuotaExceeded`; `TooLarge` before anything is sent. After
    /// `ConnectionLoss` the data may have been written.
    ///
    /// `NoAuth` is also the error for [a container that a recipe has
    /// created](crate::manual::recipes#data-at-or-above-a-recipe), which would vanish with the data.
    #[doc(alias = "setData")]
    pub fn set_data(
        &self,
        path: &str,
        data: impl AsRef<[u8]>,
        version: impl Into<Version>,
    ) -> Reply<Stat> {
        let version = version.into();
        let data = self.compression.encode(data.as_ref());
        self.submit_at_path(
            OpCode::SetData,
            "set_data",
            path,
            |path, out| out.put(&SetDataRequest { path, data: Some(&data), version }),
            |call, reply| call.read::<StatReply>(reply).map(|body| body.stat),
        )
    }
}

pub(super) const NAME: &str = "get_data";

pub(super) fn decode(call: &Call, reply: &Answer) -> Result<(Bytes, Stat), Error> {
    let DataReply { data, stat } = call.read(reply)?;
    Ok((call.decoded(to_bytes(data, reply))?, stat))
}

/// Returns the data in a reply as bytes that the caller can keep.
pub(super) fn to_bytes(data: Option<&[u8]>, reply: &Answer) -> Bytes {
    match data {
        Some(data) if data.len() >= SHARED_LEN_MIN => reply.body.slice_ref(data),
        Some(data) => Bytes::copy_from_slice(data),
        None => Bytes::new(),
    }
}

/// Returns the same as [`get_data`](Client::get_data), but `None` if the data is null.
///
/// # Errors
/// As [`get_data`](Client::get_data).
pub fn get_nullable_data(client: &Client, path: &str) -> Reply<(Option<Bytes>, Stat)> {
    client.submit_read(OpCode::GetData, NAME, path, |call, reply| {
        let DataReply { data, stat } = call.read(reply)?;
        if data.is_none() {
            return Ok((None, stat));
        }
        let data = call.decoded(to_bytes(data, reply))?;
        Ok((Some(data), stat))
    })
}
