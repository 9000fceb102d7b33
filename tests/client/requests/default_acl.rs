//! The ACL of new nodes, which a client with a login must choose.

use znode::{
    Acl, Client, ConnectConfig, ConnectOptions, CreateMode, Error, ErrorKind, Op, Outcome, Parents,
    Supervisor, Version,
};

use crate::fixture::{Fixture, soon};

const PERSISTENT: CreateMode = CreateMode::Persistent;

fn login() -> ConnectOptions {
    ConnectOptions::new().auth("digest", "ann:secret")
}

#[track_caller]
fn assert_asks_for_an_acl(error: &Error) {
    assert_eq!(
        (error.kind(), error.outcome()),
        (ErrorKind::InvalidAcl, Outcome::NotSent),
        "{error}"
    );
    let lists = ["vec![Acl::creator_all()]", "vec![Acl::open()]"];
    for part in ["default_acl", "ZNODE_DEFAULT_ACL"].into_iter().chain(lists) {
        assert!(error.to_string().contains(part), "{error}");
    }
}

async fn schemes(client: &Client, path: &str) -> Vec<String> {
    let (acl, _) = soon(client.get_acl(path)).await.unwrap();
    acl.iter().map(|entry| entry.scheme().to_owned()).collect()
}

#[tokio::test]
async fn client_with_a_login_creates_no_node_without_a_chosen_acl() {
    let fixture = Fixture::start().await;
    let client = fixture.connect_with(login()).await;
    let supervisor = soon(Supervisor::connect(login(), &fixture.connect_string())).await.unwrap();

    for error in [
        soon(client.create("/a", "", PERSISTENT)).await.unwrap_err(),
        soon(client.multi([Op::create("/a", "", PERSISTENT)])).await.unwrap_err(),
        soon(client.create_or_set("/a", "", PERSISTENT)).await.unwrap_err(),
        soon(client.create_protected("/a", "", CreateMode::EphemeralSequential)).await.unwrap_err(),
        soon(client.ensure_path("/a/b", Parents::Container)).await.unwrap_err(),
        soon(client.create_with_parents("/a/b", "", PERSISTENT, Parents::Persistent))
            .await
            .unwrap_err(),
        supervisor.ephemeral("/a", "").unwrap_err(),
    ] {
        assert_asks_for_an_acl(&error);
    }
    assert_eq!(soon(client.get_children("/")).await.unwrap(), [""; 0]);
}

#[tokio::test]
async fn client_with_a_login_needs_no_default_acl_for_nodes_that_exist() {
    let fixture = Fixture::start().await;
    let client = fixture.connect_with(login()).await;
    soon(client.create_with_acl("/a", "", PERSISTENT, &[Acl::creator_all()])).await.unwrap();

    soon(client.ensure_path("/a", Parents::Persistent)).await.unwrap();
    soon(client.set_data("/a", "1", Version::ANY)).await.unwrap();
    soon(client.create_or_set("/a", "2", PERSISTENT)).await.unwrap();
    assert_eq!(soon(client.get_data("/a")).await.unwrap().0, "2");
    soon(client.delete_all("/a")).await.unwrap();
}

#[tokio::test]
async fn handle_overrides_the_acl_of_the_options_and_an_open_acl_is_a_choice() {
    let fixture = Fixture::start().await;
    let private = fixture.connect_with(login().default_acl(vec![Acl::creator_all()])).await;
    let open = fixture.connect_with(login().default_acl(vec![Acl::open()])).await;
    let opened = private.with_default_acl(vec![Acl::open()]);

    for (client, path, scheme) in
        [(private, "/a", "digest"), (open, "/b", "world"), (opened, "/c", "world")]
    {
        soon(client.create(path, "", PERSISTENT)).await.unwrap();
        assert_eq!(schemes(&client, path).await, [scheme]);
    }
}

#[tokio::test]
async fn add_auth_is_a_login_in_all_sessions_unless_the_client_has_created_an_open_node() {
    for has_created in [false, true] {
        let fixture = Fixture::start().await;
        let options = ConnectOptions::new().create_chroot(true);
        let supervisor =
            soon(Supervisor::connect(options, &fixture.connect_string())).await.unwrap();
        let check =
            async |client: &Client, path| match soon(client.create(path, "secret", PERSISTENT))
                .await
            {
                Err(error) if !has_created => assert_asks_for_an_acl(&error),
                created => assert!(has_created && created.is_ok(), "{created:?}"),
            };

        let first = supervisor.client();
        // Neither a parent nor a failed attempt counts.
        soon(first.ensure_path("/parent", Parents::Container)).await.unwrap();
        soon(first.create("/parent", "", PERSISTENT)).await.unwrap_err();
        if has_created {
            check(&first, "/before").await;
        }
        // The login counts for the other handles, too.
        let private = first.with_default_acl(vec![Acl::creator_all()]);
        soon(private.add_auth("digest", "ann:secret")).await.unwrap();
        soon(private.create("/private", "", PERSISTENT)).await.unwrap();
        check(&first, "/a").await;

        soon(first.close()).await.unwrap();
        check(&soon(supervisor.next_session(0)).await.unwrap().client, "/b").await;
    }
}

#[tokio::test]
async fn add_auth_does_not_stop_a_maintained_node_that_does_not_exist_yet() {
    let fixture = Fixture::start().await;
    let connect = async || {
        soon(Supervisor::connect(ConnectOptions::new(), &fixture.connect_string())).await.unwrap()
    };
    let (first, second) = (connect().await, connect().await);
    let _registration = first.ephemeral("/a", "").unwrap();
    drop(first.client().add_auth("digest", "ann:secret"));
    let node = znode_recipes::PersistentNode::supervised(&second, "/b", "").unwrap();
    drop(second.client().add_auth("digest", "ann:secret"));

    soon(node.until_created()).await.unwrap();
    let (stat, created) = soon(first.client().exists_watched("/a")).await.unwrap();
    if stat.is_none() {
        soon(created).await.unwrap();
    }
}

#[tokio::test]
async fn add_auth_concerns_neither_other_clients_of_the_options_nor_a_resumed_session() {
    let fixture = Fixture::start().await;
    let options = ConnectOptions::new();
    let first = fixture.connect_with(options.clone()).await;
    soon(first.add_auth("digest", "ann:secret")).await.unwrap();
    soon(fixture.connect_with(options).await.create("/a", "", PERSISTENT)).await.unwrap();

    let ticket = soon(first.detach()).await.unwrap();
    let resumed = fixture.connect_with(ConnectOptions::new().resume(ticket)).await;
    soon(resumed.add_auth("digest", "ann:secret")).await.unwrap();
    soon(resumed.create("/b", "", PERSISTENT)).await.unwrap();
}

#[tokio::test]
async fn new_chroot_gets_the_default_acl_which_a_login_must_choose() {
    let fixture = Fixture::start().await;
    let servers = format!("{}/app", fixture.connect_string());
    let options = login().create_chroot(true);
    assert_asks_for_an_acl(&soon(options.clone().connect(&servers)).await.unwrap_err());
    assert_asks_for_an_acl(&Supervisor::start(options.clone(), &servers).unwrap_err());

    let options = options.default_acl(vec![Acl::creator_all()]);
    let supervisor = Supervisor::start(options, &servers).unwrap();
    assert_eq!(schemes(&supervisor.client(), "/").await, ["digest"]);
}

#[tokio::test]
async fn settings_choose_the_default_acl_by_a_text_or_a_list() {
    let fixture = Fixture::start().await;
    let servers = fixture.connect_string();
    let from_variables = ConnectConfig::from_vars([
        ("ZNODE_CONNECT", servers.as_str()),
        ("ZNODE_AUTH", "digest:ann:secret"),
        ("ZNODE_DEFAULT_ACL", "auth::cdrwa,world:anyone:r"),
    ]);
    let from_file = serde_json::from_value(serde_json::json!({
        "connect": servers,
        "auth": "digest:ann:secret",
        "default_acl": ["auth::cdrwa", "world:anyone:r"],
    }));

    for (config, path) in [(from_variables.unwrap(), "/a"), (from_file.unwrap(), "/b")] {
        let client = soon(config.connect()).await.unwrap();
        soon(client.create(path, "", PERSISTENT)).await.unwrap();
        assert_eq!(schemes(&client, path).await, ["digest", "world"]);
    }
}
