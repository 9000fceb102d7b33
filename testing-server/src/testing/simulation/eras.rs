//! Merges the writes of all servers into one history for each era: the time until the whole
//! ensemble is wiped or restored.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use znode::{Connecting, Connector, HostPort, Zxid};

use super::operator::subtree;
use super::simulated_link::LinkConnector;
use super::world::era;
use crate::World;
use crate::core::writes::Write;
use crate::testing::cluster::TestingCluster;

#[derive(Debug, Default)]
pub(super) struct Eras {
    /// The writes that were not taken yet, by era. Empty until the recording starts.
    writes: BTreeMap<usize, Vec<Write>>,
    current: usize,
    /// The last transaction of the data with which the current era has begun.
    restored: Zxid,
    /// The newest transaction that was collected.
    last: Zxid,
    /// The operator's transactions in the current era.
    forced: BTreeSet<Zxid>,
    /// The transactions of late requests in the current era.
    pub(super) late: Vec<Zxid>,
}

impl Eras {
    pub(super) fn current(&self) -> (usize, Zxid) {
        (self.current, self.restored)
    }

    pub(super) fn take(&mut self, cluster: &TestingCluster, era: usize) -> Vec<Write> {
        self.collect(cluster);
        std::mem::take(self.writes.entry(era).or_default())
    }

    /// Begins the next era. All servers must be stopped, and have their new data.
    pub(super) fn begin(&mut self, cluster: &TestingCluster) {
        // The test has not started the recording.
        if self.writes.is_empty() {
            return;
        }
        self.collect(cluster);

        // All servers have the same data now.
        let replica = &cluster.server(cluster.ids()[0]).shared().lock().core.replica;
        self.current += 1;
        self.restored = replica.last_processed;
        self.last = self.restored;
        self.forced.clear();
        self.late.clear();

        // The era begins with one write for each restored node.
        let nodes = subtree(replica, "/").into_iter().filter_map(|path| {
            let node = replica.node_view(&path)?;
            Some(Write { zxid: node.stat.mzxid, path, node: Some(node), is_forced: false })
        });
        self.writes.insert(self.current, nodes.collect());
    }

    fn collect(&mut self, cluster: &TestingCluster) {
        let mut all = Vec::new();
        for id in cluster.ids() {
            let mut engine = cluster.server(id).shared().lock();
            self.forced.extend(engine.writes().forced.drain(..));
            all.extend(engine.writes().take().into_iter().map(|write| (id, write)));
        }

        // A server that has received a snapshot lacks some transactions. Each one is taken from the
        // first server that has applied it.
        all.sort_by_key(|(id, write)| (write.zxid, *id));
        let mut source = None;
        for (id, mut write) in all {
            if write.zxid > self.last {
                self.last = write.zxid;
                source = Some((write.zxid, id));
            }
            if source == Some((write.zxid, id)) {
                write.is_forced = self.forced.contains(&write.zxid);
                self.writes.entry(self.current).or_default().push(write);
            }
        }
    }
}

/// The result of [`connector_for_era`](super::world::connector_for_era).
#[derive(Debug)]
pub(super) struct EraConnector {
    pub(super) link: LinkConnector,
    pub(super) world: World,
    pub(super) era: usize,
}

impl Connector for EraConnector {
    fn connect(&self, host: &HostPort) -> Connecting {
        let connecting = self.link.connect(host);
        let world = self.world.clone();
        let own_era = self.era;
        Box::pin(async move {
            let stream = connecting.await?;
            let (current_era, _) = era(&world);
            if current_era != own_era {
                return Err(io::ErrorKind::ConnectionRefused.into());
            }
            Ok(stream)
        })
    }
}
