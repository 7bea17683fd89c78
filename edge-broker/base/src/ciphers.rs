//! The order of the cipher suites of TLS, which depends on the processor.
//!
//! Without instructions for AES, ChaCha20 is several times as fast.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::crypto::ring::cipher_suite;

/// Whether the processor has instructions for AES. Raspberry Pi 1 to 4 have none.
pub fn has_aes() -> bool {
    #[cfg(target_arch = "aarch64")]
    return std::arch::is_aarch64_feature_detected!("aes");
    #[cfg(target_arch = "x86_64")]
    return std::arch::is_x86_feature_detected!("aes");
    #[cfg(not(any(target_arch = "aarch64", target_arch = "x86_64")))]
    false
}

/// The algorithms of ring, in the order of rustls.
#[expect(
    deprecated,
    reason = "ring has no post-quantum key exchange; see docs/architecture.md"
)]
pub fn default_provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

/// All suites of rustls. On a processor without AES, the fastest one comes first.
pub fn provider() -> Arc<CryptoProvider> {
    let mut provider = default_provider();
    if !has_aes() {
        provider.cipher_suites = vec![
            cipher_suite::TLS13_CHACHA20_POLY1305_SHA256,
            cipher_suite::TLS13_AES_128_GCM_SHA256,
            cipher_suite::TLS13_AES_256_GCM_SHA384,
            cipher_suite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,
            cipher_suite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
            cipher_suite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
            cipher_suite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
            cipher_suite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,
            cipher_suite::TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,
        ];
    }
    Arc::new(provider)
}
