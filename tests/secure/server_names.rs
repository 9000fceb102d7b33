//! The server name indication (SNI) of a client's handshake.

use std::net::{SocketAddr, TcpListener};
use std::thread;

use rustls::server::Acceptor;
use znode::{ConnectOptions, ErrorKind, TlsFault, TlsOptions};
use znode_tests::support::Addresses;

use crate::fixture::{Fixture, soon};

/// Returns options that connect to `address` whatever the host name is, and try only once.
fn options_for(address: SocketAddr, tls: TlsOptions) -> ConnectOptions {
    ConnectOptions::new().connector(Addresses(vec![address])).tls(tls).fail_fast(true)
}

/// Returns the name that a client sends when it connects to `host`.
async fn indicated_name(tls: TlsOptions, host: &str) -> Option<String> {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let options = options_for(listener.local_addr().unwrap(), tls);
    let (name_sender, name) = tokio::sync::oneshot::channel();
    thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        let mut acceptor = Acceptor::default();
        while acceptor.read_tls(&mut stream).unwrap() > 0 {
            if let Some(accepted) = acceptor.accept().unwrap() {
                name_sender.send(accepted.client_hello().server_name().map(str::to_owned)).unwrap();
                return;
            }
        }
    });

    soon(options.connect(&format!("tls://{host}:2281"))).await.unwrap_err();
    soon(name).await.unwrap()
}

#[tokio::test]
async fn name_with_an_underscore_is_sent_only_if_the_user_has_set_it() {
    for tls in [TlsOptions::new(), TlsOptions::new().dangerous_trust_any_server()] {
        assert_eq!(indicated_name(tls.clone(), "app-zk-1").await.as_deref(), Some("app-zk-1"));
        assert_eq!(indicated_name(tls.clone(), "app_zk_1").await, None);

        let named = tls.server_name("app_zk");
        assert_eq!(indicated_name(named, "app_zk_1").await.as_deref(), Some("app_zk"));
    }
}

/// Apache's server would end the handshake before it shows its certificate, if it got this name.
#[tokio::test]
async fn certificate_is_checked_against_a_host_name_that_is_not_sent() {
    let fixture = Fixture::start().await;
    let address = SocketAddr::from(([127, 0, 0, 1], fixture.secure_port));
    let options = options_for(address, fixture.trusting());

    let error = soon(options.connect("tls://app_zookeeper_1:2281")).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Tls(TlsFault::WrongName), "{error}");
    assert!(error.to_string().contains("not for app_zookeeper_1"), "{error}");
}
