//! Which certificates a client accepts from a server, what errors say about the others, and which
//! certificates a server accepts from a client.

use std::fs;

use znode::{ErrorKind, TlsConnector, TlsFault, TlsOptions};
use znode_testing::{ClientAuth, InstanceSpec, ServerTls, TestingServer};
use znode_tests::support::Capture;
use znode_tests::support::pki::{Authority, Identity, Validity};

use crate::fixture::{long_timeouts, refused, soon};
use crate::key_stores::file;

/// Starts our server with this certificate.
async fn server(identity: &Identity) -> TestingServer {
    let tls = ServerTls::new(identity.pem.as_str(), identity.key.as_str());
    TestingServer::start_with(InstanceSpec::new().tls(tls)).await.unwrap()
}

fn address(server: &TestingServer, host: &str) -> String {
    format!("tls://{host}:{}", server.secure_address().unwrap().port())
}

async fn connects(tls: TlsOptions, to: &str) {
    let client = soon(long_timeouts().tls(tls).connect(to)).await.unwrap();
    soon(client.exists("/")).await.unwrap();
}

/// Checks that the client refuses the server for this reason, and that the error contains these
/// parts.
async fn is_refused(tls: TlsOptions, to: &str, fault: TlsFault, parts: &[&str]) {
    let error = refused(tls, to).await;
    assert_eq!(error.kind(), ErrorKind::Tls(fault), "{error}");
    let message = error.to_string();
    for part in parts {
        assert!(message.contains(part), "{part:?} is missing: {message}");
    }
}

fn trusting(pem: &str) -> TlsOptions {
    TlsOptions::new().root_certificates(pem)
}

#[tokio::test]
async fn common_name_can_be_accepted_as_the_host_name() {
    let authority = Authority::new("ca");
    let server = server(&authority.issue("localhost", &[], Validity::Now)).await;
    let to = address(&server, "localhost");
    let parts = ["\"CN=localhost\"", "not in subjectAltName", "TlsOptions::accept_common_name"];
    is_refused(trusting(&authority.pem), &to, TlsFault::WrongName, &parts).await;
    connects(trusting(&authority.pem).accept_common_name(), &to).await;
}

#[tokio::test]
async fn a_common_name_is_accepted_only_if_it_equals_the_host_name() {
    let authority = Authority::new("ca");
    let accepting = trusting(&authority.pem).accept_common_name();
    // A common name that is an IP address is never accepted. If the certificate contains host names
    // in subjectAltName, its common name is ignored.
    for (common, names, host, parts) in [
        (
            "zk1",
            &[][..],
            "localhost",
            ["\"CN=zk1\"", "not localhost", "only the common name \"zk1\""],
        ),
        ("127.0.0.1", &[], "127.0.0.1", ["CN=127.0.0.1", "no subjectAltName", "issue"]),
        ("localhost", &["zk1", "10.0.0.1"], "localhost", ["zk1, 10.0.0.1", "not for", "connect"]),
    ] {
        let server = server(&authority.issue(common, names, Validity::Now)).await;
        let to = address(&server, host);
        is_refused(accepting.clone(), &to, TlsFault::WrongName, &parts).await;
    }
    let server = server(&authority.issue("localhost", &["127.0.0.1"], Validity::Now)).await;
    connects(accepting.clone(), &address(&server, "localhost")).await;
    connects(accepting, &address(&server, "127.0.0.1")).await;
}

#[tokio::test]
async fn common_name_is_refused_if_the_issuer_has_name_constraints() {
    let limited = Authority::limited_to("example.org", "limited");
    let server = server(&limited.issue("localhost", &[], Validity::Now)).await;
    let accepting = trusting(&limited.pem).accept_common_name();
    let to = address(&server, "localhost");
    is_refused(accepting, &to, TlsFault::WrongName, &["name constraints"]).await;
}

#[tokio::test]
async fn self_signed_server_certificate_is_accepted_if_the_client_trusts_it() {
    let names = ["localhost"];
    let identity = Identity::self_signed("zk", &names, Validity::Now);
    let running = server(&identity).await;
    let to = address(&running, "localhost");
    connects(trusting(&identity.pem), &to).await;

    let other = Identity::self_signed("zk", &names, Validity::Now);
    for tls in [TlsOptions::new(), trusting(&other.pem)] {
        let parts = ["\"CN=zk\" is self-signed", "TlsOptions::root_certificates"];
        is_refused(tls, &to, TlsFault::UnknownIssuer, &parts).await;
    }
    let address_of = address(&running, "127.0.0.1");
    let parts = ["is for localhost, not for 127.0.0.1"];
    is_refused(trusting(&identity.pem), &address_of, TlsFault::WrongName, &parts).await;

    let faults = [(Validity::Past, TlsFault::Expired), (Validity::Future, TlsFault::NotYetValid)];
    for (validity, fault) in faults {
        let identity = Identity::self_signed("zk", &names, validity);
        let running = server(&identity).await;
        let to = address(&running, "localhost");
        is_refused(trusting(&identity.pem), &to, fault, &["\"CN=zk\"", "valid"]).await;
    }
}

#[tokio::test]
async fn trusted_server_certificate_is_accepted_although_its_issuer_is_not_trusted() {
    let authority = Authority::new("ca");
    let identity = authority.issue("zk", &["localhost"], Validity::Now);
    let running = server(&identity).await;
    connects(trusting(&identity.pem), &address(&running, "localhost")).await;
    // The certificate of another server does not make its issuer trusted.
    let other = authority.issue("other", &["localhost"], Validity::Now);
    let parts = ["\"CN=zk\" was issued by \"CN=ca\"", "does not trust"];
    let to = address(&running, "localhost");
    is_refused(trusting(&other.pem), &to, TlsFault::UnknownIssuer, &parts).await;
    let parts = ["trusts no issuers at all", "ca-certificates"];
    is_refused(TlsOptions::new(), &to, TlsFault::UnknownIssuer, &parts).await;

    let expired = authority.issue("zk", &["localhost"], Validity::Past);
    let running = server(&expired).await;
    let to = address(&running, "localhost");
    is_refused(trusting(&expired.pem), &to, TlsFault::Expired, &["was valid until"]).await;
}

/// Otherwise, the holder of one server's key could pretend to be any other server.
#[tokio::test]
async fn trusted_certificate_of_a_server_is_no_issuer() {
    let zk1 = Authority::without_permission("zk1");
    let running = server(&zk1.issue("zk2", &["localhost"], Validity::Now)).await;
    let parts = ["\"CN=zk2\" was issued by \"CN=zk1\"", "is not a CA certificate"];
    let to = address(&running, "localhost");
    is_refused(trusting(&zk1.pem), &to, TlsFault::UnknownIssuer, &parts).await;
}

/// Otherwise, each client could pretend to be any other client.
#[tokio::test]
async fn trusted_certificate_of_a_client_is_no_issuer() {
    let authority = Authority::new("ca");
    let identity = authority.issue("zk", &["localhost"], Validity::Now);
    let billing = Authority::without_permission("billing");
    // The server also trusts an authority, which has not issued this certificate.
    for trusted in [billing.pem.clone(), format!("{}{}", billing.pem, authority.pem)] {
        let tls = ServerTls::new(identity.pem.as_str(), identity.key.as_str())
            .client_certificates(ClientAuth::Need, trusted);
        let server = TestingServer::start_with(InstanceSpec::new().tls(tls)).await.unwrap();
        let root = billing.issue("root", &[], Validity::Now);
        let tls = trusting(&authority.pem).client_certificate(root.pem, root.key);
        refused(tls, &address(&server, "localhost")).await;
    }
}

#[tokio::test]
async fn error_says_that_an_authority_has_a_new_key() {
    let [old, new] = [(); 2].map(|()| Authority::new("ca"));
    let running = server(&new.issue("zk", &["localhost"], Validity::Now)).await;
    let parts = ["\"CN=zk\" was issued by \"CN=ca\"", "has another key"];
    let to = address(&running, "localhost");
    is_refused(trusting(&old.pem), &to, TlsFault::UnknownIssuer, &parts).await;
}

#[tokio::test]
async fn error_says_why_a_certificate_is_not_supported() {
    let authority = Authority::new("ca");
    let strict = authority.issue_with_policies("zk");
    // Its issuer has a key on the curve P-521.
    let with_key = fs::read_to_string(file("p521-issued.pem")).unwrap();
    let foreign = Identity { pem: with_key, key: String::new() };
    let roots = fs::read_to_string(file("p521-ca.pem")).unwrap();
    for (identity, roots, part) in [
        (strict, authority.pem, "has the critical extension 2.5.29.32"),
        (foreign, roots, "the curves P-256 and P-384"),
    ] {
        let running = server(&identity).await;
        let to = address(&running, "localhost");
        let parts = ["\"CN=zk\"", part];
        is_refused(trusting(&roots), &to, TlsFault::BadCertificate, &parts).await;
    }
}

/// The server also sends a certificate with an unsupported extension, but the client does not need
/// that one.
#[tokio::test]
async fn error_does_not_blame_an_extension_for_another_problem() {
    let limited = Authority::limited_to("example.org", "limited");
    let Identity { pem, key } = limited.issue("zk", &["localhost"], Validity::Now);
    let strict = Authority::new("ca").issue_with_policies("other");
    let running = server(&Identity { pem: format!("{pem}{}", strict.pem), key }).await;
    let parts = ["\"CN=zk\"", "NameConstraintViolation"];
    let to = address(&running, "localhost");
    is_refused(trusting(&limited.pem), &to, TlsFault::BadCertificate, &parts).await;
}

/// `openssl req -x509` creates such certificates for clients, too.
#[tokio::test]
async fn self_signed_client_certificate_is_accepted_if_the_server_trusts_it() {
    let authority = Authority::new("ca");
    let identity = authority.issue("zk", &["localhost"], Validity::Now);
    for (validity, is_known) in [(Validity::Now, true), (Validity::Past, false)] {
        let us = Identity::self_signed("billing", &[], validity);
        let tls = ServerTls::new(identity.pem.as_str(), identity.key.as_str())
            .client_certificates(ClientAuth::Need, us.pem.as_str());
        let server = TestingServer::start_with(InstanceSpec::new().tls(tls)).await.unwrap();
        let to = address(&server, "localhost");
        let showing = |us: Identity| trusting(&authority.pem).client_certificate(us.pem, us.key);
        refused(showing(Identity::self_signed("billing", &[], Validity::Now)), &to).await;
        if is_known {
            let options = long_timeouts().tls(showing(us));
            let client = soon(options.connect(&to)).await.unwrap();
            let known = soon(client.who_am_i()).await.unwrap();
            assert!(known.iter().any(|info| info.user == "CN=billing"), "{known:?}");
        } else {
            refused(showing(us), &to).await;
        }
    }
}

#[tokio::test]
async fn error_names_the_client_certificate_that_the_server_has_refused() {
    let authority = Authority::new("ca");
    let identity = authority.issue("zk", &["localhost"], Validity::Now);
    let tls = ServerTls::new(identity.pem, identity.key)
        .client_certificates(ClientAuth::Need, authority.pem.as_str());
    let server = TestingServer::start_with(InstanceSpec::new().tls(tls)).await.unwrap();
    let expired = authority.issue("billing", &[], Validity::Past);
    let unknown = Authority::new("other").issue("billing", &[], Validity::Now);
    let of_a_server = authority.issue_for_server_only("billing");
    for (us, part) in [
        (expired, "this client's certificate \"CN=billing\" was valid until"),
        (of_a_server, "this client's certificate \"CN=billing\" is not for TLS clients"),
        (unknown, "certificate \"CN=billing\", which was issued by \"CN=other\""),
    ] {
        let tls = trusting(&authority.pem).client_certificate(us.pem, us.key);
        // The client tries again until it has read the server's alert: the connection may be reset
        // before.
        let options = long_timeouts().tls(tls).fail_fast(true);
        let error = soon(options.connect(&address(&server, "localhost"))).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Tls(TlsFault::Refused), "{error}");
        assert!(error.to_string().contains(part), "{error}");
    }
}

/// `cat ca.pem client.pem` creates such a file.
#[tokio::test]
async fn own_certificate_can_follow_that_of_its_issuer() {
    let authority = Authority::new("ca");
    let issuer_first = |name| {
        let identity = authority.issue(name, &["localhost"], Validity::Now);
        Identity { pem: format!("{}{}", authority.pem, identity.pem), key: identity.key }
    };
    let identity = issuer_first("zk");
    let tls = ServerTls::new(identity.pem, identity.key)
        .client_certificates(ClientAuth::Need, authority.pem.as_str());
    let server = TestingServer::start_with(InstanceSpec::new().tls(tls)).await.unwrap();
    let us = issuer_first("billing");
    let tls = trusting(&authority.pem).client_certificate(us.pem, us.key);
    let options = long_timeouts().tls(tls);
    let client = soon(options.connect(&address(&server, "localhost"))).await.unwrap();
    let known = soon(client.who_am_i()).await.unwrap();
    assert!(known.iter().any(|info| info.user == "CN=billing"), "{known:?}");
}

/// Created by `openssl x509 -req -signkey client.key -days 36524`, which adds no extensions.
const VERSION_1: (&str, &str) = (
    "-----BEGIN CERTIFICATE-----
MIIBIDCBxwIUTy39MqcNDBHLlVmJbCfBAwVC6mAwCgYIKoZIzj0EAwIwEjEQMA4G
A1UEAwwHYmlsbGluZzAgFw0yMDAxMDEwMDAwMDBaGA8yMTIwMDEwMTAwMDAwMFow
EjEQMA4GA1UEAwwHYmlsbGluZzBZMBMGByqGSM49AgEGCCqGSM49AwEHA0IABHKC
hAuynsODiuu7AAMSMakjh1EW3wXUXdpzasFowHYYnIDnWNynjAF4eBmZukjLX8B9
Y6hjTI/X337ZDJtEOaMwCgYIKoZIzj0EAwIDSAAwRQIhAL0lbLZC/a5JTjCszkb0
o36huV+lbPjxWYZv1nAbSo87AiB7OFt8lXfIi4hlAnJu4E7WUbLQgFZb22XWdMia
DefUBg==
-----END CERTIFICATE-----
",
    "-----BEGIN PRIVATE KEY-----
MIGHAgEAMBMGByqGSM49AgEGCCqGSM49AwEHBG0wawIBAQQgl66qbpdWsSxn+P1/
sRGFRurz9N2c9c9/pkccYMXzTuqhRANCAARygoQLsp7Dg4rruwADEjGpI4dRFt8F
1F3ac2rBaMB2GJyA51jcp4wBeHgZmbpIy1/AfWOoY0yP199+2QybRDmj
-----END PRIVATE KEY-----
",
);

#[tokio::test]
async fn clients_refuse_server_certificates_of_x509_version_1() {
    let (pem, key) = VERSION_1;
    let identity = Identity { pem: pem.to_owned(), key: key.to_owned() };
    let running = server(&identity).await;
    let parts = ["\"CN=billing\" is of X.509 version 1", "localhost in subjectAltName"];
    let to = address(&running, "localhost");
    is_refused(trusting(pem), &to, TlsFault::BadCertificate, &parts).await;
    connects(TlsOptions::new().dangerous_trust_any_server(), &to).await;
}

#[test]
fn client_can_present_a_certificate_of_x509_version_1() {
    let (pem, key) = VERSION_1;
    TlsConnector::new(&TlsOptions::new().client_certificate(pem, key)).unwrap();
    let other = Identity::self_signed("billing", &[], Validity::Now);
    let mismatched = TlsOptions::new().client_certificate(pem, other.key);
    let error = TlsConnector::new(&mismatched).unwrap_err();
    assert_eq!(error.fault(), TlsFault::InvalidOptions);
}

#[tokio::test]
async fn server_logs_why_it_does_not_support_the_certificate_of_a_client() {
    let authority = Authority::new("ca");
    let own = authority.issue("server", &["localhost"], Validity::Now);
    let (pem, key) = VERSION_1;
    let of_issuer = Identity::self_signed("billing", &[], Validity::Now);
    for (pem, key, trusted, why) in [
        (pem, key, &*authority.pem, "is of X.509 version 1"),
        (pem, key, pem, "is of X.509 version 1"),
        (&*of_issuer.pem, &*of_issuer.key, &*authority.pem, "is a CA certificate"),
    ] {
        let (log, _guard) = Capture::start();
        let tls = ServerTls::new(own.pem.as_str(), own.key.as_str());
        let spec = InstanceSpec::new().tls(tls.client_certificates(ClientAuth::Need, trusted));
        let server = TestingServer::start_with(spec).await.unwrap();
        let tls = trusting(&authority.pem).client_certificate(pem, key);
        // For an attempt that times out, the server would log another reason.
        let options = long_timeouts().tls(tls).fail_fast(true);
        soon(options.connect(&address(&server, "localhost"))).await.unwrap_err();
        let log = log.text();
        let line = log.lines().find(|line| line.contains("TLS handshake with a client failed"));
        assert!(line.is_some_and(|line| line.contains(why)), "{log}");
    }
}

/// Apache's server does so since 3.9.6. Such a store is needed while an issuer changes its key.
#[tokio::test]
async fn server_trusts_all_issuers_that_have_the_same_name() {
    let issuers = [Authority::new("ca"), Authority::new("ca")];
    let own = issuers[0].issue("server", &["localhost"], Validity::Now);
    let trusted = format!("{}{}", issuers[0].pem, issuers[1].pem);
    let tls = ServerTls::new(own.pem, own.key).client_certificates(ClientAuth::Need, trusted);
    let server = TestingServer::start_with(InstanceSpec::new().tls(tls)).await.unwrap();
    for issuer in &issuers {
        let client = issuer.issue("billing", &[], Validity::Now);
        let tls = trusting(&issuers[0].pem).client_certificate(client.pem, client.key);
        connects(tls, &address(&server, "localhost")).await;
    }
}
