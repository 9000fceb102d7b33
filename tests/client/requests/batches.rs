//! Requests of many tasks share the writes to the connection. Only on our server.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};

use tokio::io::AsyncWrite;
use tokio::task::JoinSet;
use znode::{ConnectOptions, Connecting, Connector, HostPort, TcpConnector, Transport};
use znode_testing::TestingServer;

/// A connector or a stream, and the number of writes of all its connections.
#[derive(Debug)]
struct Counting<T>(T, Arc<AtomicUsize>);

impl Connector for Counting<TcpConnector> {
    fn connect(&self, host: &HostPort) -> Connecting {
        let (connecting, writes) = (self.0.connect(host), Arc::clone(&self.1));
        Box::pin(async move {
            let (reader, writer) = tokio::io::split(connecting.await?);
            Ok(Box::new(tokio::io::join(reader, Counting(writer, writes))) as Box<dyn Transport>)
        })
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Counting<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.1.fetch_add(1, Ordering::Relaxed);
        Pin::new(&mut self.0).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}

/// The server shares the only worker, so a busy machine does not change the order of tasks.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn tasks_of_a_multi_threaded_runtime_send_many_requests_with_one_write() {
    const TASKS: usize = 64;
    const READS: usize = 50;
    let server = TestingServer::start().await.unwrap();
    let writes = Arc::new(AtomicUsize::new(0));
    let options = ConnectOptions::new().connector(Counting(TcpConnector, Arc::clone(&writes)));
    let client = options.connect(&server.connect_string()).await.unwrap();
    let mut tasks = JoinSet::new();
    // All tasks get their first replies at the same time.
    let reading = tokio::spawn(async move {
        for _ in 0..TASKS {
            let (first, client) = (client.get_data("/"), client.clone());
            tasks.spawn(async move {
                first.await.unwrap();
                for _ in 1..READS {
                    client.get_data("/").await.unwrap();
                }
            });
        }
        tasks.join_all().await;
    });
    reading.await.unwrap();
    let writes = writes.load(Ordering::Relaxed);
    assert!(writes < TASKS * READS / 16, "{writes} writes for {} requests", TASKS * READS);
}
