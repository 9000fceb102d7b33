//! Copies of trees that are read twice. These tests run on our server only, because the Apache
//! server of the suites has little memory.

use znode::{Acl, Client, CreateMode, ErrorKind, Outcome, Perms, Tree, Version};
use znode_testing::TestingServer;

use crate::fixture::soon;

/// Creates `/t`, which is too large for the memory of a copy, with a queue at its end.
async fn make_large_tree(client: &Client) {
    for path in ["/t", "/t/z", "/t/z/n-0000000007"] {
        soon(client.create(path, "", CreateMode::Persistent)).await.unwrap();
    }
    for child in 0..40_u8 {
        let path = format!("/t/{child:02}");
        soon(client.create(&path, vec![child; 500_000], CreateMode::Persistent)).await.unwrap();
    }
}

#[tokio::test]
async fn large_tree_can_be_copied_into_itself_but_not_onto_itself() {
    let server = TestingServer::start().await.unwrap();
    let client = server.connect().await.unwrap();
    make_large_tree(&client).await;
    let tree = soon(client.export("/t")).await.unwrap();

    for existing in ["/t", "/t/z"] {
        let error = soon(client.copy_all("/t", existing)).await.unwrap_err();
        assert_eq!((error.kind(), error.outcome()), (ErrorKind::NodeExists, Outcome::Rejected));
    }

    soon(client.copy_all("/t", "/t/z/copy")).await.unwrap();
    assert!(soon(client.export("/t/z/copy")).await.unwrap() == tree);
    let next = client.create("/t/z/copy/z/n-", "", CreateMode::PersistentSequential);
    assert_eq!(soon(next).await.unwrap().path, "/t/z/copy/z/n-0000000008");
}

#[tokio::test]
async fn large_copy_writes_nothing_if_its_last_node_cannot_be_read() {
    let server = TestingServer::start().await.unwrap();
    let client = server.connect().await.unwrap();
    make_large_tree(&client).await;
    let unreadable = [Acl::new(Perms::DELETE | Perms::ADMIN, "world", "anyone").unwrap()];
    soon(client.set_acl("/t/z/n-0000000007", &unreadable, Version::ANY)).await.unwrap();

    let error = soon(client.copy_all("/t", "/u")).await.unwrap_err();
    assert_eq!((error.kind(), error.outcome()), (ErrorKind::NoAuth, Outcome::Rejected));
    assert_eq!(soon(client.exists("/u")).await.unwrap(), None);
}

#[tokio::test]
async fn large_copy_gives_each_of_many_read_only_parents_its_acl() {
    let server = TestingServer::start().await.unwrap();
    let client = server.connect().await.unwrap().with_default_acl(vec![Acl::open()]);
    soon(client.add_auth("digest", "ann:secret")).await.unwrap();
    let data = "x".repeat(15_000);
    let parent = |nth| format!("/{nth:04}\t\tworld:anyone:r\n/{nth:04}/child\t{data}\n");
    let parents: String = (0..1_300).map(parent).collect();
    let tree: Tree = format!("znode-tree 2\n/\t\tworld:anyone:r\n{parents}").parse().unwrap();
    soon(client.import("/frozen", &tree)).await.unwrap();

    soon(client.copy_all("/frozen", "/copy")).await.unwrap();
    assert!(soon(client.export("/copy")).await.unwrap() == tree);
}

/// Otherwise the client would remember all parents until the end of the copy.
#[tokio::test]
async fn large_copy_completes_early_parents_before_it_creates_its_last_node() {
    let server = TestingServer::start().await.unwrap();
    let client = server.connect().await.unwrap().with_default_acl(vec![Acl::open()]);
    soon(client.add_auth("digest", "app:secret")).await.unwrap();

    // Each read-only parent waits for its last ACL. The first one also waits for its sequence
    // counter, whose advance shows in its `pzxid`.
    let data = "x".repeat(15_000);
    let parent = |nth| format!("/{nth:04}\t\tworld:anyone:r\n/{nth:04}/child\t{data}\n");
    let parents: String = (1..1_300).map(parent).collect();
    let queue = "/0000\t\n/0000/n-0000000007\t\n";
    let tree: Tree = format!("znode-tree 2\n/\t\n{queue}{parents}").parse().unwrap();
    soon(client.import("/frozen", &tree)).await.unwrap();

    soon(client.copy_all("/frozen", "/copy")).await.unwrap();

    let first = soon(client.exists("/copy/0000")).await.unwrap().unwrap();
    let last = soon(client.exists("/copy/1299/child")).await.unwrap().unwrap();
    assert!(first.pzxid < last.czxid, "the first parent was completed only at the end");
    let next = client.create("/copy/0000/n-", "", CreateMode::PersistentSequential);
    assert_eq!(soon(next).await.unwrap().path, "/copy/0000/n-0000000008");
}
