//! The limits of trust: unusual certificates, and issuers that a store contains for other reasons.

use std::fs;
use std::sync::Arc;

use rcgen::{
    BasicConstraints, CertificateParams, CustomExtension, DnType, ExtendedKeyUsagePurpose,
    GeneralSubtree, IsCa, Issuer, KeyPair, NameConstraints,
};
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{CertificateError, Error, RootCertStore};
use znode::__private::tls_provider;
use znode::__private::tls_store::{read_identity, read_trusted};
use znode::__private::tls_trust::Trust;
use znode::__private::tls_verifier::Verifier;

use crate::key_stores::{PASSWORD, file};

const SUBJECT_ALT_NAME: &[u64] = &[2, 5, 29, 17];
const EXTENDED_KEY_USAGE: &[u64] = &[2, 5, 29, 37];
const COMMON_NAME: &[u64] = &[2, 5, 4, 3];

type Certificate = CertificateDer<'static>;
type Signer = Issuer<'static, KeyPair>;

fn named(common_name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, common_name);
    params
}

fn authority(common_name: &str) -> CertificateParams {
    let mut params = named(common_name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params
}

/// Creates a certificate with a new key. Without an issuer, it is self-signed.
fn sign(params: CertificateParams, issuer: Option<&Signer>) -> (Certificate, Signer) {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let signed = match issuer {
        Some(issuer) => params.signed_by(&key, issuer),
        None => params.self_signed(&key),
    };
    (signed.unwrap().into(), Issuer::new(params, key))
}

/// Returns a verifier that trusts one certificate, and accepts a common name as the host name.
fn trusting(certificate: &Certificate, checks_name: bool) -> Verifier {
    let algorithms = tls_provider::choose().unwrap().signature_verification_algorithms;
    let trust = Trust::new(RootCertStore::empty(), vec![certificate.clone()], true, algorithms);
    Verifier::new(Arc::new(trust.unwrap()), checks_name)
}

/// Verifies the chain of a server with the host name `zk`.
fn verify(verifier: &Verifier, chain: &[Certificate]) -> Result<(), Error> {
    let name = "zk".try_into().unwrap();
    verifier.verify_server_cert(&chain[0], &chain[1..], &name, &[], UnixTime::now()).map(drop)
}

/// Verifies a server whose own certificate is trusted.
fn verify_trusted(params: CertificateParams) -> Result<(), Error> {
    let (certificate, _) = sign(params, None);
    verify(&trusting(&certificate, true), &[certificate])
}

/// What cannot be read may be the name of another host.
#[test]
fn common_name_is_refused_beside_unreadable_alternative_names() {
    let address = vec![0x30, 6, 0x87, 4, 127, 0, 0, 1];
    let invalid_host_name = vec![0x30, 3, 0x82, 1, 0xff];
    let truncated = vec![0x30, 3, 0x82, 5, b'a'];
    for (names, is_accepted) in [(address, true), (invalid_host_name, false), (truncated, false)] {
        let mut params = named("zk");
        let extension = CustomExtension::from_oid_content(SUBJECT_ALT_NAME, names.clone());
        params.custom_extensions.push(extension);
        assert_eq!(verify_trusted(params).is_ok(), is_accepted, "{names:x?}");
    }
}

#[test]
fn only_the_last_common_name_is_a_host_name() {
    for (first, last) in [("zk", "other"), ("other", "zk")] {
        let mut params = named(first);
        // A second `DnType::CommonName` would replace the first one.
        params.distinguished_name.push(DnType::CustomDnType(COMMON_NAME.to_vec()), last);
        assert_eq!(verify_trusted(params).is_ok(), last == "zk", "{first}, {last}");
    }
}

#[test]
fn common_name_is_refused_if_an_intermediate_issuer_has_name_constraints() {
    let (root, root_signer) = sign(authority("root"), None);
    for is_limited in [false, true] {
        let mut params = authority("intermediate");
        params.name_constraints = is_limited.then(|| NameConstraints {
            permitted_subtrees: vec![GeneralSubtree::DnsName("example.org".to_owned())],
            excluded_subtrees: Vec::new(),
        });
        let (intermediate, signer) = sign(params, Some(&root_signer));
        let (own, _) = sign(named("zk"), Some(&signer));
        assert_eq!(verify(&trusting(&root, true), &[own, intermediate]).is_err(), is_limited);
    }
}

#[test]
fn trusted_certificate_is_refused_unless_it_is_for_servers() {
    let refused = Err(CertificateError::InvalidPurpose.into());
    let mut params = authority("zk");
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    assert_eq!(verify_trusted(params.clone()), Ok(()));
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    assert_eq!(verify_trusted(params), refused);

    let mut params = authority("zk");
    let truncated = vec![0x30, 3, 0x06, 5, 1];
    params.custom_extensions.push(CustomExtension::from_oid_content(EXTENDED_KEY_USAGE, truncated));
    assert_eq!(verify_trusted(params), refused, "its purposes cannot be read");
}

/// The servers of an ensemble can be configured to verify each other in this way.
#[test]
fn issuer_is_verified_even_if_the_host_name_is_not() {
    let (root, signer) = sign(authority("root"), None);
    let verifier = trusting(&root, false);
    let (issued, _) = sign(named("other"), Some(&signer));
    assert_eq!(verify(&verifier, &[issued]), Ok(()));
    let (stranger, _) = sign(named("zk"), None);
    assert_eq!(verify(&verifier, &[stranger]), Err(CertificateError::UnknownIssuer.into()));
}

/// `openssl pkcs12 -export -certfile ca.pem` has written the first store, and
/// `keytool -importkeystore` has converted it.
#[test]
fn issuer_of_a_key_in_a_trust_store_is_not_trusted() {
    for name in ["chain.p12", "chain.jks"] {
        let store = fs::read(file(name)).unwrap();
        let (chain, _) = read_identity(&store, PASSWORD).unwrap();
        assert_eq!(chain.len(), 2, "{name}");
        assert_eq!(read_trusted(&store, PASSWORD).unwrap(), chain[..1], "{name}");
    }
}

#[test]
fn certificate_with_trailing_bytes_is_no_trust_store() {
    let mut store = fs::read(file("billing.cer")).unwrap();
    assert!(read_trusted(&store, "").is_ok());
    store.push(0);
    assert!(read_trusted(&store, "").is_err());
}
