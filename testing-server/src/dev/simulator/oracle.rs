//! The rules that must hold in every run. The oracle knows all committed transactions.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use znode::__private::proto::{SessionId, Zxid};

use crate::core::log::record::{Body, Logged};
use crate::ensemble::quorum::QuorumConfig;
use crate::ensemble::zab::history::Entry;

/// All committed transactions, and the history of the nodes that follows from them.
#[derive(Debug, Default)]
pub(super) struct Oracle {
    /// The committed transactions, in order.
    committed: Vec<Entry>,
    /// The data of each node after each transaction that changed it; `None` after its deletion.
    nodes: BTreeMap<Vec<u8>, Vec<(Zxid, Option<Bytes>)>>,
    /// The leader of each epoch.
    leaders: BTreeMap<u32, usize>,
    /// All committed configurations by version.
    configs: BTreeMap<Zxid, QuorumConfig>,
    /// The last write that any client knows to be committed.
    pub(super) acked: Zxid,
    /// The data of every committed write.
    written: BTreeSet<Bytes>,
    /// The data of writes that, as their clients have concluded, will never take effect. With a
    /// session, the conclusion holds only while the session exists.
    ruled_out: BTreeMap<Bytes, Option<SessionId>>,
}

impl Oracle {
    /// Records that a server leads a quorum. An epoch has only one leader.
    pub(super) fn record_leader(&mut self, epoch: u32, server: usize) {
        let leader = *self.leaders.entry(epoch).or_insert(server);
        assert_eq!(leader, server, "two leaders in epoch {epoch}");
    }

    /// Records a committed configuration. All servers must have the same configuration for a
    /// version.
    pub(super) fn record_config(&mut self, config: &QuorumConfig) {
        // Version zero is the configuration with which a server starts. It was never committed.
        if config.version == Zxid::ZERO && !self.configs.is_empty() {
            return;
        }
        let known = self.configs.entry(config.version).or_insert_with(|| config.clone());
        assert!(known.is_same_but_version(config), "{known:?} and {config:?}");
    }

    /// Returns the configurations in which a quorum must have a transaction: the newest one, and
    /// for the transaction that created it also the previous one.
    pub(super) fn required_configs(&self, zxid: Zxid) -> impl Iterator<Item = &QuorumConfig> {
        let newest = self.configs.values().rev();
        let makes = self.configs.keys().next_back() == Some(&zxid);
        newest.take(if makes { 2 } else { 1 })
    }

    /// Returns the number of committed transactions up to `zxid`.
    pub(super) fn index(&self, zxid: Zxid) -> usize {
        self.committed.partition_point(|entry| entry.zxid <= zxid)
    }

    /// Records that a server has applied a transaction after `index` others. Returns whether it is
    /// the first server to apply it.
    pub(super) fn applies(&mut self, index: usize, entry: &Entry) -> bool {
        if let Some(known) = self.committed.get(index) {
            assert_eq!(known.zxid, entry.zxid, "the servers disagree on the order of transactions");
            assert_eq!(known.bytes, entry.bytes, "different contents of {}", entry.zxid);
            return false;
        }
        let last = self.committed.last().map_or(Zxid::ZERO, |last| last.zxid);
        assert!(entry.zxid > last, "{} is committed after {last}", entry.zxid);
        self.committed.push(entry.clone());
        let logged = Logged::read(&entry.bytes).expect("a committed transaction is valid");
        if matches!(logged.body, Body::CloseSession(_)) {
            let ended = Some(logged.header.session);
            self.ruled_out.retain(|_, session| *session != ended);
        }
        self.record(&logged.body, entry.zxid);
        true
    }

    /// Records the changes of a committed transaction to the nodes.
    fn record(&mut self, body: &Body<'_>, zxid: Zxid) {
        let written = &mut self.written;
        let ruled_out = &self.ruled_out;
        let mut write = |path: &[u8], data: Option<Bytes>| {
            if let Some(data) = &data {
                assert!(
                    !ruled_out.contains_key(data),
                    "a late write: {data:?} takes effect at {zxid}, after its client has looked \
                     for it and found nothing"
                );
                written.insert(data.clone());
            }
            self.nodes.entry(path.to_vec()).or_default().push((zxid, data));
        };
        let copied = |data: Option<&[u8]>| Some(Bytes::copy_from_slice(data.unwrap_or_default()));

        match body {
            Body::Create { path, data, .. } => write(path, copied(*data)),
            Body::SetData(txn) => write(txn.path.0, copied(txn.data)),
            Body::Delete(path) => write(path, None),
            Body::CloseSession(paths) => paths.iter().for_each(|path| write(path, None)),
            Body::Multi(bodies) => bodies.iter().for_each(|body| self.record(body, zxid)),
            _ => {}
        }
    }

    /// Returns the data of a node at `zxid`.
    pub(super) fn data(&self, path: &str, zxid: Zxid) -> Option<&Bytes> {
        let versions = self.nodes.get(path.as_bytes())?;
        let at = versions.partition_point(|(written, _)| *written <= zxid);
        versions.get(at.checked_sub(1)?)?.1.as_ref()
    }

    /// Returns whether a transaction after `since`, up to `until`, has changed a node.
    pub(super) fn has_changed(&self, path: &str, since: Zxid, until: Zxid) -> bool {
        let versions = self.nodes.get(path.as_bytes()).map_or(&[][..], Vec::as_slice);
        let next = versions.partition_point(|(written, _)| *written <= since);
        versions.get(next).is_some_and(|(written, _)| *written <= until)
    }

    /// Records that a client has looked for its write, has not found it, and concludes that it will
    /// never take effect. The data of the write is unique. If `may_be_undone` is set, it is
    /// possible that the write took effect earlier, and that a later transaction has undone it.
    /// With a `session`, the conclusion holds only while that session exists.
    pub(super) fn record_not_found(
        &mut self,
        data: &str,
        may_be_undone: bool,
        session: Option<SessionId>,
    ) {
        let data = Bytes::copy_from_slice(data.as_bytes());
        assert!(
            may_be_undone || !self.written.contains(&data),
            "a missed write: {data:?} has taken effect, but its client does not find it"
        );
        self.ruled_out.insert(data, session);
    }

    /// Records that a server has acknowledged a write.
    pub(super) fn record_ack(&mut self, zxid: Zxid) {
        let at = self.index(zxid);
        let known = at.checked_sub(1).map(|at| self.committed[at].zxid);
        assert_eq!(known, Some(zxid), "a write was acknowledged but not committed");
        self.acked = self.acked.max(zxid);
    }

    /// Returns the zxid of the transaction at this position, counted from one. Position zero is
    /// before the first transaction.
    pub(super) fn at(&self, index: usize) -> Zxid {
        index.checked_sub(1).map_or(Zxid::ZERO, |last| self.committed[last].zxid)
    }

    /// Returns the number of committed transactions.
    pub(super) fn len(&self) -> usize {
        self.committed.len()
    }

    /// Returns the number of committed reconfigurations. The configurations at the start of an
    /// epoch are not counted.
    pub(super) fn configurations(&self) -> usize {
        self.configs.keys().filter(|version| version.counter() > 0).count()
    }

    /// Returns the zxid of the last committed transaction.
    pub(super) fn last(&self) -> Zxid {
        self.committed.last().map_or(Zxid::ZERO, |entry| entry.zxid)
    }
}
