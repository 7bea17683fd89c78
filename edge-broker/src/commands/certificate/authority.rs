//! An authority and the certificates that it signs, by rcgen: ECDSA P-256 for all.
//!
//! All are valid from 1970 on: gateways and devices boot with clocks that are behind, and Apple's
//! systems refuse certificates that begin after 2019 and last longer than 825 days.

use std::time::Duration;

use host::failure::{Exit, Failure};
use host::machine;
use host::units::show_day;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, date_time_ymd,
};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;

use super::Made;
use super::folder::Folder;

const AUTHORITY_DAYS: u64 = 20 * 365;
const CERTIFICATE_DAYS: u64 = 5 * 365;

/// A remedy that costs each client a visit.
const ANEW: &str = "or use another folder for a new authority, which each client then needs: \
                    --out DIR";

/// Signs certificates.
///
/// All of it follows from its key: without `ca.crt` the same authority is there again.
pub(super) struct Authority(Issuer<'static, KeyPair>);

impl Authority {
    /// The authority of a folder. It is made once and never changed: clients trust it.
    pub fn open_or_make(folder: &Folder) -> Result<Authority, Failure> {
        let certificate = folder.read("ca.crt")?;
        let key = match (folder.read("ca.key")?, &certificate) {
            (Some(pem), _) => KeyPair::from_pem(&pem)
                .map_err(|_| Failure::io("ca.key is no key that can sign").fix(ANEW))?,
            (None, Some(_)) => {
                let text = "ca.crt is there, and ca.key is not: nothing can be signed";
                return Err(Failure::io(text).fix("put ca.key back").fix(ANEW));
            }
            (None, None) => key_of(folder, "ca.key")?,
        };
        let (name, params) = (authority_name(&key), authority_params(&key));
        match certificate.map(|pem| der(&pem)) {
            None => {
                let certificate = params.self_signed(&key).map_err(|error| unsigned(&error))?;
                folder.write_certificate("ca.crt", &certificate.pem())?;
            }
            Some(Some(certificate)) if door::common_name(&certificate) == Some(name) => {}
            Some(_) => {
                let text = "ca.crt and ca.key do not belong together, or another program made them";
                return Err(Failure::io(text).fix("sign with that program").fix(ANEW));
            }
        }
        Ok(Authority(Issuer::new(params, key)))
    }

    /// Signs the certificate of this gateway.
    pub fn certify_server(&self, folder: &Folder, names: Vec<String>) -> Result<Made, Failure> {
        let mut params = CertificateParams::new(names.clone()).map_err(|error| {
            let text = format!(
                "a name cannot stand in a certificate: {}: {error}",
                names.join(" ")
            );
            Failure::usage(text).fix("names have letters, digits, '-' and '.'")
        })?;
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        self.certify(folder, "server", params, names)
    }

    /// Signs the certificate of a client.
    pub fn certify_client(&self, folder: &Folder, name: &str) -> Result<Made, Failure> {
        let mut params = CertificateParams::default();
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        self.certify(folder, name, params, vec![name.to_owned()])
    }

    fn certify(
        &self,
        folder: &Folder,
        file: &str,
        mut params: CertificateParams,
        names: Vec<String>,
    ) -> Result<Made, Failure> {
        let [cert_file, key_file] = [format!("{file}.crt"), format!("{file}.key")];
        let key = key_of(folder, &key_file)?;
        let common_name = names.first().cloned().unwrap_or_default();
        params.distinguished_name = named(common_name.chars().take(64).collect());
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.use_authority_key_identifier_extension = true;
        let until_ms = validity(&mut params, CERTIFICATE_DAYS);
        let certificate = params
            .signed_by(&key, &self.0)
            .map_err(|error| unsigned(&error))?;
        folder.write_certificate(&cert_file, &certificate.pem())?;
        Ok(Made {
            ca_file: folder.path("ca.crt"),
            cert_file: folder.path(&cert_file),
            key_file: folder.path(&key_file),
            names,
            until: show_day(until_ms),
        })
    }
}

/// The key that is there, or a new one: others may know its owner by it.
fn key_of(folder: &Folder, file: &str) -> Result<KeyPair, Failure> {
    if let Some(pem) = folder.read(file)? {
        return KeyPair::from_pem(&pem).map_err(|error| {
            let text = format!("{file} is no key that can be used: {error}");
            Failure::io(text).fix("move it away for a new one")
        });
    }
    let key = KeyPair::generate().map_err(|error| unsigned(&error))?;
    folder.write_key(file, &key.serialize_pem())?;
    Ok(key)
}

/// Names and addresses in a certificate of a server.
pub(super) fn host_names(pem: &str) -> Vec<String> {
    der(pem).map_or(Vec::new(), |certificate| door::host_names(&certificate))
}

fn der(pem: &str) -> Option<CertificateDer<'static>> {
    CertificateDer::from_pem_slice(pem.as_bytes()).ok()
}

/// A name of its own: two authorities with one name and other keys confuse those who trust both.
fn authority_name(key: &KeyPair) -> String {
    let digits = key.public_key_raw().iter().skip(1).take(4);
    let digits: String = digits.map(|byte| format!("{byte:02x}")).collect();
    format!("edge-broker authority {digits}")
}

fn authority_params(key: &KeyPair) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = named(authority_name(key));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    validity(&mut params, AUTHORITY_DAYS);
    params
}

fn named(name: String) -> DistinguishedName {
    let mut names = DistinguishedName::new();
    names.push(DnType::CommonName, name);
    names
}

/// Sets the first and the last day; gives back the last one.
fn validity(params: &mut CertificateParams, days: u64) -> i64 {
    let begin = date_time_ymd(1970, 1, 1);
    let until_ms = machine::date_ms() + (days * 86_400_000).cast_signed();
    (params.not_before, params.not_after) = (begin, begin + Duration::from_millis(until_ms as u64));
    until_ms
}

fn unsigned(error: &rcgen::Error) -> Failure {
    Failure::new(
        Exit::SOFTWARE,
        format!("cannot make a certificate: {error}"),
    )
}
