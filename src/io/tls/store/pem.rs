//! Reads PEM: certificates and private keys as text.

use encoding_rs::UTF_8;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::{Identity, StoreError};

const BEGIN: &str = "-----BEGIN ";
const DASHES: &str = "-----";
const NOT_TEXT: &str = "expected PEM in UTF-8, or in UTF-16 with a byte order mark";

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
    for section in sections(bytes)? {
        if matches!(&*section.label, "CERTIFICATE" | "X509 CERTIFICATE") {
            certificates.push(section.der()?.into());
        }
    }
    Ok(certificates)
}

/// Returns the first private key of a PEM text, after decrypting it if needed.
#[cfg_attr(not(feature = "tls-key-stores"), expect(unused_variables, reason = "not decrypted"))]
pub(super) fn read_key(bytes: &[u8], password: &str) -> Result<PrivateKeyDer<'static>, StoreError> {
    for section in sections(bytes)? {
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

/// Splits a PEM text into its items. Text between them is ignored, whatever its encoding is.
fn sections(bytes: &[u8]) -> Result<Vec<Section>, StoreError> {
    // A byte order mark overrides the encoding: PowerShell, for example, writes UTF-16.
    let (text, ..) = UTF_8.decode(bytes);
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

    if sections.is_empty() && text.contains('\0') {
        return Err(StoreError::damaged(NOT_TEXT));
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
        if base64.contains(char::REPLACEMENT_CHARACTER) {
            return Err(StoreError::damaged(NOT_TEXT));
        }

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
