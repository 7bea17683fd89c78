//! Derives the TLS settings of listeners and bridges from the contents of their certificate files.
//!
//! OpenSSL accepts X.509 version 1 certificates, and completes its own chain from the configured
//! CAs. The gateway does so only with `legacy_certificates` and `chain_file`, which this module
//! sets where needed.

use std::fs;
use std::path::Path;

use base::pki::{Identity, Trust, is_issued_by, is_version_1, issuers_of};
use rustls_pki_types::CertificateDer;

use super::draft::{Draft, Section, quoted};
use super::listeners::Listener;
use super::source::Line;

/// The maximum number of entries that are examined in one folder.
const NEIGHBOURS_MAX: usize = 1000;

/// The lines that name the files of one listener or bridge.
pub struct Files<'l> {
    /// The certificate of the listener or bridge itself.
    pub own: Option<&'l Line>,
    /// The key of that certificate.
    pub key: Option<&'l Line>,
    /// The file or folder against which the other side is verified.
    pub authorities: Option<&'l Line>,
}

/// Adds the settings that a listener's certificates require, and reports anything that needs the
/// operator's attention.
pub fn add_for_listener(draft: &mut Draft, section: &mut Section, listener: &Listener) {
    let Some(cert) = listener.line("certfile") else {
        return;
    };
    let ca_lines = ["cafile", "capath"].map(|option| listener.line(option));
    let verifies_clients = section.get("client_ca_file").is_some();
    let files = Files {
        own: Some(cert),
        key: listener.line("keyfile"),
        authorities: ca_lines[0].or(ca_lines[1]).filter(|_| verifies_clients),
    };
    if let Some(line) = issuers(cert, ca_lines).filter(|line| Some(*line) != files.authorities) {
        section.add("chain_file", quoted(&line.value), Some(line));
    }
    if let ([Some(_), Some(folder)], true) = (ca_lines, verifies_clients) {
        draft.report_unsupported(folder, ONLY_CAFILE);
    }
    if let Some(line) = listener
        .line("tls_version")
        .filter(|it| it.word() == "tlsv1.3")
    {
        section.add("tls_version_min", quoted("1.3"), Some(line));
    }
    files.take(draft, section, LEGACY_CLIENTS_NOTE);
}

/// The file or folder from which Mosquitto completes its chain, unless it is known to add nothing.
fn issuers<'l>(own: &Line, ca_lines: [Option<&'l Line>; 2]) -> Option<&'l Line> {
    let chain = read(&own.value);
    let mut ca_lines = ca_lines.into_iter().flatten();
    ca_lines.find(|ca_line| {
        let is_unknown = chain.is_empty() || !Path::new(&ca_line.value).exists();
        is_unknown || !issuers_of(&chain, &read(&ca_line.value)).is_empty()
    })
}

impl Files<'_> {
    /// Sets `legacy_certificates` if a version 1 certificate is found, and otherwise adds the given
    /// note. Also reports unusable files.
    pub fn take(&self, draft: &mut Draft, section: &mut Section, fallback_note: &str) {
        if let Some(line) = self.authorities {
            match self.find_version_1(&line.value) {
                Some(file) => {
                    section.add("legacy_certificates", "true".into(), Some(line));
                    note_once(draft, format!("{file} {VERSION_1}"));
                }
                None => note_once(draft, fallback_note.to_owned()),
            }
            if let Err(why) = Trust::read(&line.value, &line.key, false) {
                draft.report_unsupported(line, &format!("{UNUSABLE}\n{why}"));
            }
        }
        let (Some(cert), Some(key)) = (self.own, self.key) else {
            return;
        };
        draft.report_unsupported(key, KEY_FILE);
        for (name, why) in Identity::read("", &cert.value, &key.value)
            .err()
            .unwrap_or_default()
        {
            let line = if name == "key_file" { key } else { cert };
            draft.report_unsupported(line, &format!("{UNUSABLE}\n{why}"));
        }
    }

    /// Finds a file that shows that version 1 certificates are in use. Neighbouring files are
    /// searched too, because peers' certificates are often left next to the CA that issued them.
    fn find_version_1(&self, authorities: &str) -> Option<String> {
        let cert = self.own.map(|line| line.value.as_str());
        if let Some(cert) = cert.filter(|cert| read(cert).iter().any(|one| is_version_1(one))) {
            return Some(cert.to_owned());
        }
        let trusted = read(authorities);
        let is_trusted_v1 = |one: &CertificateDer| {
            // Ignore the roots in a bundle, because public CA bundles have included version 1
            // roots.
            let is_public = trusted.len() > 1 && is_issued_by(one, one);
            is_version_1(one) && !is_public && trusted.iter().any(|by| is_issued_by(one, by))
        };
        let mut files = cert.into_iter().chain([authorities]).flat_map(neighbours);
        files.find(|file| read(file).iter().any(is_trusted_v1))
    }
}

fn note_once(draft: &mut Draft, difference: String) {
    if !draft.differences.contains(&difference) {
        draft.differences.push(difference);
    }
}

fn read(path: &str) -> Vec<CertificateDer<'static>> {
    base::certificates(path, "").unwrap_or_default()
}

/// Lists the certificate files in `path` if it is a folder, and otherwise those next to it.
fn neighbours(path: &str) -> Vec<String> {
    let path = Path::new(".").join(path);
    let entries = path
        .ancestors()
        .take(2)
        .find_map(|it| fs::read_dir(it).ok());
    let files = entries.into_iter().flatten().flatten().map(|it| it.path());
    let files = files.take(NEIGHBOURS_MAX).filter(|file| file.is_file());
    let files = files.filter_map(|file| file.into_os_string().into_string().ok());
    let is_cert_file = |file: &String| [".crt", ".pem", ".cer"].iter().any(|it| file.ends_with(it));
    let mut files: Vec<String> = files.filter(is_cert_file).collect();
    files.sort();
    files
}

const VERSION_1: &str = "\
is X.509 version 1, so legacy_certificates is set.
It is not needed where all have version 3, and brokers have subject alternative names.";
const LEGACY_CLIENTS_NOTE: &str = "\
Client certificates of X.509 version 1, as `openssl x509 -req` makes them, are refused. None was
seen here. If clients have them, set legacy_certificates = true in their listener.";
/// The note for a bridge that uses a private CA.
pub const LEGACY_BROKER_NOTE: &str = "\
A broker whose certificate is X.509 version 1, or has only a common name, needs
legacy_certificates = true in [uplink.tls]. `edge-broker uplink check` shows whether it does.";
const ONLY_CAFILE: &str =
    "Only the authorities in cafile let clients in. Add those of this folder to that file.";
const UNUSABLE: &str = "The gateway cannot use this file as it is:";
const KEY_FILE: &str = "\
This file has to belong to the gateway's user, and nobody else may read it. If it does not, copy it
with `install -m 600`, give the copy to that user, and name the copy as key_file.";
