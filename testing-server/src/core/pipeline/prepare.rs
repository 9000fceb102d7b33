//! Prepares writes. Each write is checked against the state that the tree will have after all
//! pending transactions.

use std::borrow::Cow;

use znode::__private::proto::requests::{
    CheckVersionRequest, CreateRequest, CreateTtlRequest, DeleteRequest, SetAclRequest,
    SetDataRequest,
};
use znode::__private::proto::{AclRecord, ErrorCode, OpCode, Perms, SessionId, Version, Zxid};
use znode::{Moment, path};

use super::outstanding::{NodeState, Outstanding};
use super::txn::Change;
use crate::core::auth::check::{check_acl, fixup_acl};
use crate::core::auth::{Identity, Schemes};
use crate::core::log_limit::{Admitted, LogLimits, LogTopic, shortened};
use crate::core::tree::acl_cache::AclId;
use crate::core::tree::containers::{OwnerKind, TTL_MS_MAX};
use crate::core::tree::digest::Meta;
use crate::core::tree::node::Image;
use crate::core::tree::quota::{Amounts, LimitKind, invalid_write, limits_path, usage_path};
use crate::core::tree::{CONFIG_PATH, NewNode, Tree, is_reserved, parent};
use crate::ensemble::quorum::QuorumConfig;
use crate::ensemble::quorum::text::print;

mod multi;
pub(crate) mod owned_nodes;

pub(super) use multi::{InvalidMulti, read_multi};

/// Everything that is needed to prepare one transaction.
#[derive(Debug)]
pub(crate) struct Preparer<'a> {
    /// The current tree. New ACLs are stored in it at once.
    pub(crate) tree: &'a mut Tree,
    /// The changes of pending transactions.
    pub(crate) outstanding: &'a mut Outstanding,
    pub(crate) schemes: &'a Schemes,
    /// The identities of the client.
    pub(crate) identities: &'a [Identity],
    /// The session of the client.
    pub(crate) session: SessionId,
    /// The zxid of the transaction.
    pub(crate) zxid: Zxid,
    /// The time of the transaction.
    pub(crate) time_ms: i64,
    /// The number of bytes that further ACLs of this transaction may use.
    pub(crate) acl_room: usize,
    /// Whether nodes may have a time to live.
    pub(crate) extended_types: bool,
    /// Whether quotas are enforced.
    pub(crate) enforce_quota: bool,
    pub(crate) log_limits: &'a mut LogLimits,
    /// The time of the current step.
    pub(crate) now: Moment,
}

/// A create mode. Its number is the `flags` field of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Mode {
    kind: ModeKind,
    sequential: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ModeKind {
    Persistent,
    Ephemeral,
    Container,
    Ttl,
}

impl Mode {
    fn of(flags: i32) -> Option<Self> {
        let (kind, sequential) = match flags {
            0 => (ModeKind::Persistent, false),
            1 => (ModeKind::Ephemeral, false),
            2 => (ModeKind::Persistent, true),
            3 => (ModeKind::Ephemeral, true),
            4 => (ModeKind::Container, false),
            5 => (ModeKind::Ttl, false),
            6 => (ModeKind::Ttl, true),
            _ => return None,
        };
        Some(Self { kind, sequential })
    }
}

impl Preparer<'_> {
    /// Prepares `create`, `create2` and `createContainer`.
    ///
    /// # Errors
    /// The errors are checked in this order: flags, time to live, path, ACL,
    /// parent, permission, path with its sequence number, existence, ephemeral parent, text of a
    /// quota, quota.
    pub(super) fn create(
        &mut self,
        op: OpCode,
        request: &CreateRequest<'_>,
    ) -> Result<Change, ErrorCode> {
        let mode = Mode::of(request.flags).ok_or(ErrorCode::BadArguments)?;
        self.check_ttl(mode, -1)?;
        let acl = request.acl.as_deref();

        // Outside a multi, only `createContainer` creates a container. The container flag in other
        // operations has no effect.
        let owner = match (op, mode.kind) {
            (OpCode::CreateContainer, _) => OwnerKind::Container,
            (_, ModeKind::Ephemeral) => OwnerKind::Session(self.session),
            _ => OwnerKind::Nobody,
        };

        self.create_node(op, &request.path, request.data, acl, mode, owner)
    }

    /// Prepares `createTTL`.
    ///
    /// # Errors
    /// The same errors as for [`create`](Self::create), checked in the same order.
    pub(super) fn create_ttl(
        &mut self,
        request: &CreateTtlRequest<'_>,
    ) -> Result<Change, ErrorCode> {
        let mode = Mode::of(request.flags).ok_or(ErrorCode::BadArguments)?;
        self.check_ttl(mode, request.ttl_ms)?;
        // With another mode, a negative time to live passes this check, and Apache then fails to
        // encode it.
        if mode.kind != ModeKind::Ttl {
            return Err(ErrorCode::BadArguments);
        }

        let owner = OwnerKind::Ttl(request.ttl_ms);
        let acl = request.acl.as_deref();
        self.create_node(OpCode::CreateTtl, &request.path, request.data, acl, mode, owner)
    }

    fn check_ttl(&self, mode: Mode, ttl_ms: i64) -> Result<(), ErrorCode> {
        if mode.kind != ModeKind::Ttl {
            return if ttl_ms < 0 { Ok(()) } else { Err(ErrorCode::BadArguments) };
        }
        if !self.extended_types {
            return Err(ErrorCode::Unimplemented);
        }
        if (1..=TTL_MS_MAX).contains(&ttl_ms) { Ok(()) } else { Err(ErrorCode::BadArguments) }
    }

    fn create_node(
        &mut self,
        op: OpCode,
        requested_path: &str,
        data: Option<&[u8]>,
        acl: Option<&[AclRecord<'_>]>,
        mode: Mode,
        owner: OwnerKind,
    ) -> Result<Change, ErrorCode> {
        let parent_path = parent_to_create(requested_path).ok_or(ErrorCode::BadArguments)?;
        let acl = fixup_acl(self.schemes, self.identities, acl, &mut self.acl_room)?;
        let parent = self.state(parent_path)?;
        self.check_acl(parent.acl, Perms::CREATE)?;

        // The path is validated with its sequence number, so a requested path may end with a slash.
        let path = if mode.sequential {
            Cow::Owned(format!("{requested_path}{:010}", parent.meta.cversion))
        } else {
            Cow::Borrowed(requested_path)
        };
        path::validate(&path).map_err(|_| ErrorCode::BadArguments)?;
        if self.state(path.as_bytes()).is_ok() {
            return Err(ErrorCode::NodeExists);
        }
        if OwnerKind::of(parent.owner).is_ephemeral() {
            return Err(ErrorCode::NoChildrenForEphemerals);
        }
        self.check_quota_text(path.as_bytes(), data)?;
        self.check_quota(path.as_bytes(), 1, data_len(data))?;

        // All checks have passed. Record the change of the parent, and then the new node.
        let acl = self.tree.acls.intern(&acl);
        let parent_cversion = parent.meta.cversion.wrapping_add(1);
        let mut new_parent = NodeState { child_count: parent.child_count + 1, ..parent };
        new_parent.meta.cversion = parent_cversion;
        // When the number of created children has reached its maximum, the tree does not change it
        // any more.
        if parent_cversion > parent.meta.cversion {
            new_parent.meta.pzxid = self.zxid;
        }
        self.record(parent_path, Some(&parent), Some(new_parent));

        let owner = owner.encode();
        let image = self.image(path.as_bytes(), data);
        let state = NodeState {
            meta: self.new_meta(owner),
            crc: self.crc(&image),
            share: 0,
            child_count: 0,
            data_len: data_len(data),
            // Until the transaction is applied, even a container created with an ephemeral mode
            // counts as ephemeral.
            owner: if mode.kind == ModeKind::Ephemeral { self.session.0 } else { owner },
            acl,
        };
        self.record(path.as_bytes(), None, Some(state));
        Ok(Change::Create(op, NewNode { image, acl, owner, parent_cversion }))
    }

    /// Returns the path and data as they are stored in the tree. If digests are predicted, the
    /// result also contains the CRC for the digest.
    fn image(&self, path: &[u8], data: Option<&[u8]>) -> Image {
        let image = Image::new(path, data);
        if self.outstanding.digest().is_some() { image.with_crc() } else { image }
    }

    fn crc(&self, image: &Image) -> u32 {
        if self.outstanding.digest().is_some() { image.crc() } else { 0 }
    }

    fn new_meta(&self, owner: i64) -> Meta {
        Meta {
            czxid: self.zxid,
            mzxid: self.zxid,
            pzxid: self.zxid,
            ctime_ms: self.time_ms,
            mtime_ms: self.time_ms,
            version: 0,
            cversion: 0,
            aversion: 0,
            owner,
        }
    }

    /// Prepares `delete`.
    ///
    /// # Errors
    /// The errors are checked in this order: path, parent, permission on the parent, node, version,
    /// children.
    pub(super) fn delete(&mut self, request: &DeleteRequest<'_>) -> Result<Change, ErrorCode> {
        let path = request.path.as_bytes();
        let parent_path = parent_to_create(&request.path)
            .filter(|_| !is_reserved(path))
            .ok_or(ErrorCode::BadArguments)?;

        let parent = self.state(parent_path)?;
        self.check_acl(parent.acl, Perms::DELETE)?;
        let node = self.state(path)?;
        check_version(request.version, node.meta.version)?;
        if node.child_count > 0 {
            return Err(ErrorCode::NotEmpty);
        }

        self.record_deletion((path, &node), (parent_path, &parent));
        Ok(Change::Delete(path.into()))
    }

    /// Prepares `deleteContainer`, which only the server's own reaper can request. It needs no
    /// permission.
    ///
    /// # Errors
    /// The errors are checked in this order: the node does not exist, has children, or is
    /// ephemeral.
    pub(super) fn delete_container(&mut self, path: &[u8]) -> Result<Change, ErrorCode> {
        let parent_path = parent(path).ok_or(ErrorCode::BadArguments)?;
        let node = self.state(path)?;
        if node.child_count > 0 {
            return Err(ErrorCode::NotEmpty);
        }
        if OwnerKind::of(node.owner).is_ephemeral() {
            return Err(ErrorCode::BadVersion);
        }

        let parent = self.state(parent_path)?;
        self.record_deletion((path, &node), (parent_path, &parent));
        Ok(Change::Delete(path.into()))
    }

    /// Prepares a deletion by the operator of a simulation, who needs no permission.
    ///
    /// # Errors
    /// The node does not exist, or has children.
    #[cfg(feature = "simulation")]
    pub(super) fn delete_as_operator(&mut self, path: &[u8]) -> Result<Change, ErrorCode> {
        let parent_path = parent(path).ok_or(ErrorCode::BadArguments)?;
        let parent = self.state(parent_path)?;
        let node = self.state(path)?;
        if node.child_count > 0 {
            return Err(ErrorCode::NotEmpty);
        }

        self.record_deletion((path, &node), (parent_path, &parent));
        Ok(Change::Delete(path.into()))
    }

    /// Prepares `setData`.
    ///
    /// # Errors
    /// The errors are checked in this order: path, node, permission, text of a quota, quota,
    /// version.
    pub(super) fn set_data(&mut self, request: &SetDataRequest<'_>) -> Result<Change, ErrorCode> {
        let path = request.path.as_bytes();
        path::validate(&request.path).map_err(|_| ErrorCode::BadArguments)?;
        let node = self.state(path)?;
        self.check_acl(node.acl, Perms::WRITE)?;

        let data_len = data_len(request.data);
        self.check_quota_text(path, request.data)?;
        self.check_quota(path, 0, data_len - node.data_len)?;
        check_version(request.version, node.meta.version)?;

        let version = next_version(node.meta.version);
        let image = self.image(path, request.data);
        let mut written = NodeState { crc: self.crc(&image), data_len, ..node };
        written.meta.version = version;
        written.meta.mzxid = self.zxid;
        written.meta.mtime_ms = self.time_ms;
        self.record(path, Some(&node), Some(written));
        Ok(Change::SetData { image, version })
    }

    /// Prepares `reconfig` after all other checks have succeeded. Unlike other writes, this one
    /// does not compare the version of the node. The caller has compared the version of the
    /// configuration instead.
    ///
    /// # Errors
    /// The client has no permission to change the configuration, although one is required.
    pub(super) fn reconfig(
        &mut self,
        config: QuorumConfig,
        asks_permission: bool,
    ) -> Result<Change, ErrorCode> {
        let node = self.state(CONFIG_PATH)?;
        if asks_permission {
            self.check_acl(node.acl, Perms::WRITE)?;
        }

        let text = print(&config);
        let image = self.image(CONFIG_PATH, Some(text.as_bytes()));
        let data_len = data_len(image.data());
        let mut written = NodeState { crc: self.crc(&image), data_len, ..node };
        written.meta.version = -1;
        written.meta.mzxid = self.zxid;
        written.meta.mtime_ms = self.time_ms;
        self.record(CONFIG_PATH, Some(&node), Some(written));
        Ok(Change::Reconfig { image, config: Box::new(config) })
    }

    /// Prepares `setACL`.
    ///
    /// # Errors
    /// The errors are checked in this order: path, ACL, node, permission, version
    /// of the ACL.
    pub(super) fn set_acl(&mut self, request: &SetAclRequest<'_>) -> Result<Change, ErrorCode> {
        let path = request.path.as_bytes();
        path::validate(&request.path).map_err(|_| ErrorCode::BadArguments)?;
        let acl = request.acl.as_deref();
        let acl = fixup_acl(self.schemes, self.identities, acl, &mut self.acl_room)?;
        let node = self.state(path)?;
        self.check_acl(node.acl, Perms::ADMIN)?;
        check_version(request.version, node.meta.aversion)?;

        let version = next_version(node.meta.aversion);
        let acl = self.tree.acls.intern(&acl);
        let mut written = NodeState { acl, ..node };
        written.meta.aversion = version;
        self.record(path, Some(&node), Some(written));
        Ok(Change::SetAcl { path: path.into(), acl, version })
    }

    /// Prepares `check`, which is allowed only in a multi.
    ///
    /// # Errors
    /// The errors are checked in this order: path, node, permission, version.
    fn check(&self, request: &CheckVersionRequest<'_>) -> Result<Change, ErrorCode> {
        path::validate(&request.path).map_err(|_| ErrorCode::BadArguments)?;
        let node = self.state(request.path.as_bytes())?;
        self.check_acl(node.acl, Perms::READ)?;
        check_version(request.version, node.meta.version)?;

        // Nothing is written. The log still has the next version, as Apache's does.
        let version = next_version(node.meta.version);
        Ok(Change::Check { path: request.path.as_bytes().into(), version })
    }

    /// Returns the state that the node at `path` will have after all pending transactions. The
    /// empty path means the root.
    fn state(&self, path: &[u8]) -> Result<NodeState, ErrorCode> {
        let path = if path.is_empty() { b"/" } else { path };
        if let Some(pending) = self.outstanding.find(path) {
            return pending.ok_or(ErrorCode::NoNode);
        }

        let node = self.tree.node(path).ok_or(ErrorCode::NoNode)?;
        Ok(NodeState::of(node, self.outstanding.digest().is_some()))
    }

    fn check_acl(&self, acl: AclId, wanted: Perms) -> Result<(), ErrorCode> {
        check_acl(self.schemes, &self.tree.acls, acl, wanted, self.identities)
    }

    /// Checks a write to a node that contains the limits or the usage of a quota.
    fn check_quota_text(&mut self, path: &[u8], data: Option<&[u8]>) -> Result<(), ErrorCode> {
        let Some(reason) = invalid_write(path, data) else { return Ok(()) };
        if let Some(Admitted { suppressed }) = self.log_limits.admit(LogTopic::Writes, self.now) {
            tracing::warn!(
                session_id = %self.session,
                path = ?shortened(&String::from_utf8_lossy(path)),
                reason,
                similar_lines_omitted = suppressed,
                "refusing an invalid write to a quota's node"
            );
        }
        Err(ErrorCode::BadArguments)
    }

    /// Checks the limits of a quota. `count` and `bytes` state how much the write adds. As in
    /// Apache ZooKeeper, the usage by pending transactions is not included.
    fn check_quota(&mut self, path: &[u8], count: i64, bytes: i64) -> Result<(), ErrorCode> {
        if !self.enforce_quota {
            return Ok(());
        }

        // Only the nearest quota above the node applies.
        let Some(quota_path) = self.tree.quotas.deepest(path) else {
            return Ok(());
        };
        let amounts = |path: Vec<u8>| {
            let node = self.tree.node(&path)?;
            Some(Amounts::parse(node.image.data().unwrap_or_default()))
        };
        let Some(limits) = amounts(limits_path(quota_path)) else { return Ok(()) };
        let Some(usage) = amounts(usage_path(quota_path)) else { return Ok(()) };

        let Some(kind) = limits.exceeded(&usage, count, bytes) else { return Ok(()) };
        if let Some(Admitted { suppressed }) = self.log_limits.admit(LogTopic::Writes, self.now) {
            tracing::warn!(
                session_id = %self.session,
                path = ?shortened(&String::from_utf8_lossy(quota_path)),
                usage = usage.text(),
                limits = limits.text(),
                is_refused = kind == LimitKind::Hard,
                similar_lines_omitted = suppressed,
                "a write exceeds the quota of this path"
            );
        }

        match kind {
            LimitKind::Soft => Ok(()),
            LimitKind::Hard => Err(ErrorCode::QuotaExceeded),
        }
    }

    fn record(&mut self, path: &[u8], before: Option<&NodeState>, state: Option<NodeState>) {
        let path = if path.is_empty() { b"/" } else { path };
        self.outstanding.add(&mut self.tree.acls, self.zxid, path, before, state);
    }

    fn record_deletion(
        &mut self,
        (path, node): PendingNode<'_>,
        (parent_path, parent): PendingNode<'_>,
    ) {
        let mut new_parent = NodeState { child_count: parent.child_count - 1, ..*parent };
        new_parent.meta.pzxid = new_parent.meta.pzxid.max(self.zxid);

        self.record(parent_path, Some(parent), Some(new_parent));
        self.record(path, Some(node), None);
    }
}

/// A path, and the state that its node will have after all pending transactions.
type PendingNode<'a> = (&'a [u8], &'a NodeState);

/// Returns the path of the parent of a node that is to be created or deleted. Returns `None` if the
/// path contains no slash or contains a NUL character. Other errors in the path are not checked
/// here.
fn parent_to_create(path: &str) -> Option<&[u8]> {
    // Most names are short: comparing their bytes takes fewer instructions than `rfind`.
    let slash = path.bytes().rposition(|byte| byte == b'/')?;
    (!path.contains('\0')).then(|| &path.as_bytes()[..slash])
}

fn data_len(data: Option<&[u8]>) -> i64 {
    data.map_or(0, |data| i64::try_from(data.len()).unwrap_or(i64::MAX))
}

fn check_version(expected: Version, current: i32) -> Result<(), ErrorCode> {
    if expected.admits(Version(current)) { Ok(()) } else { Err(ErrorCode::BadVersion) }
}

/// Returns the version after a write. The version -1 is skipped, since clients use -1 to accept any
/// version (ZOOKEEPER-4743).
fn next_version(current: i32) -> i32 {
    match current.wrapping_add(1) {
        -1 => 0,
        next => next,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// In a request, the version -1 means any version.
    #[test]
    fn node_version_skips_minus_one() {
        assert_eq!(next_version(0), 1);
        assert_eq!(next_version(-2), 0);
        assert_eq!(next_version(i32::MAX), i32::MIN);
    }

    /// A path without a slash, or with a NUL character, has no parent.
    #[test]
    fn parent_path_ends_before_the_last_slash() {
        assert_eq!(parent_to_create("a"), None);
        assert_eq!(parent_to_create("/a\0"), None);
        assert_eq!(parent_to_create("/a"), Some(&b""[..]));
        assert_eq!(parent_to_create("/p/x/"), Some(&b"/p/x"[..]));
    }
}
