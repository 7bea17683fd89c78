//! Verifies the certificates of clients, also on a gateway whose clock is behind.
//!
//! Many gateways boot with the time of their last stop, or in 1970, until somebody sets the clock.
//! Without an uplink nobody does. Each client that has a certificate would then be refused as "not
//! valid yet". But an authority signs no certificates for later use: if one is from the future, our
//! clock is wrong. So a beginning in the future is no reason to refuse anybody.
//!
//! An end in the past is one. A clock that is behind does not see it, and lets in a certificate
//! that has ended, until the clock is set. To shut out a lost key at once, change the authority in
//! `client_ca_file`.

use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::ring::default_provider;
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use rustls_pki_types::{CertificateDer, UnixTime};

use super::Trust;
use super::version_1::readable;

/// Judges certificates as webpki does, but takes those from the future.
#[derive(Debug)]
struct Clients {
    trust: Trust,
    webpki: Arc<dyn ClientCertVerifier>,
}

impl Trust {
    /// Accepts clients that one of the authorities vouches for, and those without a certificate
    /// unless one is required.
    pub(crate) fn for_clients(self, is_required: bool) -> Option<Arc<dyn ClientCertVerifier>> {
        let mut provider = default_provider();
        provider.signature_verification_algorithms = self.algorithms();
        let builder =
            WebPkiClientVerifier::builder_with_provider(self.roots.clone(), provider.into());
        let builder = match is_required {
            true => builder,
            false => builder.allow_unauthenticated(),
        };
        let (trust, webpki) = (self, builder.build().ok()?);
        Some(Arc::new(Clients { trust, webpki }))
    }
}

/// Certificates of a chain that may each begin later than the one before.
const LATER_MAX: usize = 4;

impl ClientCertVerifier for Clients {
    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let judge = |at| {
            self.trust.verify(end_entity, |shown| {
                self.webpki
                    .verify_client_cert(shown, intermediates, at)
                    .map(drop)
            })
        };
        let mut judged = judge(now);
        for _ in 0..LATER_MAX {
            let Err(Error::InvalidCertificate(CertificateError::NotValidYetContext {
                not_before,
                ..
            })) = judged
            else {
                break;
            };
            judged = judge(not_before);
        }
        judged.map(|()| ClientCertVerified::assertion())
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
