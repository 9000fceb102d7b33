//! Compares the nodes of an import with those that exist.

use futures::future::join_all;
use tokio::task::yield_now;
use znode::Version;

use super::reader::complete;
use super::spool::Records;
use super::{BATCH_NODES_MAX, Job, READ_BYTES_MAX, if_exists};
use crate::failure::{Failure, exit_code};
use crate::subtree::compare::Changes;
use crate::subtree::order::is_within;
use crate::subtree::{NodeRecord, access};

/// One pass over the nodes of an import.
pub(super) struct Survey<'a> {
    job: &'a Job<'a>,
    records: Records<'a>,
    /// The topmost missing node above the present one. Nothing below it needs to be read.
    missing: Option<String>,
    /// The topmost unfinished node above the present one.
    unfinished: Option<String>,
}

/// A node of the import, and what is at its path.
pub(super) struct Entry {
    pub(super) record: NodeRecord,
    pub(super) has_children: bool,
    pub(super) state: State,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum State {
    Missing,
    /// The node exists, and its data has this version.
    Exists {
        changes: Changes,
        version: Version,
    },
    /// An earlier run has created the node, and has not written its list, or not even its data.
    Unfinished {
        lacks_data: bool,
        version: Version,
    },
    /// An earlier run has written the node, and its list forbids this client to compare it.
    Sealed,
}

impl<'a> Survey<'a> {
    pub(super) fn new(job: &'a Job<'a>) -> Result<Self, Failure> {
        Ok(Self { job, records: job.spool.records()?, missing: None, unfinished: None })
    }

    /// Returns the next nodes, and none after the last one.
    ///
    /// # Errors
    /// Returns an error if a node cannot be read, or is ephemeral.
    pub(super) async fn next_batch(&mut self) -> Result<Vec<Entry>, Failure> {
        // A batch may need no request, and the client must get time for its pings.
        yield_now().await;
        let mut batch = Vec::new();
        let mut bytes = 0;
        while batch.len() < BATCH_NODES_MAX
            && bytes < READ_BYTES_MAX
            && let Some(record) = self.records.next()?
        {
            bytes += record.request_len();
            let has_children = self.records.has_children(&record);
            batch.push(Entry { record, has_children, state: State::Missing });
        }
        let states = join_all(batch.iter().map(|entry| self.read_state(&entry.record))).await;
        for (entry, state) in batch.iter_mut().zip(states) {
            let NodeRecord { path, acl, .. } = &entry.record;
            self.missing.take_if(|above| !is_within(path, above));
            self.unfinished.take_if(|above| !is_within(path, above));
            // An import has created the unfinished node, and so everything below it.
            let is_ours =
                self.unfinished.is_some() && acl.as_deref().is_some_and(access::is_private);
            entry.state = match state {
                Err(failure) if failure.code == exit_code::DENIED && is_ours => State::Sealed,
                state => state?,
            };
            match entry.state {
                State::Missing => _ = self.missing.get_or_insert_with(|| path.clone()),
                State::Unfinished { .. } => _ = self.unfinished.get_or_insert_with(|| path.clone()),
                State::Exists { .. } | State::Sealed => {}
            }
        }
        Ok(batch)
    }

    async fn read_state(&self, wanted: &NodeRecord) -> Result<State, Failure> {
        if self.missing.as_ref().is_some_and(|above| is_within(&wanted.path, above)) {
            return Ok(State::Missing);
        }
        let (client, path) = (self.job.client, self.job.path_of(wanted));
        let read = client.retry_idempotent(|| client.get_acl(&path)).await;
        let Some((acl, mut stat)) = if_exists(read)? else { return Ok(State::Missing) };
        // No write makes such a node persistent, and it may be the lock of another client.
        if stat.is_ephemeral() {
            let what = "exists and is ephemeral; delete it, or end the session that owns it";
            return Err(Failure::new(exit_code::CONFLICT, format!("node {path:?} {what}")));
        }
        let is_unfinished = access::is_unfinished(&acl);
        let acl = wanted.acl.is_some().then(|| complete(&path, acl)).transpose()?;
        let mut found = NodeRecord { acl, ..wanted.clone() };
        // Data of another length is not read, because it may be far larger than the batch.
        let has_other_len = usize::try_from(stat.data_length) != Ok(wanted.bytes().len());
        if !has_other_len {
            let read = client.retry_idempotent(|| client.get_nullable_data(&path)).await;
            let Some(read) = if_exists(read)? else { return Ok(State::Missing) };
            (found.data, stat) = read;
        }
        // Tools differ in whether they create a node with null or empty data. That is no conflict.
        let knows_null = self.job.overwrites && self.job.spool.contents.knows_null;
        let mut changes = Changes::between(&found, wanted, knows_null);
        changes.data |= has_other_len;
        let version = stat.version;
        Ok(match is_unfinished && (!changes.data || stat.data_length == 0) {
            true => State::Unfinished { lacks_data: changes.data, version },
            false => State::Exists { changes, version },
        })
    }
}
