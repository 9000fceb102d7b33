//! Tests of disk faults, locked directories, and files that a crash leaves behind.

use std::io;

use super::faulty_files::{FaultyFiles, Operation};
use super::*;

#[tokio::test]
async fn incomplete_files_that_a_crash_has_left_are_ignored() {
    let dir = written(2).await;
    fs::write(folder(&dir.path).join("snapshot.7.tmp"), b"half").unwrap();
    fs::write(file(&dir.path, Kind::Log, Zxid(4)), b"").unwrap();
    assert_eq!(dir.load().unwrap().replica.last_processed, Zxid(3));
    assert_eq!(dir.files(Kind::Log).len(), 1);
    assert_eq!(fs::read_dir(folder(&dir.path)).unwrap().count(), 2);
}

/// The old files of a server may have filled its disk. Apache's server also deletes them before it
/// starts.
#[tokio::test]
async fn server_with_a_full_disk_deletes_old_files_and_starts() {
    let dir = written(5).await;
    let mut replica = dir.load().unwrap().replica;
    for zxid in 4..=6 {
        fs::write(file(&dir.path, Kind::Snapshot, Zxid(zxid)), replica.snapshot()).unwrap();
    }
    // The last write is incomplete, so the server has to write the log again.
    let log = dir.files(Kind::Log).remove(0).1;
    let end = starts(&log).pop().unwrap();
    fs::write(&log, &fs::read(&log).unwrap()[..end - 1]).unwrap();
    let files = FaultyFiles(|operation| {
        let Operation::Create(path) = operation else { return None };
        path.with_file_name("snapshot.0").exists().then_some(io::ErrorKind::StorageFull)
    });
    let mut options = DiskOptions::new(dir.path.clone());
    let refused = load(&files, &options, &Settings::fixed()).unwrap_err();
    assert_eq!(refused.kind(), io::ErrorKind::StorageFull, "no file may be deleted");
    options.snapshots_kept = Some(3);
    let loaded = load(&files, &options, &Settings::fixed()).unwrap();
    assert_eq!(loaded.replica.last_processed, Zxid(6));
    assert_eq!(dir.files(Kind::Snapshot).len(), 3);
}

/// On some machines, users may not read `/home`, which contains their own folders.
#[tokio::test]
async fn server_starts_below_a_folder_that_it_may_not_read() {
    let dir = written(1).await;
    let files = FaultyFiles(|operation| {
        let Operation::SyncFolder(path) = operation else { return None };
        // All data directories of these tests are below this folder.
        (path == std::env::temp_dir()).then_some(io::ErrorKind::PermissionDenied)
    });
    let loaded = load(&files, &DiskOptions::new(dir.path.clone()), &Settings::fixed()).unwrap();
    assert_eq!(loaded.replica.last_processed, Zxid(2));
}

#[tokio::test]
async fn server_stops_with_an_error_when_its_disk_fails() {
    let dir = written(1).await;
    let server = dir.start().await;
    fs::remove_dir_all(&dir.path).unwrap();
    let options = ConnectOptions::new()
        .connect_timeout(Duration::from_millis(300))
        .session_timeout(Duration::from_secs(1));
    let options = options.connector(server.connector());
    assert!(options.connect(&server.connect_string()).await.is_err());
    let error = server.failed().await.to_string();
    assert!(error.contains("log.3"), "{error}");
    assert_eq!(server.zxid().await, Zxid(2));
    server.stop().await;
    server.restart().await.unwrap();
    assert_eq!(server.zxid().await, Zxid(0));
    create(&server.connect().await.unwrap(), "/again").await;
}

fn in_use(error: &io::Error) -> &Path {
    let inner = error.get_ref().expect("the error has a source");
    inner.downcast_ref::<DirectoryInUse>().expect("the source is `DirectoryInUse`").directory()
}

/// Until a child process runs its own program, it has copies of all open files. The dropped lock is
/// free nevertheless.
#[test]
fn dropped_directory_lock_is_free() {
    let dir = Dir::new();
    let options = DiskOptions::new(dir.path.clone());
    let lock = DirectoryLock::take(&options).unwrap();
    let _inherited: Vec<_> = lock.files.iter().map(|file| file.try_clone().unwrap()).collect();
    assert_eq!(in_use(&DirectoryLock::take(&options).unwrap_err()), dir.path);
    drop(lock);
    DirectoryLock::take(&options).unwrap();
}

#[tokio::test]
async fn second_server_on_the_same_files_is_refused() {
    let (dir, logs) = (Dir::new(), Dir::new());
    let spec = || {
        let mut spec = dir.spec();
        spec.disk_options().log_dir.clone_from(&logs.path);
        spec
    };
    let first = TestingServer::start_with(spec()).await.unwrap();
    let refused = TestingServer::start_with(spec()).await.unwrap_err();
    assert_eq!(in_use(&refused), dir.path);
    assert!(refused.to_string().contains("another server uses this data directory"), "{refused}");
    // Sharing only the log directory is refused, too.
    let mut other = InstanceSpec::new().data_dir(dir.path.join("other"));
    other.disk_options().log_dir.clone_from(&logs.path);
    assert_eq!(in_use(&TestingServer::start_with(other).await.unwrap_err()), logs.path);
    create(&first.connect().await.unwrap(), "/unharmed").await;
    first.restart().await.unwrap();
    first.stop().await;
    let second = TestingServer::start_with(spec()).await.unwrap();
    assert!(second.node("/unharmed").await.is_some());
    assert_eq!(in_use(&first.restart().await.unwrap_err()), dir.path);
}

/// A container can mount one folder as `/data` and as `/datalog`. There is no other server then.
#[cfg(unix)]
#[test]
fn error_says_that_both_data_directories_are_the_same() {
    let (dir, link) = (Dir::new(), Dir::new());
    fs::create_dir_all(&dir.path).unwrap();
    std::os::unix::fs::symlink(&dir.path, &link.path).unwrap();
    let mut options = DiskOptions::new(dir.path.clone());
    options.log_dir.clone_from(&link.path);
    let refused = DirectoryLock::take(&options).unwrap_err().to_string();
    fs::remove_file(&link.path).unwrap();
    assert!(refused.contains("is the same directory; use another one"), "{refused}");
}

async fn writes_until_the_server_stops(server: &TestingServer, prefix: &str) -> usize {
    let options = ConnectOptions::new().session_timeout(Duration::from_secs(1));
    let options = options.connector(server.connector());
    let client = options.connect(&server.connect_string()).await.unwrap();
    let mut acknowledged = 0;
    let path = |number| format!("/{prefix}-{number}");
    while client.create(&path(acknowledged), [7; 700], CreateMode::Persistent).await.is_ok() {
        acknowledged += 1;
        assert!(acknowledged < 10_000, "the server has not stopped");
        if acknowledged == 20 {
            match prefix {
                "full" => server.fill_disk(),
                _ => server.break_disk(),
            }
        }
    }
    acknowledged
}

#[tokio::test]
async fn full_or_broken_disk_stops_the_server_without_data_loss() {
    let dir = Dir::new();
    let server = dir.start().await;
    for prefix in ["full", "broken"] {
        let acknowledged = writes_until_the_server_stops(&server, prefix).await;
        assert_eq!(acknowledged, 20);
        let error = server.failed().await.to_string();
        assert!(error.contains("log."), "{error}");
        server.stop().await;
        server.free_disk();
        server.mend_disk();
        server.restart().await.unwrap();
        for i in 0..acknowledged {
            assert!(server.node(&format!("/{prefix}-{i}")).await.is_some());
        }
    }
    // A server that keeps its data in memory has no disk.
    let server = TestingServer::start().await.unwrap();
    server.fill_disk();
    assert!(server.files().is_none());
    create(&server.connect().await.unwrap(), "/a").await;
}

#[tokio::test]
async fn tests_can_change_and_delete_the_data_files_of_a_server() {
    let dir = written(2).await;
    let files = DataFiles::in_dir(&dir.path);
    let log = files.logs().unwrap().remove(0);
    let before = fs::read(log.path()).unwrap();
    log.flip_bit(100, 5).unwrap();
    log.overwrite(7, &[9, 9]).unwrap();
    let mut expected = before.clone();
    expected[100] ^= 32;
    expected[7..9].fill(9);
    assert_eq!(fs::read(log.path()).unwrap(), expected);
    let outside = log.flip_bit(before.len() as u64, 0).unwrap_err();
    assert!(outside.to_string().contains("log.1"), "{outside}");
    assert_eq!(files.snapshots().unwrap().len(), 1);
    log.clone().remove().unwrap();
    assert!(files.logs().unwrap().is_empty() && log.truncate(3).is_err());
}

/// `db.autocreate=false` requires existing data or a file `initialize`.
#[test]
fn server_without_data_needs_an_initialize_file() {
    let (dir, logs) = (Dir::new(), Dir::new());
    let mut options = DiskOptions::new(dir.path.clone());
    options.log_dir.clone_from(&logs.path);
    options.trust_missing = false;
    let load = || load(&Files::default(), &options, &Settings::fixed()).unwrap();
    for _ in 0..2 {
        assert!(!load().is_trusted);
        assert!(dir.files(Kind::Snapshot).is_empty(), "the server must not create a snapshot");
    }
    // Apache's server looks for the file beside the logs, but its script creates it beside the
    // snapshots.
    for place in [&dir.path, &logs.path] {
        fs::write(place.join("initialize"), "").unwrap();
        assert!(load().is_trusted);
        assert!(!place.join("initialize").exists());
        assert!(load().is_trusted, "the server now has files");
        fs::remove_dir_all(folder(&dir.path)).unwrap();
        assert!(!load().is_trusted);
    }
}
