//! The key pair of a gateway, and the fingerprint by which other gateways know it.
//!
//! There is no certificate: TLS carries the bare public key (RFC 7250). So there is no date that a
//! gateway without a clock could get wrong.

use std::fmt;
use std::io::ErrorKind;
use std::path::Path;
use std::str::FromStr;
use std::sync::Arc;

use data_encoding::BASE32_NOPAD;
use ring::digest::{SHA256, digest};
use ring::rand::SystemRandom;
use ring::signature::Ed25519KeyPair;
use rustls::crypto::ring::sign::any_eddsa_type;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use rustls::sign::CertifiedKey;
use serde::{Deserialize, Serialize};

use crate::{OpenError, files};

/// The fingerprint of a public key: the SHA-256 of its SubjectPublicKeyInfo.
///
/// As a text it has 52 letters and digits, for example
/// `mzxw6ytboi3dcmrtgq2tmnzyhfqwey3emvtgo2djnjvwy3lon5yq`.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Key(pub [u8; 32]);

impl Key {
    /// Computes the fingerprint of a public key, given as SubjectPublicKeyInfo (DER).
    pub(crate) fn of(public_key: &[u8]) -> Key {
        let mut fingerprint = [0; 32];
        fingerprint.copy_from_slice(digest(&SHA256, public_key).as_ref());
        Key(fingerprint)
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Lower-case base32 (RFC 4648) can be read aloud, and never looks like a command-line
        // option.
        f.write_str(&BASE32_NOPAD.encode(&self.0).to_ascii_lowercase())
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for Key {
    type Err = String;

    fn from_str(text: &str) -> Result<Key, String> {
        let text = text.to_ascii_lowercase();
        let bytes = BASE32_NOPAD.decode(text.to_ascii_uppercase().as_bytes());
        let key = bytes.ok().and_then(|bytes| bytes.try_into().ok()).map(Key);
        key.ok_or_else(|| format!("a key has 52 letters and digits 2 to 7: {text:?}"))
    }
}

/// Key pair of a gateway.
#[derive(Clone)]
pub struct Identity {
    key: Key,
    pub(crate) pair: Arc<CertifiedKey>,
}

/// The name of the key file. It is in PKCS #8 format and includes the public key, which allows
/// damage to be detected.
const FILE: &str = "peer.key";

impl Identity {
    /// Loads the identity stored in `folder`. A new one is created if the file is missing or
    /// damaged.
    ///
    /// This blocks on the disk. If permission to read the file is denied, an error is returned and
    /// the file is left alone.
    pub fn open(folder: &Path) -> Result<Identity, OpenError> {
        let path = folder.join(FILE);
        match std::fs::read(&path) {
            Ok(pair) => match Identity::of(pair) {
                Some(identity) => return Ok(identity),
                None => log::warn!("{} is damaged", path.display()),
            },
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {
                return Err(OpenError::of(&path.display())(error));
            }
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => log::warn!("{}: {error}", path.display()),
        }
        let identity = Identity::make(folder)?;
        log::info!(
            "this gateway has created the key that identifies it to other gateways: {}",
            identity.key
        );
        Ok(identity)
    }

    /// Creates a new identity, which replaces the one stored in `folder`. Blocks.
    pub fn make(folder: &Path) -> Result<Identity, OpenError> {
        let failed = || OpenError::of(&folder.join(FILE).display());
        let pair = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new());
        let pair = pair.map_err(|_| std::io::Error::other("the system gives no random numbers"));
        let pair = pair.map_err(failed())?;
        files::make_folder(folder)
            .and_then(|()| files::write(&folder.join(FILE), pair.as_ref()))
            .map_err(failed())?;
        let identity = Identity::of(pair.as_ref().to_vec());
        Ok(identity.expect("ring reads the keys that it makes"))
    }

    /// Creates an identity that is not stored. Returns `None` if the system provides no random
    /// numbers.
    pub fn temporary() -> Option<Identity> {
        let pair = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new()).ok()?;
        Identity::of(pair.as_ref().to_vec())
    }

    fn of(pair: Vec<u8>) -> Option<Identity> {
        let pair = any_eddsa_type(&PrivatePkcs8KeyDer::from(pair)).ok()?;
        let public_key = pair.public_key()?.to_vec();
        Some(Identity {
            key: Key::of(&public_key),
            pair: Arc::new(CertifiedKey::new(
                vec![CertificateDer::from(public_key)],
                pair,
            )),
        })
    }

    /// The fingerprint of the public key.
    pub fn key(&self) -> Key {
        self.key
    }
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Identity({})", self.key)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_gateway_keeps_its_key_and_nobody_else_reads_it() {
        let folder = tempfile::tempdir().unwrap();
        let inner = folder.path().join("site");
        let first = Identity::open(&inner).unwrap();
        assert_eq!(Identity::open(&inner).unwrap().key(), first.key());
        let found = fs::metadata(inner.join(FILE)).unwrap();
        assert_eq!(found.permissions().mode() & 0o777, 0o600);
        assert!(!format!("{first:?}").contains("pair"));
    }

    #[test]
    fn a_damaged_key_is_never_used() {
        let folder = tempfile::tempdir().unwrap();
        let first = Identity::open(folder.path()).unwrap();
        let whole = fs::read(folder.path().join(FILE)).unwrap();
        for place in 0..whole.len() {
            let mut damaged = whole.clone();
            damaged[place] ^= 4;
            assert!(Identity::of(damaged).is_none(), "byte {place}");
            assert!(Identity::of(whole[..place].to_vec()).is_none());
        }
        fs::write(folder.path().join(FILE), &whole[1..]).unwrap();
        let second = Identity::open(folder.path()).unwrap();
        assert_ne!(second.key(), first.key());
        assert_eq!(Identity::open(folder.path()).unwrap().key(), second.key());
    }

    #[test]
    fn a_key_round_trips_through_text() {
        let mut name = *b"foobar123456789abcdefghijklmnop\xff";
        let key = Key(name);
        let text = key.to_string();
        assert!(text.starts_with("mzxw6ytboi"), "{text}");
        assert_eq!((text.len(), text.parse()), (52, Ok(key)));
        assert_eq!(text.to_uppercase().parse(), Ok(key));
        name[31] = 0;
        assert_ne!(Key(name).to_string(), text);
        let wrong = ["", &text[1..], &format!("{text}a"), &text.replace('m', "1")];
        for text in wrong {
            assert!(text.parse::<Key>().is_err(), "{text}");
        }
        // The last letter holds one bit of the key, and four that are always 0.
        assert!(format!("{}b", &text[..51]).parse::<Key>().is_err());
    }
}
