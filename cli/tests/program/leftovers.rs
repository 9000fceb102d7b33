//! `lock` with workers in other process groups, workers in the background, and daemons.

use std::io::{self, PipeWriter, Write as _};
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::process::Stdio;

use nix::pty::openpty;
use tokio::io::AsyncWriteExt as _;
use znode::Client;
use znode_recipes::Mutex;
use znode_tests::support::if_free;

use crate::contenders::signal;
use crate::fixture::{Fixture, Running, soon};
use crate::lock::{ended, runs};
use crate::lock_group::WAITING;

/// The value of `$WORKER`. It prints its process number, and runs until the test closes the pipe
/// `$WORK`.
const WORKER: &str = r#"exec < "$WORK"; echo $$; exec > /dev/null 2>&1; read line; true"#;

/// Runs a worker in its own session, and without the descriptor of `znode`, as `sudo` does.
const DETACHED: &str = r#"setsid -w sh -c "$WORKER" {ZNODE_LOCK_FD}>&-"#;

/// Ways in which a script starts a worker outside its process group.
const IN_OTHER_GROUPS: [&str; 5] = [
    r#"timeout 1000 sh -c "$WORKER""#,
    r#"setsid -w sh -c "trap '' TERM; $WORKER""#,
    DETACHED,
    r#"setsid -f sh -c "$WORKER" {ZNODE_LOCK_FD}>&-; read line"#,
    r#"setsid -f env -i WORK="$WORK" sh -c "$WORKER"; read line"#,
];

/// Ways in which a script starts a worker in the background that is no daemon.
const IN_BACKGROUND: [&str; 4] = [
    r#"sh -c "$WORKER" &"#,
    r#"sh -c "$WORKER" {ZNODE_LOCK_FD}>&- &"#,
    r#"timeout 1000 sh -c "$WORKER" &"#,
    r#"setsid -f env -i WORK="$WORK" sh -c "$WORKER";"#,
];

/// A script under the lock `/l`. Dropping it ends its workers.
struct Locked {
    /// The shell that has called `znode`. It prints the exit code, and outlasts `znode`, because
    /// its end would hang the terminal up.
    shell: Running,
    znode: u32,
    script: u32,
    work: Option<PipeWriter>,
    _kept_open: (io::PipeReader, OwnedFd),
}

impl Locked {
    async fn start(fixture: &Fixture, has_terminal: bool, script: &str) -> Self {
        Self::start_with(fixture, has_terminal, "", "", script).await
    }

    /// Starts the script with `--close`.
    async fn closing(fixture: &Fixture, has_terminal: bool, script: &str) -> Self {
        Self::start_with(fixture, has_terminal, "", "--close", script).await
    }

    /// `prelude` runs in the shell that `znode` then replaces.
    async fn start_with(
        fixture: &Fixture,
        has_terminal: bool,
        prelude: &str,
        options: &str,
        script: &str,
    ) -> Self {
        let (reader, work) = io::pipe().unwrap();
        let pty = openpty(None, None).unwrap();
        // Other children of the tests do not inherit these copies.
        let [master, slave] = [pty.master, pty.slave].map(|end| end.try_clone().unwrap());
        let path_of = |number| format!("/proc/{}/fd/{number}", std::process::id());

        // A session's leader gets the first terminal that it opens.
        let open_terminal = if has_terminal { r#": <> "$TERMINAL";"# } else { "" };
        let line = format!(
            r#"{open_terminal} ({prelude}
            exec "$ZNODE" lock {options} --grace 100ms --cooldown 1h /l -- bash -c "$0")
            echo "code $?"; read line"#
        );
        let script = format!("echo $PPID $$; {script}");
        let arguments = ["--default-signal", "setsid", "sh", "-c", &line, &script];
        let mut command = fixture.other("env", &arguments);
        command.env("WORKER", WORKER).env("WORK", path_of(reader.as_raw_fd()));
        command.env("TERMINAL", path_of(slave.as_raw_fd())).stdin(Stdio::piped());

        let mut shell = Running::start(command);
        let ids = shell.line().await;
        let (znode, script) = ids.split_once(' ').unwrap();
        assert_eq!(is_on_terminal(script), has_terminal);

        let [znode, script] = [znode, script].map(|id| id.parse().unwrap());
        Self { shell, znode, script, work: Some(work), _kept_open: (reader, master) }
    }

    /// Sends a line to the script's `read`.
    async fn proceed(&mut self) {
        soon(self.shell.child.stdin.as_mut().unwrap().write_all(b"\n")).await.unwrap();
    }

    /// Waits for the end of `znode`, and returns its exit code.
    async fn code(&mut self) -> u8 {
        self.shell.line().await.strip_prefix("code ").unwrap().parse().unwrap()
    }

    /// Waits until `znode` says that it waits for other processes, and returns their names.
    async fn awaited(&mut self) -> String {
        let znode = self.znode.to_string();
        tokio::select! {
            message = self.shell.message_with(WAITING) => message,
            () = ended(&znode) => panic!("znode has ended before the worker"),
        }
    }
}

fn is_on_terminal(process: &str) -> bool {
    let stat = std::fs::read_to_string(format!("/proc/{process}/stat")).unwrap();
    stat.rsplit_once(") ").unwrap().1.split(' ').nth(4) != Some("0")
}

/// Returns each way, without a terminal and with one.
fn both<'a>(ways: &[&'a str]) -> Vec<(bool, &'a str)> {
    ways.iter().flat_map(|way| [(false, *way), (true, *way)]).collect()
}

async fn take_lock_away(client: &Client) {
    let holder = soon(Mutex::new(client, "/l").participants()).await.unwrap().remove(0);
    soon(client.delete(&holder, -1)).await.unwrap();
}

async fn has_recorded_success(fixture: &Fixture) -> bool {
    !soon(fixture.client().await.get_data("/l-cooldown")).await.unwrap().0.is_empty()
}

#[tokio::test]
async fn worker_in_another_group_ends_when_the_lock_is_lost() {
    let fixture = Fixture::start().await;
    let client = fixture.client().await;
    for (has_terminal, way) in both(&IN_OTHER_GROUPS) {
        let mut lock = Locked::start(&fixture, has_terminal, &format!("{way}; true")).await;
        let worker = lock.shell.line().await;
        take_lock_away(&client).await;
        assert_ne!(lock.code().await, 0);
        assert!(!runs(&worker), "{way}, {has_terminal}");
    }
}

#[tokio::test]
async fn worker_in_another_group_ends_before_the_release_after_a_signal() {
    let fixture = Fixture::start().await;
    for (has_terminal, way) in both(&IN_OTHER_GROUPS) {
        let mut lock = Locked::start(&fixture, has_terminal, &format!("{way}; true")).await;
        let worker = lock.shell.line().await;
        signal(lock.znode, "-TERM");
        // A worker that takes its time is not killed, because the lock is safe.
        if way.contains("trap") {
            assert!(lock.awaited().await.contains(&worker));
            lock.work = None;
        }
        assert_eq!(lock.code().await, 143);
        assert!(!runs(&worker), "{way}, {has_terminal}");
    }
}

#[tokio::test]
async fn worker_in_another_group_ends_before_the_release_if_znode_is_killed() {
    let fixture = Fixture::start().await;
    let mutex = Mutex::new(&fixture.client().await, "/l");
    for (has_terminal, way) in both(&IN_OTHER_GROUPS) {
        let mut lock = Locked::start(&fixture, has_terminal, &format!("{way}; true")).await;
        let worker = lock.shell.line().await;
        signal(lock.znode, "-KILL");
        let _guard = soon(mutex.lock()).await.unwrap();
        assert!(!runs(&worker), "{way}, {has_terminal}");
    }
}

#[tokio::test]
async fn detached_worker_ends_if_its_script_is_killed() {
    let fixture = Fixture::start().await;
    let mut lock = Locked::start(&fixture, false, &format!("{DETACHED}; true")).await;
    let worker = lock.shell.line().await;
    signal(lock.script, "-KILL");
    assert_eq!(lock.code().await, 137);
    assert!(!runs(&worker));
}

/// SIGUSR1 would end the worker.
#[tokio::test]
async fn signal_that_the_script_handles_does_not_reach_other_groups() {
    let fixture = Fixture::start().await;
    let script = r#"trap 'echo usr1' USR1
        setsid sh -c "($WORKER); echo finished" & wait; wait; exit 3"#;
    for has_terminal in [false, true] {
        let mut lock = Locked::start(&fixture, has_terminal, script).await;
        lock.shell.line().await;
        signal(lock.znode, "-USR1");
        assert_eq!(lock.shell.line().await, "usr1");
        lock.work = None;
        assert_eq!(lock.shell.line().await, "finished");
        assert_eq!(lock.code().await, 3);
    }
}

#[tokio::test]
async fn lock_is_held_for_the_background_worker_of_a_successful_script() {
    for (has_terminal, way) in both(&IN_BACKGROUND) {
        let fixture = Fixture::start().await;
        let mutex = Mutex::new(&fixture.client().await, "/l");
        let mut lock = Locked::start(&fixture, has_terminal, &format!("{way} read line")).await;
        let worker = lock.shell.line().await;
        lock.proceed().await;

        let message = lock.awaited().await;
        assert!(message.contains(&format!("{worker} (sh)")), "{way}: {message}");
        assert!(soon(if_free(mutex.try_lock())).await.unwrap().is_none(), "{way}");
        assert!(runs(&worker) && !has_recorded_success(&fixture).await, "{way}");

        lock.work = None;
        assert_eq!(lock.code().await, 0);
        assert!(has_recorded_success(&fixture).await, "{way}");
    }
}

#[tokio::test]
async fn background_worker_of_a_failed_script_is_ended() {
    let fixture = Fixture::start().await;
    let stubborn = r#"sh -c "trap '' TERM; $WORKER" &"#;
    let below_leftover = format!("{{ {DETACHED}; true; }} &");
    let ways = [&IN_BACKGROUND[..], &[stubborn, &below_leftover]].concat();
    for (has_terminal, way) in both(&ways) {
        let script = format!("{way} read line; exit 3");
        let mut lock = Locked::start(&fixture, has_terminal, &script).await;
        let worker = lock.shell.line().await;
        lock.proceed().await;

        assert_eq!(lock.code().await, 3);
        assert!(!runs(&worker), "{way}, {has_terminal}");
        let message = lock.shell.message_with("has failed; terminating").await;
        assert!(message.contains(&worker), "{way}: {message}");
    }
}

/// The workers ignore SIGINT, as the background processes of each script do.
#[tokio::test]
async fn wait_for_a_background_worker_ends_without_success_after_a_signal_or_a_loss() {
    let fixture = Fixture::start().await;
    let client = fixture.client().await;
    let script = r#"sh -c "$WORKER" & setsid sh -c "$WORKER" & read line"#;
    for (name, code) in [(Some("-INT"), 130), (Some("-KILL"), 137), (None, 125)] {
        let mut lock = Locked::start(&fixture, false, script).await;
        let workers = [lock.shell.line().await, lock.shell.line().await];
        lock.proceed().await;
        lock.awaited().await;
        match name {
            Some(name) => signal(lock.znode, name),
            None => take_lock_away(&client).await,
        }

        assert_eq!(lock.code().await, code);
        let _guard = soon(Mutex::new(&client, "/l").lock()).await.unwrap();
        assert!(!workers.iter().any(|worker| runs(worker)), "{name:?}");
        assert!(!has_recorded_success(&fixture).await, "{name:?}");
    }
}

#[tokio::test]
async fn daemon_is_neither_awaited_nor_ended_with_the_other_leftovers() {
    for (has_terminal, code) in [(false, 0), (true, 0), (false, 3), (true, 3)] {
        let fixture = Fixture::start().await;
        let script = format!(
            r#"setsid sh -c "$WORKER" {{ZNODE_LOCK_FD}}>&- & read line
            sh -c "$WORKER" & read line; exit {code}"#
        );
        let mut lock = Locked::start(&fixture, has_terminal, &script).await;
        let daemon = lock.shell.line().await;
        lock.proceed().await;
        let worker = lock.shell.line().await;
        lock.proceed().await;

        if code == 0 {
            let end = format!("\"/l\": {worker} (sh); --close would let them outlast the lock");
            assert!(lock.awaited().await.ends_with(&end));
            signal(worker.parse().unwrap(), "-KILL");
        }
        assert_eq!(lock.code().await, code);
        assert!(runs(&daemon) && !runs(&worker), "{code}, {has_terminal}");
    }
}

#[tokio::test]
async fn close_leaves_the_workers_of_a_successful_script_running() {
    let ways = [
        r#"nohup sh -c "$WORKER" &"#,
        r#"setsid sh -c "$WORKER" &"#,
        r#""$ZNODE" lock --close /inner -- sh -c 'sh -c "$WORKER" &';"#,
        r#""$ZNODE" elect --close /inner -- sh -c 'sh -c "$WORKER" &';"#,
    ];
    for (has_terminal, way) in both(&ways) {
        let fixture = Fixture::start().await;
        let mutex = Mutex::new(&fixture.client().await, "/l");
        let mut lock = Locked::closing(&fixture, has_terminal, &format!("{way} read line")).await;
        let worker = lock.shell.line().await;
        lock.proceed().await;

        assert_eq!(lock.code().await, 0, "{way}");
        let _guard = soon(mutex.try_lock()).await.unwrap();
        assert!(runs(&worker) && has_recorded_success(&fixture).await, "{way}, {has_terminal}");
    }
}

#[tokio::test]
async fn close_passes_no_descriptor() {
    let prelude = r#"export ZNODE_LOCK_FD=outer BEFORE="$(ls /proc/self/fd)""#;
    let script = r#"echo "${ZNODE_LOCK_FD+set}"; test "$(ls /proc/self/fd)" = "$BEFORE"; echo $?"#;
    for (options, expected) in [("", ["set", "1"]), ("--close", ["", "0"])] {
        let fixture = Fixture::start().await;
        let mut lock = Locked::start_with(&fixture, false, prelude, options, script).await;
        assert_eq!([lock.shell.line().await, lock.shell.line().await], expected, "{options}");
        assert_eq!(lock.code().await, 0);
    }
}

#[tokio::test]
async fn close_spares_only_the_daemons_of_a_failed_script() {
    let fixture = Fixture::start().await;
    let script = r#"setsid sh -c "$WORKER" & read line; sh -c "$WORKER" & read line; exit 3"#;
    for has_terminal in [false, true] {
        let mut lock = Locked::closing(&fixture, has_terminal, script).await;
        let daemon = lock.shell.line().await;
        lock.proceed().await;
        let worker = lock.shell.line().await;
        lock.proceed().await;

        assert_eq!(lock.code().await, 3);
        assert!(runs(&daemon) && !runs(&worker), "{has_terminal}");
        assert!(!lock.shell.message_with("has failed; terminating").await.contains("--close"));
    }
}

/// The script exits with 0 after SIGTERM, which is no success.
#[tokio::test]
async fn close_spares_no_worker_after_a_loss_or_a_signal() {
    let fixture = Fixture::start().await;
    let client = fixture.client().await;
    let script = r#"trap 'exit 0' TERM; setsid sh -c "trap '' TERM; $WORKER" & wait"#;
    for (name, code) in [(None, 125), (Some("-KILL"), 137), (Some("-TERM"), 0)] {
        let mut lock = Locked::closing(&fixture, false, script).await;
        let worker = lock.shell.line().await;
        match name {
            Some(name) => signal(lock.znode, name),
            None => take_lock_away(&client).await,
        }
        if name == Some("-TERM") {
            assert!(lock.awaited().await.ends_with(&format!("{worker} (sh)")));
            lock.work = None;
        }

        assert_eq!(lock.code().await, code);
        let _guard = soon(Mutex::new(&client, "/l").lock()).await.unwrap();
        assert!(!runs(&worker) && !has_recorded_success(&fixture).await, "{name:?}");
    }
}

/// `znode` inherits a child from the shell that it replaces. It adopts that child's orphan, which
/// is in its process group, and younger than the script.
#[tokio::test]
async fn processes_that_the_script_has_not_started_get_no_signal() {
    let fixture = Fixture::start().await;
    let client = fixture.client().await;
    let prelude = r#"{ read line < "$WORK"; (sh -c "$WORKER" &); exec sh -c "$WORKER"; } &"#;
    for has_terminal in [false, true] {
        let script = format!("read line; {DETACHED}; true");
        let mut lock = Locked::start_with(&fixture, has_terminal, prelude, "", &script).await;
        lock.work.as_mut().unwrap().write_all(b"\n").unwrap();
        let strangers = [lock.shell.line().await, lock.shell.line().await];
        lock.proceed().await;
        let worker = lock.shell.line().await;

        take_lock_away(&client).await;
        assert_ne!(lock.code().await, 0);
        assert!(strangers.iter().all(|stranger| runs(stranger)), "{has_terminal}");
        assert!(!runs(&worker), "{has_terminal}");
    }
}
