//! Compares the nodes of an import with those that exist.

use futures::future::join_all;
use tokio::task::yield_now;
use znode::__private::acl::{has_hidden_hash, is_auth, lacks_hash};
use znode::__private::{get_nullable_data, marked_acl};
use znode::{Acl, Error, ErrorKind, Perms, Stat};

use super::spool::Records;
use super::{BATCH_NODES_MAX, Job, READ_BYTES_MAX, if_exists};
use crate::failure::{Failure, exit_code};
use crate::inheritance::{InheritanceError, of_child};
use crate::subtree::compare::Changes;
use crate::subtree::order::is_within;
use crate::subtree::{Data, NodeRecord, access};
use crate::values::NEEDS_HASH;

/// One pass over the nodes of an import.
pub(super) struct Survey<'a> {
    job: &'a Job<'a>,
    records: Records<'a>,
    /// The topmost missing node above the present one. Nothing below it needs to be read.
    missing: Option<String>,
    /// Whether an earlier node is marked, so that this run continues an earlier one.
    is_resuming: bool,
    /// The paths of the nodes above the present one, and what their children inherit.
    ancestors: Vec<(String, Result<Vec<Acl>, InheritanceError>)>,
}

/// A node of the import, and what is at its path.
pub(super) struct Entry {
    /// It has an ACL if the import has to give the node one, even if the input has none.
    pub(super) record: NodeRecord,
    pub(super) has_children: bool,
    pub(super) state: State,
}

#[derive(Debug)]
pub(super) enum State {
    Missing,
    Exists(Existing),
    /// The node exists, and its list keeps this client from comparing it with the input.
    Unreadable,
}

/// A node on the servers, and how it differs from the input.
#[derive(Debug)]
pub(super) struct Existing {
    pub(super) changes: Changes,
    pub(super) acl: Vec<Acl>,
    pub(super) stat: Stat,
    /// Whether the node is marked, and finishing it neither widens its list nor replaces data.
    pub(super) is_unfinished: bool,
}

impl Existing {
    /// Returns whether the node has a mark that the input does not have.
    pub(super) fn is_marked(&self) -> bool {
        self.changes.acl && access::is_marked(&self.acl)
    }

    /// Returns whether the present list would show the new data to more clients than the new list.
    pub(super) fn would_expose(&self, new: &NodeRecord) -> bool {
        self.changes.data && self.changes.acl && access::loses_reader(&self.acl, new.entries())
    }
}

impl<'a> Survey<'a> {
    pub(super) fn new(job: &'a Job<'a>) -> Result<Self, Failure> {
        let records = job.spool.records()?;
        Ok(Self { job, records, missing: None, is_resuming: false, ancestors: Vec::new() })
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
        let reads = batch.iter_mut().map(|entry| self.read_state(&mut entry.record));
        let states = join_all(reads).await;
        for (entry, state) in batch.iter_mut().zip(states) {
            self.missing.take_if(|above| !is_within(&entry.record.path, above));
            let path = &entry.record.path;
            while self.ancestors.pop_if(|(above, _)| !is_within(path, above)).is_some() {}

            entry.state = self.in_context(&mut entry.record, state?)?;
            if entry.has_children {
                self.ancestors.push((entry.record.path.clone(), self.for_children(entry)));
            }
        }
        Ok(batch)
    }

    /// Judges the state of a node by the nodes before it. If the import has to give the node an
    /// ACL, and the input has none, adds the inherited one to `wanted`.
    fn in_context(&mut self, wanted: &mut NodeRecord, mut state: State) -> Result<State, Failure> {
        self.check_hashes(wanted, &state)?;

        let needs_acl = match &state {
            State::Missing => true,
            State::Exists(found) => found.is_marked(),
            State::Unreadable => false,
        };
        if needs_acl && wanted.acl.is_none() {
            wanted.acl = Some(self.inherited().clone()?);
        }

        // The first run could compare all existing nodes. So it has written those that this run
        // cannot compare.
        let acl = wanted.entries();
        let written_acl = wanted.acl.as_deref().or(self.inherited().as_deref().ok());
        let is_finished = self.is_resuming && written_acl.is_none_or(access::is_private);
        let is_skipped = self.job.skips_unreadable || is_finished;

        if let State::Exists(found) = &mut state {
            found.is_unfinished = access::is_marked(&found.acl)
                && access::contains(&found.acl, acl)
                && (!found.changes.data || found.stat.data_length == 0);
        }

        match &state {
            State::Missing => _ = self.missing.get_or_insert_with(|| wanted.path.clone()),
            State::Unreadable if is_skipped => {}
            State::Unreadable => {
                return Err(denied(
                    &self.job.path_of(wanted),
                    "exists, and its ACL does not let you compare it with the \
                     input; use other credentials (see `znode --help`)\nif an import was \
                     interrupted, use its input and credentials; if an import has finished this \
                     node, add --skip-unreadable",
                ));
            }
            State::Exists(found) if found.is_marked() => self.is_resuming = true,
            State::Exists(found) => {
                // The server has replaced the entries of the scheme `auth`.
                let may_be_equal = acl.iter().any(is_auth)
                    && access::contains(&found.acl, acl)
                    && !found.changes.data;
                if is_skipped && may_be_equal && !self.job.overwrites {
                    return Ok(State::Unreadable);
                }
            }
        }
        Ok(state)
    }

    /// Refuses to store a password in place of its hash, which would show the password and lock its
    /// user out. An interrupted import is completed.
    fn check_hashes(&self, wanted: &NodeRecord, state: &State) -> Result<(), Failure> {
        let writes_acl = match state {
            State::Missing => true,
            State::Exists(found) => found.changes.acl && !found.is_marked(),
            State::Unreadable => false,
        };
        if !writes_acl || self.is_resuming {
            return Ok(());
        }

        // An export of version 1 has no first line. Its hashes can have any length, and Base64's
        // padding shows that they are no passwords.
        let is_password = |entry: &Acl| lacks_hash(entry) && !entry.id().ends_with('=');
        // A backup has the entries that the servers had, and an administrator can repair them.
        let is_admin = |entry: &Acl| entry.perms().intersects(Perms::ADMIN) && !is_password(entry);
        let is_restored =
            self.job.spool.contents.is_export && wanted.entries().iter().any(is_admin);
        if wanted.entries().iter().any(is_password) && !is_restored {
            return Err(Failure::usage(format!("node {:?}: acl: {NEEDS_HASH}", wanted.path)));
        }
        Ok(())
    }

    /// Returns what the present node inherits.
    fn inherited(&self) -> &Result<Vec<Acl>, InheritanceError> {
        self.ancestors.last().map_or(&self.job.root_acl, |(_, acl)| acl)
    }

    /// Returns what the children of a node inherit.
    fn for_children(&self, entry: &Entry) -> Result<Vec<Acl>, InheritanceError> {
        if let Some(acl) = &self.job.chosen_acl {
            return Ok(acl.clone());
        }

        let path = self.job.path_of(&entry.record);
        match (&entry.record.acl, &entry.state) {
            (Some(acl), _) | (None, State::Exists(Existing { acl, .. })) => of_child(&path, acl),
            (None, _) => Err(InheritanceError::Hidden(path)),
        }
    }

    /// Reads the node at the path of `wanted`. If that is a container with marks, adds them to
    /// `wanted`, so that it keeps them.
    async fn read_state(&self, wanted: &mut NodeRecord) -> Result<State, Failure> {
        // A node below a missing one needs no request.
        if self.missing.as_ref().is_some_and(|above| is_within(&wanted.path, above)) {
            return Ok(State::Missing);
        }

        let client = self.job.client;
        let path = self.job.path_of(wanted);
        let read = client.retry_idempotent(|| client.get_acl(&path)).await;
        if is_denied(&read) {
            return Ok(State::Unreadable);
        }
        let Some((acl, mut stat)) = if_exists(read)? else { return Ok(State::Missing) };
        // No write makes such a node persistent, and it may be the lock of another client.
        if stat.is_ephemeral() {
            let what = "exists and is ephemeral; delete it, or end the session that owns it";
            return Err(Failure::new(exit_code::CONFLICT, format!("node {path:?} {what}")));
        }

        let is_container = access::is_bare_container(&acl, &stat);

        let mut found = NodeRecord { acl: Some(acl.clone()), ..wanted.clone() };
        // Data of another length is not read, because it may be far larger than the batch.
        let has_data = wanted.data != Data::Omitted;
        let has_other_len =
            has_data && usize::try_from(stat.data_length) != Ok(wanted.bytes().len());
        if has_data && !has_other_len {
            let read = client.retry_idempotent(|| get_nullable_data(client, &path)).await;
            if is_denied(&read) {
                return Ok(State::Unreadable);
            }
            let Some((data, read_stat)) = if_exists(read)? else { return Ok(State::Missing) };
            found.data = data.into();
            stat = read_stat;
        }

        // Tools differ in whether they create a node with null or empty data. That is no conflict.
        let knows_null = self.job.overwrites && self.job.spool.contents.is_export && !is_container;
        if is_container {
            wanted.acl = wanted.acl.as_deref().map(marked_acl);
        }
        let mut changes = Changes::between(&found, wanted, knows_null);
        changes.data |= has_other_len;
        changes.acl |= wanted.acl.is_none() && access::is_marked(&acl);

        let is_marked = access::is_marked(&acl) && !access::is_marked(wanted.entries());
        // The server hides a part of this ACL, so the difference may not be real.
        if changes.acl && has_hidden_hash(&acl) {
            let what = match (is_marked, changes.data) {
                (true, _) => "belongs to an unfinished import; use its input and credentials",
                (false, true) => {
                    "has other data, and its ACL does not let you read that ACL \
                     completely; use other credentials (see `znode --help`)"
                }
                (false, false) => return Ok(State::Unreadable),
            };
            return Err(denied(&path, what));
        }

        Ok(State::Exists(Existing { changes, acl, stat, is_unfinished: false }))
    }
}

fn is_denied<T>(answer: &Result<T, Error>) -> bool {
    answer.as_ref().is_err_and(|error| error.kind() == ErrorKind::NoAuth)
}

pub(super) fn denied(path: &str, what: &str) -> Failure {
    Failure::new(exit_code::DENIED, format!("node {path:?} {what}"))
}
