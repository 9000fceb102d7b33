//! Reads PKCS #12, the format of Java's key stores since version 9, and of `openssl pkcs12`.

use p12_keystore::error::Error;
use p12_keystore::{KeyStore, Pkcs12Archive, Pkcs12ImportPolicy};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::{Identity, StoreError};

/// The ciphers that old tools use for PKCS #12: the object identifier of each in DER, and its
/// name in OpenSSL.
const CIPHERS: [(&[u8], &str); 12] = [
    (&[42, 134, 72, 134, 247, 13, 1, 12, 1, 1], "PBE-SHA1-RC4-128"),
    (&[42, 134, 72, 134, 247, 13, 1, 12, 1, 2], "PBE-SHA1-RC4-40"),
    (&[42, 134, 72, 134, 247, 13, 1, 12, 1, 3], "PBE-SHA1-3DES"),
    (&[42, 134, 72, 134, 247, 13, 1, 12, 1, 4], "PBE-SHA1-2DES"),
    (&[42, 134, 72, 134, 247, 13, 1, 12, 1, 5], "PBE-SHA1-RC2-128"),
    (&[42, 134, 72, 134, 247, 13, 1, 12, 1, 6], "PBE-SHA1-RC2-40"),
    (&[42, 134, 72, 134, 247, 13, 1, 5, 1], "PBE-MD2-DES"),
    (&[42, 134, 72, 134, 247, 13, 1, 5, 3], "PBE-MD5-DES"),
    (&[42, 134, 72, 134, 247, 13, 1, 5, 4], "PBE-MD2-RC2-64"),
    (&[42, 134, 72, 134, 247, 13, 1, 5, 6], "PBE-MD5-RC2-64"),
    (&[42, 134, 72, 134, 247, 13, 1, 5, 10], "PBE-SHA1-DES"),
    (&[42, 134, 72, 134, 247, 13, 1, 5, 11], "PBE-SHA1-RC2-64"),
];

/// The ciphers of [`CIPHERS`] that this client can decrypt.
const SUPPORTED: [&str; 2] = ["PBE-SHA1-3DES", "PBE-SHA1-RC2-40"];

/// Returns the first private key of a store, with its certificates.
pub(super) fn read_identity(bytes: &[u8], password: &str) -> Result<Identity, StoreError> {
    let store = KeyStore::from_pkcs12(bytes, password, Pkcs12ImportPolicy::Strict)
        .map_err(|error| explain_error(error, bytes, password))?;
    let (_, chain) = store.private_key_chain().ok_or(StoreError::NoKey)?;
    let key = PrivateKeyDer::Pkcs8(chain.key().as_der().to_vec().into());
    let certificates = chain.certs().iter().map(|cert| cert.as_der().to_vec().into()).collect();
    Ok((certificates, key))
}

/// Returns the certificates that Java has marked as trusted, and those of private keys. If the
/// store has no private key, returns all certificates, because OpenSSL marks none.
pub(super) fn read_trusted(
    bytes: &[u8],
    password: &str,
) -> Result<Vec<CertificateDer<'static>>, StoreError> {
    let archive = Pkcs12Archive::from_pkcs12(bytes, password)
        .map_err(|error| explain_error(error, bytes, password))?;

    let has_no_key = archive.keys.is_empty();
    let mut trusted = Vec::new();
    for entry in &archive.certs {
        if has_no_key || entry.trusted || entry.local_key_id.is_some() {
            trusted.push(entry.cert.as_der().to_vec().into());
        }
    }
    Ok(trusted)
}

/// Returns the name of a cipher that old tools use, by its object identifier.
pub(super) fn cipher_name(oid: &[u8]) -> Option<&'static str> {
    CIPHERS.iter().find(|(known, _)| *known == oid).map(|(_, name)| *name)
}

fn explain_error(error: Error, bytes: &[u8], password: &str) -> StoreError {
    match error {
        // Without a MAC, a wrong password is noticed when something is decrypted.
        Error::MacError(_) | Error::Pkcs5Error(_) | Error::UnpadError => match password {
            "" => StoreError::PasswordNeeded,
            _ => StoreError::WrongPassword,
        },
        Error::UnsupportedEncryptionScheme => {
            let cipher = find_unsupported_cipher(bytes).unwrap_or("an unknown cipher");
            StoreError::UnsupportedCipher(cipher.to_owned())
        }
        Error::UnsupportedMacAlgorithm => {
            StoreError::UnsupportedCipher("a cipher with an unknown hash".to_owned())
        }
        error => StoreError::damaged(error),
    }
}

/// Returns the name of an unsupported cipher whose object identifier occurs in a store. The
/// library's error does not name the cipher.
fn find_unsupported_cipher(bytes: &[u8]) -> Option<&'static str> {
    for (oid, name) in CIPHERS {
        if !SUPPORTED.contains(&name) && bytes.windows(oid.len()).any(|window| window == oid) {
            return Some(name);
        }
    }
    None
}
