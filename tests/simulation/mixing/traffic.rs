//! Checks how much a client sends while it makes no progress.
//!
//! Promise (progress): retries back off.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use znode::proto::{ErrorCode, OpCode};
use znode::{Direction, TappedFrame, TappedKind, WireTap};
use znode_testing::World;

use super::locked;

/// The maximum number of requests that a client sends within a second without progress. That
/// leaves room for new calls of the process. A loop without backoff sends hundreds.
const REQUESTS_MAX: usize = 35;
/// The maximum number of handshakes that a client sends in that time. It tries all servers in turn,
/// with exponential backoff between the rounds.
const HANDSHAKES_MAX: usize = 40;

/// Requests to this path do not count, because the test itself sends them.
pub(super) const BURST: &str = "/burst";

/// The requests of a client and their replies, for each second.
#[derive(Debug, Clone)]
pub(super) struct Traffic {
    world: World,
    log: Arc<Mutex<Log>>,
}

#[derive(Debug, Default)]
struct Log {
    /// Whether the current server refuses all writes.
    is_read_only: bool,
    /// The reads since the client most recently made progress.
    reads: BTreeSet<String>,
    seconds: BTreeMap<u64, Second>,
}

#[derive(Debug, Default)]
struct Second {
    handshakes: usize,
    /// The text of each request, without the first of several equal reads.
    requests: Vec<String>,
    /// Whether a server has accepted the client, or whether a server that accepts writes has
    /// accepted a request.
    has_progress: bool,
    /// Whether a server has refused a request.
    has_refusal: bool,
}

impl Traffic {
    pub(super) fn new(world: &World) -> Self {
        Self { world: world.clone(), log: Arc::default() }
    }

    /// Panics if the client has sent too much in a second without progress.
    ///
    /// Some seconds do not count. In the first of several seconds without progress, requests may be
    /// sent that had begun before, and each recipe may make one attempt. While the client is
    /// connected and gets no replies, it cannot know that its requests fail, and repeats none. The
    /// first read of a node does not count either: a read-only server replies to it, so caches and
    /// lists make progress there.
    pub(super) fn check(&self, number: usize) {
        let log = locked(&self.log);
        let is_stuck = |at: &u64| log.seconds.get(at).is_none_or(|second| !second.has_progress);
        for (at, Second { handshakes, requests, has_refusal, .. }) in &log.seconds {
            let is_known = *handshakes > 0 || *has_refusal;
            if *at == 0 || !is_known || !is_stuck(at) || !is_stuck(&(at - 1)) {
                continue;
            }
            let count = requests.len();
            assert!(
                count <= REQUESTS_MAX,
                "process {number}, second {at}: {count} requests without progress: {requests:#?}"
            );
            assert!(
                *handshakes <= HANDSHAKES_MAX,
                "process {number}, second {at}: {handshakes} handshakes"
            );
        }
    }
}

impl WireTap for Traffic {
    fn frame(&self, frame: &TappedFrame<'_>) {
        let mut log = locked(&self.log);
        let Log { is_read_only, reads, seconds } = &mut *log;
        let second = seconds.entry(self.world.elapsed().as_secs()).or_default();
        match (frame.direction, frame.kind) {
            (Direction::Sent, TappedKind::Handshake) => second.handshakes += 1,
            (Direction::Sent, TappedKind::Request { op: Some(op), .. })
                if op != OpCode::Ping && !frame.record.contains(BURST) =>
            {
                let record = frame.record.get(..100).unwrap_or(frame.record);
                let request = format!("{op:?} {record}");
                if !is_read(op) || !reads.insert(request.clone()) {
                    second.requests.push(request);
                }
            }
            (Direction::Received, TappedKind::Handshake) => {
                second.has_progress |= !frame.record.contains("timeout_ms: 0");
                *is_read_only = frame.record.contains("read_only: Some(true)");
            }
            (Direction::Received, TappedKind::Reply { error, op: Some(op), .. }) => {
                let is_refused = matches!(error, ErrorCode::ThrottledOp | ErrorCode::NotReadOnly);
                second.has_progress |= op != OpCode::Ping && !*is_read_only && !is_refused;
                second.has_refusal |= is_refused;
            }
            _ => {}
        }
        if second.has_progress {
            reads.clear();
        }
    }
}

/// Returns whether a read-only server executes this operation.
fn is_read(op: OpCode) -> bool {
    matches!(
        op,
        OpCode::Exists
            | OpCode::GetData
            | OpCode::GetChildren
            | OpCode::GetChildren2
            | OpCode::AddWatch
            | OpCode::RemoveWatches
    )
}
