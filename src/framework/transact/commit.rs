//! Commits one attempt of a transaction, and finds out what a failure of the commit means.

use std::collections::BTreeSet;

use futures::future::{join_all, try_join_all};

use super::NAME;
use super::attempt::{Attempt, NodeState, Refusal};
use super::extension::{CommitError, Extension};
use crate::client::Client;
use crate::error::{Error, ErrorKind};
use crate::framework::after_sync::read_after_sync;
use crate::framework::anchors::{Denials, KeptBy, allow_checked};
use crate::framework::late::SendMark;
use crate::framework::resends::Resends;
use crate::proto::Zxid;
use crate::types::create_mode::CreateMode;
use crate::types::path;
use crate::types::path_limits::check_path_limits;

/// How the commit of an attempt has ended.
pub(super) enum Commit {
    Done,
    /// Another client has changed what the attempt had read.
    Conflict(Error),
    /// A server has denied a write that the next attempt may be allowed.
    Denied,
}

impl Client {
    /// Commits the writes of an attempt.
    pub(super) async fn commit(
        &self,
        attempt: &mut Attempt,
        mut extension: Option<&mut Box<dyn Extension>>,
        witnesses: Option<&str>,
        denials: &mut Denials,
    ) -> Result<Commit, Error> {
        if let Some(path) = attempt.deleted_without_witness() {
            let message = "a transaction that deletes a node which it has read needs a witness, \
                           or it could delete a newer node at that path; call `tx.witness(parent)` \
                           first, here and in all transactions that create or delete that node";
            return Err(Error::bad_arguments(NAME, path, message));
        }

        // `set` becomes a create or a write, depending on whether the node exists.
        let unread = attempt.unread();
        let lookups = unread.iter().map(|path| self.retry_idempotent(move || self.exists(path)));
        let stats = join_all(lookups).await;
        for (path, stat) in unread.iter().zip(stats) {
            let stat = stat?;
            if let Some(stat) = &stat {
                // `set` names no mode, so it may write this session's own ephemeral node.
                let checked = self.check_lifetime(path, stat, CreateMode::Ephemeral);
                checked.map_err(|error| error.within(NAME))?;
            }
            attempt.record_stat(path, stat.as_ref());
        }

        attempt.prepare_commit();
        let blank = attempt.blank_nodes_to_write();
        let unread = BTreeSet::from_iter(unread);
        let allowed = blank.iter().map(|(path, stat)| {
            allow_checked(self, path, stat, KeptBy::Anchor, unread.contains(path))
        });
        match try_join_all(allowed).await {
            Err(error) if error.kind() == ErrorKind::NoNode => {
                return Ok(Commit::Conflict(error.into_conflict(NAME)));
            }
            allowed => allowed.map_err(|error| error.within(NAME))?,
        };

        let is_read_only =
            attempt.is_read_only() && !extension.as_ref().is_some_and(|added| added.writes());
        // Unlike proofs, reads notify no watches and need no permission to write.
        if is_read_only && self.confirm_absent(attempt).await {
            attempt.omit_proofs();
        }

        let mut resends = Resends::new();
        // The error of a commit that may be executed late. A commit that succeeds makes the late
        // one fail, but a refusal proves nothing.
        let mut late_error = None;

        loop {
            let ops = attempt.ops(self.default_acl.or_open());
            let mark = SendMark::new(self);
            if ops.is_empty() && extension.is_none() {
                return Ok(Commit::Done);
            }

            let is_written = |path: &str| attempt.writes_to(path);
            let error = match (&mut extension, witnesses) {
                (Some(extension), _) => match extension.commit(ops, &is_written, witnesses).await {
                    Ok(()) => None,
                    Err(CommitError::OfMulti(error)) => Some(error),
                    Err(CommitError::Final(error)) => return Err(late_error.unwrap_or(error)),
                },
                (None, Some(witnesses)) => self.multi_proven(ops, witnesses).await.err(),
                (None, None) => self.multi(ops).await.err(),
            };
            let Some(error) = error else { return Ok(Commit::Done) };

            if Resends::needs_check(&error) {
                // With witnesses, `multi_proven` has made all attempts already.
                if witnesses.is_some() || !(is_read_only || self.is_unexecuted(attempt).await?) {
                    return Err(error.within(NAME));
                }
                if mark.may_be_late(self) && !is_read_only {
                    late_error = Some(error.clone().within(NAME));
                }
            }

            let Some((index, path)) = error.op_index().zip(error.path()) else {
                // The request has failed as a whole, and not because of one of its operations.
                if let Err(refusal) = resends.pause(self, error.within(NAME)).await {
                    return Err(late_error.unwrap_or(refusal));
                }
                continue;
            };

            // The late commit itself may have caused this refusal, so the outcome is unknown.
            if let Some(late_error) = late_error {
                return Err(late_error);
            }

            match attempt.handle_refusal(error.kind(), index, path) {
                Refusal::Conflict => return Ok(Commit::Conflict(error.into_conflict(NAME))),
                // Commit again, with a proof for the parent.
                Refusal::ParentMissing => {}
                Refusal::Invalid => {
                    if let Some(seen) = attempt.stat_of_written(path)
                        && denials.should_retry(self, path, seen, KeptBy::Anchor, &error).await?
                    {
                        return Ok(Commit::Denied);
                    }
                    let path = path.to_owned();
                    return Err(error.renamed(NAME, &path));
                }
            }
        }
    }

    /// Returns whether reads show that all absent nodes of an attempt are missing at one moment.
    /// That is so if the children of their nearest ancestors are unchanged between two passes. If a
    /// read fails, the result is `false`, and the commit decides.
    async fn confirm_absent(&self, attempt: &Attempt) -> bool {
        if attempt.absent().next().is_none() {
            return true;
        }
        if self.retry_idempotent(|| self.sync("/")).await.is_err() {
            return false;
        }

        let paths: Vec<&str> = attempt.absent().collect();
        let first_pass = join_all(paths.iter().map(|path| self.nearest_ancestor(path))).await;
        if first_pass.contains(&None) {
            return false;
        }

        let second_pass = join_all(paths.iter().map(|path| self.nearest_ancestor(path))).await;
        first_pass == second_pass
    }

    /// Returns the length of the path of a missing node's nearest ancestor, and the transaction
    /// that has last changed its children. Returns `None` if the node exists, if a read fails, or
    /// if its parent is missing and too deep for a search.
    async fn nearest_ancestor(&self, missing: &str) -> Option<(usize, Zxid)> {
        let mut path = missing;
        loop {
            match self.retry_idempotent(|| self.exists(path)).await.ok()? {
                Some(_) if path == missing => return None,
                Some(stat) => return Some((path.len(), stat.pzxid)),
                None if path != missing && check_path_limits(path).is_err() => return None,
                None => path = path::parent(path)?,
            }
        }
    }

    /// Returns whether a commit whose reply was lost was not executed so far.
    /// That is certain if, after a `sync`, a node that the commit changes is still as it was read.
    async fn is_unexecuted(&self, attempt: &Attempt) -> Result<bool, Error> {
        let Some((path, state_when_read)) = attempt.changed_node() else { return Ok(false) };

        let stat = read_after_sync(self, path, || self.exists(path)).await;
        let stat = stat.map_err(|error| error.unproven(NAME, path))?;
        Ok(stat.as_ref().map(NodeState::from) == Some(state_when_read))
    }
}
