//! What an error keeps when its outcome becomes unknown, and errors whose outcome stays known.

use std::future::ready;

use znode::__private::advance_sequence;
use znode::CreateMode::Persistent;
use znode::{Acl, Client, Error, ErrorKind, Op, Outcome, RetryPolicy, Tree, Version};
use znode_recipes::{LockErrorKind, MultiLock, Mutex, RecipeError};
use znode_testing::TestingServer;
use znode_tests::support::soon;

use super::{MOMENT, WARNING};

async fn start() -> (TestingServer, Client) {
    let server = TestingServer::start().await.unwrap();
    let client = server.connect().await.unwrap();
    (server, client)
}

/// Returns the error of a write whose first attempt has lost its reply.
async fn after_lost_reply(client: &Client, second: Error) -> Error {
    let first = Error::new(ErrorKind::ConnectionLoss, second.op(), Outcome::Unknown);
    let mut errors = [first, second].into_iter();
    let write = || ready(Err::<(), _>(errors.next().unwrap()));
    let policy = RetryPolicy::exponential(MOMENT, MOMENT).attempts_max(2);
    policy.run_if(client, |_| true, write).await.unwrap_err()
}

#[tokio::test(start_paused = true)]
async fn refusal_after_a_lost_reply_keeps_its_kind_index_path_and_reason() {
    let (_server, client) = start().await;
    client.create_with_acl("/closed", "", Persistent, &[Acl::read_only()]).await.unwrap();

    for (op, kind) in [
        (Op::create("/closed/child", "", Persistent), ErrorKind::NoAuth),
        (Op::create_with_acl("/a", "", Persistent, &[Acl::creator_all()]), ErrorKind::InvalidAcl),
        (Op::delete("/zookeeper", Version::ANY), ErrorKind::BadArguments),
    ] {
        let refusal = client.multi([Op::check("/", Version::ANY), op]).await.unwrap_err();
        let error = after_lost_reply(&client, refusal.clone()).await;
        assert_eq!(error.outcome(), Outcome::Unknown);
        assert_eq!((error.kind(), error.op_index(), error.path()), (kind, Some(1), refusal.path()));
        assert_eq!(error.to_string(), format!("{refusal}; the operation {WARNING}"));
        assert_eq!(RecipeError::from(error).outcome(), Outcome::Unknown);
    }
}

#[tokio::test(start_paused = true)]
async fn error_after_a_lost_reply_neither_advises_a_retry_nor_denies_the_write() {
    let (_server, client) = start().await;
    for (kind, outcome) in [
        (ErrorKind::Overloaded, Outcome::NotSent),
        (ErrorKind::Overloaded, Outcome::Rejected),
        (ErrorKind::ConnectionLoss, Outcome::NotSent),
        (ErrorKind::QuotaExceeded, Outcome::Rejected),
        (ErrorKind::Conflict, Outcome::Rejected),
    ] {
        let error = after_lost_reply(&client, Error::new(kind, "multi", outcome)).await;
        assert!(!error.is_safe_to_retry(), "{error}");
        for denial in ["not sent", "nothing was written", "later"] {
            assert!(!error.to_string().contains(denial), "{error}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn calls_on_a_lost_lock_are_not_sent() {
    let (server, client) = start().await;
    let guards = MultiLock::new().mutex(&Mutex::new(&client, "/lock")).lock().await.unwrap();
    assert!(server.expire(client.session_id()).await);
    soon(guards.lost()).await;

    for error in [
        guards[0].client().create("/a", "", Persistent).await.unwrap_err(),
        guards[0].run(ready(())).await.unwrap_err(),
        guards.run(ready(())).await.unwrap_err(),
    ] {
        assert_eq!((error.kind(), error.outcome()), (LockErrorKind::LockLost, Outcome::NotSent));
    }
}

#[tokio::test(start_paused = true)]
async fn run_that_was_never_polled_does_not_deny_a_queued_write() {
    let (server, client) = start().await;
    let guard = Mutex::new(&client, "/lock").lock().await.unwrap();
    let run = guard.run(guard.client().create("/a", "", Persistent));
    client.delete(guard.path(), Version::ANY).await.unwrap();
    soon(guard.lost()).await;

    assert!(server.node("/a").await.is_some());
    assert_eq!(run.await.unwrap_err().outcome(), Outcome::Unknown);
}

#[tokio::test(start_paused = true)]
async fn refusal_of_the_first_write_stays_rejected() {
    let (_server, client) = start().await;
    let tree: Tree = "znode-tree 1\n/\ta\n/child\tb\n".parse().unwrap();
    client.import("/closed", &tree).await.unwrap();
    client.set_acl("/closed", &[Acl::read_only()], Version::ANY).await.unwrap();

    for error in [
        client.import("/closed/copy", &tree).await.unwrap_err(),
        client.delete_all("/closed").await.unwrap_err(),
        client.delete_guaranteed("/closed/child").await.unwrap_err(),
        // The command's import goes on after this refusal.
        advance_sequence(&client, "/closed", 9).await.unwrap_err(),
    ] {
        assert_eq!((error.kind(), error.outcome()), (ErrorKind::NoAuth, Outcome::Rejected));
    }
}
