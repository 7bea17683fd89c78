//! The gateway's own certificate: its chain, and the key that belongs to it.
//!
//! Only the peer verifies the certificate. This module reads just its public key, so any X.509
//! version works.

use std::sync::Arc;

use rustls::crypto::ring::sign::any_supported_type;
use rustls::sign::{CertifiedKey, SigningKey, SingleCertAndKey};
use rustls_pki_types::CertificateDer;

use super::pem::{certificates, private_key};
use super::version_1::plain;
use crate::certificate::{is_issued_by, not_after, public_key, signed_parts};

/// The most issuer certificates that are added to complete a chain.
const ISSUERS_MAX: usize = 8;

/// A chain of certificates with the private key of the first one.
#[derive(Debug)]
pub struct Identity(CertifiedKey);

impl Identity {
    /// Reads `cert_file` and `key_file` of the section whose keys begin with `prefix`.
    ///
    /// Each error is paired with the name of the setting that it concerns.
    pub fn read(
        prefix: &str,
        cert_file: &str,
        key_file: &str,
    ) -> Result<Identity, Vec<(&'static str, String)>> {
        let chain = read_chain(cert_file, &format!("{prefix}cert_file"));
        let key = read_key(key_file, &format!("{prefix}key_file"));
        let (chain, key) = match (chain, key) {
            (Ok(chain), Ok(key)) => (chain, key),
            (chain, key) => {
                let problems = [("cert_file", chain.err()), ("key_file", key.err())].into_iter();
                return Err(problems
                    .filter_map(|(key, why)| Some((key, why?)))
                    .collect());
            }
        };
        let own_public_key = key.public_key().map(|public| public.to_vec());
        let (name, text, path) = match chain
            .iter()
            .position(|one| public_key(one) == own_public_key)
        {
            Some(0) => return Ok(Identity(CertifiedKey::new(chain, key))),
            Some(_) => ("cert_file", WRONG_ORDER, cert_file),
            None => ("key_file", "does not belong to cert_file", key_file),
        };
        Err(vec![(name, format!("{prefix}{name} {text}: {path}"))])
    }

    /// The end-entity certificate.
    pub fn certificate(&self) -> &[u8] {
        self.0.cert.first().map_or(&[][..], |first| &first[..])
    }

    /// Adds the certificates in `known` that lead from the end of the chain towards its root.
    pub fn complete(&mut self, known: &[CertificateDer<'static>]) {
        let issuers = issuers_of(&self.0.cert, known);
        self.0.cert.extend(issuers);
    }

    /// Converts the identity into a rustls certificate resolver, for a server or a client.
    pub fn into_resolver(self) -> Arc<SingleCertAndKey> {
        Arc::new(self.0.into())
    }
}

const WRONG_ORDER: &str = "has to begin with the certificate of key_file, which its issuers follow";

fn read_chain(path: &str, key: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    let chain = certificates(path, key)?;
    match chain.iter().all(|one| public_key(one).is_some()) {
        true => Ok(chain),
        false => Err(format!("{key} holds a damaged certificate: {path}")),
    }
}

fn read_key(path: &str, key: &str) -> Result<Arc<dyn SigningKey>, String> {
    any_supported_type(&private_key(path, key)?).map_err(|_| {
        format!(
            "{key} holds a key that cannot be used: {path}; make one of RSA with 2048, 3072 or \
             4096 bits, ECDSA with P-256 or P-384, or Ed25519"
        )
    })
}

/// The certificates among `known` that a chain lacks. The root is left out: the other side has it.
pub fn issuers_of(
    chain: &[CertificateDer<'static>],
    known: &[CertificateDer<'static>],
) -> Vec<CertificateDer<'static>> {
    let mut issuers: Vec<CertificateDer<'static>> = Vec::new();
    while let Some(last) = issuers.last().or(chain.last()) {
        // An authority that was renewed has several certificates with its name.
        let named = known.iter().filter(|one| is_issued_by(last, one));
        let best = named.max_by_key(|one| (is_signed_by(last, one), not_after(one)));
        let best = best.filter(|one| !chain.contains(one) && !issuers.contains(one));
        match best.filter(|one| !is_issued_by(one, one)) {
            Some(issuer) if issuers.len() < ISSUERS_MAX => issuers.push(issuer.clone()),
            _ => break,
        }
    }
    issuers
}

/// Whether the key of `issuer` has signed the certificate. This is used only to build a chain,
/// never to authenticate a peer.
fn is_signed_by(certificate: &[u8], issuer: &[u8]) -> bool {
    let Some((key, body, signature)) = signed_parts(certificate, issuer) else {
        return false;
    };
    let mut algorithms = plain().all.iter();
    algorithms.any(|one| one.verify_signature(key, &body, signature).is_ok())
}
