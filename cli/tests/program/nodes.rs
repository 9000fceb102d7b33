//! `ls`, `get`, `set`, `create`, `rm`, `stat` and `watch`.

use serde_json::json;
use znode::{Acl, CreateMode};
use znode_testing::{FaultProxy, InstanceSpec, ServerVersion};

use crate::fixture::{Fixture, Running, run, soon};

#[tokio::test]
async fn data_of_nodes_is_written_and_read_byte_for_byte() {
    let fixture = Fixture::start().await;
    let all: Vec<u8> = (0..=255).cycle().take(100_000).collect();
    assert_eq!(fixture.run_with(&["create", "/a", "-"], &all).await.text(), "/a\n");
    assert_eq!(fixture.run(&["get", "/a"]).await.out, all);
    assert_eq!(fixture.run_with(&["set", "/a", "-"], b"line\r\n").await.text(), "");
    assert_eq!(fixture.ok(&["get", "/a"]).await, "line\r\n");
    fixture.ok(&["set", "/a", "-5"]).await;
    assert_eq!(fixture.ok(&["get", "/a"]).await, "-5");
    fixture.ok(&["set", "/a", ""]).await;
    assert_eq!(fixture.ok(&["get", "/a"]).await, "");
}

#[tokio::test]
async fn nodes_are_listed_as_text_and_json() {
    let fixture = Fixture::start().await;
    fixture.ok(&["create", "--parents", "/b/c", "two words"]).await;
    fixture.ok(&["create", "/a"]).await;
    assert_eq!(fixture.ok(&["ls"]).await, "a\nb\n");
    assert_eq!(fixture.ok(&["ls", "-R", "/b"]).await, "/b\n/b/c\n");
    let listed = fixture.run(&["ls", "/", "--json"]).await;
    assert_eq!(listed.json(), [json!({ "path": "/", "children": ["a", "b"] })]);
    let walked = fixture.run(&["--json", "ls", "-R", "/"]).await.json();
    let paths: Vec<_> = walked.iter().map(|node| node["path"].as_str().unwrap()).collect();
    assert_eq!(paths, ["/", "/a", "/b", "/b/c"]);
    assert_eq!(walked[3]["dataLength"], 9);
    let read = fixture.run(&["get", "/b/c", "--json"]).await.json();
    assert_eq!((&read[0]["data"], &read[0]["dataVersion"]), (&json!("two words"), &json!(0)));
    let stat = fixture.ok(&["stat", "/b"]).await;
    assert!(stat.contains("\nnumChildren = 1\n") && stat.contains("\nctime = 2"), "{stat}");
    assert_eq!(fixture.run(&["stat", "/b", "--json"]).await.json()[0]["numChildren"], 1);
}

#[tokio::test]
async fn control_characters_in_node_names_are_escaped() {
    let fixture = Fixture::start().await;
    let name = "gpj.\u{202e}evil";
    fixture.ok(&["create", &format!("/{name}")]).await;
    assert_eq!(fixture.ok(&["ls"]).await, "gpj.\\u202eevil\n");
    let listed = fixture.run(&["ls", "--json"]).await;
    assert!(!listed.text().contains('\u{202e}'));
    assert_eq!(listed.json()[0]["children"], json!([name]));
    let missing = fixture.run(&["get", &format!("/{name}/x")]).await;
    assert!(missing.code == 3 && !missing.errors.contains('\u{202e}'), "{missing:?}");
}

#[tokio::test]
async fn nodes_of_all_kinds_are_created() {
    let fixture = Fixture::start().await;
    let first = fixture.ok(&["create", "--sequential", "/job-", "to do"]).await;
    assert_eq!(first, "/job-0000000000\n");
    let second = fixture.run(&["create", "-s", "/job-", "--json"]).await.json();
    assert_eq!(second, [json!({ "path": "/job-0000000001" })]);
    fixture.ok(&["create", "--container", "/container"]).await;
    fixture.ok(&["create", "--ttl", "1h", "/lease"]).await;
    fixture.ok(&["create", "--acl", "world:anyone:r", "--acl", "ip:127.0.0.1:a", "/shown"]).await;
    let (acl, _) = soon(fixture.client().await.get_acl("/shown")).await.unwrap();
    assert_eq!(
        acl.iter().map(Acl::to_string).collect::<Vec<_>>(),
        ["world:anyone:r", "ip:127.0.0.1:a"]
    );
    fixture.run(&["create", "/lease"]).await.failed(4, "use `znode set` to replace its data");
    fixture.run(&["create", "/x/y"]).await.failed(3, "add --parents to create the parent");
}

#[cfg(unix)]
#[tokio::test]
async fn ephemeral_node_exists_as_long_as_the_command_runs() {
    let fixture = Fixture::start().await;
    let client = fixture.client().await;
    let mut create = Running::start(fixture.program(&["create", "--ephemeral", "/here", "me"]));
    assert_eq!(create.line().await, "/here");
    let (data, _, deleted) = soon(client.get_data_watched("/here")).await.unwrap();
    assert_eq!(data, "me");
    create.signal("-TERM");
    assert_eq!(create.died_of().await, 15);
    soon(deleted).await.unwrap();
}

/// A node whose version differs from the option `--version` is not deleted either.
#[tokio::test]
async fn node_with_children_is_not_deleted_by_mistake() {
    let fixture = Fixture::start().await;
    fixture.ok(&["create", "--parents", "/a/b", "0"]).await;
    fixture.ok(&["set", "/a/b", "1", "--version", "0"]).await;
    fixture.run(&["set", "/a/b", "2", "--version", "0"]).await.failed(4, "version");
    fixture.run(&["rm", "/a/b", "--version", "0"]).await.failed(4, "version");
    fixture.run(&["rm", "/a"]).await.failed(4, "add --recursive to delete them");
    fixture.run(&["rm", "--recursive", "/a"]).await.failed(2, "add --yes");
    assert_eq!(fixture.ok(&["get", "/a/b"]).await, "1");
    fixture.ok(&["rm", "--recursive", "--yes", "/a"]).await;
    for command in ["get", "stat", "ls", "rm"] {
        fixture.run(&[command, "/a"]).await.failed(3, "node does not exist");
    }
    fixture.run(&["set", "/a", "x"]).await.failed(3, "add --create to create it");
}

#[tokio::test]
async fn node_can_be_written_whether_it_exists_or_not() {
    let fixture = Fixture::start().await;
    for (data, version) in [("1", 0), ("2", 1)] {
        let written = fixture.run(&["set", "--create", "/a/b", data, "--json"]).await.json();
        assert_eq!(written[0]["path"], "/a/b");
        assert_eq!(written[0]["dataVersion"], version);
        assert_eq!(fixture.ok(&["get", "/a/b"]).await, data);
    }
    fixture.run(&["set", "--create", "--version", "1", "/a/b", "3"]).await.failed(2, "--version");
}

#[tokio::test]
async fn credentials_are_read_from_an_environment_variable() {
    let fixture = Fixture::start().await;
    let client = fixture.client().await;
    soon(client.add_auth("digest", "ann:secret")).await.unwrap();
    let acl = [Acl::creator_all()];
    let create = client.create_with_acl("/secret", "x", CreateMode::Persistent, &acl);
    soon(create).await.unwrap();
    fixture.run(&["get", "/secret"]).await.failed(5, "`znode --help` explains how to set");
    let mut get = fixture.program(&["get", "/secret"]);
    get.env("ZNODE_AUTH", "digest:ann:secret");
    assert_eq!(run(get, b"").await.text(), "x");
}

#[tokio::test]
async fn znode_watch_prints_every_change() {
    let fixture = Fixture::start().await;
    let client = fixture.client().await;
    let arguments = ["watch", "--recursive", "--count", "3", "/w"];
    let mut text = Running::start(fixture.program(&arguments));
    let mut json = Running::start(fixture.program(&[&["--json"][..], &arguments].concat()));
    for watch in [&mut text, &mut json] {
        assert_eq!(watch.message().await, "znode: watching /w");
    }
    soon(client.create("/w", "", CreateMode::Persistent)).await.unwrap();
    soon(client.create("/w/a", "", CreateMode::Persistent)).await.unwrap();
    soon(client.set_data("/w/a", "x", 0)).await.unwrap();
    for line in ["node created: /w", "node created: /w/a", "data changed: /w/a"] {
        assert_eq!(text.line().await, line);
    }
    for event in ["NodeCreated", "NodeCreated", "NodeDataChanged"] {
        let line: serde_json::Value = serde_json::from_str(&json.line().await).unwrap();
        assert_eq!(line["event"], event);
    }
    assert_eq!((text.code().await, json.code().await), (0, 0));
}

#[tokio::test]
async fn znode_watch_counts_no_reconnect_but_a_change_during_one() {
    let fixture = Fixture::with_own_server().await;
    let client = fixture.client().await;
    let proxy = soon(FaultProxy::start(fixture.server().connect_string())).await.unwrap();
    let mut watch = fixture.program(&["watch", "--json", "--count", "2", "/w"]);
    watch.env("ZNODE_CONNECT", format!("{}{}", proxy.connect_string(), client.chroot()));
    let mut watch = Running::start(watch);
    watch.message().await;
    soon(client.create("/w", "", CreateMode::Persistent)).await.unwrap();
    assert!(watch.line().await.contains("NodeCreated"));
    proxy.cut();
    assert!(watch.line().await.contains("Gap"));
    proxy.refuse();
    proxy.cut();
    soon(client.set_data("/w", "x", 0)).await.unwrap();
    proxy.heal();
    assert!(watch.line().await.contains("Gap"));
    assert!(watch.line().await.contains("NodeDataChanged"));
    assert_eq!(watch.code().await, 0);
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn znode_watch_ends_with_its_reader() {
    let fixture = Fixture::start().await;
    let line = "\"$ZNODE\" watch /w | true; exit ${PIPESTATUS[0]}";
    run(fixture.other("bash", &["-c", line]), b"").await.failed(141, "watching /w");
}

#[tokio::test]
async fn znode_watch_names_the_version_that_it_needs() {
    for version in [ServerVersion::V3_4, ServerVersion::V3_5] {
        let fixture = Fixture::with_spec(InstanceSpec::new().answer_as(version)).await;
        fixture.run(&["watch", "/w"]).await.failed(7, "needs ZooKeeper 3.6 or later");
    }
}
