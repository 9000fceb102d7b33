//! Restores a server from its files: loads a snapshot, and replays the transactions after it.

use std::borrow::Cow;
use std::time::Duration;

use znode::__private::proto::{AclRecord, IdRecord, Perms, SessionId, Zxid};
use znode::Moment;

use super::Replica;
use super::settings::Settings;
use crate::core::log::record::{Body, Logged};
use crate::core::log::snapshot::Snapshot;
use crate::core::session::SessionScope;
use crate::core::tree::NewNode;
use crate::core::tree::acl_cache::AclId;
use crate::core::tree::digest::DIGEST_VERSION;
use crate::core::tree::node::Image;
use crate::core::tree::restore::StoredNode;

/// An entry of an access control list that grants no permission to anyone.
const NOBODY: AclRecord<'static> = AclRecord {
    perms: Perms::NONE,
    id: IdRecord { scheme: Some(Cow::Borrowed("world")), id: Some(Cow::Borrowed("anyone")) },
};

impl Replica {
    /// Creates a server with the content of a snapshot. `zxid` is the zxid in the name of the
    /// snapshot file.
    ///
    /// All sessions get their full timeout when the server processes the next
    /// [`Restart`](super::input::Input::Restart).
    ///
    /// # Errors
    /// The snapshot contains a node without its parent. The error names the node.
    pub(crate) fn from_snapshot(
        settings: Settings,
        snapshot: &Snapshot<'_>,
        zxid: Zxid,
    ) -> Result<Self, String> {
        let mut replica = Self::new(settings);
        for (session, timeout_ms) in &snapshot.sessions {
            replica.restore_session(*session, *timeout_ms);
        }

        for (path, record) in &snapshot.nodes {
            let acl = replica.restore_acl(snapshot, record.acl, path);
            // A snapshot has an empty path for the root.
            let path: &[u8] = if path.is_empty() { b"/" } else { path };
            let stat = &record.stat;
            let loaded = replica.tree.load(StoredNode {
                image: replica.image(path, record.data),
                acl,
                owner: stat.owner,
                zxids: (stat.czxid, stat.mzxid, stat.pzxid),
                times_ms: (stat.ctime_ms, stat.mtime_ms),
                versions: (stat.version, stat.cversion, stat.aversion),
            });
            if !loaded {
                let path = String::from_utf8_lossy(path);
                return Err(format!("the snapshot is damaged: the parent of {path} is missing"));
            }
        }

        replica.tree.rebuild_quotas();
        if replica.settings.rules.digest {
            replica.tree.keep_digest();
        }
        replica.advance_zxid(zxid);
        replica.loaded_digest(snapshot.digest, zxid);
        Ok(replica)
    }

    /// Adds a reference to the ACL that has this number in a snapshot, for the node at `path`.
    fn restore_acl(&mut self, snapshot: &Snapshot<'_>, number: i64, path: &[u8]) -> AclId {
        // The open ACL has this number, and is not stored.
        if number == -1 {
            self.tree.acls.retain(AclId::OPEN);
            return AclId::OPEN;
        }
        if let Some(acl) = snapshot.acls.get(&number) {
            return self.tree.acls.intern(acl);
        }

        // Apache's server writes ACLs before nodes, and applies transactions in the meantime. The
        // transaction that set this node's ACL is replayed later and contains the ACL.
        tracing::warn!(
            path = String::from_utf8_lossy(path).into_owned(),
            acl_id = number,
            "the snapshot lacks the access control list of this node; if the transaction log does \
             not contain the list either, no client can access the node until the superuser sets \
             the list again"
        );
        self.tree.acls.intern(&[NOBODY])
    }

    /// Replays a transaction from the log. An effect of the transaction that is already in the
    /// snapshot is not applied twice.
    pub(crate) fn replay(&mut self, logged: &Logged<'_>) {
        let header = &logged.header;
        match &logged.body {
            Body::CreateSession(timeout_ms) => {
                self.restore_session(header.session, *timeout_ms);
            }
            Body::CloseSession(paths) => {
                self.sessions.remove(header.session);
                for path in paths {
                    self.tree.replay_delete(path, header.zxid);
                }

                // A transaction may lack the paths, so the session's remaining nodes are deleted,
                // too.
                let left = self.tree.ephemerals().of(header.session);
                let left: Vec<Box<[u8]>> =
                    left.map(|id| self.tree.at(id).image.path().into()).collect();
                for path in &left {
                    self.tree.replay_delete(path, header.zxid);
                }
            }
            body => self.replay_change(body, header.zxid, header.time_ms),
        }

        self.advance_zxid(header.zxid);
        let digest = logged.digest.filter(|digest| digest.version == DIGEST_VERSION);
        self.digest_replayed(header.zxid, digest.map(|digest| digest.digest.cast_unsigned()));
    }

    fn replay_change(&mut self, body: &Body<'_>, zxid: Zxid, time_ms: i64) {
        match body {
            Body::Create { path, data, acl, owner, parent_cversion, plain } => {
                let new = NewNode {
                    image: self.image(path, *data),
                    acl: self.tree.acls.intern(acl),
                    owner: *owner,
                    parent_cversion: *parent_cversion,
                };
                self.tree.replay_create(new, *plain, zxid, time_ms);
            }
            Body::Delete(path) => self.tree.replay_delete(path, zxid),
            Body::SetData(txn) => {
                let image = self.image(txn.path.0, txn.data);
                // If the node does not exist, a later transaction has deleted it.
                self.tree.set_data(image, txn.version, zxid, time_ms);
            }
            Body::SetAcl(txn) => {
                let acl = self.tree.acls.intern(txn.acl.as_deref().unwrap_or_default());
                if self.tree.set_acl(txn.path.0, acl, txn.version).is_none() {
                    self.tree.acls.release(acl);
                }
            }
            Body::Multi(bodies) => {
                for body in bodies {
                    self.replay_change(body, zxid, time_ms);
                }
            }
            Body::CreateSession(_) | Body::CloseSession(_) => {}
            Body::Check | Body::FailedMulti(_) | Body::Error(_) => {}
        }
    }

    fn image(&self, path: &[u8], data: Option<&[u8]>) -> Image {
        let image = Image::new(path, data);
        if self.outstanding.digest().is_some() { image.with_crc() } else { image }
    }

    pub(crate) fn restore_session(&mut self, session: SessionId, timeout_ms: i32) {
        self.session_ids.skip(session);
        let timeout = Duration::from_millis(u64::try_from(timeout_ms).unwrap_or(0));
        let slot = match self.sessions.find(session) {
            Some(slot) => slot,
            None => self.sessions.track(Moment::START, session, timeout, None),
        };
        if let Some(session) = self.sessions.get_mut(slot) {
            session.timeout = timeout;
            session.scope = SessionScope::Global;
        }
    }

    /// Updates the zxid of the last applied transaction. This zxid never decreases.
    fn advance_zxid(&mut self, zxid: Zxid) {
        self.last_processed = self.last_processed.max(zxid);
        self.last_prepared = self.last_processed;
        if self.outstanding.digest().is_some() {
            self.outstanding.predict_digest(self.tree.digest());
        }
    }
}
