//! Logs, errors and the output of `Debug` never contain passwords, private keys or credentials.

use std::error::Error as StdError;
use std::fmt::{Debug, Write};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use znode::__private::proto::JutePut;
use znode::{Acl, ConnectOptions, CreateMode, DigestMd5, Perms, Secret, SessionTicket, TlsOptions};
use znode_testing::{Config, InstanceSpec, ServerTls, TestingServer};

use crate::fixture::soon;
use znode_tests::support::Capture;
use znode_tests::support::pki::{Authority, Validity};

/// Secrets that are used in different places, and must not be printed.
const SECRETS: [&str; 5] =
    ["planted-identity", "planted-late", "planted-sasl", "planted-resume", "planted-acl"];

/// A text that is searched for secrets, both as text and as lists of bytes.
#[derive(Default)]
struct Searched {
    text: String,
}

impl Searched {
    fn debug(&mut self, what: &impl Debug) {
        writeln!(self.text, "{what:?} {what:#?}").unwrap();
    }

    /// Adds an error and all its sources.
    fn error(&mut self, error: &(dyn StdError + 'static)) {
        let mut next = Some(error);
        while let Some(error) = next {
            writeln!(self.text, "{error} {error:?}").unwrap();
            next = error.source();
        }
    }

    #[track_caller]
    fn assert_free_of(&self, secret: &[u8]) {
        assert!(secret.len() >= 8, "a shorter secret could occur by chance");
        let list = format!("{secret:?}");
        let list = list.trim_matches(['[', ']']);
        let plain = String::from_utf8_lossy(secret);
        let text = self.text.split_whitespace().collect::<Vec<_>>().join(" ");
        for seen in [&plain[..], list] {
            assert!(!text.contains(seen), "{seen:?} is printed in {}", self.text);
        }
    }
}

#[tokio::test]
async fn logs_and_errors_and_debug_output_contain_no_secrets() {
    let (capture, _guard) = Capture::start();
    let mut searched = Searched::default();
    let server = TestingServer::start().await.unwrap();
    let address = server.connect_string();

    let options = ConnectOptions::new().auth("digest", "bob:planted-identity");
    searched.debug(&options);
    let client = soon(options.connect(&address)).await.unwrap();
    soon(client.add_auth("digest", Secret::from("bob:planted-late"))).await.unwrap();
    let acl = vec![Acl::creator_all()];
    soon(client.with_default_acl(acl).create("/a", "", CreateMode::Persistent)).await.unwrap();
    searched.debug(&client);
    let late = soon(client.add_auth("no-such-scheme", "planted-late")).await.unwrap_err();
    searched.error(&late);

    let acl = Acl::new(Perms::ALL, "digest", "planted-acl").unwrap_err();
    searched.error(&acl);

    let bob = DigestMd5::new("bob", "planted-sasl");
    searched.debug(&bob);
    let options = ConnectOptions::new().sasl(bob);
    searched.debug(&options);
    searched.error(&soon(options.connect(&address)).await.unwrap_err());

    let other = soon(znode::Client::connect(&address)).await.unwrap();
    let password = other.session_password();
    let ticket = soon(other.detach()).await.unwrap();
    searched.debug(&ticket);
    searched.debug(&other);
    let resumed = soon(ConnectOptions::new().resume(ticket).connect(&address)).await.unwrap();
    soon(resumed.close()).await.unwrap();
    let forged = SessionTicket::from_parts(other.session_id(), "planted-resume--", znode::Zxid(0));
    let options = ConnectOptions::new().resume(forged);
    searched.debug(&options);
    searched.error(&soon(options.connect(&address)).await.unwrap_err());

    searched.text += &capture.text();
    assert!(searched.text.contains("session expired"), "the logs were captured");
    for secret in SECRETS {
        searched.assert_free_of(secret.as_bytes());
    }
    searched.assert_free_of(&password);
}

#[tokio::test]
async fn unusable_private_key_is_not_printed() {
    let mut searched = Searched::default();
    let us = Authority::new("a").issue("us", &[], Validity::Now);
    let them = Authority::new("b").issue("them", &[], Validity::Now);
    let tls = TlsOptions::new().client_certificate(us.pem, them.key.as_str());
    searched.debug(&tls);
    let options = ConnectOptions::new().tls(tls);
    searched.debug(&options);
    searched.error(&soon(options.connect("tls://localhost:1")).await.unwrap_err());
    for line in them.key.lines().filter(|line| line.len() > 20 && !line.starts_with('-')) {
        searched.assert_free_of(line.as_bytes());
    }
}

#[tokio::test]
async fn our_server_does_not_print_secrets() {
    let (capture, _guard) = Capture::start();
    let mut searched = Searched::default();
    let us = Authority::new("a").issue("us", &["localhost"], Validity::Now);
    let tls = ServerTls::new(us.pem, us.key.as_str());
    let spec = InstanceSpec::new().tls(tls).sasl_user("bob", "planted-sasl");
    searched.debug(&spec);
    let server = TestingServer::start_with(spec).await.unwrap();
    searched.debug(&server);
    let wrong = ConnectOptions::new().sasl(DigestMd5::new("bob", "planted-late"));
    searched.error(&soon(wrong.connect(&server.connect_string())).await.unwrap_err());

    let lines = "dataDir=/d\nclientPort=0\nssl.keyStore.password=planted-resume\n\
                 SASLAuthenticationProvider.superPassword : planted-acl\n";
    let config = Config::parse("zoo.cfg", lines).unwrap();
    searched.debug(&config);
    searched.debug(&config.into_spec());
    searched.text += &capture.text();
    assert!(searched.text.contains("SASL authentication failed"), "the logs were captured");
    for secret in SECRETS {
        searched.assert_free_of(secret.as_bytes());
    }
    for line in us.key.lines().filter(|line| line.len() > 20 && !line.starts_with('-')) {
        searched.assert_free_of(line.as_bytes());
    }
}

#[test]
fn debug_output_of_a_request_does_not_contain_its_credentials() {
    use znode::__private::session::{Input, Request, WatchEffect};

    let mut body = Vec::new();
    body.put_string("planted-identity");
    let request = Request {
        op: znode::proto::OpCode::Auth,
        body: &body,
        watch: WatchEffect::None,
        reply: "nobody",
    };
    let mut searched = Searched::default();
    searched.debug(&Input::Submit(request));
    searched.assert_free_of(b"planted-identity");
}

/// The admin server has no access control. The digest of the superuser lets its reader try
/// passwords without a server.
#[tokio::test]
async fn admin_server_and_debug_output_show_no_secret_of_the_configuration() {
    let lines = "\
        tickTime=50\n\
        DigestAuthenticationProvider.superDigest=super:planted-digest\n\
        SASLAuthenticationProvider.superPassword=planted-password\n\
        # DigestAuthenticationProvider.superDigest super:planted-comment\n\
        # Start with -Dx=1 -Dzookeeper.ssl.keyStore.password=planted-flag\n";
    let name = "zookeeper.DigestAuthenticationProvider.superDigest";
    let property = [(name.to_owned(), "super:planted-property".to_owned())];
    let spec = InstanceSpec::new().admin(([127, 0, 0, 1], 0).into());
    let unknown = "dataDir=/d\nclientPort=0\nplugin.clientSecret=planted-unknown\n";
    let mut shown = format!("{:?}", Config::parse("zoo.cfg", unknown).unwrap());
    for spec in [spec.clone().zoo_cfg(lines), spec.system_properties(property)] {
        let spec = spec.unwrap();
        write!(shown, "{spec:?}").unwrap();
        let server = TestingServer::start_with(spec).await.unwrap();
        for command in ["initial_configuration", "system_properties", "configuration", "env"] {
            let mut http = TcpStream::connect(server.admin_address().unwrap()).await.unwrap();
            let request = format!("GET /commands/{command} HTTP/1.0\r\n\r\n");
            http.write_all(request.as_bytes()).await.unwrap();
            soon(http.read_to_string(&mut shown)).await.unwrap();
        }
    }
    assert!(!shown.contains("planted"), "{shown}");
    assert!(shown.contains("tickTime=50") && shown.contains("superDigest\" : \"***\""), "{shown}");
}
