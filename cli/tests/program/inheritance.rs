//! The ACLs of new nodes, and of containers that were created as parents.

use znode::__private::{is_marked_acl, marked_acl, unmarked_acl};
use znode::{Acl, Client, CreateMode, Perms};

use crate::fixture::{Fixture, Ran, run, soon};

/// Each way to create the node `/top/new`: a command line, and its input.
const WAYS: &[(&str, &str)] = &[
    ("create /top/new data", ""),
    ("create --parents /top/new/a/b data", ""),
    ("set --create /top/new/a data", ""),
    ("shell", "create /top/new data\ncreate -s /top/new/ data"),
    ("import /top/new", "{\"path\":\"/\"}\n{\"path\":\"/a\"}\n{\"path\":\"/a/b\"}"),
    ("import /top", "{\"path\":\"/\"}\n{\"path\":\"/new\",\"data\":\"data\"}"),
    #[cfg(unix)]
    ("lock --cooldown 1h /top/new/a -- true", ""),
];

/// The environment in which a user runs the command.
struct User<'a> {
    fixture: &'a Fixture,
    variables: Vec<(&'static str, &'static str)>,
}

impl<'a> User<'a> {
    fn ann(fixture: &'a Fixture) -> Self {
        Self { fixture, variables: vec![("ZNODE_AUTH", "digest:ann:secret")] }
    }

    async fn run(&self, line: &str, input: &str) -> Ran {
        let mut command = self.fixture.program(&line.split(' ').collect::<Vec<_>>());
        command.envs(self.variables.iter().copied());
        run(command, input.as_bytes()).await
    }
}

/// Returns a client that may read and change every node.
async fn super_client(fixture: &Fixture) -> Client {
    let client = fixture.client().await;
    soon(client.add_auth("digest", "super:secret")).await.unwrap();
    client
}

async fn acl_of(client: &Client, path: &str) -> Vec<Acl> {
    soon(client.get_acl(path)).await.unwrap().0
}

/// Asserts that `/top/new` and the nodes below it have this ACL. Containers can also have marks.
async fn assert_new_nodes_have(client: &Client, expected: &[Acl], way: &str) {
    let mut walk = client.walk("/top/new");
    while let Some(node) = soon(walk.recv()).await {
        let path = node.unwrap().path;
        let acl = acl_of(client, &path).await;
        let is_container = way.contains(" -- ") && !path.ends_with("-cooldown");
        assert_eq!(if is_container { unmarked_acl(&acl) } else { acl }, expected, "{way}: {path}");
    }
}

/// Runs each of the [`WAYS`], and checks the ACLs of the new nodes.
async fn assert_each_way_gives(user: &User<'_>, expected: &[Acl]) {
    let client = super_client(user.fixture).await;
    for (line, input) in WAYS {
        user.run(line, input).await.text();
        assert_new_nodes_have(&client, expected, line).await;
        soon(client.delete_all("/top/new")).await.unwrap();
    }
}

#[tokio::test]
async fn new_nodes_get_the_acl_of_their_parent() {
    for parent in ["auth::cdrwa --acl ip:10.0.0.1:cdr", "world:anyone:cdrwa"] {
        let fixture = Fixture::start().await;
        let ann = User::ann(&fixture);
        ann.run(&format!("create /top --acl {parent}"), "").await.text();
        let expected = acl_of(&super_client(&fixture).await, "/top").await;
        assert_each_way_gives(&ann, &expected).await;
    }
}

#[tokio::test]
async fn user_without_credentials_inherits_too() {
    let fixture = Fixture::start().await;
    fixture.ok(&["create", "/top", "--acl", "ip:127.0.0.1:cdrwa"]).await;
    let expected = [Acl::new(Perms::ALL, "ip", "127.0.0.1").unwrap()];
    assert_each_way_gives(&User { fixture: &fixture, variables: Vec::new() }, &expected).await;
}

#[tokio::test]
async fn new_chroot_gets_the_acl_of_its_parent() {
    let fixture = Fixture::start().await;
    fixture.ok(&["create", "/top", "--acl", "ip:127.0.0.1:cdrwa"]).await;
    let chroot = format!("{}/top/new", fixture.connect_string());
    fixture.ok(&["--connect", &chroot, "create", "/"]).await;
    assert_eq!(fixture.ok(&["acl", "get", "/top/new"]).await, "ip:127.0.0.1:cdrwa\n");

    let mut ann = User::ann(&fixture);
    ann.variables.push(("ZNODE_CREATE_CHROOT", "true"));
    ann.run(&format!("--connect {chroot}/a/b ls"), "").await.text();
    assert_eq!(fixture.ok(&["acl", "get", "/top/new/a/b"]).await, "ip:127.0.0.1:cdrwa\n");
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn nodes_of_a_holder_get_the_acl_of_their_parent() {
    for line in ["lock /top/new/a", "lock --permits 2 /top/new", "elect /top/new"] {
        let fixture = Fixture::start().await;
        User::ann(&fixture).run("create /top --acl auth::cdrwa", "").await.text();

        let way = format!("{line} --");
        let mut command = fixture.program(&way.split(' ').collect::<Vec<_>>());
        command.args(["sh", "-c", "echo held; read line"]).env("ZNODE_AUTH", "digest:ann:secret");
        command.stdin(std::process::Stdio::piped());
        let mut holder = crate::fixture::Running::start(command);
        assert_eq!(holder.line().await, "held");

        let client = super_client(&fixture).await;
        assert_new_nodes_have(&client, &acl_of(&client, "/top").await, &format!("{way} ")).await;
        drop(holder.child.stdin.take());
        assert_eq!(holder.code().await, 1);
    }
}

#[tokio::test]
async fn command_asks_for_an_acl_if_that_of_the_parent_is_hidden() {
    for permissions in ["cdrw", "cdw"] {
        let fixture = Fixture::start().await;
        let mut ann = User::ann(&fixture);
        ann.run(&format!("create /top --acl auth::{permissions}"), "").await.text();

        for (line, input) in WAYS.iter().filter(|(line, _)| *line != "import /top") {
            let refused = ann.run(line, input).await;
            assert!(refused.code != 0 && refused.errors.contains("auth::cdrwa"), "{refused:?}");
        }
        assert_eq!(soon(super_client(&fixture).await.get_children("/top")).await.unwrap(), [""; 0]);

        // A node that exists needs no ACL.
        ann.run(&format!("create /top/old --acl auth::{permissions}"), "").await.text();
        ann.run("create /top/old", "").await.failed(4, "exists");
        ann.run("set --create /top/old data", "").await.text();

        ann.variables.push(("ZNODE_DEFAULT_ACL", "auth::cdrwa"));
        ann.run("set --create /top/new/a data", "").await.text();
    }
}

#[tokio::test]
async fn configured_acl_replaces_that_of_the_parent() {
    let fixture = Fixture::start().await;
    fixture.ok(&["create", "/top"]).await;
    let variables = vec![("ZNODE_DEFAULT_ACL", "ip:127.0.0.1:cdrwa")];
    let expected = [Acl::new(Perms::ALL, "ip", "127.0.0.1").unwrap()];
    assert_each_way_gives(&User { fixture: &fixture, variables }, &expected).await;
}

#[tokio::test]
async fn user_with_a_login_needs_no_acl_for_quotas_and_checks() {
    let fixture = Fixture::start().await;
    let ann = User::ann(&fixture);
    for line in ["create /top", "quota set /top --nodes 9", "quota delete /top"] {
        ann.run(line, "").await.text();
    }
    ann.run("shell", "setquota -n 9 /top\nsetquota -b 9 /top\ndelquota -n /top").await.text();
    assert!(ann.run("check --requests 1", "").await.text().contains("create "));
}

#[cfg(unix)]
#[tokio::test]
async fn job_does_not_run_if_its_new_cooldown_record_cannot_be_written() {
    let fixture = Fixture::start().await;
    fixture.ok(&["create", "/top", "--acl", "world:anyone:cdr"]).await;
    let refused = fixture.run(&["lock", "--cooldown", "1h", "/top/a", "--", "echo", "ran"]).await;
    refused.failed(125, "cannot write the cooldown record");
    assert_eq!(refused.out, b"");
    assert_eq!(fixture.ok(&["ls", "/top"]).await, "");
}

/// Creates `/top` with the ACL of a container that is a parent.
async fn with_container() -> (Fixture, Client) {
    let fixture = Fixture::start().await;
    let client = super_client(&fixture).await;
    let acl = marked_acl(&[Acl::open()]);
    soon(client.create_with_acl("/top", "", CreateMode::Persistent, &acl)).await.unwrap();
    (fixture, client)
}

#[tokio::test]
async fn children_and_copies_of_a_container_can_be_written() {
    let (fixture, client) = with_container().await;
    assert_each_way_gives(&User::ann(&fixture), &[Acl::open()]).await;

    let exported = fixture.ok(&["export", "/top"]).await;
    assert!(exported.contains(r#""acl":["world:anyone:cdrwa"]"#), "{exported}");
    let with_marks = r#"{"path":"/","acl":["world:anyone:cdra","world:anyone:"]}"#;
    for (copy, file) in [("/a", &exported[..]), ("/b", with_marks)] {
        fixture.run_with(&["import", "--no-sequence", copy], file.as_bytes()).await.text();
        assert_eq!(acl_of(&client, copy).await, [Acl::open()]);
        assert_eq!(fixture.run(&["diff", "/top", copy]).await.code, 0);
    }
}

#[tokio::test]
async fn container_keeps_its_marks_when_its_acl_changes() {
    let new = [Acl::new(Perms::ALL, "ip", "127.0.0.1").unwrap()];
    for (line, input) in [
        ("acl set /top ip:127.0.0.1:cdrwa", ""),
        ("acl set --recursive /top ip:127.0.0.1:cdrwa", ""),
        ("shell", "setAcl /top ip:127.0.0.1:cdrwa"),
        ("shell", "setAcl -R /top ip:127.0.0.1:cdrwa"),
        ("import --overwrite /top", r#"{"path":"/","data":"","acl":["ip:127.0.0.1:cdrwa"]}"#),
    ] {
        let (fixture, client) = with_container().await;
        fixture.ok(&["create", "/top/plain"]).await;
        User::ann(&fixture).run(line, input).await.text();
        assert_eq!(acl_of(&client, "/top").await, marked_acl(&new), "{line} {input}");
        assert!(!is_marked_acl(&acl_of(&client, "/top/plain").await), "{line} {input}");
    }
}

#[tokio::test]
async fn printed_acl_of_a_container_can_be_written_back_with_another_entry() {
    for way in ["acl set /top", "acl set --recursive /top", "shell"] {
        let fixture = Fixture::start().await;
        let client = super_client(&fixture).await;
        let owner = [Acl::new(Perms::ALL, "ip", "127.0.0.1").unwrap()];
        let acl = marked_acl(&owner);
        soon(client.create_with_acl("/top", "", CreateMode::Persistent, &acl)).await.unwrap();
        fixture.ok(&["create", "/top/plain"]).await;

        let entries = fixture.ok(&["acl", "get", "/top"]).await + "ip:10.0.0.1:rw";
        let ann = User::ann(&fixture);
        if way == "shell" {
            ann.run(way, &format!("setAcl /top {}", entries.replace('\n', ","))).await.text();
        } else {
            ann.run(&format!("{way} {}", entries.replace('\n', " ")), "").await.text();
        }

        fixture.run(&["set", "/top", "order"]).await.failed(5, "`znode set --create`");
        fixture.ok(&["set", "--create", "/top", "order"]).await;
        fixture.ok(&["set", "/top/plain", "order"]).await;
    }
}

#[tokio::test]
async fn private_service_writes_a_container_to_which_an_operator_has_added_a_reader() {
    let fixture = Fixture::start().await;
    let mut ann = User::ann(&fixture);
    ann.variables.push(("ZNODE_DEFAULT_ACL", "auth::cdrwa"));
    ann.run("create /top --acl auth::cdra --acl auth::", "").await.text();

    let entries = ann.run("acl get /top", "").await.text().replace('\n', " ");
    ann.run(&format!("acl set /top {entries}world:anyone:r"), "").await.text();
    ann.run("set --create /top order", "").await.text();
    assert_eq!(fixture.ok(&["get", "/top"]).await, "order");
}

#[tokio::test]
async fn anchor_is_deleted_only_with_its_parent() {
    for way in [("rm -r -y /top", ""), ("shell", "deleteall -b 1 /top")] {
        let (fixture, client) = with_container().await;
        let ann = User::ann(&fixture);
        fixture.ok(&["set", "--create", "/top", "order"]).await;

        for (line, input) in [
            ("rm /top/znode-anchor", ""),
            ("rm -r -y /top/znode-anchor", ""),
            ("shell", "delete /top/znode-anchor"),
            ("shell", "deleteall -b 1 /top/znode-anchor"),
        ] {
            let refused = ann.run(line, input).await;
            assert!(refused.errors.contains("delete the parent recursively"), "{refused:?}");
        }
        assert_eq!(fixture.ok(&["ls", "/top"]).await, "znode-anchor\n");

        ann.run(way.0, way.1).await.text();
        assert_eq!(soon(client.exists("/top")).await.unwrap(), None);
    }
}

#[tokio::test]
async fn command_creates_no_node_that_only_a_superuser_could_repair() {
    let fixture = Fixture::start().await;
    let ann = User::ann(&fixture);
    fixture.ok(&["create", "/top", "--acl", "world:anyone:crw"]).await;
    for (line, input) in
        WAYS.iter().filter(|(line, _)| ["create", "shell"].iter().any(|it| line.starts_with(it)))
    {
        let refused = ann.run(line, input).await;
        assert!(refused.code != 0 && refused.errors.contains("world:anyone:cdrwa"), "{refused:?}");
    }
    assert_eq!(fixture.ok(&["ls", "/top"]).await, "");
    fixture.ok(&["create", "/top/new", "--acl", "world:anyone:cdrwa"]).await;
}

#[tokio::test]
async fn advice_on_a_hidden_acl_leaves_moved_items_to_the_service() {
    let fixture = Fixture::start().await;
    let login = |login| User { fixture: &fixture, variables: vec![("ZNODE_AUTH", login)] };
    let (service, mut person) = (login("digest:shop:secret"), login("digest:oncall:secret"));
    let create =
        "create /app --acl auth::cdrwa --acl digest:oncall:zqS01g1Y8mNwBEiHuvkSJAeEXr0=:cdrw";
    for line in [create, "create /app/jobs", "queue put /app/dead job-9"] {
        service.run(line, "").await.text();
    }

    let advice = "ZNODE_DEFAULT_ACL=auth::cdrwa,digest:SERVICE:HASH:cdrwa";
    person.run("queue move /app/dead /app/jobs", "").await.failed(5, advice);
    person
        .variables
        .push(("ZNODE_DEFAULT_ACL", "auth::cdrwa,digest:shop:dzbWUe+BoZHFZvyDrDT/LzC6kmA=:cdrwa"));
    person.run("queue move /app/dead /app/jobs", "").await.text();
    assert!(service.run("queue ls /app/jobs", "").await.text().contains("job-9"));
}

#[tokio::test]
async fn import_stores_no_data_in_a_container() {
    let (fixture, _client) = with_container().await;
    let line = br#"{"path":"/","data":"order"}"#;
    let refused = fixture.run_with(&["import", "--overwrite", "/top"], line).await;
    refused.failed(4, "\"/top\" is a container");
}

#[tokio::test]
async fn writer_without_admin_anchors_a_container_and_can_then_import() {
    let fixture = Fixture::start().await;
    let client = super_client(&fixture).await;
    let writer = Acl::new(Perms::READ | Perms::WRITE | Perms::CREATE, "world", "anyone").unwrap();
    let acl = marked_acl(&[Acl::creator_all(), writer]);
    soon(client.create_with_acl("/top", "", CreateMode::Persistent, &acl)).await.unwrap();

    fixture.ok(&["set", "--create", "/top", "order"]).await;
    assert_eq!(fixture.ok(&["ls", "/top"]).await, "znode-anchor\n");
    let line = br#"{"path":"/","data":"paid"}"#;
    fixture.run_with(&["import", "--overwrite", "/top"], line).await.text();
    assert_eq!(fixture.ok(&["get", "/top"]).await, "paid");
}

#[tokio::test]
async fn check_and_shell_with_a_login_need_no_acl_for_an_existing_chroot() {
    let fixture = Fixture::start().await;
    fixture.ok(&["create", "/top"]).await;
    let servers = format!("{}/top", fixture.connect_string());
    for (line, input) in [("check", ""), ("shell", "connect\nls /")] {
        let mut command = fixture.program(&[line]);
        command.env("ZNODE_CONNECT", &servers).env("ZNODE_CREATE_CHROOT", "true");
        command.env("ZNODE_AUTH", "digest:ann:secret");
        let ran = run(command, input.as_bytes()).await;
        assert_eq!(ran.code, 0, "{line}");
    }
}
