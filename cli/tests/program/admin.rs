//! `acl`, `quota`, `reconfig` and `check`.

mod chroot;
mod password;

use serde_json::json;
use znode::{CreateMode, Version};
use znode_testing::{ClusterSpec, InstanceSpec, TestingCluster, TestingServer};

use crate::fixture::{Fixture, SUPER, program, run, soon};

#[tokio::test]
async fn access_control_lists_are_read_and_written() {
    let fixture = Fixture::start().await;
    fixture.ok(&["create", "/a"]).await;
    assert_eq!(fixture.ok(&["acl", "get", "/a"]).await, "world:anyone:cdrwa\n");
    fixture.ok(&["acl", "set", "/a", "world:anyone:ra", "ip:127.0.0.1:w"]).await;
    let shown = fixture.run(&["acl", "get", "/a", "--json"]).await.json();
    let acl = ["world:anyone:ra", "ip:127.0.0.1:w"];
    assert_eq!(shown, [json!({ "path": "/a", "acl": acl, "aclVersion": 1 })]);
    let set = ["acl", "set", "/a", "world:anyone:cdrwa", "--version", "0"];
    fixture.run(&set).await.failed(4, "version");
}

#[tokio::test]
async fn recursive_change_of_lists_continues_after_a_denied_node() {
    let fixture = Fixture::start().await;
    fixture.ok(&["create", "--parents", "/a/c/d"]).await;
    fixture.ok(&["create", "--acl", "world:anyone:r", "/a/b"]).await;
    let ran = fixture.run(&["acl", "set", "--json", "-R", "/a", "world:anyone:ra"]).await;
    ran.failed(5, "/a/b");
    let changed = ran.json();
    let paths: Vec<_> = changed.iter().map(|node| &node["path"]).collect();
    assert_eq!(paths, ["/a", "/a/c", "/a/c/d"]);
    assert_eq!(fixture.ok(&["acl", "get", "/a/c/d"]).await, "world:anyone:ra\n");
    fixture.run(&["acl", "set", "-R", "/missing", "world:anyone:r"]).await.failed(3, "/missing");
    let both = ["acl", "set", "-R", "--version", "0", "/a", "world:anyone:r"];
    fixture.run(&both).await.failed(2, "--version");
}

/// Recipes create and delete nodes all the time.
#[tokio::test]
async fn recursive_change_of_lists_skips_nodes_that_are_deleted_meanwhile() {
    let fixture = Fixture::start().await;
    let client = fixture.client().await;
    fixture.ok(&["create", "/a"]).await;
    let churn = futures::future::join_all((0..20).map(async |_| {
        loop {
            let node = client.create("/a/n-", "", CreateMode::EphemeralSequential).await.unwrap();
            client.delete(&node.path, Version::ANY).await.unwrap();
        }
    }));
    let changes = async {
        for _ in 0..10 {
            fixture.ok(&["acl", "set", "-R", "/a", "world:anyone:cdrwa"]).await;
            fixture.run_with(&["shell"], b"setAcl -R /a world:anyone:cdrwa\n").await.text();
        }
    };
    tokio::select! {
        () = changes => {}
        _ = churn => unreachable!("the loops never end"),
    }
}

#[tokio::test]
async fn error_about_a_mistyped_scheme_begins_with_that_cause() {
    let fixture = Fixture::start().await;
    let ran = fixture.run(&["acl", "set", "/", "wrold:anyone:r"]).await;
    ran.failed(2, "refuses the ACL; check its schemes and ids");
    assert!(!ran.errors.contains("Acl::"), "{ran:?}");
}

#[tokio::test]
async fn error_about_an_acl_entry_contains_no_password() {
    let fixture = Fixture::start().await;
    let entry = "digest:bob:pass-word:rx";
    for arguments in [&["acl", "set", "/a", entry], &["create", "--acl", entry, "/a"]] {
        let refused = fixture.run(arguments).await;
        refused.failed(2, "unknown permission; expected only c, d, r, w or a");
        assert!(!refused.errors.contains("pass-word"), "{refused:?}");
    }
}

#[tokio::test]
async fn quotas_are_set_and_removed() {
    let fixture = Fixture::start().await;
    fixture.ok(&["create", "/a", "four"]).await;
    fixture.run(&["quota", "get", "/a"]).await.failed(3, "`znode quota set`");
    fixture.run(&["quota", "set", "/a"]).await.failed(2, "--nodes");
    fixture.ok(&["quota", "set", "/a", "--nodes", "10", "--hard-bytes", "100"]).await;
    let shown = fixture.ok(&["quota", "get", "/a"]).await;
    assert!(shown.starts_with("nodes = 10\nbytes = unlimited\n"), "{shown}");
    let shown = fixture.run(&["--json", "quota", "get", "/a"]).await.json();
    assert_eq!((&shown[0]["hardBytes"], &shown[0]["bytes"]), (&json!(100), &json!(null)));
    fixture.ok(&["quota", "delete", "/a"]).await;
    fixture.run(&["quota", "delete", "/a"]).await.failed(3, "quota");
}

#[tokio::test]
async fn members_of_an_ensemble_can_be_checked_and_removed() {
    let spec = ClusterSpec::new(3).each(InstanceSpec::new().super_digest(SUPER));
    let cluster = soon(TestingCluster::start_with(spec)).await.unwrap();
    let leader = soon(cluster.leader()).await;
    let follower = (1..=3).find(|id| *id != leader).unwrap();
    let znode = async |servers: String, arguments: &[&str]| {
        let mut command = program(arguments);
        command.env("ZNODE_CONNECT", servers).env("ZNODE_AUTH", "digest:super:secret");
        run(command, b"").await
    };
    let check = ["check", "--requests", "10"];
    let checked = znode(cluster.connect_string(), &check).await;
    assert!(checked.text().ends_with("3 servers, 0 faults\n"), "{checked:?}");
    let shown = znode(cluster.connect_string(), &["reconfig", "show"]).await;
    assert_eq!(shown.text().lines().filter(|line| line.starts_with("server.")).count(), 3);

    let at_leader = cluster.server(leader).connect_string();
    let remove = ["--json", "reconfig", "remove", &follower.to_string()];
    let left = znode(at_leader, &remove).await.json();
    assert_eq!(left[0]["members"].as_array().unwrap().len(), 2);
    soon(cluster.kill(follower)).await;
    let checked = znode(cluster.connect_string(), &["check", "--requests", "10", "--json"]).await;
    let is_ok: Vec<_> = checked.json().iter().map(|server| server["ok"] == true).collect();
    assert_eq!(is_ok.iter().filter(|is_ok| **is_ok).count(), 2, "{checked:?}");
    assert_eq!(checked.code, 1);
}

#[tokio::test]
async fn interrupted_check_leaves_no_node() {
    let server = soon(TestingServer::start()).await.unwrap();
    let client = soon(server.connect()).await.unwrap();
    let mut check = program(&["check", "--requests", "100000"]);
    let mut checking = check.env("ZNODE_CONNECT", server.connect_string()).spawn().unwrap();
    loop {
        let (children, _, watcher) = soon(client.get_children_watched("/")).await.unwrap();
        if children.iter().any(|name| name.starts_with("znode-check-")) {
            break;
        }
        soon(watcher).await.unwrap();
    }
    soon(checking.kill()).await.unwrap();
    for session in server.ephemerals().await.into_keys() {
        assert!(server.expire(session).await);
    }
    assert_eq!(soon(client.get_children("/")).await.unwrap(), ["zookeeper"]);
}
