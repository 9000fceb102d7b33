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
    let mut certificates = Vec::new();
    for section in sections(&decode_text(bytes))? {
        if matches!(&*section.label, "CERTIFICATE" | "X509 CERTIFICATE") {
            certificates.push(section.der()?.into());
        }
    }
    Ok(certificates)
}

/// Returns the first private key of a PEM text, after decrypting it if needed.
#[cfg_attr(not(feature = "tls-key-stores"), expect(unused_variables, reason = "not decrypted"))]
pub(super) fn read_key(bytes: &[u8], password: &str) -> Result<PrivateKeyDer<'static>, StoreError> {
    for section in sections(&decode_text(bytes))? {
        if !section.label.ends_with("PRIVATE KEY") {
            continue;
        }
        if let Some(cipher) = section.legacy_openssl_cipher() {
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
                let message = format!("a private key of the kind {label:?} is not supported");
                Err(StoreError::Damaged(message))
            }
        };
    }
    Err(StoreError::NoKey)
}

/// Decodes a text in the encodings that editors and shells write. PowerShell, for example, writes
/// UTF-16.
fn decode_text(bytes: &[u8]) -> String {
    match bytes {
        [0xff, 0xfe, rest @ ..] => decode_utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => decode_utf16(rest, u16::from_be_bytes),
        _ => String::from_utf8_lossy(bytes).into_owned(),
    }
}

fn decode_utf16(bytes: &[u8], to_unit: fn([u8; 2]) -> u16) -> String {
    let units: Vec<u16> = bytes.chunks_exact(2).map(|pair| to_unit([pair[0], pair[1]])).collect();
    String::from_utf16_lossy(&units)
}

/// Splits a PEM text into its items. Text between them is ignored.
fn sections(text: &str) -> Result<Vec<Section>, StoreError> {
    // Environment variables often contain `\n` in place of the end of a line.
    let text = text.replace("\\n", "\n");

    let mut sections = Vec::new();
    let mut rest = &*text;
    while let Some(start) = rest.find(BEGIN) {
        let section = &rest[start + BEGIN.len()..];
        let (label, section) = section.split_once(DASHES).ok_or_else(missing_end)?;
        let end = format!("-----END {label}-----");
        let (body, after) = section.split_once(&end).ok_or_else(missing_end)?;
        sections.push(Section { label: label.to_owned(), body: body.to_owned() });
        rest = after;
    }
    Ok(sections)
}

fn missing_end() -> StoreError {
    StoreError::Damaged("the last line, -----END …, is missing".to_owned())
}

impl Section {
    /// Decodes the Base64 body, whatever the label is.
    fn der(&self) -> Result<Vec<u8>, StoreError> {
        let base64: String = self.body.split_whitespace().collect();
        // rustls exposes its Base64 decoder only through PEM items with a label that it knows.
        let pem = format!("-----BEGIN CERTIFICATE-----\n{base64}\n-----END CERTIFICATE-----\n");
        let der = CertificateDer::from_pem_slice(pem.as_bytes()).map_err(StoreError::damaged)?;
        Ok(der.to_vec())
    }

    /// Returns the name of the cipher, if this is a private key that OpenSSL has encrypted in its
    /// format from before version 1.0.
    fn legacy_openssl_cipher(&self) -> Option<&str> {
        let (_, headers) = self.body.split_once("Proc-Type: 4,ENCRYPTED")?;
        let info = headers.lines().find_map(|line| line.trim().strip_prefix("DEK-Info:"));
        match info {
            // The header has the form `cipher,salt`.
            Some(info) => info.split(',').next().map(str::trim),
            None => Some("a cipher"),
        }
    }
}
