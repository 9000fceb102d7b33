//! The formats of certificates and keys that a client can use, and the errors for other formats.
//! `testdata/` contains one certificate and its key in the formats that `keytool` 17 and OpenSSL
//! 3.0 write. A certificate that a test verifies is valid from 2020 to 2120, so that the machine's
//! date does not matter.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::mpsc;

use znode::{
    Client, ConnectConfig, ErrorKind, KeyStore, TlsConnector, TlsError, TlsFault, TlsOptions,
};
use znode_testing::{ClientAuth, InstanceSpec, ServerTls, TestingServer};
use znode_tests::support::pki::{Authority, Validity};
use znode_tests::support::{Capture, GUARD};

use crate::fixture::{Files, long_timeouts, soon};

/// The password of the stores in `testdata/`.
pub(crate) const PASSWORD: &str = "tip-top";

/// The key of `billing.pem` without its public part, as `openssl pkcs12 -nodes` prints it from a
/// store that Java has written.
const KEY_WITHOUT_PUBLIC_PART: &str = "-----BEGIN PRIVATE KEY-----
MEECAQAwEwYHKoZIzj0CAQYIKoZIzj0DAQcEJzAlAgEBBCCMnWI2uX5Yr1NeIbj/
K7rLJqHpoO57SLkBKB92HbhpCg==
-----END PRIVATE KEY-----
";

/// The path of a file in `testdata/`.
pub(crate) fn file(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("secure/testdata").join(name)
}

fn read(name: &str) -> Vec<u8> {
    fs::read(file(name)).unwrap()
}

/// Returns why options cannot be used.
fn refusal(tls: &TlsOptions) -> TlsError {
    let error = TlsConnector::new(tls).unwrap_err();
    assert_eq!(error.fault(), TlsFault::InvalidOptions);
    error
}

#[tokio::test]
async fn client_certificates_can_be_loaded_from_key_stores_of_all_formats() {
    let authority = Authority::new("ca");
    let server = authority.issue("zk", &["localhost"], Validity::Now);
    let tls = ServerTls::new(server.pem, server.key)
        .client_certificates(ClientAuth::Need, read("billing.pem"));
    let server = TestingServer::start_with(InstanceSpec::new().tls(tls)).await.unwrap();
    let to = format!("tls://localhost:{}", server.secure_address().unwrap().port());

    let stores = ["keytool.p12", "keytool.jks", "openssl.p12", "openssl-legacy.p12"];
    let stores = stores.map(|store| KeyStore::file(file(store)));
    let keys = ["aes256.key", "des3.key", "sec1.key", "pkcs8.key"];
    let pairs = keys.map(|key| KeyStore::file(file("billing.pem")).key_file(file(key)));
    let both = [read("pkcs8.key"), read("billing.pem")].concat();
    let one_file = KeyStore::bytes(both);
    for store in stores.into_iter().chain(pairs).chain([one_file]) {
        let name = format!("{store:?}");
        let tls = TlsOptions::new()
            .root_certificates(authority.pem.as_str())
            .key_store(store.password(PASSWORD));
        let client = soon(long_timeouts().tls(tls).connect(&to)).await;
        let client = client.unwrap_or_else(|error| panic!("{name}: {error}"));
        let known = soon(client.who_am_i()).await.unwrap();
        assert!(known.iter().any(|info| info.user == "CN=billing"), "{name}: {known:?}");
    }
}

#[test]
fn trust_stores_of_all_formats_can_be_read() {
    for name in [
        "trust.p12",
        "trust.jks",
        "openssl-trust.p12",
        "billing.pem",
        "billing.cer",
        "keytool.p12",
        "keytool.jks",
    ] {
        let store = KeyStore::file(file(name)).password(PASSWORD);
        TlsConnector::new(&TlsOptions::new().trust_store(store)).unwrap();
    }
    // As in Java, a JKS trust store can be read without its password.
    TlsConnector::new(&TlsOptions::new().root_certificates(read("trust.jks"))).unwrap();
}

#[test]
fn rsa_key_in_pkcs1_format_can_be_read() {
    let tls = TlsOptions::new().client_certificate(read("rsa.pem"), read("pkcs1.key"));
    TlsConnector::new(&tls).unwrap();
}

#[test]
fn key_without_its_public_part_can_follow_the_certificate_of_an_issuer() {
    let issuer = Authority::new("ca").pem;
    let own = String::from_utf8(read("billing.pem")).unwrap();
    let store = KeyStore::bytes(format!("{issuer}{own}{KEY_WITHOUT_PUBLIC_PART}"));
    TlsConnector::new(&TlsOptions::new().key_store(store)).unwrap();
}

#[test]
fn pem_certificates_with_unusual_line_breaks_or_encodings_can_be_read() {
    let pem = String::from_utf8(read("billing.pem")).unwrap();
    let indented: String = pem.lines().map(|line| format!("    {line}\n")).collect();
    let utf16 = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>();
    for (how, bytes) in [
        ("CRLF", pem.replace('\n', "\r\n").into_bytes()),
        ("byte order mark", format!("\u{feff}{pem}").into_bytes()),
        ("UTF-16", utf16(&format!("\u{feff}{pem}"))),
        ("indented", indented.into_bytes()),
        ("one line", pem.trim_end().replace('\n', "\\n").into_bytes()),
        ("output of s_client", format!("0 s:CN = billing\n{pem}").into_bytes()),
        ("text around it", format!("Bag Attributes\n    name: é\n{pem}\nthe end").into_bytes()),
    ] {
        let read = TlsConnector::new(&TlsOptions::new().root_certificates(bytes));
        read.unwrap_or_else(|error| panic!("{how}: {error}"));
    }
}

#[test]
fn error_for_an_unusable_key_store_names_the_file_and_the_reason() {
    let pair = |key: &str| KeyStore::file(file("billing.pem")).key_file(file(key));
    for (store, password, reason) in [
        (KeyStore::file(file("keytool.p12")), "wrong", "keytool.p12: the password is wrong"),
        (KeyStore::file(file("keytool.jks")), "wrong", "keytool.jks: the password is wrong"),
        (KeyStore::file(file("keytool.jks")), "", "encrypted; a password is needed"),
        (
            KeyStore::file(file("other-key-password.jks")),
            PASSWORD,
            "another password than the store",
        ),
        (KeyStore::file(file("keytool.jceks")), PASSWORD, "JCEKS stores are not supported"),
        (KeyStore::file(file("rc4.p12")), PASSWORD, "encrypted by PBE-SHA1-RC4-128"),
        (KeyStore::file(file("trust.p12")), PASSWORD, "contains no private key"),
        (KeyStore::file(file("billing.cer")), "", "billing.cer: it contains no private key"),
        (KeyStore::file(file("pkcs8.key")), "", "pkcs8.key: it contains no certificate"),
        (KeyStore::file(file("none.p12")), "", "none.p12: No such file"),
        (pair("aes256.key"), "wrong", "aes256.key: the password is wrong"),
        (KeyStore::file(file("keytool.p12")), "", "encrypted; a password is needed"),
        (pair("aes256.key"), "", "aes256.key: it is encrypted"),
        (pair("p521.key"), "", "use RSA with 2048 to 4096 bits"),
        (pair("md5-des.key"), PASSWORD, "encrypted by PBE-MD5-DES"),
        (pair("openssl-old.key"), PASSWORD, "encrypted by AES-256-CBC in OpenSSL's old format"),
        (pair("pkcs1.key"), "", "pkcs1.key: the private key does not belong"),
    ] {
        let error = refusal(&TlsOptions::new().key_store(store.password(password)));
        assert!(error.to_string().contains(reason), "{error}, not: {reason}");
        assert!(std::error::Error::source(&error).is_some());
    }
}

/// Some editors also write a byte order mark.
#[test]
fn password_file_can_end_with_a_line_break() {
    let files = Files::new();
    for (content, is_right) in [
        ("tip-top", true),
        ("tip-top\n", true),
        ("\u{feff}tip-top\r\n", true),
        ("tip-top\n\n", true),
        ("tip-top \n", false),
    ] {
        let store = KeyStore::file(file("keytool.p12"));
        let store = store.password_file(files.put("password", content));
        let read = TlsConnector::new(&TlsOptions::new().key_store(store));
        assert_eq!(read.is_ok(), is_right, "{content:?}");
    }
}

#[test]
fn error_for_a_file_in_another_encoding_names_the_file_and_the_cause() {
    let files = Files::new();
    let utf16 = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>();

    for content in [utf16("\u{feff}tip-top"), utf16("tip-top"), b"tip-t\xf6p".to_vec()] {
        let store = KeyStore::file(file("keytool.p12")).password_file(files.put("secret", content));
        let error = refusal(&TlsOptions::new().key_store(store)).to_string();
        assert!(error.contains("secret: the file is in UTF-16 or another encoding"), "{error}");
    }

    let mut pem = read("billing.pem");
    let unmarked = utf16(str::from_utf8(&pem).unwrap());
    let middle = pem.len() / 2;
    pem.insert(middle, 0xa0);
    for content in [unmarked, pem] {
        let store = KeyStore::file(files.put("ours.pem", content));
        let error = refusal(&TlsOptions::new().key_store(store)).to_string();
        assert!(error.contains("ours.pem") && error.contains("expected PEM in UTF-8"), "{error}");
    }
}

/// Returns the subject of the certificate that the client has presented on its current connection.
async fn known_as(client: &Client) -> String {
    soon(async {
        loop {
            // The first requests fail if the previous connection breaks.
            if let Ok(known) = client.who_am_i().await {
                return known.into_iter().find(|info| info.scheme == "x509").unwrap().user;
            }
        }
    })
    .await
}

/// If the new key store is invalid, the client keeps the previous one.
#[tokio::test]
async fn client_uses_a_changed_key_store_for_new_connections() {
    let authority = Authority::new("ca");
    let identity = authority.issue("zk", &["localhost"], Validity::Now);
    let tls = ServerTls::new(identity.pem, identity.key)
        .client_certificates(ClientAuth::Need, authority.pem.as_str());
    let server = TestingServer::start_with(InstanceSpec::new().tls(tls)).await.unwrap();
    let to = format!("tls://localhost:{}", server.secure_address().unwrap().port());

    let [old, new] = ["old", "new"].map(|name| {
        let identity = authority.issue(name, &[], Validity::Now);
        identity.key + &identity.pem
    });
    let files = Files::new();
    let trusted = files.put("trusted.pem", &authority.pem);
    let us = files.put("us.pem", &old);
    let tls = TlsOptions::new()
        .trust_store(KeyStore::file(trusted))
        .key_store(KeyStore::file(us.clone()));
    let (log, _guard) = Capture::start();
    let options = long_timeouts().tls(tls);
    let client = soon(options.clone().connect(&to)).await.unwrap();
    assert_eq!(known_as(&client).await, "CN=old");

    // Only half of the new file has been written.
    files.put("us.pem", &new[..new.len() / 2]);
    server.restart().await.unwrap();
    assert_eq!(known_as(&client).await, "CN=old");
    let log = log.text();
    let warnings: Vec<_> = log.lines().filter(|line| line.starts_with("WARN znode::io")).collect();
    assert_eq!(warnings.len(), 1, "{warnings:?}");
    assert!(warnings[0].contains(us.to_str().unwrap()), "{warnings:?}");
    let another = soon(options.clone().connect(&to)).await.unwrap();
    assert_eq!(known_as(&another).await, "CN=old");

    files.put("us.pem", &new);
    server.restart().await.unwrap();
    assert_eq!(known_as(&client).await, "CN=new");

    files.put("trusted.pem", &Authority::new("other").pem);
    let error = soon(options.fail_fast(true).connect(&to)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Tls(TlsFault::UnknownIssuer));
}

#[tokio::test]
async fn concurrent_connections_all_use_a_changed_trust_store() {
    let authority = Authority::new("ca");
    let identity = authority.issue("zk", &["localhost"], Validity::Now);
    let tls = ServerTls::new(identity.pem, identity.key);
    let server = TestingServer::start_with(InstanceSpec::new().tls(tls)).await.unwrap();
    let to = format!("tls://localhost:{}", server.secure_address().unwrap().port());
    let files = Files::new();
    let trusted = files.put("trusted.pem", &authority.pem);
    let tls = TlsOptions::new().trust_store(KeyStore::file(trusted));
    let options = long_timeouts().tls(tls).fail_fast(true);
    soon(options.clone().connect(&to)).await.unwrap().close().await.unwrap();

    // A connection waits only briefly for the one that reads the files, so the clock must stand
    // still. A paused clock does that while a blocking task runs.
    tokio::time::pause();
    let (_running, ended) = mpsc::channel::<()>();
    tokio::task::spawn_blocking(move || ended.recv_timeout(GUARD));

    // Many certificates, so that the other connections arrive while the first one parses them.
    files.put("trusted.pem", Authority::new("other").pem.repeat(200));
    let connects = (0..20).map(|_| options.clone().connect(&to));
    for result in soon(futures::future::join_all(connects)).await {
        assert_eq!(result.unwrap_err().kind(), ErrorKind::Tls(TlsFault::UnknownIssuer));
    }
}

/// A file in PEM format needs no password, so a store that needs one shows which the client uses.
#[tokio::test]
async fn password_files_of_the_settings_are_read_again_with_their_stores() {
    let authority = Authority::new("ca");
    let identity = authority.issue("zk", &["localhost"], Validity::Now);
    let clients = [authority.pem.as_bytes(), &read("billing.pem")].concat();
    let tls =
        ServerTls::new(identity.pem, identity.key).client_certificates(ClientAuth::Need, clients);
    let server = TestingServer::start_with(InstanceSpec::new().tls(tls)).await.unwrap();
    let to = format!("tls://localhost:{}", server.secure_address().unwrap().port());

    let files = Files::new();
    let first = authority.issue("first", &[], Validity::Now);
    let first = first.key + &first.pem;
    let password = files.put("password", "previous");
    let config = ConnectConfig::from_vars([
        ("ZNODE_CONNECT", PathBuf::from(&to)),
        ("ZNODE_TLS_ROOTS", files.put("roots", &authority.pem)),
        ("ZNODE_TLS_ROOTS_PASSWORD_FILE", password.clone()),
        ("ZNODE_TLS_CERTIFICATE", files.put("keys", &first)),
        ("ZNODE_TLS_PASSWORD_FILE", password.clone()),
    ]);
    let options = config.unwrap().options().fail_fast(true);
    let subject = async || known_as(&soon(options.clone().connect(&to)).await.unwrap()).await;
    assert_eq!(subject().await, "CN=first");

    files.put("keys", read("keytool.jks"));
    files.put("password", format!("\u{feff}\r\n{PASSWORD}\r\n \r\n"));
    assert!(subject().await.contains("billing"));

    // Without the file, the last password stays, and the stores can still change.
    fs::remove_file(password).unwrap();
    files.put("keys", &first);
    assert_eq!(subject().await, "CN=first");
    files.put("keys", read("keytool.jks"));
    assert!(subject().await.contains("billing"));

    files.put("roots", read("trust.jks"));
    let error = soon(options.clone().connect(&to)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Tls(TlsFault::UnknownIssuer));
}
