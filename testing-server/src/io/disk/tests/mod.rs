//! Tests with real files: what a server writes, and how it handles changed files.

mod config_file;
mod disk_faults;
mod faulty_files;
mod logs;
mod snapshots;

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use znode::__private::proto::{Version, Zxid};
use znode::{Client, ConnectOptions, CreateMode};

use super::directory::{Kind, file, files, folder};
use super::history::epoch_of;
use super::load::{Loaded, load};
use super::lock::{DirectoryInUse, DirectoryLock};
use super::storage::Files;
use super::{Disk, DiskOptions};
use crate::core::log::txn_log::{LogReader, Next, put_entry, put_mark};
use crate::core::settings::Settings;
use crate::{DataFiles, InstanceSpec, TestingServer};

/// The data directory of a server, deleted at the end of the test.
struct Dir {
    /// Does not exist before the first start of a server.
    path: PathBuf,
    _parent: TempDir,
}

impl Dir {
    fn new() -> Self {
        let parent = tempfile::tempdir().unwrap();
        Self { path: parent.path().join("server"), _parent: parent }
    }

    fn spec(&self) -> InstanceSpec {
        let mut spec = InstanceSpec::new().data_dir(&self.path);
        spec.disk_options().preallocate = 16 * 1024;
        spec
    }

    async fn start(&self) -> TestingServer {
        TestingServer::start_with(self.spec()).await.unwrap()
    }

    fn files(&self, kind: Kind) -> Vec<(Zxid, PathBuf)> {
        let files = files(&Files::default(), &self.path, kind).unwrap();
        files.into_iter().map(|named| (named.zxid, named.path)).collect()
    }

    fn load(&self) -> std::io::Result<Loaded> {
        load(&Files::default(), &DiskOptions::new(self.path.clone()), &Settings::fixed())
    }

    /// Returns the error of a start with these files.
    fn refusal(&self) -> String {
        match self.load() {
            Ok(loaded) => panic!("it starts, with {} transactions", loaded.replayed),
            Err(error) => error.to_string(),
        }
    }
}

async fn create(client: &Client, path: &str) {
    client.create(path, b"data", CreateMode::Persistent).await.unwrap();
}

/// Creates `/n0` and so on, with as many snapshots on a busy machine as on an idle one.
async fn create_nodes(server: &TestingServer, client: &Client, numbers: Range<u32>) {
    for number in numbers {
        create(client, &format!("/n{number}")).await;
        snapshot_ends(server).await;
    }
}

/// Waits while a snapshot is being written. Until then, the server begins no other one.
async fn snapshot_ends(server: &TestingServer) {
    let is_saving = || server.shared().lock().disk.as_ref().is_some_and(Disk::is_saving);
    until("the end of the snapshot", || !is_saving()).await;
}

/// Waits until `is_done` returns `true`, and fails the test if that takes a minute.
async fn until(awaited: &str, is_done: impl Fn() -> bool) {
    let polling = async {
        while !is_done() {
            tokio::task::yield_now().await;
        }
    };
    let waited = timeout(Duration::from_secs(60), polling).await;
    waited.unwrap_or_else(|_| panic!("the test has waited for {awaited} in vain"));
}

/// Returns the directory of a server that has created some nodes and was stopped.
async fn written(nodes: u32) -> Dir {
    let dir = Dir::new();
    let server = dir.start().await;
    let client = server.connect().await.unwrap();
    create_nodes(&server, &client, 0..nodes).await;
    server.stop().await;
    dir
}

/// Returns the start of each record in a log, and the end of the last one.
fn starts(log: &Path) -> Vec<usize> {
    let bytes = fs::read(log).unwrap();
    let mut reader = LogReader::new(&bytes).unwrap();
    let mut starts = vec![reader.offset()];
    while let Ok(Next::Entry(_)) = reader.next() {
        starts.push(reader.offset());
    }
    starts
}

#[tokio::test]
async fn acknowledged_writes_exist_after_a_restart() {
    let dir = Dir::new();
    let server = dir.start().await;
    let client = server.connect().await.unwrap();
    create(&client, "/kept").await;
    client.create("/mine", b"", CreateMode::Ephemeral).await.unwrap();
    client.set_data("/kept", b"changed", Version::ANY).await.unwrap();
    let (zxid, session) = (server.zxid().await, client.session_id());
    server.restart().await.unwrap();
    assert_eq!(server.zxid().await, zxid);
    assert_eq!(server.node("/kept").await.unwrap().data.unwrap(), &b"changed"[..]);
    assert_eq!(server.ephemerals().await[&session], ["/mine"]);
    // The session continues.
    assert!(client.exists("/mine").await.unwrap().is_some());
    assert_eq!(client.session_id(), session);
    create(&client, "/more").await;
    server.stop().await;
    let loaded = dir.load().unwrap();
    assert!(loaded.replica.node_view("/more").is_some());
    let logs = dir.files(Kind::Log);
    assert_eq!(logs.iter().map(|(zxid, _)| *zxid).collect::<Vec<_>>(), [Zxid(1), Zxid(5)]);
}

/// The zxids of a higher epoch would be negative.
#[test]
fn epoch_file_with_too_high_a_number_is_refused() {
    assert_eq!(epoch_of(b"2147483647\n"), Ok(2_147_483_647));
    let error = epoch_of(b"2147483648").unwrap_err();
    assert!(error.contains("from 0 to 2147483647"), "{error}");
}

#[test]
fn file_with_a_negative_zxid_in_its_name_is_ignored() {
    let dir = Dir::new();
    let folder = folder(&dir.path);
    fs::create_dir_all(&folder).unwrap();
    for name in ["snapshot.-1", "snapshot.7"] {
        fs::write(folder.join(name), b"").unwrap();
    }
    assert_eq!(dir.files(Kind::Snapshot), [(Zxid(7), folder.join("snapshot.7"))]);
}

/// The files contain only existing sessions. If the id of an ended session were used again, its old
/// client could take over the new session.
#[tokio::test]
async fn session_ids_are_not_reused_after_a_restart() {
    let dir = Dir::new();
    let server = TestingServer::start_with(dir.spec().snap_count(5)).await.unwrap();
    let client = server.connect().await.unwrap();
    let closed = server.connect().await.unwrap();
    let number = closed.session_id();
    closed.close().await.unwrap();
    create_nodes(&server, &client, 0..30).await;
    server.restart().await.unwrap();
    assert_ne!(server.connect().await.unwrap().session_id(), number);
}

#[tokio::test]
async fn one_sync_covers_the_writes_of_many_clients() {
    let dir = Dir::new();
    let server = dir.start().await;
    let mut writers = tokio::task::JoinSet::new();
    for writer in 0..8 {
        let client = server.connect().await.unwrap();
        writers.spawn(async move {
            for i in 0..25 {
                create(&client, &format!("/w{writer}-{i}")).await;
            }
        });
    }
    writers.join_all().await;
    server.stop().await;
    assert_eq!(dir.load().unwrap().replica.tree.len(), 204);
}

#[tokio::test]
async fn old_files_are_deleted_at_the_purge_interval() {
    let dir = Dir::new();
    let server = TestingServer::start_with(dir.spec().snap_count(20)).await.unwrap();
    let client = server.connect().await.unwrap();
    create_nodes(&server, &client, 0..200).await;
    server.stop().await;
    assert!(dir.files(Kind::Snapshot).len() > 5);
    let spec = |interval| {
        let mut spec = dir.spec().snap_count(20).snapshots_kept(4);
        spec.disk_options().purge_interval = Some(Duration::from_millis(interval));
        spec
    };
    let settled = || until("the purge", || dir.files(Kind::Snapshot).len() == 4);
    // Old files are deleted at the start, and then not again during this test.
    let server = TestingServer::start_with(spec(3_600_000)).await.unwrap();
    settled().await;
    let client = server.connect().await.unwrap();
    create_nodes(&server, &client, 200..300).await;
    server.stop().await;
    assert!(dir.files(Kind::Snapshot).len() > 5);
    // Old files are deleted at the start, and every 10 ms after that.
    let server = TestingServer::start_with(spec(10)).await.unwrap();
    let client = server.connect().await.unwrap();
    create_nodes(&server, &client, 300..400).await;
    settled().await;
    server.stop().await;
    assert_eq!(dir.load().unwrap().replica.tree.len(), 404);
}

async fn word(server: &TestingServer, word: &str) -> String {
    let mut stream = TcpStream::connect(server.connect_string()).await.unwrap();
    stream.write_all(word.as_bytes()).await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    answer
}

/// The alert rules in Apache's monitoring guide need these metrics.
#[tokio::test]
async fn metrics_report_syncs_snapshots_and_open_files() {
    let dir = Dir::new();
    let server = TestingServer::start_with(dir.spec().snap_count(20)).await.unwrap();
    let client = server.connect().await.unwrap();
    create_nodes(&server, &client, 0..40).await;
    let metric = async |name: &str| -> i64 {
        let answer = word(&server, "mntr").await;
        let value = answer.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('\t'));
        value.unwrap().parse().unwrap()
    };
    assert!(metric("zk_cnt_fsynctime").await >= 40);
    // The snapshot is written by another thread.
    let written = async { while metric("zk_cnt_snapshottime").await == 0 {} };
    timeout(Duration::from_secs(60), written).await.expect("snapshots must be counted");
    if cfg!(target_os = "linux") {
        let open = metric("zk_open_file_descriptor_count").await;
        assert!(open > 0 && open <= metric("zk_max_file_descriptor_count").await);
    }
}

#[tokio::test]
async fn conf_and_dirs_commands_report_file_sizes() {
    let (dir, logs) = (written(3).await, Dir::new());
    fs::create_dir_all(&logs.path).unwrap();
    fs::rename(folder(&dir.path), logs.path.join("version-2")).unwrap();
    fs::create_dir_all(folder(&dir.path)).unwrap();
    let snapshot = file(&logs.path, Kind::Snapshot, Zxid::ZERO);
    fs::rename(&snapshot, file(&dir.path, Kind::Snapshot, Zxid::ZERO)).unwrap();
    let mut spec = dir.spec();
    spec.disk_options().log_dir.clone_from(&logs.path);
    let server = TestingServer::start_with(spec).await.unwrap();
    let size = |dir: &Path| {
        let sizes = fs::read_dir(folder(dir)).unwrap();
        sizes.map(|entry| entry.unwrap().metadata().unwrap().len()).sum::<u64>()
    };
    let (data_size, log_size) = (size(&dir.path), size(&logs.path));
    assert!(data_size > 100 && log_size > 16 * 1024);
    let answer = word(&server, "dirs").await;
    assert_eq!(answer, format!("datadir_size: {data_size}\nlogdir_size: {log_size}\n"));
    let answer = word(&server, "conf").await;
    let expected = format!(
        "dataDir={}\ndataDirSize={data_size}\ndataLogDir={}\ndataLogSize={log_size}\n",
        folder(&dir.path).display(),
        folder(&logs.path).display()
    );
    assert!(answer.contains(&expected), "{answer}");
}
