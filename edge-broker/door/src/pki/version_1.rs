//! Lets webpki verify certificates of X.509 version 1, as `openssl x509 -req` makes them.
//!
//! Such a certificate is one of version 3 without extensions, but for the field that says so. So
//! webpki is given a copy with that field, and judges its dates, its issuer and the path to an
//! authority as usual. Only when it checks the signature is the field taken out again, because the
//! authority signed the bytes without it. Issuers are never copied: they need version 3, which
//! alone can say that a certificate may sign others.

use std::sync::LazyLock;

use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::crypto::ring::default_provider;
use rustls_pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm,
};

use crate::certificate::{body_without_version, with_version};

type Algorithm = &'static dyn SignatureVerificationAlgorithm;

static PLAIN: LazyLock<WebPkiSupportedAlgorithms> =
    LazyLock::new(|| default_provider().signature_verification_algorithms);

static EITHER: LazyLock<Vec<EitherVersion>> =
    LazyLock::new(|| PLAIN.all.iter().copied().map(EitherVersion).collect());

static LEGACY: LazyLock<Vec<Algorithm>> =
    LazyLock::new(|| EITHER.iter().map(|one| one as Algorithm).collect());

/// The algorithms of ring as they are.
pub(super) fn plain() -> WebPkiSupportedAlgorithms {
    *PLAIN
}

/// Like `plain`, but for a path that begins with a [`readable`] copy. Signatures of handshakes do
/// not pass through these.
pub(super) fn legacy() -> WebPkiSupportedAlgorithms {
    WebPkiSupportedAlgorithms {
        all: LEGACY.as_slice(),
        ..plain()
    }
}

/// The certificate in a form that webpki reads.
pub(super) fn readable(certificate: &[u8]) -> CertificateDer<'_> {
    with_version(certificate).map_or_else(|| certificate.into(), CertificateDer::from)
}

/// An algorithm for which a body without extensions may have been signed as version 1.
#[derive(Debug)]
struct EitherVersion(Algorithm);

impl SignatureVerificationAlgorithm for EitherVersion {
    fn verify_signature(
        &self,
        key: &[u8],
        body: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let verify = |body: &[u8]| self.0.verify_signature(key, body, signature);
        match body_without_version(body) {
            Some(original) => verify(&original).or_else(|_| verify(body)),
            None => verify(body),
        }
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.0.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.0.signature_alg_id()
    }
}
