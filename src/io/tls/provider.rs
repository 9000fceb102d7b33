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
    return Ok(Arc::new(ring()));
    #[cfg(not(feature = "tls"))]
    return Err(NoProvider);
}

/// Returns ring's provider, with P-384 as the last choice for the key exchange.
///
/// rustls 0.23.49 prefers P-384 to X25519. Apache's server follows the client's preference, and
/// then needs about twice the processor time for a connection. That time limits how many clients
/// can reconnect after a fault.
#[cfg(feature = "tls")]
fn ring() -> CryptoProvider {
    #[allow(deprecated, reason = "since 0.23.48, because ring has no post-quantum key exchange")]
    let mut provider = rustls::crypto::ring::default_provider();
    provider.kx_groups.sort_by_key(|group| group.name() == rustls::NamedGroup::secp384r1);
    provider
}

#[cfg(all(test, feature = "tls"))]
mod tests {
    use rustls::NamedGroup;

    use super::*;

    #[test]
    fn ring_prefers_x25519_and_still_offers_p384() {
        let provider = choose().unwrap();
        let groups: Vec<_> = provider.kx_groups.iter().map(|group| group.name()).collect();
        assert_eq!(groups.first(), Some(&NamedGroup::X25519), "{groups:?}");
        assert_eq!(groups.last(), Some(&NamedGroup::secp384r1), "{groups:?}");
    }
}
