//! A process that uses Curator, kazoo or a released revision, and follows the test's commands.

use std::process::Stdio;

use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use znode_tests::support::{soon, spawn};

/// The library of a worker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Others {
    Curator,
    Kazoo,
    Released,
}

/// An item that was taken out of a queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Taken {
    /// When it was taken, in milliseconds since 1970.
    pub(crate) at_ms: i64,
    pub(crate) item: String,
}

/// The process, which is killed when this is dropped.
pub(crate) struct Worker {
    process: Child,
    commands: ChildStdin,
    replies: UnboundedReceiver<String>,
    /// The items that were taken by this worker, and by our clients that report to
    /// [`tally`](Self::tally).
    pub(crate) taken: UnboundedReceiver<Taken>,
    pub(crate) tally: UnboundedSender<Taken>,
}

impl Worker {
    /// Starts a worker, and waits until it is ready.
    pub(crate) async fn start(others: Others, connect: &str, recipe: &str, path: &str) -> Self {
        let interop = concat!(env!("CARGO_MANIFEST_DIR"), "/interop");
        let mut command = match others {
            Others::Curator => {
                let mut command = Command::new(format!("{interop}/curator.sh"));
                command.arg("work");
                command
            }
            Others::Kazoo => {
                let mut command = Command::new(std::env::var("ZNODE_TEST_PYTHON").unwrap());
                command.arg(format!("{interop}/kazoo_worker.py"));
                command
            }
            Others::Released => Command::new(std::env::var("ZNODE_TEST_RELEASED").unwrap()),
        };
        command.args([connect, recipe, path]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = command.kill_on_drop(true).spawn().unwrap();
        let commands = process.stdin.take().expect("the input is a pipe");
        let output = BufReader::new(process.stdout.take().expect("the output is a pipe")).lines();
        let ((reply, replies), (tally, taken)) = (unbounded_channel(), unbounded_channel());
        spawn(listen(output, reply, tally.clone()));
        let mut worker = Self { process, commands, replies, taken, tally };
        assert_eq!(worker.reply().await, [""; 0], "the worker has not got a command yet");
        worker
    }

    /// Sends a command.
    pub(crate) async fn send(&mut self, what: &str) {
        self.commands.write_all(format!("{what}\n").as_bytes()).await.unwrap();
    }

    /// Waits until the last command is done, and returns the lines that the worker has printed.
    pub(crate) async fn reply(&mut self) -> Vec<String> {
        let mut lines = Vec::new();
        loop {
            let line =
                soon(self.replies.recv()).await.expect("the worker runs until its input ends");
            if line == "done" {
                return lines;
            }
            lines.push(line);
        }
    }

    /// Sends a command, waits until it is done, and returns the lines that the worker has printed.
    pub(crate) async fn run(&mut self, what: &str) -> Vec<String> {
        self.send(what).await;
        self.reply().await
    }

    /// Ends the worker, and returns the items that the test has not read yet.
    pub(crate) async fn end(self) -> Vec<Taken> {
        let Self { mut process, commands, mut replies, mut taken, tally } = self;
        drop((commands, tally));
        assert!(soon(process.wait()).await.unwrap().success());
        assert_eq!(soon(replies.recv()).await, None, "the worker has got no further command");
        let mut rest = Vec::new();
        while let Some(one) = soon(taken.recv()).await {
            rest.push(one);
        }
        rest
    }
}

/// Reads the output of a worker. Lines with items that were taken go to `tally`.
async fn listen(
    mut output: Lines<BufReader<ChildStdout>>,
    reply: UnboundedSender<String>,
    tally: UnboundedSender<Taken>,
) {
    while let Some(line) = output.next_line().await.unwrap() {
        // If the test has ended, nothing receives these lines any more.
        let Some(taken) = line.strip_prefix("took ") else {
            reply.send(line).ok();
            continue;
        };
        let (at, item) = taken.split_once(' ').expect("a time and an item");
        tally.send(Taken { at_ms: at.parse().unwrap(), item: item.to_owned() }).ok();
    }
}
