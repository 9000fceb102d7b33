//! Long queues of locks, whose waiters ask for single nodes. Before 3.6, they have no `multi_read`.

use znode::ConnectOptions;
use znode::proto::OpCode;
use znode_recipes::ReadWriteLock;
use znode_tests::support::{Crowd, Wire, soon};

use super::{connect, variable};

#[tokio::test]
#[ignore = "needs an older Apache ZooKeeper"]
async fn writers_of_a_long_queue_wait_for_a_downgraded_writer_and_share_their_lists() {
    let other = connect().await;
    let wire = Wire::tcp();
    let address = format!("{}{}", variable("ZNODE_TEST_CONNECT"), other.chroot());
    let client =
        soon(ConnectOptions::new().connector(wire.clone()).connect(&address)).await.unwrap();
    // The session learns what the server lacks before its requests are counted.
    let lock = ReadWriteLock::new(&client, "/lock");
    soon(soon(lock.write()).await.unwrap().release()).await.unwrap();

    // In the second round, the session knows whether the server has `multi_read`.
    for _ in 0..2 {
        let writer = soon(ReadWriteLock::new(&other, "/lock").write()).await.unwrap();
        let mut crowd = Crowd::gather(&client, &wire, || lock.write()).await;
        let reader = crowd.assert_waits_after(soon(writer.downgrade())).await.unwrap();

        let lists = wire.count(OpCode::GetChildren);
        soon(reader.release()).await.unwrap();
        crowd.assert_served(Crowd::LEN / 4).await;
        assert_eq!(wire.count(OpCode::GetChildren), lists);
        crowd.assert_served(Crowd::LEN - Crowd::LEN / 4).await;
    }
}
