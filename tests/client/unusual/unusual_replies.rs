//! Replies that servers rarely send, and results that do not fit their request.

use znode::__private::proto::multi::{MultiResponse, MultiResult};
use znode::__private::proto::replies::NamesReply;
use znode::__private::proto::{ErrorCode, OpCode};
use znode::{CreateMode, ErrorKind, Op, Outcome, ReadOp, Stat, Version};
use znode_tests::support::spawn;

use crate::fixture::soon;
use crate::script::{Peer, Script};

async fn refuse(peer: &mut Peer, op: OpCode, code: ErrorCode) {
    let xid = peer.expect(op).await.xid;
    peer.answer(xid, 5, code).await;
}

async fn send_results(peer: &mut Peer, results: Vec<MultiResult<'_>>) {
    let xid = peer.request().await.xid;
    peer.answer_with(xid, 5, &MultiResponse { results }).await;
}

#[tokio::test(start_paused = true)]
async fn removal_succeeds_if_the_server_no_longer_has_the_watch() {
    let (client, mut peer, _script) = Script::connected().await;
    let read = client.exists_watched("/a");
    refuse(&mut peer, OpCode::Exists, ErrorCode::NoNode).await;
    let (_, watcher) = soon(read).await.unwrap();

    let removal = watcher.remove();
    refuse(&mut peer, OpCode::RemoveWatches, ErrorCode::NoWatcher).await;
    soon(removal).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn create_or_set_gives_up_if_its_node_keeps_coming_and_going() {
    let (client, mut peer, _script) = Script::connected().await;
    let storing =
        spawn(async move { client.create_or_set("/a", "", CreateMode::Persistent).await });

    // The first attempt, and 16 retries.
    for _ in 0..=16 {
        refuse(&mut peer, OpCode::Create2, ErrorCode::NodeExists).await;
        refuse(&mut peer, OpCode::GetAcl, ErrorCode::NoAuth).await;
        refuse(&mut peer, OpCode::SetData, ErrorCode::NoNode).await;
    }
    assert_eq!(soon(storing).await.unwrap().unwrap_err().kind(), ErrorKind::NoNode);
}

#[tokio::test(start_paused = true)]
async fn node_whose_version_has_wrapped_around_is_written() {
    let (client, mut peer, _script) = Script::connected().await;
    let read = Stat { version: Version(-1), ..Stat::default() };
    let writing = spawn(async move { client.set_data_proven("/a", "", &read).await });

    let written = Stat { version: Version(0), ..read };
    send_results(&mut peer, vec![MultiResult::SetData(written), MultiResult::Check]).await;
    assert_eq!(soon(writing).await.unwrap().unwrap(), written);
}

#[tokio::test(start_paused = true)]
async fn write_at_a_wrapped_version_without_its_result_has_an_unknown_outcome() {
    let (client, mut peer, _script) = Script::connected().await;
    let read = Stat { version: Version(-1), ..Stat::default() };
    let writing = spawn(async move { client.set_data_proven("/a", "", &read).await });

    send_results(&mut peer, vec![MultiResult::Check; 2]).await;
    assert_eq!(soon(writing).await.unwrap().unwrap_err().outcome(), Outcome::Unknown);
}

#[tokio::test(start_paused = true)]
async fn multi_read_refuses_too_few_results_and_those_of_writes() {
    let (client, mut peer, _script) = Script::connected().await;
    for results in [vec![], vec![MultiResult::Check]] {
        let reading = client.multi_read([ReadOp::get_data("/a")]);
        send_results(&mut peer, results).await;
        assert_eq!(soon(reading).await.unwrap_err().kind(), ErrorKind::Protocol);
    }
}

#[tokio::test(start_paused = true)]
async fn transaction_with_the_result_of_a_read_has_an_unknown_outcome() {
    let (client, mut peer, _script) = Script::connected().await;
    let deleting = client.multi([Op::delete("/a", Version::ANY)]);
    send_results(&mut peer, vec![MultiResult::GetChildren(NamesReply { names: Vec::new() })]).await;
    assert_eq!(soon(deleting).await.unwrap_err().outcome(), Outcome::Unknown);
}

#[tokio::test(start_paused = true)]
async fn proven_transaction_without_the_result_of_its_witness_has_an_unknown_outcome() {
    let (client, mut peer, _script) = Script::connected().await;
    let committing = spawn(async move { client.multi_proven([], "/").await });
    send_results(&mut peer, vec![MultiResult::Check]).await;
    assert_eq!(soon(committing).await.unwrap().unwrap_err().outcome(), Outcome::Unknown);
}

/// Without a `sync`, reads cannot prove that both nodes were missing at one moment.
#[tokio::test(start_paused = true)]
async fn transaction_that_finds_no_nodes_fails_at_a_read_only_server() {
    let (client, mut peer, _script) = Script::connected().await;
    let reading = client.transact(|transaction| async move {
        transaction.get("/a").await?;
        transaction.get("/b").await
    });
    let replies = async {
        refuse(&mut peer, OpCode::GetData, ErrorCode::NoNode).await;
        refuse(&mut peer, OpCode::GetData, ErrorCode::NoNode).await;
        refuse(&mut peer, OpCode::Sync, ErrorCode::NotReadOnly).await;
        refuse(&mut peer, OpCode::Multi, ErrorCode::NotReadOnly).await;
    };
    let (read, ()) = tokio::join!(soon(reading), replies);
    assert_eq!(read.unwrap_err().kind(), ErrorKind::NotReadOnly);
}
