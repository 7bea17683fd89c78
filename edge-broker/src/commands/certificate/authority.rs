//! Creates a certificate authority and signs certificates with it, using rcgen.
//!
//! All certificates are valid from 1970 on, for two reasons. Gateways and devices boot with clocks
//! that are behind, and Apple's systems refuse certificates that begin after 2019 and last longer
//! than 825 days.

use std::time::Duration;

use door::accounts::{AUTHORITY, Removal};
use host::failure::{Exit, Failure};
use host::machine;
use host::units::show_day;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, date_time_ymd,
};

use super::Issued;
use super::folder::Folder;
use super::keys::{self, Kind};
use crate::commands::tell;

const AUTHORITY_DAYS: u64 = 20 * 365;
const CERTIFICATE_DAYS: u64 = 5 * 365;

/// The remedy of last resort, because every client then needs the new authority's certificate.
const NEW_AUTHORITY_FIX: &str = "or use another folder for a new authority, which each client then \
                    needs: --out DIR";

/// Signs certificates.
///
/// The authority is derived entirely from its key, so a missing `ca.crt` can be recreated.
pub(super) struct Authority {
    issuer: Issuer<'static, KeyPair>,
    /// The kind of the keys that it certifies.
    kind: Kind,
}

impl Authority {
    /// Loads the authority in a folder, or creates it. It never changes afterwards, because clients
    /// trust it.
    pub fn open_or_make(folder: &Folder, kind: Kind) -> Result<Authority, Failure> {
        let certificate = folder
            .certificate("ca.crt")
            .map_err(|it| it.fix(NEW_AUTHORITY_FIX))?;
        let key = match (
            keys::read(folder, "ca.key", NEW_AUTHORITY_FIX)?,
            &certificate,
        ) {
            (Some(key), _) => key,
            (None, Some(_)) => {
                let text = "ca.crt is there, and ca.key is not: nothing can be signed";
                return Err(Failure::io(text)
                    .fix("put ca.key back")
                    .fix(NEW_AUTHORITY_FIX));
            }
            (None, None) => keys::read_or_make(folder, "ca.key", kind)?,
        };
        let (name, params) = (authority_name(&key), authority_params(&key)?);
        match certificate {
            None => {
                let certificate = params.self_signed(&key).map_err(signing_failure)?;
                folder.write_certificate("ca.crt", &certificate.pem())?;
            }
            Some(certificate) if base::common_name(&certificate) == Some(name) => {}
            Some(_) => {
                let text = "ca.crt and ca.key do not belong together, or another program made them";
                return Err(Failure::io(text)
                    .fix("sign with that program")
                    .fix(NEW_AUTHORITY_FIX));
            }
        }
        let issuer = Issuer::new(params, key);
        Ok(Authority { issuer, kind })
    }

    /// Signs the certificate of this gateway.
    pub fn certify_server(&self, folder: &Folder, names: Vec<String>) -> Result<Issued, Failure> {
        let mut params = CertificateParams::new(names.clone()).map_err(|_| {
            let text = format!("a name cannot stand in a certificate: {}", names.join(" "));
            Failure::usage(text).fix("names have letters, digits, '-' and '.'")
        })?;
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        let common_name = names.iter().take(1).flat_map(|it| it.chars()).take(64);
        params.distinguished_name = subject(common_name.collect());
        let key = keys::read_or_make(folder, "server.key", self.kind)?;
        self.certify(folder, "server", &key, params, names)
    }

    /// Signs the certificate of a client, with the mark of the last `removal` of its user. The key
    /// from before a removal may be stolen, so it is replaced.
    pub fn certify_client(
        &self,
        folder: &Folder,
        name: &str,
        removal: Option<Removal>,
    ) -> Result<Issued, Failure> {
        let previous = folder
            .certificate(&format!("{name}.crt"))
            .unwrap_or_default();
        let known = previous.and_then(|it| Removal::before(&it));
        let key_file = format!("{name}.key");
        let key = if removal.is_some() && removal != known {
            keys::replace(folder, &key_file, self.kind)?
        } else {
            keys::read_or_make(folder, &key_file, self.kind)?
        };
        let mut params = CertificateParams::default();
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        params.distinguished_name = subject(name.to_owned());
        if let Some(removal) = removal.or(known) {
            let subject = &mut params.distinguished_name;
            subject.push(DnType::OrganizationalUnitName, removal.unit_name());
        }
        self.certify(folder, name, &key, params, vec![name.to_owned()])
    }

    fn certify(
        &self,
        folder: &Folder,
        file: &str,
        key: &KeyPair,
        mut params: CertificateParams,
        names: Vec<String>,
    ) -> Result<Issued, Failure> {
        let [cert_file, key_file] = [format!("{file}.crt"), format!("{file}.key")];
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.use_authority_key_identifier_extension = true;
        let until_ms = set_validity_and_serial(&mut params, CERTIFICATE_DAYS)?;
        let certificate = params
            .signed_by(key, &self.issuer)
            .map_err(signing_failure)?;
        back_up_foreign(folder, &cert_file)?;
        folder.write_certificate(&cert_file, &certificate.pem())?;
        Ok(Issued {
            ca_file: folder.path("ca.crt"),
            cert_file: folder.path(&cert_file),
            key_file: folder.path(&key_file),
            names,
            until: show_day(until_ms),
            is_renewed: false,
            is_mixed: self.kind == Kind::Rsa && !keys::is_rsa(self.issuer.key()),
        })
    }
}

/// Saves a certificate of another authority before it is replaced, since it cannot be made again.
fn back_up_foreign(folder: &Folder, file: &str) -> Result<(), Failure> {
    if let Ok(Some(old)) = folder.certificate(file)
        && !old
            .windows(AUTHORITY.len())
            .any(|it| it == AUTHORITY.as_bytes())
        && let Some(text) = folder.read(file)?
    {
        let mut copy = format!("{file}.old");
        while folder.path(&copy).exists() {
            copy += ".old";
        }
        // The file may also contain a private key, so save it with a key's permissions.
        folder.write_key(&copy, &text)?;
        tell(&format!(
            "warning: {file} was of another authority, and is saved as {copy}\n"
        ));
    }
    Ok(())
}

/// Derives a unique name from the key, because two authorities with the same name but different
/// keys confuse clients that trust both.
fn authority_name(key: &KeyPair) -> String {
    // The first bytes are the same in all keys of a kind.
    let prefix_len = if keys::is_rsa(key) { 10 } else { 1 };
    let digits = key.public_key_raw().iter().skip(prefix_len).take(4);
    let digits: String = digits.map(|byte| format!("{byte:02x}")).collect();
    format!("{AUTHORITY} {digits}")
}

fn authority_params(key: &KeyPair) -> Result<CertificateParams, Failure> {
    let mut params = CertificateParams::default();
    params.distinguished_name = subject(authority_name(key));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    set_validity_and_serial(&mut params, AUTHORITY_DAYS)?;
    Ok(params)
}

fn subject(name: String) -> DistinguishedName {
    let mut names = DistinguishedName::new();
    names.push(DnType::CommonName, name);
    names
}

/// Sets the validity period and a random serial number, and returns the expiry time.
///
/// rcgen would derive the number from the key, which a renewal keeps. Firefox refuses a second
/// certificate with the same issuer and number.
fn set_validity_and_serial(params: &mut CertificateParams, days: u64) -> Result<i64, Failure> {
    let number: [u8; 16] = base::random().map_err(Failure::io)?;
    params.serial_number = Some(number.to_vec().into());
    let begin = date_time_ymd(1970, 1, 1);
    let until_ms = machine::date_ms() + (days * 86_400_000).cast_signed();
    (params.not_before, params.not_after) = (begin, begin + Duration::from_millis(until_ms as u64));
    Ok(until_ms)
}

fn signing_failure(_: rcgen::Error) -> Failure {
    Failure::new(
        Exit::SOFTWARE,
        "the key of the authority cannot sign the certificate",
    )
    .fix(NEW_AUTHORITY_FIX)
}
