//! Ephemeral nodes that an earlier client or handle has left in the session.

use crate::client::Client;
use crate::error::{Error, ErrorKind, Outcome, ignore};
use crate::ops::Op;
use crate::proto::{Stat, Version, Zxid};
use crate::types::create_mode::CreateMode;

/// The attempts to give such a node the data of its new handle.
pub(super) struct Inheritance {
    /// Whether the node may have the ACL of another handle, which could expose the new data.
    may_have_other_acl: bool,
    /// The node before a write that has lost its reply. Further attempts write only to that
    /// version, so neither a retry nor a late request can overwrite newer data.
    first_seen: Option<(Zxid, Version)>,
}

impl Inheritance {
    pub(super) fn new(may_have_other_acl: bool) -> Self {
        Self { may_have_other_acl, first_seen: None }
    }

    /// Gives the node at `path` this data, if it belongs to this session.
    pub(super) async fn take_over(
        &mut self,
        client: &Client,
        path: &str,
        data: &[u8],
    ) -> Result<(), Error> {
        // Another session's data may be large, so it is not read.
        let stat = client.exists(path).await?;
        let Some(stat) = stat.filter(|stat| stat.ephemeral_owner == client.session_id()) else {
            return Ok(());
        };

        let seen = (stat.czxid, stat.version);
        let result = match self.first_seen {
            Some((czxid, _)) if czxid != stat.czxid => Ok(()),
            _ if self.may_have_other_acl => recreate(client, path, data).await,
            Some(first) if first != seen => Ok(()),
            _ => replace_data(client, path, data, &stat).await,
        };
        if result.as_ref().is_err_and(|error| error.outcome() == Outcome::Unknown) {
            self.first_seen = Some(seen);
        }
        result
    }
}

/// Writes `data` to the node `seen`, if that has other data.
async fn replace_data(client: &Client, path: &str, data: &[u8], seen: &Stat) -> Result<(), Error> {
    match client.get_data(path).await {
        Ok((stored, _)) if stored == data => return Ok(()),
        // The node was recreated, perhaps by another session, and can have the same version.
        Ok((_, current)) if current.czxid != seen.czxid => return Ok(()),
        Ok(_) => {}
        Err(error) if error.kind() == ErrorKind::NoNode => return Ok(()),
        // The data cannot be compared: it is protected, or not in this client's compression format.
        Err(error) if matches!(error.kind(), ErrorKind::NoAuth | ErrorKind::InvalidData) => {}
        Err(error) => return Err(error),
    }

    let written = match client.set_data(path, data, seen.version).await {
        Err(error) if error.kind() == ErrorKind::NoAuth => recreate(client, path, data).await,
        result => result.map(drop),
    };
    match written {
        // The node was written or deleted since the read, so the inherited data is gone.
        Err(error) if matches!(error.kind(), ErrorKind::BadVersion | ErrorKind::NoNode) => Ok(()),
        // The node exists, so it must still be watched and reported.
        Err(error) if matches!(error.kind(), ErrorKind::NoAuth | ErrorKind::QuotaExceeded) => {
            tracing::warn!(
                session_id = %client.session_id(),
                path,
                %error,
                "cannot write a node that the session already has, so it may keep its old data"
            );
            Ok(())
        }
        result => result,
    }
}

/// Replaces the node by one with `data` and the client's default ACL. This is one transaction, so
/// the path is never free.
async fn recreate(client: &Client, path: &str, data: &[u8]) -> Result<(), Error> {
    let ops = [Op::delete(path, Version::ANY), Op::create(path, data, CreateMode::Ephemeral)];
    // If the inherited node is gone, the keeper creates its own.
    ignore(ErrorKind::NoNode, client.multi(ops).await)
}
