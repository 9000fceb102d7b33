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
    pub fn get_data(&self, path: &str) -> Reply<(Bytes, Stat)> {
        self.on_path(
            OpCode::GetData,
            GET,
            path,
            |path, out| out.put(&ReadRequest { path, watch: false }),
            |call, answer| decode(call, answer),
        )
    }

    /// Returns the same as [`get_data`](Self::get_data), but `None` if the data is null.
    ///
    /// # Errors
    /// As [`get_data`](Self::get_data).
    #[doc(hidden)]
    pub fn get_nullable_data(&self, path: &str) -> Reply<(Option<Bytes>, Stat)> {
        self.on_path(
            OpCode::GetData,
            GET,
            path,
            |path, out| out.put(&ReadRequest { path, watch: false }),
            |call, answer| {
                let DataReply { data, stat } = call.read(answer)?;
                Ok((data.map(|_| call.decoded(owned(data, answer))).transpose()?, stat))
            },
        )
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
        self.watching(
            OpCode::GetData,
            GET,
            path,
            Want::Data,
            |path, out| out.put(&ReadRequest { path, watch: true }),
            |call, answer| {
                let (data, stat) = decode(call, answer)?;
                Ok((data, stat, call.watcher().oneshot()))
            },
        )
    }

    /// Writes the data of a node if the present data has the version `version`. With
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
    pub fn set_data(
        &self,
        path: &str,
        data: impl AsRef<[u8]>,
        version: impl Into<Version>,
    ) -> Reply<Stat> {
        let (version, data) = (version.into(), self.compression.encode(data.as_ref()));
        self.on_path(
            OpCode::SetData,
            "set_data",
            path,
            |path, out| out.put(&SetDataRequest { path, data: Some(&data), version }),
            |call, answer| call.read::<StatReply>(answer).map(|reply| reply.stat),
        )
    }
}

pub(super) const GET: &str = "get_data";

pub(super) fn decode(call: &Call, answer: &Answer) -> Result<(Bytes, Stat), Error> {
    let DataReply { data, stat } = call.read(answer)?;
    Ok((call.decoded(owned(data, answer))?, stat))
}

/// Returns the data in an answer as bytes that the caller can keep.
pub(super) fn owned(data: Option<&[u8]>, answer: &Answer) -> Bytes {
    match data {
        Some(data) if data.len() >= SHARED_LEN_MIN => answer.body.slice_ref(data),
        Some(data) => Bytes::copy_from_slice(data),
        None => Bytes::new(),
    }
}
