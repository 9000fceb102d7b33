//! Decrypts private keys in the PKCS #8 format.

use pkcs8::der::{Decode, Reader, SliceReader, asn1::AnyRef};
use pkcs8::spki::AlgorithmIdentifierRef;
use pkcs8::{EncryptedPrivateKeyInfoRef, ObjectIdentifier, pkcs5};
use rustls::pki_types::PrivateKeyDer;

use super::{StoreError, pkcs12};

/// Decrypts a PKCS #8 key.
pub(super) fn decrypt(
    encrypted: &[u8],
    password: &str,
) -> Result<PrivateKeyDer<'static>, StoreError> {
    let algorithm = algorithm(encrypted).map_err(StoreError::damaged)?;
    let Ok(key) = EncryptedPrivateKeyInfoRef::try_from(encrypted) else {
        return Err(unsupported_cipher(&algorithm));
    };
    if password.is_empty() {
        return Err(StoreError::PasswordNeeded);
    }

    match key.decrypt(password) {
        Ok(key) => Ok(PrivateKeyDer::Pkcs8(key.as_bytes().to_vec().into())),
        Err(pkcs8::Error::EncryptedPrivateKey(error)) => Err(match error {
            pkcs5::Error::UnsupportedAlgorithm { oid } => unsupported_cipher(&oid),
            pkcs5::Error::NoPbes1CryptSupport => unsupported_cipher(&algorithm),
            _ => StoreError::WrongPassword,
        }),
        // By chance, a wrong password may give something that looks decrypted.
        Err(_) => Err(StoreError::WrongPassword),
    }
}

/// Returns the error for the cipher with this object identifier, with its name if that is known.
fn unsupported_cipher(oid: &ObjectIdentifier) -> StoreError {
    let name = match pkcs12::cipher_name(oid.as_bytes()) {
        Some(name) => name.to_owned(),
        None => oid.to_string(),
    };
    StoreError::UnsupportedCipher(name)
}

/// Returns the algorithm by which a PKCS #8 key is encrypted.
fn algorithm(encrypted: &[u8]) -> pkcs8::der::Result<ObjectIdentifier> {
    SliceReader::new(encrypted)?.sequence(|reader| {
        let algorithm = AlgorithmIdentifierRef::decode(reader)?;
        AnyRef::decode(reader)?;
        Ok(algorithm.oid)
    })
}
