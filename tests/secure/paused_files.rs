//! A paused clock stands still while a client reads its files.

use std::time::Duration;

use tokio::time::{sleep, timeout};
use znode::{ConnectOptions, ErrorKind, KeyStore, TlsOptions};
use znode_testing::TestingServer;
use znode_tests::support::pki::Authority;
use znode_tests::support::{Capture, Wire};

use crate::fixture::Files;

const MILLISECOND: Duration = Duration::from_millis(1);

#[tokio::test(start_paused = true)]
async fn reading_certificates_takes_no_virtual_time() {
    let (log, _recording) = Capture::start();
    let files = Files::new();
    let trusted = files.put("trusted.pem", "");
    let tls = TlsOptions::new().trust_store(KeyStore::file(trusted));
    // An attempt reads the files, and then fails without a socket.
    let wire = Wire::tcp();
    wire.refuse();
    let options = ConnectOptions::new().connector(wire).tls(tls).fail_fast(true);

    for changes in 0..5 {
        files.put("trusted.pem", Authority::new("ca").pem);
        let attempt = timeout(MILLISECOND, options.clone().connect("tls://127.0.0.1:2281"));
        let error = attempt.await.expect("the clock has not advanced").unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Unreachable);
        assert_eq!(log.text().matches("use the changed certificates").count(), changes);
    }
}

#[tokio::test(start_paused = true)]
async fn reading_a_list_of_servers_takes_no_virtual_time() {
    let server = TestingServer::start().await.unwrap();
    let options = ConnectOptions::new().connector(server.connector());
    let client = options.connect(&server.connect_string()).await.unwrap();
    let (log, _recording) = Capture::start();
    let files = Files::new();

    for reads in 1..=5 {
        let _updater = client.follow_file(files.put("hosts", "no list"), Duration::from_secs(60));
        sleep(MILLISECOND).await; // virtual: the clock is paused
        assert_eq!(log.text().matches("cannot read the file with the list").count(), reads);
    }
}
