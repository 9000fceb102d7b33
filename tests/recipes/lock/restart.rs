//! Holders with a session file: a killed process's successor gets its lock at once, and a living
//! process keeps it.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};
use znode::proto::OpCode;
use znode::{Client, ConnectOptions, ErrorKind, SessionId, SessionTicket, Supervisor, Zxid};
use znode_recipes::Mutex;
use znode_tests::support::{Capture, if_free};

use crate::fixture::{Fixture, LOCK, Wire, children_are, soon};

/// The session timeout of the holders. No test lasts that long.
const TIMEOUT: Duration = Duration::from_secs(60);

const UNUSED: &str = "continuing without the session file";

/// A server, and a directory for session files.
struct Setup {
    fixture: Fixture,
    directory: TempDir,
    file: PathBuf,
}

impl Setup {
    async fn start() -> Self {
        let directory = TempDir::new().unwrap();
        let file = directory.path().join("session");
        Self { fixture: Fixture::start().await, directory, file }
    }

    fn options(&self) -> ConnectOptions {
        ConnectOptions::new().session_file(&self.file)
    }

    /// Starts a process with the session file, and waits until it holds the lock. `mode` is `hold`
    /// for a client, or `supervise` for a supervisor.
    async fn holder(&self, mode: &str) -> Child {
        let mut child = Command::new(env!("CARGO_BIN_EXE_lock-holder-under-test"))
            .args([&self.fixture.connect_string(), &TIMEOUT.as_millis().to_string(), mode])
            .arg(&self.file)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .unwrap();

        let mut lines = BufReader::new(child.stdout.as_mut().unwrap()).lines();
        let line = soon(lines.next_line()).await.unwrap().unwrap();
        assert!(line.starts_with("held "), "{line}");
        child
    }

    /// Leaves the lock and the session file of a killed process.
    async fn crash(&self) {
        self.holder("hold").await.kill().await.unwrap();
    }

    /// Returns the session whose ticket is in the file.
    fn stored(&self) -> Option<SessionId> {
        let content = fs::read_to_string(&self.file).unwrap();
        let session_id = content.split(' ').nth(4)?;
        Some(SessionId(u64::from_str_radix(session_id, 16).unwrap().cast_signed()))
    }

    /// Connects with `file`, and asserts that the client has opened its session and resumed none.
    async fn connect_without_closing(&self, file: &Path) -> Client {
        let options = ConnectOptions::new().session_file(file);
        let (client, wire) = self.fixture.connect_wired_with(options).await;
        assert_eq!(resumed(&wire), []);
        client
    }
}

/// Returns the sessions that clients have resumed through `wire`.
fn resumed(wire: &Wire) -> Vec<SessionId> {
    let sessions = wire.handshakes().into_iter().map(|handshake| handshake.session);
    sessions.filter(|session| *session != SessionId::NONE).collect()
}

async fn is_free(client: &Client) -> bool {
    soon(if_free(Mutex::new(client, LOCK).try_lock())).await.unwrap().is_some()
}

#[tokio::test]
#[expect(clippy::disallowed_methods, reason = "other processes run in real time")]
async fn killed_and_restarted_holder_gets_its_lock_without_waiting_for_the_expiry() {
    let setup = Setup::start().await;
    let mut holder = setup.holder("hold").await;

    for mode in ["hold", "supervise", "supervise", "hold"] {
        let killed_at = std::time::Instant::now();
        holder.kill().await.unwrap();
        holder = setup.holder(mode).await;

        let elapsed = killed_at.elapsed();
        println!("{mode}: the lock is held again {elapsed:?} after the kill");
        assert!(elapsed < TIMEOUT / 2, "{mode}: {elapsed:?}");
    }
}

#[tokio::test]
async fn queued_requests_of_a_supervisor_do_not_see_the_dead_session() {
    let setup = Setup::start().await;
    setup.crash().await;

    let supervisor = Supervisor::start(setup.options(), &setup.fixture.connect_string()).unwrap();
    assert!(is_free(&supervisor.client()).await);
}

#[tokio::test]
async fn second_instance_leaves_the_session_and_the_file_to_the_first() {
    let setup = Setup::start().await;
    let _holder = setup.holder("hold").await;
    let stored = setup.stored();
    let (log, _guard) = Capture::start();

    let second = setup.connect_without_closing(&setup.file).await;
    assert!(!is_free(&second).await);
    soon(second.close()).await.unwrap();

    assert_eq!(setup.stored(), stored);
    assert!(log.text().contains(UNUSED) && log.text().contains("has locked it"), "{}", log.text());
    assert!(log.text().contains("wait for its exit"), "{}", log.text());
}

#[tokio::test]
async fn second_client_with_the_same_options_leaves_the_session_to_the_first() {
    let setup = Setup::start().await;
    let options = setup.options();
    let first = setup.fixture.connect_with(options.clone()).await;
    let _held = soon(Mutex::new(&first, LOCK).lock()).await.unwrap();
    let (log, _guard) = Capture::start();

    let second = setup.fixture.connect_with(options.clone()).await;
    let third = Supervisor::start(options, &setup.fixture.connect_string()).unwrap();
    assert!(!is_free(&second).await && !is_free(&third.client()).await);

    assert_eq!(setup.stored(), Some(first.session_id()));
    assert_eq!(log.text().matches(UNUSED).count(), 2, "{}", log.text());
}

/// Work on another thread may still rely on the deadline of a guard.
#[tokio::test]
async fn file_stays_locked_after_its_client_was_dropped() {
    let setup = Setup::start().await;
    let (first, wire) = setup.fixture.connect_wired_with(setup.options()).await;
    let session_id = first.session_id();
    wire.cut_before_arrival(OpCode::CloseSession);
    soon(first.close()).await.unwrap_err();
    drop(first);

    setup.connect_without_closing(&setup.file).await;
    assert_eq!(setup.stored(), Some(session_id));
}

#[tokio::test]
async fn copied_restored_deleted_or_damaged_file_does_not_end_a_living_session() {
    let setup = Setup::start().await;
    let _holder = setup.holder("hold").await;
    let content = fs::read(&setup.file).unwrap();
    let file = &setup.file;

    let copy = setup.directory.path().join("copy");
    fs::copy(file, &copy).unwrap();
    setup.connect_without_closing(&copy).await;

    // Damaged, and then restored into the same inode.
    for overwritten in [&content[..content.len() / 2], &content] {
        fs::write(file, overwritten).unwrap();
        setup.connect_without_closing(file).await;
    }

    // Restored as a new file.
    fs::remove_file(file).unwrap();
    fs::write(file, &content).unwrap();
    setup.connect_without_closing(file).await;

    fs::remove_file(file).unwrap();
    let client = setup.connect_without_closing(file).await;
    assert!(!is_free(&client).await);
}

#[tokio::test]
async fn damaged_file_of_a_dead_process_is_ignored_and_overwritten() {
    let setup = Setup::start().await;
    setup.crash().await;
    let mut content = fs::read(&setup.file).unwrap();
    content.resize(100_000, 0xff);
    fs::write(&setup.file, content).unwrap();

    let client = setup.connect_without_closing(&setup.file).await;
    assert_eq!(setup.stored(), Some(client.session_id()));
}

#[tokio::test]
async fn failed_connect_leaves_the_ticket_to_the_next_one() {
    let setup = Setup::start().await;
    setup.crash().await;

    let wire = Wire::tcp();
    wire.refuse();
    let failing = setup.options().connector(wire).connect_timeout(Duration::from_millis(10));
    soon(failing.connect(&setup.fixture.connect_string())).await.unwrap_err();

    let client = setup.fixture.connect_with(setup.options()).await;
    assert!(is_free(&client).await);
}

#[tokio::test]
async fn ticket_is_removed_before_it_is_used() {
    let setup = Setup::start().await;
    setup.crash().await;
    let dead = setup.stored().unwrap();

    // The process could crash again while it waits for the reply.
    let wire = Wire::tcp();
    let connect_string = setup.fixture.connect_string();
    tokio::select! {
        biased;
        () = wire.until_handshakes(2) => {}
        _ = setup.options().connector(wire.clone()).connect(&connect_string) => panic!("no close"),
    }

    assert_eq!(resumed(&wire), [dead]);
    assert_eq!(setup.stored(), None);
}

#[tokio::test]
async fn session_that_cannot_be_closed_expires_early() {
    let setup = Setup::start().await;
    setup.crash().await;

    let wire = Wire::tcp();
    wire.close_at(OpCode::CloseSession);
    let options = setup.options().session_timeout(TIMEOUT).connector(wire);
    let (log, _guard) = Capture::start();
    let client = setup.fixture.connect_with(options).await;
    assert!(log.text().contains("cannot confirm that this program's previous session is closed"));

    let waiting = tokio::time::timeout(TIMEOUT / 2, children_are(&client, 0));
    waiting.await.expect("the dead session has got a short timeout");
}

#[tokio::test]
async fn session_in_the_file_can_be_resumed() {
    let setup = Setup::start().await;
    setup.crash().await;
    let content = fs::read_to_string(&setup.file).unwrap();
    let hex = content.split(' ').nth(5).unwrap();
    let byte_at = |start| u8::from_str_radix(&hex[start..start + 2], 16).unwrap();
    let password: Vec<u8> = (0..hex.len()).step_by(2).map(byte_at).collect();
    let ticket = SessionTicket::from_parts(setup.stored().unwrap(), password, Zxid::ZERO);

    let options = setup.options().resume(ticket);
    let supervisor = Supervisor::start(options, &setup.fixture.connect_string()).unwrap();
    let contenders = soon(supervisor.client().get_children(LOCK)).await.unwrap();
    assert_eq!(contenders.len(), 1);
}

#[tokio::test]
async fn file_has_the_current_session_of_a_supervisor_until_it_is_closed() {
    let setup = Setup::start().await;
    let wire = Wire::tcp();
    let options = setup.options().connector(wire.clone());
    let connect_string = setup.fixture.connect_string();
    let supervisor = soon(Supervisor::connect(options, &connect_string)).await.unwrap();
    let first = supervisor.session();
    assert_eq!(setup.stored(), Some(first.client.session_id()));

    setup.fixture.end_session(&first.client, &wire).await;
    let second = soon(supervisor.next_session(first.generation)).await.unwrap();
    soon(first.client.detach()).await.unwrap_err();
    assert_eq!(setup.stored(), Some(second.client.session_id()));

    soon(supervisor.close()).await.unwrap();
    assert_eq!(setup.stored(), None);
}

#[tokio::test]
async fn detach_empties_the_file_before_it_hands_the_session_over() {
    let setup = Setup::start().await;
    let client = setup.fixture.connect_with(setup.options()).await;

    let detaching = client.detach();
    assert_eq!(setup.stored(), None);
    assert_eq!(soon(detaching).await.unwrap().session_id(), client.session_id());
}

#[tokio::test]
async fn only_the_owner_can_read_the_file() {
    let setup = Setup::start().await;
    let existing = setup.directory.path().join("existing");
    fs::write(&existing, "").unwrap();
    fs::set_permissions(&existing, Permissions::from_mode(0o666)).unwrap();

    for file in [&setup.file, &existing] {
        setup.connect_without_closing(file).await;
        assert_eq!(fs::metadata(file).unwrap().mode() & 0o777, 0o600);
    }
}

#[tokio::test]
async fn links_and_other_unfit_paths_are_refused() {
    let setup = Setup::start().await;
    let path = |name| setup.directory.path().join(name);
    fs::write(path("other"), "important").unwrap();
    symlink(path("other"), path("symbolic")).unwrap();
    fs::hard_link(path("other"), path("hard")).unwrap();
    fs::create_dir(path("directory")).unwrap();
    assert!(Command::new("mkfifo").arg(path("pipe")).status().await.unwrap().success());

    let connect_string = setup.fixture.connect_string();
    for (name, reason) in [
        ("symbolic", "it is a symbolic link"),
        ("hard", "it has several hard links"),
        ("pipe", "it is not a regular file"),
        ("directory", "Is a directory"),
        ("missing/session", "No such file or directory"),
    ] {
        let options = ConnectOptions::new().session_file(path(name));
        let of_supervisor = Supervisor::start(options.clone(), &connect_string).unwrap_err();
        let of_client = soon(options.connect(&connect_string)).await.unwrap_err();

        for error in [of_supervisor, of_client] {
            assert_eq!(error.kind(), ErrorKind::InvalidConfig);
            let expected = format!("{}: {reason}", path(name).display());
            assert!(error.to_string().contains(&expected), "{error}");
        }
    }
    assert_eq!(fs::read_to_string(path("other")).unwrap(), "important");
}
