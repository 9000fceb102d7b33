//! Runs the workloads of `compare` with the client of the crate that the argument names.

#[path = "../../../driver/workloads.rs"]
mod workloads;

use tokio_zookeeper::ZooKeeper;
use zookeeper_client::{Acls, Client, LockOptions, LockPrefix};

use crate::workloads::{Locker, Outcome, Session};

fn main() -> Outcome<()> {
    let name = std::env::args().nth(1).ok_or("name a crate; see peers.sh")?;
    workloads::serve(async |round| match (name.as_str(), round.workload.as_str()) {
        ("tokio-zookeeper", "reads") => workloads::reads::<ZooKeeper>(round).await,
        ("zookeeper-client", "reads") => workloads::reads::<Client>(round).await,
        ("zookeeper-client", "hand-over") => workloads::hand_over::<Client>(round).await,
        ("zookeeper-client", "free-lock") => workloads::free_lock::<Client>(round).await,
        (name, workload) => Err(format!("{name} has no workload {workload}").into()),
    })
}

impl Session for ZooKeeper {
    async fn open(address: &str) -> Outcome<Self> {
        let (client, _events) = Self::connect(&address.parse()?).await?;
        Ok(client)
    }

    async fn read(&self, path: &str) -> Outcome<()> {
        self.get_data(path).await?.ok_or("the node does not exist")?;
        Ok(())
    }
}

impl Session for Client {
    async fn open(address: &str) -> Outcome<Self> {
        Ok(Self::connect(address).await?)
    }

    async fn read(&self, path: &str) -> Outcome<()> {
        self.get_data(path).await?;
        Ok(())
    }
}

impl Locker for Client {
    async fn with_lock(&self, path: &str, granted: impl FnOnce() + Send) -> Outcome<()> {
        let prefix = LockPrefix::new_curator(path, "lock-")?;
        let _guard = self.lock(prefix, b"", LockOptions::new(Acls::anyone_all())).await?;
        granted();
        Ok(())
    }

    async fn children(&self, path: &str) -> Outcome<usize> {
        Ok(self.list_children(path).await?.len())
    }
}
