//! The reasons why certificates or keys cannot be read.

use std::fmt;

/// The reason why certificates or a private key cannot be read. The message also says what to do.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StoreError {
    /// There is no certificate.
    #[error("it contains no certificate")]
    NoCertificate,
    /// There is no private key.
    #[error("it contains no private key")]
    NoKey,
    /// The password is wrong. Or the store is damaged, and has no checksum that would distinguish
    /// the two cases.
    #[error("the password is wrong")]
    WrongPassword,
    /// The private key of a JKS store has another password than the store.
    #[error(
        "the private key has another password than the store; set the same password for both with \
         `keytool -keypasswd`"
    )]
    OtherKeyPassword,
    /// The store or the private key is encrypted, and no password was given.
    #[error("it is encrypted; a password is needed")]
    PasswordNeeded,
    /// The password is not valid UTF-8.
    #[error("the password is not UTF-8")]
    PasswordNotText,
    /// The private key does not belong to any of the certificates.
    #[error("the private key does not belong to the certificate")]
    KeyMismatch,
    /// The type or the length of the private key is not supported. Or the key lacks its public
    /// part, and does not belong to any of the certificates.
    #[error(
        "the private key does not belong to the certificate, or is not supported; use RSA with \
         2048 to 4096 bits, the curve P-256 or P-384, or Ed25519"
    )]
    UnsupportedKey,
    /// The cipher or hash with this name or object identifier is not supported.
    #[error(
        "it is encrypted by {0}, which is not supported; encrypt it by AES-256, the default of \
         `openssl pkcs8 -topk8` and of `keytool -importkeystore`"
    )]
    UnsupportedCipher(String),
    /// This format of key store is not supported.
    #[error(
        "{0} stores are not supported; convert the store with `keytool -importkeystore \
         -deststoretype PKCS12`"
    )]
    UnsupportedKind(&'static str),
    /// The format can only be read with the `tls-key-stores` feature.
    #[error(
        "PKCS #12, JKS and encrypted keys need znode's `tls-key-stores` feature; enable it, or use \
         PEM without encryption"
    )]
    FeatureNeeded,
    /// The bytes are damaged, or incomplete.
    #[error("it cannot be parsed: {0}")]
    Damaged(String),
}

impl StoreError {
    pub(super) fn damaged(reason: impl fmt::Display) -> Self {
        Self::Damaged(reason.to_string())
    }
}
