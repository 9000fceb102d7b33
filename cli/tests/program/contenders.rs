//! Runs `znode lock` several times on one path, and kills, stops and continues its processes or
//! cuts them off from the server, at random moments. The workers write their tokens to one file.

use std::fs;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use nix::pty::openpty;
use tokio::process::Child;
use tokio::time::{Instant, sleep};
use znode::__private::Random;
use znode_recipes::Mutex;
use znode_testing::FaultProxy;
use znode_tests::support::{given_seed, scale, scaled, send_signal, size};

use crate::fixture::{Fixture, soon};

/// The session timeout. It is short, so that the others do not wait long for the lock of a killed
/// process.
const SESSION: Duration = Duration::from_secs(1);

/// A script whose worker runs for a while, and appends its token to the file again and again. After
/// a signal, the script ends at once, and the worker runs for longer than it would have.
const JOB: &str = r#"sh -c 'left=8; trap "left=15" TERM HUP
    while [ $((left -= 1)) -gt 0 ]; do echo $ZNODE_LOCK_TOKEN >> $FILE; sleep 0.03; done'; exit"#;

/// A fault that a process suffers.
#[derive(Debug, Clone, Copy)]
enum Blow {
    Signal(&'static str),
    Stop(Duration),
    CutOff(Duration),
}

/// Returns the child of a `znode lock` process that holds the lock for this process.
pub(crate) fn holder_of(process: u32) -> Option<u32> {
    child_of(process, "--hold-lock")
}

/// Returns a child of a process whose first three arguments contain a text.
fn child_of(process: u32, text: &str) -> Option<u32> {
    let children = fs::read_to_string(format!("/proc/{process}/task/{process}/children")).ok()?;
    children.split_whitespace().map(|child| child.parse().unwrap()).find(|child| {
        let arguments = fs::read_to_string(format!("/proc/{child}/cmdline")).unwrap_or_default();
        arguments.split('\0').take(3).any(|argument| argument.contains(text))
    })
}

/// Returns the letter for the state of a process, or `None` if the process does not exist.
pub(crate) fn state(process: &str) -> Option<char> {
    let stat = fs::read_to_string(format!("/proc/{process}/stat")).ok()?;
    stat.rsplit_once(") ")?.1.chars().next()
}

async fn strike(process: u32, proxy: &FaultProxy, blow: Blow) {
    match blow {
        Blow::Signal(name) => signal(process, name),
        Blow::Stop(time) => {
            signal(process, "-STOP");
            sleep(time).await; // the clock of other processes cannot be paused
            signal(process, "-CONT");
        }
        Blow::CutOff(time) => {
            proxy.stall();
            sleep(time).await;
            proxy.heal();
        }
    }
}

/// Sends a signal to a process, which may have ended in the meantime.
pub(crate) fn signal(process: u32, name: &str) {
    if let Err(error) = send_signal(process, name) {
        assert_eq!(error.raw_os_error(), Some(nix::libc::ESRCH), "{error}");
    }
}

#[expect(clippy::disallowed_methods, reason = "other processes are given time to work")]
fn now() -> Instant {
    Instant::now()
}

/// Returns the tokens in the file, in the order in which they were written.
fn tokens(file: &Path) -> Vec<i64> {
    let text = fs::read_to_string(file).unwrap_or_default();
    text.lines().map(|line| line.parse().unwrap()).collect()
}

/// Meanwhile, the processes that hold the lock or wait for it are killed, suspended and cut off.
#[tokio::test]
async fn two_locked_commands_never_run_at_the_same_time() {
    let count: usize = size(4, 20);
    let time = Duration::from_secs(scaled(5));
    let seed = given_seed().unwrap_or_else(|| u64::from(std::process::id()));
    println!("ZNODE_TEST_SEED={seed} ZNODE_TEST_SCALE={}", scale());
    let mut random = Random::new(seed);
    let fixture = Fixture::start().await;
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("tokens");
    let (server, chroot) = fixture.connect_string().split_once('/').unwrap();
    let mut proxies = Vec::new();
    for _ in 0..count {
        proxies.push(soon(FaultProxy::start(server)).await.unwrap());
    }
    // Every second script has a terminal, which is hung up when `znode` has died.
    let start = |number: usize| {
        let session = format!("--session-timeout={}ms", SESSION.as_millis());
        let line = format!("\"$ZNODE\" lock --grace 200ms {session} /l -- sh -c \"$JOB\"");
        let terminal = (number % 2 == 1).then(|| openpty(None, None).unwrap());
        let mut shell = fixture.other("setsid", &[]);
        let terminal = terminal.map(|terminal| {
            shell.arg("--ctty").stdin(terminal.slave);
            terminal.master
        });
        shell.args(["sh", "-c", &format!("{line}; exit")]).env("JOB", JOB).env("FILE", &file);
        shell.env("ZNODE_CONNECT", format!("{}/{chroot}", proxies[number].connect_string()));
        (shell.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap(), terminal)
    };
    let mut running: Vec<(Child, _)> = (0..count).map(start).collect();
    let began = now();
    let mut blows = 0;
    while began.elapsed() < time || tokens(&file).is_empty() {
        assert!(began.elapsed() < time + Duration::from_secs(60), "no command has run");
        for (number, ended) in running.iter_mut().enumerate() {
            if ended.0.try_wait().unwrap().is_some() {
                *ended = start(number);
            }
        }
        sleep(Duration::from_millis(100)).await; // so that they get somewhere
        let processes: Vec<_> =
            running.iter().map(|(shell, _)| child_of(shell.id()?, "")).collect();
        // Half of the blows hit the `znode` whose command runs.
        let has_command =
            |process: &Option<u32>| process.and_then(|id| child_of(id, "left=")).is_some();
        let active = processes.iter().position(has_command).filter(|_| random.below(2) == 0);
        let number = active.unwrap_or_else(|| random.below(count));
        let Some(process) = processes[number] else { continue };
        // Only one of the two processes at a time: if both were stopped or killed, no process would
        // end the command in time.
        let victim = if random.below(2) == 0 { Some(process) } else { holder_of(process) };
        let blow = match random.below(8) {
            0 | 1 => Blow::Signal("-KILL"),
            2 | 3 => Blow::Signal("-TERM"),
            4 => Blow::Stop(SESSION * 3 / 2),
            5 => Blow::CutOff(SESSION * 3 / 2),
            _ => Blow::Stop(SESSION / 10),
        };
        if let Some(victim) = victim {
            strike(victim, &proxies[number], blow).await;
            blows += 1;
        }
    }
    for (shell, _) in &mut running {
        soon(shell.wait()).await.unwrap();
    }
    let client = fixture.client().await;
    soon(soon(Mutex::new(&client, "/l").lock()).await.unwrap().release()).await.unwrap();
    let tokens = tokens(&file);
    let mut holders = tokens.clone();
    holders.dedup();
    println!("{} commands, {} lines, {blows} blows", holders.len(), tokens.len());
    assert!(tokens.is_sorted(), "a command ran while a later one had the lock: {holders:?}");
}
