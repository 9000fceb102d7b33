//! The example of `LeaderEvents`, which works only while its candidate leads.

use znode::Zxid;
use znode_recipes::{Candidacy, LeaderEvent, LockError};

async fn work_while_leading<F: Future<Output = ()>>(
    candidacy: Candidacy,
    work: impl Fn(Zxid) -> F,
) -> Result<(), LockError> {
    let mut events = candidacy.events();
    let mut next = events.recv().await;
    while let Some(event) = next {
        next = match event {
            LeaderEvent::Elected { epoch, .. } | LeaderEvent::Reassured { epoch, .. } => {
                tokio::select! {
                    biased;
                    next = events.recv() => next, // Any event drops the work.
                    () = work(epoch) => break,
                }
            }
            LeaderEvent::Failed(error) => return Err(error),
            _ => events.recv().await,
        };
    }
    Ok(()) // Dropping the candidacy leaves the election.
}

mod tests {
    use tokio::sync::{mpsc, oneshot};
    use znode::{Client, Version};
    use znode_recipes::LeaderLatch;
    use znode_testing::TestingServer;
    use znode_tests::support::{Task, soon, spawn};

    use super::*;

    const ELECTION: &str = "/leaders/billing";

    /// One call of the work.
    struct Work {
        epoch: Zxid,
        /// Makes the work return. It is closed once the work is dropped.
        finish: oneshot::Sender<()>,
    }

    struct Instance {
        client: Client,
        begun: mpsc::UnboundedReceiver<Work>,
        task: Task<Result<(), LockError>>,
    }

    impl Instance {
        async fn start(server: &TestingServer) -> Self {
            let client = server.connect().await.unwrap();
            let (report, begun) = mpsc::unbounded_channel();
            let work = move |epoch| {
                let (finish, finished) = oneshot::channel();
                _ = report.send(Work { epoch, finish });
                async move { _ = finished.await }
            };
            let task = spawn(work_while_leading(LeaderLatch::new(&client, ELECTION).join(), work));
            Self { client, begun, task }
        }

        async fn next_work(&mut self) -> Work {
            soon(self.begun.recv()).await.unwrap()
        }
    }

    #[tokio::test]
    async fn leader_that_is_deposed_while_connected_stops_its_work() {
        let server = TestingServer::start().await.unwrap();
        let mut first = Instance::start(&server).await;
        let mut deposed = first.next_work().await;
        let mut second = Instance::start(&server).await;

        let operator = server.connect().await.unwrap();
        let mut lists = operator.watch_children(ELECTION);
        while soon(lists.next_value()).await.unwrap().unwrap().into_value().unwrap().len() < 2 {}
        let leader = LeaderLatch::new(&operator, ELECTION).leader().await.unwrap().unwrap();
        operator.delete(&leader.path, Version::ANY).await.unwrap();

        let successor = second.next_work().await;
        soon(deposed.finish.closed()).await;

        successor.finish.send(()).unwrap();
        assert!(first.next_work().await.epoch > successor.epoch);
    }

    #[tokio::test]
    async fn work_pauses_without_a_connection_and_fails_with_the_session() {
        let server = TestingServer::start().await.unwrap();
        let mut leader = Instance::start(&server).await;
        let mut paused = leader.next_work().await;

        server.stop().await;
        soon(paused.finish.closed()).await;
        server.restart().await.unwrap();
        let resumed = leader.next_work().await;
        assert_eq!(resumed.epoch, paused.epoch);

        assert!(server.expire(leader.client.session_id()).await);
        assert!(leader.task.await.unwrap().unwrap_err().is_session_over());
        assert!(resumed.finish.is_closed());
    }
}
