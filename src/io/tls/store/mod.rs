//! Reads certificates and private keys in the formats that Java and OpenSSL write: PEM,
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

/// The first bytes of a store in the JKS format.
const JKS_MAGIC: [u8; 4] = [0xfe, 0xed, 0xfe, 0xed];

/// The format of a key store.
enum Format {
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
    let (chain, key) = match detect_format(bytes)? {
        #[cfg(feature = "tls-key-stores")]
        Format::Jks => jks::read_identity(bytes, password)?,
        #[cfg(feature = "tls-key-stores")]
        Format::Pkcs12 => pkcs12::read_identity(bytes, password)?,
        #[cfg(not(feature = "tls-key-stores"))]
        Format::Jks | Format::Pkcs12 => return Err(StoreError::FeatureNeeded),
        Format::Certificate => return Err(StoreError::NoKey),
        Format::Pem => pem::read_identity(bytes, password)?,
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
    let trusted = match detect_format(bytes)? {
        #[cfg(feature = "tls-key-stores")]
        Format::Jks => jks::read_trusted(bytes, password)?,
        #[cfg(feature = "tls-key-stores")]
        Format::Pkcs12 => pkcs12::read_trusted(bytes, password)?,
        #[cfg(not(feature = "tls-key-stores"))]
        Format::Jks | Format::Pkcs12 => return Err(StoreError::FeatureNeeded),
        Format::Certificate => vec![bytes.to_vec().into()],
        Format::Pem => pem::read_certificates(bytes)?,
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
    if Certificate::parse(first).is_none() {
        return Err(StoreError::damaged("a certificate is not X.509"));
    }

    // A key without its public part can only be loaded with its own certificate.
    let loaded = chain.iter().find_map(|certificate| {
        let completed = ec::with_public_key(key.clone_key(), certificate);
        provider.key_provider.load_private_key(completed).ok()
    });
    let key = loaded.ok_or(StoreError::UnsupportedKey)?;

    if let Some(public) = key.public_key() {
        let position = chain.iter().position(|certificate| {
            Certificate::parse(certificate).is_some_and(|parsed| *public == *parsed.public_key())
        });
        let leaf = position.ok_or(StoreError::KeyMismatch)?;
        // A peer expects this certificate to be the first one. The order of the others is free.
        chain.swap(0, leaf);
    }
    Ok(CertifiedKey::new(chain, key))
}

fn detect_format(bytes: &[u8]) -> Result<Format, StoreError> {
    /// The first bytes of JCEKS, a format of key stores that only Java reads.
    const JCEKS: [u8; 4] = [0xce; 4];
    /// The first byte of every format in DER. In a text, this byte is the character `0`.
    const SEQUENCE: u8 = 0x30;
    /// The bit of the second byte which says that the length needs more bytes. It is set for every
    /// certificate.
    const LONG: u8 = 0x80;

    if bytes.starts_with(&JKS_MAGIC) {
        return Ok(Format::Jks);
    }
    if bytes.starts_with(&JCEKS) {
        return Err(StoreError::UnsupportedKind("JCEKS"));
    }

    if !matches!(bytes, [SEQUENCE, len, ..] if len & LONG != 0) {
        return Ok(Format::Pem);
    }
    if Certificate::parse(bytes).is_some() {
        return Ok(Format::Certificate);
    }
    Ok(Format::Pkcs12)
}
