//! Reads certificates and private keys from PEM files, and explains what is wrong with a file that
//! has none.

use std::fs;
use std::path::Path;

use rustls_pki_types::pem::{Error, PemObject};
use rustls_pki_types::{CertificateDer, PrivateKeyDer};

use crate::Stamp;
use crate::files::{cannot_read, read_private, read_small};

const DAMAGED: &str = "has a PEM block that is cut off or damaged";

/// Reads the certificates in a PEM file, which must have at least one. `key` is the setting that
/// names the file.
///
/// A folder is read as OpenSSL reads it: only the names that `openssl rehash` makes count.
pub fn certificates(path: &str, key: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    let mut list = Vec::new();
    for file in files_of(path).map_err(|why| format!("{key}: {why}"))? {
        let bytes = read_small(&file).map_err(|why| format!("{key}: {why}"))?;
        list.extend(parse_certificates(&bytes, &file, key)?);
    }
    if list.is_empty() {
        let remedy = "run openssl rehash on it, or name a file";
        return Err(format!(
            "{key} is a folder without hashed certificates: {path}; {remedy}"
        ));
    }
    Ok(list)
}

fn parse_certificates(
    bytes: &[u8],
    path: &str,
    key: &str,
) -> Result<Vec<CertificateDer<'static>>, String> {
    let text = tidy(bytes);
    let list: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    let list = list.map_err(|_| format!("{key} {DAMAGED}: {path}"))?;
    if list.is_empty() {
        let remark = content_hint(bytes, &text, "x509");
        return Err(format!("{key} holds no PEM certificate: {path}{remark}"));
    }
    Ok(list)
}

/// The private key of a PEM file that only its owner may read.
pub fn private_key(path: &str, key: &str) -> Result<PrivateKeyDer<'static>, String> {
    let bytes = read_private(path).map_err(|why| format!("{key}: {why}"))?;
    let text = tidy(&bytes);
    let encryption_marks = ["-----BEGIN ENCRYPTED ", "Proc-Type: 4,ENCRYPTED"];
    if encryption_marks.iter().any(|mark| text.contains(mark)) {
        return Err(format!(
            "{key} is protected by a passphrase, which a gateway cannot ask for: {path}; remove \
             it with: openssl pkey -in FILE -out NEW"
        ));
    }
    PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|error| match error {
        Error::NoItemsFound => {
            let remark = content_hint(&bytes, &text, "pkey");
            format!("{key} holds no PEM private key: {path}{remark}")
        }
        _ => format!("{key} {DAMAGED}: {path}"),
    })
}

/// The stamps of these files, and of the certificates in those that are folders.
pub fn stamps(paths: &[&str]) -> Vec<Option<Stamp>> {
    let files = paths
        .iter()
        .flat_map(|path| files_of(path).unwrap_or_default());
    files.map(|file| Stamp::of(&file)).collect()
}

/// The file itself, or the hashed names in a folder.
fn files_of(path: &str) -> Result<Vec<String>, String> {
    if !Path::new(path).is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let entries = fs::read_dir(path).map_err(|error| cannot_read(path, &error))?;
    let names = entries
        .flatten()
        .filter_map(|it| it.file_name().into_string().ok());
    let files = names
        .filter(|name| is_hashed(name))
        .map(|name| format!("{path}/{name}"));
    // Skip dangling links, which remain when a certificate is removed.
    let exists = |file: &String| Path::new(file).try_exists().unwrap_or(true);
    let mut files: Vec<String> = files.filter(exists).collect();
    files.sort();
    Ok(files)
}

/// Whether a name is like `9d04f354.0`.
fn is_hashed(name: &str) -> bool {
    name.split_once('.').is_some_and(|(hash, number)| {
        let is_hash = hash.len() == 8 && hash.bytes().all(|byte| byte.is_ascii_hexdigit());
        is_hash && number.parse::<u32>().is_ok()
    })
}

/// Cleans up what editors and `cat` leave in a PEM file: byte order marks, text in another
/// encoding, indentation, and a block that begins on the last line of the previous one.
fn tidy(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes).replace('\u{feff}', "");
    let text = text.replace("----------BEGIN ", "-----\n-----BEGIN ");
    let lines = text.split(['\n', '\r']).map(str::trim);
    lines.flat_map(|line| [line, "\n"]).collect()
}

/// Returns a suffix for an error message that says what the file contains instead. `command` is the
/// OpenSSL subcommand that would convert it.
fn content_hint(bytes: &[u8], text: &str, command: &str) -> String {
    let convert =
        |from: &str| format!("convert it with: openssl {command} {from}-in FILE -out NEW");
    let has = |label: &str| text.contains(&format!("{label}-----"));
    let remark = match bytes {
        _ if text.trim().is_empty() => "it is empty".to_owned(),
        // A sequence that begins with version 3.
        [0x30, 0x82, _, _, 2, 1, 3, ..] => {
            "it is PKCS #12, convert it with: openssl pkcs12 -nodes -in FILE -out NEW".to_owned()
        }
        [0x30, ..] if !has("") => format!("it is DER, {}", convert("-inform der ")),
        _ if has("CERTIFICATE REQUEST") => "it is a request, which an authority has to sign".into(),
        _ if has("BEGIN CERTIFICATE") => "it holds a certificate".to_owned(),
        _ if has(" CERTIFICATE") && command == "x509" => convert(""),
        _ if has("PRIVATE KEY") && command == "x509" => "it holds a private key".to_owned(),
        _ => return String::new(),
    };
    format!("; {remark}")
}
