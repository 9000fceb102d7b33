//! Removes an item of a simple queue, and creates it again if the caller never gets it.
//!
//! The item returns under its old name, and so to its old place.

use std::mem::DropGuard;
use std::sync::Arc;

use bytes::Bytes;
use znode::__private::ClientInternals;
use znode::{Acl, Client, CreateMode, Error, ErrorKind, Op, OpResult, Outcome, Reply, Version};

use super::unreturned::Unreturned;
use crate::error::RecipeError;
use crate::node::witness::{OnFailedUndo, Read, Witnesses};

/// How many versions an item goes through while it is put back again and again.
const VERSIONS: i32 = 16;

/// An item that was read, and is about to be removed.
pub(super) struct Removal<'a> {
    pub(super) client: &'a Client,
    /// Gets the item if it cannot be put back.
    pub(super) unreturned: &'a Arc<Unreturned>,
    pub(super) path: &'a str,
    pub(super) data: &'a Bytes,
    pub(super) version: Version,
    /// `None` if the client cannot read the whole ACL.
    pub(super) acl: Option<Vec<Acl>>,
}

/// A removal without a witness. If it is dropped before its reply, a task puts the item back.
struct UnprovenRemoval<'a> {
    removal: &'a Removal<'a>,
    /// `None` once the reply has arrived.
    reply: Option<Reply<Vec<OpResult>>>,
}

impl Removal<'_> {
    /// Removes the item. If a quota leaves no room for a witness, removes the item without one,
    /// because nothing else can make room. A lost reply then has an unknown outcome.
    ///
    /// Returns the read that was sent with the removal, or `None` if the item has to be read again.
    pub(super) async fn commit(&self, witnesses: &Witnesses) -> Result<Option<Read>, RecipeError> {
        let Self { client, path, .. } = *self;
        let deletion = Op::delete(path, self.version);
        let undo = |newer: Option<Bytes>| self.undo(newer.unwrap_or_else(|| self.data.clone()));
        match witnesses.commit_after_read(path, vec![deletion.clone()], undo).await {
            Err(error) if failed_with(&error, ErrorKind::QuotaExceeded, None) => {}
            committed => return committed,
        }

        // Both requests are queued at once, so the server executes the read directly before the
        // removal.
        let read = client.get_data(path);
        let mut unproven = UnprovenRemoval { removal: self, reply: Some(client.multi([deletion])) };

        let read = read.await;
        let removed = unproven.reply.as_mut().expect("it was set above").await;
        unproven.reply = None;
        removed.map(|_| Some(read)).map_err(|error| {
            let is_unknown = error.outcome() == Outcome::Unknown;
            RecipeError::client(path, error).unknown_if(is_unknown)
        })
    }

    /// Returns the operations that put the item back with this data, and what to do if they fail.
    fn undo(&self, data: Bytes) -> (Vec<Op>, OnFailedUndo) {
        let ops = match &self.acl {
            Some(acl) => put_back_ops(self.path, &data, self.version, acl),
            // Another ACL could expose the item. This check fails if the item was removed.
            None => vec![Op::check(self.path, Version::ANY)],
        };

        let client = self.client.for_background();
        let unreturned = Arc::clone(self.unreturned);
        let path = self.path.to_owned();
        let has_acl = self.acl.is_some();
        let keep = move |mut error: RecipeError| {
            if !has_acl && failed_with(&error, ErrorKind::NoNode, Some(0)) {
                let what =
                    "the client cannot read the item's whole ACL; give it the permission `a`";
                let is_unknown = error.outcome() == Outcome::Unknown;
                error = RecipeError::conflict(&path, what).unknown_if(is_unknown);
            }
            unreturned.push(&client, path, data.into(), error);
        };
        (ops, Box::new(keep))
    }
}

/// Returns whether a request failed with an error of this kind. If `index` is given, the error must
/// also belong to the operation with that index.
pub(super) fn failed_with(error: &RecipeError, kind: ErrorKind, index: Option<usize>) -> bool {
    error.client_error().is_some_and(|error| {
        error.kind() == kind && index.is_none_or(|index| error.op_index() == Some(index))
    })
}

impl Drop for UnprovenRemoval<'_> {
    fn drop(&mut self) {
        let Some(reply) = self.reply.take() else { return };
        let removal = self.removal;
        let client = removal.client.for_background();
        let (ops, on_failure) = removal.undo(removal.data.clone());
        let path = removal.path.to_owned();
        let report = move |put_back: Result<(), Error>| {
            if let Err(error) = put_back {
                on_failure(RecipeError::client(&path, error));
            }
        };
        // The item may be lost if the runtime ends before the task that puts it back.
        let report_on_drop = DropGuard::new(report, |report| {
            report(Err(Error::new(ErrorKind::Closed, "multi", Outcome::Unknown)));
        });
        let undoing = client.begin_undo();

        removal.client.runtime().spawn(async move {
            let put_back = match reply.await {
                Ok(_) => client.multi(ops).await.map(drop),
                Err(error) if error.outcome() == Outcome::Unknown => Err(error),
                Err(_) => Ok(()),
            };
            let report = DropGuard::dismiss(report_on_drop);
            report(put_back);
            drop(undoing);
        });
    }
}

/// Returns the operations that create a removed item again, with another version. With the same
/// one, a contender's removal could succeed although the read before it has found no item.
fn put_back_ops(path: &str, data: &[u8], removed: Version, acl: &[Acl]) -> Vec<Op> {
    let new_version = (removed.0.rem_euclid(VERSIONS) + 1) % VERSIONS;
    let write = |version| {
        // Only the last write needs the data.
        let data = if version == new_version { data } else { &[] };
        match version {
            0 => Op::create_with_acl(path, data, CreateMode::Persistent, acl),
            _ => Op::set_data(path, data, Version::ANY),
        }
    };
    (0..=new_version).map(write).collect()
}
