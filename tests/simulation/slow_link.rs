//! A network with a limited bandwidth, which calls can overload.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc::unbounded_channel;
use tokio::time::{Instant, sleep_until};
use znode::{Client, ConnectOptions, Connecting, Connector, HostPort, Transport};
use znode_testing::{ClusterConnector, World};

use crate::SECOND;

const ROUND_TRIP: Duration = Duration::from_millis(2);
const BYTES_PER_SECOND: u32 = 1_000_000;

/// A network whose connections share [`BYTES_PER_SECOND`] for their replies.
#[derive(Debug, Clone)]
pub(crate) struct Link {
    connector: ClusterConnector,
    /// When the link has carried all bytes that it has got so far.
    pub(crate) free_at: Arc<std::sync::Mutex<Instant>>,
}

impl Link {
    pub(crate) fn new(world: &World) -> Self {
        Self { connector: world.cluster().connector(), free_at: Arc::new(crate::now().into()) }
    }

    pub(crate) async fn client(&self, world: &World) -> Client {
        let options = ConnectOptions::new().session_timeout(30 * SECOND).connector(self.clone());
        options.connect(&world.cluster().connect_string()).await.unwrap()
    }

    async fn carry(
        &self,
        mut server: impl AsyncRead + Unpin,
        mut client: impl AsyncWrite + Unpin,
    ) -> io::Result<()> {
        let (sender, mut in_flight) = unbounded_channel();
        let send = async move {
            let mut buffer = vec![0; 64 * 1024];
            while let len @ 1.. = server.read(&mut buffer).await? {
                let mut free_at = self.free_at.lock().unwrap();
                let time = SECOND * u32::try_from(len).unwrap() / BYTES_PER_SECOND;
                *free_at = crate::now().max(*free_at) + time;
                sender.send((*free_at + ROUND_TRIP, buffer[..len].to_vec())).ok();
            }
            Ok(())
        };
        let deliver = async {
            while let Some((arrival, bytes)) = in_flight.recv().await {
                // Timers round up to a millisecond, which would make each round trip longer.
                sleep_until(arrival - Duration::from_micros(999)).await; // virtual
                client.write_all(&bytes).await?;
            }
            client.shutdown().await
        };
        tokio::try_join!(send, deliver).map(drop)
    }
}

impl Connector for Link {
    fn connect(&self, host: &HostPort) -> Connecting {
        let (link, connecting) = (self.clone(), self.connector.connect(host));
        Box::pin(async move {
            let (replies, mut to_server) = tokio::io::split(connecting.await?);
            let (client_end, link_end) = tokio::io::duplex(64 * 1024);
            let (mut requests, to_client) = tokio::io::split(link_end);
            tokio::spawn(async move { tokio::io::copy(&mut requests, &mut to_server).await });
            tokio::spawn(async move { link.carry(replies, to_client).await });
            Ok(Box::new(client_end) as Box<dyn Transport>)
        })
    }
}
