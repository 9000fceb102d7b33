//! Servers that connect to each other by TLS, and check each other's certificates.

use std::path::{Path, PathBuf};
use std::time::Instant;
use std::{fs, process};

use tempfile::TempDir;
use znode_tests::support::pki::{Authority, Identity, Validity, replaced_validity, replacements};

use crate::judge::agree;
use crate::load::Load;
use crate::mixed::FIXED;
use crate::processes::{Ensemble, Kind, Member, turn, until};

/// A temporary directory for keys and certificates.
struct KeyFiles(TempDir);

impl KeyFiles {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn put(&self, name: &str, text: &str) -> PathBuf {
        let path = self.0.path().join(name);
        fs::write(&path, text).unwrap();
        path
    }

    /// Writes a key and a certificate for a host name or address.
    fn identity(&self, file: &str, issuer: &Authority, name: &str) -> PathBuf {
        let identity = issuer.issue("server", &[name], Validity::Now);
        self.put(file, &format!("{}{}", identity.key, identity.pem))
    }
}

fn stores(keys: &Path, trusted: &Path) -> Vec<String> {
    vec![
        format!("ssl.quorum.keyStore.location={}", keys.display()),
        "ssl.quorum.keyStore.type=PEM".to_owned(),
        format!("ssl.quorum.trustStore.location={}", trusted.display()),
        "ssl.quorum.trustStore.type=PEM".to_owned(),
        "ssl.quorum.enabledProtocols=TLSv1.3,TLSv1.2".to_owned(),
    ]
}

async fn start(kinds: &[Kind], lines: &[String]) -> Ensemble {
    let lines: Vec<&str> = lines.iter().map(String::as_str).chain([FIXED]).collect();
    Ensemble::start(kinds, 0, &lines).await
}

/// Kills the leader twice during writes, and checks that all servers agree in the end.
async fn serve(mut ensemble: Ensemble) {
    let mut load = Load::start(ensemble.connect_string(), 3).await;
    load.goes_on(30).await;
    for _ in 0..2 {
        let leader = ensemble.leader().await;
        ensemble.member(leader).kill();
        load.goes_on(30).await;
        ensemble.member(leader).start();
        ensemble.serves(leader).await;
    }
    agree(&mut ensemble, load).await;
}

#[tokio::test]
async fn our_servers_accept_only_tls_connections_from_other_servers() {
    let _turn = turn().await;
    let directory = KeyFiles::new();
    let authority = Authority::new("znode tests");
    let keys = directory.identity("keys.pem", &authority, "127.0.0.1");
    let mut lines = stores(&keys, &directory.put("trusted.pem", &authority.pem));
    lines.push("sslQuorum=true".to_owned());
    let mut ensemble = start(&[Kind::Ours; 3], &lines).await;

    // The server with the highest id opens the connections of an election.
    let third = ensemble.member(3);
    third.stop().await;
    third.rewrite(|config| config.replace("sslQuorum=true", "sslQuorum=false"));
    third.start();
    let address = third.address.clone();
    let log = ensemble.member(1).log();
    until(async || {
        let reply = crate::words::ask(&address, "srvr").await.unwrap_or_default();
        assert!(!reply.contains("Mode:"), "a server has joined in plain text");
        let refusal = "TLS handshake failed on the quorum or election port";
        fs::read_to_string(&log).unwrap().contains(refusal).then_some(())
    })
    .await;

    let third = ensemble.member(3);
    third.kill();
    third.rewrite(|config| config.replace("sslQuorum=false", "sslQuorum=true"));
    third.start();
    ensemble.all_serve().await;
    serve(ensemble).await;
}

/// The third server has started with the wrong certificate. Checks that it cannot join the others
/// with this certificate, and that it can with the right one.
async fn joins_only_with(mut ensemble: Ensemble, right: &str, wrong: &str) {
    let mut load = Load::start(ensemble.connect_string(), 2).await;
    load.goes_on(100).await;
    // Its own log or another one shows the failed handshake.
    let logs: Vec<_> = ensemble.members.iter().map(Member::log).collect();
    until(async || {
        let tells = |log: &PathBuf| fs::read_to_string(log).unwrap().contains("TLS handshake");
        logs.iter().any(tells).then_some(())
    })
    .await;
    let third = ensemble.member(3);
    let reply = crate::words::ask(&third.address, "srvr").await;
    assert!(!reply.unwrap_or_default().contains("Mode:"), "the server has joined with {wrong}");
    third.kill();
    third.rewrite(|config| config.replace(wrong, right));
    third.start();
    ensemble.serves(3).await;
    agree(&mut ensemble, load).await;
}

#[tokio::test]
async fn a_server_with_a_wrong_certificate_cannot_join() {
    let _turn = turn().await;
    let directory = KeyFiles::new();
    let authority = Authority::new("znode tests");
    let trusted = directory.put("trusted.pem", &authority.pem);
    let keys = directory.identity("keys.pem", &authority, "127.0.0.1");
    let untrusted =
        directory.identity("untrusted.pem", &Authority::new("another issuer"), "127.0.0.1");
    let misnamed = directory.identity("misnamed.pem", &authority, "elsewhere.example.org");
    for (wrong, name_counts) in [(&untrusted, true), (&untrusted, false), (&misnamed, true)] {
        let mut lines = stores(&keys, &trusted);
        lines.push("sslQuorum=true".to_owned());
        lines.push(format!("ssl.quorum.hostnameVerification={name_counts}"));
        let mut ensemble = start(&[Kind::Ours; 3], &lines).await;
        let third = ensemble.member(3);
        third.stop().await;
        let right = keys.display().to_string();
        third.rewrite(|config| config.replace(&right, &wrong.display().to_string()));
        third.start();
        joins_only_with(ensemble, &right, &wrong.display().to_string()).await;
    }
}

/// A server knows only the address of another server that connects, but most certificates contain
/// host names. So it looks up the addresses of these hosts.
#[tokio::test]
async fn a_server_can_join_with_a_certificate_for_its_host_name() {
    let _turn = turn().await;
    let directory = KeyFiles::new();
    let authority = Authority::new("znode tests");
    let trusted = directory.put("trusted.pem", &authority.pem);
    let keys = directory.identity("keys.pem", &authority, "127.0.0.1");
    let of_host = directory.identity("host.pem", &authority, "localhost");
    let elsewhere = directory.identity("elsewhere.pem", &authority, "elsewhere.invalid");
    let mut lines = stores(&keys, &trusted);
    lines.push("sslQuorum=true".to_owned());
    lines.push("ssl.quorum.hostnameVerification=true".to_owned());
    let mut ensemble = start(&[Kind::Ours; 3], &lines).await;
    let [address, right, wrong] = [&keys, &of_host, &elsewhere].map(|at| at.display().to_string());
    for number in 1..=3 {
        let member = ensemble.member(number);
        member.stop().await;
        let shows = if number == 3 { &wrong } else { &right };
        member.rewrite(|config| {
            let found = config.replace("=127.0.0.1:", "=localhost:");
            assert_ne!(found, *config, "the configuration contains addresses");
            found.replace(&address, shows)
        });
    }
    (1..=3).for_each(|number| ensemble.member(number).start());
    joins_only_with(ensemble, &right, &wrong).await;
}

/// Apache ZooKeeper does so since 3.9.6.
#[tokio::test]
async fn host_names_in_server_certificates_are_checked_by_default() {
    let _turn = turn().await;
    let directory = KeyFiles::new();
    let authority = Authority::new("znode tests");
    let keys = directory.identity("keys.pem", &authority, "elsewhere.invalid");
    let mut lines = stores(&keys, &directory.put("trusted.pem", &authority.pem));
    lines.push("sslQuorum=true".to_owned());
    let lines: Vec<&str> = lines.iter().map(String::as_str).chain([FIXED]).collect();
    let mut ensemble = Ensemble::prepare(&[Kind::Ours; 3], 0, &lines);
    ensemble.members.iter_mut().for_each(Member::start);
    let advice = "ssl.quorum.hostnameVerification=false";
    for member in &ensemble.members {
        let advises = || fs::read_to_string(member.log()).unwrap().contains(advice);
        until(async || advises().then_some(())).await;
    }
    for member in &mut ensemble.members {
        let reply = crate::words::ask(&member.address, "srvr").await;
        assert!(!reply.unwrap_or_default().contains("Mode:"), "the servers have a leader");
        member.kill();
    }
    for member in &mut ensemble.members {
        member.rewrite(|config| format!("{config}\n{advice}\n"));
        member.start();
    }
    ensemble.all_serve().await;
}

/// First all servers accept plain text and TLS, then they connect by TLS, and at last they accept
/// only TLS. For each of these steps, the servers are restarted one by one.
#[tokio::test]
async fn an_ensemble_can_change_to_tls_while_it_serves_clients() {
    let _turn = turn().await;
    let directory = KeyFiles::new();
    let authority = Authority::new("znode tests");
    let keys = directory.identity("keys.pem", &authority, "127.0.0.1");
    let mut lines = stores(&keys, &directory.put("trusted.pem", &authority.pem));
    lines.push("portUnification=true".to_owned());
    let mut ensemble = start(&[Kind::Ours; 3], &lines).await;
    let mut load = Load::start(ensemble.connect_string(), 3).await;
    for (before, after) in [
        ("portUnification=true", "portUnification=true\nsslQuorum=true"),
        ("portUnification=true\nsslQuorum=true", "sslQuorum=true"),
    ] {
        for number in 1..=3 {
            load.goes_on(20).await;
            let member = ensemble.member(number);
            member.stop().await;
            member.rewrite(|config| config.replace(before, after));
            member.start();
            ensemble.serves(number).await;
        }
    }
    agree(&mut ensemble, load).await;
}

/// A server that was restarted presents and trusts new certificates only. The others, which
/// continue to run, must do the same to connect to it.
#[tokio::test]
async fn changed_certificates_are_used_for_new_connections_between_servers() {
    let _turn = turn().await;
    let directory = KeyFiles::new();
    let mut authority = Authority::new("znode tests");
    let keys = directory.identity("keys.pem", &authority, "127.0.0.1");
    let mut lines = stores(&keys, &directory.put("trusted.pem", &authority.pem));
    lines.extend(["sslQuorum=true", "sslQuorumReloadCertFiles=true"].map(str::to_owned));
    let mut ensemble = start(&[Kind::Ours; 3], &lines).await;
    let mut load = Load::start(ensemble.connect_string(), 3).await;
    let (count, period) = replacements(3);
    for number in (1..=3).cycle().take(count) {
        #[expect(clippy::disallowed_methods, reason = "certificates expire")]
        let replaced = Instant::now();
        let next = Authority::new("znode tests");
        let identity = next.issue("server", &["127.0.0.1"], replaced_validity());
        // Both issuers are trusted until the new certificate is there.
        directory.put("trusted.pem", &format!("{}{}", authority.pem, next.pem));
        directory.put("keys.pem", &format!("{}{}", identity.key, identity.pem));
        directory.put("trusted.pem", &next.pem);
        authority = next;
        ensemble.member(number).stop().await;
        ensemble.member(number).start();
        ensemble.serves(number).await;
        load.goes_on(30).await;
        while replaced.elapsed() < period {
            load.goes_on(10).await;
        }
    }
    agree(&mut ensemble, load).await;
}

/// Starts servers that use the host name `localhost` and a key store each, and checks that they
/// work.
async fn serve_with_own_keys(kinds: &[Kind; 3], keys: [PathBuf; 3], lines: &[String]) {
    let lines: Vec<&str> = lines.iter().map(String::as_str).chain([FIXED]).collect();
    let mut ensemble = Ensemble::prepare(kinds, 0, &lines);
    for (member, keys) in ensemble.members.iter_mut().zip(keys) {
        member.rewrite(|config| {
            let config = config.replace("=127.0.0.1:", "=localhost:");
            format!("{config}\nssl.quorum.keyStore.location={}\n", keys.display())
        });
        member.start();
    }
    ensemble.all_serve().await;
    serve(ensemble).await;
}

/// `openssl req -x509` creates certificates that may issue others, and have only a common name.
#[tokio::test]
async fn servers_can_use_self_signed_certificates() {
    let _turn = turn().await;
    let directory = KeyFiles::new();
    let identities = [(); 3].map(|()| Identity::self_signed("localhost", &[], Validity::Now));
    let trusted: String = identities.iter().map(|identity| &*identity.pem).collect();
    let mut number = 0;
    let keys = identities.map(|identity| {
        number += 1;
        directory.put(&format!("keys-{number}.pem"), &(identity.key + &identity.pem))
    });
    let trusted = directory.put("trusted.pem", &trusted);
    let trusted = format!("ssl.quorum.trustStore.location={}", trusted.display());
    serve_with_own_keys(&[Kind::Ours; 3], keys, &["sslQuorum=true".to_owned(), trusted]).await;
}

/// Runs `keytool` with the arguments of a command in ZooKeeper's guide.
fn keytool(directory: &KeyFiles, command: &str) {
    let mut keytool = process::Command::new("keytool");
    keytool.current_dir(directory.0.path()).args(command.split_whitespace());
    let output = keytool.args(["-storepass", "password", "-noprompt"]).output().unwrap();
    assert!(output.status.success(), "{command}: {}", String::from_utf8_lossy(&output.stdout));
}

/// This holds for our servers and for Apache's.
#[tokio::test]
#[ignore = "needs Apache ZooKeeper"]
async fn servers_accept_the_key_stores_of_zookeepers_guide() {
    let _turn = turn().await;
    let directory = KeyFiles::new();
    let keys = ["host1", "host2", "host3"].map(|host| {
        keytool(
            &directory,
            &format!(
                "-genkeypair -alias {host} -keyalg RSA -keysize 2048 -dname cn=localhost \
                 -keypass password -keystore {host}.jks"
            ),
        );
        keytool(
            &directory,
            &format!("-exportcert -alias {host} -keystore {host}.jks -file {host}.cer -rfc"),
        );
        keytool(
            &directory,
            &format!("-importcert -alias {host} -file {host}.cer -keystore truststore.jks"),
        );
        directory.0.path().join(format!("{host}.jks"))
    });
    let lines = [
        "sslQuorum=true".to_owned(),
        // The certificates are for a host name, but the servers know each other by addresses.
        "ssl.quorum.hostnameVerification=false".to_owned(),
        "ssl.quorum.keyStore.password=password".to_owned(),
        format!(
            "ssl.quorum.trustStore.location={}",
            directory.0.path().join("truststore.jks").display()
        ),
        "ssl.quorum.trustStore.password=password".to_owned(),
    ];
    serve_with_own_keys(&[Kind::Ours, Kind::Apache, Kind::Ours], keys, &lines).await;
}

#[tokio::test]
#[ignore = "needs Apache ZooKeeper"]
async fn our_and_apaches_servers_connect_to_each_other_over_tls() {
    let _turn = turn().await;
    let directory = KeyFiles::new();
    let authority = Authority::new("znode tests");
    let keys = directory.identity("keys.pem", &authority, "127.0.0.1");
    let mut lines = stores(&keys, &directory.put("trusted.pem", &authority.pem));
    lines.push("sslQuorum=true".to_owned());
    for kinds in [[Kind::Ours, Kind::Apache, Kind::Ours], [Kind::Apache, Kind::Ours, Kind::Apache]]
    {
        serve(start(&kinds, &lines).await).await;
    }
}
