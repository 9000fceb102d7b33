//! Explains the errors of the Kerberos library: what is wrong, and what to do about it.

use crate::error::{KerberosError, KerberosFault};

/// The bits of a major status that hold the error of the routine (RFC 2744, section 3.9.1).
const ROUTINE_ERROR: u32 = 0x00ff_0000;

/// `GSS_S_CREDENTIALS_EXPIRED`.
const CREDENTIALS_EXPIRED: u32 = 11 << 16;

/// The first code of the error table `krb5`. The first 128 codes are those of the protocol (RFC
/// 4120, section 7.5.9).
const KRB5: u32 = 0x96c7_3a00;

/// The first code of the error table `k5g`, of the library's GSS-API.
const K5G: u32 = 0x025e_a100;

/// An error as the library reports it.
#[derive(Debug)]
pub(crate) struct Report {
    /// The general error of GSS-API.
    pub(crate) major: u32,
    /// The error of Kerberos, 0 if there is none.
    pub(crate) minor: u32,
    /// The text of the general error, followed by the text of Kerberos in parentheses.
    pub(crate) text: String,
}

/// What a login uses, as far as it is known when an error occurs.
#[derive(Debug, Clone)]
pub(crate) struct Subject {
    /// Where the credentials come from, such as `the keytab /etc/app.keytab`.
    pub(crate) credentials: String,
    /// Whether the credentials come from a keytab.
    pub(crate) is_keytab: bool,
    /// The principal of the ZooKeeper server.
    pub(crate) server: Option<String>,
}

impl Report {
    fn fault(&self) -> KerberosFault {
        if self.major & ROUTINE_ERROR == CREDENTIALS_EXPIRED {
            return KerberosFault::TicketExpired;
        }
        match self.minor.wrapping_sub(KRB5) {
            // The client's entry has expired, is unknown or revoked; its password has expired; its
            // key is wrong, which shows in two ways.
            1 | 6 | 18 | 23 | 24 | 31 => KerberosFault::ClientRefused,
            // An unknown realm shows as an unknown server, too: that of its tickets.
            7 if self.text.contains("krbtgt/") => KerberosFault::UnknownRealm,
            7 => KerberosFault::UnknownServer,
            32 => KerberosFault::TicketExpired,
            // Not valid yet; clock skew in a request, and in a reply.
            33 | 37 | 148 => KerberosFault::ClockSkew,
            // Not local; no Kerberos server known; no default realm.
            68 | 154 | 224 => KerberosFault::UnknownRealm,
            // No answer; no address.
            156 | 220 => KerberosFault::Unreachable,
            // Caches: bad name, unknown type, no match, unreadable, forbidden, missing, malformed.
            139..=141 | 193..=195 | 199 => KerberosFault::NoCredentials,
            // Keytabs: bad name, unknown type, no match; malformed.
            179..=181 | 235 => KerberosFault::NoCredentials,
            _ => match self.minor {
                // Files that do not exist, or may not be read.
                2 | 13 => KerberosFault::NoCredentials,
                minor => match minor.wrapping_sub(K5G) {
                    // No cache or no key for the principal; no ticket in the cache; empty cache.
                    0..=2 | 12 => KerberosFault::NoCredentials,
                    _ => KerberosFault::Other,
                },
            },
        }
    }

    /// Returns the most useful text: that of Kerberos, or the general one if Kerberos has reported
    /// no error.
    fn detail(&self) -> &str {
        match self.text.split_once(" (") {
            Some((general, _)) if self.minor == 0 => general,
            Some((_, detail)) => detail.strip_suffix(')').unwrap_or(detail),
            None => &self.text,
        }
    }

    /// Converts the report into an error for the user, with advice for a login with this subject.
    pub(crate) fn explain(&self, subject: &Subject) -> KerberosError {
        let fault = self.fault();
        let detail = self.detail();
        let credentials = &subject.credentials;
        let server = subject.server.as_deref().unwrap_or("of the ZooKeeper server");
        let message = match fault {
            KerberosFault::NoCredentials if subject.is_keytab => format!(
                "no usable key in {credentials}; check its path, its permissions and, with \
                 `klist -k`, its principals"
            ),
            KerberosFault::NoCredentials => format!(
                "no Kerberos ticket in {credentials}: {detail}; run `kinit`, name the right cache \
                 in KRB5CCNAME, or use a keytab"
            ),
            KerberosFault::TicketExpired => format!(
                "the Kerberos ticket in {credentials} has expired; run `kinit`, or use a keytab, \
                 with which the client renews its tickets"
            ),
            KerberosFault::ClockSkew => format!(
                "the clock of this computer differs too much from that of the Kerberos server: \
                 {detail}; synchronise both, for example by NTP"
            ),
            KerberosFault::ClientRefused => format!(
                "the Kerberos server refuses the client's principal: {detail}; check the \
                 principal, and whether {credentials} has its present key"
            ),
            KerberosFault::UnknownServer => format!(
                "the Kerberos server does not know the principal {server}; if the ZooKeeper server \
                 is in another realm, name that in the section [domain_realm] of krb5.conf or with \
                 Kerberos::realm; if its keytab has another name, set Kerberos::server_principal"
            ),
            KerberosFault::UnknownRealm => format!(
                "unknown realm in the principal {server}: {detail}; check Kerberos::realm, and \
                 the sections [domain_realm] and [realms] of krb5.conf"
            ),
            KerberosFault::Unreachable => format!(
                "no Kerberos server replies: {detail}; check the network, and the [realms] \
                 section of krb5.conf"
            ),
            _ => format!("the Kerberos library reports: {detail}"),
        };
        KerberosError::new(fault, message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FAILURE: u32 = 13 << 16;

    fn explained(major: u32, minor: u32, detail: &str) -> KerberosError {
        let general = "Unspecified GSS failure.  Minor code may provide more information";
        let report = Report { major, minor, text: format!("{general} ({detail})") };
        report.explain(&Subject {
            credentials: "the cache FILE:/tmp/krb5cc_0".to_owned(),
            is_keytab: false,
            server: Some("zookeeper/zk1@EXAMPLE.COM".to_owned()),
        })
    }

    #[test]
    fn error_for_each_kerberos_fault_says_what_to_do() {
        let unknown = "Server zookeeper/zk1@EXAMPLE.COM not found in Kerberos database";
        let realm = "Server krbtgt/NOWHERE@EXAMPLE.COM not found in Kerberos database";
        let none = "No credentials cache found (filename: /tmp/krb5cc_0)";
        let cases = [
            (195, none, KerberosFault::NoCredentials, "run `kinit`"),
            (32, "Ticket expired", KerberosFault::TicketExpired, "use a keytab"),
            (37, "Clock skew too great", KerberosFault::ClockSkew, "by NTP"),
            (24, "Preauthentication failed", KerberosFault::ClientRefused, "present key"),
            (7, unknown, KerberosFault::UnknownServer, "zookeeper/zk1@EXAMPLE.COM"),
            (7, realm, KerberosFault::UnknownRealm, "krbtgt/NOWHERE"),
            (154, "Cannot find KDC for realm", KerberosFault::UnknownRealm, "krb5.conf"),
            (156, "Cannot contact any KDC", KerberosFault::Unreachable, "check the network"),
            (60, "KDC returned error string", KerberosFault::Other, "KDC returned error string"),
        ];
        for (code, detail, fault, advice) in cases {
            let error = explained(FAILURE, KRB5 + code, detail);
            assert_eq!(error.fault(), fault, "{code}");
            assert!(error.to_string().contains(advice), "{error}");
            assert!(!error.to_string().contains("Unspecified"), "{error}");
        }
    }

    #[test]
    fn parentheses_in_a_message_of_kerberos_are_kept_in_the_error() {
        let detail = "No credentials cache found (filename: /tmp/krb5cc_0)";
        let error = explained(FAILURE, KRB5 + 195, detail);
        assert!(error.to_string().contains(&format!("{detail}; run")), "{error}");
    }

    /// This happens only if Kerberos reports no error code.
    #[test]
    fn kerberos_fault_is_derived_from_the_gss_status() {
        let error = explained(CREDENTIALS_EXPIRED, 0, "Unknown error");
        assert_eq!(error.fault(), KerberosFault::TicketExpired);
        let error = explained(9 << 16, 0, "Unknown error");
        assert_eq!(error.fault(), KerberosFault::Other);
        assert!(!error.to_string().contains("Unknown error"), "{error}");
    }

    #[test]
    fn unreadable_files_and_caches_count_as_missing_credentials() {
        for minor in [2, 13, K5G, K5G + 12] {
            assert_eq!(explained(FAILURE, minor, "?").fault(), KerberosFault::NoCredentials);
        }
    }

    #[test]
    fn keytab_error_does_not_suggest_kinit() {
        let report = Report { major: FAILURE, minor: KRB5 + 195, text: "none".to_owned() };
        let credentials = "the keytab /etc/app.keytab".to_owned();
        let error = report.explain(&Subject { credentials, is_keytab: true, server: None });
        assert!(
            error.to_string().contains("no usable key in the keytab /etc/app.keytab"),
            "{error}"
        );
        assert!(!error.to_string().contains("kinit"), "{error}");
    }
}
