//! Our server or Apache's, with a secure port.

use std::fs;
use std::net::TcpStream;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use tempfile::TempDir;
use znode::{Client, ConnectOptions, Error, ErrorKind, TlsOptions};
use znode_testing::{ClientAuth, InstanceSpec, ServerTls, TestingServer};
use znode_tests::support::pki::{Authority, Validity};
pub(crate) use znode_tests::support::soon;
use znode_tests::support::{Apache, GUARD};

/// How long a client tries to connect when it should be refused. The second time is for a server
/// that has just started.
const TIMEOUTS: [Duration; 2] = [Duration::from_millis(300), Duration::from_secs(4)];

/// Returns whether the tests that can use any server use Apache's.
pub(crate) fn uses_apache() -> bool {
    std::env::var_os("ZNODE_TEST_APACHE").is_some()
}

/// A server, and the authority whose certificates it uses and accepts.
pub(crate) struct Fixture {
    /// The authority that has issued the server's certificate, and whose client certificates it
    /// accepts.
    pub(crate) authority: Arc<Authority>,
    /// The port for TLS. The server's certificate is for `localhost`.
    pub(crate) secure_port: u16,
    /// The `host:port` for plain text.
    pub(crate) plain: String,
    _backend: Backend,
}

/// Keeps the server running.
enum Backend {
    Ours { _server: Box<TestingServer> },
    Apache { _shared: Arc<SecureApache> },
}

/// The subject of the superuser's certificate.
pub(crate) const SUPER_USER: &str = "CN=root,O=znode tests";

/// Apache's server with its authority. It takes a second to start, so tests at the same time share
/// a server if they need the same options.
struct SecureApache {
    authority: Arc<Authority>,
    server: Apache,
}

/// The running servers with their options. They stop when no test uses them any more.
static RUNNING: Mutex<Vec<(Validity, bool, Weak<SecureApache>)>> = Mutex::new(Vec::new());

impl Fixture {
    /// Starts a server with a valid certificate that does not ask for client certificates.
    pub(crate) async fn start() -> Self {
        Self::start_with(Validity::Now, false).await
    }

    pub(crate) async fn start_with(validity: Validity, asks_clients: bool) -> Self {
        if uses_apache() {
            return Self::on_apache(SecureApache::running(validity, asks_clients));
        }
        let authority = Arc::new(Authority::new("znode tests"));
        let identity = authority.issue("server", &["localhost"], validity);
        let auth = if asks_clients { ClientAuth::Need } else { ClientAuth::None };
        let tls = ServerTls::new(identity.pem, identity.key)
            .client_certificates(auth, authority.pem.as_str());
        let spec = InstanceSpec::new().tls(tls).x509_super_user(SUPER_USER);
        let server = Box::new(TestingServer::start_with(spec).await.unwrap());
        Self {
            authority,
            secure_port: server.secure_address().unwrap().port(),
            plain: server.connect_string(),
            _backend: Backend::Ours { _server: server },
        }
    }

    fn on_apache(shared: Arc<SecureApache>) -> Self {
        Self {
            authority: Arc::clone(&shared.authority),
            secure_port: shared.server.configured("secureClientPort").parse().unwrap(),
            plain: shared.server.address.clone(),
            _backend: Backend::Apache { _shared: shared },
        }
    }

    /// Returns the connect string of the secure port, with the host name in the server's
    /// certificate.
    pub(crate) fn secure(&self) -> String {
        format!("tls://localhost:{}", self.secure_port)
    }

    /// Returns options that trust the server, without a client certificate.
    pub(crate) fn trusting(&self) -> TlsOptions {
        TlsOptions::new().root_certificates(self.authority.pem.as_str())
    }

    pub(crate) async fn connect(&self, tls: TlsOptions) -> Client {
        soon(ConnectOptions::new().connect_timeout(GUARD).tls(tls).connect(&self.secure()))
            .await
            .unwrap()
    }
}

impl SecureApache {
    fn running(validity: Validity, asks_clients: bool) -> Arc<Self> {
        let mut running = RUNNING.lock().unwrap_or_else(PoisonError::into_inner);
        running.retain(|(_, _, server)| server.strong_count() > 0);
        let same = running.iter().find(|(v, asks, _)| (*v, *asks) == (validity, asks_clients));
        if let Some(server) = same.and_then(|(_, _, server)| server.upgrade()) {
            return server;
        }
        let server = Arc::new(Self::start(validity, asks_clients));
        running.push((validity, asks_clients, Arc::downgrade(&server)));
        server
    }

    fn start(validity: Validity, asks_clients: bool) -> Self {
        let authority = Arc::new(Authority::new("znode tests"));
        let identity = authority.issue("server", &["localhost"], validity);
        let directory = TempDir::new().unwrap();
        let (keys, trusted) =
            (directory.path().join("keys.pem"), directory.path().join("trusted.pem"));
        fs::write(&keys, format!("{}{}", identity.key, identity.pem)).unwrap();
        fs::write(&trusted, &authority.pem).unwrap();
        let lines = [
            "secureClientPort=free".to_owned(),
            "secureClientPortAddress=127.0.0.1".to_owned(),
            "serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory".to_owned(),
            "ssl.enabledProtocols=TLSv1.3,TLSv1.2".to_owned(),
            format!("ssl.keyStore.location={}", keys.display()),
            "ssl.keyStore.type=PEM".to_owned(),
            format!("ssl.trustStore.location={}", trusted.display()),
            "ssl.trustStore.type=PEM".to_owned(),
            format!("ssl.clientAuth={}", if asks_clients { "need" } else { "none" }),
            format!("X509AuthenticationProvider.superUser={SUPER_USER}"),
        ];
        let server = Apache::start(directory, &lines, "");
        // The server opens the plain port first, and the script only waits for that one.
        let port: u16 = server.configured("secureClientPort").parse().unwrap();
        let is_open = (0..1_000_000).any(|_| TcpStream::connect(("127.0.0.1", port)).is_ok());
        assert!(is_open, "the secure port stays closed");
        Self { authority, server }
    }
}

/// A temporary directory for files that a test replaces.
pub(crate) struct Files(TempDir);

impl Files {
    pub(crate) fn new() -> Self {
        Self(TempDir::new().unwrap())
    }

    /// Writes a file, and returns its path.
    pub(crate) fn put(&self, name: &str, content: impl AsRef<[u8]>) -> PathBuf {
        let path = self.0.path().join(name);
        fs::write(&path, content).unwrap();
        path
    }
}

/// Returns options for a busy machine, where TLS handshakes can take longer than the default
/// timeouts. The session timeout also limits each attempt to connect.
pub(crate) fn long_timeouts() -> ConnectOptions {
    ConnectOptions::new().connect_timeout(GUARD).session_timeout(GUARD)
}

/// Returns the error of a client that cannot connect.
pub(crate) async fn refused(tls: TlsOptions, to: &str) -> Error {
    let mut errors = Vec::new();
    for timeout in TIMEOUTS {
        let options = ConnectOptions::new().tls(tls.clone()).connect_timeout(timeout);
        let error = soon(options.connect(to)).await.unwrap_err();
        if error.kind() != ErrorKind::ConnectTimeout {
            return error;
        }
        errors.push(error);
    }
    errors.remove(0)
}
