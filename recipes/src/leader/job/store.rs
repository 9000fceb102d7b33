//! The requests of a periodic job: reads and fenced writes of its checkpoint, and the servers'
//! clock.

use znode::{Client, CreateMode, ErrorKind, OneshotWatcher, Op, OpResult, Version};

use super::checkpoint::Checkpoint;
use crate::error::{LockError, LostReason, RecipeError};
use crate::guard::Guard;

/// The name of the child of a job's node that contains the checkpoint.
const CHECKPOINT: &str = "checkpoint";

/// The checkpoint of a job, in one session.
pub(super) struct Store {
    /// Has no deadline, because giving up on a write would repeat a period that is done. Has no
    /// compression, because operators read and set the checkpoint.
    client: Client,
    path: String,
}

/// What the checkpoint's node contains.
pub(super) enum Stored {
    Missing,
    Valid(Checkpoint, Version),
    /// Data that is no checkpoint, with the error that says so.
    Foreign(RecipeError),
}

impl Store {
    pub(super) fn new(client: &Client, job: &str) -> Self {
        let client = client.without_deadline().without_compression();
        Self { client, path: znode::path::join(job, CHECKPOINT) }
    }

    /// Reads the checkpoint, if there is one, and watches for its next change.
    pub(super) async fn watch(&self) -> Result<(Stored, OneshotWatcher), RecipeError> {
        let Self { client, path } = self;
        loop {
            match client.retry_idempotent(|| client.get_data_watched(path)).await {
                Ok((data, stat, watcher)) => {
                    return Ok((self.decode(&data, stat.version), watcher));
                }
                Err(error) if error.kind() == ErrorKind::NoNode => {}
                Err(error) => return Err(RecipeError::client(path, error)),
            }

            match client.retry_idempotent(|| client.exists_watched(path)).await {
                Ok((None, watcher)) => return Ok((Stored::Missing, watcher)),
                // Another instance has just created it.
                Ok((Some(_), _)) => {}
                Err(error) => return Err(RecipeError::client(path, error)),
            }
        }
    }

    /// Reads the checkpoint and its version. The holder of the lock has seen the deletion of its
    /// predecessor's node, so it also sees each checkpoint that was written before.
    pub(super) async fn read(&self) -> Result<Stored, RecipeError> {
        let Self { client, path } = self;
        match client.retry_idempotent(|| client.get_data(path)).await {
            Ok((data, stat)) => Ok(self.decode(&data, stat.version)),
            Err(error) if error.kind() == ErrorKind::NoNode => Ok(Stored::Missing),
            Err(error) => Err(RecipeError::client(path, error)),
        }
    }

    /// Writes the first checkpoint.
    ///
    /// # Errors
    /// As [`write`](Self::write).
    pub(super) async fn create(&self, guard: &Guard, first: Checkpoint) -> Result<(), RecipeError> {
        let create = Op::create(&self.path, first.encode(), CreateMode::Persistent);
        self.write(guard, create).await.map(drop)
    }

    /// Replaces the checkpoint that has the version `expected`. Returns the new version.
    ///
    /// # Errors
    /// As [`write`](Self::write).
    pub(super) async fn replace(
        &self,
        guard: &Guard,
        checkpoint: Checkpoint,
        expected: Version,
    ) -> Result<Version, RecipeError> {
        match self.write(guard, Op::set_data(&self.path, checkpoint.encode(), expected)).await? {
            OpResult::DataSet(stat) => Ok(stat.version),
            _ => Err(LockError::unexpected(guard.lock_path()).into()),
        }
    }

    /// Returns the time of ZooKeeper's leader, in milliseconds since 1970. Only a write shows it.
    /// This one goes to the lock's path, since a write of the checkpoint would wake all instances.
    ///
    /// # Errors
    /// As [`write`](Self::write).
    pub(super) async fn server_time(&self, guard: &Guard) -> Result<i64, RecipeError> {
        match self.write(guard, Op::set_data(guard.lock_path(), "", Version::ANY)).await? {
            OpResult::DataSet(stat) => Ok(stat.mtime),
            _ => Err(LockError::unexpected(guard.lock_path()).into()),
        }
    }

    /// Executes `op` if the node of `guard` exists, and repeats it after a lost reply. A write of
    /// the checkpoint expects a version, so at most one of its copies is executed, however late.
    ///
    /// # Errors
    /// `Conflict` if an operator, or a copy whose reply was lost, has changed the node; the loss of
    /// the lock; a server's refusal.
    async fn write(&self, guard: &Guard, op: Op) -> Result<OpResult, RecipeError> {
        let ops = [Op::check(guard.path(), Version::ANY), op];
        let lock = guard.lock_path();
        let written = tokio::select! {
            biased;
            written = self.client.retry_idempotent_write(|| self.client.multi(ops.clone())) => written,
            // Without this, a client of a read-only server would wait for ever.
            reason = guard.lost() => return Err(LockError::lost(lock, reason).into()),
        };

        let error = match written {
            Ok(mut results) => {
                return results.pop().ok_or_else(|| LockError::unexpected(lock).into());
            }
            Err(error) => error,
        };
        Err(match (error.op_index(), error.kind()) {
            (Some(0), ErrorKind::NoNode) => LockError::lost(lock, LostReason::Deleted).into(),
            (Some(1), ErrorKind::BadVersion | ErrorKind::NoNode | ErrorKind::NodeExists) => {
                RecipeError::conflict(&self.path, "the checkpoint has changed since it was read")
            }
            _ => RecipeError::client(&self.path, error),
        })
    }

    fn decode(&self, data: &[u8], version: Version) -> Stored {
        if let Some(checkpoint) = Checkpoint::decode(data) {
            return Stored::Valid(checkpoint, version);
        }

        let what = "this is not the checkpoint of a periodic job. If another recipe uses the node, \
                    give the job another path. Otherwise set it to the time until which the job is \
                    done, with Z or an offset, such as 2026-03-01T00:00:00Z or \
                    2026-03-01T01:00:00+01:00, or delete it to begin now";
        Stored::Foreign(RecipeError::foreign(&self.path, what))
    }
}
