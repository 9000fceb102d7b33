//! The ACLs of copied nodes: a copy allows other clients no more than its original does.

use znode::__private::marked_acl;
use znode::{Acl, Client, ConnectOptions, CreateMode, ErrorKind, Outcome, Perms, Tree, Version};

use crate::fixture::{Fixture, soon};

async fn login(fixture: &Fixture, user: &str) -> Client {
    fixture.connect_with(ConnectOptions::new().auth("digest", format!("{user}:secret"))).await
}

async fn make(client: &Client, path: &str, acl: &[Acl]) {
    soon(client.create_with_acl(path, "data", CreateMode::Persistent, acl)).await.unwrap();
}

async fn acl_of(client: &Client, path: &str) -> Vec<Acl> {
    soon(client.get_acl(path)).await.unwrap().0
}

/// Returns whether a client can read a node, and whether it can write it.
async fn access(client: &Client, path: &str) -> (bool, bool) {
    let reads = soon(client.get_data(path)).await.is_ok();
    (reads, soon(client.set_data(path, "new", Version::ANY)).await.is_ok())
}

/// Creates an open node with a secret and a published child, and returns their owner.
async fn owner_of_a_tree(fixture: &Fixture) -> Client {
    let owner = login(fixture, "ann").await;
    make(&owner, "/app", &[Acl::open()]).await;
    make(&owner, "/app/key", &[Acl::creator_all()]).await;
    make(&owner, "/app/rate", &[Acl::creator_all(), Acl::read_only()]).await;
    owner
}

#[tokio::test]
async fn copy_allows_strangers_only_what_its_original_and_the_default_acl_allow() {
    let fixture = Fixture::start().await;
    let owner = owner_of_a_tree(&fixture).await;
    let stranger = fixture.connect().await;
    let tree: Tree = soon(owner.export("/app")).await.unwrap().to_string().parse().unwrap();

    let (nothing, reads, all) = ((false, false), (true, false), (true, true));
    for (to, default_acl, expected) in [
        ("/open", vec![Acl::open()], [all, nothing, reads]),
        ("/published", vec![Acl::creator_all(), Acl::read_only()], [reads, nothing, reads]),
        ("/private", vec![Acl::creator_all()], [nothing; 3]),
    ] {
        soon(owner.with_default_acl(default_acl).import(to, &tree)).await.unwrap();
        for (name, expected) in ["", "/key", "/rate"].into_iter().zip(expected) {
            let path = format!("{to}{name}");
            assert_eq!(access(&stranger, &path).await, expected, "{path}");
            assert_eq!(access(&owner, &path).await, all, "{path}");
        }
    }
}

#[tokio::test]
async fn copy_is_refused_before_any_write_if_the_acl_of_a_node_is_not_known() {
    let fixture = Fixture::start().await;
    let owner = owner_of_a_tree(&fixture).await;
    let stranger = fixture.connect().await;

    for (client, from, reason) in
        [(&owner, "/app", "must choose"), (&stranger, "/app/rate", "hidden")]
    {
        let error = soon(client.copy_all(from, "/copy")).await.unwrap_err();
        assert_eq!((error.kind(), error.outcome()), (ErrorKind::InvalidAcl, Outcome::NotSent));
        assert!(error.to_string().contains(reason), "{error}");
    }
    assert_eq!(soon(owner.exists("/copy")).await.unwrap(), None);

    // The remedy for hidden hashes.
    let reader = login(&fixture, "bob").await.with_default_acl(vec![Acl::creator_all()]);
    soon(reader.copy_all("/app/rate", "/copy")).await.unwrap();
    assert_eq!(access(&reader, "/copy").await, (true, true));
}

#[tokio::test]
async fn read_only_nodes_stay_read_only_and_only_a_login_can_copy_their_children() {
    let fixture = Fixture::start().await;
    let anybody = fixture.connect().await;
    make(&anybody, "/frozen", &[Acl::open()]).await;
    make(&anybody, "/frozen/n-0000000003", &[Acl::read_only()]).await;
    soon(anybody.set_acl("/frozen", &[Acl::read_only()], Version::ANY)).await.unwrap();

    soon(anybody.copy_all("/frozen/n-0000000003", "/leaf")).await.unwrap();
    assert_eq!(acl_of(&anybody, "/leaf").await, [Acl::read_only()]);
    let error = soon(anybody.copy_all("/frozen", "/copy")).await.unwrap_err();
    assert_eq!((error.kind(), error.outcome()), (ErrorKind::NoAuth, Outcome::Rejected));

    let client = login(&fixture, "ann").await;
    soon(client.copy_all("/frozen", "/copy")).await.unwrap();
    let original = soon(client.export("/frozen")).await.unwrap();
    assert_eq!(soon(client.export("/copy")).await.unwrap(), original);
}

#[tokio::test]
async fn copy_of_a_container_can_be_written_and_has_no_mark() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let shared = Acl::new(Perms::READ | Perms::WRITE | Perms::ADMIN, "world", "anyone").unwrap();

    for (from, to, acl) in [("/a", "/b", [Acl::open()]), ("/c", "/d", [shared])] {
        make(&client, from, &marked_acl(&acl)).await;
        soon(client.copy_all(from, to)).await.unwrap();
        assert_eq!(acl_of(&client, to).await, acl);
    }
}
