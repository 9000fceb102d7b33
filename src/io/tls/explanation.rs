//! Explains why a server's certificate was refused: which certificate it was, which name was
//! expected, which names the certificate has, and what the user can do. Also explains why a server
//! may have refused the client's own certificate.

use std::net::IpAddr;

use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, Error};

use super::certificate::{Certificate, unix_time};
use super::trust::{Trust, Usage, has_common_name};

/// The maximum number of names of a certificate that a message lists.
const NAMES_MAX: usize = 10;

/// Explains why [`Trust::check`] has returned `error` for the same arguments.
pub(super) fn explain(
    trust: &Trust,
    certificate: &CertificateDer<'_>,
    issuers: &[CertificateDer<'_>],
    name: &ServerName<'_>,
    error: &Error,
) -> String {
    let Some(server) = Certificate::parse(certificate) else { return error.to_string() };
    let Error::InvalidCertificate(reason) = error else { return error.to_string() };
    let issuers: Vec<_> = issuers.iter().filter_map(|issuer| Certificate::parse(issuer)).collect();
    let subject = server.subject();

    match reason {
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
            wrong_name(trust, &server, name)
        }
        CertificateError::UnknownIssuer => unknown_issuer(trust, &server, &issuers),
        CertificateError::ExpiredContext { not_after, .. } => {
            // The error names only the date, which identifies the certificate in the chain.
            let mut chain = std::iter::once(&server).chain(&issuers);
            let expired =
                chain.find(|certificate| unix_time(certificate.not_after()) == *not_after);
            let expired = expired.unwrap_or(&server);
            let subject = expired.subject();
            let end = expired.not_after();
            if std::ptr::eq(expired, &server) {
                format!("{subject} was valid until {end}; renew it")
            } else {
                format!("the issuer's certificate {subject} was valid until {end}; renew it")
            }
        }
        CertificateError::NotValidYetContext { not_before, .. } => {
            let mut chain = std::iter::once(&server).chain(&issuers);
            let not_yet_valid =
                chain.find(|certificate| unix_time(certificate.not_before()) == *not_before);
            let not_yet_valid = not_yet_valid.unwrap_or(&server);
            format!(
                "{} is valid from {}; check the clock of this machine",
                not_yet_valid.subject(),
                not_yet_valid.not_before()
            )
        }
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            format!(
                "{subject} is not for TLS servers; issue a certificate with serverAuth in \
                 extendedKeyUsage, or without that extension"
            )
        }
        CertificateError::UnsupportedSignatureAlgorithmContext { .. }
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => format!(
            "this client cannot verify the signature of {subject} or of one of its issuers; it \
             supports RSA with at least 2048 bits, the curves P-256 and P-384, and Ed25519, with \
             SHA-256 or a longer hash; if an issuer has a new key, add its new certificate with \
             TlsOptions::root_certificates"
        ),
        _ => unsupported(&server, &issuers, name, error),
    }
}

/// Explains why webpki does not support a certificate, as far as the certificates show the reason.
fn unsupported(
    server: &Certificate<'_>,
    issuers: &[Certificate<'_>],
    name: &ServerName<'_>,
    error: &Error,
) -> String {
    let subject = server.subject();
    if server.is_before_version_3() {
        return format!(
            "{subject} is of X.509 version 1, without subjectAltName; issue a certificate of \
             version 3 with {} in subjectAltName",
            name.to_str()
        );
    }

    // rustls passes this error of webpki on as text only.
    if error.to_string().contains("UnsupportedCriticalExtension") {
        for certificate in std::iter::once(server).chain(issuers) {
            let Some(extension) = certificate.unsupported_extension() else { continue };
            let subject = certificate.subject();
            return format!(
                "{subject} has the critical extension {extension}, which this client does not \
                 support; issue the certificate again without marking this extension as critical, \
                 or, if it is the certificate of an issuer, add it with \
                 TlsOptions::root_certificates"
            );
        }
    }

    if server.is_ca() {
        return format!(
            "{subject} is a CA certificate (CA:TRUE), not a server certificate; issue a \
             certificate for the server, or add this one with TlsOptions::root_certificates"
        );
    }
    format!("{subject}: {error}")
}

/// Explains why a server may have refused the client's own certificate at the time `now`. Returns
/// `None` if the certificate cannot be parsed.
pub(super) fn explain_client_certificate(
    certificate: &CertificateDer<'_>,
    now: UnixTime,
) -> Option<String> {
    let own = Certificate::parse(certificate)?;
    let subject = own.subject();

    let explanation = if now > unix_time(own.not_after()) {
        format!("this client's certificate {subject} was valid until {}; renew it", own.not_after())
    } else if now < unix_time(own.not_before()) {
        format!(
            "this client's certificate {subject} is valid from {}; check the clock of this machine",
            own.not_before()
        )
    } else if !own.is_for(Usage::Client) {
        format!(
            "this client's certificate {subject} is not for TLS clients; issue a certificate with \
             clientAuth in extendedKeyUsage, or without that extension"
        )
    } else {
        format!(
            "the server may not trust this client's certificate {subject}, which was issued by {}",
            own.issuer()
        )
    };
    Some(explanation)
}

/// Explains why the certificate is not valid for the server `name`.
fn wrong_name(trust: &Trust, server: &Certificate<'_>, name: &ServerName<'_>) -> String {
    let subject = server.subject();
    let expected = name.to_str();
    let reissue = format!("issue a certificate with {expected} in subjectAltName");

    if has_common_name(server, name) {
        // With the option, only name constraints can have refused the common name.
        return if trust.accepts_common_name {
            format!(
                "{subject} has {expected} only as its common name; that is not enough, because an \
                 issuer's certificate has name constraints; {reissue}"
            )
        } else {
            format!(
                "{subject} has {expected} only as its common name, not in subjectAltName; accept \
                 that with TlsOptions::accept_common_name, or {reissue}"
            )
        };
    }

    let names = list_names(server);
    if !names.is_empty() {
        return format!(
            "{subject} is for {names}, not for {expected}; connect to one of the names in the \
             certificate, expect it with TlsOptions::server_name, or {reissue}"
        );
    }

    // An address counts in subjectAltName only.
    match server.common_name().filter(|name| name.parse::<IpAddr>().is_err()) {
        Some(common) => format!(
            "{subject} has only the common name {common:?}, not {expected}; connect to the host \
             {common:?} and set TlsOptions::accept_common_name, or {reissue}"
        ),
        None => format!("{subject} has no host name and no subjectAltName; {reissue}"),
    }
}

/// Returns the names in subjectAltName that can be names of a server, as a list for a message.
fn list_names(server: &Certificate<'_>) -> String {
    let dns_names = server.dns_names().unwrap_or_default();
    let dns_names = dns_names.iter().map(|name| name.escape_debug().to_string());
    let addresses = server.addresses();
    let mut names: Vec<_> = dns_names.chain(addresses.iter().map(ToString::to_string)).collect();

    let more = names.len().saturating_sub(NAMES_MAX);
    names.truncate(NAMES_MAX);
    let names = names.join(", ");
    if more == 0 { names } else { format!("{names} and {more} more") }
}

/// Explains which issuer the client would have to trust.
fn unknown_issuer(trust: &Trust, server: &Certificate<'_>, issuers: &[Certificate<'_>]) -> String {
    let subject = server.subject();
    if server.is_self_issued() {
        return format!(
            "{subject} is self-signed and not among the trusted certificates; if this is the right \
             server, add its certificate with TlsOptions::root_certificates"
        );
    }

    // Follows the chain to the last issuer that it names. The number of steps is limited, because
    // the certificates come from the peer, and may form a cycle.
    let mut last = server;
    for _ in issuers {
        let next = issuers.iter().find(|issuer| issuer.subject() == last.issuer());
        if let Some(next) = next
            && !next.is_self_issued()
        {
            last = next;
        }
    }
    let issuer = last.issuer();

    let mut trusted = trust.configured.iter().filter_map(|trusted| Certificate::parse(trusted));
    let reason = if trust.roots.is_empty() && trust.configured.is_empty() {
        "this client trusts no issuers at all; if it is set to trust those of the operating \
         system, install the package ca-certificates"
    } else if trusted.any(|trusted| trusted.subject() == issuer) {
        "the trusted certificate with this name has another key, or an RSA key of less than 2048 \
         bits, or is not a CA certificate"
    } else {
        "this client does not trust this issuer"
    };
    format!(
        "{subject} was issued by {issuer}; {reason}; add the certificate of this issuer with \
         TlsOptions::root_certificates"
    )
}
