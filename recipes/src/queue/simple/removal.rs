//! Removes an item of a simple queue, and creates it again if the caller never gets it.
//!
//! The item returns under its old name, and so to its old place.

use bytes::Bytes;
use tokio::sync::oneshot;
use znode::__private::ClientInternals;
use znode::{Client, CreateMode, Error, ErrorKind, Op, OpResult, Outcome, Reply, Version};

use crate::error::RecipeError;
use crate::node::witness::{OnFailedUndo, Read, Witnesses};
use crate::queue::format::paths::QueuePaths;
use crate::queue::take::pending_takes::Claiming;
use crate::queue::take::unreturned::UnreturnedItem;

/// How many versions an item goes through while it is put back again and again.
const VERSIONS: i32 = 16;

/// A removal without a witness. If it is dropped before its reply, a task puts the item back.
struct UnprovenRemoval<'a> {
    client: &'a Client,
    path: &'a str,
    data: &'a Bytes,
    version: Version,
    /// `None` once the reply has arrived.
    in_flight: Option<InFlight>,
}

struct InFlight {
    reply: Reply<Vec<OpResult>>,
    call: oneshot::Sender<UnreturnedItem<Vec<u8>>>,
}

/// Reports an item as possibly lost if the runtime ends before the task that puts it back.
struct ReportOnDrop {
    path: String,
    on_failure: Option<OnFailedUndo>,
}

/// Removes the item at `path`, which was read with this data and version. If a quota leaves no room
/// for a witness, removes the item without one, because nothing else can make room. A lost reply
/// then has an unknown outcome.
///
/// Returns the read that was sent with the removal, or `None` if the item has to be read again.
pub(super) async fn commit_removal(
    witnesses: &Witnesses,
    paths: &QueuePaths,
    claiming: &Claiming<Vec<u8>>,
    path: &str,
    data: &Bytes,
    version: Version,
) -> Result<Option<Read>, RecipeError> {
    let client = &paths.client;
    let removal = Op::delete(path, version);
    let call = claiming.unreturned_sender();
    let undo = |newer: Option<Bytes>| {
        let data = newer.unwrap_or_else(|| data.clone());
        (put_back_ops(path, &data, version), failure_report(client, call, path, data))
    };
    match witnesses.commit_after_read(path, vec![removal.clone()], undo).await {
        Err(error) if failed_with(&error, ErrorKind::QuotaExceeded, None) => {}
        committed => return committed,
    }

    // Both requests are queued at once, so the server executes the read directly before the
    // removal.
    let read = client.get_data(path);
    let in_flight = InFlight { reply: client.multi([removal]), call: claiming.unreturned_sender() };
    let mut removal = UnprovenRemoval { client, path, data, version, in_flight: Some(in_flight) };

    let read = read.await;
    let removed = (&mut removal.in_flight.as_mut().expect("it was set above").reply).await;
    removal.in_flight = None;
    match removed {
        Ok(_) => Ok(Some(read)),
        Err(error) if error.outcome() == Outcome::Unknown => Err(paths.failed(error).but_unknown()),
        Err(error) => Err(paths.failed(error)),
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
        let Some(InFlight { reply, call }) = self.in_flight.take() else { return };
        let client = self.client.for_background();
        let ops = put_back_ops(self.path, self.data, self.version);
        let on_failure = failure_report(&client, call, self.path, self.data.clone());
        let mut report = ReportOnDrop { path: self.path.to_owned(), on_failure: Some(on_failure) };
        let undoing = client.begin_undo();

        self.client.runtime().spawn(async move {
            let put_back = match reply.await {
                Ok(_) => client.multi(ops).await.map(drop),
                Err(error) if error.outcome() == Outcome::Unknown => Err(error),
                Err(_) => Ok(()),
            };
            report.finish(put_back);
            drop(undoing);
        });
    }
}

impl ReportOnDrop {
    /// Only the first call has an effect.
    fn finish(&mut self, put_back: Result<(), Error>) {
        if let Some(on_failure) = self.on_failure.take()
            && let Err(error) = put_back
        {
            on_failure(RecipeError::client(&self.path, error));
        }
    }
}

impl Drop for ReportOnDrop {
    fn drop(&mut self) {
        self.finish(Err(Error::new(ErrorKind::Closed, "multi", Outcome::Unknown)));
    }
}

/// Returns a function that passes an item that was not put back to the call, if that is still
/// running.
fn failure_report(
    client: &Client,
    call: oneshot::Sender<UnreturnedItem<Vec<u8>>>,
    path: &str,
    data: Bytes,
) -> OnFailedUndo {
    let session_id = client.session_id();
    let path = path.to_owned();
    Box::new(move |error| {
        let _ = call.send(UnreturnedItem::new(session_id, path, data.into(), error));
    })
}

/// Returns the operations that create a removed item again, with another version. With the same
/// one, a contender's removal could succeed although the read before it has found no item.
fn put_back_ops(path: &str, data: &[u8], removed: Version) -> Vec<Op> {
    let new_version = (removed.0.rem_euclid(VERSIONS) + 1) % VERSIONS;
    let write = |version| {
        // Only the last write needs the data.
        let data = if version == new_version { data } else { &[] };
        match version {
            0 => Op::create(path, data, CreateMode::Persistent),
            _ => Op::set_data(path, data, Version::ANY),
        }
    };
    (0..=new_version).map(write).collect()
}
