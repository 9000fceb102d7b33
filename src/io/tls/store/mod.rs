//! Reads certificates and private keys in the formats that Java's programs and OpenSSL write: PEM,
//! DER, PKCS #12 and JKS. The content decides which format it is, not the name of a file.
//!
//! The module does not appear in the documentation. The server in `testing-server` uses it, too,
//! and it may change in any version.

mod ec;
#[cfg(feature = "tls-key-stores")]
mod encrypted_key;
mod error;
#[cfg(feature = "tls-key-stores")]
mod jks;
mod pem;
#[cfg(feature = "tls-key-stores")]
mod pkcs12;

use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

pub use error::StoreError;

use super::certificate::Certificate;

/// A private key and its certificates: that of the key itself, and those of its issuers.
pub type Identity = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

/// The first bytes of a store in the format JKS.
const JKS_MAGIC: [u8; 4] = [0xfe, 0xed, 0xfe, 0xed];

/// The format of a key store.
enum Kind {
    Jks,
    Pkcs12,
    /// A single certificate in DER.
    Certificate,
    Pem,
}

/// Returns the first private key of a store, with its certificates. `bytes` is the content of the
/// store.
///
/// # Errors
/// The reason why there is no key, or why it cannot be read.
pub fn read_identity(bytes: &[u8], password: &str) -> Result<Identity, StoreError> {
    let (chain, key) = match kind(bytes)? {
        #[cfg(feature = "tls-key-stores")]
        Kind::Jks => jks::read_identity(bytes, password)?,
        #[cfg(feature = "tls-key-stores")]
        Kind::Pkcs12 => pkcs12::read_identity(bytes, password)?,
        #[cfg(not(feature = "tls-key-stores"))]
        Kind::Jks | Kind::Pkcs12 => return Err(StoreError::FeatureNeeded),
        Kind::Certificate => return Err(StoreError::NoKey),
        Kind::Pem => pem::read_identity(bytes, password)?,
    };
    if chain.is_empty() { Err(StoreError::NoCertificate) } else { Ok((chain, key)) }
}

/// Returns the trusted certificates of a store, whose content is `bytes`. The certificates of its
/// private keys count as trusted, as in Java.
///
/// # Errors
/// The reason why there is no certificate, or why it cannot be read.
#[cfg_attr(not(feature = "tls-key-stores"), expect(unused_variables, reason = "not encrypted"))]
pub fn read_trusted(
    bytes: &[u8],
    password: &str,
) -> Result<Vec<CertificateDer<'static>>, StoreError> {
    let trusted = match kind(bytes)? {
        #[cfg(feature = "tls-key-stores")]
        Kind::Jks => jks::read_trusted(bytes, password)?,
        #[cfg(feature = "tls-key-stores")]
        Kind::Pkcs12 => pkcs12::read_trusted(bytes, password)?,
        #[cfg(not(feature = "tls-key-stores"))]
        Kind::Jks | Kind::Pkcs12 => return Err(StoreError::FeatureNeeded),
        Kind::Certificate => vec![bytes.to_vec().into()],
        Kind::Pem => pem::read_certificates(bytes)?,
    };
    if trusted.is_empty() { Err(StoreError::NoCertificate) } else { Ok(trusted) }
}

/// Returns the private key in `bytes`, which is the content of a file without certificates.
///
/// # Errors
/// The reason why there is no key, or why it cannot be read.
pub fn read_key(bytes: &[u8], password: &str) -> Result<PrivateKeyDer<'static>, StoreError> {
    match PrivateKeyDer::try_from(bytes) {
        Ok(key) => Ok(key.clone_key()),
        Err(_) => pem::read_key(bytes, password),
    }
}

/// Combines a private key with its certificates, in the form in which rustls presents them to a
/// peer. Unlike rustls, this function accepts certificates of X.509 version 1, because some peers
/// accept them. It also accepts certificates of issuers before the one that belongs to the key.
///
/// # Errors
/// The key cannot be used, or does not belong to any of the certificates.
pub fn certified_key(
    (mut chain, key): Identity,
    provider: &CryptoProvider,
) -> Result<CertifiedKey, StoreError> {
    let first = chain.first().ok_or(StoreError::NoCertificate)?;
    Certificate::parse(first).ok_or_else(|| StoreError::damaged("a certificate is not X.509"))?;
    let load = |certificate: &CertificateDer<'_>| {
        let key = ec::with_public_key(key.clone_key(), certificate);
        provider.key_provider.load_private_key(key)
    };
    // A key without its public part can only be loaded with its own certificate.
    let key = chain.iter().find_map(|certificate| load(certificate).ok());
    let key = key.ok_or(StoreError::UnsupportedKey)?;
    if let Some(public) = key.public_key() {
        let is_own = |certificate: &CertificateDer<'_>| {
            Certificate::parse(certificate).is_some_and(|parsed| *public == *parsed.public_key())
        };
        let own = chain.iter().position(is_own).ok_or(StoreError::KeyMismatch)?;
        // A peer expects this certificate to be the first one. The order of the others is free.
        chain.swap(0, own);
    }
    Ok(CertifiedKey::new(chain, key))
}

fn kind(bytes: &[u8]) -> Result<Kind, StoreError> {
    /// The first bytes of JCEKS, a format of key stores that only Java reads.
    const JCEKS: [u8; 4] = [0xce; 4];
    /// The first byte of every format in DER. In a text, this byte is the character `0`.
    const SEQUENCE: u8 = 0x30;
    /// The bit of the second byte which says that the length needs more bytes. It is set for every
    /// certificate.
    const LONG: u8 = 0x80;

    if bytes.starts_with(&JKS_MAGIC) {
        return Ok(Kind::Jks);
    }
    if bytes.starts_with(&JCEKS) {
        return Err(StoreError::UnsupportedKind("JCEKS"));
    }
    if !matches!(bytes, [SEQUENCE, len, ..] if len & LONG != 0) {
        return Ok(Kind::Pem);
    }
    if Certificate::parse(bytes).is_some() {
        return Ok(Kind::Certificate);
    }
    Ok(Kind::Pkcs12)
}
