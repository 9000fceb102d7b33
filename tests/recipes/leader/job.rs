//! Periodic jobs in real time: replicas that are processes, and work on a thread. The other tests
//! of `PeriodicJob` need virtual time, and are in `tests/simulation/jobs`.

use std::process::Stdio;
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use futures::future::try_join_all;
use tokio::process::{Child, Command};
use tokio::sync::mpsc::unbounded_channel;
use znode::__private::ClientInternals;
use znode::{Client, ConnectOptions, CreateMode};
use znode_recipes::{LockOptions, PeriodicJob, Term};
use znode_tests::support::spawn;

use crate::fixture::{Fixture, delete, soon, supervise};

/// A process that runs the job. It is killed when this is dropped.
struct Replica {
    child: Child,
    kind: &'static str,
}

/// What an attempt has logged.
#[derive(Debug)]
struct Entry {
    event: String,
    period: String,
    /// The job's checkpoint during the attempt.
    checkpoint: String,
}

impl Replica {
    fn start(fixture: &Fixture, kind: &'static str) -> Self {
        let child = Command::new(env!("CARGO_BIN_EXE_lock-holder-under-test"))
            .args([&fixture.connect_string(), "2000", kind])
            .stdin(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        Self { child, kind }
    }

    /// Shuts the process down gracefully.
    async fn stop(&mut self) {
        drop(self.child.stdin.take());
        assert!(soon(self.child.wait()).await.unwrap().success());
    }
}

async fn read_entries(client: &Client, mut names: Vec<String>) -> Vec<Entry> {
    names.sort();
    let reads = names.iter().map(|name| client.get_data(&format!("/log/{name}")));
    let nodes = try_join_all(reads).await.unwrap();
    let entries = nodes.iter().map(|(data, _)| {
        let words: Vec<_> = std::str::from_utf8(data).unwrap().split(' ').collect();
        let [event, period, checkpoint] = words[..] else { panic!("{words:?}") };
        Entry { event: event.into(), period: period.into(), checkpoint: checkpoint.into() }
    });
    entries.collect()
}

/// Waits until the log has `event` for `count` different periods, and returns the log.
async fn until_logged(client: &Client, event: &str, count: usize) -> Vec<Entry> {
    soon(async {
        loop {
            let (names, _, watcher) = client.get_children_watched("/log").await.unwrap();
            let entries = read_entries(client, names).await;
            if periods_with(&entries, event).len() >= count {
                return entries;
            }
            watcher.await.unwrap();
        }
    })
    .await
}

fn periods_with<'a>(entries: &'a [Entry], event: &str) -> Vec<&'a str> {
    let matching = entries.iter().filter(|entry| entry.event == event);
    let mut periods: Vec<_> = matching.map(|entry| entry.period.as_str()).collect();
    periods.dedup();
    periods
}

/// Makes the next healthy attempt hang, and returns the id of its process.
async fn hang_next_attempt(client: &Client) -> u32 {
    let (_, created) = client.exists_watched("/hung").await.unwrap();
    client.create("/hang", "", CreateMode::Persistent).await.unwrap();
    soon(created).await.unwrap();

    let (pid, _) = client.get_data("/hung").await.unwrap();
    delete(client, "/hung").await.unwrap();
    std::str::from_utf8(&pid).unwrap().parse().unwrap()
}

#[tokio::test]
async fn replicas_run_each_period_through_a_deploy_kills_and_a_broken_replica() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    soon(client.create("/log", "", CreateMode::Persistent)).await.unwrap();

    // The broken replica begins alone, so that it is certain to get a period.
    let mut replicas = vec![Replica::start(&fixture, "failing-job")];
    until_logged(&client, "failed", 1).await;
    replicas.extend(["job", "job"].map(|kind| Replica::start(&fixture, kind)));

    for (nth, replica) in replicas.iter_mut().enumerate() {
        until_logged(&client, "finished", 3 * (nth + 1)).await;
        replica.stop().await;
        *replica = Replica::start(&fixture, replica.kind);
    }

    let pid = hang_next_attempt(&client).await;
    let victim = replicas.iter_mut().find(|replica| replica.child.id() == Some(pid)).unwrap();
    victim.child.kill().await.unwrap();
    *victim = Replica::start(&fixture, victim.kind);

    let finished = periods_with(&until_logged(&client, "finished", 0).await, "finished").len();
    let entries = until_logged(&client, "finished", 20.max(finished + 3)).await;
    for replica in &mut replicas {
        replica.stop().await;
    }

    for entry in &entries {
        assert_eq!(entry.checkpoint, entry.period, "the period is done, or was not stored");
    }
    for pair in entries.windows(2).filter(|pair| pair[0].period != pair[1].period) {
        let (_, end) = pair[0].period.split_once('/').unwrap();
        let (start, _) = pair[1].period.split_once('/').unwrap();
        assert_eq!(end, start, "a gap or an overlap: {pair:?}");
        let finished = periods_with(&entries, "finished");
        assert!(finished.contains(&pair[0].period.as_str()), "not finished: {pair:?}");
    }
    let count = |event| entries.iter().filter(|entry| entry.event == event).count();
    assert!(count("begun") > count("finished"), "no attempt was interrupted: {entries:#?}");
    println!("{:?}", ["begun", "finished", "failed"].map(|event| (event, count(event))));
}

#[tokio::test]
async fn strict_job_that_times_out_on_a_thread_has_no_second_runner_before_its_deadline() {
    let fixture = Fixture::start().await;
    let (attempts, mut begun) = unbounded_channel();
    let (unblock, blocked) = mpsc::channel::<()>();
    let blocked = Arc::new(Mutex::new(blocked));

    let mut instances = Vec::new();
    for _ in 0..2 {
        let options = ConnectOptions::new().session_timeout(Duration::from_secs(4));
        let (supervisor, _) = supervise(&fixture, options).await;
        let moment = Duration::from_millis(10);
        let job = PeriodicJob::supervised(&supervisor, "/job", move |time| time + moment, moment);
        let runtime = supervisor.client().runtime().clone();
        let attempts = attempts.clone();
        let blocked = Arc::clone(&blocked);

        let work = move |_, term: Term| {
            _ = attempts.send((runtime.now(), term.deadline()));
            let blocked = Arc::clone(&blocked);
            tokio::task::spawn_blocking(move || {
                let _term = term;
                _ = blocked.lock().unwrap().recv();
            })
        };
        instances.push(spawn(job.with_options(LockOptions::new().strict()).run(work)));
    }

    // On a busy machine, an attempt can have lost its lock when it begins.
    let deadline = loop {
        if let (_, Some(deadline)) = soon(begun.recv()).await.unwrap() {
            break deadline;
        }
    };
    let (second_began, _) = soon(begun.recv()).await.unwrap();
    assert!(second_began >= deadline, "{:?} too early", deadline - second_began);
    drop(unblock);
}
