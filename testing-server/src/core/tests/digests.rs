//! Tests of the digest: its prediction for log records, its updates, and its comparison when a log
//! is read.

use proptest::prelude::*;

use super::*;
use crate::core::admin::Word;
use crate::core::input::FileSizes;
use crate::core::log::record::Logged;
use crate::core::log::snapshot::{Snapshot, StoredDigest};
use crate::core::tree::digest::DIGEST_VERSION;

fn replayed(snapshot: &[u8], log: &[Vec<u8>]) -> Replica {
    let snapshot = Snapshot::read(snapshot).unwrap();
    let mut replica = Replica::from_snapshot(Settings::fixed(), &snapshot, Zxid::ZERO).unwrap();
    log.iter().for_each(|entry| replica.replay(&Logged::read(entry).unwrap()));
    replica
}

proptest! {
    /// The prediction must be correct for any number of writes that wait for the disk.
    #[test]
    fn predicted_digest_matches_the_tree(
        writes in prop::collection::vec((0_u8..10, 0_usize..8, any::<u8>()), 1..80),
        every in 1_usize..20,
    ) {
        let mut world = World::new();
        let empty = world.core.replica.snapshot();
        let mut c = world.connect();
        world.slow_disk = true;
        for (i, write) in writes.into_iter().enumerate() {
            world.now += Duration::from_millis(3);
            random_write(&mut world, &mut c, write);
            if i % every == 0 {
                world.persist_all();
                let digest = world.core.replica.tree.digest();
                prop_assert_eq!(world.core.replica.outstanding.digest(), Some(digest));
            }
        }
        world.persist_all();
        prop_assert_eq!(world.core.replica.stats.digest_mismatches, 0);
        prop_assert_eq!(world.core.replica.outstanding.digest(), Some(world.core.replica.tree.digest()));
        let digest = world.core.replica.tree.digest();
        world.core.replica.tree.keep_digest();
        prop_assert_eq!(world.core.replica.tree.digest(), digest, "computed again");
        for entry in &world.log {
            let logged = Logged::read(entry).unwrap();
            // Refused writes have no digest, as in Apache's logs.
            prop_assert_eq!(logged.digest.is_none(), logged.header.kind == -1);
        }
        let mut replayed = replayed(&empty, &world.log);
        prop_assert_eq!(replayed.stats.digest_mismatches, 0);
        prop_assert_eq!(replayed.tree.digest(), world.core.replica.tree.digest());
    }
}

#[test]
fn digest_mismatch_in_a_log_is_counted_and_reported() {
    let mut world = World::new();
    let empty = world.core.replica.snapshot();
    let c = world.connect();
    for path in ["/a", "/b", "/c"] {
        world.create(c, path);
    }
    let last = world.log[2].len() - 1;
    world.log[2][last] ^= 1;
    let mut replica = replayed(&empty, &world.log);
    assert_eq!(replica.stats.digest_mismatches, 1);
    assert_eq!(replica.digests.take_mismatch(), Some(Zxid(3)));
    assert_eq!(replica.last_processed, Zxid(4));
    // A digest of another version is not compared.
    let version = world.log[2].len() - 9;
    world.log[2][version] = 3;
    assert_eq!(replayed(&empty, &world.log).stats.digest_mismatches, 0);
}

#[test]
fn digest_mismatch_in_a_snapshot_is_counted() {
    let mut world = World::new();
    let c = world.connect();
    world.create(c, "/a");
    let bytes = world.core.replica.snapshot();
    let mut snapshot = Snapshot::read(&bytes).unwrap();
    let zxid = world.core.replica.last_processed;
    let load = |snapshot: &Snapshot<'_>| {
        let replica = Replica::from_snapshot(Settings::fixed(), snapshot, zxid).unwrap();
        replica.stats.digest_mismatches
    };
    assert_eq!(load(&snapshot), 0);
    let digest = snapshot.digest.as_mut().unwrap();
    assert_eq!((digest.zxid, digest.version), (zxid, DIGEST_VERSION));
    digest.digest += 1;
    assert_eq!(load(&snapshot), 1);
    // The digest of an earlier transaction does not belong to this tree.
    snapshot.digest.as_mut().unwrap().zxid = Zxid(zxid.0 - 1);
    assert_eq!(load(&snapshot), 0);
}

/// ZooKeeper servers apply transactions while they write a snapshot. So the digest in the snapshot
/// belongs to a later transaction than the one in its name.
#[test]
fn fuzzy_snapshot_causes_no_digest_mismatch() {
    let mut world = World::new();
    let c = world.connect();
    world.create(c, "/a");
    let bytes = world.core.replica.snapshot();
    let from = world.log.len();
    for i in 0..4 {
        world.create(c, &format!("/b{i}"));
    }
    let mut snapshot = Snapshot::read(&bytes).unwrap();
    let reached = Zxid(world.core.replica.last_processed.0 - 1);
    let load = |digest: i64, snapshot: &mut Snapshot<'_>, log: &[Vec<u8>]| {
        snapshot.digest = Some(StoredDigest { zxid: reached, version: DIGEST_VERSION, digest });
        let mut replica = Replica::from_snapshot(Settings::fixed(), snapshot, Zxid(2)).unwrap();
        log.iter().for_each(|entry| replica.replay(&Logged::read(entry).unwrap()));
        (replica.stats.digest_mismatches, replica.digests.awaited(), replica.tree.digest())
    };
    // Digests in the log before that transaction are not compared.
    let mut log = world.log[from..].to_vec();
    let last = log[0].len() - 1;
    log[0][last] ^= 1;
    let digest = Logged::read(&log[2]).unwrap().digest.unwrap().digest;
    assert_eq!(load(digest, &mut snapshot, &log).0, 0);
    assert_eq!(load(digest + 1, &mut snapshot, &log).0, 1);
    let (mismatches, awaited, _) = load(digest, &mut snapshot, &log[..2]);
    assert_eq!((mismatches, awaited), (0, Some(reached)));
}

/// ZooKeeper's leaders send fuzzy snapshots without a digest. Their learners report digest
/// mismatches until they have applied all transactions that the leader applied in the meantime. A
/// learner of this project knows the last of these transactions: the leader commits them all before
/// it lets the learner serve clients.
#[test]
fn fuzzy_snapshot_from_a_leader_causes_no_digest_mismatch() {
    let mut world = World::new();
    let c = world.connect();
    world.create(c, "/a");
    let before = world.core.replica.last_processed;
    for i in 0..2 {
        world.create(c, &format!("/b{i}"));
    }
    let body = world.core.replica.snapshot_body();
    let end = world.core.replica.last_processed;
    world.create(c, "/c");
    let last = world.log.len() - 1;
    let digest = world.log[last].len() - 1;
    let mut wrong = world.log.clone();
    wrong[last][digest] ^= 1;
    let whole = world.core.replica.tree.digest();
    let learn = |log: &[Vec<u8>], serves: usize| {
        let snapshot = Snapshot::read_body(&body).unwrap();
        let mut replica = Replica::new(Settings::fixed());
        replica.adopt(Replica::from_snapshot(Settings::fixed(), &snapshot, before).unwrap());
        // A snapshot taken before that point has no digest either.
        let saved = replica.snapshot();
        assert_eq!(Snapshot::read(&saved).unwrap().digest.unwrap().zxid, Zxid::ZERO);
        let missing = log.iter().map(|entry| Logged::read(entry).unwrap());
        let missing = missing.filter(|logged| logged.header.zxid > before);
        for (i, logged) in missing.enumerate() {
            if i == serves {
                replica.end_fuzzy_range(end);
            }
            replica.replay(&logged);
        }
        assert_eq!(replica.tree.digest(), whole);
        replica.stats.digest_mismatches
    };
    for serves in 0..3 {
        assert_eq!(learn(&world.log, serves), 0);
        assert_eq!(learn(&wrong, serves), 1);
    }
    assert_eq!(learn(&wrong, 9), 0, "the end of the fuzzy range is not known");
}

/// The last bytes of such a record can be read as a list of paths, or as an empty list and a
/// digest.
#[test]
fn record_of_a_closed_session_is_valid_without_paths() {
    let entry = |digest: i64| {
        let mut entry = Vec::new();
        for long in [7, 0, 9, 10] {
            if long == 0 { 0_i32.encode(&mut entry) } else { i64::encode(&long, &mut entry) }
        }
        (-11_i32).encode(&mut entry);
        DIGEST_VERSION.encode(&mut entry);
        digest.encode(&mut entry);
        entry
    };
    for digest in [0, 1, 5, 1 << 32, -1, i64::MAX] {
        let entry = entry(digest);
        let logged = Logged::read(&entry).unwrap();
        assert_eq!(logged.body, crate::core::log::record::Body::CloseSession(Vec::new()));
        assert_eq!(logged.digest.unwrap().digest, digest);
    }
    // This server always writes the paths.
    let mut world = World::new();
    let c = world.connect();
    world.create_mode(c, "/e", 1).unwrap();
    world.frame(c, &request(Xid(1), OpCode::CloseSession.code(), &Empty));
    let closed = Logged::read(world.log.last().unwrap()).unwrap();
    assert_eq!(closed.body, crate::core::log::record::Body::CloseSession(vec![b"/e"]));
}

#[test]
fn disabled_digests_are_neither_written_nor_compared() {
    let mut settings = Settings::fixed();
    settings.rules.digest = false;
    let mut world = World::with(settings);
    let c = world.connect();
    world.create(c, "/a");
    assert_eq!(world.core.replica.tree.digest(), 0);
    assert!(world.log.iter().all(|entry| Logged::read(entry).unwrap().digest.is_none()));
    // The digest field must always be written, since a reader would otherwise interpret the next
    // field as the digest.
    let bytes = world.core.replica.snapshot();
    let snapshot = Snapshot::read(&bytes).unwrap();
    assert_eq!(snapshot.digest.unwrap().zxid, Zxid::ZERO);
    assert_eq!(snapshot.last_processed, Some(Zxid(2)));
}

/// The command reports the digest after every 128th transaction.
#[test]
fn hash_command_reports_digests_of_the_tree() {
    let mut world = World::new();
    let c = world.connect();
    world.create(c, "/a");
    let mut lines = Vec::new();
    while world.core.replica.last_processed < Zxid(300) {
        world.set_data(c, "/a", b"x");
        if world.core.replica.last_processed.0 % 128 == 0 {
            let zxid = world.core.replica.last_processed.0;
            lines.push(format!("{zxid:x}: {}\n", world.core.replica.tree.digest().cast_signed()));
        }
    }
    let other = world.accept();
    let word = Word::recognise(*b"hash").unwrap();
    world.step(Input::FourLetterWord { conn: other, word, sizes: FileSizes::default() });
    let answer = String::from_utf8(world.take_bytes(other)).unwrap();
    assert!(answer.starts_with("80: "), "{answer}");
    assert_eq!(answer, lines.concat());
}
