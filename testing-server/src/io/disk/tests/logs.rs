//! Tests of transaction logs that are truncated, damaged, missing or empty.

use super::*;
use crate::ensemble::zab::history::{History, SyncPlan};

/// The log is truncated at every position in its last two records.
#[tokio::test]
async fn log_with_a_truncated_end_is_accepted() {
    let dir = written(6).await;
    let log = dir.files(Kind::Log).pop().unwrap().1;
    let (bytes, starts) = (fs::read(&log).unwrap(), starts(&log));
    let records = starts.len() - 1;
    for cut in starts[records - 2]..=starts[records] {
        for padding in [0, 8192] {
            let mut torn = bytes[..cut].to_vec();
            torn.resize(cut + padding, 0);
            fs::write(&log, torn).unwrap();
            let loaded = dir.load().unwrap();
            let whole = starts.iter().filter(|start| **start <= cut).count() - 1;
            assert_eq!(loaded.replayed, whole as u64, "cut at {cut}");
            // The first start has removed the incomplete record, so that the next one finds a valid
            // log.
            let second = dir.load().unwrap();
            assert_eq!(second.replica.last_processed, loaded.replica.last_processed);
        }
    }
}

#[tokio::test]
async fn error_names_the_damaged_log_and_the_position() {
    let dir = written(6).await;
    let log = dir.files(Kind::Log).pop().unwrap().1;
    let (bytes, starts) = (fs::read(&log).unwrap(), starts(&log));
    for record in 0..starts.len() - 1 {
        let mut damaged = bytes.clone();
        damaged[starts[record] + 40] ^= 4;
        fs::write(&log, damaged).unwrap();
        let refusal = dir.refusal();
        assert!(refusal.contains("log.1"), "{refusal}");
        assert!(refusal.contains(&format!("at offset {}", starts[record])), "{refusal}");
    }
}

#[tokio::test]
async fn new_log_starts_when_the_current_log_is_long_enough() {
    let dir = Dir::new();
    let mut spec = dir.spec();
    spec.disk_options().log_size_max = Some(4000);
    let server = TestingServer::start_with(spec).await.unwrap();
    let client = server.connect().await.unwrap();
    for i in 0..100 {
        create(&client, &format!("/n{i}")).await;
    }
    server.stop().await;
    let logs = dir.files(Kind::Log);
    assert!(logs.len() > 2, "{logs:?}");
    for (_, log) in &logs {
        assert!(*starts(log).last().unwrap() < 4400);
    }
    assert_eq!(dir.load().unwrap().replayed, 101);
}

/// A power failure has damaged the first of two records in one write, and kept the second.
#[tokio::test]
async fn incomplete_write_is_removed_from_the_log() {
    let dir = written(6).await;
    let log = dir.files(Kind::Log).pop().unwrap().1;
    let (mut bytes, starts) = (fs::read(&log).unwrap(), starts(&log));
    let (at, end) = (starts[4], *starts.last().unwrap());
    bytes.truncate(end);
    put_mark(at as u64, &mut bytes);
    bytes[at + 20..at + 30].fill(0);
    fs::write(&log, &bytes).unwrap();
    assert_eq!(dir.load().unwrap().replayed, 4);
    let cut = fs::read(&log).unwrap();
    assert_eq!(cut[..at], bytes[..at]);
    // The remaining records are marked as synced, so damage to them is an error.
    let mut damaged = cut;
    damaged[starts[3] + 20] ^= 1;
    fs::write(&log, damaged).unwrap();
    assert!(dir.refusal().contains("although the log was synced"), "{}", dir.refusal());
}

/// ZOOKEEPER-3701: the server continued although it could not remove an incomplete record.
#[tokio::test]
async fn server_does_not_start_if_it_cannot_remove_an_incomplete_record() {
    let dir = written(6).await;
    let server = TestingServer::start_with(dir.spec()).await.unwrap();
    server.stop().await;
    let log = server.files().unwrap().logs().unwrap().pop().unwrap();
    log.truncate(log.used_len().unwrap() - 40).unwrap();
    let torn = fs::read(log.path()).unwrap();
    server.fill_disk();
    let refused = server.restart().await.unwrap_err();
    assert_eq!(refused.kind(), std::io::ErrorKind::StorageFull);
    assert!(refused.to_string().contains("log.1"), "{refused}");
    server.free_disk();
    server.break_disk();
    assert!(server.restart().await.unwrap_err().to_string().contains("does not answer"));
    server.mend_disk();
    assert_eq!(fs::read(log.path()).unwrap(), torn, "the failed start must not change the log");
    server.restart().await.unwrap();
    assert_eq!(server.znode_count().await, 4 + 5);
}

/// ZOOKEEPER-1489, 1154, 1156: after a truncation, records were written at the wrong position.
#[tokio::test]
async fn new_log_starts_after_a_truncated_log() {
    let dir = written(6).await;
    let server = TestingServer::start_with(dir.spec()).await.unwrap();
    server.stop().await;
    for round in 0..4 {
        let log = server.files().unwrap().logs().unwrap().pop().unwrap();
        log.truncate(log.used_len().unwrap() - 33).unwrap();
        server.restart().await.unwrap();
        let zxid = server.zxid().await;
        let client = server.connect().await.unwrap();
        for i in 0..3 {
            create(&client, &format!("/r{round}-{i}")).await;
        }
        server.stop().await;
        let newest = server.files().unwrap().logs().unwrap().pop().unwrap();
        assert_eq!(newest.zxid(), Zxid(zxid.0 + 1));
        assert_ne!(newest, log);
        let count = server.znode_count().await;
        assert_eq!(dir.load().unwrap().replica.tree.len(), count);
    }
}

/// ZOOKEEPER-2325 and 3056: without any snapshot, the server started without data. The option
/// `trust_empty` allows logs without a snapshot.
#[tokio::test]
async fn logs_without_a_snapshot_are_refused_by_default() {
    let dir = written(3).await;
    for snapshot in DataFiles::in_dir(&dir.path).snapshots().unwrap() {
        snapshot.remove().unwrap();
    }
    assert!(dir.refusal().contains("log.1: the log contains transactions, but there is no"));
    assert!(
        DataFiles::in_dir(&dir.path).snapshots().unwrap().is_empty(),
        "unexpected new snapshot"
    );
    let mut options = DiskOptions::new(dir.path.clone());
    options.trust_empty = true;
    let loaded = load(&Files::default(), &options, &Settings::fixed()).unwrap();
    assert_eq!(loaded.replica.tree.len(), 7);
}

/// ZOOKEEPER-2249 and 2332: padding that is shorter than a record, and a last log that is empty.
#[tokio::test]
async fn record_can_be_longer_than_the_padding() {
    for preallocate in [0, 1, 64, 5000] {
        let dir = Dir::new();
        let mut spec = dir.spec();
        spec.disk_options().preallocate = preallocate;
        let server = TestingServer::start_with(spec).await.unwrap();
        let client = server.connect().await.unwrap();
        for i in 0..5 {
            let data = vec![7; 9000 * i];
            client.create(&format!("/n{i}"), data, CreateMode::Persistent).await.unwrap();
        }
        server.stop().await;
        let empty = file(&dir.path, Kind::Log, Zxid(7));
        for len in [0, 10, 16, 48] {
            let log = fs::read(file(&dir.path, Kind::Log, Zxid(1))).unwrap();
            fs::write(&empty, &log[..len]).unwrap();
            let loaded = dir.load().unwrap();
            assert_eq!((loaded.replayed, loaded.replica.tree.len()), (6, 9), "{preallocate}");
            assert!(!empty.exists());
        }
    }
}

/// Apache's server skips the rest of an incomplete log and continues with the next one, which loses
/// the transactions in between.
#[tokio::test]
async fn gap_between_two_logs_is_refused() {
    let dir = Dir::new();
    let server = dir.start().await;
    for round in 0..3 {
        let client = server.connect().await.unwrap();
        for i in 0..4 {
            create(&client, &format!("/r{round}-{i}")).await;
        }
        server.restart().await.unwrap();
    }
    server.stop().await;
    let files = DataFiles::in_dir(&dir.path);
    let middle = &files.logs().unwrap()[1];
    let whole = fs::read(middle.path()).unwrap();
    middle.truncate(starts(middle.path())[3] as u64 + 20).unwrap();
    let refusal = dir.refusal();
    assert!(refusal.contains("are missing"), "{refusal}");
    // The same applies to a log that ends between two records, and to a missing log.
    middle.truncate(starts(middle.path())[2] as u64).unwrap();
    assert!(dir.refusal().contains("are missing"));
    middle.clone().remove().unwrap();
    assert!(dir.refusal().contains("are missing"));
    fs::write(middle.path(), whole).unwrap();
    assert_eq!(dir.load().unwrap().replica.tree.len(), 4 + 12);
}

/// A leader with Apache ZooKeeper 3.9.3 could omit the first transactions of an epoch
/// (ZOOKEEPER-4925).
#[tokio::test]
async fn gap_at_the_start_of_an_epoch_is_reported_and_not_passed_on() {
    let dir = written(3).await;
    let before = dir.load().unwrap().replica.last_processed;
    let log = dir.files(Kind::Log).pop().unwrap().1;
    let (bytes, starts) = (fs::read(&log).unwrap(), starts(&log));
    let mut reader = LogReader::new(&bytes).unwrap();
    let Next::Entry(first) = reader.next().unwrap() else { panic!("the log has no records") };
    for (counter, is_complete) in [(0, true), (1, true), (2, false)] {
        let zxid = Zxid(1 << 32 | counter);
        let mut entry = first.to_vec();
        entry[12..20].copy_from_slice(&zxid.0.to_be_bytes());
        let mut log = bytes[..starts[0]].to_vec();
        put_entry(&entry, &mut log);
        let next = file(&dir.path, Kind::Log, zxid);
        fs::write(&next, log).unwrap();
        let loaded = dir.load().unwrap();
        assert_eq!(loaded.after_gap, (!is_complete).then_some(zxid));
        let mut history = History::new(zxid, 500);
        history.set_committed_log(loaded.committed_log);
        let plan = if is_complete { SyncPlan::Diff(before) } else { SyncPlan::Snap };
        assert_eq!(history.plan(before, zxid), plan, "{zxid}");
        fs::remove_file(next).unwrap();
    }
}

/// Apache's server logs a request that it cannot decode as an error with the zxid of the last
/// transaction.
#[tokio::test]
async fn record_of_a_failed_request_is_skipped() {
    let dir = written(3).await;
    let path = dir.files(Kind::Log).pop().unwrap().1;
    let bytes = fs::read(&path).unwrap();
    let mut reader = LogReader::new(&bytes).unwrap();
    let mut last = Vec::new();
    while let Next::Entry(entry) = reader.next().unwrap() {
        last = entry.to_vec();
    }
    // The session, cxid, zxid and time are those of the last transaction. Only the type differs.
    let mut error = last[..28].to_vec();
    error.extend_from_slice(&(-1_i32).to_be_bytes());
    error.extend_from_slice(&(-5_i32).to_be_bytes());
    let mut log = bytes[..reader.offset()].to_vec();
    put_entry(&error, &mut log);
    fs::write(&path, &log).unwrap();
    assert_eq!(dir.load().unwrap().replica.tree.len(), 4 + 3);
}

#[tokio::test]
async fn idle_server_marks_its_log_as_synced() {
    let dir = Dir::new();
    let server = dir.start().await;
    let client = server.connect().await.unwrap();
    create(&client, "/a").await;
    let log = dir.files(Kind::Log).pop().unwrap().1;
    let is_marked = || {
        let bytes = fs::read(&log).unwrap();
        let mut reader = LogReader::new(&bytes).unwrap();
        let mut count = 0;
        while let Ok(Next::Entry(_)) = reader.next() {
            count += 1;
        }
        count == 2 && reader.is_synced()
    };
    until("the mark behind the last record", is_marked).await;
    drop(client);
}
