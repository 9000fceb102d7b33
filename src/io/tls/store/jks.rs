//! Reads JKS, the format of Java's key stores before version 9.
//!
//! Certificates are stored as they are. A private key is encrypted: it is combined with a sequence
//! of SHA-1 hashes over the password and a salt. The store ends with an integrity digest, which is
//! a SHA-1 hash over the password and the content.

use pkcs8::ObjectIdentifier;
use pkcs8::der::asn1::OctetStringRef;
use pkcs8::der::{Decode, Reader as _, SliceReader};
use pkcs8::spki::AlgorithmIdentifierRef;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use sha1::{Digest as _, Sha1};

use super::{Identity, JKS_MAGIC, StoreError};

/// The text that is hashed between the password and the content, to compute the integrity digest of
/// a store.
const DIGEST_SALT: &[u8] = b"Mighty Aphrodite";
const SHA1_LEN: usize = 20;
/// The tags with which the two kinds of entries begin.
const PRIVATE_KEY_TAG: u32 = 1;
const TRUSTED_CERTIFICATE_TAG: u32 = 2;
/// The algorithm by which JKS encrypts private keys.
const KEY_PROTECTOR: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.4.1.42.2.17.1.1");

/// An entry of a key store: a private key with its certificates, or a trusted certificate.
enum Entry<'a> {
    Key { encrypted: &'a [u8], chain: Vec<CertificateDer<'static>> },
    Trusted(CertificateDer<'static>),
}

/// Reads the first private key of a store, and its certificates.
pub(super) fn read_identity(bytes: &[u8], password: &str) -> Result<Identity, StoreError> {
    let password = utf16(password);
    let first_key = entries(bytes, &password)?.into_iter().find_map(|entry| match entry {
        Entry::Key { encrypted, chain } => Some((encrypted, chain)),
        Entry::Trusted(_) => None,
    });
    let (encrypted, chain) = first_key.ok_or(StoreError::NoKey)?;
    if password.is_empty() {
        return Err(StoreError::PasswordNeeded);
    }
    Ok((chain, decrypt_key(encrypted, &password)?))
}

/// Reads all trusted certificates of a store, and the certificates of its private keys.
pub(super) fn read_trusted(
    bytes: &[u8],
    password: &str,
) -> Result<Vec<CertificateDer<'static>>, StoreError> {
    let mut trusted = Vec::new();
    for entry in entries(bytes, &utf16(password))? {
        match entry {
            // The first certificate of a chain is that of the key itself.
            Entry::Key { chain, .. } => trusted.extend(chain.into_iter().next()),
            Entry::Trusted(certificate) => trusted.push(certificate),
        }
    }
    Ok(trusted)
}

fn utf16(password: &str) -> Vec<u8> {
    password.encode_utf16().flat_map(u16::to_be_bytes).collect()
}

fn entries<'a>(bytes: &'a [u8], password: &[u8]) -> Result<Vec<Entry<'a>>, StoreError> {
    let content = content(bytes, password)?;
    let mut reader = Reader(&content[JKS_MAGIC.len()..]);
    let version = reader.read_u32()?;
    if version != 1 && version != 2 {
        return Err(StoreError::Damaged(format!("unknown JKS version {version}")));
    }

    let mut entries = Vec::new();
    for _ in 0..reader.read_u32()? {
        let tag = reader.read_u32()?;
        let _alias = reader.read_utf()?;
        let _created_at = reader.take(size_of::<u64>())?;
        entries.push(match tag {
            PRIVATE_KEY_TAG => {
                Entry::Key { encrypted: reader.read_bytes()?, chain: reader.read_chain(version)? }
            }
            TRUSTED_CERTIFICATE_TAG => Entry::Trusted(reader.read_certificate(version)?),
            _ => return Err(StoreError::Damaged(format!("an entry has the unknown type {tag}"))),
        });
    }
    Ok(entries)
}

/// Returns the content of a store without its integrity digest, after checking it. Without a
/// password the digest is not checked, as in Java.
fn content<'a>(bytes: &'a [u8], password: &[u8]) -> Result<&'a [u8], StoreError> {
    if bytes.len() < JKS_MAGIC.len() + SHA1_LEN {
        return Err(truncated());
    }
    let (content, stored_digest) = bytes.split_at(bytes.len() - SHA1_LEN);

    if !password.is_empty() {
        let digest =
            Sha1::new().chain_update(password).chain_update(DIGEST_SALT).chain_update(content);
        if digest.finalize()[..] != *stored_digest {
            return Err(StoreError::WrongPassword);
        }
    }
    Ok(content)
}

/// Decrypts a private key. `encrypted` contains a salt, the encrypted key, and a SHA-1 hash over
/// the password and the key.
fn decrypt_key(encrypted: &[u8], password: &[u8]) -> Result<PrivateKeyDer<'static>, StoreError> {
    let (algorithm, body) = parse_encrypted_key(encrypted).map_err(StoreError::damaged)?;
    if algorithm != KEY_PROTECTOR {
        return Err(StoreError::UnsupportedCipher(algorithm.to_string()));
    }
    if body.len() <= 2 * SHA1_LEN {
        return Err(truncated());
    }
    let (salt, rest) = body.split_at(SHA1_LEN);
    let (ciphertext, stored_digest) = rest.split_at(rest.len() - SHA1_LEN);

    // Each block of the key stream is the hash of the password and the previous block.
    let mut key = Vec::with_capacity(ciphertext.len());
    let mut mask = salt.to_vec();
    for chunk in ciphertext.chunks(SHA1_LEN) {
        mask = Sha1::new().chain_update(password).chain_update(&mask).finalize().to_vec();
        key.extend(chunk.iter().zip(&mask).map(|(byte, mask)| byte ^ mask));
    }

    // The store's digest has already confirmed the password, so the key must have another one.
    let digest = Sha1::new().chain_update(password).chain_update(&key).finalize();
    if digest[..] != *stored_digest {
        return Err(StoreError::OtherKeyPassword);
    }
    Ok(PrivateKeyDer::Pkcs8(key.into()))
}

/// Reads an `EncryptedPrivateKeyInfo`. Returns the algorithm and the encrypted bytes.
fn parse_encrypted_key(der: &[u8]) -> pkcs8::der::Result<(ObjectIdentifier, &[u8])> {
    SliceReader::new(der)?.sequence(|reader| {
        let algorithm = AlgorithmIdentifierRef::decode(reader)?;
        let body = <&OctetStringRef>::decode(reader)?;
        Ok((algorithm.oid, body.as_bytes()))
    })
}

fn truncated() -> StoreError {
    StoreError::Damaged("the data ends too early".to_owned())
}

/// Reads values in the format of Java's `DataOutput`.
struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn take(&mut self, len: usize) -> Result<&'a [u8], StoreError> {
        self.0.split_off(..len).ok_or_else(truncated)
    }

    fn read_u32(&mut self) -> Result<u32, StoreError> {
        let (bytes, rest) = self.0.split_first_chunk().ok_or_else(truncated)?;
        self.0 = rest;
        Ok(u32::from_be_bytes(*bytes))
    }

    fn read_bytes(&mut self) -> Result<&'a [u8], StoreError> {
        let len = self.read_u32()?;
        self.take(usize::try_from(len).map_err(|_| truncated())?)
    }

    fn read_utf(&mut self) -> Result<&'a [u8], StoreError> {
        let (bytes, rest) = self.0.split_first_chunk().ok_or_else(truncated)?;
        self.0 = rest;
        self.take(usize::from(u16::from_be_bytes(*bytes)))
    }

    fn read_certificate(&mut self, version: u32) -> Result<CertificateDer<'static>, StoreError> {
        if version == 2 && self.read_utf()? != b"X.509" {
            return Err(StoreError::Damaged("a certificate is not X.509".to_owned()));
        }
        Ok(self.read_bytes()?.to_vec().into())
    }

    fn read_chain(&mut self, version: u32) -> Result<Vec<CertificateDer<'static>>, StoreError> {
        (0..self.read_u32()?).map(|_| self.read_certificate(version)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a store that contains `certificate` as its only trusted certificate.
    fn store(certificate: &[u8], password: &str) -> Vec<u8> {
        let mut bytes = JKS_MAGIC.to_vec();
        for number in [2_u32, 1, 2] {
            bytes.extend_from_slice(&number.to_be_bytes());
        }
        bytes.extend_from_slice(b"\0\x02ca");
        bytes.extend_from_slice(&[0; 8]);
        bytes.extend_from_slice(b"\0\x05X.509");
        bytes.extend_from_slice(&u32::try_from(certificate.len()).unwrap().to_be_bytes());
        bytes.extend_from_slice(certificate);
        let password: Vec<u8> = password.encode_utf16().flat_map(u16::to_be_bytes).collect();
        let digest = Sha1::new().chain_update(password).chain_update(DIGEST_SALT);
        bytes.extend_from_slice(&digest.chain_update(&bytes).finalize());
        bytes
    }

    #[test]
    fn trusted_certificates_need_no_password() {
        let bytes = store(b"certificate", "secret");
        for password in ["secret", ""] {
            assert_eq!(read_trusted(&bytes, password).unwrap()[0][..], b"certificate"[..]);
        }
        assert_eq!(read_trusted(&bytes, "wrong").unwrap_err(), StoreError::WrongPassword);
        assert_eq!(read_identity(&bytes, "secret").unwrap_err(), StoreError::NoKey);
    }

    #[test]
    fn incomplete_store_is_refused() {
        let bytes = store(b"certificate", "secret");
        for len in 0..bytes.len() {
            assert!(read_trusted(&bytes[..len], "secret").is_err(), "{len}");
        }
    }

    proptest::proptest! {
        #[test]
        fn reading_arbitrary_bytes_does_not_panic(
            bytes in proptest::collection::vec(proptest::prelude::any::<u8>(), 0..200)
        ) {
            let _ = read_trusted(&[&JKS_MAGIC[..], &bytes].concat(), "");
        }
    }
}
