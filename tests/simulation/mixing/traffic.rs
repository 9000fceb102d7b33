//! Counts the attempts of a client that a read-only server or a missing one lets fail.
//!
//! Promise (progress): retries back off.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use znode::__private::proto::ErrorCode;
use znode::{Direction, TappedFrame, TappedKind, WireTap};
use znode_testing::World;

use super::locked;

/// The maximum number of refused requests in a second. That leaves room for new calls of the
/// process. A loop without backoff has hundreds.
const REFUSALS_MAX: usize = 50;
/// The maximum number of handshakes in a second. A client tries all servers in turn, with
/// exponential backoff between the rounds.
const HANDSHAKES_MAX: usize = 40;

/// The failed attempts of a client in each second.
#[derive(Debug, Clone)]
pub(super) struct Traffic {
    world: World,
    seconds: Arc<Mutex<BTreeMap<u64, Attempts>>>,
}

#[derive(Debug, Default)]
struct Attempts {
    handshakes: usize,
    refusals: usize,
}

impl Traffic {
    pub(super) fn new(world: &World) -> Self {
        Self { world: world.clone(), seconds: Arc::default() }
    }

    /// Panics if the client has made too many attempts in one second.
    pub(super) fn check(&self, process: usize) {
        for (second, attempts) in locked(&self.seconds).iter() {
            assert!(
                attempts.refusals <= REFUSALS_MAX && attempts.handshakes <= HANDSHAKES_MAX,
                "process {process} retries without backoff in second {second}: {attempts:?}"
            );
        }
    }
}

impl WireTap for Traffic {
    fn frame(&self, frame: &TappedFrame<'_>) {
        let mut seconds = locked(&self.seconds);
        let attempts = seconds.entry(self.world.elapsed().as_secs()).or_default();
        match (frame.direction, frame.kind) {
            (Direction::Sent, TappedKind::Handshake) => attempts.handshakes += 1,
            (_, TappedKind::Reply { error: ErrorCode::NotReadOnly, .. }) => attempts.refusals += 1,
            _ => {}
        }
    }
}
