//! The certificates and keys that the user has configured, in a file or in memory.

use std::fmt;
use std::panic::RefUnwindSafe;
use std::path::PathBuf;
use std::sync::Arc;

use rustls::RootCertStore;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::CertificateDer;
use rustls::sign::CertifiedKey;

use super::store::{self, StoreError};
use crate::error::tls::{TlsError, TlsFault};
use crate::io::limited_file::{as_text, read_keys};
use crate::types::secret::Secret;

/// Certificates, and maybe a private key, in a file or in memory.
///
/// The content can be in PEM, DER, PKCS #12 or JKS format. The format is recognised automatically.
/// So Java's key stores and trust stores can be used as they are. Private keys can be in PKCS #8
/// (also encrypted), PKCS #1 or SEC1 format.
///
/// If a file has changed, it is read again before the next connection. If the new content cannot be
/// used, for example because the file is still being written, the client logs a warning and
/// continues with the previous content.
///
/// Requires the `tls` or `tls-installed-provider` feature. With the second one, PKCS #12, JKS and
/// encrypted keys also require `tls-key-stores`.
///
/// ```no_run
/// use znode::{ConnectOptions, KeyStore, TlsOptions};
///
/// let tls = TlsOptions::new()
///     .trust_store(KeyStore::file("/etc/zookeeper/truststore.jks").password("secret"))
///     .key_store(KeyStore::file("/etc/zookeeper/keystore.jks").password("secret"));
/// let options = ConnectOptions::new().tls(tls);
/// # let _ = options;
/// ```
#[derive(Clone)]
#[must_use = "a key store does nothing until it is given to `TlsOptions`"]
#[doc(alias = "keystore", alias = "truststore", alias = "jks", alias = "pkcs12")]
pub struct KeyStore {
    certificates: Source,
    /// Where the private key is, if it is not in the same place as the certificates.
    key: Option<Source>,
    password: Password,
}

#[derive(Clone)]
enum Password {
    Memory(Secret),
    File(PathBuf),
    /// Returns the current password from a file that has its own format.
    Reader(Arc<dyn Fn() -> Secret + Send + Sync + RefUnwindSafe>),
}

#[derive(Clone)]
enum Source {
    Memory(Secret),
    File(PathBuf),
}

/// The content of all files of a store, read at the same time.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Content {
    certificates: Secret,
    key: Option<Secret>,
    password: Secret,
}

impl KeyStore {
    /// Creates a store that reads its certificates, and a private key if there is one, from a file.
    pub fn file(path: impl Into<PathBuf>) -> Self {
        Self::new(Source::File(path.into()))
    }

    /// Creates a store from bytes in memory. They can have the same formats as the content of a
    /// file.
    ///
    /// ```no_run
    /// # fn example() -> Result<(), std::env::VarError> {
    /// let ca = znode::KeyStore::bytes(std::env::var("ZOOKEEPER_CA")?);
    /// let tls = znode::TlsOptions::new().trust_store(ca);
    /// # let _ = tls;
    /// # Ok(())
    /// # }
    /// ```
    pub fn bytes(bytes: impl Into<Secret>) -> Self {
        Self::new(Source::Memory(bytes.into()))
    }

    fn new(certificates: Source) -> Self {
        Self { certificates, key: None, password: Password::Memory(Secret::default()) }
    }

    /// Sets the password of the store and of its private key.
    pub fn password(mut self, password: impl Into<Secret>) -> Self {
        self.password = Password::Memory(password.into());
        self
    }

    /// Sets the file that contains the password of the store and of its private key, in UTF-8. A
    /// byte order mark at the beginning of this file and line breaks at its end do not belong to
    /// the password. Whenever the store is read again, this file is read again, too.
    ///
    /// ```no_run
    /// let us = znode::KeyStore::file("keystore.p12").password_file("/run/secrets/keystore");
    /// let tls = znode::TlsOptions::new().key_store(us);
    /// # let _ = tls;
    /// ```
    pub fn password_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.password = Password::File(path.into());
        self
    }

    /// Sets the file that contains the private key. This is only needed if the key is not in the
    /// same file as its certificate.
    ///
    /// ```no_run
    /// let us = znode::KeyStore::file("client.pem").key_file("client-key.pem");
    /// let tls = znode::TlsOptions::new().key_store(us);
    /// # let _ = tls;
    /// ```
    pub fn key_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.key = Some(Source::File(path.into()));
        self
    }

    /// Sets a function that returns the password whenever the store is read. It may block.
    pub(crate) fn password_reader(
        mut self,
        read: impl Fn() -> Secret + Send + Sync + RefUnwindSafe + 'static,
    ) -> Self {
        self.password = Password::Reader(Arc::new(read));
        self
    }

    pub(super) fn key_bytes(mut self, key: Secret) -> Self {
        self.key = Some(Source::Memory(key));
        self
    }

    /// Returns whether the content of the store can change, because a part of it is in a file.
    pub(super) fn has_files(&self) -> bool {
        self.certificates.is_file()
            || self.key.as_ref().is_some_and(Source::is_file)
            || !matches!(self.password, Password::Memory(_))
    }

    /// Returns where the content of the store comes from, for messages.
    pub(super) fn location(&self) -> String {
        match &self.key {
            None => self.certificates.to_string(),
            Some(key) if !self.has_files() => key.to_string(),
            Some(key) => format!("{} with {key}", self.certificates),
        }
    }

    /// Reads the files of the store. This blocks the thread.
    ///
    /// # Errors
    /// Names the file that cannot be read, and the reason.
    pub(super) fn read(&self) -> Result<Content, TlsError> {
        let certificates = self.certificates.read()?;
        let key = self.key.as_ref().map(Source::read).transpose()?;
        let password = self.password.read()?;
        Ok(Content { certificates, key, password })
    }

    /// Returns the certificate and the private key in `content` with which the client proves its
    /// identity.
    ///
    /// # Errors
    /// The reason why the content cannot be used.
    pub(super) fn identity(
        &self,
        content: &Content,
        provider: &CryptoProvider,
    ) -> Result<CertifiedKey, TlsError> {
        let password = self.password_as_str(content)?;
        let identity = match (&content.key, &self.key) {
            // With two sources, an error names only the one that is unusable.
            (Some(key), Some(key_source)) => {
                let chain = store::read_trusted(content.certificates.expose(), password)
                    .map_err(|error| unusable(&self.certificates, error))?;
                let key = store::read_key(key.expose(), password)
                    .map_err(|error| unusable(key_source, error))?;
                (chain, key)
            }
            _ => store::read_identity(content.certificates.expose(), password)
                .map_err(|error| self.unusable(error))?,
        };

        store::certified_key(identity, provider).map_err(|error| self.unusable(error))
    }

    /// Returns the certificates in `content` that are trusted.
    ///
    /// # Errors
    /// The reason why the content cannot be used.
    pub(super) fn trusted(
        &self,
        content: &Content,
    ) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        let password = self.password_as_str(content)?;
        let trusted = store::read_trusted(content.certificates.expose(), password)
            .map_err(|error| self.unusable(error))?;

        // rustls checks each certificate here, where the error can still name the store.
        for certificate in &trusted {
            let added = RootCertStore::empty().add(certificate.clone());
            added.map_err(|error| self.unusable(error))?;
        }
        Ok(trusted)
    }

    fn password_as_str<'a>(&self, content: &'a Content) -> Result<&'a str, TlsError> {
        let password = str::from_utf8(content.password.expose());
        password.map_err(|_| self.unusable(StoreError::PasswordNotText))
    }

    fn unusable(&self, error: impl std::error::Error + Send + Sync + 'static) -> TlsError {
        unusable(&self.location(), error)
    }
}

fn unusable(
    location: &impl fmt::Display,
    error: impl std::error::Error + Send + Sync + 'static,
) -> TlsError {
    let explanation = format!("{location}: {error}");
    TlsError::new(TlsFault::InvalidOptions).with_explanation(explanation).caused_by(error)
}

impl Password {
    fn read(&self) -> Result<Secret, TlsError> {
        match self {
            Self::Memory(password) => Ok(password.clone()),
            Self::Reader(read) => Ok(read()),
            Self::File(path) => {
                let file = Source::File(path.clone());
                let content = file.read()?;
                let text = as_text(content.expose())
                    .map_err(|why| unusable(&file, std::io::Error::other(why)))?;

                // Editors add line breaks, which are no part of the password.
                Ok(Secret::new(text.trim_end_matches(['\r', '\n'])))
            }
        }
    }
}

impl Source {
    fn is_file(&self) -> bool {
        matches!(self, Self::File(_))
    }

    fn read(&self) -> Result<Secret, TlsError> {
        match self {
            Self::Memory(bytes) => Ok(bytes.clone()),
            Self::File(path) => match read_keys(path) {
                Ok(bytes) => Ok(Secret::new(bytes)),
                Err(error) => Err(unusable(self, error)),
            },
        }
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Memory(_) => f.write_str("the data in memory"),
            Self::File(path) => write!(f, "{}", path.display()),
        }
    }
}

impl fmt::Debug for KeyStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("KeyStore").field(&format_args!("{}", self.location())).finish()
    }
}
