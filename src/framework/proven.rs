//! Writes whose outcome the client finds out after a lost reply. It reports success or failure only
//! if that is certain.

use super::late::SendMark;
use super::resends::Resends;
use crate::client::Client;
use crate::error::{Error, ErrorKind};
use crate::ops::Created;
use crate::proto::{ErrorCode, Stat, Version};
use crate::types::create_mode::CreateMode;

impl Client {
    /// Creates a node. If the reply is lost, finds out whether the node was created.
    ///
    /// After a lost reply, the client calls `sync` and reads the metadata of the node. It does not
    /// compare the data, because another client may have written the same data. The result depends
    /// on the state of the node:
    ///
    /// | the node | meaning | result |
    /// |---|---|---|
    /// | does not exist | it was not created, or was deleted again | repeats, up to 10 attempts |
    /// | is older than the call | it existed before | `NodeExists` |
    /// | is ephemeral, and belongs to this session | this call has created it | success |
    /// | is in any other state | | `ConnectionLoss` with the outcome `Unknown` |
    ///
    /// The last line also applies to a missing node if the client has left a silent server, which may
    /// still execute the [late request](crate::manual::sessions#late-requests).
    ///
    /// So use this method for ephemeral nodes: for them, the last line of the table otherwise applies
    /// only if another client creates or deletes a node at the same path at the same moment. If one session
    /// makes several calls for one path at the same time, each of them may conclude that it has
    /// created the node. For persistent nodes, [`create_protected`](Self::create_protected) is more
    /// often certain of the outcome, and [`multi_proven`](Self::multi_proven) is always certain.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// use znode::{CreateMode, ErrorKind};
    ///
    /// match client.create_proven("/leader", "host-1", CreateMode::Ephemeral).await {
    ///     Ok(created) => println!("we lead since {}", created.stat.czxid),
    ///     Err(error) if error.kind() == ErrorKind::NodeExists => println!("another client leads"),
    ///     Err(error) => return Err(error),
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`create`](Self::create); `BadArguments` for sequential modes, because nothing can be
    /// proven for them without a GUID. `ConnectionLoss` if ten replies were lost and the node was
    /// not created: the request may be too large for the server, which then closes the connection.
    /// If the session ends before the client knows whether the node was created, the outcome is
    /// `Unknown`.
    ///
    /// # Cancel safety
    /// If the future is dropped, a queued create is still executed.
    pub async fn create_proven(
        &self,
        path: &str,
        data: impl AsRef<[u8]>,
        mode: CreateMode,
    ) -> Result<Created, Error> {
        const NAME: &str = "create_proven";

        if mode.is_sequential() {
            let what = "sequential nodes are not supported; use create_protected".to_owned();
            return Err(Error::bad_arguments(NAME, what).with_path(Some(path)));
        }
        let data = data.as_ref();
        let seen = self.last_zxid();
        let mut resends = Resends::new();
        loop {
            let mark = SendMark::new(self);
            let lost = match self.create(path, data, mode).await {
                Err(error) if Resends::needs_check(&error) => error,
                Err(error) => {
                    resends.pause(self, error).await?;
                    continue;
                }
                done => return done,
            };
            match self.synced(path).await.map_err(|error| error.unproven(NAME, path))? {
                None if !mark.may_be_late(self) => resends.pause(self, lost).await?,
                Some(stat) if stat.czxid <= seen && !mark.may_be_late(self) => {
                    return Err(Error::rejected(NAME, ErrorCode::NodeExists).with_path(Some(path)));
                }
                Some(stat)
                    if stat.czxid > seen
                        && stat.ephemeral_owner == self.session_id()
                        && mode.is_ephemeral() =>
                {
                    return Ok(Created { path: path.to_owned(), stat });
                }
                _ => return Err(lost),
            }
        }
    }

    /// Writes the data of a node, unless another client has written the node since the caller has
    /// read it. `read` is the metadata that the caller got from this earlier read. If the reply is
    /// lost, finds out whether the write was executed.
    ///
    /// After a lost reply, the client calls `sync` and reads the node again. The result depends on
    /// what has happened to the node since the earlier read:
    ///
    /// | the node | meaning | result |
    /// |---|---|---|
    /// | has the same version | no write took effect | repeats, up to 10 attempts |
    /// | was written once, before the call | another client has written it | `BadVersion` |
    /// | was written once, but not with this data | another client has written it | `BadVersion` |
    /// | is in any other state | | `ConnectionLoss` with the outcome `Unknown` |
    ///
    /// The last line also applies if the node was written once during the call and now has the data
    /// of this call, because another client may have written the same data. For example, if two
    /// clients increment a 5 and only one succeeds, both find a 6.
    /// [`multi_proven`](Self::multi_proven) is always certain.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// let (rate, read) = client.get_data("/rate").await?;
    /// let rate = [&rate[..], b"5"].concat();
    /// client.set_data_proven("/rate", rate, &read).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`set_data`](Self::set_data); also `ConnectionLoss` if ten replies were lost and the
    /// write was not executed. If the session ends before the client knows whether the write was
    /// executed, the outcome is `Unknown`.
    ///
    /// # Cancel safety
    /// If the future is dropped, a queued write is still executed.
    pub async fn set_data_proven(
        &self,
        path: &str,
        data: impl AsRef<[u8]>,
        read: &Stat,
    ) -> Result<Stat, Error> {
        const NAME: &str = "set_data_proven";

        let data = data.as_ref();
        let seen = self.last_zxid();
        let (mut resends, mut late) = (Resends::new(), None);
        loop {
            let mark = SendMark::new(self);
            let lost = match self.set_data(path, data, read.version).await {
                Err(error) if Resends::needs_check(&error) => error,
                Err(error) => {
                    // An attempt that succeeds makes a late one fail. A refusal proves nothing.
                    let paused = resends.pause(self, error).await;
                    paused.map_err(|refusal| late.take().unwrap_or(refusal))?;
                    continue;
                }
                done => return done,
            };
            let look = self.retry_idempotent(|| {
                let (sync, look) = (self.sync(path), self.get_data(path));
                async {
                    sync.await?;
                    look.await
                }
            });
            let (found, stat) = match look.await {
                Err(error) if error.kind() == ErrorKind::NoNode => return Err(lost),
                looked => looked.map_err(|error| error.unproven(NAME, path))?,
            };
            if stat.czxid != read.czxid {
                return Err(lost);
            }
            let was_written_once = stat.version == Version(read.version.0.wrapping_add(1));
            if was_written_once && (stat.mzxid <= seen || found != data) {
                let refused = Error::rejected(NAME, ErrorCode::BadVersion);
                return Err(refused.with_path(Some(path)));
            }
            if stat.version != read.version {
                return Err(lost);
            }
            late = mark.may_be_late(self).then(|| lost.clone()).or(late);
            resends.pause(self, lost).await?;
        }
    }

    /// Returns the metadata of a node after a `sync`, so that all earlier requests are included.
    pub(crate) async fn synced(&self, path: &str) -> Result<Option<Stat>, Error> {
        self.retry_idempotent(|| {
            let (sync, exists) = (self.sync(path), self.exists(path));
            async {
                sync.await?;
                exists.await
            }
        })
        .await
    }
}
