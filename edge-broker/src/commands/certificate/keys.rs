//! Loads and generates private keys: ECDSA P-256, or RSA for devices that support nothing else.
//!
//! ring can sign with RSA, but cannot generate such a key. The `openssl` program does that, which
//! avoids linking a big-number library into every gateway for a command that runs once.

use std::io::ErrorKind;
use std::process::{Command, Stdio};

use host::failure::{Exit, Failure};
use rcgen::KeyPair;

use super::folder::Folder;

/// The kind of key that is asked for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// The existing key of any type, or else a new ECDSA key.
    Any,
    Rsa,
}

impl Kind {
    pub fn of(is_rsa: bool) -> Kind {
        if is_rsa { Kind::Rsa } else { Kind::Any }
    }
}

/// The `openssl` arguments for a new RSA key. Tasmota accepts at most 2048 bits by default.
const GENERATE_RSA: &str = "genpkey -algorithm RSA -pkeyopt rsa_keygen_bits:2048";

pub(super) fn is_rsa(key: &KeyPair) -> bool {
    key.algorithm() == &rcgen::PKCS_RSA_SHA256
}

/// Reads the key in a file, or returns `None` if the file does not exist. `last_fix` is the last
/// remedy to suggest for an unusable key.
pub(super) fn read(
    folder: &Folder,
    file: &str,
    last_fix: &str,
) -> Result<Option<KeyPair>, Failure> {
    let unusable = |_| {
        let text = format!(
            "{file} is not a key that can sign: {}",
            folder.path(file).display()
        );
        let fix = "it needs PKCS #8 without a passphrase: openssl pkey -in FILE -out NEW";
        Failure::io(text).fix(fix).fix(last_fix)
    };
    let key = folder.read(file)?.map(|pem| KeyPair::from_pem(&pem));
    key.transpose().map_err(unusable)
}

/// Loads a key, or generates one. An existing key is reused because peers may have pinned it.
pub(super) fn read_or_make(folder: &Folder, file: &str, kind: Kind) -> Result<KeyPair, Failure> {
    match read(folder, file, "or move it away for a new one")? {
        Some(key) if kind == Kind::Any || is_rsa(&key) => Ok(key),
        _ => replace(folder, file, kind),
    }
}

/// Generates a key, and saves any former one next to it.
pub(super) fn replace(folder: &Folder, file: &str, kind: Kind) -> Result<KeyPair, Failure> {
    let key = match kind {
        Kind::Any => KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(|_| {
            Failure::new(
                Exit::UNAVAILABLE,
                "the system gives no random numbers for a key",
            )
        })?,
        Kind::Rsa => generate_rsa(folder, file)?,
    };
    if let Some(old_key) = folder.read(file)? {
        folder.write_key(&format!("{file}.before"), &old_key)?;
    }
    folder.write_key(file, &key.serialize_pem())?;
    Ok(key)
}

fn generate_rsa(folder: &Folder, file: &str) -> Result<KeyPair, Failure> {
    let mut openssl = Command::new("openssl");
    let why = match openssl
        .args(GENERATE_RSA.split(' '))
        .stdin(Stdio::null())
        .output()
    {
        Ok(finished) => match KeyPair::from_pem(&String::from_utf8_lossy(&finished.stdout)) {
            Ok(key) if finished.status.success() && is_rsa(&key) => return Ok(key),
            _ => "it gave none",
        },
        Err(error) if error.kind() == ErrorKind::NotFound => "it is not installed",
        Err(_) => "it cannot be started",
    };
    let text = format!("--rsa needs the program openssl to generate a key, and {why}");
    let path = folder.path(file);
    let failure = Failure::new(Exit::UNAVAILABLE, text).fix("sudo apt install openssl");
    Err(failure.fix(format!(
        "or run openssl {GENERATE_RSA} elsewhere, and save its output with mode 600 as {}",
        path.display()
    )))
}
