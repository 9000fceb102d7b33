//! So many calls of one session at a lock that they ask for single nodes, and do not list the queue.

use futures::FutureExt;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use znode::Client;
use znode::proto::OpCode;
use znode_recipes::{Guard, LockError};

use super::{Task, Wire, is_pending, soon, spawn};

/// Calls that wait behind a holder. The oldest one has listed all of them, and watches the holder.
pub struct Crowd {
    wire: Wire,
    results: UnboundedReceiver<Result<Guard, LockError>>,
    calls: Vec<Task<()>>,
}

impl Crowd {
    /// The number of calls.
    pub const LEN: usize = 40;

    /// Starts the calls. `wire` carries the requests of their `client`, and nothing else may wait.
    pub async fn gather<G, F>(client: &Client, wire: &Wire, call: impl Fn() -> F) -> Self
    where
        G: Into<Guard>,
        F: Future<Output = Result<G, LockError>> + Send + 'static,
    {
        let (sender, results) = unbounded_channel();
        let start = || {
            let sender = sender.clone();
            let mut call = call().map(move |result| drop(sender.send(result.map(G::into)))).boxed();
            assert!(is_pending(&mut call));
            spawn(call)
        };

        // A first call lists only itself. Its successor has to list the queue again.
        let watches = wire.count(OpCode::GetData);
        let first = start();
        wire.until(OpCode::GetData, watches + 1).await;
        let calls = (0..Self::LEN).map(|_| start()).collect();
        soon(client.sync("/")).await.unwrap();
        first.abort();
        wire.until(OpCode::GetData, watches + 2).await;
        soon(client.sync("/")).await.unwrap();

        Self { wire: wire.clone(), results, calls }
    }

    /// Waits for the result of the next call that ends.
    pub async fn next(&mut self) -> Result<Guard, LockError> {
        soon(self.results.recv()).await.expect("a call is left")
    }

    /// Checks that after `change`, the oldest call watches another node, and no call ends.
    pub async fn assert_waits_after<T>(&mut self, change: impl Future<Output = T>) -> T {
        let watches = self.wire.count(OpCode::GetData);
        let output = change.await;
        tokio::select! {
            biased;
            result = self.results.recv() => panic!("a call has ended: {result:?}"),
            () = self.wire.until(OpCode::GetData, watches + 1) => output,
        }
    }

    /// Checks that `count` calls get the lock, one after the other, with rising tokens.
    pub async fn assert_served(&mut self, count: usize) {
        let mut tokens = Vec::new();
        for _ in 0..count {
            let guard = self.next().await.unwrap();
            assert!(self.results.is_empty(), "two calls hold the lock");
            tokens.push(guard.token());
            soon(guard.release()).await.unwrap();
        }
        assert!(tokens.is_sorted(), "{tokens:?}");
    }
}

impl Drop for Crowd {
    fn drop(&mut self) {
        self.calls.iter().for_each(Task::abort);
    }
}
