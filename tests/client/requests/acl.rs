//! Access control lists, and the identities of a client.

use futures::StreamExt;
use znode::proto::OpCode;
use znode::{Acl, ConnectOptions, CreateMode, ErrorKind, Outcome, Perms, State, Version};

use crate::fixture::{Fixture, reconnect, soon};

const PERSISTENT: CreateMode = CreateMode::Persistent;

#[tokio::test]
async fn a_new_node_gives_everybody_all_permissions_by_default() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let created = soon(client.create("/a", "", PERSISTENT)).await.unwrap();
    let (acl, stat) = soon(client.get_acl("/a")).await.unwrap();
    assert_eq!(acl, [Acl::open()]);
    assert_eq!(stat, created.stat);
}

#[tokio::test]
async fn get_acl_returns_the_list_that_was_set() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    soon(client.create("/a", "", PERSISTENT)).await.unwrap();
    let list = [Acl::open(), Acl::new(Perms::READ | Perms::CREATE, "ip", "10.0.0.0/8").unwrap()];
    let stat = soon(client.set_acl("/a", &list, 0)).await.unwrap();
    assert_eq!(stat.aversion, Version(1));
    assert_eq!((stat.version, stat.cversion), (Version(0), 0));
    let (read, _) = soon(client.get_acl("/a")).await.unwrap();
    assert_eq!(read, list);
}

/// The version is that of the access control list.
#[tokio::test]
async fn set_acl_with_a_wrong_version_fails() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    soon(client.create("/a", "", PERSISTENT)).await.unwrap();
    soon(client.set_data("/a", "x", 0)).await.unwrap();
    let error = soon(client.set_acl("/a", &[Acl::open()], 1)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::BadVersion);
    soon(client.set_acl("/a", &[Acl::open()], 0)).await.unwrap();
}

#[tokio::test]
async fn a_node_with_a_read_only_acl_cannot_be_written() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let create = client.create_with_acl("/a", "x", PERSISTENT, &[Acl::read_only()]);
    soon(create).await.unwrap();
    assert_eq!(&soon(client.get_data("/a")).await.unwrap().0[..], b"x");
    let refused = [
        soon(client.set_data("/a", "", -1)).await.err(),
        soon(client.create("/a/b", "", PERSISTENT)).await.err(),
        soon(client.set_acl("/a", &[Acl::open()], -1)).await.err(),
    ];
    for error in refused {
        let error = error.unwrap();
        assert_eq!(error.kind(), ErrorKind::NoAuth);
        assert_eq!(error.outcome(), Outcome::Rejected);
    }
    // The permission to delete a node is part of the access control list of its parent.
    soon(client.delete("/a", -1)).await.unwrap();
}

#[tokio::test]
async fn a_creator_only_acl_excludes_other_clients() {
    let fixture = Fixture::start().await;
    let (ann, bob) = (fixture.connect().await, fixture.connect().await);
    soon(ann.add_auth("digest", "ann:secret")).await.unwrap();
    soon(bob.add_auth("digest", "bob:secret")).await.unwrap();
    let create = ann.create_with_acl("/a", "x", PERSISTENT, &[Acl::creator_all()]);
    soon(create).await.unwrap();
    soon(ann.get_data("/a")).await.unwrap();
    let error = soon(bob.get_data("/a")).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NoAuth);
    assert_eq!((error.op(), error.path()), ("get_data", Some("/a")));
    let error = soon(bob.set_data("/a", "", -1)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NoAuth);
    // A client that knows the password has the same identity.
    soon(bob.add_auth("digest", "ann:secret")).await.unwrap();
    soon(bob.get_data("/a")).await.unwrap();
}

#[tokio::test]
async fn a_creator_only_acl_requires_an_authenticated_client() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let create = client.create_with_acl("/a", "", PERSISTENT, &[Acl::creator_all()]);
    let error = soon(create).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::InvalidAcl);
    assert_eq!(error.path(), Some("/a"));
    assert!(error.to_string().contains("Acl::creator_all needs an identity"), "{error}");
}

#[tokio::test]
async fn a_creator_only_acl_contains_the_user_name_and_the_password_digest() {
    let fixture = Fixture::start().await;
    let bob = fixture.connect().await;
    soon(bob.add_auth("digest", "bob:secret")).await.unwrap();
    let create = bob.create_with_acl("/a", "", PERSISTENT, &[Acl::creator_all()]);
    soon(create).await.unwrap();
    let (acl, _) = soon(bob.get_acl("/a")).await.unwrap();
    assert_eq!(acl.len(), 1);
    assert_eq!(acl[0].perms(), Perms::ALL);
    assert_eq!(acl[0].scheme(), "digest");
    // Base64 of the SHA-1 of "bob:secret".
    assert_eq!(acl[0].id(), "bob:fyVmFCwVbTJYrznoSu1koqYEYF0=");
}

#[tokio::test]
async fn who_am_i_lists_all_identities_of_the_session() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    for user in ["ann:x", "bob:y"] {
        soon(client.add_auth("digest", user)).await.unwrap();
    }
    let mut identities: Vec<(String, String)> = soon(client.who_am_i())
        .await
        .unwrap()
        .into_iter()
        .map(|info| (info.scheme, info.user))
        .collect();
    identities.sort();
    let expected = [("digest", "ann"), ("digest", "bob"), ("ip", "127.0.0.1")]
        .map(|(scheme, user)| (scheme.to_owned(), user.to_owned()));
    assert_eq!(identities, expected);
}

#[tokio::test]
async fn credentials_are_sent_again_after_a_reconnect() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    for user in ["ann:x", "bob:y"] {
        soon(client.add_auth("digest", user)).await.unwrap();
    }
    let create = client.create_with_acl("/a", "", PERSISTENT, &[Acl::creator_all()]);
    soon(create).await.unwrap();
    reconnect(&client, &wire).await;
    soon(client.get_data("/a")).await.unwrap();
    let identities = soon(client.who_am_i()).await.unwrap();
    let digests = identities.iter().filter(|info| info.scheme == "digest");
    assert_eq!(digests.count(), 2);
    assert_eq!(wire.count(OpCode::Auth), 4);
}

#[tokio::test]
async fn credentials_added_while_disconnected_apply_to_later_requests() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    crate::fixture::disconnect(&client, &wire).await;
    let auth = client.add_auth("digest", "ann:x");
    let create = client.create_with_acl("/a", "", PERSISTENT, &[Acl::creator_all()]);
    wire.admit();
    soon(auth).await.unwrap();
    soon(create).await.unwrap();
}

#[tokio::test]
async fn an_unknown_authentication_scheme_ends_the_session() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let states = client.states();
    let error = soon(client.add_auth("no-such-scheme", "x")).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::AuthFailed);
    let states: Vec<State> = soon(states.map(|change| change.state).collect()).await;
    assert_eq!(states.last(), Some(&State::AuthFailed));
    assert_eq!(client.state(), State::AuthFailed);
    let error = soon(client.get_data("/")).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::AuthFailed);
    assert_eq!(error.outcome(), Outcome::NotSent);
    assert!(error.is_session_over());
    // The client does not reconnect.
    assert_eq!(wire.attempts(), 1);
}

#[tokio::test]
async fn an_unknown_authentication_scheme_in_the_options_ends_the_session() {
    let fixture = Fixture::start().await;
    let options = ConnectOptions::new().auth("no-such-scheme", b"x");
    let error = match fixture.try_connect(options).await {
        Err(error) => error,
        // Some servers complete the handshake before they check the credentials.
        Ok(client) => soon(client.get_data("/")).await.unwrap_err(),
    };
    assert_eq!(error.kind(), ErrorKind::AuthFailed);
}

#[tokio::test]
async fn default_acl_of_a_client_applies_to_new_nodes() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await.with_default_acl(vec![Acl::open()]);
    soon(client.add_auth("digest", "ann:x")).await.unwrap();
    let private = client.with_default_acl(vec![Acl::creator_all()]);
    soon(private.create("/a", "", PERSISTENT)).await.unwrap();
    soon(client.create("/b", "", PERSISTENT)).await.unwrap();
    let stranger = fixture.connect().await;
    let error = soon(stranger.get_data("/a")).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NoAuth);
    soon(stranger.get_data("/b")).await.unwrap();
    assert_eq!(private.session_id(), client.session_id());
}

#[tokio::test]
async fn password_digests_are_hidden_from_clients_without_the_admin_permission() {
    let fixture = Fixture::start().await;
    let ann = fixture.connect().await;
    soon(ann.add_auth("digest", "ann:secret")).await.unwrap();
    let world = Acl::new(Perms::READ, "world", "anyone").unwrap();
    let create = ann.create_with_acl("/a", "", PERSISTENT, &[Acl::creator_all(), world]);
    soon(create).await.unwrap();
    let stranger = fixture.connect().await;
    let (acl, _) = soon(stranger.get_acl("/a")).await.unwrap();
    assert!(acl.iter().any(|entry| entry.id() == "ann:x"));
    let (acl, _) = soon(ann.get_acl("/a")).await.unwrap();
    assert!(acl.iter().all(|entry| entry.id() != "ann:x"));
}

#[tokio::test]
async fn exists_fails_without_permission_to_read_the_node() {
    let fixture = Fixture::start().await;
    let ann = fixture.connect().await;
    soon(ann.add_auth("digest", "ann:secret")).await.unwrap();
    let create = ann.create_with_acl("/a", "", PERSISTENT, &[Acl::creator_all()]);
    soon(create).await.unwrap();
    let stranger = fixture.connect().await;
    let error = soon(stranger.exists("/a")).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NoAuth);
    assert_eq!(soon(stranger.exists("/b")).await.unwrap(), None);
}
