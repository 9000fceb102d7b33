//! An operator's slips: an empty value, a surplus word, or an earlier line that has failed.

use crate::fixture::{Fixture, program, run};

/// Starts a server with the node `/app`, whose data is `kept`.
async fn with_app() -> Fixture {
    let fixture = Fixture::start().await;
    fixture.ok(&["create", "/app", "kept"]).await;
    fixture
}

#[tokio::test]
async fn no_command_reaches_the_old_servers_after_a_refused_connect() {
    let (live, trial) = (with_app().await, with_app().await);
    let servers = trial.connect_string();
    let lines = [
        format!("connect {servers}//app"),
        format!("connect zookeeper://{servers}"),
        format!("connect '{servers}"),
        format!("connect -server {servers}"),
        format!("connect {servers} {servers}"),
        format!("Connect {servers}"),
        format!("cnnect {servers}"),
        "connect ".to_owned(),
        "connect ''".to_owned(),
    ];
    let not_text = b"connect z\xfcrich".to_vec();
    for line in lines.map(String::into_bytes).into_iter().chain([not_text]) {
        let script = [&line[..], b"\ndeleteall /app\nconnect\ndeleteall /app\n"].concat();
        live.run_with(&["shell"], &script).await.failed(1, "the session is closed");
        assert_eq!(live.ok(&["get", "/app"]).await, "kept", "{}", line.escape_ascii());
    }

    let script = format!("connect ''\nconnect {servers}\ndeleteall /app\n");
    live.run_with(&["shell"], script.as_bytes()).await.failed(1, "contains no host");
    assert_eq!(live.ok(&["ls"]).await, "app\n");
    assert_eq!(trial.ok(&["ls"]).await, "");
}

#[tokio::test]
async fn shell_refuses_surplus_words_in_a_line_that_changes_something() {
    let fixture = with_app().await;
    fixture.ok(&["quota", "set", "/app", "--nodes", "9"]).await;
    let state = async || fixture.run(&["export", "/"]).await.out;
    let before = state().await;

    for line in [
        "set /app two words",
        "set /app new 7",
        "set /app 'two words' more",
        "create /new data world:anyone:r more",
        "delete /app 0 more",
        "deleteall /app old",
        "deleteall \"/app\"/old",
        "setAcl /app world:anyone:r ip:127.0.0.1:cdrwa",
        "setquota -n 1 /app 000",
        "delquota /app old",
        "reconfig -remove 1 2",
        "addauth digest ann:two words",
        "redo 0 1",
    ] {
        fixture.run_with(&["shell"], line.as_bytes()).await.failed(1, "too many arguments");
    }
    let two_versions = fixture.run_with(&["shell"], b"delete -v 7 /app 0").await;
    two_versions.failed(1, "the version is given twice");

    assert_eq!(state().await, before);
    assert_eq!(fixture.ok(&["get", "/app"]).await, "kept");
    assert!(fixture.ok(&["quota", "get", "/app"]).await.starts_with("nodes = 9\n"));
}

#[tokio::test]
async fn empty_variable_does_not_select_the_default_ensemble() {
    let fixture = with_app().await;
    let home = tempfile::tempdir().unwrap();
    let directory = home.path().join(".config/znode");
    std::fs::create_dir_all(&directory).unwrap();
    let section = format!("[default]\nconnect = \"{}\"\n", fixture.connect_string());
    std::fs::write(directory.join("ensembles.toml"), section).unwrap();
    let znode = async |empty: &str, arguments: &[&str]| {
        let mut command = program(arguments);
        command.env("HOME", home.path()).env(empty, "");
        run(command, b"").await
    };

    for variable in ["ZNODE_CONNECT", "ZNODE_CONFIG"] {
        let refused = znode(variable, &["rm", "--recursive", "--yes", "/app"]).await;
        refused.failed(2, &format!("{variable} is empty"));
        let named = znode(variable, &["--connect", fixture.connect_string(), "get", "/app"]).await;
        assert_eq!(named.text(), "kept");
    }
    let named = znode("ZNODE_CONNECT", &["--ensemble", "default", "get", "/app"]).await;
    assert_eq!(named.text(), "kept");
}

#[tokio::test]
async fn empty_input_replaces_no_data() {
    let fixture = with_app().await;
    for input in ["", "\n", "\r\n"] {
        for arguments in [&["set", "/app", "-"][..], &["set", "--create", "/app", "-"]] {
            fixture.run_with(arguments, input.as_bytes()).await.failed(2, "the input is empty");
        }
    }
    assert_eq!(fixture.ok(&["get", "/app"]).await, "kept");

    fixture.ok(&["set", "/app", ""]).await;
    assert_eq!(fixture.ok(&["get", "/app"]).await, "");
    fixture.ok(&["set", "/app", "-"]).await;
    fixture.ok(&["set", "--create", "/new", "-"]).await;
    assert_eq!(fixture.ok(&["ls"]).await, "app\nnew\n");
}

#[tokio::test]
async fn acl_entry_that_would_lock_everybody_out_is_refused() {
    let fixture = with_app().await;
    for (entry, part) in [
        ("digest:ann:hunter2:cdrwa", "openssl dgst -sha1 -binary | base64"),
        ("digest:ann:hunter2hunter2hunter2hunter2:cdrwa", "needs the hash"),
        ("digest:ann::cdrwa", "needs the hash"),
        ("sasl::cdrwa", "the id is empty"),
        ("sasl:ann:", "the permissions are empty"),
    ] {
        let script = format!("setAcl /app {entry}\ncreate /new data {entry}");
        for (ran, code) in [
            (fixture.run(&["acl", "set", "/app", entry]).await, 2),
            (fixture.run(&["create", "--acl", entry, "/new"]).await, 2),
            (fixture.run_with(&["shell"], script.as_bytes()).await, 1),
        ] {
            ran.failed(code, part);
            assert!(!ran.errors.contains("hunter"), "{ran:?}");
        }
    }
    assert_eq!(fixture.ok(&["get", "/app"]).await, "kept");
    assert_eq!(fixture.ok(&["ls"]).await, "app\n");
}

#[tokio::test]
async fn password_in_place_of_a_hash_is_imported_only_from_an_export_with_an_administrator() {
    let fixture = with_app().await;
    let line = r#"{"path":"/","acl":["world:anyone:ra","digest:ann:hunter2:cdrwa"]}"#;
    for arguments in [&["import", "/new"][..], &["import", "--overwrite", "/app"]] {
        let ran = fixture.run_with(arguments, line.as_bytes()).await;
        ran.failed(2, "needs the hash");
        assert!(!ran.errors.contains("hunter"), "{ran:?}");
    }
    assert_eq!(fixture.ok(&["ls"]).await, "app\n");
    assert_eq!(fixture.ok(&["acl", "get", "/app"]).await, "world:anyone:cdrwa\n");

    let header = r#"{"format":"znode-export","version":2}"#;
    let export = [header, line, r#"{"end":"znode-export","nodes":1}"#].join("\n");
    let without_admin = export.replace("anyone:ra", "anyone:r");
    fixture
        .run_with(&["import", "/new"], without_admin.as_bytes())
        .await
        .failed(2, "needs the hash");
    fixture.run_with(&["import", "/new"], export.as_bytes()).await.text();
    // The node has this entry already.
    fixture.run_with(&["import", "/new"], line.as_bytes()).await.text();
}

#[tokio::test]
async fn imported_line_without_data_empties_no_node() {
    let fixture = with_app().await;
    let line = br#"{"path":"/","acl":["world:anyone:ra"]}"#;
    fixture.run_with(&["import", "--overwrite", "/app"], line).await.text();
    assert_eq!(fixture.ok(&["get", "/app"]).await, "kept");
    assert_eq!(fixture.ok(&["acl", "get", "/app"]).await, "world:anyone:ra\n");
    fixture.run_with(&["diff", "/app", "--file", "-"], line).await.text();
}

#[tokio::test]
async fn script_stores_no_secret_after_a_refused_acl() {
    let fixture = with_app().await;
    let script = b"setAcl /app digest:ann:password:cdrwa\nset /app secret\n";
    fixture.run_with(&["shell"], script).await.failed(1, "the session is closed");
    assert_eq!(fixture.ok(&["get", "/app"]).await, "kept");
}
