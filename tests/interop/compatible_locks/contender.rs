//! A contender that uses our recipes.

use std::ops::ControlFlow;

use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use znode::{Client, Zxid};
use znode_recipes::{
    Layout, LeaderLatch, LeaderSelector, LockOptions, Mutex, ReadWriteLock, Semaphore,
};

use super::{MANY_TASKS, Others};

/// The connection to the referee.
struct RefereeConnection {
    replies: Lines<BufReader<OwnedReadHalf>>,
    writer: OwnedWriteHalf,
}

impl RefereeConnection {
    async fn to(referee: &str) -> Self {
        let stream = TcpStream::connect(referee).await.unwrap();
        stream.set_nodelay(true).unwrap();
        let (from, writer) = stream.into_split();
        Self { replies: BufReader::new(from).lines(), writer }
    }

    async fn send(&mut self, what: String) {
        self.writer.write_all(what.as_bytes()).await.unwrap();
        self.replies.next_line().await.unwrap().expect("the referee replies");
    }

    async fn turn(&mut self, how: &str, token: Zxid) {
        self.send(format!("enter {how} {}\n", token.0)).await;
        tokio::task::yield_now().await;
        self.send("leave\n".to_owned()).await;
    }
}

/// Contends until the future is dropped. Calls must succeed even if a leader is killed meanwhile.
pub(crate) async fn contend(
    client: Client,
    others: Others,
    recipe: &'static str,
    path: String,
    referee: String,
) {
    let layout = match others {
        Others::Curator => Layout::Curator,
        Others::Kazoo => Layout::Kazoo,
    };
    let options = LockOptions::new().layout(layout);
    let mut connection = RefereeConnection::to(&referee).await;
    match (others, recipe) {
        (_, "mutex" | MANY_TASKS) => {
            let mutex = Mutex::new(&client, path).with_options(options);
            loop {
                let guard = mutex.lock().await.unwrap();
                connection.turn("alone", guard.token()).await;
                guard.release().await.unwrap();
            }
        }
        (_, "write") => {
            let lock = ReadWriteLock::new(&client, path).with_options(options);
            loop {
                let guard = lock.write().await.unwrap();
                connection.turn("alone", guard.token()).await;
                guard.release().await.unwrap();
            }
        }
        (_, "read") => {
            let lock = ReadWriteLock::new(&client, path).with_options(options);
            loop {
                let guard = lock.read().await.unwrap();
                connection.turn("shared", guard.token()).await;
                guard.release().await.unwrap();
            }
        }
        (_, "semaphore-3") => {
            let semaphore = Semaphore::new(&client, path, 3);
            loop {
                let guard = semaphore.acquire().await.unwrap();
                connection.turn("one", guard.token()).await;
                guard.release().await.unwrap();
            }
        }
        (Others::Curator, "latch") => {
            let latch = LeaderLatch::new(&client, path).with_id("ours");
            loop {
                let guard = latch.lead().await.unwrap();
                connection.turn("alone", guard.token()).await;
                guard.release().await.unwrap();
            }
        }
        (Others::Kazoo, "latch") => {
            let selector = LeaderSelector::new(&client, path).with_options(options);
            loop {
                let (sender, mut term) = tokio::sync::mpsc::unbounded_channel();
                let work = |one: znode_recipes::Term| {
                    let sender = sender.clone();
                    async move {
                        let (done, is_done) = tokio::sync::oneshot::channel();
                        sender.send((one.epoch(), done)).unwrap();
                        is_done.await.unwrap();
                        ControlFlow::Break(())
                    }
                };
                let report = async {
                    let (epoch, done) = term.recv().await.unwrap();
                    connection.turn("alone", epoch).await;
                    done.send(()).unwrap();
                };
                let (led, ()) = tokio::join!(selector.run(work), report);
                led.unwrap();
            }
        }
        other => panic!("{}: unknown recipe", other.1),
    }
}
