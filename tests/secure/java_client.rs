//! Tests our client with certificates that were created by common commands: our client must connect
//! wherever Java's zkCli does.

use std::fs;
use std::path::Path;
use std::process::Command;

use tempfile::TempDir;
use znode::{ConnectOptions, ErrorKind, KeyStore, TlsFault, TlsOptions};
use znode_tests::support::{Apache, zookeeper_script};

use crate::fixture::{refused, soon};

/// How a server's certificate was created.
struct Origin {
    commands: &'static [&'static str],
    /// The files with the server's keys, and with the certificates that clients trust, for Java.
    keys: &'static str,
    trusted: &'static str,
    /// The certificate that clients trust, as PEM.
    pem: &'static str,
    /// Whether our client needs `TlsOptions::accept_common_name`, or `None` if it can never
    /// connect.
    needs_option: Option<bool>,
}

const ORIGINS: [Origin; 5] = [
    // ZooKeeper's guide to TLS, with `localhost` for `$(hostname -f)`.
    Origin {
        commands: &[
            "keytool -genkeypair -alias localhost -keyalg RSA -keysize 2048 -dname cn=localhost \
             -keypass password -keystore keystore.jks -storepass password",
            "keytool -exportcert -alias localhost -keystore keystore.jks -file localhost.cer -rfc \
             -storepass password",
            "keytool -importcert -alias localhost -file localhost.cer -keystore truststore.jks \
             -storepass password -noprompt",
        ],
        keys: "keystore.jks",
        trusted: "truststore.jks",
        pem: "localhost.cer",
        needs_option: Some(true),
    },
    Origin {
        commands: &[
            "openssl req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out cert.pem -days 365 \
             -subj /CN=localhost",
        ],
        keys: "key.pem+cert.pem",
        trusted: "cert.pem",
        pem: "cert.pem",
        needs_option: Some(true),
    },
    Origin {
        commands: &[
            "openssl req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out cert.pem -days 365 \
             -subj /CN=zk -addext subjectAltName=DNS:localhost",
        ],
        keys: "key.pem+cert.pem",
        trusted: "cert.pem",
        pem: "cert.pem",
        needs_option: Some(false),
    },
    // Clients only trust the server's certificate, and not its issuer.
    Origin {
        commands: &[
            "openssl req -x509 -newkey rsa:2048 -nodes -keyout ca.key -out ca.pem -subj /CN=ca",
            "openssl req -newkey rsa:2048 -nodes -keyout key.pem -out server.csr -subj /CN=zk \
             -addext subjectAltName=DNS:localhost",
            "openssl x509 -req -in server.csr -CA ca.pem -CAkey ca.key -CAcreateserial \
             -copy_extensions copy -out cert.pem",
        ],
        keys: "key.pem+cert.pem",
        trusted: "cert.pem",
        pem: "cert.pem",
        needs_option: Some(false),
    },
    // Without extensions, OpenSSL creates certificates of X.509 version 1.
    Origin {
        commands: &[
            "openssl req -x509 -newkey rsa:2048 -nodes -keyout ca.key -out ca.pem -subj /CN=ca",
            "openssl req -newkey rsa:2048 -nodes -keyout key.pem -out server.csr \
             -subj /CN=localhost",
            "openssl x509 -req -in server.csr -CA ca.pem -CAkey ca.key -CAcreateserial \
             -out cert.pem",
        ],
        keys: "key.pem+cert.pem",
        trusted: "ca.pem",
        pem: "ca.pem",
        needs_option: None,
    },
];

/// Runs a command, without a shell.
fn run(directory: &Path, command: &str) {
    let mut words = command.split_whitespace();
    let mut program = Command::new(words.next().unwrap());
    let output = program.current_dir(directory).args(words).output().unwrap();
    let printed = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "{command}: {}", String::from_utf8_lossy(&printed));
}

/// Returns whether zkCli can list the children of the root node.
fn zkcli_connects(to: &str, trusted: &Path) -> bool {
    let output = zookeeper_script().arg("fetch").output().unwrap();
    let jars = String::from_utf8(output.stdout).unwrap();
    let jars = jars.trim().strip_prefix("Apache ZooKeeper jars: ").unwrap();
    let output = Command::new("java")
        .args(["-XX:TieredStopAtLevel=1", "-Dzookeeper.client.secure=true"])
        .arg("-Dzookeeper.clientCnxnSocket=org.apache.zookeeper.ClientCnxnSocketNetty")
        .arg(format!("-Dzookeeper.ssl.trustStore.location={}", trusted.display()))
        .arg("-Dzookeeper.ssl.trustStore.password=password")
        .args(["-cp", &format!("{jars}/*"), "org.apache.zookeeper.ZooKeeperMain"])
        .args(["-server", to, "ls", "/"])
        .output()
        .unwrap();
    String::from_utf8_lossy(&output.stdout).lines().any(|line| line == "[zookeeper]")
}

fn start(origin: &Origin) -> Apache {
    let directory = TempDir::new().unwrap();
    for command in origin.commands {
        run(directory.path(), command);
    }
    let keys = if origin.keys.contains('+') {
        let parts =
            origin.keys.split('+').map(|part| fs::read(directory.path().join(part)).unwrap());
        fs::write(directory.path().join("keys.pem"), parts.collect::<Vec<_>>().concat()).unwrap();
        "keys.pem"
    } else {
        origin.keys
    };
    let mut lines = vec![
        "secureClientPort=free".to_owned(),
        "secureClientPortAddress=127.0.0.1".to_owned(),
        "serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory".to_owned(),
        "ssl.clientAuth=none".to_owned(),
        format!("ssl.keyStore.location={}", directory.path().join(keys).display()),
    ];
    // If there is a password, Apache's server expects an encrypted PEM key.
    if keys.ends_with(".jks") {
        lines.push("ssl.keyStore.password=password".to_owned());
    }
    Apache::start(directory, &lines, "")
}

#[tokio::test]
#[ignore = "needs Apache ZooKeeper"]
async fn our_client_accepts_the_server_certificates_that_zkcli_accepts() {
    for origin in &ORIGINS {
        let server = start(origin);
        let port = server.configured("secureClientPort");
        let trusted = server.directory.path().join(origin.trusted);
        let made_by = origin.commands;
        assert!(zkcli_connects(&format!("localhost:{port}"), &trusted), "{made_by:?}");

        let pem = fs::read(server.directory.path().join(origin.pem)).unwrap();
        let plain = TlsOptions::new().root_certificates(pem);
        let accepting = plain.clone().accept_common_name();
        let to = format!("tls://localhost:{port}");
        let options = ConnectOptions::new();
        if let Some(needs_option) = origin.needs_option {
            soon(options.clone().tls(accepting.clone()).connect(&to)).await.unwrap();
            if needs_option {
                let error = refused(plain, &to).await;
                assert_eq!(error.kind(), ErrorKind::Tls(TlsFault::WrongName), "{made_by:?}");
                assert!(error.to_string().contains("TlsOptions::accept_common_name"), "{error}");
            } else {
                soon(options.tls(plain).connect(&to)).await.unwrap();
            }
        } else {
            let error = refused(accepting.clone(), &to).await;
            assert_eq!(error.kind(), ErrorKind::Tls(TlsFault::BadCertificate), "{made_by:?}");
            assert!(error.to_string().contains("version 1"), "{error}");
            continue;
        }
        // The server is refused by another name, and without a trusted certificate.
        let error = refused(accepting, &format!("tls://127.0.0.1:{port}")).await;
        assert_eq!(error.kind(), ErrorKind::Tls(TlsFault::WrongName), "{made_by:?}");
        let error = refused(TlsOptions::new().accept_common_name(), &to).await;
        assert_eq!(error.kind(), ErrorKind::Tls(TlsFault::UnknownIssuer), "{made_by:?}");
    }
}

/// Without extensions, OpenSSL 3.0 creates certificates of X.509 version 1. Apache's server accepts
/// them from clients.
#[tokio::test]
#[ignore = "needs Apache ZooKeeper"]
async fn apaches_server_accepts_client_certificates_of_x509_version_1() {
    let directory = TempDir::new().unwrap();
    for command in [
        "openssl req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out cert.pem \
         -subj /CN=localhost",
        "openssl req -newkey rsa:2048 -nodes -keyout client.key -out client.csr -subj /CN=billing",
        "openssl x509 -req -in client.csr -signkey client.key -out client.pem",
    ] {
        run(directory.path(), command);
    }
    let keys = ["key.pem", "cert.pem"].map(|part| fs::read(directory.path().join(part)).unwrap());
    fs::write(directory.path().join("keys.pem"), keys.concat()).unwrap();
    let lines = [
        "secureClientPort=free".to_owned(),
        "secureClientPortAddress=127.0.0.1".to_owned(),
        "serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory".to_owned(),
        format!("ssl.keyStore.location={}", directory.path().join("keys.pem").display()),
        format!("ssl.trustStore.location={}", directory.path().join("client.pem").display()),
    ];
    let server = Apache::start(directory, &lines, "");
    let us = KeyStore::file(server.directory.path().join("client.pem"));
    let tls = TlsOptions::new()
        .trust_store(KeyStore::file(server.directory.path().join("cert.pem")))
        .accept_common_name()
        .key_store(us.key_file(server.directory.path().join("client.key")));
    let to = format!("tls://localhost:{}", server.configured("secureClientPort"));
    let client = soon(ConnectOptions::new().tls(tls).connect(&to)).await.unwrap();
    let known = soon(client.who_am_i()).await.unwrap();
    assert!(known.iter().any(|info| info.user == "CN=billing"), "{known:?}");
}
