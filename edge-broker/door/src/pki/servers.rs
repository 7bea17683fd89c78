//! Verifies the certificate of a server: by an authority and its name, or by its pinned key.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{verify_tls12_signature, verify_tls13_signature};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, SignatureScheme};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};

use super::Trust;
use super::pem::certificates;
use super::version_1::{plain, readable};
use crate::certificate::{has_name_constraints, host_names, is_for_host, public_key, server_names};

#[derive(Debug)]
enum Servers {
    Signed(Trust),
    /// The servers' public keys. The handshake proves that the server has the private one.
    Pinned(Vec<Vec<u8>>),
}

/// Returns a verifier that accepts a server only if its public key matches a certificate in this
/// file. The rest of the server's certificate is ignored.
pub fn pinned(path: &str, key: &str) -> Result<Arc<dyn ServerCertVerifier>, String> {
    let certificates = certificates(path, key)?;
    let keys: Option<_> = certificates.iter().map(|one| public_key(one)).collect();
    let keys = keys.ok_or_else(|| format!("{key} holds a damaged certificate: {path}"))?;
    Ok(Arc::new(Servers::Pinned(keys)))
}

impl Trust {
    /// Accepts servers that one of the authorities vouches for under their name.
    pub fn for_servers(self) -> Arc<dyn ServerCertVerifier> {
        Arc::new(Servers::Signed(self))
    }

    fn verify_name(
        &self,
        shown: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        name: &ServerName<'_>,
    ) -> Result<(), Error> {
        if verify_server_name(&ParsedCertificate::try_from(&readable(shown))?, name).is_ok() {
            return Ok(());
        }
        // webpki checks only alternative names against an authority's name constraints, so the
        // common name is used only if there are no constraints.
        let has_constraints =
            |all: &[CertificateDer<'_>]| all.iter().any(|it| has_name_constraints(it));
        let is_free = !has_constraints(self.certificates()) && !has_constraints(issuers);
        let presented = server_names(shown, self.is_legacy && is_free);
        if host_names(shown).is_empty() && is_for_host(&presented, &name.to_str()) {
            return Ok(());
        }
        let expected = name.to_owned();
        Err(CertificateError::NotValidForNameContext {
            expected,
            presented,
        }
        .into())
    }
}

impl ServerCertVerifier for Servers {
    fn verify_server_cert(
        &self,
        shown: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self {
            Servers::Pinned(keys) if public_key(shown).is_some_and(|key| keys.contains(&key)) => {}
            Servers::Pinned(_) => {
                return Err(CertificateError::ApplicationVerificationFailure.into());
            }
            Servers::Signed(trust) => {
                let (roots, all) = (&trust.roots, trust.algorithms().all);
                trust.verify(shown, |shown| {
                    let shown = ParsedCertificate::try_from(shown)?;
                    verify_server_cert_signed_by_trust_anchor(&shown, roots, issuers, now, all)
                })?;
                trust.verify_name(shown, issuers, name)?;
            }
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, &readable(certificate), signed, &plain())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, &readable(certificate), signed, &plain())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        plain().supported_schemes()
    }
}
