//! Replies that are large for the speed of their connection.

use std::time::Duration;

use znode::proto::OpCode;
use znode::{ConnectOptions, CreateMode, ErrorKind, State};

use crate::fixture::{Fixture, soon};
use znode_tests::support::Wire;

/// Almost as much data as a server stores in one node by default.
const LARGE: usize = 1_000_000;

#[tokio::test]
async fn reply_arrives_even_if_it_takes_longer_than_the_session_timeout() {
    let fixture = Fixture::ignoring_stalls().await;
    let wire = Wire::tcp();
    let options = ConnectOptions::new().connector(wire.clone());
    let client = fixture.connect_with(options.session_timeout(Duration::from_secs(1))).await;
    soon(client.create("/large", vec![7; LARGE], CreateMode::Persistent)).await.unwrap();
    wire.slow(LARGE / 2); // this reply takes two seconds
    let (data, _) = soon(client.get_data("/large")).await.unwrap();
    assert_eq!(data.len(), LARGE);
    assert_eq!((client.state(), wire.attempts()), (State::Connected, 1));
}

/// Each of these replies breaks its connection.
#[tokio::test]
async fn client_gives_up_a_read_whose_reply_is_too_large() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    soon(client.create("/large", vec![7; LARGE], CreateMode::Persistent)).await.unwrap();
    wire.cut_within_frames(LARGE / 2);
    let read = client.retry_idempotent(|| client.get_data("/large"));
    let error = soon(read).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::AnswerTooLarge);
    assert!(error.to_string().contains("probably too large"), "{error}");
    assert!(wire.count(OpCode::GetData) <= 6);
    soon(client.exists("/large")).await.unwrap().expect("other requests are answered");
}

/// Both requests have the same operation and the same length.
#[tokio::test]
async fn client_gives_up_a_large_read_although_similar_reads_succeed() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    soon(client.create("/small", "", CreateMode::Persistent)).await.unwrap();
    soon(client.create("/large", vec![7; LARGE], CreateMode::Persistent)).await.unwrap();
    wire.cut_within_frames(LARGE / 2);
    let read = client.retry_idempotent(|| async {
        client.get_data("/small").await?;
        client.get_data("/large").await
    });
    assert_eq!(soon(read).await.unwrap_err().kind(), ErrorKind::AnswerTooLarge);
}
