//! Certificate authorities and certificates, generated for each test.

use std::time::{Duration, SystemTime};

pub use rcgen::DnType;
use rcgen::{
    BasicConstraints, CertificateParams, CustomExtension, DistinguishedName,
    ExtendedKeyUsagePurpose, GeneralSubtree, IsCa, Issuer, KeyPair, NameConstraints, date_time_ymd,
};

/// The validity of certificates that a test replaces while they are in use.
const BRIEF: Duration = Duration::from_secs(20);

/// Returns how many certificates a test replaces, and the minimum time for which each is used. By
/// default, a few are replaced without a pause. A scale above 1 is the number of certificates.
pub fn replacements(few: usize) -> (usize, Duration) {
    super::size((few, Duration::ZERO), (super::scaled(1), BRIEF / 2))
}

/// Returns the validity of those certificates. They expire only at a scale above 1, because a busy
/// machine could otherwise be too late with a replacement.
pub fn replaced_validity() -> Validity {
    super::size(Validity::Now, Validity::For(BRIEF))
}

/// A certificate authority.
pub struct Authority {
    /// Its own certificate, in PEM format.
    pub pem: String,
    issuer: Issuer<'static, KeyPair>,
}

/// A certificate and its private key, both in PEM format.
pub struct Identity {
    /// The certificate.
    pub pem: String,
    /// Its private key.
    pub key: String,
}

/// The period in which a certificate is valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Validity {
    /// The certificate is valid now.
    Now,
    /// The certificate has expired.
    Past,
    /// The certificate is not valid yet.
    Future,
    /// The certificate is valid from now on, for this time.
    For(Duration),
}

impl Authority {
    /// Creates an authority with this common name.
    pub fn new(name: &str) -> Self {
        Self::with(name, CertificateParams::new(Vec::new()).unwrap())
    }

    /// Creates a server's certificate, which must not issue others, and lets its key do so.
    pub fn without_permission(name: &str) -> Self {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::ExplicitNoCa;
        Self::signed(name, params)
    }

    /// Creates an authority that may issue certificates only for hosts below `domain`.
    pub fn limited_to(domain: &str, name: &str) -> Self {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        let permitted_subtrees = vec![GeneralSubtree::DnsName(domain.to_owned())];
        params.name_constraints =
            Some(NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() });
        Self::with(name, params)
    }

    fn with(name: &str, mut params: CertificateParams) -> Self {
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Self::signed(name, params)
    }

    fn signed(name: &str, mut params: CertificateParams) -> Self {
        params.distinguished_name.push(DnType::CommonName, name);
        let key = new_key();
        let pem = params.self_signed(&key).unwrap().pem();
        Self { pem, issuer: Issuer::new(params, key) }
    }

    /// Issues a certificate with a common name and, as alternative names, DNS names or addresses.
    pub fn issue(&self, common: &str, names: &[&str], validity: Validity) -> Identity {
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let mut params = CertificateParams::new(names).unwrap();
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, common);
        self.sign(params, validity)
    }

    /// Issues a certificate whose subject consists of several parts, the most general first.
    pub fn issue_named(&self, name: &[(DnType, &str)]) -> Identity {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.distinguished_name = DistinguishedName::new();
        for (kind, value) in name {
            params.distinguished_name.push(kind.clone(), *value);
        }
        self.sign(params, Validity::Now)
    }

    /// Issues a certificate that only a server may use (`extendedKeyUsage`).
    pub fn issue_for_server_only(&self, common: &str) -> Identity {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.distinguished_name.push(DnType::CommonName, common);
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        self.sign(params, Validity::Now)
    }

    /// Issues a certificate for `localhost` whose policies are critical, as companies do.
    pub fn issue_with_policies(&self, common: &str) -> Identity {
        let mut params = CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, common);
        // The extension `certificatePolicies` with `anyPolicy`.
        let any_policy = vec![0x30, 8, 0x30, 6, 6, 4, 0x55, 0x1d, 0x20, 0];
        let mut policies = CustomExtension::from_oid_content(&[2, 5, 29, 32], any_policy);
        policies.set_criticality(true);
        params.custom_extensions.push(policies);
        self.sign(params, Validity::Now)
    }

    fn sign(&self, mut params: CertificateParams, validity: Validity) -> Identity {
        validity.set(&mut params);
        let key = new_key();
        let pem = params.signed_by(&key, &self.issuer).unwrap().pem();
        Identity { pem, key: key.serialize_pem() }
    }
}

impl Identity {
    /// Creates a self-signed certificate that is also marked as a certificate authority, as
    /// `openssl req -x509` does.
    pub fn self_signed(common: &str, names: &[&str], validity: Validity) -> Self {
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let mut params = CertificateParams::new(names).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, common);
        validity.set(&mut params);
        let key = new_key();
        Self { pem: params.self_signed(&key).unwrap().pem(), key: key.serialize_pem() }
    }
}

impl Validity {
    fn set(self, params: &mut CertificateParams) {
        (params.not_before, params.not_after) = match self {
            Self::Now => (date_time_ymd(2020, 1, 1), date_time_ymd(2120, 1, 1)),
            Self::Past => (date_time_ymd(2020, 1, 1), date_time_ymd(2021, 1, 1)),
            Self::Future => (date_time_ymd(2119, 1, 1), date_time_ymd(2120, 1, 1)),
            Self::For(lifetime) => {
                let now = date_time_ymd(1970, 1, 1) + SystemTime::UNIX_EPOCH.elapsed().unwrap();
                (now, now + lifetime)
            }
        };
    }
}

/// Generates a key on the curve P-256. With rcgen's default, P-384, each handshake is much slower.
fn new_key() -> KeyPair {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap()
}
