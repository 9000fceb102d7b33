//! The command `snapshot` of the admin server. It copies the snapshot piece by piece, so that
//! clients are served in between.

use hyper::StatusCode;
use hyper::header::{HeaderName, HeaderValue};
use tokio::task::yield_now;

use super::super::engine::Shared;
use super::commands::json;
use super::{Answer, of_type};
use crate::core::admin::json::Map;
use crate::core::log::snapshot::Seal;
use crate::core::snapshots::{PIECE_LEN, SnapshotId};

const BINARY_TYPE: &str = "application/octet-stream";

/// A request for a snapshot, which the client is allowed to send.
#[derive(Debug)]
pub(super) struct SnapshotRequest {
    /// The name of the command.
    pub(super) name: &'static str,
    /// Whether the response contains the snapshot.
    pub(super) is_sent: bool,
}

/// A snapshot in progress. It ends when this value is dropped, which also happens if the client
/// disconnects.
struct InProgress<'a> {
    shared: &'a Shared,
    id: SnapshotId,
}

impl SnapshotRequest {
    /// Takes a snapshot of the current state, and returns the response. If the server has a disk, a
    /// snapshot is also written there.
    pub(super) async fn answer(&self, shared: &Shared) -> Answer {
        let snapshot = InProgress::begin(shared);
        let SnapshotId { zxid, digest, .. } = snapshot.id;

        let mut bytes = Vec::new();
        let mut piece = Vec::new();
        let mut len = 0;
        let mut seal = Seal::new();
        let mut has_more = true;
        while has_more {
            piece.clear();
            let Some(more) = snapshot.next(&mut piece) else {
                let why = "The server has loaded other data in the meantime; try again";
                return json(StatusCode::SERVICE_UNAVAILABLE, self.name, Map::new(), Some(why));
            };
            has_more = more;

            seal.note(&piece);
            if !has_more {
                piece.append(&mut seal.tail(digest, zxid));
            }
            len += piece.len();
            if self.is_sent {
                bytes.extend_from_slice(&piece);
            }

            // The server handles its clients between two pieces.
            yield_now().await;
        }

        let mut answer = match self.is_sent {
            true => of_type(BINARY_TYPE, bytes),
            false => json(StatusCode::OK, self.name, Map::new(), None),
        };
        let headers =
            [("last_zxid", format!("0x{:x}", zxid.0)), ("snapshot_size", len.to_string())];
        for (name, value) in headers {
            if let Ok(value) = HeaderValue::try_from(value) {
                answer.headers_mut().insert(HeaderName::from_static(name), value);
            }
        }
        answer
    }
}

impl<'a> InProgress<'a> {
    fn begin(shared: &'a Shared) -> Self {
        let mut engine = shared.lock();
        let id = engine.core.replica.begin_snapshot();
        engine.keep_snapshot();
        Self { shared, id }
    }

    /// Appends the next piece of the snapshot. Returns whether there are more, or `None` if the
    /// server has loaded other data, for example from a new leader.
    fn next(&self, piece: &mut Vec<u8>) -> Option<bool> {
        self.shared.lock().core.replica.snapshot_piece(self.id, PIECE_LEN, piece)
    }
}

impl Drop for InProgress<'_> {
    fn drop(&mut self) {
        self.shared.lock().core.replica.end_snapshot(self.id);
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::FutureExt as _;
    use http_body_util::BodyExt as _;

    use super::*;
    use crate::core::log::snapshot::Snapshot;
    use crate::core::settings::Settings;

    static REQUEST: SnapshotRequest = SnapshotRequest { name: "snapshot", is_sent: true };

    #[tokio::test]
    async fn nodes_can_be_created_while_a_snapshot_is_taken() {
        let shared = Shared::new(Settings::fixed());
        shared.lock().create_long_nodes(["/a", "/b"]);
        let mut answer = pin!(REQUEST.answer(&shared));
        assert!(answer.as_mut().now_or_never().is_none(), "the snapshot has only one piece");
        shared.lock().create_long_nodes(["/later"]);
        let body = answer.await.into_body().collect().await.unwrap().to_bytes();
        let snapshot = Snapshot::read(&body).unwrap();
        let has = |path: &[u8]| snapshot.nodes.iter().any(|(found, _)| *found == path);
        assert!(has(b"/a") && has(b"/b") && !has(b"/later"));
    }

    #[tokio::test]
    async fn snapshot_ends_when_its_client_disconnects() {
        let shared = Shared::new(Settings::fixed());
        shared.lock().create_long_nodes(["/a", "/b"]);
        assert!(REQUEST.answer(&shared).now_or_never().is_none());
        assert!(shared.lock().core.replica.tree.has_no_freeze());
    }
}
