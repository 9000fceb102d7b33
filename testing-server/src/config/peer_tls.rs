//! Keys for TLS between the servers of an ensemble.

use super::keys::{Key, Kind};
use super::security::CLIENT_AUTH;
use super::tls::{STORE_KINDS, TlsKeys};
use crate::InstanceSpec;

/// The values of these keys.
#[derive(Debug, Clone, Default)]
pub(super) struct PeerTlsKeys {
    tls: TlsKeys,
    /// Whether connections between servers use TLS: `sslQuorum`.
    is_wanted: bool,
    /// Whether connections without TLS are accepted too: `portUnification`.
    plain_too: bool,
    /// Whether a certificate must be issued for the host of its server:
    /// `ssl.quorum.hostnameVerification`. By default, it must, as in Apache ZooKeeper 3.9.6.
    checks_names: Option<bool>,
    /// Whether host names are checked for incoming connections, too:
    /// `ssl.quorum.clientHostnameVerification`.
    checks_client_names: Option<bool>,
}

/// Returns how a key is handled, if it belongs to this module.
pub(super) fn find(key: &str) -> Option<Key> {
    stores(key).or_else(|| {
        Some(match key {
            "sslQuorum" => Key::Used(Kind::TrueOrFalse, |raw, v| raw.peers.is_wanted = v.flag()),
            "portUnification" => {
                Key::Used(Kind::TrueOrFalse, |raw, v| raw.peers.plain_too = v.flag())
            }
            "sslQuorumReloadCertFiles" => {
                Key::Used(Kind::TrueOrFalse, |raw, v| raw.peers.tls.reloads = v.flag())
            }
            "ssl.quorum.hostnameVerification" => {
                Key::Used(Kind::Safeguard, |raw, v| raw.peers.checks_names = Some(v.flag()))
            }
            "ssl.quorum.clientHostnameVerification" => Key::Used(Kind::Safeguard, |raw, v| {
                raw.peers.checks_client_names = Some(v.flag());
            }),
            "ssl.quorum.clientAuth" => {
                Key::Used(CLIENT_AUTH, |raw, v| raw.peers.tls.client_auth = v.optional_text())
            }
            "ssl.quorum.protocol" => {
                Key::Used(Kind::OneOf(&["TLS", "TLSv1.2", "TLSv1.3"]), |raw, v| {
                    raw.peers.tls.protocol = Some(v.text());
                })
            }
            "ssl.quorum.enabledProtocols" => {
                Key::Used(Kind::Text, |raw, v| raw.peers.tls.protocols = v.list())
            }
            "ssl.quorum.ciphersuites" => {
                Key::Used(Kind::Text, |raw, v| raw.peers.tls.suites = v.list())
            }
            _ => return None,
        })
    })
}

fn stores(key: &str) -> Option<Key> {
    Some(match key {
        "ssl.quorum.keyStore.location" => Key::Used(Kind::AnyText, |raw, v| {
            raw.peers.tls.keys.location = v.optional_text().map(Into::into);
        }),
        "ssl.quorum.keyStore.password" => Key::Used(Kind::AnyText, |raw, v| {
            raw.peers.tls.keys.password = v.text().into();
        }),
        "ssl.quorum.keyStore.passwordPath" => Key::Used(Kind::AnyText, |raw, v| {
            raw.peers.tls.keys.password_path = v.optional_text().map(Into::into);
        }),
        "ssl.quorum.keyStore.type" => Key::Used(Kind::OneOfOrDefault(STORE_KINDS), |raw, v| {
            raw.peers.tls.keys.kind = v.optional_text();
        }),
        "ssl.quorum.trustStore.location" => Key::Used(Kind::AnyText, |raw, v| {
            raw.peers.tls.trusted.location = v.optional_text().map(Into::into);
        }),
        "ssl.quorum.trustStore.password" => Key::Used(Kind::AnyText, |raw, v| {
            raw.peers.tls.trusted.password = v.text().into();
        }),
        "ssl.quorum.trustStore.passwordPath" => Key::Used(Kind::AnyText, |raw, v| {
            raw.peers.tls.trusted.password_path = v.optional_text().map(Into::into);
        }),
        "ssl.quorum.trustStore.type" => Key::Used(Kind::OneOfOrDefault(STORE_KINDS), |raw, v| {
            raw.peers.tls.trusted.kind = v.optional_text();
        }),
        _ => return None,
    })
}

impl PeerTlsKeys {
    /// Applies the values to a specification.
    ///
    /// # Errors
    /// The keys whose values are inconsistent, and what is allowed.
    #[cfg(feature = "__tls")]
    pub(super) fn apply(&self, mut spec: InstanceSpec) -> Result<InstanceSpec, String> {
        let setting = match (self.is_wanted, self.plain_too) {
            (true, _) => "sslQuorum=true",
            (false, true) => "portUnification=true",
            (false, false) => return Ok(spec),
        };

        let tls = self.tls.server_tls(&super::tls::PEERS)?;
        let tls = tls.ok_or_else(|| {
            format!(
                "{setting}: requires ssl.quorum.keyStore.location, a file with the server's \
                 certificate and key"
            )
        })?;
        if tls.trusted.is_none() {
            return Err(format!(
                "{setting}: requires ssl.quorum.trustStore.location, a file with the \
                 certificate authorities of the other servers"
            ));
        }

        let checks_names = self.checks_names.unwrap_or(true);
        spec.peer_tls = Some(crate::io::tls::PeerTls {
            tls,
            is_spoken: self.is_wanted,
            plain_too: self.plain_too,
            checks_names,
            checks_client_names: checks_names && self.checks_client_names.unwrap_or(true),
        });
        Ok(spec)
    }

    #[cfg(not(feature = "__tls"))]
    pub(super) fn apply(&self, spec: InstanceSpec) -> Result<InstanceSpec, String> {
        let key = match (self.is_wanted, self.plain_too) {
            (true, _) => "sslQuorum",
            (false, true) => "portUnification",
            (false, false) => return Ok(spec),
        };
        Err(format!("{key}=true: this server was built without the `tls` Cargo feature"))
    }
}

#[cfg(test)]
#[cfg(feature = "__tls")]
mod tests {
    use crate::Config;

    fn parse(lines: &str) -> Result<Config, crate::ConfigError> {
        Config::parse("z", &format!("dataDir=/d\nclientPort=2181\n{lines}"))
    }

    #[test]
    fn errors_about_contradictory_tls_settings_say_what_is_required() {
        for (lines, raw) in [
            ("sslQuorum=true", "sslQuorum=true: requires ssl.quorum.keyStore.location"),
            ("portUnification=true", "portUnification=true: requires ssl.quorum.keyStore.location"),
            (
                "sslQuorum=true\nssl.quorum.keyStore.location=/k.pem",
                "sslQuorum=true: requires ssl.quorum.trustStore.location",
            ),
            ("sslQuorum=true\nssl.quorum.keyStore.location=/k", "ssl.quorum.keyStore.type"),
            (
                "sslQuorum=true\nssl.quorum.keyStore.location=/k.pem\n\
                 ssl.quorum.enabledProtocols=SSLv3",
                "ssl.quorum.enabledProtocols=SSLv3: must be TLSv1.2 or TLSv1.3",
            ),
            ("ssl.quorum.clientAuth=maybe", "must be one of need, want, none"),
            ("sslQuorumReloadCertFiles=yes", "must be true or false"),
            ("ssl.quorum.crl=true", "ssl.quorum.crl=true: must be false: this server"),
        ] {
            let error = parse(lines).unwrap_err().to_string();
            assert!(error.contains(raw), "{lines}: {error}");
        }
    }

    #[test]
    fn host_names_in_certificates_are_checked_by_default() {
        let stores = "sslQuorum=true\nssl.quorum.keyStore.location=/k.pem\n\
                      ssl.quorum.trustStore.location=/t.pem\n";
        let (server, client) =
            ("ssl.quorum.hostnameVerification", "ssl.quorum.clientHostnameVerification");
        for (lines, outgoing, incoming) in [
            (String::new(), true, true),
            ("fips-mode=true".to_owned(), true, true),
            ("fips-mode=false".to_owned(), true, true),
            (format!("{server}=false"), false, false),
            (format!("{server}=false\n{client}=true"), false, false),
            (format!("{server}=true"), true, true),
            (format!("{server}=true\n{client}=false"), true, false),
            (format!("{client}=true"), true, true),
            (format!("{client}=false"), true, false),
        ] {
            let config = parse(&format!("{stores}{lines}")).unwrap();
            assert!(config.notes().is_empty(), "{lines}: {:?}", config.notes());
            let tls = config.into_spec().peer_tls.unwrap();
            let checks = (tls.checks_names, tls.checks_client_names);
            assert_eq!(checks, (outgoing, incoming), "{lines}");
            assert!(tls.is_spoken && !tls.plain_too);
        }
    }

    /// Only the setting `sslQuorumReloadCertFiles` changes this.
    #[test]
    fn certificates_are_not_reloaded_by_default() {
        let stores = "sslQuorum=true\nssl.quorum.keyStore.location=/k.pem\n\
                      ssl.quorum.trustStore.location=/t.pem\n";
        // The key for the connections of clients has no effect here.
        for (line, reloads) in
            [("client.certReload=true", false), ("sslQuorumReloadCertFiles=true", true)]
        {
            let spec = parse(&format!("{stores}{line}")).unwrap().into_spec();
            assert_eq!(spec.peer_tls.unwrap().tls.reloads, reloads, "{line}");
        }
    }
}
