//! The reasons why certificates or keys cannot be read.

use std::fmt;

/// The reason why certificates or a private key cannot be read. The message also says what to do.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum StoreError {
    /// There is no certificate.
    NoCertificate,
    /// There is no private key.
    NoKey,
    /// The password is wrong. Or the store is damaged, and has no checksum that would distinguish
    /// the two cases.
    WrongPassword,
    /// The private key of a JKS store has another password than the store.
    OtherKeyPassword,
    /// The store or the private key is encrypted, and no password was given.
    PasswordNeeded,
    /// The password is not valid UTF-8.
    PasswordNotText,
    /// The private key does not belong to any of the certificates.
    KeyMismatch,
    /// The type or the length of the private key is not supported. Or the key lacks its public
    /// part, and does not belong to any of the certificates.
    UnsupportedKey,
    /// The cipher or hash with this name or object identifier is not supported.
    UnsupportedCipher(String),
    /// This format of key store is not supported.
    UnsupportedKind(&'static str),
    /// The format can only be read with the `tls-key-stores` feature.
    FeatureNeeded,
    /// The bytes are damaged, or incomplete.
    Damaged(String),
}

impl StoreError {
    pub(super) fn damaged(reason: impl fmt::Display) -> Self {
        Self::Damaged(reason.to_string())
    }
}

impl fmt::Display for StoreError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoCertificate => f.write_str("it contains no certificate"),
            Self::NoKey => f.write_str("it contains no private key"),
            Self::WrongPassword => f.write_str("the password is wrong"),
            Self::OtherKeyPassword => f.write_str(
                "the private key has another password than the store; set the same password for \
                 both with `keytool -keypasswd`",
            ),
            Self::PasswordNeeded => f.write_str("it is encrypted; a password is needed"),
            Self::PasswordNotText => f.write_str("the password is not UTF-8"),
            Self::KeyMismatch => f.write_str("the private key does not belong to the certificate"),
            Self::UnsupportedKey => f.write_str(
                "the private key does not belong to the certificate, or is not supported; use RSA \
                 with 2048 to 4096 bits, the curve P-256 or P-384, or Ed25519",
            ),
            Self::UnsupportedCipher(cipher) => write!(
                f,
                "it is encrypted by {cipher}, which is not supported; encrypt it by AES-256, the \
                 default of `openssl pkcs8 -topk8` and of `keytool -importkeystore`"
            ),
            Self::UnsupportedKind(kind) => write!(
                f,
                "{kind} stores are not supported; convert the store with `keytool -importkeystore \
                 -deststoretype PKCS12`"
            ),
            Self::FeatureNeeded => f.write_str(
                "PKCS #12, JKS and encrypted keys need znode's `tls-key-stores` feature; \
                 enable it, or use PEM without encryption",
            ),
            Self::Damaged(reason) => write!(f, "it cannot be parsed: {reason}"),
        }
    }
}

impl std::error::Error for StoreError {}
