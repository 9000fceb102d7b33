//! Reads PEM: certificates and private keys as text.

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::{Identity, StoreError};

const BEGIN: &str = "-----BEGIN ";
const DASHES: &str = "-----";

/// One item of a PEM text, such as a certificate.
struct Section {
    /// The kind of the item, such as `CERTIFICATE`.
    label: String,
    /// The text between its first and its last line.
    body: String,
}

/// Returns all certificates of a PEM text, and its first private key.
pub(super) fn read_identity(bytes: &[u8], password: &str) -> Result<Identity, StoreError> {
    let chain = read_certificates(bytes)?;
    if chain.is_empty() {
        return Err(StoreError::NoCertificate);
    }
    Ok((chain, read_key(bytes, password)?))
}

/// Returns all certificates of a PEM text. There may be none.
pub(super) fn read_certificates(bytes: &[u8]) -> Result<Vec<CertificateDer<'static>>, StoreError> {
    let sections = sections(&text(bytes))?;
    let certificates =
        sections.iter().filter(|one| matches!(&*one.label, "CERTIFICATE" | "X509 CERTIFICATE"));
    certificates.map(|one| Ok(one.der()?.into())).collect()
}

/// Returns the first private key of a PEM text, after decrypting it if needed.
#[cfg_attr(not(feature = "tls-key-stores"), expect(unused_variables, reason = "not decrypted"))]
pub(super) fn read_key(bytes: &[u8], password: &str) -> Result<PrivateKeyDer<'static>, StoreError> {
    for section in sections(&text(bytes))? {
        if !section.label.ends_with("PRIVATE KEY") {
            continue;
        }
        if let Some(cipher) = section.cipher_of_openssl() {
            let cipher = format!("{cipher} in OpenSSL's old format");
            return Err(StoreError::UnsupportedCipher(cipher));
        }
        let der = section.der()?;
        return match &*section.label {
            "PRIVATE KEY" => Ok(PrivateKeyDer::Pkcs8(der.into())),
            "RSA PRIVATE KEY" => Ok(PrivateKeyDer::Pkcs1(der.into())),
            "EC PRIVATE KEY" => Ok(PrivateKeyDer::Sec1(der.into())),
            #[cfg(feature = "tls-key-stores")]
            "ENCRYPTED PRIVATE KEY" => super::encrypted_key::decrypt(&der, password),
            #[cfg(not(feature = "tls-key-stores"))]
            "ENCRYPTED PRIVATE KEY" => Err(StoreError::FeatureNeeded),
            label => {
                let what = format!("a private key of the kind {label:?} is not supported");
                Err(StoreError::Damaged(what))
            }
        };
    }
    Err(StoreError::NoKey)
}

/// Decodes a text in the encodings that editors and shells write. PowerShell, for example, writes
/// UTF-16.
fn text(bytes: &[u8]) -> String {
    let utf16 = |to_unit: fn([u8; 2]) -> u16| {
        let units = bytes[2..].chunks_exact(2).map(|pair| to_unit([pair[0], pair[1]]));
        String::from_utf16_lossy(&units.collect::<Vec<_>>())
    };
    match bytes {
        [0xff, 0xfe, ..] => utf16(u16::from_le_bytes),
        [0xfe, 0xff, ..] => utf16(u16::from_be_bytes),
        _ => String::from_utf8_lossy(bytes).into_owned(),
    }
}

fn sections(text: &str) -> Result<Vec<Section>, StoreError> {
    // Environment variables often contain `\n` in place of the end of a line.
    let text = text.replace("\\n", "\n");
    let mut sections = Vec::new();
    let mut rest = &*text;
    while let Some(start) = rest.find(BEGIN) {
        let section = &rest[start + BEGIN.len()..];
        let incomplete = || StoreError::Damaged("the last line, -----END …, is missing".to_owned());
        let (label, section) = section.split_once(DASHES).ok_or_else(incomplete)?;
        let end = format!("-----END {label}-----");
        let (body, behind) = section.split_once(&end).ok_or_else(incomplete)?;
        sections.push(Section { label: label.to_owned(), body: body.to_owned() });
        rest = behind;
    }
    Ok(sections)
}

impl Section {
    fn der(&self) -> Result<Vec<u8>, StoreError> {
        let base64: String = self.body.split_whitespace().collect();
        let pem = format!("-----BEGIN CERTIFICATE-----\n{base64}\n-----END CERTIFICATE-----\n");
        let der = CertificateDer::from_pem_slice(pem.as_bytes()).map_err(StoreError::damaged)?;
        Ok(der.to_vec())
    }

    /// Returns the name of the cipher, if this is a private key that OpenSSL has encrypted in its
    /// format from before version 1.0.
    fn cipher_of_openssl(&self) -> Option<&str> {
        let (_, headers) = self.body.split_once("Proc-Type: 4,ENCRYPTED")?;
        let info = headers.lines().find_map(|line| line.trim().strip_prefix("DEK-Info:"));
        info.map_or(Some("a cipher"), |info| info.split(',').next().map(str::trim))
    }
}
