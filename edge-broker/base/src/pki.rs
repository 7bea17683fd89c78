//! Loads and verifies certificates and keys, for both listeners and uplinks.
//!
//! ```text
//!  PEM files ─┬─▶ Identity   our chain and key ──────────────────┐
//!             └─▶ Trust      authorities, for clients or servers ┴─▶ rustls ─ errors ─▶ words
//! ```
//! rustls and webpki check every signature, date and issuer. This module reads the files, adapts
//! X.509 version 1 certificates for those libraries, and explains their errors.

mod clients;
mod identity;
pub(crate) mod pem;
mod servers;
mod trust;
mod version_1;
pub mod words;

use rustls::SupportedProtocolVersion;
use rustls::version::TLS13;

pub use self::identity::{Identity, issuers_of};
pub use self::pem::stamps;
pub use self::servers::pinned;
pub use self::trust::Trust;
pub use crate::certificate::{is_issued_by, is_version_1};

/// The oldest TLS version that a setting allows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TlsVersion {
    /// TLS 1.2.
    #[default]
    Tls12,
    /// TLS 1.3.
    Tls13,
}

settings::names!(TlsVersion {
    Tls12 = "1.2",
    Tls13 = "1.3",
});

impl TlsVersion {
    /// This version and all later ones.
    pub fn and_later(self) -> &'static [&'static SupportedProtocolVersion] {
        static ONLY_13: [&SupportedProtocolVersion; 1] = [&TLS13];
        match self {
            TlsVersion::Tls12 => rustls::ALL_VERSIONS,
            TlsVersion::Tls13 => &ONLY_13,
        }
    }
}

#[cfg(test)]
mod tests;
