//! Processes the results of the disk, and decides when a snapshot is written.

use std::io;
use std::sync::Arc;

use znode::__private::proto::Zxid;

use super::{Engine, Shared};
use crate::core::input::Input;
use crate::core::{Replica, ServerCore};
use crate::io::disk::{Disk, SyncTime};

impl Shared {
    /// Replaces the server core with the one that was loaded from disk.
    pub(crate) fn install(&self, mut core: ServerCore, disk: Disk) {
        let mut engine = self.lock();
        core.replica.session_ids.follow(&engine.core.replica.session_ids);
        engine.core = core;
        engine.outbox.clear();
        engine.disk = Some(disk);
        engine.failure = None;
    }

    /// Waits until the disk has completed all writes.
    pub(in crate::io) async fn close_disk(&self) {
        let disk = self.lock().disk.take();
        if let Some(ended) = disk.and_then(Disk::close) {
            // This fails if the thread has panicked; it has ended in any case.
            let _ = ended.await;
        }
    }

    /// Reports that the disk has all transactions up to this one, and how long the sync has taken,
    /// if there was one.
    pub(in crate::io) fn persisted(&self, zxid: Zxid, sync: Option<SyncTime>) {
        let mut engine = self.lock();
        if engine.failure.is_some() {
            return;
        }

        if let Some(SyncTime { took, is_slow }) = sync {
            engine.core.replica.stats.synced(took, is_slow);
        }
        // The latencies of the waiting requests include the time of the disk.
        if let Some(runtime) = engine.runtime.clone() {
            let _context = runtime.enter();
            engine.read_clock();
        }

        engine.input(Input::Persisted(zxid));
        if let Some(zxid) = engine.core.replica.digests.take_mismatch() {
            tracing::error!(
                %zxid,
                "digest mismatch: this server's data may be wrong since this transaction; the \
                 server continues; in an ensemble, stop it, move its folders version-2 away, and \
                 start it again to get the leader's data"
            );
        }

        self.settle(&mut engine, None);
    }

    /// Handles a disk failure: the server acknowledges no more writes and stops.
    pub(in crate::io) fn disk_failed(&self, error: io::Error) {
        tracing::error!(
            %error,
            "cannot use the server's files; closing all connections and stopping"
        );
        let mut engine = self.lock();
        engine.failure.get_or_insert_with(|| Arc::new(error));
        for conn in engine.buffers.ids() {
            engine.cut(conn);
        }
        self.must_stop.notify_one();
        self.has_failed.notify_waiters();
        self.has_moved.notify_waiters();
    }

    /// Reports that the disk was truncated, with the state that was loaded from it.
    pub(in crate::io) fn reloaded(&self, replica: Option<Replica>) {
        let mut engine = self.lock();
        let Engine { core, outbox, now, .. } = &mut *engine;
        core.reloaded(*now, replica, outbox);
        self.settle(&mut engine, None);
    }

    /// Returns the error that has stopped the server.
    pub(crate) fn failure(&self) -> Option<Arc<io::Error>> {
        self.lock().failure.clone()
    }
}

impl Engine {
    /// Starts a snapshot to disk, unless one is being written. A second snapshot would have to
    /// wait, and would delay the log.
    #[cfg(feature = "admin")]
    pub(in crate::io) fn keep_snapshot(&mut self) {
        if let Some(disk) = self.disk.as_mut().filter(|disk| !disk.is_saving()) {
            disk.save_snapshot(self.core.replica.begin_snapshot());
            disk.wake_writer();
        }
    }

    /// Starts a snapshot to disk if enough transactions were applied since the previous snapshot.
    pub(super) fn save_snapshot(&mut self) {
        let Self { disk: Some(disk), core, .. } = self else {
            return;
        };
        let count = std::mem::take(&mut core.replica.applied_count);
        if count > 0 && disk.applied(count) {
            disk.save_snapshot(core.replica.begin_snapshot());
            disk.wake_writer();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::core::settings::Settings;

    #[tokio::test(start_paused = true)]
    async fn report_of_the_disk_thread_has_the_time_of_the_runtime() {
        let shared = Shared::new(Settings::fixed());
        shared.begin();
        tokio::time::advance(Duration::from_secs(3600)).await;
        std::thread::scope(|scope| drop(scope.spawn(|| shared.persisted(Zxid::ZERO, None))));
        assert_eq!(shared.lock().core.replica.now.as_millis(), 3_600_000);
    }
}
