//! Our server and Apache's load certificates and keys of all formats that Java's `keytool` writes.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;
use znode::{Client, ConnectOptions, TlsOptions};
use znode_testing::{ClientAuth, Config, InstanceSpec, ServerTls, ServerTlsError, TestingServer};
use znode_tests::support::Apache;
use znode_tests::support::pki::{Authority, Validity};

use crate::fixture::soon;

const PASSWORD: &str = "tip-top-secret";

/// Runs Java's `keytool`, and returns its output.
fn keytool(directory: &Path, arguments: &[&str]) -> String {
    let mut command = Command::new("keytool");
    command.current_dir(directory).args(arguments).args(["-storepass", PASSWORD, "-noprompt"]);
    let output = command.output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{arguments:?}: {printed}");
    printed
}

/// Creates a key for localhost in `keys`, and its certificate in `trusted`. Returns the certificate
/// as PEM.
fn make_stores(directory: &Path, kind: &str, keys: &str, trusted: &str) -> String {
    let key = ["-keyalg", "EC", "-groupname", "secp256r1", "-keypass", PASSWORD];
    let who = ["-alias", "zk", "-dname", "CN=localhost", "-ext", "san=dns:localhost"];
    let keystore = ["-storetype", kind, "-keystore", keys];
    keytool(directory, &[&["-genkeypair"], &key[..], &who, &keystore].concat());
    let pem =
        keytool(directory, &[&["-exportcert", "-rfc", "-alias", "zk"], &keystore[..]].concat());
    fs::write(directory.join("zk.pem"), &pem).unwrap();
    let truststore = ["-storetype", kind, "-keystore", trusted];
    let import = ["-importcert", "-alias", "ca", "-file", "zk.pem"];
    keytool(directory, &[&import[..], &truststore].concat());
    pem
}

fn lines(directory: &Path, keys: &str, trusted: &str) -> Vec<String> {
    vec![
        "secureClientPort=free".to_owned(),
        "secureClientPortAddress=127.0.0.1".to_owned(),
        "serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory".to_owned(),
        format!("ssl.keyStore.location={}", directory.join(keys).display()),
        format!("ssl.keyStore.password={PASSWORD}"),
        format!("ssl.trustStore.location={}", directory.join(trusted).display()),
        format!("ssl.trustStore.password={PASSWORD}"),
        "ssl.clientAuth=want".to_owned(),
    ]
}

async fn ours(directory: &Path, lines: &[String]) -> std::io::Result<TestingServer> {
    let text = format!(
        "dataDir={}\nclientPort=0\nclientPortAddress=127.0.0.1\npreAllocSize=64\n{}\n",
        directory.join("data").display(),
        lines.join("\n").replace("=free", "=0")
    );
    TestingServer::start_with(Config::parse("zoo.cfg", &text).unwrap().into_spec()).await
}

/// Checks that a client without a certificate can connect if the server only asks for one, and that
/// it is not authenticated.
async fn check(port: u16, pem: &str) {
    let tls = TlsOptions::new().root_certificates(pem);
    let options = ConnectOptions::new().tls(tls);
    let client = soon(options.connect(&format!("tls://localhost:{port}"))).await.unwrap();
    let known = soon(client.who_am_i()).await.unwrap();
    assert!(known.iter().all(|who| who.scheme == "ip"), "{known:?}");
}

/// Apache's server accepts these stores, too.
#[tokio::test]
#[ignore = "needs Apache ZooKeeper"]
async fn our_server_accepts_key_stores_written_by_keytool() {
    for (kind, keys, trusted) in [
        ("PKCS12", "keys.p12", "trusted.p12"),
        ("JKS", "keys.jks", "trusted.jks"),
        // Java also writes PKCS12 stores to files with the extension `jks`.
        ("PKCS12", "modern.jks", "modern-trusted.jks"),
    ] {
        let directory = TempDir::new().unwrap();
        let pem = make_stores(directory.path(), kind, keys, trusted);
        let lines = lines(directory.path(), keys, trusted);
        let server = ours(directory.path(), &lines).await.unwrap();
        check(server.secure_address().unwrap().port(), &pem).await;
        drop(server);
        let theirs = Apache::start(directory, &lines, "");
        check(theirs.configured("secureClientPort").parse().unwrap(), &pem).await;
    }
}

#[tokio::test]
#[ignore = "needs Apache ZooKeeper"]
async fn error_for_a_wrong_password_names_the_setting_and_the_file() {
    for kind in ["PKCS12", "JKS"] {
        let directory = TempDir::new().unwrap();
        make_stores(directory.path(), kind, "keys.jks", "trusted.jks");
        let lines = lines(directory.path(), "keys.jks", "trusted.jks");
        let lines: Vec<_> = lines.iter().map(|line| line.replace(PASSWORD, "wrong")).collect();
        let error = ours(directory.path(), &lines).await.unwrap_err();
        let error: &ServerTlsError = error.get_ref().unwrap().downcast_ref().unwrap();
        assert!(error.place().starts_with("ssl.trustStore.location=/"), "{error}");
        assert!(error.place().ends_with("/trusted.jks"), "{error}");
    }
}

#[tokio::test]
async fn server_with_invalid_certificates_or_keys_does_not_start() {
    let us = Authority::new("a").issue("us", &["localhost"], Validity::Now);
    let them = Authority::new("b").issue("them", &["localhost"], Validity::Now);
    for (tls, place) in [
        (ServerTls::new("no PEM", us.key.as_str()), "certificate and key"),
        (ServerTls::new(us.pem.as_str(), ""), "certificate and key"),
        (ServerTls::new(us.pem.as_str(), them.key.as_str()), "certificate and key"),
        (
            ServerTls::new(us.pem.as_str(), us.key.as_str())
                .client_certificates(ClientAuth::Want, "no PEM"),
            "authorities for client certificates",
        ),
    ] {
        let error = TestingServer::start_with(InstanceSpec::new().tls(tls)).await.unwrap_err();
        assert_eq!(error.kind(), std::io::ErrorKind::InvalidInput);
        let error: &ServerTlsError = error.get_ref().unwrap().downcast_ref().unwrap();
        assert_eq!(error.place(), place, "{error}");
    }
}

#[tokio::test]
async fn one_port_can_accept_both_plain_text_and_tls() {
    let authority = Authority::new("a");
    let identity = authority.issue("zk", &["localhost"], Validity::Now);
    let tls = ServerTls::new(identity.pem, identity.key);
    let spec = InstanceSpec::new().tls(tls);
    let trusting = TlsOptions::new().root_certificates(authority.pem);
    for unified in [false, true] {
        let spec = if unified { spec.clone().unify_ports() } else { spec.clone() };
        let server = TestingServer::start_with(spec).await.unwrap();
        let plain = soon(Client::connect(&server.connect_string())).await.unwrap();
        soon(plain.exists("/")).await.unwrap();
        let port = server.connect_string().rsplit_once(':').unwrap().1.to_owned();
        let secure = format!("tls://localhost:{port}");
        if unified {
            let options = ConnectOptions::new().tls(trusting.clone());
            let client = soon(options.connect(&secure)).await.unwrap();
            soon(client.exists("/")).await.unwrap();
        } else {
            // The server waits for the rest of an incomplete frame.
            let options = ConnectOptions::new().tls(trusting.clone());
            let short = options.connect_timeout(Duration::from_millis(300));
            soon(short.connect(&secure)).await.unwrap_err();
        }
    }
}

#[tokio::test]
async fn a_zoo_cfg_can_enable_plain_text_and_tls_on_one_port() {
    let authority = Authority::new("a");
    let identity = authority.issue("zk", &["localhost"], Validity::Now);
    let directory = TempDir::new().unwrap();
    fs::write(directory.path().join("zk.pem"), format!("{}{}", identity.pem, identity.key))
        .unwrap();
    let keys = format!("ssl.keyStore.location={}/zk.pem", directory.path().display());
    let lines = ["client.portUnification=true", "ssl.clientAuth=none", &keys];
    let server = ours(directory.path(), &lines.map(str::to_owned)).await.unwrap();
    assert_eq!(server.secure_address(), None);
    soon(Client::connect(&server.connect_string())).await.unwrap();
    let port = server.connect_string().rsplit_once(':').unwrap().1.to_owned();
    let tls = TlsOptions::new().root_certificates(authority.pem);
    let options = ConnectOptions::new().tls(tls);
    soon(options.connect(&format!("tls://localhost:{port}"))).await.unwrap();
    drop(server);
}

#[tokio::test]
async fn a_server_that_accepts_only_tls_keeps_its_port_after_a_restart() {
    let authority = Authority::new("a");
    let identity = authority.issue("zk", &["127.0.0.1"], Validity::Now);
    let directory = TempDir::new().unwrap();
    fs::write(directory.path().join("zk.pem"), format!("{}{}", identity.pem, identity.key))
        .unwrap();
    let text = format!(
        "dataDir={0}/data\nsecureClientPort=0\nsecureClientPortAddress=127.0.0.1\n\
         preAllocSize=64\nssl.clientAuth=none\nssl.keyStore.location={0}/zk.pem\n",
        directory.path().display()
    );
    let spec = Config::parse("zoo.cfg", &text).unwrap().into_spec();
    let server = TestingServer::start_with(spec).await.unwrap();
    let address = server.connect_string();
    assert!(address.starts_with("tls://127.0.0.1:"), "{address}");
    let tls = TlsOptions::new().root_certificates(authority.pem);
    let client = soon(ConnectOptions::new().tls(tls).connect(&address)).await.unwrap();
    server.restart().await.unwrap();
    assert_eq!(server.connect_string(), address);
    // The first requests fail if the previous connection breaks.
    soon(async { while client.exists("/").await.is_err() {} }).await;
    drop(server);
}
