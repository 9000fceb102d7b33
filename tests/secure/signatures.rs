//! A certificate is public, so only the handshake's signature proves that a peer owns it.

use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use rustls::{
    ClientConfig, ClientConnection, RootCertStore, ServerConfig, ServerConnection, StreamOwned,
    SupportedProtocolVersion,
};
use tokio::sync::oneshot;
use znode::__private::tls_provider;
use znode::{ConnectOptions, ErrorKind, TlsOptions};
use znode_tests::support::Addresses;
use znode_tests::support::pki::{Authority, Identity, Validity};

use crate::fixture::{Fixture, soon};

#[tokio::test]
async fn client_sends_nothing_to_a_server_with_another_key_in_tls_1_2() {
    check_client(&TLS12).await;
}

#[tokio::test]
async fn client_sends_nothing_to_a_server_with_another_key_in_tls_1_3() {
    check_client(&TLS13).await;
}

#[tokio::test]
async fn server_does_not_reply_to_a_client_with_another_key_in_tls_1_2() {
    check_server(&TLS12).await;
}

#[tokio::test]
async fn server_does_not_reply_to_a_client_with_another_key_in_tls_1_3() {
    check_server(&TLS13).await;
}

async fn check_client(version: &'static SupportedProtocolVersion) {
    let authority = Authority::new("ca");
    let [owner, other] = [(); 2].map(|()| authority.issue("zk", &["localhost"], Validity::Now));

    for (signer, is_accepted) in [(&owner, true), (&other, false)] {
        let config = ServerConfig::builder_with_provider(tls_provider::choose().unwrap())
            .with_protocol_versions(&[version])
            .unwrap()
            .with_no_client_auth()
            .with_cert_resolver(credentials(&owner, signer));
        let tls = ServerConnection::new(Arc::new(config)).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let options = ConnectOptions::new()
            .connector(Addresses(vec![listener.local_addr().unwrap()]))
            .tls(TlsOptions::new().root_certificates(authority.pem.as_str()))
            .fail_fast(true);

        let request = in_thread(move || {
            let (socket, _) = listener.accept()?;
            StreamOwned::new(tls, socket).read_exact(&mut [0; 4])
        });
        // This server never opens a session.
        let error = soon(options.connect("tls://localhost:2281")).await.unwrap_err();
        assert_eq!(soon(request).await.unwrap().is_ok(), is_accepted, "{error}");
        assert!(is_accepted || matches!(error.kind(), ErrorKind::Tls(_)), "{error}");
    }
}

async fn check_server(version: &'static SupportedProtocolVersion) {
    let fixture = Fixture::start_with(Validity::Now, true).await;
    let [owner, other] = [(); 2].map(|()| fixture.authority.issue("billing", &[], Validity::Now));
    let mut roots = RootCertStore::empty();
    roots.add(certificate(&fixture.authority.pem)).unwrap();

    for (signer, is_accepted) in [(&owner, true), (&other, false)] {
        let config = ClientConfig::builder_with_provider(tls_provider::choose().unwrap())
            .with_protocol_versions(&[version])
            .unwrap()
            .with_root_certificates(roots.clone())
            .with_client_cert_resolver(credentials(&owner, signer));
        let tls = ClientConnection::new(Arc::new(config), "localhost".try_into().unwrap()).unwrap();

        let port = fixture.secure_port;
        let reply = in_thread(move || {
            let mut stream = StreamOwned::new(tls, TcpStream::connect(("127.0.0.1", port))?);
            stream.write_all(b"ruok")?;
            stream.read_exact(&mut [0; 4])
        });
        let reply = soon(reply).await.unwrap();
        assert_eq!(reply.is_ok(), is_accepted, "{reply:?}");
    }
}

/// Returns the certificate of `owner` with the key of `signer`.
fn credentials(owner: &Identity, signer: &Identity) -> Arc<SingleCertAndKey> {
    let key = PrivateKeyDer::from_pem_slice(signer.key.as_bytes()).unwrap();
    let key = tls_provider::choose().unwrap().key_provider.load_private_key(key).unwrap();
    Arc::new(CertifiedKey::new(vec![certificate(&owner.pem)], key).into())
}

fn certificate(pem: &str) -> CertificateDer<'static> {
    CertificateDer::from_pem_slice(pem.as_bytes()).unwrap()
}

/// Starts blocking IO. Unlike with `spawn_blocking`, a test that fails does not wait for its end.
fn in_thread(
    work: impl FnOnce() -> io::Result<()> + Send + 'static,
) -> oneshot::Receiver<io::Result<()>> {
    let (sender, result) = oneshot::channel();
    thread::spawn(move || sender.send(work()));
    result
}
