//! Lock holders that are processes of their own. They are stopped until after the end of their
//! session and then continued, or they are killed.

use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use znode::__private::ClientInternals;
use znode::CreateMode;
use znode_recipes::{LockErrorKind, Mutex};
use znode_tests::support::{scaled, send_signal, spawn};

use crate::fixture::{Fixture, LOCK, SHORT, children_are, soon};

/// The number of critical sections to complete at scale 1.
const SECTIONS: usize = 400;
const HOLDERS: usize = 4;

/// A process that holds the lock. It is killed when this is dropped.
struct Holder {
    child: Child,
    stdin: ChildStdin,
    output: Lines<BufReader<ChildStdout>>,
}

impl Holder {
    fn start(fixture: &Fixture, what: &str, timeout: Duration) -> Self {
        let timeout_ms = timeout.as_millis().to_string();
        let mut child = Command::new(env!("CARGO_BIN_EXE_lock-holder-under-test"))
            .args([&fixture.connect_string(), &timeout_ms, what])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        let stdin = child.stdin.take().unwrap();
        let output = BufReader::new(child.stdout.take().unwrap()).lines();
        Self { child, stdin, output }
    }

    /// Returns a process that has got the lock, and its token. On a busy machine, a short session
    /// can expire before that. Then the process fails, and the next one gets a longer session.
    async fn hold(fixture: &Fixture) -> (Self, i64) {
        for timeout in [SHORT, 5 * SHORT, 25 * SHORT] {
            let mut holder = Self::start(fixture, "hold", timeout);
            if let Some(held) = soon(holder.output.next_line()).await.unwrap() {
                return (holder, held.strip_prefix("held ").unwrap().parse().unwrap());
            }
        }
        panic!("no process has got the lock");
    }

    async fn next_result(&mut self) -> String {
        soon(self.output.next_line()).await.unwrap().expect("the stream has not ended")
    }

    fn pid(&self) -> u32 {
        self.child.id().expect("the process is running")
    }
}

/// A resource outside of ZooKeeper, which refuses tokens that are lower than the highest it has
/// seen.
#[derive(Default)]
struct Resource {
    highest: i64,
}

impl Resource {
    fn write(&mut self, token: i64) -> bool {
        let is_accepted = token >= self.highest;
        self.highest = self.highest.max(token);
        is_accepted
    }
}

#[tokio::test]
async fn resumed_process_cannot_write_after_its_session_has_expired() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    soon(client.create("/record", "before", CreateMode::Persistent)).await.unwrap();
    let mut resource = Resource::default();
    for _ in 0..3 {
        let (mut holder, token) = Holder::hold(&fixture).await;
        assert!(resource.write(token));
        send_signal(holder.pid(), "-STOP").unwrap();
        // The next client gets the lock as soon as the session has ended.
        let next = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
        assert!(resource.write(next.token().0));
        let written = next.client().set_data("/record", "next", znode::Version::ANY);
        let stat = soon(written).await.unwrap();
        holder.stdin.write_all(b"write\n").await.unwrap();
        send_signal(holder.pid(), "-CONT").unwrap();
        let output = holder.next_result().await;
        assert!(output.starts_with(&format!("refused {:?}", LockErrorKind::LockLost)), "{output}");
        assert!(!output.ends_with("Unknown"), "{output}");
        assert_eq!(holder.next_result().await, "lost SessionExpired");
        assert!(!resource.write(token), "the resource accepts a former holder");
        let (data, now) = soon(client.get_data("/record")).await.unwrap();
        assert_eq!((&data[..], now.mzxid), (&b"next"[..], stat.mzxid));
        soon(next.release()).await.unwrap();
    }
    fixture.nothing_left().await;
}

/// The number of results that all holders have printed, by kind.
#[derive(Default)]
struct Tally {
    done: AtomicUsize,
    unknown: AtomicUsize,
}

/// Counts the results that a holder prints until it is killed.
async fn listen(mut output: Lines<BufReader<ChildStdout>>, tally: Arc<Tally>) {
    let mut last = 0;
    while let Ok(Some(line)) = output.next_line().await {
        match line.strip_prefix("done ") {
            Some(token) => {
                let token: i64 = token.parse().unwrap();
                assert!(token > last, "{token} after {last}");
                last = token;
                tally.done.fetch_add(1, Ordering::SeqCst);
            }
            None => {
                assert_eq!(line, "unknown");
                tally.unknown.fetch_add(1, Ordering::SeqCst);
            }
        }
    }
}

/// Processes that hold the lock are paused or killed.
#[tokio::test]
async fn critical_sections_under_a_lock_lose_no_update() {
    let sections = scaled(SECTIONS);
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    soon(client.create("/counter", "0", CreateMode::Persistent)).await.unwrap();
    let tally = Arc::new(Tally::default());
    let (mut holders, mut listeners, mut killed) = (Vec::new(), Vec::new(), 0);
    let mut start = |fixture: &Fixture, tally: &Arc<Tally>| {
        let Holder { child, stdin, output } = Holder::start(fixture, "count", SHORT);
        listeners.push(spawn(listen(output, Arc::clone(tally))));
        (child, stdin)
    };
    holders.extend((0..HOLDERS).map(|_| start(&fixture, &tally)));
    let mut faults = 0_u64;
    while tally.done.load(Ordering::SeqCst) < sections || faults < 12 {
        // Which holder is hit, and at which moment, is practically random.
        let victim = usize::try_from(client.random() % 4).unwrap();
        let pid = holders[victim].0.id().expect("the process is running");
        if faults % 3 == 2 {
            holders[victim].0.kill().await.unwrap();
            killed += 1;
            holders[victim] = start(&fixture, &tally);
        } else {
            send_signal(pid, "-STOP").unwrap();
            let past_its_session = SHORT + SHORT / 2;
            let time = if faults.is_multiple_of(3) { past_its_session } else { SHORT / 4 };
            tokio::time::sleep(time).await; // the clock of other processes cannot be paused
            send_signal(pid, "-CONT").unwrap();
        }
        faults += 1;
        tokio::time::sleep(Duration::from_millis(20)).await; // lets the holders make progress
        assert!(faults < 10_000, "the holders make no progress");
    }
    for (mut child, _) in holders {
        child.kill().await.unwrap();
        killed += 1;
    }
    for listener in listeners {
        soon(listener).await.unwrap();
    }
    children_are(&client, 0).await;
    let (data, _) = soon(client.get_data("/counter")).await.unwrap();
    let counted: usize = std::str::from_utf8(&data).unwrap().parse().unwrap();
    let (done, unknown) = (tally.done.load(Ordering::SeqCst), tally.unknown.load(Ordering::SeqCst));
    println!("{done} done, {unknown} unknown, {killed} killed, {faults} faults: {counted} counted");
    assert!(counted >= done, "{done} updates were reported, and only {counted} counted");
    // Each killed holder has possibly done one more update than it has reported.
    assert!(
        counted <= done + unknown + killed,
        "{counted} updates counted, and only {done} reported"
    );
}
