//! Lost replies after which a node only seems to show the outcome of a write. These tests run on
//! our server only, on a paused clock.

use znode::__private::{Proved, Witness};
use znode::proto::OpCode;
use znode::{Acl, CreateMode, ErrorKind, Outcome, Perms, Version};
use znode_testing::TestingServer;
use znode_tests::support::{Wire, connect_wired, soon};

/// Waits until the client has given up its stalled connection, and lets it use the next one.
async fn end_silence(wire: &Wire) {
    wire.until_attempts(2).await;
    wire.resume();
}

#[tokio::test(start_paused = true)]
async fn create_proven_does_not_return_the_new_node_of_another_session() {
    let server = TestingServer::start().await.unwrap();
    let (client, wire) = connect_wired(&server).await;
    let other = server.connect().await.unwrap();
    other.create("/a", "", CreateMode::Ephemeral).await.unwrap();

    wire.cut_before_reply(OpCode::Create2);
    let error = soon(client.create_proven("/a", "", CreateMode::Ephemeral)).await.unwrap_err();
    assert_eq!(error.outcome(), Outcome::Unknown);
}

/// The silent server may execute the request after the older node was deleted.
#[tokio::test(start_paused = true)]
async fn older_node_proves_nothing_about_a_create_that_may_be_late() {
    let server = TestingServer::start().await.unwrap();
    let (client, wire) = connect_wired(&server).await;
    client.create("/a", "", CreateMode::Ephemeral).await.unwrap();

    wire.stall();
    let creating = soon(client.create_proven("/a", "", CreateMode::Ephemeral));
    let (created, ()) = tokio::join!(creating, end_silence(&wire));
    assert_eq!(created.unwrap_err().outcome(), Outcome::Unknown);
}

/// The silent server may execute the first attempt after the ACL has changed.
#[tokio::test(start_paused = true)]
async fn refused_second_attempt_proves_nothing_about_a_write_that_may_be_late() {
    let server = TestingServer::start().await.unwrap();
    let (client, wire) = connect_wired(&server).await;
    let acl = [Acl::new(Perms::READ | Perms::ADMIN, "world", "anyone").unwrap()];
    let read = client.create_with_acl("/a", "", CreateMode::Persistent, &acl).await.unwrap().stat;

    wire.stall();
    let writing = soon(client.set_data_proven("/a", "ours", &read));
    let (written, ()) = tokio::join!(writing, end_silence(&wire));
    assert_eq!(written.unwrap_err().outcome(), Outcome::Unknown);
}

#[tokio::test(start_paused = true)]
async fn write_that_was_overwritten_is_not_reported_as_rejected() {
    let server = TestingServer::start().await.unwrap();
    let (client, wire) = connect_wired(&server).await;
    let other = server.connect().await.unwrap();
    let read = client.create("/a", "", CreateMode::Persistent).await.unwrap().stat;

    wire.cut_before_reply(OpCode::SetData);
    wire.refuse();
    let overwrite = async {
        wire.until_cut().await;
        other.set_data("/a", "theirs", Version(1)).await.unwrap();
        wire.admit();
    };
    let (written, ()) = tokio::join!(soon(client.set_data_proven("/a", "ours", &read)), overwrite);
    assert_eq!(written.unwrap_err().outcome(), Outcome::Unknown);
}

#[tokio::test(start_paused = true)]
async fn delete_all_has_an_unknown_outcome_if_its_session_ends_after_a_lost_reply() {
    let server = TestingServer::start().await.unwrap();
    let (client, wire) = connect_wired(&server).await;
    client.create("/a", "", CreateMode::Persistent).await.unwrap();

    wire.cut_before_reply(OpCode::Multi);
    wire.refuse();
    assert_eq!(soon(client.delete_all("/a")).await.unwrap_err().outcome(), Outcome::Unknown);
}

#[tokio::test(start_paused = true)]
async fn write_whose_node_is_deleted_after_a_lost_reply_reports_the_lost_reply() {
    let server = TestingServer::start().await.unwrap();
    let (client, wire) = connect_wired(&server).await;
    let other = server.connect().await.unwrap();
    let read = client.create("/a", "", CreateMode::Persistent).await.unwrap().stat;

    wire.cut_before_reply(OpCode::SetData);
    let deletion = wire.before(OpCode::Sync, 1, async || other.delete_all("/a").await.unwrap());
    let (written, ()) = tokio::join!(soon(client.set_data_proven("/a", "ours", &read)), deletion);
    let error = written.unwrap_err();
    assert_eq!((error.kind(), error.outcome()), (ErrorKind::ConnectionLoss, Outcome::Unknown));
}

#[tokio::test(start_paused = true)]
async fn transaction_is_not_repeated_after_a_conflict_with_its_own_late_commit() {
    let server = TestingServer::start().await.unwrap();
    let (client, wire) = connect_wired(&server).await;
    client.create("/a", "", CreateMode::Persistent).await.unwrap();

    let appending = client.transact(|transaction| async move {
        let data = transaction.get("/a").await?.unwrap();
        transaction.set("/a", [&data[..], b"x"].concat());
        Ok(())
    });
    let late_commit = wire.before(OpCode::Multi, 1, async || {
        wire.until_attempts(2).await;
        wire.cut();
        wire.duplicate(OpCode::Multi);
    });
    let (appended, ()) = tokio::join!(soon(appending), late_commit);
    assert_eq!(client.get_data("/a").await.unwrap().0, "x");
    assert_eq!(appended.unwrap_err().outcome(), Outcome::Unknown);
}

#[tokio::test(start_paused = true)]
async fn transaction_that_only_creates_is_not_sent_again_after_a_lost_reply() {
    let server = TestingServer::start().await.unwrap();
    let (client, wire) = connect_wired(&server).await;
    client.create("/a", "", CreateMode::Persistent).await.unwrap();

    wire.cut_before_reply(OpCode::Multi);
    let creating = client.transact(|transaction| async move {
        transaction.create("/a/item-", "", CreateMode::PersistentSequential);
        Ok(())
    });
    assert_eq!(soon(creating).await.unwrap_err().outcome(), Outcome::Unknown);
    assert_eq!(client.get_children("/a").await.unwrap().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn transaction_that_only_reads_needs_no_proof_after_a_lost_reply() {
    let server = TestingServer::start().await.unwrap();
    let (client, wire) = connect_wired(&server).await;
    client.create("/a", "", CreateMode::Persistent).await.unwrap();
    client.create("/b", "", CreateMode::Persistent).await.unwrap();

    wire.cut_before_reply(OpCode::Multi);
    let reading = client.transact(|transaction| async move {
        transaction.get("/a").await?;
        transaction.get("/b").await
    });
    soon(reading).await.unwrap();
    assert_eq!(wire.count(OpCode::Multi), 2);
}

#[tokio::test(start_paused = true)]
async fn deleted_witness_proves_nothing() {
    let server = TestingServer::start().await.unwrap();
    let client = server.connect().await.unwrap();
    client.create("/witnesses", "", CreateMode::Persistent).await.unwrap();
    let mut witness = Witness::new(&client, "/witnesses");
    client.multi([witness.write(0)]).await.unwrap();

    client.delete_all("/witnesses").await.unwrap();
    assert_eq!(soon(witness.prove(&client, 1, 2, None)).await.unwrap(), None);
}

#[tokio::test(start_paused = true)]
async fn fence_whose_reply_is_lost_is_not_taken_for_a_transaction() {
    let server = TestingServer::start().await.unwrap();
    let (client, wire) = connect_wired(&server).await;
    let mut witness = Witness::new(&client, "/");
    wire.stall();
    end_silence(&wire).await;

    wire.cut_before_reply(OpCode::Multi);
    let proved = soon(witness.prove(&client, 0, 1, None)).await.unwrap();
    assert_eq!(proved, Some(Proved { executed: 0, is_fenced: true }));
}
