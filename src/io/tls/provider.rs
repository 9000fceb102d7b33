//! Chooses the crypto provider for rustls.
//!
//! The module does not appear in the documentation. The server in `testing-server` uses it, too,
//! and it may change in any version.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;

/// The error if the application has not installed a provider, and ring is not linked.
#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error(
    "no crypto provider is installed for rustls; when the application starts, call \
     install_default() on one, such as rustls::crypto::aws_lc_rs::default_provider()"
)]
pub struct NoProvider;

/// Returns the installed provider, if the `tls-installed-provider` feature asks for it. Otherwise
/// returns ring. Never installs a provider: that is the application's decision.
///
/// # Errors
/// Neither of them is available.
pub fn choose() -> Result<Arc<CryptoProvider>, NoProvider> {
    if cfg!(feature = "tls-installed-provider")
        && let Some(installed) = CryptoProvider::get_default()
    {
        return Ok(Arc::clone(installed));
    }

    #[cfg(feature = "tls")]
    #[allow(deprecated, reason = "since 0.23.48, because ring has no post-quantum key exchange")]
    return Ok(Arc::new(rustls::crypto::ring::default_provider()));
    #[cfg(not(feature = "tls"))]
    return Err(NoProvider);
}
