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
enum ServerVerifier {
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
    Ok(Arc::new(ServerVerifier::Pinned(keys)))
}

impl Trust {
    /// Accepts servers that one of the authorities vouches for under their name.
    pub fn for_servers(self) -> Arc<dyn ServerCertVerifier> {
        Arc::new(ServerVerifier::Signed(self))
    }

    fn verify_name(
        &self,
        end_entity: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        name: &ServerName<'_>,
    ) -> Result<(), Error> {
        if verify_server_name(&ParsedCertificate::try_from(&readable(end_entity))?, name).is_ok() {
            return Ok(());
        }
        // webpki checks only alternative names against an authority's name constraints, so the
        // common name is used only if there are no constraints.
        let has_constraints =
            |all: &[CertificateDer<'_>]| all.iter().any(|it| has_name_constraints(it));
        let is_unconstrained = !has_constraints(self.certificates()) && !has_constraints(issuers);
        let presented = server_names(end_entity, self.is_legacy && is_unconstrained);
        if host_names(end_entity).is_empty() && is_for_host(&presented, &name.to_str()) {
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

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self {
            ServerVerifier::Pinned(keys)
                if public_key(end_entity).is_some_and(|key| keys.contains(&key)) => {}
            ServerVerifier::Pinned(_) => {
                return Err(CertificateError::ApplicationVerificationFailure.into());
            }
            ServerVerifier::Signed(trust) => {
                let (roots, all) = (&trust.roots, trust.algorithms().all);
                trust.verify(end_entity, |end_entity| {
                    let end_entity = ParsedCertificate::try_from(end_entity)?;
                    verify_server_cert_signed_by_trust_anchor(&end_entity, roots, issuers, now, all)
                })?;
                trust.verify_name(end_entity, issuers, name)?;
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
