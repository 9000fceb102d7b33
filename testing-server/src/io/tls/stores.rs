//! Finds a server's certificates and private keys, and reads them with
//! `znode::__private::tls_store`, which supports all formats of Java's key stores.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::RootCertStore;
use rustls::sign::SingleCertAndKey;
use znode::__private::limited_file::read_keys;
use znode::__private::tls_store;
use znode::__private::tls_trust::Trust;
use znode::Secret;

use super::options::{ServerTlsError, crypto_provider};
use crate::io::text_files::decode_value;

/// The location of certificates, and optionally of a private key.
#[derive(Debug, Clone)]
pub(crate) struct Store {
    /// The name of the store for messages: the beginning of its keys in `zoo.cfg`, such as
    /// `ssl.keyStore`, or a description.
    name: &'static str,
    bytes: Source,
    password: Source,
}

/// Bytes in memory, or the file that contains them.
#[derive(Debug, Clone)]
pub(crate) enum Source {
    Memory(Secret),
    File(PathBuf),
}

/// The content of a store and its password, read at the same time.
#[derive(PartialEq, Eq)]
pub(super) struct Content {
    pub(super) bytes: Secret,
    pub(super) password: Secret,
}

/// The format of a store: `ssl.keyStore.type`. As in Apache's server, the format must be set or
/// follow from the file name. But the server detects the actual format from the content, since Java
/// also writes PKCS #12 into files named `.jks`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StoreKind {
    Pem,
    Pkcs12,
    Jks,
}

impl StoreKind {
    /// Parses Java's name of a format.
    pub(crate) fn parse(name: &str) -> Option<Self> {
        Some(match name.to_ascii_uppercase().as_str() {
            "PEM" => Self::Pem,
            "PKCS12" => Self::Pkcs12,
            "JKS" => Self::Jks,
            _ => return None,
        })
    }

    fn of_file(path: &Path) -> Option<Self> {
        let extension = path.extension()?.to_str()?;
        Some(match extension {
            "pem" => Self::Pem,
            "p12" => Self::Pkcs12,
            "jks" => Self::Jks,
            _ => return None,
        })
    }
}

impl Store {
    /// Creates a store in memory from certificates in PEM. `key` can be empty.
    pub(super) fn pem(name: &'static str, mut certificates: Vec<u8>, key: &Secret) -> Self {
        certificates.push(b'\n');
        certificates.extend_from_slice(key.expose());
        let bytes = Source::Memory(Secret::new(certificates));
        Self { name, bytes, password: Source::Memory(Secret::default()) }
    }

    /// Creates a store in a file. If `kind` is `None`, the file name must show the format.
    ///
    /// # Errors
    /// The format is unknown. The message names the allowed values.
    pub(crate) fn file(
        name: &'static str,
        path: PathBuf,
        kind: Option<StoreKind>,
        password: Source,
    ) -> Result<Self, String> {
        kind.or_else(|| StoreKind::of_file(&path)).ok_or_else(|| {
            format!(
                "{name}.type: must be set to PEM, PKCS12 or JKS, unless the file name ends with \
                 .pem, .p12 or .jks"
            )
        })?;
        Ok(Self { name, bytes: Source::File(path), password })
    }

    /// Returns where the store was configured, for messages.
    pub(super) fn place(&self) -> String {
        match &self.bytes {
            Source::Memory(_) => self.name.to_owned(),
            Source::File(path) => format!("{}.location={}", self.name, path.display()),
        }
    }

    /// Reads the store and its password, without decoding the store. This blocks.
    ///
    /// # Errors
    /// A file cannot be read. The error names the file.
    pub(super) fn read(&self) -> Result<Content, ServerTlsError> {
        let bytes = match &self.bytes {
            Source::Memory(bytes) => bytes.clone(),
            Source::File(path) => {
                let bytes = read_keys(path).map(Secret::new);
                bytes.map_err(|error| ServerTlsError::new(&self.place(), error))?
            }
        };
        Ok(Content { bytes, password: self.read_password()? })
    }

    /// Reads the password. As in Apache's server, blanks at the end of the password are part of it.
    ///
    /// # Errors
    /// A file cannot be read. The error names the file.
    pub(crate) fn read_password(&self) -> Result<Secret, ServerTlsError> {
        let path = match &self.password {
            Source::Memory(password) => return Ok(password.clone()),
            Source::File(path) => path,
        };
        let place = format!("{}.passwordPath={}", self.name, path.display());
        let bytes = read_keys(path).map_err(|error| ServerTlsError::new(&place, error))?;
        let password = decode_value(&bytes).map(Secret::from);
        password.map_err(|error| ServerTlsError::new(&place, error))
    }

    /// Decodes the first private key and its certificates, which this server presents.
    ///
    /// # Errors
    /// The content cannot be decoded, or has no certificate or no key.
    pub(super) fn identity(
        &self,
        content: &Content,
    ) -> Result<Arc<SingleCertAndKey>, ServerTlsError> {
        let provider = crypto_provider()?;
        let identity = tls_store::read_identity(content.bytes.expose(), self.password(content)?);
        let identity = identity.map_err(|error| ServerTlsError::new(&self.place(), error))?;
        let key = tls_store::certified_key(identity, &provider);
        let key = key.map_err(|error| ServerTlsError::new(&self.place(), error))?;
        Ok(Arc::new(SingleCertAndKey::from(key)))
    }

    /// Decodes the certificates that are trusted.
    ///
    /// # Errors
    /// The content cannot be decoded, or has no certificate that can be trusted.
    pub(super) fn trust(&self, content: &Content) -> Result<Arc<Trust>, ServerTlsError> {
        let configured = tls_store::read_trusted(content.bytes.expose(), self.password(content)?);
        let configured = configured.map_err(|error| ServerTlsError::new(&self.place(), error))?;
        let algorithms = crypto_provider()?.signature_verification_algorithms;
        let trust = Trust::new(RootCertStore::empty(), configured, true, algorithms);
        trust.map(Arc::new).map_err(|error| ServerTlsError::new(&self.place(), error))
    }

    fn password<'a>(&self, content: &'a Content) -> Result<&'a str, ServerTlsError> {
        let password = str::from_utf8(content.password.expose());
        let why = tls_store::StoreError::PasswordNotText;
        password.map_err(|_| ServerTlsError::new(&self.place(), why))
    }
}
