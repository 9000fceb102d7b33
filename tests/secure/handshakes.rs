//! What each new connection verifies: a certificate, with the current authorities of the operating
//! system, for the configured name.

use std::io::{self, Write};
use std::net::TcpListener;
use std::process::Command;
use std::sync::Arc;
use std::{env, fs, thread};

use rustls::{HandshakeKind, ServerConfig, ServerConnection, StreamOwned};
use tokio::io::AsyncReadExt;
use znode::__private::tls_provider;
use znode::__private::tls_store::read_identity;
use znode::{Connector, HostPort, Scheme, TlsConnector, TlsOptions};
use znode_tests::support::pki::{Authority, Identity, Validity};

use crate::fixture::{Files, soon};

/// Is set in a child process, to the file that replaces the authorities of the operating system.
const SYSTEM_ROOTS: &str = "ZNODE_TEST_SYSTEM_ROOTS";

/// Returns the configuration of a server that allows clients to resume their TLS sessions.
fn server(authority: &Authority, name: &str) -> Arc<ServerConfig> {
    let Identity { pem, key } = authority.issue("server", &[name], Validity::Now);
    let (chain, key) = read_identity(format!("{pem}{key}").as_bytes(), "").unwrap();
    let builder = ServerConfig::builder_with_provider(tls_provider::choose().unwrap());
    let builder = builder.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    Arc::new(builder.with_single_cert(chain, key).unwrap())
}

/// Connects to an address of the host `zk`, and returns the kind of the handshake.
async fn shake_hands(tls: &TlsOptions, server: &Arc<ServerConfig>) -> io::Result<HandshakeKind> {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let connection = ServerConnection::new(Arc::clone(server)).unwrap();
    let serving = thread::spawn(move || {
        let mut stream = StreamOwned::new(connection, listener.accept()?.0);
        stream.write_all(b"x")?;
        Ok(stream.conn.handshake_kind().unwrap())
    });

    let host = HostPort::new("zk", address.port()).with_scheme(Scheme::Tls).at(address);
    let mut stream = soon(TlsConnector::new(tls).unwrap().connect(&host)).await?;
    // The tickets for a resumption arrive before this byte.
    soon(stream.read_u8()).await?;
    serving.join().unwrap()
}

/// Otherwise, a forged DNS reply could choose the name that the client expects.
#[tokio::test]
async fn certificate_must_have_the_configured_name_instead_of_the_resolved_address() {
    let authority = Authority::new("ca");
    let tls = TlsOptions::new().root_certificates(authority.pem.as_str());
    shake_hands(&tls, &server(&authority, "127.0.0.1")).await.unwrap_err();
    shake_hands(&tls, &server(&authority, "zk")).await.unwrap();
}

/// In a resumed session, neither side shows its certificate.
#[tokio::test]
async fn client_resumes_no_tls_session() {
    let authority = Authority::new("ca");
    let server = server(&authority, "zk");
    let verifying = TlsOptions::new().root_certificates(authority.pem.as_str());
    for tls in [verifying, TlsOptions::new().dangerous_trust_any_server()] {
        for _ in 0..2 {
            assert_ne!(shake_hands(&tls, &server).await.unwrap(), HandshakeKind::Resumed);
        }
    }
}

#[tokio::test]
async fn current_system_roots_are_trusted_only_on_request() {
    let Some(roots) = env::var_os(SYSTEM_ROOTS) else { return repeat_with_own_system_roots() };
    let [old, new] = ["old", "new"].map(Authority::new);
    let [old_server, new_server] = [&old, &new].map(|authority| server(authority, "zk"));
    let system = TlsOptions::new().system_roots();

    fs::write(&roots, &old.pem).unwrap();
    shake_hands(&system, &old_server).await.unwrap();
    shake_hands(&TlsOptions::new(), &old_server).await.unwrap_err();

    fs::remove_file(&roots).unwrap();
    shake_hands(&system, &old_server).await.expect("a failed read changes nothing");

    fs::write(&roots, &new.pem).unwrap();
    shake_hands(&system, &old_server).await.unwrap_err();
    shake_hands(&system, &new_server).await.unwrap();
}

/// Runs the calling test in a child process, because a test cannot change its own environment.
fn repeat_with_own_system_roots() {
    let files = Files::new();
    let roots = files.put("roots.pem", "");
    let output = Command::new(env::current_exe().unwrap())
        .args(["--exact", thread::current().name().unwrap()])
        .envs([(SYSTEM_ROOTS, &roots), ("SSL_CERT_FILE", &roots)])
        .env_remove("SSL_CERT_DIR")
        .output()
        .unwrap();
    assert!(String::from_utf8_lossy(&output.stdout).contains("ok. 1 passed"), "{output:?}");
}
