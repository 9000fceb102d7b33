//! What the holder of a lock can write, and a former holder cannot.

use znode::proto::OpCode;
use znode::{Acl, CreateMode, ErrorKind, Op, OpResult, Outcome, Version};
use znode_recipes::{LockError, LockErrorKind, Mutex, RecipeError};

use crate::fixture::{Fixture, LOCK, delete, soon};

const PERSISTENT: CreateMode = CreateMode::Persistent;

#[tokio::test]
async fn lock_holder_can_use_all_guarded_operations() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    let writer = guard.client();
    let created = soon(writer.create("/a", "1", PERSISTENT)).await.unwrap();
    assert_eq!(created.path, "/a");
    let sequential = writer.create("/a/n-", "", CreateMode::PersistentSequential);
    assert_eq!(soon(sequential).await.unwrap().path, "/a/n-0000000000");
    let open = [Acl::open()];
    soon(writer.create_with_acl("/b", "", PERSISTENT, &open)).await.unwrap();
    let stat = soon(writer.set_data("/a", "2", 0)).await.unwrap();
    assert_eq!(stat.version, Version(1));
    soon(writer.delete("/b", Version::ANY)).await.unwrap();
    let results = soon(writer.multi([
        Op::check("/a", 1),
        Op::set_data("/a", "3", 1),
        Op::delete("/a/n-0000000000", Version::ANY),
    ]));
    let results = results.await.unwrap();
    assert!(
        matches!(&results[..], [OpResult::Checked, OpResult::DataSet(_), OpResult::Deleted]),
        "{results:?}"
    );
    assert_eq!(soon(writer.multi([])).await.unwrap(), []);
    let (data, stat) = soon(client.get_data("/a")).await.unwrap();
    assert_eq!((&data[..], stat.num_children), (&b"3"[..], 0));
    guard.release().await.unwrap();
}

#[tokio::test]
async fn guarded_writes_return_the_original_client_error() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    let writer = guard.client();
    let error = soon(writer.set_data("/none", "", Version::ANY)).await.unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::Client, "a missing node is not a missing lock");
    assert_eq!(error.client_error().unwrap().kind(), ErrorKind::NoNode);
    assert_eq!((error.op_index(), error.outcome()), (Some(0), Outcome::Rejected));
    let ops = [Op::create("/a", "", PERSISTENT), Op::create("/a", "", PERSISTENT)];
    let error = soon(writer.multi(ops)).await.unwrap_err();
    assert_eq!(error.client_error().unwrap().kind(), ErrorKind::NodeExists);
    assert_eq!(error.op_index(), Some(1));
    let error = soon(writer.delete("not a path", Version::ANY)).await.unwrap_err();
    assert_eq!(error.client_error().unwrap().kind(), ErrorKind::InvalidPath);
    assert_eq!((error.op_index(), error.outcome()), (Some(0), Outcome::NotSent));
    guard.release().await.unwrap();
}

#[tokio::test]
async fn guarded_writes_fail_after_the_node_of_the_lock_was_deleted() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    soon(client.create("/a", "before", PERSISTENT)).await.unwrap();
    let guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    let writer = guard.client();
    delete(&other, guard.path()).await.unwrap();
    // The write fails even if the guard has not noticed the deletion yet.
    let error = soon(writer.set_data("/a", "after", Version::ANY)).await.unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::LockLost);
    assert_eq!(error.op_index(), None);
    assert_ne!(error.outcome(), Outcome::Unknown);
    let error = soon(writer.create("/b", "", PERSISTENT)).await.unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::LockLost);
    let error = soon(writer.delete("/a", Version::ANY)).await.unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::LockLost);
    let error = soon(writer.multi([])).await.unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::LockLost);
    let (data, stat) = soon(other.get_data("/a")).await.unwrap();
    assert_eq!((&data[..], stat.version), (&b"before"[..], Version(0)));
    assert_eq!(soon(other.exists("/b")).await.unwrap(), None);
}

/// The write arrives after another client has got the lock and has written to the same node.
#[tokio::test]
async fn late_guarded_write_of_a_former_lock_holder_fails() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    soon(client.create("/a", "before", PERSISTENT)).await.unwrap();
    let guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    let other = fixture.connect().await;
    wire.stall();
    let write = guard.client().set_data("/a", "after", Version::ANY);
    delete(&other, guard.path()).await.unwrap();
    let next = soon(Mutex::new(&other, LOCK).lock()).await.unwrap();
    soon(next.client().set_data("/a", "next", Version::ANY)).await.unwrap();
    wire.resume();
    assert_eq!(soon(write).await.unwrap_err().kind(), LockErrorKind::LockLost);
    let (data, _) = soon(other.get_data("/a")).await.unwrap();
    assert_eq!(&data[..], b"next");
}

#[tokio::test]
async fn a_guarded_write_fails_after_the_lock_was_lost() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    fixture.end_session(&client, &wire).await;
    soon(guard.lost()).await;
    let error = soon(guard.client().create("/a", "", PERSISTENT)).await.unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::LockLost);
    assert!(error.is_session_over());
    let other = fixture.connect().await;
    assert_eq!(soon(other.exists("/a")).await.unwrap(), None);
}

#[tokio::test]
async fn guarded_client_cannot_write_after_its_lock_was_released() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let mutex = Mutex::new(&client, LOCK);
    let guard = soon(mutex.lock()).await.unwrap();
    let writer = guard.client();
    guard.release().await.unwrap();
    // The old guarded client cannot write even if the same client has taken the lock again.
    let again = soon(mutex.lock()).await.unwrap();
    let error = soon(writer.create("/a", "", PERSISTENT)).await.unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::LockLost);
    soon(again.client().create("/a", "", PERSISTENT)).await.unwrap();
    drop(again);
}

#[tokio::test]
async fn guarded_writes_succeed_after_the_data_of_the_lock_node_changed() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    soon(client.set_data(guard.path(), "a note", Version::ANY)).await.unwrap();
    soon(guard.client().create("/a", "", PERSISTENT)).await.unwrap();
    guard.release().await.unwrap();
}

#[tokio::test]
async fn guarded_write_has_an_unknown_outcome_if_its_reply_is_lost() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    wire.cut_before_reply(OpCode::Multi);
    let error = soon(guard.client().create("/a", "", PERSISTENT)).await.unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::Client);
    assert_eq!(error.outcome(), Outcome::Unknown);
    assert_eq!(wire.count(OpCode::Multi), 1, "it is not sent again");
    guard.release().await.unwrap();
}

#[tokio::test]
async fn retried_transaction_stays_unknown_if_a_later_attempt_finds_the_lock_lost() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();

    wire.cut_before_reply(OpCode::Multi);
    let attempt = || {
        client.transact(async |tx| {
            if tx.get("/done").await?.is_some() {
                client.delete(guard.path(), Version::ANY).await?;
            }
            guard.client().check_in(&tx).unwrap();
            tx.set("/done", "yes");
            Ok(())
        })
    };
    let error = soon(client.retry_idempotent(attempt)).await.unwrap_err();

    assert!(error.to_string().ends_with("may have taken effect"), "{error}");
    assert_eq!(RecipeError::from(error.clone()).outcome(), Outcome::Unknown);
    let error = LockError::from(error);
    assert_eq!((error.kind(), error.outcome()), (LockErrorKind::LockLost, Outcome::Unknown));
}
