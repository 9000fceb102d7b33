//! The keys that protect data, access or encryption, and how this server handles each of them.
//!
//! None of these keys is ignored, since the server would then provide less protection than its
//! configuration file requires. Each key either has the same effect as in Apache ZooKeeper 3.9, or
//! the server refuses to start. `keys.txt` lists every key of that release and of 3.10 with what it
//! protects, and a test compares it with this table.

use self::Concern::{Access, Data, Encryption};
use self::Handling::{Always, Never, Only, Opens, Works};
use super::notes::Note;
use super::values::means_false;
use crate::ensemble::quorum::text::is_membership;

/// A key that protects data, access or encryption.
#[derive(Debug)]
pub(super) struct Protection {
    /// The key as written in `zoo.cfg`. A key that ends with `*` matches all keys with this prefix.
    pub(super) key: &'static str,
    /// What the key protects.
    #[cfg_attr(not(test), expect(dead_code, reason = "for tests and for the manual"))]
    pub(super) concern: Concern,
    pub(super) here: Handling,
}

/// What a key protects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Concern {
    /// The durability of acknowledged writes, and equal data on all servers.
    Data,
    /// The permissions to read, write, join or administer, and how clients and servers authenticate
    /// and are audited.
    Access,
    /// Which connections are encrypted, with which keys, and which certificates are trusted.
    Encryption,
}

/// How this server handles a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Handling {
    /// The key has the same effect as in Apache ZooKeeper. A value that this server cannot support
    /// is an error.
    Works,
    /// The key has the same effect as in Apache ZooKeeper, but it only reduces protection. Without
    /// the key, the server protects more.
    Opens,
    /// The key has no effect, because the protection is always active, for the given reason.
    Always(&'static str),
    /// The server starts only if the key has the first value; the second is the reason.
    Only(&'static str, &'static str),
    /// The server does not start if this key is set, for the given reason.
    Never(&'static str),
}

const NO_SASL: &str = "this server cannot authenticate other servers by SASL; sslQuorum=true \
                       authenticates them by their certificates";
const NO_KERBEROS: &str = "this server does not support Kerberos";
const NO_REVOCATION: &str = "this server does not check whether certificates were revoked";
const NO_HTTPS: &str = "the admin server speaks plain HTTP only";
const NO_METRICS_HTTPS: &str = "this server serves its metrics by plain HTTP only";
const ONE_TRUST_STORE: &str = "this server does not have the separate trust store for incoming \
                               connections of ZooKeeper 3.10; use the key without `server.`";
const ONE_KEY_STORE: &str = "this server does not have the separate key store for outgoing \
                             connections of ZooKeeper 3.10; use the key without `client.`";
const NO_REVERSE_LOOKUP: &str = "this server never looks up the host name of an address";
const NO_SUPPLIER: &str = "this server cannot load a Java class; set the key store and the trust \
                           store instead";

const fn key(key: &'static str, concern: Concern, here: Handling) -> Protection {
    Protection { key, concern, here }
}

/// All keys that protect data, access or encryption.
pub(super) const PROTECTIONS: &[Protection] = &[
    key("db.autocreate", Data, Works),
    key("datadir.autocreate", Data, Works),
    key("snapshot.trust.empty", Data, Opens),
    key("forceSync", Data, Opens),
    key("digest.enabled", Data, Opens),
    key("autopurge.snapRetainCount", Data, Works),
    key("enforceQuota", Data, Works),
    key("extendedTypesEnabled", Data, Works),
    key(
        "emulate353TTLNodes",
        Data,
        Only(
            "false",
            "this server does not support TTL nodes of ZooKeeper 3.5.3 and treats them as \
             ephemeral nodes; delete such nodes before you use this server",
        ),
    ),
    key("server.*", Data, Works),
    key("group.*", Data, Works),
    key("weight.*", Data, Works),
    key("dynamicConfigFile", Data, Works),
    key("clientPortAddress", Access, Works),
    key("secureClientPortAddress", Access, Works),
    key("quorumListenOnAllIPs", Access, Opens),
    key("reconfigEnabled", Access, Opens),
    key("4lw.commands.whitelist", Access, Opens),
    key("skipACL", Access, Opens),
    key("DigestAuthenticationProvider.enabled", Access, Works),
    key("DigestAuthenticationProvider.digestAlg", Access, Works),
    key("DigestAuthenticationProvider.superDigest", Access, Opens),
    key("X509AuthenticationProvider.superUser", Access, Opens),
    key("superUser", Access, Opens),
    key("superUser.*", Access, Opens),
    key("SASLAuthenticationProvider.superPassword", Access, Works),
    key("java.security.auth.login.config", Access, Works),
    key("sasl.serverconfig", Access, Works),
    key("authProvider.*", Access, Works),
    key("authProvider", Access, Never("the key needs a number, as in authProvider.1")),
    key("ssl.authProvider", Access, Works),
    key("sessionRequireClientSASLAuth", Access, Works),
    key("enforce.auth.enabled", Access, Works),
    key("enforce.auth.schemes", Access, Works),
    key("allowSaslFailedClients", Access, Opens),
    key("letAnySaslUserDoX", Access, Opens),
    key(
        "ensembleAuthName",
        Access,
        Never("this server cannot check whether a client expects another ensemble"),
    ),
    key(
        "IPAuthenticationProvider.usexforwardedfor",
        Access,
        Only("false", "this server does not read the header X-Forwarded-For"),
    ),
    key("requireKerberosConfig", Access, Only("false", NO_KERBEROS)),
    key("kerberos.removeHostFromPrincipal", Access, Only("false", NO_KERBEROS)),
    key("kerberos.removeRealmFromPrincipal", Access, Only("false", NO_KERBEROS)),
    key("security.auth_to_local", Access, Only("DEFAULT", NO_KERBEROS)),
    key("quorum.auth.enableSasl", Access, Only("false", NO_SASL)),
    key("quorum.auth.learnerRequireSasl", Access, Only("false", NO_SASL)),
    key("quorum.auth.serverRequireSasl", Access, Only("false", NO_SASL)),
    key("audit.enable", Access, Only("false", "this server writes no audit log")),
    key("admin.enableServer", Access, Works),
    key("admin.serverAddress", Access, Opens),
    key("admin.snapshot.enabled", Access, Works),
    key("admin.restore.enabled", Data, Always("this server has no command that restores data")),
    key("admin.needClientAuth", Access, Only("false", NO_HTTPS)),
    key("admin.forceHttps", Encryption, Only("false", NO_HTTPS)),
    key("admin.portUnification", Encryption, Only("false", NO_HTTPS)),
    key("metricsProvider.httpHost", Access, Opens),
    key("metricsProvider.httpsPort", Encryption, Never(NO_METRICS_HTTPS)),
    key("metricsProvider.ssl.need.client.auth", Access, Only("false", NO_METRICS_HTTPS)),
    key("metricsProvider.ssl.want.client.auth", Access, Only("false", NO_METRICS_HTTPS)),
    key("metricsProvider.ssl.*", Encryption, Never(NO_METRICS_HTTPS)),
    key("secureClientPort", Encryption, Works),
    key("client.portUnification", Encryption, Opens),
    key("sslQuorum", Encryption, Works),
    key("portUnification", Encryption, Opens),
    key("ssl.keyStore.*", Encryption, Works),
    key("ssl.quorum.keyStore.*", Encryption, Works),
    key("ssl.trustStore.*", Encryption, Works),
    key("ssl.quorum.trustStore.*", Encryption, Works),
    key("ssl.server.trustStore.*", Encryption, Never(ONE_TRUST_STORE)),
    key("ssl.quorum.server.trustStore.*", Encryption, Never(ONE_TRUST_STORE)),
    key("ssl.client.keyStore.*", Encryption, Never(ONE_KEY_STORE)),
    key("ssl.quorum.client.keyStore.*", Encryption, Never(ONE_KEY_STORE)),
    key("ssl.protocol", Encryption, Works),
    key("ssl.quorum.protocol", Encryption, Works),
    key("ssl.enabledProtocols", Encryption, Works),
    key("ssl.quorum.enabledProtocols", Encryption, Works),
    key("ssl.ciphersuites", Encryption, Works),
    key("ssl.quorum.ciphersuites", Encryption, Works),
    key("ssl.clientAuth", Encryption, Opens),
    key("ssl.quorum.clientAuth", Encryption, Opens),
    key("ssl.quorum.hostnameVerification", Encryption, Works),
    key("ssl.quorum.clientHostnameVerification", Encryption, Works),
    key(
        "ssl.clientHostnameVerification",
        Encryption,
        Only("false", "this server does not check the host names in the certificates of clients"),
    ),
    key("fips-mode", Encryption, Works),
    key("ssl.allowReverseDnsLookup", Encryption, Always(NO_REVERSE_LOOKUP)),
    key("ssl.quorum.allowReverseDnsLookup", Encryption, Always(NO_REVERSE_LOOKUP)),
    // A certificate that was removed from a trust store must not be accepted any more.
    key("client.certReload", Encryption, Works),
    key("sslQuorumReloadCertFiles", Encryption, Works),
    key("ssl.crl", Encryption, Only("false", NO_REVOCATION)),
    key("ssl.quorum.crl", Encryption, Only("false", NO_REVOCATION)),
    key("ssl.ocsp", Encryption, Only("false", NO_REVOCATION)),
    key("ssl.quorum.ocsp", Encryption, Only("false", NO_REVOCATION)),
    key("ssl.context.supplier.class", Encryption, Never(NO_SUPPLIER)),
    key("ssl.quorum.context.supplier.class", Encryption, Never(NO_SUPPLIER)),
];

/// Returns the table entry of a key, if it has one.
pub(super) fn find(key: &str) -> Option<&'static Protection> {
    let is_it = |protection: &&Protection| match protection.key.strip_suffix('*') {
        Some(beginning) => key.starts_with(beginning),
        None => protection.key == key,
    };
    PROTECTIONS.iter().find(is_it)
}

/// Removes the prefix `zookeeper.`, which belongs to the system property, from a key that protects
/// something.
///
/// Apache's servers ignore a line with this prefix. This server must not lose protection in that
/// way, so it applies the key. It does ignore keys that only reduce protection, and also
/// `zookeeper.server.N`, because all servers must count the same members.
pub(super) fn without_prefix(key: &str) -> &str {
    let Some(bare) = key.strip_prefix("zookeeper.") else { return key };
    match find(bare) {
        Some(protection) if protection.here != Opens && !is_membership(bare) => bare,
        _ => key,
    }
}

impl Protection {
    /// Checks that this server supports a value.
    ///
    /// # Errors
    /// The allowed value, and the reason for the restriction.
    pub(super) fn check(&self, value: &str) -> Result<(), String> {
        match self.here {
            Works | Opens | Always(_) => Ok(()),
            Only(only, _) if value.eq_ignore_ascii_case(only) => Ok(()),
            Only("false", _) if means_false(value) => Ok(()),
            Only(only, why) => Err(format!("must be {only}: {why}")),
            Never(why) => Err(format!("must not be set: {why}")),
        }
    }

    /// Returns a note if the key has no effect.
    pub(super) fn note(&self) -> Option<Note> {
        let Always(why) = self.here else { return None };
        Some(Note::remark(format!("has no effect on this server: {why}")))
    }
}

#[cfg(test)]
mod tests {
    use super::super::keys::{self, Key, Kind};
    use super::*;
    use crate::Config;

    /// Returns what a key protects, according to the table.
    fn concern(name: &str) -> Option<Concern> {
        match name {
            "data" => Some(Data),
            "access" => Some(Access),
            "encryption" => Some(Encryption),
            "-" => None,
            other => panic!("{other}: must be data, access, encryption or -"),
        }
    }

    /// These settings protect encryption, access or data.
    #[test]
    fn table_of_protective_settings_is_complete() {
        let listed = include_str!("keys.txt").lines().filter(|line| !line.starts_with('#'));
        let listed: Vec<(&str, Option<Concern>)> = listed
            .map(|line| line.split_once(' ').expect("a key and what it protects"))
            .map(|(key, of)| (key, concern(of)))
            .collect();
        for (key, of) in &listed {
            assert_eq!(find(key).map(|protection| protection.concern), *of, "{key}");
        }
        for protection in PROTECTIONS {
            let is_it = |(key, _): &(&str, _)| find(key).is_some_and(|it| it.key == protection.key);
            assert!(listed.iter().any(is_it), "{}: no such key", protection.key);
        }
    }

    /// These settings protect encryption, access or data.
    #[test]
    fn no_protective_setting_is_ignored() {
        for line in include_str!("keys.txt").lines().filter(|line| !line.starts_with('#')) {
            let key = line.split(' ').next().unwrap();
            let Some(protection) = find(key) else { continue };
            let known = keys::find(key);
            match protection.here {
                Works | Opens => {
                    let is_checked = matches!(
                        known,
                        Some(Key::Used(..) | Key::Membership | Key::WithoutEffect(Kind::OneOf(_)))
                    );
                    assert!(is_checked, "{key} is said to work, and is not used");
                }
                Always(why) => assert!(!why.is_empty(), "{key}"),
                Only(only, _) => {
                    let text = |value| format!("dataDir=/d\nclientPort=1\n{key}={value}\n");
                    let config = Config::parse("z", &text(only)).unwrap();
                    // Notes about other lines are no concern of this key.
                    let notes = config.notes();
                    assert!(!notes.iter().any(|note| note.starts_with("z:3")), "{notes:?}");
                    let other = if only == "true" { "false" } else { "true" };
                    let error = Config::parse("z", &text(other)).unwrap_err().to_string();
                    let told = format!("z:3: {key}={other}: must be {only}: ");
                    assert!(error.starts_with(&told), "{error}");
                }
                Never(_) => {
                    let text = format!("dataDir=/d\nclientPort=1\n{key}=x\n");
                    let error = Config::parse("z", &text).unwrap_err().to_string();
                    let shown = if key.ends_with(".password") { "***" } else { "x" };
                    let told = format!("z:3: {key}={shown}: must not be set");
                    assert!(error.starts_with(&told), "{error}");
                }
            }
        }
    }
}
