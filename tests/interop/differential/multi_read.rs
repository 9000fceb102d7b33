//! Both servers refuse the same requests at the limits of `multiRead`.

use tempfile::TempDir;
use znode::{Client, CreateMode, ErrorKind, ReadOp};
use znode_testing::{InstanceSpec, TestingServer};
use znode_tests::support::{Apache, soon};

const LIMITS: [&str; 2] = ["multiRead.maxOps=5", "multiRead.maxResponseBytes=300"];

#[tokio::test]
#[ignore = "needs Apache ZooKeeper"]
async fn both_servers_have_the_same_limits_for_a_multi_read() {
    let apache = Apache::start(TempDir::new().unwrap(), &LIMITS.map(String::from), "");
    let spec = InstanceSpec::new().zoo_cfg(&LIMITS.join("\n")).unwrap();
    let ours = TestingServer::start_with(spec).await.unwrap();

    for address in [apache.address.clone(), ours.connect_string()] {
        let client = soon(Client::connect(&address)).await.unwrap();
        // The name of the child counts 100 bytes, as the data of its parent does.
        let child = format!("/node/{}", "\u{fc}".repeat(96));
        for (path, len) in [("/node", 100), (&child, 0), ("/byte", 1)] {
            soon(client.create(path, vec![7; len], CreateMode::Persistent)).await.unwrap();
        }

        let [data, byte, missing] = ["/node", "/byte", "/missing"].map(ReadOp::get_data);
        let names = ReadOp::get_children("/node");
        for (reads, is_allowed) in [
            (vec![&missing; 5], true),
            (vec![&missing; 6], false),
            (vec![&data, &data, &data, &missing], true),
            (vec![&data, &data, &data, &byte], false),
            (vec![&names, &names, &data], true),
            (vec![&names, &names, &data, &byte], false),
        ] {
            let result = soon(client.multi_read(reads.iter().copied().cloned())).await;
            let expected = (!is_allowed).then_some(ErrorKind::BadArguments);
            assert_eq!(result.err().map(|error| error.kind()), expected, "{address}: {reads:?}");
        }
    }
}

/// Apache's server sends the results up to the limit together with its refusal.
#[tokio::test]
#[ignore = "needs Apache ZooKeeper"]
async fn client_gets_the_reply_on_both_sides_of_the_default_limit_of_bytes() {
    let apache = Apache::start(TempDir::new().unwrap(), &[], "-Xmx1g");
    let ours = TestingServer::start_with(InstanceSpec::new().like_apache()).await.unwrap();

    for address in [apache.address.clone(), ours.connect_string()] {
        let client = soon(Client::connect(&address)).await.unwrap();
        soon(client.create("/node", vec![7; 512 * 1024], CreateMode::Persistent)).await.unwrap();
        let read = |count| soon(client.multi_read(vec![ReadOp::get_data("/node"); count]));

        assert_eq!(read(128).await.unwrap().len(), 128, "{address}");
        let refusal = read(129).await.err().map(|error| error.kind());
        assert_eq!(refusal, Some(ErrorKind::BadArguments), "{address}");
    }
}
