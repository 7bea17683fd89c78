//! The authorities that a listener or an uplink trusts, and the rules that hold for both.

use std::sync::Arc;

use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::{Error, RootCertStore};
use rustls_pki_types::CertificateDer;

use super::pem::certificates;
use super::version_1;
use super::words::webpki_error;

/// A set of certificate authorities against which peers are verified.
#[derive(Debug)]
pub struct Trust {
    certificates: Vec<CertificateDer<'static>>,
    pub(super) roots: Arc<RootCertStore>,
    /// Whether certificates of version 1, and servers with only a common name, are accepted.
    pub(super) is_legacy: bool,
}

impl Trust {
    /// The authorities in a file or folder; `key` is the setting that names it.
    pub fn read(path: &str, key: &str, is_legacy: bool) -> Result<Trust, String> {
        let certificates = certificates(path, key)?;
        let mut roots = RootCertStore::empty();
        for (number, certificate) in (1..).zip(&certificates) {
            let damaged = |_| format!("{key} holds a damaged certificate, number {number}: {path}");
            roots.add(certificate.clone()).map_err(damaged)?;
        }
        Ok(Trust {
            certificates,
            roots: roots.into(),
            is_legacy,
        })
    }

    /// Trusts the system's authorities. Returns `None` if none of them is usable.
    pub fn of_system(certificates: Vec<CertificateDer<'static>>) -> Option<Trust> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates);
        (!roots.is_empty()).then(|| Trust {
            certificates: Vec::new(),
            roots: roots.into(),
            is_legacy: false,
        })
    }

    /// The certificates that were read from the file. Empty for the system's authorities.
    pub fn certificates(&self) -> &[CertificateDer<'static>] {
        &self.certificates
    }

    pub(super) fn algorithms(&self) -> WebPkiSupportedAlgorithms {
        match self.is_legacy {
            true => version_1::legacy(),
            false => version_1::plain(),
        }
    }

    /// Verifies a peer's certificate by calling `by_webpki`.
    ///
    /// `openssl req -x509` marks a self-signed certificate as a CA. After checking its dates,
    /// webpki rejects such a certificate for a client or server. It is accepted here if it is
    /// itself in the trusted file, since its key could sign any other certificate anyway.
    pub(super) fn verify(
        &self,
        end_entity: &CertificateDer<'_>,
        by_webpki: impl FnOnce(&CertificateDer<'_>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let verified = match self.is_legacy {
            true => by_webpki(&version_1::readable(end_entity)),
            false => by_webpki(end_entity),
        };
        verified.or_else(|error| {
            let is_authority =
                matches!(webpki_error(&error), Some(webpki::Error::CaUsedAsEndEntity));
            let is_listed = || {
                self.certificates
                    .iter()
                    .any(|one| one[..] == end_entity[..])
            };
            (is_authority && is_listed()).then_some(()).ok_or(error)
        })
    }
}
