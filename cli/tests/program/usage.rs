//! Tests of the help, the completions, invalid command lines, and the settings that name the
//! ensemble.

use std::fs;
use std::net::Ipv4Addr;
#[cfg(unix)]
use std::os::unix::process::ExitStatusExt as _;

use tempfile::NamedTempFile;
use tokio::net::TcpSocket;
use znode_testing::TestingServer;

use crate::fixture::{Fixture, Running, program, run, saved_by_powershell, soon};

fn config_file(text: impl AsRef<[u8]>) -> NamedTempFile {
    let file = NamedTempFile::new().unwrap();
    fs::write(&file, text).unwrap();
    file
}

#[tokio::test]
async fn help_explains_every_command() {
    let help = run(program(&["--help"]), b"").await;
    for part in ["ZNODE_CONNECT", "Exit codes:", "lock ", "completions "] {
        assert!(help.text().contains(part), "{part}: {help:?}");
    }
    let help = run(program(&["lock", "--help"]), b"").await;
    assert!(help.text().contains("znode lock /locks/backup -- backup.sh"), "{help:?}");
    let version = run(program(&["--version"]), b"").await;
    assert_eq!(version.text(), concat!("znode ", env!("CARGO_PKG_VERSION"), "\n"));
}

#[tokio::test]
async fn shell_completions_contain_the_commands() {
    for shell in ["bash", "zsh", "fish"] {
        let script = run(program(&["completions", shell]), b"").await;
        assert!(script.text().contains("reconfig"), "{shell}");
    }
}

#[tokio::test]
async fn error_explains_an_invalid_command_line() {
    for (arguments, part) in [
        (&[][..], "Usage: znode"),
        (&["gett", "/a"], "'get'"),
        (&["delete", "/a"], "exists: 'rm'"),
        (&["getAcl", "/a"], "exists: 'acl get'"),
        (&["get"], "<PATH>"),
        (&["ls", "--\x1b[2J"], "argument '--\\u001b[2J'"),
        (&["\u{202e}"], "subcommand '\\u202e'"),
        (&["set", "/a"], "<DATA>"),
        (&["set", "/a", "x", "--version", "new"], "--version"),
        (&["create", "/a", "--ttl", "soon"], "expected a duration"),
        (&["acl", "set", "/a", "world"], "expected scheme:id:permissions"),
        (&["lock", "/a", "--permits", "0", "--", "true"], "--permits"),
        (&["get", "/a"], "no servers are named: use --connect"),
        (&["--connect", "a:b", "get", "/a"], "the port \"b\""),
        (&["--connect", "a", "--ensemble", "b", "get", "/a"], "not both"),
    ] {
        run(program(arguments), b"").await.failed(2, part);
    }
    let fixture = Fixture::start().await;
    fixture.run(&["get", "a"]).await.failed(2, "does not start with '/'");
    let refused = run(program(&["acl", "delete", "/a"]), b"").await;
    assert!(refused.code == 2 && !refused.errors.contains("'rm'"), "{refused:?}");
}

/// These errors come from the client, whose callers are Rust programs.
#[tokio::test]
async fn errors_of_the_client_say_what_a_user_of_the_command_can_do() {
    let fixture = Fixture::start().await;
    for arguments in [&["create", "/a"][..], &["create", "--parents", "/a"]] {
        let mut create = fixture.program(arguments);
        create.env("ZNODE_CONNECT", format!("{}/missing", fixture.connect_string()));
        let refused = run(create, b"").await;
        refused.failed(3, "connect without this chroot, and create it as a node; ");
        refused.failed(3, "a persistent child, because the servers remove empty containers\n");
    }
    let refused = fixture.run_with(&["create", "/a", "-"], &[b'x'; 1_100_000]).await;
    refused.failed(2, " are allowed\n");
    let refused = run(program(&["--connect", "ann:secret@zk1", "ls"]), b"").await;
    refused.failed(2, "`znode --help` explains how to set credentials\n");
    let mut list = fixture.program(&["ls"]);
    list.env("ZNODE_CONNECT", format!("tls://{}", fixture.connect_string()));
    list.env("ZNODE_TLS_ROOTS", "/nonexistent/ca.pem");
    run(list, b"").await.failed(2, "certificates or keys: /nonexistent/ca.pem: ");
}

#[tokio::test]
async fn error_names_the_unreachable_server() {
    // A port that is bound, but has no listener, refuses connections.
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
    let address = socket.local_addr().unwrap().to_string();
    run(program(&["--connect", &address, "get", "/a"]), b"").await.failed(6, &address);
}

#[tokio::test]
async fn command_can_wait_for_a_server_that_starts_later() {
    let server = soon(TestingServer::start()).await.unwrap();
    soon(server.stop()).await;
    let list = |options: &[&str]| {
        let mut list = program(&[&["ls"][..], options].concat());
        list.env("ZNODE_CONNECT", server.connect_string());
        list
    };
    let mut waiting = Running::start(list(&["--connect-timeout", "1m"]));
    run(list(&[]), b"").await.failed(6, "add --connect-timeout 1m");
    soon(server.restart()).await.unwrap();
    assert_eq!(waiting.line().await, "zookeeper");
    assert_eq!(waiting.code().await, 0);
}

#[tokio::test]
async fn servers_and_credentials_of_an_ensemble_are_read_from_the_config_file() {
    let fixture = Fixture::start().await;
    let connect = fixture.connect_string();
    let text = format!(
        "[default]\nconnect = {connect:?}\n\n[ann]\nconnect = {connect:?}\n\
         auth = [\"digest:ann:secret\"]\n"
    );
    let file = config_file(&text);
    let znode = async |arguments: &[&str]| {
        let mut command = program(arguments);
        command.env("ZNODE_CONFIG", file.path());
        run(command, b"").await
    };
    let create = ["--ensemble", "ann", "create", "/hers", "x", "--acl", "auth::cdrwa"];
    assert_eq!(znode(&create).await.code, 0);
    znode(&["get", "/hers"]).await.failed(5, "permission denied");
    assert_eq!(znode(&["get", "/hers", "--ensemble", "ann"]).await.out, b"x");
    let missing = znode(&["--ensemble", "bob", "ls"]).await;
    missing.failed(2, "no section [bob]; existing sections: ann, default");
}

#[cfg(unix)]
#[tokio::test]
async fn no_settings_are_read_from_the_working_directory_if_home_is_relative() {
    let fixture = Fixture::start().await;
    let temporary = tempfile::tempdir().unwrap();
    let folder = temporary.path();
    fs::create_dir_all(folder.join(".config/znode")).unwrap();
    let text = format!("[default]\nconnect = {:?}\n", fixture.connect_string());
    fs::write(folder.join(".config/znode/ensembles.toml"), text).unwrap();
    let mut list = program(&["ls"]);
    list.env("HOME", ".").current_dir(folder);
    let refused = run(list, b"").await;
    refused.failed(2, "the home directory is unknown");
}

#[cfg(unix)]
#[tokio::test]
async fn command_prints_no_error_if_the_pipe_for_its_output_is_closed() {
    let fixture = Fixture::start().await;
    fixture.run_with(&["create", "/a", "-"], &[b'x'; 500_000]).await.text();
    let mut get = fixture.program(&["get", "/a"]);
    let mut child = get.spawn().unwrap();
    drop(child.stdout.take());
    let output = child.wait_with_output().await.unwrap();
    assert_eq!((output.status.signal(), &output.stderr[..]), (Some(13), &b""[..]));
}

#[cfg(unix)]
#[tokio::test]
async fn command_with_a_full_output_pipe_can_be_interrupted() {
    use tokio::io::AsyncReadExt as _;

    let fixture = Fixture::start().await;
    fixture.run_with(&["create", "/a", "-"], &[b'x'; 500_000]).await.text();
    let mut get = fixture.program(&["get", "/a"]).spawn().unwrap();
    // The rest does not fit into the pipe.
    let first = soon(get.stdout.as_mut().unwrap().read_u8()).await.unwrap();
    znode_tests::support::send_signal(get.id().unwrap(), "-TERM").unwrap();
    assert_eq!((first, soon(get.wait()).await.unwrap().signal()), (b'x', Some(15)));
}

#[tokio::test]
async fn reconnected_shell_has_the_same_credentials() {
    let fixture = Fixture::start().await;
    let mut shell = fixture.program(&["shell"]);
    shell.env("ZNODE_AUTH", "digest:ann:secret");
    let ran = run(shell, b"connect\nwhoami\n").await;
    assert!(ran.text().contains("\ndigest: "), "{ran:?}");
}

#[tokio::test]
async fn mistyped_variables_are_refused_and_other_ones_allowed() {
    let fixture = Fixture::start().await;
    let list = |names: &str| {
        let mut list = fixture.program(&["ls"]);
        list.envs(names.split(' ').map(|name| (name, "1")));
        run(list, b"")
    };
    for end in ["ATUH", "AUT", "auth", "CONECT", "CONNEKT", "CONFG", "TSL_ROOTS", "SALS_USER"] {
        let name = format!("ZNODE_{end}");
        list(&name).await.failed(2, &format!("{name} is unknown"));
    }
    let others = "ZNODE_TEST_CONNECT ZNODE_LOCK_PATH ZNODE_SERVER ZNODE_SEED ZNODE_PATH ZNODE_AUTO \
                  ZNODE_CONTENT NODE_CONFIG";
    list(others).await.text();
}

#[tokio::test]
async fn settings_that_would_be_ignored_or_misread_are_refused_with_their_cause() {
    let fixture = Fixture::start().await;
    let plain = format!("[default]\nconnect = {:?}\n", fixture.connect_string());
    let secure = plain.replace("= \"", "= \"tls://");
    let with = |section: &str, line: &str| format!("{section}{line}\n").into_bytes();
    let utf_16 = saved_by_powershell(&plain);
    for (text, variable, part) in [
        (with(&plain, "tls_roots = 'ca.pem'"), None, "would not use TLS; write tls://"),
        (
            with(&secure.replace("/cli", ",tcp://localhost:1/cli"), "tls_roots = 'a'"),
            None,
            "not use",
        ),
        (with(&secure, "tls_key = 'key.pem'"), None, "no effect without tls_certificate"),
        (with(&secure, "tls_roots_password = 'hidden'"), None, "no effect without tls_roots"),
        (with("auth = 'digest:a:hidden'\n", &plain), None, "auth is above the first section"),
        (with(&plain, ""), Some("ZNODE_AUTH"), "ZNODE_AUTH has no effect"),
        (with(&plain, ""), Some("ZNODE_TLS_ROOT"), "ZNODE_TLS_ROOT is unknown"),
        (with(&plain, "auth = digest:a:hidden"), None, "line 3: the value of auth needs quotes"),
        (with(&plain, "tls_roots = \"C:\\ca.pem\""), None, "backslashes needs single quotes"),
        (with(&plain, "[default.eu]"), None, "write [\"default.eu\"]"),
        ([plain.as_bytes(), b"# \xe4"].concat(), None, "line 3: the text is not UTF-8"),
        (utf_16[2..].to_vec(), None, "UTF-16 without a byte order mark"),
    ] {
        let file = config_file(text);
        let mut list = program(&["ls"]);
        list.env("ZNODE_CONFIG", file.path()).envs(variable.map(|name| (name, "digest:a:hidden")));
        let refused = run(list, b"").await;
        refused.failed(2, part);
        assert!(!refused.errors.contains("hidden"), "{refused:?}");
    }
    let file = config_file(utf_16);
    let mut list = program(&["ls"]);
    list.env("ZNODE_CONFIG", file.path());
    run(list, b"").await.text();

    let file = config_file(with(&plain, "[prod.eu]\nconnect = 'localhost'"));
    let list = |name: &str| {
        let mut list = fixture.program(&["ls", "--ensemble", name]);
        list.env("ZNODE_CONFIG", file.path()).env("ZNODE_AUTH", "digest:a:b");
        run(list, b"")
    };
    list("prod.eu").await.failed(2, "write [\"prod.eu\"]");
    // These credentials belong to the ensemble of ZNODE_CONNECT.
    list("default").await.text();
}

#[cfg(unix)]
#[tokio::test]
async fn options_of_the_client_are_settings_that_the_command_line_overrides() {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    let spec = znode_testing::InstanceSpec::new().four_letter_words("cons");
    let server = soon(TestingServer::start_with(spec)).await.unwrap();
    let address = server.connect_string();
    for (flags, variable, granted) in [
        (&[][..], "", ",to=30000,"),
        (&[], "31s", ",to=31000,"),
        (&["--session-timeout=32s"], "31s", ",to=32000,"),
    ] {
        let script = ["/l", "--", "sh", "-c", "echo held; exec cat"];
        let mut lock = program(&[&["lock"], flags, &script].concat());
        lock.env("ZNODE_CONNECT", format!("{address}/new")).env("ZNODE_CREATE_CHROOT", "true");
        lock.env("ZNODE_SESSION_TIMEOUT", variable).stdin(std::process::Stdio::piped());
        let mut lock = Running::start(lock);
        assert_eq!(lock.line().await, "held");
        let mut socket = soon(tokio::net::TcpStream::connect(&address)).await.unwrap();
        soon(socket.write_all(b"cons")).await.unwrap();
        let mut connections = String::new();
        soon(socket.read_to_string(&mut connections)).await.unwrap();
        assert!(connections.contains(granted), "{connections}");
        drop(lock.child.stdin.take());
        assert_eq!(lock.code().await, 0);
    }
}

#[tokio::test]
async fn missing_file_with_a_secret_is_no_fault_of_a_server() {
    let fixture = Fixture::start().await;
    for name in ["ls", "check"] {
        let mut command = fixture.program(&[name]);
        command.env("ZNODE_AUTH_FILE", "/nonexistent/auth");
        run(command, b"").await.failed(2, "ZNODE_AUTH_FILE: cannot read the file");
    }
}
