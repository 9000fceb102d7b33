//! Tests of snapshots that are taken in pieces while the server applies transactions.

use proptest::prelude::*;

use super::*;
use crate::core::log::snapshot::{Seal, Snapshot};
use crate::core::snapshots::SnapshotId;

/// A snapshot in progress, and its expected content.
struct SnapshotInProgress {
    id: SnapshotId,
    bytes: Vec<u8>,
    expected: String,
}

impl SnapshotInProgress {
    fn begin(world: &mut World) -> Self {
        let whole = world.core.replica.snapshot();
        let expected = seen(&whole);
        let id = world.core.replica.begin_snapshot();
        assert_eq!(id.zxid, world.core.replica.last_processed);
        Self { id, bytes: Vec::new(), expected }
    }

    /// Takes the next piece of the snapshot. Returns `false` if this was the last piece.
    fn take_piece(&mut self, world: &mut World, len: usize) -> bool {
        world.core.replica.snapshot_piece(self.id, len, &mut self.bytes).expect("it is in progress")
    }

    fn check(mut self) {
        let mut seal = Seal::new();
        seal.note(&self.bytes);
        self.bytes.append(&mut seal.tail(self.id.digest, self.id.zxid));
        assert_eq!(seen(&self.bytes), self.expected);
    }
}

/// Returns the content of a snapshot as text. The order of the text depends only on the content.
/// The function also checks the digest, and that parents come before their children.
fn seen(bytes: &[u8]) -> String {
    let snapshot = Snapshot::read(bytes).unwrap();
    let zxid = snapshot.last_processed.unwrap();
    let loaded = Replica::from_snapshot(Settings::fixed(), &snapshot, zxid).unwrap();
    assert_eq!(loaded.stats.digest_mismatches, 0);
    let list = |number: i64| match number {
        -1 => "open".to_owned(),
        number => format!("{:?}", snapshot.acls[&number]),
    };
    let mut nodes: Vec<String> = snapshot
        .nodes
        .iter()
        .map(|(path, node)| format!("{path:?} {:?} {:?} {}", node.data, node.stat, list(node.acl)))
        .collect();
    let count = nodes.len();
    nodes.sort_unstable();
    nodes.dedup();
    assert_eq!(nodes.len(), count, "a duplicate node");
    format!("{:?} {:?} {nodes:#?}", snapshot.sessions, snapshot.digest)
}

/// The next action in the test.
#[derive(Debug, Clone)]
enum Event {
    Write((u8, usize, u8)),
    Begin,
    /// Take the next piece of a snapshot in progress, with this number of bytes.
    Continue(usize, usize),
    Abandon(usize),
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        12 => (0_u8..10, 0_usize..8, any::<u8>()).prop_map(Event::Write),
        2 => Just(Event::Begin),
        6 => (0_usize..4, 0_usize..300).prop_map(|(which, len)| Event::Continue(which, len)),
        1 => (0_usize..4).prop_map(Event::Abandon),
    ]
}

proptest! {
    /// Any number of snapshots are started, taken and abandoned in any order, with any writes in
    /// between.
    #[test]
    fn snapshot_contains_no_writes_after_its_start(
        before in prop::collection::vec((0_u8..8, 0_usize..8, any::<u8>()), 0..30),
        events in prop::collection::vec(event(), 1..120),
    ) {
        let mut world = World::new();
        let mut c = world.connect();
        for write in before {
            random_write(&mut world, &mut c, write);
        }
        let mut in_progress: Vec<SnapshotInProgress> = Vec::new();
        for event in events {
            world.now += Duration::from_millis(1);
            match event {
                Event::Write(write) => random_write(&mut world, &mut c, write),
                Event::Begin => in_progress.push(SnapshotInProgress::begin(&mut world)),
                Event::Continue(which, len) if which < in_progress.len() => {
                    if !in_progress[which].take_piece(&mut world, len) {
                        in_progress.remove(which).check();
                    }
                }
                Event::Abandon(which) if which < in_progress.len() => {
                    world.core.replica.end_snapshot(in_progress.remove(which).id);
                }
                Event::Continue(..) | Event::Abandon(_) => {}
            }
        }
        for mut left in in_progress {
            while left.take_piece(&mut world, 50) {
                random_write(&mut world, &mut c, (2, 0, 9));
            }
            left.check();
        }
        prop_assert!(world.core.replica.tree.has_no_freeze());
        // Nodes refer to all stored access control lists.
        let whole = world.core.replica.snapshot();
        let snapshot = Snapshot::read(&whole).unwrap();
        for number in snapshot.acls.keys() {
            prop_assert!(snapshot.nodes.iter().any(|(_, node)| node.acl == *number), "{}", number);
        }
    }
}

#[test]
fn snapshot_is_returned_in_pieces_of_the_requested_length() {
    let mut world = World::new();
    let c = world.connect();
    world.create(c, "/a");
    for i in 0..3000 {
        world.create(c, &format!("/a/{i}"));
    }
    let mut taken = SnapshotInProgress::begin(&mut world);
    let (mut pieces, mut before) = (0, 0);
    while taken.take_piece(&mut world, 4096) {
        pieces += 1;
        assert!(taken.bytes.len() - before < 4096 + 200, "{}", taken.bytes.len() - before);
        before = taken.bytes.len();
        // The old state of nodes that were already taken is not kept when they change.
        world.set_data(c, "/a", b"changed");
        world.delete(c, &format!("/a/{pieces}"));
    }
    assert!(pieces > 50, "{pieces}");
    taken.check();
    assert!(world.core.replica.tree.has_no_freeze());
}

#[test]
fn reading_a_snapshot_that_does_not_exist_returns_nothing() {
    let mut world = World::new();
    let id = world.core.replica.begin_snapshot();
    world.core.replica.end_snapshot(id);
    assert_eq!(world.core.replica.snapshot_piece(id, 100, &mut Vec::new()), None);
    let mut other = World::new();
    assert_eq!(other.core.replica.snapshot_piece(id, 100, &mut Vec::new()), None);
}

/// This happens to a follower that reconnects and lacks too many transactions. It replaces its data
/// with the leader's, while its own snapshot is being written.
#[test]
fn unfinished_snapshot_is_abandoned_when_the_data_is_replaced() {
    let mut world = World::new();
    let c = world.connect();
    world.create(c, "/before");
    let old = world.core.replica.begin_snapshot();
    world.core.replica.snapshot_piece(old, 1, &mut Vec::new());
    let mut other = World::new();
    let d = other.connect();
    other.create(d, "/after");
    let whole = other.core.replica.snapshot();
    let snapshot = Snapshot::read(&whole).unwrap();
    let last = other.core.replica.last_processed;
    world.core.replica.adopt(Replica::from_snapshot(Settings::fixed(), &snapshot, last).unwrap());
    let taken = world.core.replica.snapshot();
    assert_eq!(seen(&taken), seen(&whole));
    assert_eq!(world.core.replica.snapshot_piece(old, 100, &mut Vec::new()), None);
}
