//! The choice of the crypto provider.

use std::io;
use std::sync::Arc;

use rustls::crypto::CryptoProvider;

const NO_PROVIDER: &str = "no rustls crypto provider is installed; enable the `tls-ring` feature \
    of littleraft, or call `CryptoProvider::install_default` first";

pub(super) fn provider() -> io::Result<Arc<CryptoProvider>> {
    let provider = CryptoProvider::get_default().cloned();
    #[cfg(feature = "tls-ring")]
    #[allow(deprecated, reason = "the application has selected `ring`")]
    let provider = provider.or_else(|| Some(rustls::crypto::ring::default_provider().into()));
    provider.ok_or_else(|| io::Error::other(NO_PROVIDER))
}
