//! Verifies client certificates, even on a gateway whose clock is behind.
//!
//! Many gateways boot with the time of their last shutdown, or in 1970, and without an uplink their
//! clock is never set. Every client certificate would then be refused as "not valid yet".
//! Authorities do not normally sign certificates for later use, so a start date in the future means
//! that our clock is wrong. Such a certificate is accepted.
//!
//! An expired certificate is refused, but a clock that is behind misses the expiry until it is set.
//! To lock out a lost key at once, change the authority in `client_ca_file`.

use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use rustls_pki_types::{CertificateDer, UnixTime};

use super::Trust;
use super::version_1::readable;
use crate::ciphers::default_provider;

/// Verifies certificates as webpki does, but accepts those that are not valid yet.
#[derive(Debug)]
struct ClientVerifier {
    trust: Trust,
    webpki: Arc<dyn ClientCertVerifier>,
}

impl Trust {
    /// Accepts clients that one of the authorities vouches for, and those without a certificate
    /// unless one is required.
    pub fn for_clients(self, is_required: bool) -> Option<Arc<dyn ClientCertVerifier>> {
        let mut provider = default_provider();
        provider.signature_verification_algorithms = self.algorithms();
        let builder =
            WebPkiClientVerifier::builder_with_provider(self.roots.clone(), provider.into());
        let builder = match is_required {
            true => builder,
            false => builder.allow_unauthenticated(),
        };
        let (trust, webpki) = (self, builder.build().ok()?);
        Some(Arc::new(ClientVerifier { trust, webpki }))
    }
}

/// How often verification is retried with a later time. Each certificate in a chain may become
/// valid later than the one before.
const RETRIES_MAX: usize = 4;

impl ClientCertVerifier for ClientVerifier {
    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verify_at = |at| {
            self.trust.verify(end_entity, |certificate| {
                self.webpki
                    .verify_client_cert(certificate, intermediates, at)
                    .map(drop)
            })
        };
        let mut result = verify_at(now);
        for _ in 0..RETRIES_MAX {
            let Err(Error::InvalidCertificate(CertificateError::NotValidYetContext {
                not_before,
                ..
            })) = result
            else {
                break;
            };
            result = verify_at(not_before);
        }
        result.map(|()| ClientCertVerified::assertion())
    }

    fn offer_client_auth(&self) -> bool {
        self.webpki.offer_client_auth()
    }

    fn client_auth_mandatory(&self) -> bool {
        self.webpki.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.webpki.root_hint_subjects()
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.webpki
            .verify_tls12_signature(message, &readable(certificate), signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.webpki
            .verify_tls13_signature(message, &readable(certificate), signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.webpki.supported_verify_schemes()
    }
}
