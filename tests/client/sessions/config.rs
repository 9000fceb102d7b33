//! Servers, options and credentials from a configuration, and from environment variables.

use std::fs;
use std::time::Duration;

use serde_json::{Value, json};
use znode::{Acl, ConnectConfig, ConnectOptions, CreateMode, ErrorKind, Supervisor};

use crate::fixture::{Fixture, soon};

fn from_json(settings: &Value) -> Result<ConnectConfig, String> {
    serde_json::from_str(&settings.to_string()).map_err(|error| error.to_string())
}

/// Reads the same settings as environment variables.
fn from_vars(settings: &Value) -> Result<ConnectConfig, String> {
    let variables = settings.as_object().unwrap().iter().map(|(key, value)| {
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        (format!("ZNODE_{}", key.to_uppercase()), text)
    });
    ConnectConfig::from_vars(variables).map_err(|error| {
        assert_eq!(error.kind(), ErrorKind::InvalidConfig);
        format!("{error} {error:?}")
    })
}

#[tokio::test]
async fn settings_have_the_same_effect_in_a_file_and_in_variables() {
    let fixture = Fixture::start().await;
    for (chroot, read) in [("json", from_json as fn(&Value) -> _), ("variables", from_vars)] {
        let config = read(&json!({
            "connect": format!("{}/{chroot}", fixture.connect_string()),
            "create_chroot": true,
            "session_timeout": "0.5m",
            "connect_timeout": "24d",
            "request_len_max": 1000,
            "auth": "digest:ann:secret",
            "default_acl": "auth::cdrwa",
        }))
        .unwrap();
        let client = soon(config.connect()).await.unwrap();
        assert_eq!(client.session_timeout(), Duration::from_secs(30));
        let error = soon(client.set_data("/", [0; 1000], None)).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::TooLarge);
        soon(client.create("/hers", "x", CreateMode::Persistent)).await.unwrap();

        let supervisor = Supervisor::connect(config.options(), config.connect_string());
        let supervisor = soon(supervisor).await.unwrap();
        let supervised = supervisor.client();
        soon(supervised.sync("/")).await.unwrap();
        assert_eq!(soon(supervised.get_data("/hers")).await.unwrap().0, "x");
    }
}

#[test]
fn durations_have_a_unit_or_are_seconds() {
    for (value, ms) in [(json!("500ms"), 500), (json!("2 h"), 7_200_000), (json!(1.5), 1500)] {
        let settings = json!({ "connect": "localhost", "connect_timeout": value, "tick_time": 2 });
        let expected = ConnectOptions::new()
            .connect_timeout(Duration::from_millis(ms))
            .tick_time(Duration::from_secs(2));
        for config in [from_json(&settings), from_vars(&settings)] {
            assert_eq!(format!("{:?}", config.unwrap().options()), format!("{expected:?}"));
        }
    }
}

#[test]
fn settings_win_over_the_preset_for_services() {
    let preset = || ConnectOptions::new().for_service();
    let brief = preset().session_timeout(Duration::from_secs(10));
    let staying = preset().leave_silent_server(false);
    for (settings, expected) in [
        (json!({ "connect": "zk" }), preset()),
        (json!({ "connect": "zk", "session_timeout": 10 }), brief),
        (json!({ "connect": "zk", "leave_silent_server": false }), staying),
    ] {
        for config in [from_json(&settings), from_vars(&settings)] {
            let options = config.unwrap().options().for_service();
            assert_eq!(format!("{options:?}"), format!("{expected:?}"));
        }
    }
}

#[test]
fn wrong_settings_are_refused_by_both_sources_without_their_values() {
    for (servers, key, value, part) in [
        ("localhost", "tls_root", json!("hidden"), "unknown"),
        ("localhost", "sesion_timeout", json!("1s"), "unknown"),
        ("localhost", "session_timeout", json!(30_000), "must be below 1000"),
        ("localhost", "session_timeout", json!("0s"), "from 1ms to 24d"),
        ("localhost", "connect_timeout", json!("25d"), "from 1ms to 24d"),
        ("localhost", "tick_time", json!("hidden"), "expected a duration"),
        ("localhost", "tick_time", json!(500), "unlike in zoo.cfg"),
        ("localhost", "connect", json!("localhost/app "), "ends with a space"),
        ("localhost", "connect", json!("localhost/app # live"), "a comment"),
        ("localhost", "connect", json!("localhost/app,localhost/app"), "write the chroot once"),
        ("localhost", "connect", json!("localhost/app, localhost:2"), "write the chroot once"),
        ("localhost", "sasl_password_file", json!("hidden"), "set both"),
        ("tls://localhost", "tls_password_file", json!("hidden"), "has no effect without"),
        ("localhost", "create_chroot", json!("yes"), "expected true or false"),
        ("localhost", "request_len_max", json!(-1), "expected a number of bytes"),
        ("localhost", "auth", json!("hidden"), "expected scheme:credentials"),
        ("localhost", "auth", json!(":hidden"), "expected scheme:credentials"),
        ("tls://localhost", "tls_key", json!("-----BEGIN KEY-----\nhidden"), "must be in files"),
        ("localhost", "sasl_password", json!("hidden"), "set both"),
        ("localhost", "sasl_user", json!("bob"), "set both"),
        ("localhost", "auth", json!("digest:hidden:"), "has no password"),
        ("localhost", "auth", json!("digest:hidden"), "has no password"),
        ("localhost", "default_acl", json!("hidden"), "scheme:id:permissions"),
        ("localhost", "default_acl", json!("digest:ann:hidden:cdrwa"), "user:hash"),
        ("localhost", "tls_common_name", json!(true), "would not use tls"),
        ("tls://localhost,tcp://localhost", "tls_roots", json!("a"), "would not use tls"),
        ("tls://localhost", "tls_password", json!("hidden"), "has no effect without"),
        ("localhost", "connect", json!("ann:hidden@localhost"), "contains '@'"),
    ] {
        let mut settings = json!({ "connect": servers });
        settings[key] = value;
        for config in [from_json(&settings), from_vars(&settings)] {
            let error = config.unwrap_err().to_lowercase();
            assert!(error.contains(key) && error.contains(part), "{error}");
            assert!(!error.contains("hidden"), "{error}");
        }
    }
    assert!(from_json(&json!({})).unwrap_err().starts_with("connect is not set"));
    assert!(from_vars(&json!({})).unwrap_err().contains("ZNODE_CONNECT is not set"));
}

#[test]
fn value_of_a_wrong_type_is_refused_without_being_quoted() {
    for (text, part) in [
        (r#"{"sasl_password": 4711}"#, "sasl_password: expected a text"),
        (r#"{"auth": ["digest:a:4711", 4711]}"#, "auth: expected a text"),
        (r#"{"sasl_password=4711": null}"#, "sasl_password…: unknown setting"),
        (r#"{"connect": "a", "auth": "a:4711", "auth_file": "b"}"#, "remove one of them"),
        (r#"{"tls_roots": ""}"#, "tls_roots is empty"),
        (r#"{"auth": {"digest": "a:4711"}}"#, "auth: expected a text"),
        (r#"{"auth": "digest:a:4711", "auth": null}"#, "auth is set twice"),
        (r#""ann:4711@localhost""#, "expected a table of settings"),
    ] {
        let error = serde_json::from_str::<ConnectConfig>(text).unwrap_err().to_string();
        assert!(error.contains(part) && !error.contains("4711"), "{error}");
    }
}

#[test]
fn empty_settings_and_foreign_variables_are_ignored() {
    let variables = [
        ("ZNODE_CONNECT", "localhost\r\n"),
        ("ZNODE_SESSION_TIMEOUT", "\n"),
        ("ZNODE_AUTH", ""),
        ("ZNODE_TLS", ""),
        ("ZNODE_CONFIG", "ensembles.toml"),
        ("ZNODE_LOCK_TOKEN", "7"),
        ("CONNECT", "other"),
    ];
    let nulls = json!({ "connect": "localhost", "auth": null, "tls_common_name": false });
    for config in [ConnectConfig::from_vars(variables).unwrap(), from_json(&nulls).unwrap()] {
        assert_eq!(config.connect_string(), "localhost:2181");
        assert_eq!(format!("{:?}", config.options()), format!("{:?}", ConnectOptions::new()));
    }
}

#[test]
fn empty_variable_for_the_default_acl_does_not_open_new_nodes() {
    let variables = [("ZNODE_CONNECT", "localhost"), ("ZNODE_DEFAULT_ACL", "")];
    let error = ConnectConfig::from_vars(variables).unwrap_err().to_string();
    assert!(error.contains("ZNODE_DEFAULT_ACL is empty"), "{error}");
}

#[test]
fn debug_output_of_a_configuration_hides_its_secrets() {
    let config = from_json(&json!({
        "connect": "tls://localhost",
        "auth": ["digest:ann:hidden", "token:hidden"],
        "sasl_user": "bob",
        "sasl_password": "hidden",
        "tls_roots": "ca.p12",
        "tls_roots_password": "hidden",
        "tls_certificate": "own.p12",
        "tls_password": "hidden",
    }))
    .unwrap();
    let shown = format!("{config:?} {:?}", config.options());
    assert!(shown.contains("own.p12") && !shown.contains("hidden"), "{shown}");
}

#[test]
fn chroot_may_contain_spaces_and_commas() {
    for connect in ["localhost:1/my app", "localhost:1/eu,us/app", "localhost:1/a#1"] {
        assert_eq!(from_vars(&json!({ "connect": connect })).unwrap().connect_string(), connect);
    }
}

#[tokio::test]
async fn identity_is_the_same_however_its_text_was_saved() {
    let fixture = Fixture::start().await;
    let owner = fixture.connect_with(ConnectOptions::new().auth("digest", "ann:pä ss ")).await;
    let acl = [Acl::creator_all()];
    soon(owner.create_with_acl("/hers", "", CreateMode::Persistent, &acl)).await.unwrap();
    let folder = tempfile::tempdir().unwrap();
    let read_with = async |key: &str, value: &str| {
        let settings = json!({ "connect": fixture.connect_string(), key: value });
        for config in [from_json(&settings), from_vars(&settings)] {
            let client = soon(config.unwrap().relative_to(folder.path()).connect()).await.unwrap();
            soon(client.get_data("/hers")).await.unwrap();
        }
    };
    for (before, after) in [("", "\n"), ("", ""), ("\u{feff}", "\r\n\r\n"), ("\n  ", "\r")] {
        let text = format!("{before}digest:ann:pä ss {after}");
        read_with("auth", &text).await;
        fs::write(folder.path().join("auth"), text).unwrap();
        read_with("auth_file", "auth").await;
    }
    fs::write(folder.path().join("auth"), "digest:bob:x\n \ndigest:ann:pä ss \n").unwrap();
    read_with("auth_file", "auth").await;
}

#[tokio::test]
async fn add_auth_still_reaches_the_nodes_of_an_empty_password() {
    let fixture = Fixture::start().await;
    let owner = fixture.connect_with(ConnectOptions::new().auth("digest", "ann:")).await;
    let acl = [Acl::creator_all()];
    soon(owner.create_with_acl("/hers", "", CreateMode::Persistent, &acl)).await.unwrap();

    let client = fixture.connect().await;
    soon(client.add_auth("digest", "ann:")).await.unwrap();
    soon(client.get_data("/hers")).await.unwrap();
}

#[tokio::test]
async fn unusable_file_with_a_secret_is_refused_without_its_name_or_content() {
    let fixture = Fixture::start().await;
    let folder = tempfile::tempdir().unwrap();
    for (key, content, part) in [
        ("auth_file", None, "cannot read the file, relative to"),
        ("auth_file", Some(&b"\r\n"[..]), "the file is empty"),
        ("auth_file", Some(b"hidden"), "expected SCHEME:CREDENTIALS"),
        ("auth_file", Some(b"digest:ann:hidden\ndigest:bob:\n"), "has no password"),
        ("auth_file", Some(b"\xff\xfea\0:\0b\0"), "save it as UTF-8"),
        ("auth_file", Some(&b"a:hidden".repeat(10_000)), "more than the 65536 bytes"),
        ("sasl_password_file", Some(b"hidden\nhidden"), "several lines"),
    ] {
        if let Some(content) = content {
            fs::write(folder.path().join("hidden"), content).unwrap();
        }
        let user = key.starts_with("sasl").then_some("bob");
        let settings = json!({ "connect": fixture.address(), "sasl_user": user, key: "hidden" });
        let config = from_json(&settings).unwrap().relative_to(folder.path());
        let started = Supervisor::start(config.options(), config.connect_string());
        for error in [started.unwrap_err(), soon(config.connect()).await.unwrap_err()] {
            assert_eq!(error.kind(), ErrorKind::InvalidConfig);
            assert!(error.to_string().contains(key) && error.to_string().contains(part), "{error}");
            assert!(!format!("{error:?} {config:?}").contains("hidden"), "{error}");
        }
    }
}

#[tokio::test]
async fn refusal_of_an_identity_without_a_scheme_names_the_setting() {
    let fixture = Fixture::start().await;
    let config = from_vars(&json!({ "connect": fixture.address(), "auth": "ann:hidden" }));
    let error = soon(config.unwrap().connect()).await.unwrap_err().to_string();
    assert!(error.contains("ZNODE_AUTH; expected SCHEME:") && !error.contains("hidden"), "{error}");
}
