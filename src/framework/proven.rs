//! Writes whose outcome the client finds out after a lost reply. It reports success or failure only
//! if that is certain.

use super::after_sync::read_after_sync;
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
    /// | does not exist | it was not created, or was deleted again | retries, up to 10 attempts |
    /// | is older than the call | it existed before | `NodeExists` |
    /// | is ephemeral, and belongs to this session | this call has created it | success |
    /// | is in any other state | | `ConnectionLoss` with the outcome `Unknown` |
    ///
    /// The last row also applies to a missing node if the client has left a silent server, which
    /// may still execute the [late request](crate::manual::sessions#late-requests).
    ///
    /// By the first row, a node that another client deletes during the call can be created twice.
    /// So use this method for ephemeral nodes that only their owner deletes. For them, the last row
    /// of the table otherwise applies only if another client creates or deletes a node at the same
    /// path at the same moment. If one session makes several calls for one path at the same time,
    /// each of them may conclude that it has created the node. For persistent nodes,
    /// [`create_protected`](Self::create_protected) is more often certain of the outcome, and
    /// [`multi_proven`](Self::multi_proven) does not depend on the node's state.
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
            let message = "sequential nodes are not supported; use create_protected";
            return Err(Error::bad_arguments(NAME, path, message));
        }

        let data = data.as_ref();
        let zxid_before = self.last_zxid();
        let mut resends = Resends::new();

        loop {
            let mark = SendMark::new(self);
            let connection_loss = match self.create(path, data, mode).await {
                Ok(created) => return Ok(created),
                Err(error) if Resends::needs_check(&error) => error,
                Err(error) => {
                    resends.pause(self, error).await?;
                    continue;
                }
            };

            // The reply was lost, so the state of the node has to decide.
            let stat = read_after_sync(self, path, || self.exists(path))
                .await
                .map_err(|error| error.unproven(NAME, path))?;
            let Some(stat) = stat else {
                // A missing node proves nothing while a silent server may still create it.
                if mark.may_be_late(self) {
                    return Err(connection_loss);
                }
                resends.pause(self, connection_loss).await?;
                continue;
            };

            let existed_before = stat.czxid <= zxid_before;
            if existed_before && !mark.may_be_late(self) {
                return Err(Error::rejected(NAME, ErrorCode::NodeExists).with_path(Some(path)));
            }

            // Only an ephemeral node shows which session has created it.
            if !existed_before && stat.ephemeral_owner == self.session_id() && mode.is_ephemeral() {
                return Ok(Created { path: path.to_owned(), stat });
            }
            return Err(connection_loss);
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
    /// | has the same version | no write took effect | retries, up to 10 attempts |
    /// | was written once, before the call | another client has written it | `BadVersion` |
    /// | was written once, but not with this data | another client has written it | `BadVersion` |
    /// | is in any other state | | `ConnectionLoss` with the outcome `Unknown` |
    ///
    /// The last row also applies if the node was written once during the call and now has the data
    /// of this call, because another client may have written the same data. For example, if two
    /// clients increment a 5 and only one succeeds, both find a 6.
    /// [`multi_proven`](Self::multi_proven) can tell these writes apart.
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
    #[doc(alias = "compare_and_set")]
    pub async fn set_data_proven(
        &self,
        path: &str,
        data: impl AsRef<[u8]>,
        read: &Stat,
    ) -> Result<Stat, Error> {
        const NAME: &str = "set_data_proven";

        let data = data.as_ref();
        let zxid_before = self.last_zxid();
        let mut resends = Resends::new();
        // The error of an earlier attempt that a silent server may still execute.
        let mut late_error = None;

        loop {
            let mark = SendMark::new(self);
            let connection_loss = match self.set_data_at(path, data, read.version).await {
                Ok(stat) => return Ok(stat),
                Err(error) if Resends::needs_check(&error) => error,
                Err(error) => {
                    // An attempt that succeeds makes a late one fail. A refusal proves nothing.
                    if let Err(refusal) = resends.pause(self, error).await {
                        return Err(late_error.unwrap_or(refusal));
                    }
                    continue;
                }
            };

            // The reply was lost, so the state of the node has to decide. A node that was deleted,
            // or deleted and recreated, no longer shows whether the write was executed.
            let (current_data, stat) =
                match read_after_sync(self, path, || self.get_data(path)).await {
                    Ok(node) => node,
                    Err(error) if error.kind() == ErrorKind::NoNode => return Err(connection_loss),
                    Err(error) => return Err(error.unproven(NAME, path)),
                };
            if stat.czxid != read.czxid {
                return Err(connection_loss);
            }

            // The only write is older than this call or has other data, so it is not ours.
            let was_written_once = stat.version == Version(read.version.0.wrapping_add(1));
            if was_written_once && (stat.mzxid <= zxid_before || current_data != data) {
                return Err(Error::rejected(NAME, ErrorCode::BadVersion).with_path(Some(path)));
            }

            // Any other write may be ours or another client's.
            if stat.version != read.version {
                return Err(connection_loss);
            }

            if mark.may_be_late(self) {
                late_error = Some(connection_loss.clone());
            }
            resends.pause(self, connection_loss).await?;
        }
    }
}
