//! Ephemeral nodes that an earlier client has left in a resumed session.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use crate::client::Client;
use crate::error::{Error, ErrorKind};
use crate::types::path::Path;

/// The number of registered nodes at each full path of a resumed session.
///
/// Only the first registration of a path may write an inherited node. A second one usually replaces
/// the first, whose node is then deleted. If another session creates the node at that moment, a
/// write could hit that node, because both nodes can have the same version.
#[derive(Debug, Default)]
pub(super) struct ResumedPaths(BTreeMap<String, usize>);

impl ResumedPaths {
    /// Records a registration. Returns whether it may write an inherited node.
    pub(super) fn add(&mut self, client: &Client, path: &Path) -> bool {
        if !client.shared().is_resumed {
            return false;
        }

        let count = self.0.entry(client.chroot.full(path.as_str()).into_owned()).or_default();
        *count += 1;
        *count == 1
    }

    pub(super) fn remove(&mut self, client: &Client, path: &Path) {
        let path = client.chroot.full(path.as_str()).into_owned();
        let Entry::Occupied(mut count) = self.0.entry(path) else { return };

        *count.get_mut() -= 1;
        if *count.get() == 0 {
            count.remove();
        }
    }

    pub(super) fn clear(&mut self) {
        self.0.clear();
    }
}

/// Writes `data` to the node at `path`, if that belongs to this session and has other data. The
/// write has a version, so a late request cannot overwrite newer data.
pub(super) async fn replace_inherited_data(
    client: &Client,
    path: &str,
    data: &[u8],
) -> Result<(), Error> {
    // Another session's data may be large, so it is not read.
    let stat = client.exists(path).await?;
    let Some(stat) = stat.filter(|stat| stat.ephemeral_owner == client.session_id()) else {
        return Ok(());
    };

    match client.get_data(path).await {
        Ok((stored, _)) if stored == data => return Ok(()),
        // The node was recreated, perhaps by another session, and can have the same version.
        Ok((_, current)) if current.czxid != stat.czxid => return Ok(()),
        Ok(_) => {}
        Err(error) if error.kind() == ErrorKind::NoNode => return Ok(()),
        // The data cannot be compared: it is protected, or not in this client's compression format.
        Err(error) if matches!(error.kind(), ErrorKind::NoAuth | ErrorKind::InvalidData) => {}
        Err(error) => return Err(error),
    }

    match client.set_data(path, data, stat.version).await {
        // The node was written or deleted since the read, so the inherited data is gone.
        Err(error) if matches!(error.kind(), ErrorKind::BadVersion | ErrorKind::NoNode) => Ok(()),
        // The node exists, so it must still be watched and reported.
        Err(error) if matches!(error.kind(), ErrorKind::NoAuth | ErrorKind::QuotaExceeded) => {
            tracing::warn!(
                session_id = %client.session_id(),
                path,
                %error,
                "cannot write a node of the resumed session, so it may keep its old data"
            );
            Ok(())
        }
        result => result.map(drop),
    }
}
