//! Reads what a certificate says about its subject, for checks that rustls does not do and for
//! messages.

use std::net::IpAddr;

use rustls::pki_types::UnixTime;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::oid_registry::{
    OID_X509_EXT_BASIC_CONSTRAINTS, OID_X509_EXT_CRL_DISTRIBUTION_POINTS,
    OID_X509_EXT_EXTENDED_KEY_USAGE, OID_X509_EXT_KEY_USAGE, OID_X509_EXT_NAME_CONSTRAINTS,
    OID_X509_EXT_SUBJECT_ALT_NAME,
};
use x509_parser::prelude::FromDer;
use x509_parser::time::ASN1Time;
use x509_parser::x509::{X509Name, X509Version};

use super::trust::Usage;

/// A certificate that has been parsed. Nothing in it has been verified.
pub(super) struct Certificate<'a>(X509Certificate<'a>);

impl<'a> Certificate<'a> {
    /// Parses a certificate in DER. Returns `None` if the bytes are not a certificate.
    pub(super) fn parse(der: &'a [u8]) -> Option<Self> {
        let (rest, parsed) = X509Certificate::from_der(der).ok()?;
        rest.is_empty().then_some(Self(parsed))
    }

    /// Returns the distinguished name of the subject, in quotes.
    pub(super) fn subject(&self) -> String {
        quoted(self.0.subject())
    }

    /// Returns the distinguished name of the issuer, in quotes.
    pub(super) fn issuer(&self) -> String {
        quoted(self.0.issuer())
    }

    /// Returns whether the subject and the issuer have the same name.
    pub(super) fn is_self_issued(&self) -> bool {
        self.0.subject().as_raw() == self.0.issuer().as_raw()
    }

    /// Returns whether the subject may issue other certificates (`CA:TRUE`).
    pub(super) fn is_ca(&self) -> bool {
        self.0.is_ca()
    }

    /// Returns whether the subject can be an authority, which issues other certificates. A
    /// certificate before version 3 does not say so, and some authorities still have one.
    pub(super) fn can_issue(&self) -> bool {
        self.is_ca() || self.is_before_version_3()
    }

    /// Returns whether the certificate has an old X.509 version, which has no extensions, and so no
    /// subjectAltName.
    pub(super) fn is_before_version_3(&self) -> bool {
        self.0.version() != X509Version::V3
    }

    /// Returns the public key as a `SubjectPublicKeyInfo`.
    pub(super) fn public_key(&self) -> &[u8] {
        self.0.public_key().raw
    }

    /// Returns the bits of the public key, without the name of its algorithm.
    pub(super) fn public_key_bits(&self) -> &[u8] {
        &self.0.public_key().subject_public_key.data
    }

    /// Returns the host names in subjectAltName, or `None` if that cannot be read.
    pub(super) fn dns_names(&self) -> Option<Vec<&str>> {
        let mut dns_names = Vec::new();
        for name in self.alternative_names()? {
            match name {
                GeneralName::DNSName(name) => dns_names.push(*name),
                // This may be a host name, so the list would be incomplete.
                GeneralName::Invalid(..) => return None,
                _ => {}
            }
        }
        Some(dns_names)
    }

    /// Returns the IP addresses in subjectAltName.
    pub(super) fn addresses(&self) -> Vec<IpAddr> {
        let mut addresses = Vec::new();
        for name in self.alternative_names().unwrap_or_default() {
            let GeneralName::IPAddress(bytes) = name else { continue };
            if let Ok(v4) = <[u8; 4]>::try_from(*bytes) {
                addresses.push(IpAddr::from(v4));
            } else if let Ok(v6) = <[u8; 16]>::try_from(*bytes) {
                addresses.push(IpAddr::from(v6));
            }
        }
        addresses
    }

    fn alternative_names(&self) -> Option<&[GeneralName<'a>]> {
        let extension = self.0.subject_alternative_name().ok()?;
        Some(extension.map_or(&[], |extension| &extension.value.general_names))
    }

    /// Returns the common name of the subject. If there are several, returns the last one, which is
    /// the most specific.
    pub(super) fn common_name(&self) -> Option<&str> {
        self.0.subject().iter_common_name().last()?.as_str().ok()
    }

    /// Returns whether the certificate limits the names in certificates that its subject issues.
    pub(super) fn has_name_constraints(&self) -> bool {
        let mut extensions = self.0.iter_extensions();
        extensions.any(|extension| extension.oid == OID_X509_EXT_NAME_CONSTRAINTS)
    }

    /// Returns the object identifier of the first critical extension that webpki does not support.
    /// webpki refuses a certificate with such an extension, unless it is trusted as an issuer.
    pub(super) fn unsupported_extension(&self) -> Option<String> {
        let supported = [
            OID_X509_EXT_KEY_USAGE,
            OID_X509_EXT_SUBJECT_ALT_NAME,
            OID_X509_EXT_BASIC_CONSTRAINTS,
            OID_X509_EXT_NAME_CONSTRAINTS,
            OID_X509_EXT_CRL_DISTRIBUTION_POINTS,
            OID_X509_EXT_EXTENDED_KEY_USAGE,
        ];
        let mut critical = self.0.iter_extensions().filter(|extension| extension.critical);
        let found = critical.find(|extension| !supported.contains(&extension.oid))?;
        Some(found.oid.to_id_string())
    }

    /// Returns whether the certificate may be used for this purpose: it names the purpose, or it
    /// names no purposes at all.
    pub(super) fn is_for(&self, usage: Usage) -> bool {
        let Ok(extension) = self.0.extended_key_usage() else { return false };
        let Some(extension) = extension else { return true };

        let purposes = extension.value;
        match usage {
            Usage::Server => purposes.any || purposes.server_auth,
            Usage::Client => purposes.any || purposes.client_auth,
        }
    }

    /// Returns the first moment at which the certificate is valid.
    pub(super) fn not_before(&self) -> ASN1Time {
        self.0.validity().not_before
    }

    /// Returns the last moment at which the certificate is valid.
    pub(super) fn not_after(&self) -> ASN1Time {
        self.0.validity().not_after
    }
}

/// Converts a date of a certificate to the time that rustls uses. Dates before 1970 become the
/// beginning of 1970.
pub(super) fn unix_time(date: ASN1Time) -> UnixTime {
    let seconds = u64::try_from(date.timestamp()).unwrap_or(0);
    UnixTime::since_unix_epoch(std::time::Duration::from_secs(seconds))
}

/// Returns a name in quotes. Names come from the peer, and the quotes keep them from forging lines
/// of a log.
fn quoted(name: &X509Name<'_>) -> String {
    format!("{:?}", name.to_string())
}
