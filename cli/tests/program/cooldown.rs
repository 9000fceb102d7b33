//! `lock --cooldown`: the manual's cron line on several hosts, and the record of the last run.

use std::os::unix::fs::symlink;
use std::process::Stdio;
use std::time::Duration;
use std::{env, fs};

use futures::future::join_all;
use serde_json::Value;
use tempfile::{NamedTempFile, TempDir};
use tokio::io::{
    AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines, copy, copy_bidirectional, sink,
};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::Command;
use znode::proto::OpCode;
use znode::{Client, CreateMode, Version};
use znode_recipes::Mutex;
use znode_testing::{InstanceSpec, LostReply, ServerTls, TestingServer};
use znode_tests::support::pki::{Authority, Validity};

use crate::fixture::{Fixture, Ran, run, soon};

const MANUAL: &str = include_str!("../../../docs/command-line.md");
const CURATOR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/interop/curator.sh");

/// The lock, the record and the cooldown of the manual's cron line.
const LOCK: &str = "/locks/backup";
const RECORD: &str = "/locks/backup-cooldown";
const COOLDOWN_MS: i64 = 12 * 60 * 60 * 1000;

/// A backup that succeeds.
const BACKUP: &str = "echo ran";

/// Hosts that have the manual's line in their crontab.
struct Hosts {
    fixture: Fixture,
    client: Client,
    /// Contains `znode` and `backup.sh`. The latter is a shell, which reads a script from its input.
    directory: TempDir,
}

impl Hosts {
    async fn new() -> Self {
        Self::on(Fixture::start().await).await
    }

    async fn on(fixture: Fixture) -> Self {
        let directory = tempfile::tempdir().unwrap();
        symlink(env!("CARGO_BIN_EXE_znode"), directory.path().join("znode")).unwrap();
        symlink("/bin/sh", directory.path().join("backup.sh")).unwrap();
        Self { client: fixture.client().await, fixture, directory }
    }

    /// Runs the cron line on one host, with `script` as the backup.
    async fn run(&self, script: &str) -> Ran {
        let line = MANUAL.lines().find_map(|line| line.strip_prefix("0 3 * * * ")).unwrap();
        let path = format!("{}:{}", self.directory.path().display(), env::var("PATH").unwrap());
        // A shell cannot trap a signal that the tests were started to ignore, as by `nohup`.
        let mut cron = self.fixture.other("env", &["--default-signal", "sh", "-c", line]);
        cron.env("PATH", path).current_dir(&self.directory);
        run(cron, script.as_bytes()).await
    }

    /// Runs the cron line on `count` hosts. When all of them wait for the lock, calls `prepare` with
    /// the `ctime` of the first one's node, and lets them have the lock.
    async fn run_together(
        &self,
        count: usize,
        script: &str,
        prepare: impl AsyncFnOnce(i64),
    ) -> Vec<Ran> {
        let guard = soon(Mutex::new(&self.client, LOCK).lock()).await.unwrap();
        let release = async {
            let nodes = self.contenders(count + 1).await;
            let (_, stat) = self.client.get_data(&nodes[1]).await.unwrap();
            prepare(stat.ctime).await;
            guard.release().await.unwrap();
        };
        let hosts = join_all((0..count).map(|_| self.run(script)));
        tokio::join!(hosts, soon(release)).0
    }

    /// Waits until the lock has `count` contenders, and returns their nodes in order.
    async fn contenders(&self, count: usize) -> Vec<String> {
        soon(async {
            loop {
                let (names, _, changed) = self.client.get_children_watched(LOCK).await.unwrap();
                if names.len() == count {
                    return Mutex::new(&self.client, LOCK).participants().await.unwrap();
                }
                changed.await.unwrap();
            }
        })
        .await
    }

    async fn record(&self) -> String {
        let (data, _) = soon(self.client.get_data(RECORD)).await.unwrap();
        String::from_utf8(data.to_vec()).unwrap()
    }

    async fn set_record(&self, data: &str) {
        self.fixture.ok(&["set", "--create", RECORD, data]).await;
    }
}

/// Returns the stored form of a record. Released versions read these bytes.
fn record_of(requested_ms: i64) -> String {
    format!(r#"{{"format":"znode-cooldown","version":1,"requested_ms":{requested_ms}}}"#)
}

/// Returns the exit code and the output of each host, sorted. No host may print a message.
#[track_caller]
fn results(hosts: &[Ran]) -> Vec<(i32, &str)> {
    assert!(hosts.iter().all(|host| host.errors.is_empty()), "{hosts:?}");
    let mut results: Vec<_> =
        hosts.iter().map(|host| (host.code, str::from_utf8(&host.out).unwrap())).collect();
    results.sort_unstable();
    results
}

#[tokio::test]
async fn hosts_that_wait_for_each_other_run_the_command_once() {
    let hosts = Hosts::new().await;
    let ran = hosts.run_together(3, BACKUP, async |_| {}).await;
    assert_eq!(results(&ran), [(0, ""), (0, ""), (0, "ran\n")]);
}

#[tokio::test]
async fn hosts_that_start_after_the_run_skip_the_command() {
    let hosts = Hosts::new().await;
    assert_eq!(hosts.run(BACKUP).await.text(), "ran\n");
    let record = hosts.record().await;

    for _ in 0..2 {
        assert_eq!(hosts.run(BACKUP).await.text(), "");
    }
    assert_eq!(hosts.record().await, record, "a skip must not extend the cooldown");
}

#[tokio::test]
async fn another_host_runs_a_command_that_has_failed() {
    for (failure, code) in [("exit 3", 3), ("kill -KILL $$", 137)] {
        let hosts = Hosts::new().await;
        let script = format!("if mkdir tried 2>/dev/null; then {failure}; fi; {BACKUP}");
        let ran = hosts.run_together(3, &script, async |_| {}).await;
        assert_eq!(results(&ran), [(0, ""), (0, "ran\n"), (code, "")]);
    }
}

#[tokio::test]
async fn command_that_was_asked_to_stop_starts_no_cooldown() {
    for signal in ["TERM", "HUP"] {
        let hosts = Hosts::new().await;
        let script = format!(
            "trap 'exit 0' {signal}; kill -{signal} $ZNODE_LOCK_PID; \
             for _ in $(seq 300); do sleep 0.1; done; exit 1"
        );
        assert_eq!(hosts.run(&script).await.code, 0, "{signal}");

        assert_eq!(hosts.run(BACKUP).await.text(), "ran\n", "{signal}");
    }
}

#[tokio::test]
async fn waiting_host_queues_again_after_it_has_lost_its_session() {
    let hosts = Hosts::on(Fixture::with_own_server().await).await;
    let guard = soon(Mutex::new(&hosts.client, LOCK).lock()).await.unwrap();
    let expire_waiter = async {
        let nodes = hosts.contenders(2).await;
        let (_, stat) = hosts.client.get_data(&nodes[1]).await.unwrap();
        assert!(hosts.fixture.server().expire(stat.ephemeral_owner).await);
        guard.release().await.unwrap();
    };

    let (ran, ()) = tokio::join!(hosts.run(BACKUP), soon(expire_waiter));
    assert_eq!(ran.text(), "ran\n");
    assert_eq!(hosts.run(BACKUP).await.text(), "");
}

#[tokio::test]
async fn request_of_a_host_that_connects_again_keeps_the_time_of_its_first_attempt() {
    let hosts = Hosts::new().await;
    let before = hosts.client.set_data("/", "", Version::ANY).await.unwrap();
    let (server, chroot) = hosts.fixture.connect_string().split_once('/').unwrap();
    let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let serve_after_outage = async {
        // The first attempt gets no reply, and lasts for the whole connect timeout.
        let (mut unanswered, _) = proxy.accept().await.unwrap();
        let _ = copy(&mut unanswered, &mut sink()).await;
        loop {
            let (mut host, _) = proxy.accept().await.unwrap();
            let mut server = TcpStream::connect(server).await.unwrap();
            let _ = copy_bidirectional(&mut host, &mut server).await;
        }
    };

    let script = format!("\"$ZNODE\" stat --json {LOCK}/$(\"$ZNODE\" ls {LOCK})");
    let script = format!("ZNODE_CONNECT={}; {script}", hosts.fixture.connect_string());
    let line = r#""$ZNODE" lock --connect-timeout 1s --cooldown 1h --timeout 1h $0 -- sh -c "$1""#;
    let mut host = hosts.fixture.other("sh", &["-c", line, LOCK, &script]);
    host.env("ZNODE_CONNECT", format!("{}/{chroot}", proxy.local_addr().unwrap()));
    let ran = tokio::select! {
        ran = run(host, b"") => ran,
        () = serve_after_outage => unreachable!("the proxy serves until it is dropped"),
    };

    assert_eq!(ran.code, 0, "{ran:?}");
    let queued_ms = ran.json()[0]["ctime"].as_i64().unwrap();
    let record: Value = serde_json::from_str(&hosts.record().await).unwrap();
    let requested_ms = record["requested_ms"].as_i64().unwrap();
    assert!((before.mtime..=queued_ms - 1000).contains(&requested_ms), "{record}, {ran:?}");
}

#[tokio::test]
async fn host_without_a_session_at_its_timeout_fails() {
    let fixture = Fixture::with_own_server().await;
    fixture.server().stop().await;
    let line = ["lock", "--connect-timeout=100ms", "--cooldown=1h", "--timeout=2s", "-E0", LOCK];
    let ran = fixture.run(&[&line[..], &["--", "true"]].concat()).await;
    ran.failed(125, "127.0.0.1");
}

#[tokio::test]
async fn host_that_refuses_the_certificate_makes_one_handshake_per_retry() {
    let identity = Authority::new("unknown").issue("zk", &["localhost"], Validity::Now);
    let spec = InstanceSpec::new().tls(ServerTls::new(identity.pem, identity.key));
    let server = TestingServer::start_with(spec).await.unwrap();
    let roots = NamedTempFile::new().unwrap();
    fs::write(&roots, Authority::new("trusted").pem).unwrap();

    let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut handshakes = 0;
    let relay = async {
        // The first attempt gets no reply, so it makes no further connection.
        let _unanswered = proxy.accept().await.unwrap();
        loop {
            let (mut host, _) = proxy.accept().await.unwrap();
            handshakes += 1;
            let mut server = TcpStream::connect(server.secure_address().unwrap()).await.unwrap();
            let _ = copy_bidirectional(&mut host, &mut server).await;
        }
    };

    let fixture = Fixture::start().await;
    let line = ["lock", "--connect-timeout=1s", "--cooldown=1h", "--timeout=6s", LOCK];
    let mut host = fixture.program(&[&line[..], &["--", "true"]].concat());
    host.env("ZNODE_CONNECT", format!("tls://{}", proxy.local_addr().unwrap()));
    host.env("ZNODE_TLS_ROOTS", roots.path());
    let ran = tokio::select! {
        ran = run(host, b"") => ran,
        () = relay => unreachable!("the proxy serves until it is dropped"),
    };

    ran.failed(125, " attempts within 6s; the last one has failed: ");
    let attempts: u32 = ran.errors.split(' ').find_map(|word| word.parse().ok()).unwrap();
    assert!(handshakes < attempts, "{handshakes} handshakes: {ran:?}");
}

#[tokio::test]
async fn record_has_the_creation_time_of_the_lock_node() {
    let hosts = Hosts::new().await;
    // The manual's example, from long ago.
    let stored = r#"{"format":"znode-cooldown","version":1,"requested_ms":1767236400000}"#;
    assert!(MANUAL.contains(stored));
    assert_eq!(record_of(1_767_236_400_000), stored);
    hosts.set_record(stored).await;

    let mut created_ms = 0;
    let ran = hosts.run_together(1, BACKUP, async |ctime| created_ms = ctime).await;
    assert_eq!(results(&ran), [(0, "ran\n")]);
    assert_eq!(hosts.record().await, record_of(created_ms));
}

#[tokio::test]
async fn cooldown_extends_before_and_after_the_recorded_time() {
    let hosts = Hosts::new().await;
    for (offset_ms, output) in [
        (-COOLDOWN_MS, "ran\n"),
        (-COOLDOWN_MS + 1, ""),
        (COOLDOWN_MS - 1, ""),
        (COOLDOWN_MS, "ran\n"),
    ] {
        let prepare = async |ctime| hosts.set_record(&record_of(ctime + offset_ms)).await;
        let ran = hosts.run_together(1, BACKUP, prepare).await;
        assert_eq!(results(&ran), [(0, output)], "{offset_ms}");
    }

    // A later version may add fields.
    hosts.set_record(&record_of(i64::MIN).replace('}', r#","host":"a"}"#)).await;
    assert_eq!(hosts.run(BACKUP).await.text(), "ran\n");
}

#[tokio::test]
async fn operator_can_force_a_run() {
    let hosts = Hosts::new().await;
    for _ in 0..2 {
        let forced =
            hosts.fixture.ok(&["lock", "--cooldown", "0", LOCK, "--", "echo", "ran"]).await;
        assert_eq!(forced, "ran\n");
    }
    assert_eq!(hosts.run(BACKUP).await.text(), "");

    hosts.fixture.ok(&["rm", RECORD]).await;
    // The record is also created again if it is deleted during the run.
    assert_eq!(hosts.run(&format!("znode rm {RECORD}; {BACKUP}")).await.text(), "ran\n");
    assert_eq!(hosts.run(BACKUP).await.text(), "");
}

#[tokio::test]
async fn invalid_record_is_reported_and_not_overwritten() {
    let hosts = Hosts::new().await;
    for (data, remedy) in [
        ("\u{7f}garbage", "znode rm"),
        ("1767236400000", "znode rm"),
        (r#"{"format":"other","version":1,"requested_ms":1}"#, "znode rm"),
        (r#"{"format":"znode-cooldown","version":1,"requested_ms":"1"}"#, "znode rm"),
        (r#"{"format":"znode-cooldown","version":2,"requested_ms":1}"#, "upgrade znode"),
    ] {
        hosts.set_record(data).await;
        let ran = hosts.run(BACKUP).await;
        ran.failed(125, &format!("cannot read the cooldown record {RECORD:?}"));
        ran.failed(125, remedy);
        assert_eq!(ran.out, b"");
        assert_eq!(hosts.record().await, data);
    }
    // The next host does not have to wait for a session to expire.
    assert_eq!(hosts.fixture.ok(&["lock", "--no-wait", LOCK, "--", "true"]).await, "");
}

#[tokio::test]
async fn record_that_is_damaged_during_the_run_is_not_overwritten() {
    let hosts = Hosts::new().await;
    let ran = hosts.run(&format!("znode set {RECORD} garbage")).await;
    ran.failed(
        125,
        "the command has succeeded, but may run again: cannot read the cooldown record",
    );
    assert_eq!(hosts.record().await, "garbage");
}

#[tokio::test]
async fn node_with_another_use_is_not_taken_for_a_record() {
    let hosts = Hosts::new().await;
    let guard = soon(Mutex::new(&hosts.client, RECORD).lock()).await.unwrap();
    hosts.run(BACKUP).await.failed(125, "choose another path");
    assert_eq!(hosts.record().await, "");
    drop(guard);

    let hosts = Hosts::new().await;
    soon(hosts.client.create("/locks", "", CreateMode::Persistent)).await.unwrap();
    soon(hosts.client.create(RECORD, "", CreateMode::Ephemeral)).await.unwrap();
    hosts.run(BACKUP).await.failed(125, "choose another path");
    assert_eq!(hosts.record().await, "");
}

#[tokio::test]
async fn command_does_not_run_if_an_acl_forbids_its_record() {
    let hosts = Hosts::new().await;
    let expect_denied = async |action: &str| {
        let ran = hosts.run(BACKUP).await;
        ran.failed(125, &format!("cannot {action} the cooldown record {RECORD:?}"));
        ran.failed(125, "znode acl set");
        assert_eq!(ran.out, b"");
    };
    hosts.fixture.ok(&["create", "--parents", LOCK]).await;
    hosts.fixture.ok(&["acl", "set", "/locks", "world:anyone:ra"]).await;
    expect_denied("write").await;

    hosts.fixture.ok(&["acl", "set", "/locks", "world:anyone:cra"]).await;
    hosts.fixture.ok(&["create", RECORD, "--acl", "world:anyone:wa"]).await;
    hosts.fixture.ok(&["acl", "set", "/locks", "world:anyone:r"]).await;
    expect_denied("read").await;

    hosts.fixture.ok(&["acl", "set", RECORD, "world:anyone:ra"]).await;
    expect_denied("write").await;

    // A record that was created in advance needs no permission on the parent.
    hosts.fixture.ok(&["acl", "set", RECORD, "world:anyone:rw"]).await;
    assert_eq!(hosts.run(BACKUP).await.text(), "ran\n");
    assert_eq!(hosts.run(BACKUP).await.text(), "");
}

#[tokio::test]
async fn run_that_has_lost_its_lock_is_not_recorded() {
    let hosts = Hosts::new().await;
    // The command exits with 0, unless it is so slow that it is killed.
    let ran = hosts.run(&format!("trap '' TERM; znode rm {LOCK}/$(znode ls {LOCK})")).await;
    assert!(matches!(ran.code, 125 | 137), "{ran:?}");
    assert_eq!(hosts.record().await, "");
    assert_eq!(hosts.run(BACKUP).await.text(), "ran\n");
}

#[tokio::test]
async fn run_is_recorded_although_a_reply_is_lost() {
    // The first write creates the empty node, and the second one records the run.
    for skipped in 0..2 {
        let hosts = Hosts::on(Fixture::with_own_server().await).await;
        let (_, chroot) = hosts.fixture.connect_string().split_once('/').unwrap();
        let write = LostReply::of(OpCode::Multi).at(&format!("/{chroot}{RECORD}"));
        hosts.fixture.server().lose_reply(write.after(skipped));

        assert_eq!(hosts.run(BACKUP).await.text(), "ran\n");
        assert_eq!(hosts.fixture.server().lost_replies(), 1);
        assert_eq!(hosts.run(BACKUP).await.text(), "");
    }
}

#[tokio::test]
async fn record_outlives_the_empty_lock() {
    let spec = InstanceSpec::new().container_checks(Duration::from_millis(20));
    let hosts = Hosts::on(Fixture::with_spec(spec).await).await;
    assert_eq!(hosts.run(BACKUP).await.text(), "ran\n");

    if let (Some(_), deleted) = soon(hosts.client.exists_watched(LOCK)).await.unwrap() {
        soon(deleted).await.unwrap();
    }
    assert_eq!(hosts.fixture.ok(&["ls", "/locks"]).await, "backup-cooldown\n");
    assert_eq!(hosts.run(BACKUP).await.text(), "");
}

#[tokio::test]
async fn record_is_exported_and_is_not_listed_as_a_lock() {
    let hosts = Hosts::new().await;
    assert_eq!(hosts.run(BACKUP).await.text(), "ran\n");
    assert_eq!(hosts.fixture.ok(&["holders", "--json"]).await, "");

    let exported = hosts.fixture.ok(&["export", "/locks"]).await;
    let restored = Hosts::new().await;
    let imported = restored.fixture.run_with(&["import", "/locks"], exported.as_bytes()).await;
    assert_eq!(imported.code, 0, "{imported:?}");
    assert_eq!(restored.run(BACKUP).await.text(), "");
}

#[tokio::test]
async fn record_of_a_lock_below_the_root_is_inside_the_chroot() {
    let fixture = Fixture::start().await;
    for output in ["ran\n", ""] {
        assert_eq!(fixture.ok(&["lock", "--cooldown=1h", "/l", "--", "echo", "ran"]).await, output);
    }
    let client = fixture.client().await;
    soon(client.delete("/l-cooldown", Version::ANY)).await.unwrap();
}

#[tokio::test]
async fn cooldown_is_refused_where_it_cannot_work() {
    let fixture = Fixture::start().await;
    for (arguments, part) in [
        (&["lock", "--cooldown=1h", "--permits=2", "/l"][..], "cannot be used with '--permits"),
        (&["lock", "--cooldown=1h", "/"], "the lock cannot be \"/\""),
        (&["lock", "--cooldown=daily", "/l"], "expected a duration"),
        (&["elect", "--cooldown=1h", "/l"], "--cooldown"),
    ] {
        fixture.run(&[arguments, &["--", "true"]].concat()).await.failed(2, part);
    }
}

/// Curator's contender, which takes the lock again and again. It reports each turn, and waits for a
/// reply before it continues.
struct Curator(Lines<BufReader<TcpStream>>);

impl Curator {
    async fn holds(&mut self) {
        let report = soon(self.0.next_line()).await.unwrap().unwrap();
        assert!(report.starts_with("enter alone"), "{report}");
    }

    async fn release(&mut self) {
        self.0.get_mut().write_all(b"ok\n").await.unwrap();
        assert_eq!(soon(self.0.next_line()).await.unwrap().unwrap(), "leave");
        self.0.get_mut().write_all(b"ok\n").await.unwrap();
    }
}

#[tokio::test]
#[ignore = "needs Curator: .ci/long compatible-locks"]
async fn curator_shares_a_lock_with_a_cooldown() {
    let hosts = Hosts::new().await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let mut command = Command::new(CURATOR);
    command.args(["run", hosts.fixture.connect_string(), "mutex", LOCK, &address]);
    let _process = command.stdin(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
    let (connection, _) = soon(listener.accept()).await.unwrap();
    let mut curator = Curator(BufReader::new(connection).lines());
    curator.holds().await;

    // The backup ends only when Curator waits behind the three hosts.
    let script = format!(
        "for _ in $(seq 1000); do [ $(znode ls {LOCK} | wc -l) = 4 ] && break; done; echo ran >> log"
    );
    let log = || fs::read_to_string(hosts.directory.path().join("log")).unwrap_or_default();
    // The second round begins with a record.
    for log_before in ["", "ran\n"] {
        let take_turn = async {
            hosts.contenders(4).await;
            assert_eq!(log(), log_before, "the hosts wait for Curator");
            curator.release().await;
            curator.holds().await;
            assert_eq!(log(), "ran\n", "Curator waits for the hosts");
        };
        let (ran, ()) = tokio::join!(join_all((0..3).map(|_| hosts.run(&script))), take_turn);
        assert_eq!(results(&ran), [(0, ""); 3]);
    }
}
