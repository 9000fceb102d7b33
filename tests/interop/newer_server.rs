//! What only Apache ZooKeeper 3.10 makes possible. `ZK_VERSION` must name that release.

use std::fs;

use tempfile::TempDir;
use znode::{ConnectOptions, CreateMode, TlsOptions};
use znode_tests::support::pki::{Authority, Validity};
use znode_tests::support::{ApacheEnsemble, GUARD, soon};

#[tokio::test]
#[ignore = "needs Apache ZooKeeper 3.10; run `.ci/long apache-newer`"]
async fn tls_client_follows_the_configuration_to_other_servers() {
    let authority = Authority::new("znode tests");
    let identity = authority.issue("server", &["127.0.0.1"], Validity::Now);
    let files = TempDir::new().unwrap();
    let keys = files.path().join("keys.pem");
    fs::write(&keys, format!("{}{}", identity.key, identity.pem)).unwrap();
    let key_store = format!("ssl.keyStore.location={}", keys.display());
    let ensemble = ApacheEnsemble::start_with_only_tls(&["ssl.clientAuth=none", &key_store]);

    // The client knows only the first server.
    let tls = TlsOptions::new().root_certificates(authority.pem.as_str());
    let options = ConnectOptions::new().tls(tls).connect_timeout(GUARD).session_timeout(GUARD);
    let client = options.connect(&format!("tls://{}", ensemble.addresses[0])).await.unwrap();
    soon(client.create("/alive", "", CreateMode::Ephemeral)).await.unwrap();

    let _updater = client.follow_config();
    // The watch exists from the reply with the configuration on.
    soon(async {
        while client.stats().watches == 0 {
            client.retry_idempotent(|| client.sync("/")).await.unwrap();
        }
    })
    .await;

    ensemble.signal(1, "-KILL");
    let (_, stat) = soon(client.retry_idempotent(|| client.get_data("/alive"))).await.unwrap();
    assert_eq!(stat.ephemeral_owner, client.session_id());
}
