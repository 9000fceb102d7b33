//! Connections by TLS: which servers a client trusts, and what our server does with incomplete
//! handshakes.

use std::error::Error as _;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::future::{ready, try_join_all};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, ClientConnection, HandshakeKind, RootCertStore};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use znode::{
    ConnectOptions, Connecting, Connector, CreateMode, ErrorKind, HostPort, Outcome, Resolving,
    Scheme, State, TcpConnector, TlsConnector, TlsError, TlsFault, TlsOptions,
};

use znode_testing::{ClientAuth, InstanceSpec, ServerTls, TestingServer};

use crate::fixture::{Fixture, refused, soon};
use znode_tests::support::pki::{Authority, Validity};
use znode_tests::support::{Addresses, Silent, ignore_stalls};

/// A session timeout that a test can wait for.
const SHORT: Duration = Duration::from_millis(400);

#[tokio::test]
async fn client_connects_to_a_trusted_server() {
    let fixture = Fixture::start().await;
    let client = fixture.connect(fixture.trusting()).await;
    soon(client.create("/a", "1", CreateMode::Persistent)).await.unwrap();
    let plain = soon(znode::Client::connect(&fixture.plain)).await.unwrap();
    let (data, _) = soon(plain.get_data("/a")).await.unwrap();
    assert_eq!(&data[..], b"1");
    soon(client.close()).await.unwrap();
}

/// In both directions, there is more data than the buffers of TLS and of the sockets can hold. If
/// not everything can be written at once, the rest must be written later.
#[tokio::test]
async fn many_large_requests_and_replies_can_be_in_flight_over_tls() {
    let fixture = Fixture::start().await;
    let client = fixture.connect(fixture.trusting()).await;
    soon(client.create("/much", "", CreateMode::Persistent)).await.unwrap();
    let data = vec![b'x'; 900_000];
    let writes = (0..12).map(|_| client.set_data("/much", &data, -1));
    let writes: Vec<_> = writes.collect();
    let reads: Vec<_> = (0..12).map(|_| client.get_data("/much")).collect();
    soon(try_join_all(writes)).await.unwrap();
    for (read, _) in soon(try_join_all(reads)).await.unwrap() {
        assert_eq!(read.len(), data.len());
    }
}

#[tokio::test]
async fn server_name_is_expected_instead_of_the_host_name() {
    let fixture = Fixture::start().await;
    let by_address = fixture.secure().replace("localhost", "127.0.0.1");
    let error = refused(fixture.trusting(), &by_address).await;
    assert_eq!(error.kind(), ErrorKind::Tls(TlsFault::WrongName));

    let options = ConnectOptions::new().tls(fixture.trusting().server_name("localhost"));
    let client = soon(options.connect(&by_address)).await.unwrap();
    assert!(soon(client.exists("/")).await.unwrap().is_some());

    let error = refused(fixture.trusting().server_name("other"), &fixture.secure()).await;
    assert_eq!(error.kind(), ErrorKind::Tls(TlsFault::WrongName), "the host name does not count");
    assert!(error.to_string().contains("is for localhost, not for other"), "{error}");
}

#[tokio::test]
async fn server_name_can_come_from_a_configuration() {
    let fixture = Fixture::start().await;
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("ca.pem"), &fixture.authority.pem).unwrap();
    let config = znode::ConnectConfig::from_vars([
        ("ZNODE_CONNECT", &*format!("tls://127.0.0.1:{}", fixture.secure_port)),
        ("ZNODE_TLS_ROOTS", "ca.pem"),
        ("ZNODE_TLS_SERVER_NAME", "localhost"),
    ]);
    soon(config.unwrap().relative_to(folder.path()).connect()).await.unwrap();
}

#[test]
fn invalid_server_name_is_refused_before_any_connection() {
    let error = TlsConnector::new(&TlsOptions::new().server_name("zk1:2281")).unwrap_err();
    assert_eq!(error.fault(), TlsFault::InvalidName);
    assert!(error.to_string().contains("\"zk1:2281\" is neither a DNS name"), "{error}");
}

#[tokio::test]
async fn client_presents_its_certificate_if_the_server_asks_for_it() {
    let fixture = Fixture::start_with(Validity::Now, true).await;
    let us = fixture.authority.issue("billing", &[], Validity::Now);
    let tls = fixture.trusting().client_certificate(us.pem, us.key);
    let client = fixture.connect(tls).await;
    let known = soon(client.who_am_i()).await.unwrap();
    let x509: Vec<_> = known.iter().filter(|info| info.scheme == "x509").collect();
    assert_eq!(x509.len(), 1, "{known:?}");
    assert_eq!(x509[0].user, "CN=billing");
}

#[tokio::test]
async fn a_server_that_requires_client_certificates_refuses_untrusted_clients() {
    let fixture = Fixture::start_with(Validity::Now, true).await;
    let stranger = Authority::new("strangers").issue("billing", &[], Validity::Now);
    let forged = fixture.trusting().client_certificate(stranger.pem, stranger.key);
    for tls in [fixture.trusting(), forged] {
        let error = refused(tls, &fixture.secure()).await;
        // The client may see a reset connection before it has read the alert.
        let reported = matches!(error.kind(), ErrorKind::Tls(TlsFault::Refused));
        assert!(reported || error.kind() == ErrorKind::ConnectTimeout, "{error:?}");
    }
}

/// Starts our server, and returns its secure address. Tests of incomplete handshakes use only our
/// server.
async fn our_secure_server() -> (TestingServer, SocketAddr, TlsOptions) {
    let authority = Authority::new("a");
    let identity = authority.issue("zk", &["localhost"], Validity::Now);
    let tls = ServerTls::new(identity.pem, identity.key);
    let server = TestingServer::start_with(InstanceSpec::new().tls(tls)).await.unwrap();
    let address = server.secure_address().unwrap();
    (server, address, TlsOptions::new().root_certificates(authority.pem))
}

/// Returns one of the figures of `mntr`.
async fn figure(server: &TestingServer, name: &str) -> u64 {
    let mut stream = TcpStream::connect(server.connect_string()).await.unwrap();
    stream.write_all(b"mntr").await.unwrap();
    let mut reply = String::new();
    stream.read_to_string(&mut reply).await.unwrap();
    let line = reply.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('\t'));
    line.unwrap().parse().unwrap()
}

#[tokio::test]
async fn connections_without_tls_are_counted_and_closed() {
    let (server, address, trusting) = our_secure_server().await;
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(b"ruok, this is plain text").await.unwrap();
    // The server possibly sends a TLS alert first, or resets the connection.
    let _ = soon(stream.read_to_end(&mut Vec::new())).await;
    assert_eq!(figure(&server, "zk_unsuccessful_handshake").await, 1);
    assert_eq!(figure(&server, "zk_outstanding_tls_handshake").await, 0);
    let options = ConnectOptions::new().tls(trusting);
    let secure = format!("tls://localhost:{}", address.port());
    let client = soon(options.connect(&secure)).await.unwrap();
    soon(client.exists("/")).await.unwrap();
}

/// Load balancers check in this way whether a port is open.
#[tokio::test]
async fn connection_without_data_is_no_failed_handshake() {
    let (server, address, _) = our_secure_server().await;
    drop(TcpStream::connect(address).await.unwrap());
    let mut plain = TcpStream::connect(address).await.unwrap();
    plain.write_all(b"ruok, this is plain text").await.unwrap();
    let _ = soon(plain.read_to_end(&mut Vec::new())).await;
    assert_eq!(figure(&server, "zk_unsuccessful_handshake").await, 1);
}

/// Connects to a server, and returns whether it has resumed an earlier session.
fn handshake(config: &Arc<ClientConfig>, server: SocketAddr) -> HandshakeKind {
    use std::io::{Read, Write};

    let name = ServerName::try_from("localhost").unwrap();
    let mut tls = ClientConnection::new(Arc::clone(config), name).unwrap();
    let mut socket = std::net::TcpStream::connect(server).unwrap();
    let mut stream = rustls::Stream::new(&mut tls, &mut socket);
    stream.write_all(b"ruok").unwrap();
    // Before the reply, the server sends what the client needs to resume the session.
    stream.read_exact(&mut [0; 4]).unwrap();
    tls.handshake_kind().unwrap()
}

/// Otherwise, a client could connect after its certificate has expired.
#[tokio::test]
async fn client_certificates_are_verified_on_each_connection() {
    let authority = Authority::new("ca");
    let identity = authority.issue("zk", &["localhost"], Validity::Now);
    let us = authority.issue("billing", &[], Validity::Now);
    let certificate = |pem: &str| CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
    let mut roots = RootCertStore::empty();
    roots.add(certificate(&authority.pem)).unwrap();
    for (auth, expected) in
        [(ClientAuth::None, HandshakeKind::Resumed), (ClientAuth::Need, HandshakeKind::Full)]
    {
        let tls = ServerTls::new(identity.pem.as_str(), identity.key.as_str())
            .client_certificates(auth, authority.pem.as_str());
        let server = TestingServer::start_with(InstanceSpec::new().tls(tls)).await.unwrap();
        let address = server.secure_address().unwrap();
        let provider = znode::__private::tls_provider::choose().unwrap();
        let key = PrivateKeyDer::from_pem_slice(us.key.as_bytes()).unwrap();
        let config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots.clone())
            .with_client_auth_cert(vec![certificate(&us.pem)], key);
        let config = Arc::new(config.unwrap());
        let handshakes = move || [(); 2].map(|()| handshake(&config, address));
        let [_, second] = soon(tokio::task::spawn_blocking(handshakes)).await.unwrap();
        assert_eq!(second, expected, "{auth:?}");
    }
}

/// The server waits ten seconds for a handshake. With a paused clock, this time passes as soon as
/// all tasks wait.
#[tokio::test(start_paused = true)]
async fn connections_with_an_incomplete_handshake_are_closed() {
    let (server, address, _) = our_secure_server().await;
    let mut silent = TcpStream::connect(address).await.unwrap();
    assert_eq!(silent.read_to_end(&mut Vec::new()).await.unwrap(), 0);
    let mut slow = TcpStream::connect(address).await.unwrap();
    slow.write_all(&[0x16, 3, 1]).await.unwrap();
    assert_eq!(slow.read_to_end(&mut Vec::new()).await.unwrap(), 0);
    assert_eq!(figure(&server, "zk_sessionless_connections_expired").await, 2);
    assert_eq!(figure(&server, "zk_num_alive_connections").await, 1);
}

#[tokio::test]
async fn a_session_over_tls_survives_a_restart_of_the_server() {
    let (server, address, trusting) = our_secure_server().await;
    let options = ConnectOptions::new().tls(trusting).session_timeout(Duration::from_secs(30));
    let client = soon(options.connect(&format!("tls://localhost:{}", address.port()))).await;
    let client = client.unwrap();
    soon(client.create("/kept", "", CreateMode::Ephemeral)).await.unwrap();
    server.restart().await.unwrap();
    assert_eq!(server.secure_address(), Some(address));
    // Pending requests are lost, but the session continues.
    soon(async {
        while client.exists("/kept").await.ok().flatten().is_none() {
            assert_ne!(client.state(), State::Expired);
        }
    })
    .await;
}

#[tokio::test]
async fn a_certificate_for_another_host_is_refused() {
    let fixture = Fixture::start().await;
    let other = format!("tls://127.0.0.1:{}", fixture.secure_port);
    let error = refused(fixture.trusting(), &other).await;
    assert_eq!(error.kind(), ErrorKind::Tls(TlsFault::WrongName));
    assert_eq!(error.outcome(), Outcome::NotSent);
    let tls: &TlsError = error.source().unwrap().downcast_ref().unwrap();
    assert_eq!(tls.host(), Some(&other[..]));
    assert!(tls.source().unwrap().downcast_ref::<rustls::Error>().is_some());
    assert!(error.to_string().contains("does not match the host name"), "{error}");
}

#[tokio::test]
async fn a_certificate_from_an_unknown_issuer_is_refused() {
    let fixture = Fixture::start().await;
    let others = Authority::new("others");
    for tls in [TlsOptions::new(), TlsOptions::new().root_certificates(others.pem.as_str())] {
        let error = refused(tls, &fixture.secure()).await;
        assert_eq!(error.kind(), ErrorKind::Tls(TlsFault::UnknownIssuer));
    }
}

#[tokio::test]
async fn fail_fast_option_reports_a_bad_certificate_immediately() {
    let fixture = Fixture::start().await;
    let others = TlsOptions::new().root_certificates(Authority::new("others").pem);
    // Without `fail_fast`, the test would not end in time.
    let options = ConnectOptions::new().tls(others).connect_timeout(Duration::from_secs(3600));
    let error = soon(options.fail_fast(true).connect(&fixture.secure())).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Tls(TlsFault::UnknownIssuer));
    for part in [&fixture.secure()[..], "unknown issuer", "TlsOptions::root_certificates"] {
        assert!(error.to_string().contains(part), "{part:?} is missing: {error}");
    }
}

#[tokio::test]
async fn error_suggests_that_the_port_does_not_use_tls() {
    ignore_stalls();
    let fixture = Fixture::start().await;
    let plain = format!("tls://{}", fixture.plain);
    // The server closes the connection. It could have another reason for that, so the client tries
    // again.
    let options = ConnectOptions::new().tls(fixture.trusting());
    let options = options.connect_timeout(Duration::from_secs(1));
    let error = soon(options.connect(&plain)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ConnectTimeout);
    for part in [&plain[..], "does not use TLS", "secureClientPort", "a proxy"] {
        assert!(error.to_string().contains(part), "{part:?} is missing: {error}");
    }
}

#[tokio::test]
async fn certificates_that_have_expired_or_are_not_valid_yet_are_refused() {
    let faults = [(Validity::Past, TlsFault::Expired), (Validity::Future, TlsFault::NotYetValid)];
    for (validity, fault) in faults {
        let fixture = Fixture::start_with(validity, false).await;
        let error = refused(fixture.trusting(), &fixture.secure()).await;
        assert_eq!(error.kind(), ErrorKind::Tls(fault));
    }
}

#[tokio::test]
async fn expired_certificate_is_accepted_if_the_client_trusts_any_server() {
    let fixture = Fixture::start_with(Validity::Past, false).await;
    let client = fixture.connect(TlsOptions::new().dangerous_trust_any_server()).await;
    soon(client.exists("/")).await.unwrap();
}

#[tokio::test]
async fn a_rustls_configuration_can_be_used() {
    let fixture = Fixture::start().await;
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(fixture.authority.pem.as_bytes()).unwrap()).unwrap();
    let provider = znode::__private::tls_provider::choose().unwrap();
    let config = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS12])
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    let client = fixture.connect(TlsOptions::from_config(Arc::new(config))).await;
    soon(client.exists("/")).await.unwrap();
}

#[tokio::test]
async fn a_connect_string_can_contain_servers_with_and_without_tls() {
    let fixture = Fixture::start().await;
    let list = format!("tls://127.0.0.1:{},tcp://{}", fixture.secure_port, fixture.plain);
    let options = ConnectOptions::new().tls(fixture.trusting());
    let client = soon(options.connect(&list)).await.unwrap();
    soon(client.exists("/")).await.unwrap();
}

/// Returns a listener in place of a server, and its address with the prefix `tls://`.
async fn listener() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    (listener, format!("tls://localhost:{port}"))
}

fn has_no_connection(listener: TcpListener) -> bool {
    let listener = listener.into_std().unwrap();
    listener.accept().is_err()
}

#[tokio::test]
async fn client_without_tls_options_refuses_an_address_with_the_prefix_tls() {
    let (listener, secure) = listener().await;
    let plain_only = ConnectOptions::new().connector(TcpConnector);
    for options in [ConnectOptions::new(), plain_only] {
        let error = soon(options.connect(&secure)).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Tls(TlsFault::NotConfigured));
        assert_eq!(error.outcome(), Outcome::NotSent);
    }
    assert!(has_no_connection(listener));
}

#[tokio::test]
async fn invalid_options_are_refused_before_the_client_connects() {
    let (listener, secure) = listener().await;
    let us = Authority::new("a").issue("us", &[], Validity::Now);
    let them = Authority::new("b").issue("them", &[], Validity::Now);
    for tls in [
        TlsOptions::new().root_certificates("no PEM"),
        TlsOptions::new().client_certificate("no PEM", us.key.as_str()),
        TlsOptions::new().client_certificate(us.pem.as_str(), "no PEM"),
        TlsOptions::new().client_certificate(us.pem.as_str(), them.key.as_str()),
    ] {
        let error = refused(tls, &secure).await;
        assert_eq!(error.kind(), ErrorKind::Tls(TlsFault::InvalidOptions));
    }
    assert!(has_no_connection(listener));
}

/// The client has no TLS options, and gets the address only after it has connected.
#[tokio::test]
async fn plain_text_is_never_sent_to_a_tls_address() {
    ignore_stalls();
    let fixture = Fixture::start().await;
    let options = ConnectOptions::new().session_timeout(SHORT);
    let client = soon(options.connect(&fixture.plain)).await.unwrap();
    let (listener, secure) = listener().await;
    client.update_hosts(&secure).unwrap();
    let last = soon(client.states().map(|change| change.state).fold(None, |_, s| ready(Some(s))));
    assert_eq!(last.await, Some(State::Expired));
    assert!(has_no_connection(listener));
}

#[tokio::test]
async fn our_server_answers_four_letter_words_over_tls() {
    let fixture = Fixture::start().await;
    let connector = TlsConnector::new(&fixture.trusting()).unwrap();
    let host = HostPort::new("localhost", fixture.secure_port).with_scheme(Scheme::Tls);
    let mut stream = soon(connector.connect(&host)).await.unwrap();
    soon(stream.write_all(b"ruok")).await.unwrap();
    let mut reply = Vec::new();
    // It does not matter whether the server sends a TLS alert before it closes the connection.
    let _ = soon(stream.read_to_end(&mut reply)).await;
    assert_eq!(reply, b"imok");
}

#[tokio::test]
async fn tls_connector_can_wrap_another_connector() {
    let fixture = Fixture::start().await;
    let connector = TlsConnector::new(&fixture.trusting()).unwrap();
    let options = ConnectOptions::new().connector(connector.over(TcpConnector));
    let client = soon(options.connect(&fixture.secure())).await.unwrap();
    soon(client.exists("/")).await.unwrap();
}

#[tokio::test]
async fn all_addresses_of_a_tls_host_are_tried_in_parallel() {
    let fixture = Fixture::start().await;
    let silent = Silent::start().await;
    let server = fixture.secure().replace("tls://localhost", "127.0.0.1").parse().unwrap();
    let connector = TlsConnector::new(&fixture.trusting()).unwrap();
    let connector = connector.over(Addresses(vec![silent.address(), server]));
    let options = ConnectOptions::new().connector(connector);
    let client = soon(options.connect(&fixture.secure())).await.unwrap();
    soon(client.exists("/")).await.unwrap();
}

/// A connector by TCP whose lookups take 5 seconds, because they move the paused clock.
#[derive(Debug)]
struct SlowNames;

impl Connector for SlowNames {
    fn connect(&self, host: &HostPort) -> Connecting {
        TcpConnector.connect(host)
    }

    fn resolve(&self, host: &HostPort) -> Resolving {
        let resolving = TcpConnector.resolve(host);
        Box::pin(async move {
            tokio::time::pause();
            tokio::time::advance(Duration::from_secs(5)).await;
            tokio::time::resume();
            resolving.await
        })
    }

    fn connect_to(&self, host: &HostPort, addresses: Vec<SocketAddr>) -> Connecting {
        TcpConnector.connect_to(host, addresses)
    }
}

#[tokio::test]
async fn slow_lookup_does_not_shorten_the_time_for_the_tls_handshake() {
    let fixture = Fixture::start().await;
    let connector = TlsConnector::new(&fixture.trusting()).unwrap().over(SlowNames);
    // An attempt to connect takes at most the session timeout, and the lookup takes longer.
    let options =
        ConnectOptions::new().connector(connector).session_timeout(Duration::from_secs(4));
    let client = soon(options.connect(&fixture.secure())).await.unwrap();
    soon(client.exists("/")).await.unwrap();
}
