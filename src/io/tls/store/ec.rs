//! Completes elliptic-curve private keys that Java has written: they lack their public part,
//! which the ring library requires.

use pkcs8::der::Encode;
use pkcs8::der::asn1::OctetStringRef;
use pkcs8::{ObjectIdentifier, PrivateKeyInfoRef};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use sec1::EcPrivateKey;

use crate::io::tls::certificate::Certificate;

const EC_PUBLIC_KEY: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.10045.2.1");

/// Returns a private key that has its public part. If the part is missing, it is taken from
/// `certificate`. If this certificate belongs to another key, the result cannot be loaded.
pub(super) fn with_public_key(
    key: PrivateKeyDer<'static>,
    certificate: &CertificateDer<'_>,
) -> PrivateKeyDer<'static> {
    let PrivateKeyDer::Pkcs8(pkcs8) = &key else { return key };
    match add_public_key(pkcs8.secret_pkcs8_der(), certificate) {
        Some(completed) => PrivateKeyDer::Pkcs8(completed.into()),
        None => key,
    }
}

/// Returns the completed key, or `None` if the key needs no completion or cannot be parsed.
fn add_public_key(pkcs8: &[u8], certificate: &[u8]) -> Option<Vec<u8>> {
    let info = PrivateKeyInfoRef::try_from(pkcs8).ok()?;
    if info.algorithm.oid != EC_PUBLIC_KEY {
        return None;
    }
    let mut key = EcPrivateKey::try_from(info.private_key.as_bytes()).ok()?;
    if key.public_key.is_some() {
        return None;
    }

    let certificate = Certificate::parse(certificate)?;
    key.public_key = Some(certificate.public_key_bits());

    let key_der = key.to_der().ok()?;
    let octets = OctetStringRef::new(&key_der).ok()?;
    PrivateKeyInfoRef::new(info.algorithm, octets).to_der().ok()
}
