//! The size that the client estimates for a transaction, which servers must be able to read. These
//! tests run on our server only.

use std::time::Duration;

use znode::__private::check_transaction;
use znode::proto::OpCode;
use znode::sasl::DigestMd5;
use znode::{Acl, ConnectOptions, CreateMode, ErrorKind, Op, Version};
use znode_testing::{InstanceSpec, TestingServer};
use znode_tests::support::{Wire, ignore_stalls, longest_transaction, soon};

#[tokio::test]
async fn each_kind_of_operation_counts_with_its_size_in_the_log() {
    ignore_stalls();
    let ttl = Duration::from_secs(3600);
    let kinds = [
        Op::set_data("/", "", Version::ANY),
        Op::check("/", Version::ANY),
        Op::create("/ttl-", "", CreateMode::PersistentSequentialTtl { ttl }),
    ];

    for op in kinds {
        let directory = tempfile::tempdir().unwrap();
        let spec = InstanceSpec::new().data_dir(directory.path()).force_sync(false);
        let server = TestingServer::start_with(spec).await.unwrap();
        let identity = format!("{}:secret", "user".repeat(5_000));
        let options = ConnectOptions::new()
            .connector(server.connector())
            .auth("digest", identity)
            .default_acl(vec![Acl::open()]);

        // The server writes the long identity into each of these ACLs.
        let acl = [Acl::creator_all()];
        let mut ops =
            vec![Op::create_with_acl("/a-", "", CreateMode::PersistentSequential, &acl); 3];
        ops.extend(vec![op; 100]);
        let client = options.clone().connect("zk").await.unwrap();
        soon(client.multi(ops.clone())).await.unwrap();
        server.stop().await;
        let len = longest_transaction(directory.path());

        // Servers can read twice the length of a request.
        server.restart().await.unwrap();
        let limited = options.request_len_max(len / 2 - 1).connect("zk").await.unwrap();
        assert_eq!(soon(limited.multi(ops)).await.unwrap_err().kind(), ErrorKind::TooLarge);
    }
}

/// Only the server can name the identity of a SASL login.
#[tokio::test(start_paused = true)]
async fn check_asks_for_the_identities_again_after_throttling() {
    let server =
        TestingServer::start_with(InstanceSpec::new().sasl_user("app", "secret")).await.unwrap();
    let wire = Wire::over(server.connector());
    let options = ConnectOptions::new().connector(wire.clone()).request_len_max(10_000);
    let client = options.sasl(DigestMd5::new("app", "secret")).connect("zk").await.unwrap();
    let create = Op::create_with_acl("/a", "", CreateMode::Persistent, &[Acl::creator_all()]);

    wire.throttle(wire.requests()..wire.requests() + 1);
    soon(check_transaction(&client, &[&create; 200])).await.unwrap();
    assert_eq!(wire.count(OpCode::WhoAmI), 2);
}
