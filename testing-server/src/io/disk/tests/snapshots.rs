//! Tests of snapshots: when they are taken, which one is loaded, and when they are deleted.

use std::sync::Arc;

use super::super::history::{replace, truncate};
use super::*;

#[tokio::test]
async fn old_snapshots_and_logs_are_deleted() {
    let dir = Dir::new();
    let spec = dir.spec().snap_count(20).snapshots_kept(3);
    let server = TestingServer::start_with(spec).await.unwrap();
    let client = server.connect().await.unwrap();
    create_nodes(&server, &client, 0..400).await;
    server.stop().await;
    let snapshots = dir.files(Kind::Snapshot);
    assert_eq!(snapshots.len(), 3, "{snapshots:?}");
    assert!(dir.files(Kind::Log).len() <= 5, "{:?}", dir.files(Kind::Log));
    // The server can start from each of the remaining snapshots.
    for (_, newest) in snapshots.iter().rev() {
        let loaded = dir.load().unwrap();
        assert_eq!(loaded.replica.last_processed, Zxid(401));
        assert_eq!(loaded.replica.tree.len(), 404);
        fs::remove_file(newest).unwrap();
    }
    assert!(dir.refusal().contains("but there is no snapshot"));
}

#[tokio::test]
async fn previous_snapshot_is_used_if_the_newest_snapshot_is_damaged() {
    let dir = Dir::new();
    let spec = dir.spec().snap_count(10);
    let server = TestingServer::start_with(spec).await.unwrap();
    let client = server.connect().await.unwrap();
    create_nodes(&server, &client, 0..40).await;
    server.stop().await;
    let newest = dir.files(Kind::Snapshot).pop().unwrap().1;
    let mut bytes = fs::read(&newest).unwrap();
    bytes.truncate(bytes.len() / 2);
    fs::write(&newest, &bytes).unwrap();
    assert_eq!(dir.load().unwrap().replica.tree.len(), 44);
    // If a log between the snapshot and the newest log is missing, acknowledged writes are lost, so
    // the start is refused.
    let logs = dir.files(Kind::Log);
    let (zxid, missing) = &logs[logs.len() - 2];
    let later = dir.files(Kind::Snapshot).into_iter().filter(|(at, _)| at >= zxid);
    later.for_each(|(_, path)| fs::remove_file(path).unwrap());
    fs::remove_file(missing).unwrap();
    let refusal = dir.refusal();
    assert!(refusal.contains(&format!("between {:#x} and", zxid.0 - 1)), "{refusal}");
    fs::remove_file(dir.files(Kind::Snapshot).remove(0).1).unwrap();
}

/// A leader takes a snapshot at the start of its epoch, and then writes transactions that no other
/// server receives. Later it must truncate its log after the last transaction of the previous
/// epoch.
#[tokio::test]
async fn truncating_the_log_keeps_the_first_snapshot_of_the_epoch() {
    let dir = written(10).await;
    let mut replica = dir.load().unwrap().replica;
    let last = replica.last_processed;
    for kind in [Kind::Snapshot, Kind::Log] {
        dir.files(kind).into_iter().for_each(|(_, path)| fs::remove_file(path).unwrap());
    }
    let start = Zxid(2 << 32);
    for at in [start, Zxid(start.0 + 1)] {
        replica.last_processed = at;
        fs::write(file(&dir.path, Kind::Snapshot, at), replica.snapshot()).unwrap();
    }
    assert!(truncate(&Files::default(), &DiskOptions::new(dir.path.clone()), last).unwrap());
    assert_eq!(dir.files(Kind::Snapshot), [(start, file(&dir.path, Kind::Snapshot, start))]);
    assert!(dir.load().unwrap().replica.node_view("/n9").is_some());
}

/// A server got a snapshot from a leader that died before any other server had this data. It may
/// have to truncate its history to a point before its only snapshot. It must not restart without
/// data and trust that.
#[tokio::test]
async fn truncation_does_not_delete_the_only_snapshot() {
    let dir = written(10).await;
    let mut replica = dir.load().unwrap().replica;
    let last = replica.last_processed;
    let options = DiskOptions::new(dir.path.clone());
    replace(&Files::default(), &options, last, &replica.snapshot()).unwrap();
    let before = dir.files(Kind::Snapshot);
    assert!(!truncate(&Files::default(), &options, Zxid(last.0 - 1)).unwrap());
    assert_eq!(dir.files(Kind::Snapshot), before);
    assert_eq!(dir.load().unwrap().replica.last_processed, last);
}

#[tokio::test]
async fn snapshots_are_read_with_and_without_compression() {
    let dir = Dir::new();
    let spec = dir.spec().snap_count(20).compress_snapshots(true);
    let server = TestingServer::start_with(spec).await.unwrap();
    let client = server.connect().await.unwrap();
    create_nodes(&server, &client, 0..100).await;
    server.stop().await;
    let snapshots = dir.files(Kind::Snapshot);
    assert!(snapshots.len() > 3);
    assert!(snapshots.iter().all(|(_, path)| path.extension().is_some_and(|ext| ext == "gz")));
    let server = TestingServer::start_with(dir.spec().snap_count(20)).await.unwrap();
    assert_eq!(server.znode_count().await, 104);
    let client = server.connect().await.unwrap();
    create_nodes(&server, &client, 100..140).await;
    server.stop().await;
    // If a snapshot is damaged, the previous one is used, whether it is compressed or not.
    for (_, path) in dir.files(Kind::Snapshot).into_iter().skip(1).rev() {
        assert_eq!(dir.load().unwrap().replica.tree.len(), 144);
        let bytes = fs::read(&path).unwrap();
        fs::write(&path, &bytes[..bytes.len() - 3]).unwrap();
    }
    assert_eq!(dir.load().unwrap().replica.tree.len(), 144);
}

#[tokio::test]
async fn incomplete_snapshots_do_not_replace_complete_snapshots() {
    let dir = Dir::new();
    let spec = || dir.spec().snap_count(20).snapshots_kept(3).compress_snapshots(true);
    let server = TestingServer::start_with(spec()).await.unwrap();
    let client = server.connect().await.unwrap();
    create_nodes(&server, &client, 0..100).await;
    server.stop().await;
    let before = dir.files(Kind::Snapshot);
    for (_, path) in &before[1..] {
        let bytes = fs::read(path).unwrap();
        fs::write(path, &bytes[..bytes.len() / 2]).unwrap();
    }
    let server = TestingServer::start_with(spec()).await.unwrap();
    let client = server.connect().await.unwrap();
    create_nodes(&server, &client, 100..115).await;
    server.stop().await;
    // The only complete snapshot from before is still needed.
    let left = dir.files(Kind::Snapshot);
    assert!(left.contains(&before[0]), "{left:?}");
    assert!(left.len() > before.len(), "{left:?}");
}

/// The server has to decompress a whole snapshot to see whether it is complete.
#[cfg(unix)]
#[tokio::test]
async fn writes_continue_while_old_snapshots_are_checked() {
    let dir = written(2).await;
    let mut replica = dir.load().unwrap().replica;
    fs::write(file(&dir.path, Kind::Snapshot, Zxid(3)), replica.snapshot()).unwrap();
    // The server reads this snapshot until the other side of the pipe is closed.
    let pipe = folder(&dir.path).join("snapshot.1.gz");
    let made = std::process::Command::new("mkfifo").arg(&pipe).status().unwrap();
    assert!(made.success());
    let mut spec = dir.spec().snapshots_kept(3);
    spec.disk_options().purge_interval = Some(Duration::from_secs(3600));
    let server = TestingServer::start_with(spec).await.unwrap();
    let client = server.connect().await.unwrap();
    let written = timeout(Duration::from_secs(60), create(&client, "/meanwhile")).await;
    written.expect("the write waits for the snapshot");
    drop(fs::File::options().write(true).open(&pipe).unwrap());
    server.stop().await;
}

#[tokio::test]
async fn snapshot_with_unsupported_compression_is_refused() {
    let dir = written(2).await;
    let snapshot = dir.files(Kind::Snapshot).pop().unwrap().1;
    let snappy = snapshot.with_extension("0.snappy");
    fs::rename(&snapshot, &snappy).unwrap();
    let refusal = dir.refusal();
    assert!(
        refusal.contains("snapshot.0.snappy: snapshots compressed with snappy cannot"),
        "{refusal}"
    );
}

#[tokio::test]
async fn long_log_triggers_a_snapshot() {
    let dir = Dir::new();
    let mut spec = dir.spec();
    spec.disk_options().snap_size = Some(40_000);
    let server = TestingServer::start_with(spec).await.unwrap();
    let client = server.connect().await.unwrap();
    client.create("/a", b"", CreateMode::Persistent).await.unwrap();
    for _ in 0..40 {
        client.set_data("/a", [7; 4000], Version::ANY).await.unwrap();
        snapshot_ends(&server).await;
    }
    server.stop().await;
    let snapshots = dir.files(Kind::Snapshot);
    let [(Zxid::ZERO, _), (first, _), (second, _), ..] = snapshots[..] else {
        panic!("too few snapshots: {snapshots:?}");
    };
    assert!((4..16).contains(&first.0) && second.0 >= first.0 + 4, "{snapshots:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshots_under_load_are_consistent() {
    let dir = Dir::new();
    let server = Arc::new(TestingServer::start_with(dir.spec().snap_count(100)).await.unwrap());
    let first = server.connect().await.unwrap();
    create_nodes(&server, &first, 0..300).await;
    let mut writers = tokio::task::JoinSet::new();
    for writer in 0..4 {
        let client = server.connect().await.unwrap();
        let server = Arc::clone(&server);
        writers.spawn(async move {
            for i in 0..250 {
                if i % 60 == 0 {
                    snapshot_ends(&server).await;
                }
                let path = format!("/n{}", (i * 7 + writer * 13) % 300);
                client.set_data(&path, vec![7; i], Version::ANY).await.unwrap();
                let path = format!("/w{writer}-{}", i / 2);
                if i % 2 == 0 {
                    create(&client, &path).await;
                } else {
                    client.delete(&path, Version::ANY).await.unwrap();
                }
            }
        });
    }
    writers.join_all().await;
    let digest = server.digest().await;
    server.stop().await;
    let snapshots = dir.files(Kind::Snapshot);
    assert!(snapshots.len() > 5, "{snapshots:?}");
    // Loads each snapshot with the logs after it, and checks every digest.
    for (_, path) in snapshots.into_iter().rev() {
        let mut loaded = dir.load().unwrap();
        assert_eq!(loaded.replica.stats.digest_mismatches, 0, "{}", path.display());
        assert_eq!(loaded.replica.tree.digest().cast_signed(), digest, "{}", path.display());
        fs::remove_file(path).unwrap();
    }
}
