//! Keys for authentication and encryption: TLS, certificates and SASL.

use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;

use znode::Secret;

use super::jaas;
use super::keys::{Key, Kind, Value};
use super::system_properties::SystemProperties;
#[cfg(feature = "__tls")]
use super::tls::CLIENTS;
use super::tls::{STORE_KINDS, TlsKeys};
use crate::InstanceSpec;
use crate::core::auth::sasl::Logins;
use crate::io::text_files::decode_utf8;

/// The values of these keys.
#[derive(Debug, Clone, Default)]
pub(super) struct Security {
    pub(super) secure_port: Option<u16>,
    secure_address: Option<IpAddr>,
    tls: TlsKeys,
    unified: bool,
    logins_file: Option<PathBuf>,
    logins_section: Option<String>,
    super_password: Option<Secret>,
    logins: Logins,
    /// Whether Apache's server would allow DIGEST-MD5, too: `fips-mode=false`.
    allows_digest_md5: bool,
    sasl_required: bool,
    enforced: bool,
}

/// The values of `ssl.clientAuth` and `ssl.quorum.clientAuth`.
pub(super) const CLIENT_AUTH: Kind = Kind::OneOfOrDefault(&["need", "want", "none"]);

/// Returns how a key is handled, if it belongs to this module.
pub(super) fn find(key: &str) -> Option<Key> {
    secure_port(key).or_else(|| stores(key)).or_else(|| logins(key))
}

fn secure_port(key: &str) -> Option<Key> {
    Some(match key {
        "secureClientPort" => Key::Used(Value::port(), |raw, v| {
            raw.security.secure_port = u16::try_from(v.number()).ok();
        }),
        "secureClientPortAddress" => Key::Used(Kind::Address, |raw, v| {
            raw.security.secure_address = Some(v.address(Ipv4Addr::UNSPECIFIED.into()));
        }),
        "client.portUnification" => {
            Key::Used(Kind::OnlyTrue, |raw, v| raw.security.unified = v.flag())
        }
        "client.certReload" => {
            Key::Used(Kind::Safeguard, |raw, v| raw.security.tls.reloads = v.flag())
        }
        "ssl.clientAuth" => Key::Used(CLIENT_AUTH, |raw, v| {
            raw.security.tls.client_auth = v.optional_text();
        }),
        "ssl.protocol" => Key::Used(Kind::OneOf(&["TLS", "TLSv1.2", "TLSv1.3"]), |raw, v| {
            raw.security.tls.protocol = Some(v.text());
        }),
        "ssl.enabledProtocols" => {
            Key::Used(Kind::Text, |raw, v| raw.security.tls.protocols = v.list())
        }
        "ssl.ciphersuites" => Key::Used(Kind::Text, |raw, v| raw.security.tls.suites = v.list()),
        "ssl.authProvider" => Key::WithoutEffect(Kind::OneOf(&["x509"])),
        "X509AuthenticationProvider.superUser" => Key::Used(Kind::AnyText, |raw, v| {
            raw.spec.rules.x509_super_user = v.optional_text();
        }),
        _ => return None,
    })
}

fn stores(key: &str) -> Option<Key> {
    Some(match key {
        "ssl.keyStore.location" => Key::Used(Kind::AnyText, |raw, v| {
            raw.security.tls.keys.location = v.optional_text().map(Into::into);
        }),
        "ssl.keyStore.password" => Key::Used(Kind::AnyText, |raw, v| {
            raw.security.tls.keys.password = v.text().into();
        }),
        "ssl.keyStore.passwordPath" => Key::Used(Kind::AnyText, |raw, v| {
            raw.security.tls.keys.password_path = v.optional_text().map(Into::into);
        }),
        "ssl.keyStore.type" => Key::Used(Kind::OneOfOrDefault(STORE_KINDS), |raw, v| {
            raw.security.tls.keys.kind = v.optional_text();
        }),
        "ssl.trustStore.location" => Key::Used(Kind::AnyText, |raw, v| {
            raw.security.tls.trusted.location = v.optional_text().map(Into::into);
        }),
        "ssl.trustStore.password" => Key::Used(Kind::AnyText, |raw, v| {
            raw.security.tls.trusted.password = v.text().into();
        }),
        "ssl.trustStore.passwordPath" => Key::Used(Kind::AnyText, |raw, v| {
            raw.security.tls.trusted.password_path = v.optional_text().map(Into::into);
        }),
        "ssl.trustStore.type" => Key::Used(Kind::OneOfOrDefault(STORE_KINDS), |raw, v| {
            raw.security.tls.trusted.kind = v.optional_text();
        }),
        _ => return None,
    })
}

fn logins(key: &str) -> Option<Key> {
    const CLASSES: &[&str] = &[
        "org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
        "org.apache.zookeeper.server.auth.X509AuthenticationProvider",
        "org.apache.zookeeper.server.auth.DigestAuthenticationProvider",
        "org.apache.zookeeper.server.auth.IPAuthenticationProvider",
    ];
    Some(match key {
        "DigestAuthenticationProvider.enabled" => Key::Used(Kind::OnlyTrue, |raw, v| {
            raw.spec.rules.has_digest_scheme = v.flag();
        }),
        "DigestAuthenticationProvider.digestAlg" => Key::Used(Kind::DigestAlgorithm, |raw, v| {
            if let Value::DigestAlgorithm(algorithm) = v {
                raw.spec.rules.digest_algorithm = algorithm;
            }
        }),
        "DigestAuthenticationProvider.superDigest" => Key::Used(Kind::AnyText, |raw, v| {
            raw.super_digest = v.optional_text().map(Secret::from);
        }),
        "java.security.auth.login.config" => Key::Used(Kind::Text, |raw, v| {
            raw.security.logins_file = Some(v.text().into());
        }),
        "sasl.serverconfig" => Key::Used(Kind::Text, |raw, v| {
            raw.security.logins_section = Some(v.text());
        }),
        "SASLAuthenticationProvider.superPassword" => Key::Used(Kind::Text, |raw, v| {
            raw.security.super_password = Some(v.text().into());
        }),
        "fips-mode" => {
            Key::Used(Kind::Safeguard, |raw, v| raw.security.allows_digest_md5 = !v.flag())
        }
        "letAnySaslUserDoX" => {
            Key::Used(Kind::AnyText, |raw, v| raw.security.logins.anyone = v.optional_text())
        }
        "allowSaslFailedClients" => {
            Key::Used(Kind::OnlyTrue, |raw, v| raw.security.logins.allow_failed = v.flag())
        }
        "sessionRequireClientSASLAuth" => {
            Key::Used(Kind::Safeguard, |raw, v| raw.security.sasl_required = v.flag())
        }
        "enforce.auth.enabled" => {
            Key::Used(Kind::Safeguard, |raw, v| raw.security.enforced = v.flag())
        }
        "enforce.auth.schemes" => {
            Key::Used(Kind::AnyText, |raw, v| raw.security.logins.enforced = v.list())
        }
        // `Security::apply` reads these users from the system properties.
        _ if key == "superUser" || key.starts_with("superUser.") => {
            Key::Used(Kind::AnyText, |_, _| {})
        }
        _ if key.starts_with("authProvider.") => Key::Used(Kind::OneOf(CLASSES), |raw, v| {
            raw.security.logins.scheme |= v.text().ends_with("SASLAuthenticationProvider");
        }),
        _ => return None,
    })
}

impl Security {
    /// Takes the values from a specification, so that keys can override them.
    pub(super) fn of(spec: &InstanceSpec) -> Self {
        let logins = spec.rules.logins.clone();
        Self { enforced: !logins.enforced.is_empty(), logins, ..Self::default() }
    }

    /// Lets the secure port listen on all addresses, unless a line sets its address. As in Apache's
    /// server, the address of the plain port has no influence on it.
    pub(super) fn set_default_address(&mut self) {
        if self.secure_port.is_some() {
            self.secure_address.get_or_insert(Ipv4Addr::UNSPECIFIED.into());
        }
    }

    /// Applies the values to a specification. `plain` is true if the server has a port without TLS.
    /// The users must have been [read](Self::read_logins) before.
    ///
    /// # Errors
    /// The keys whose values are inconsistent, and what is allowed.
    pub(super) fn apply(
        mut self,
        spec: InstanceSpec,
        plain: bool,
        properties: &SystemProperties,
    ) -> Result<InstanceSpec, String> {
        // A line of the file replaces the system property with the same name. The user in that
        // property must not keep all permissions.
        let super_users = properties.family("zookeeper.superUser").filter(|user| !user.is_empty());
        self.logins.super_users.extend(super_users.map(str::to_owned));
        self.check_enforced(spec.rules.has_digest_scheme)?;
        let mut spec = self.secure(spec, plain)?;
        spec.rules.logins = self.logins;
        Ok(spec)
    }

    /// Reads the SASL users from the login file, if one is set. If the file has no section for this
    /// server, the server runs without SASL, as Apache's does, and the returned note says so.
    ///
    /// # Errors
    /// The file cannot be used, or has no users although they are required.
    pub(super) fn read_logins(
        &mut self,
        properties: &SystemProperties,
    ) -> Result<Option<String>, String> {
        let Some(path) = &self.logins_file else { return Ok(None) };
        let place = format!("java.security.auth.login.config={}", path.display());
        let bytes = znode::__private::limited_file::read(path)
            .map_err(|error| format!("{place}: {error}"))?;
        let text = decode_utf8(&bytes).map_err(|error| format!("{place}: {error}"))?;

        let section = self.logins_section.as_deref().unwrap_or("Server");
        let users = jaas::users(&text, section, properties);
        let Some(users) = users.map_err(|what| format!("{place}: {what}"))? else {
            let missing = format!("{place}: the file has no section {section}");
            return match self.requires_sasl() {
                true => Err(format!(
                    "{missing}, but clients must authenticate with SASL; add the section with the \
                     users"
                )),
                false => Ok(Some(format!("{missing}; the server runs without SASL"))),
            };
        };

        let users = users.into_iter().map(|(user, password)| (user, Secret::from(password)));
        self.logins.users = users.collect();
        if let Some(password) = self.super_password.take()
            && let Some(from_file) = self.logins.users.get_mut("super")
        {
            *from_file = password;
        }
        Ok(None)
    }

    /// Returns a note if the users can log in here, but not on Apache's server.
    pub(super) fn note(&self) -> Option<String> {
        (!self.allows_digest_md5 && !self.logins.users.is_empty()).then(|| {
            "java.security.auth.login.config: this server lets the users log in by DIGEST-MD5, \
             which Apache ZooKeeper 3.9.6 allows only with fips-mode=false"
                .to_owned()
        })
    }

    fn requires_sasl(&self) -> bool {
        self.sasl_required || self.enforced && self.logins.is_required()
    }

    /// Decides with which schemes clients must authenticate, and checks that these are enabled.
    fn check_enforced(&mut self, has_digest_scheme: bool) -> Result<(), String> {
        let logins = &mut self.logins;
        if self.sasl_required {
            logins.enforced = vec!["sasl".to_owned()];
        } else if !self.enforced {
            logins.enforced.clear();
            return Ok(());
        } else if logins.enforced.is_empty() {
            let why = "requires enforce.auth.schemes to be set, for example to sasl";
            return Err(format!("enforce.auth.enabled=true: {why}"));
        }

        let is_enabled = |scheme: &str| match scheme {
            "sasl" => logins.scheme,
            "x509" => self.secure_port.is_some() || self.unified,
            "digest" => has_digest_scheme,
            "ip" => true,
            _ => false,
        };
        let Some(scheme) = logins.enforced.iter().find(|scheme| !is_enabled(scheme)) else {
            return Ok(());
        };

        let needed = match scheme.as_str() {
            "sasl" => {
                "requires authProvider.1=org.apache.zookeeper.server.auth.\
                 SASLAuthenticationProvider"
            }
            "x509" => "requires secureClientPort or client.portUnification=true",
            "digest" => "requires DigestAuthenticationProvider.enabled=true",
            _ => "must be among digest, ip, sasl, x509",
        };
        Err(match self.sasl_required {
            true => format!("sessionRequireClientSASLAuth=true: {needed}"),
            false => format!("enforce.auth.schemes={scheme}: {needed}"),
        })
    }

    #[cfg(not(feature = "__tls"))]
    fn secure(&self, spec: InstanceSpec, _: bool) -> Result<InstanceSpec, String> {
        match self.secure_port {
            Some(port) => Err(format!(
                "secureClientPort={port}: this server was built without the `tls` Cargo feature"
            )),
            None => Ok(spec),
        }
    }
}

#[cfg(feature = "__tls")]
impl Security {
    fn secure(&self, mut spec: InstanceSpec, plain: bool) -> Result<InstanceSpec, String> {
        use crate::io::listeners::PlainPort;
        use crate::io::tls::SecurePort;

        if self.secure_port.is_none() && self.secure_address.is_some() {
            return Err("secureClientPortAddress: requires secureClientPort".to_owned());
        }
        let wants_it = match self.secure_port {
            Some(port) => format!("secureClientPort={port}"),
            None if self.unified => "client.portUnification=true".to_owned(),
            None => return Ok(spec),
        };
        let Some(tls) = self.tls.server_tls(&CLIENTS)? else {
            return Err(format!(
                "{wants_it}: requires ssl.keyStore.location, a file with the server's certificate \
                 and key"
            ));
        };
        spec.secure =
            Some(SecurePort { address: self.secure_address, port: self.secure_port, tls });
        spec.plain = match self.unified {
            true => PlainPort::OrTls,
            false if plain => PlainPort::Only,
            false => PlainPort::Absent,
        };
        Ok(spec)
    }
}

#[cfg(test)]
#[cfg(feature = "__tls")]
mod tests {
    use crate::{ClientAuth, Config};

    fn error(lines: &str) -> String {
        let text = format!("dataDir=/d\nclientPort=2181\n{lines}");
        Config::parse("z", &text).unwrap_err().to_string()
    }

    #[test]
    fn errors_about_contradictory_tls_settings_say_what_is_required() {
        for (lines, raw) in [
            ("secureClientPort=1", "requires ssl.keyStore.location"),
            ("secureClientPortAddress=127.0.0.1", "requires secureClientPort"),
            ("client.portUnification=true", "requires ssl.keyStore.location"),
            ("secureClientPort=1\nssl.keyStore.location=/k", "ssl.keyStore.type: must be set"),
            ("ssl.clientAuth=maybe", "z:3: ssl.clientAuth=maybe: must be one of need, want, none"),
            ("ssl.keyStore.type=BCFKS", "must be one of PEM, PKCS12, JKS"),
            (
                "secureClientPort=1\nssl.keyStore.location=/k.pem\nssl.enabledProtocols=TLSv1.1",
                "ssl.enabledProtocols=TLSv1.1: must be TLSv1.2 or TLSv1.3",
            ),
            (
                "secureClientPort=1\nssl.keyStore.location=/k.pem\nssl.ciphersuites=NULL",
                "ssl.ciphersuites=NULL: must be among TLS_",
            ),
            ("client.certReload=yes", "z:3: client.certReload=yes: must be true or false"),
            ("ssl.crl=true", "z:3: ssl.crl=true: must be false: this server does not check"),
            ("DigestAuthenticationProvider.digestAlg=MD2", "must be one of MD5, SHA1, SHA-224"),
            (
                "DigestAuthenticationProvider.enabled=false\nenforce.auth.enabled=true\n\
                 enforce.auth.schemes=digest",
                "schemes=digest: requires DigestAuthenticationProvider.enabled=true",
            ),
            ("enforce.auth.enabled=true", "requires enforce.auth.schemes"),
            ("sessionRequireClientSASLAuth=true", "SASLAuth=true: requires authProvider.1="),
            ("authProvider.1=org.example.Mine", "must be one of org.apache.zookeeper.server.auth."),
            ("java.security.auth.login.config=/no/such/file", "/no/such/file: No such file"),
        ] {
            assert!(error(lines).contains(raw), "{lines}: {}", error(lines));
        }
    }

    #[test]
    fn error_about_a_missing_password_file_names_the_setting() {
        let lines = "secureClientPort=1\nssl.keyStore.location=/k.p12\n\
                     ssl.keyStore.passwordPath=/no/such/file";
        assert!(error(lines).contains("ssl.keyStore.passwordPath=/no/such/file: No such file"));
    }

    /// Apache's servers ignore lines with the prefix `zookeeper.`, and then require certificates.
    #[test]
    fn ignored_line_does_not_switch_client_authentication_off() {
        let stores = "secureClientPort=1\nssl.keyStore.location=/k.pem";
        for (line, auth) in [
            ("ssl.clientAuth=none", ClientAuth::None),
            ("zookeeper.ssl.clientAuth=none", ClientAuth::Need),
        ] {
            let text = format!("dataDir=/d\nclientPort=2181\n{stores}\n{line}\n");
            let spec = Config::parse("z", &text).unwrap().into_spec();
            assert_eq!(spec.secure.unwrap().tls.client_auth, auth, "{line}");
        }
    }

    /// Only the setting `client.certReload` changes this.
    #[test]
    fn certificates_are_not_reloaded_by_default() {
        let stores = "secureClientPort=1\nssl.keyStore.location=/k.pem";
        for (line, reloads) in
            [("", false), ("client.certReload=false", false), ("client.certReload=TRUE", true)]
        {
            let text = format!("dataDir=/d\nclientPort=2181\n{stores}\n{line}\n");
            let spec = Config::parse("z", &text).unwrap().into_spec();
            assert_eq!(spec.secure.unwrap().tls.reloads, reloads, "{line}");
        }
    }
}
