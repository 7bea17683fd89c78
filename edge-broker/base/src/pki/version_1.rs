//! Lets webpki verify certificates of X.509 version 1, as `openssl x509 -req` makes them.
//!
//! Apart from the version field, such a certificate equals a version 3 certificate without
//! extensions. webpki therefore gets a copy with that field added, and checks its dates, issuer and
//! path as usual. The field is removed again for the signature check, because the authority signed
//! the bytes without it. Issuers are never rewritten, because only version 3 can state that a
//! certificate may sign others.

use std::sync::LazyLock;

use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls_pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm,
};

use crate::certificate::{body_without_version, with_version};
use crate::ciphers::default_provider;

type Algorithm = &'static dyn SignatureVerificationAlgorithm;

static PLAIN: LazyLock<WebPkiSupportedAlgorithms> =
    LazyLock::new(|| default_provider().signature_verification_algorithms);

static EITHER: LazyLock<Vec<EitherVersion>> =
    LazyLock::new(|| PLAIN.all.iter().copied().map(EitherVersion).collect());

static LEGACY: LazyLock<Vec<Algorithm>> =
    LazyLock::new(|| EITHER.iter().map(|one| one as Algorithm).collect());

/// The unmodified signature algorithms of ring.
pub(super) fn plain() -> WebPkiSupportedAlgorithms {
    *PLAIN
}

/// Like `plain`, but for a path that begins with a [`readable`] copy. Handshake signatures still
/// use the unmodified algorithms.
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

/// Wraps an algorithm so that it also accepts a signature over the version 1 form of a body without
/// extensions.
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
