//! A long queue of our writers behind another library's writer that downgrades, on Apache's server.

use znode::ConnectOptions;
use znode_recipes::ReadWriteLock;
use znode_tests::support::{Apache, Crowd, Wire, soon};

use super::worker::{Others, Worker};

const LOCK: &str = "/lock";

async fn assert_writers_wait_for_the_reader(others: Others) {
    let apache = Apache::start(tempfile::tempdir().unwrap(), &[], "");
    let mut worker = Worker::start(others, &apache.address, "read-write", LOCK).await;
    let wire = Wire::tcp();
    let options = ConnectOptions::new().connector(wire.clone());
    let client = soon(options.connect(&apache.address)).await.unwrap();

    worker.run("write").await;
    let mut crowd =
        Crowd::gather(&client, &wire, || ReadWriteLock::new(&client, LOCK).write()).await;
    crowd.assert_waits_after(worker.run("downgrade")).await;
    worker.run("release").await;
    crowd.assert_served(Crowd::LEN).await;

    // The other library understands the names of our writer, and of the reader that replaces it.
    let writer = soon(ReadWriteLock::new(&client, LOCK).write()).await.unwrap();
    assert_eq!(worker.run("try-write").await, ["busy"]);
    let reader = soon(writer.downgrade()).await.unwrap();
    assert_eq!(worker.run("try-write").await, ["busy"]);
    soon(reader.release()).await.unwrap();
    assert_eq!(worker.run("try-write").await, ["free"]);
    worker.end().await;
}

#[tokio::test]
#[ignore = "needs Apache ZooKeeper and Curator"]
async fn our_writers_wait_for_curators_downgraded_writer() {
    assert_writers_wait_for_the_reader(Others::Curator).await;
}

#[tokio::test]
#[ignore = "needs Apache ZooKeeper and the last release"]
async fn our_writers_wait_for_a_downgraded_writer_of_the_last_release() {
    assert_writers_wait_for_the_reader(Others::Released).await;
}
