//! Decides whether a certificate is trusted. It is trusted if webpki accepts it, and in a few more
//! cases in which Java applications trust it, too.
//!
//! The module does not appear in the documentation. The server in `testing-server` uses it, too,
//! and it may change in any version.

use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, Error, RootCertStore};

use super::certificate::{Certificate, unix_time};

/// The certificates that a client trusts.
#[derive(Debug)]
pub struct Trust {
    /// The issuers that are trusted.
    pub roots: RootCertStore,
    /// The certificates that the user has configured. A server may present one of them itself.
    pub configured: Vec<CertificateDer<'static>>,
    /// Whether the common name of a certificate counts as a host name if subjectAltName contains no
    /// host name.
    pub accepts_common_name: bool,
    /// The algorithms by which certificates may be signed.
    pub algorithms: WebPkiSupportedAlgorithms,
}

/// The purpose of a certificate: to identify a server or a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Usage {
    /// The certificate identifies a server.
    Server,
    /// The certificate identifies a client.
    Client,
}

impl Trust {
    /// Trusts the issuers in `roots`, and the certificates in `configured`. Of these, only those of
    /// authorities count as issuers. Otherwise, a trusted server could issue certificates for all
    /// other servers.
    ///
    /// # Errors
    /// A configured certificate cannot be parsed.
    pub fn new(
        mut roots: RootCertStore,
        configured: Vec<CertificateDer<'static>>,
        accepts_common_name: bool,
        algorithms: WebPkiSupportedAlgorithms,
    ) -> Result<Self, Error> {
        for certificate in &configured {
            // A certificate that cannot be parsed is left to rustls, which reports the error.
            if Certificate::parse(certificate).is_none_or(|parsed| parsed.can_issue()) {
                roots.add(certificate.clone())?;
            }
        }
        Ok(Self { roots, configured, accepts_common_name, algorithms })
    }

    /// Checks the issuer, the dates, the purpose and the name of a server's certificate.
    ///
    /// # Errors
    /// Names the first check that has failed.
    pub fn check(
        &self,
        certificate: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        now: UnixTime,
    ) -> Result<(), Error> {
        self.check_issuer(certificate, issuers, now)?;
        self.check_name(certificate, issuers, name, now)
    }

    /// Checks the issuer, the dates and the purpose of a server's certificate.
    ///
    /// # Errors
    /// Names the first check that has failed.
    pub fn check_issuer(
        &self,
        certificate: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let parsed = ParsedCertificate::try_from(certificate)?;
        match self.check_chain(&parsed, &self.roots, issuers, now) {
            // `openssl req -x509` makes a server's certificate that is an issuer (`CA:TRUE`), which
            // webpki never accepts from a server.
            Err(_) if self.is_configured(certificate) => {
                check_configured(certificate, now, Usage::Server)
            }
            Err(error) => Err(unknown_if_unsigned(error, certificate)),
            Ok(()) => Ok(()),
        }
    }

    /// Checks the name of a server's certificate, whose issuer was checked before.
    ///
    /// # Errors
    /// The certificate is for other names.
    pub fn check_name(
        &self,
        certificate: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        now: UnixTime,
    ) -> Result<(), Error> {
        let parsed = ParsedCertificate::try_from(certificate)?;
        match verify_server_name(&parsed, name) {
            Err(_) if self.common_name_counts(certificate, issuers, name, now) => Ok(()),
            checked => checked,
        }
    }

    /// Returns whether the user has configured this very certificate, and not only its issuer.
    pub fn is_configured(&self, certificate: &CertificateDer<'_>) -> bool {
        self.configured.iter().any(|configured| configured == certificate)
    }

    fn check_chain(
        &self,
        certificate: &ParsedCertificate<'_>,
        roots: &RootCertStore,
        issuers: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let algorithms = self.algorithms.all;
        verify_server_cert_signed_by_trust_anchor(certificate, roots, issuers, now, algorithms)
    }

    /// Returns whether a certificate is valid for the server `name` because of its common name. The
    /// certificate must be valid in all other respects.
    fn common_name_counts(
        &self,
        certificate: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        now: UnixTime,
    ) -> bool {
        if !self.accepts_common_name {
            return false;
        }
        let Some(parsed) = Certificate::parse(certificate) else { return false };
        if !has_common_name(&parsed, name) {
            return false;
        }

        self.is_configured(certificate) || self.is_unconstrained(certificate, issuers, now)
    }

    /// Returns whether a certificate has a chain of issuers without name constraints. Constraints
    /// apply to subjectAltName only, so an issuer could evade them with a common name.
    fn is_unconstrained(
        &self,
        certificate: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> bool {
        let roots = self.roots.roots.iter().filter(|root| root.name_constraints.is_none());
        let roots = RootCertStore { roots: roots.cloned().collect() };

        let mut unconstrained_issuers = Vec::new();
        for issuer in issuers {
            if Certificate::parse(issuer).is_some_and(|parsed| !parsed.has_name_constraints()) {
                unconstrained_issuers.push(issuer.clone());
            }
        }

        let Ok(parsed) = ParsedCertificate::try_from(certificate) else { return false };
        self.check_chain(&parsed, &roots, &unconstrained_issuers, now).is_ok()
    }
}

/// Returns whether a certificate has the host name `name` as its common name, and no host names in
/// subjectAltName. IP addresses never count.
pub(super) fn has_common_name(certificate: &Certificate<'_>, name: &ServerName<'_>) -> bool {
    let ServerName::DnsName(name) = name else { return false };
    let has_no_dns_name = certificate.dns_names().is_some_and(|names| names.is_empty());
    has_no_dns_name
        && certificate.common_name().is_some_and(|common| matches(common, name.as_ref()))
}

/// Returns whether a host name matches a pattern, by the rules of webpki: `*` stands for the whole
/// first label, and at least two labels must follow.
fn matches(pattern: &str, name: &str) -> bool {
    let name = name.strip_suffix('.').unwrap_or(name);
    match (pattern.strip_prefix("*."), name.split_once('.')) {
        (Some(pattern), Some((_, name))) => {
            pattern.contains('.') && pattern.eq_ignore_ascii_case(name)
        }
        _ => pattern.eq_ignore_ascii_case(name),
    }
}

/// Returns the host names of a certificate: those in subjectAltName, or else the common name.
pub fn host_names(certificate: &CertificateDer<'_>) -> Vec<String> {
    let Some(certificate) = Certificate::parse(certificate) else { return Vec::new() };
    let names = certificate.dns_names().unwrap_or_default();
    let common_name = certificate.common_name().filter(|_| names.is_empty());
    names.into_iter().chain(common_name).map(str::to_owned).collect()
}

/// Checks the dates and the purpose of a certificate that the user has configured as trusted. Its
/// issuer is not checked.
///
/// # Errors
/// Names the first check that has failed.
pub fn check_configured(
    certificate: &CertificateDer<'_>,
    now: UnixTime,
    usage: Usage,
) -> Result<(), Error> {
    let certificate = Certificate::parse(certificate).ok_or(CertificateError::BadEncoding)?;
    let not_before = unix_time(certificate.not_before());
    let not_after = unix_time(certificate.not_after());

    if now < not_before {
        return Err(CertificateError::NotValidYetContext { time: now, not_before }.into());
    }
    if now > not_after {
        return Err(CertificateError::ExpiredContext { time: now, not_after }.into());
    }
    if !certificate.is_for(usage) {
        return Err(CertificateError::InvalidPurpose.into());
    }
    Ok(())
}

/// Converts two of webpki's errors into `UnknownIssuer`, because the user can solve both problems
/// by trusting another certificate:
///
/// - A trusted issuer has the right name, but another key. This happens if an authority was created
///   again. webpki reports a wrong signature.
/// - The certificate is that of an authority which has signed itself. webpki reports that such a
///   certificate is not for a server, and does not check whether it is trusted.
fn unknown_if_unsigned(error: Error, certificate: &CertificateDer<'_>) -> Error {
    let is_unsigned = match &error {
        Error::InvalidCertificate(CertificateError::BadSignature) => true,
        Error::InvalidCertificate(CertificateError::Other(_)) => Certificate::parse(certificate)
            .is_some_and(|parsed| parsed.is_ca() && parsed.is_self_issued()),
        _ => false,
    };
    if is_unsigned { CertificateError::UnknownIssuer.into() } else { error }
}

#[cfg(test)]
mod tests {
    use super::matches;

    #[test]
    fn wildcard_stands_for_one_whole_label() {
        for (pattern, name, expected) in [
            ("zk1.example.org", "ZK1.example.org", true),
            ("zk1.example.org", "zk1.example.org.", true),
            ("zk1.example.org", "zk2.example.org", false),
            ("*.example.org", "zk1.example.org", true),
            ("*.example.org", "a.zk1.example.org", false),
            ("*.example.org", "example.org", false),
            ("*.org", "example.org", false),
            ("zk*.example.org", "zk1.example.org", false),
            ("*", "localhost", false),
            ("", "localhost", false),
        ] {
            assert_eq!(matches(pattern, name), expected, "{pattern} {name}");
        }
    }
}
