//! The arithmetic of SCRAM (RFC 5802 §3, RFC 7677), which client and server share.
//!
//! ```text
//! password ──▶ Keys ──▶ proof ───────▶ Verifier::proves     the client proves, the server checks
//!                └──▶ Verifier ──▶ stored with the account
//! ```
//! The functions here are pure. Each side builds and parses the SCRAM messages itself.

use std::fmt;
use std::num::NonZeroU32;
use std::str::FromStr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::{digest, hmac, pbkdf2};
use serde::{Deserialize, Serialize};
use subtle::ConstantTimeEq;

/// The hash of a mechanism.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hash {
    /// SCRAM-SHA-256.
    Sha256,
    /// SCRAM-SHA-512.
    Sha512,
}

impl Hash {
    /// The name of the mechanism.
    pub const fn mechanism(self) -> &'static str {
        match self {
            Self::Sha256 => "SCRAM-SHA-256",
            Self::Sha512 => "SCRAM-SHA-512",
        }
    }

    fn algorithms(self) -> (hmac::Algorithm, pbkdf2::Algorithm) {
        match self {
            Self::Sha256 => (hmac::HMAC_SHA256, pbkdf2::PBKDF2_HMAC_SHA256),
            Self::Sha512 => (hmac::HMAC_SHA512, pbkdf2::PBKDF2_HMAC_SHA512),
        }
    }
}

/// The client key and the server key, both derived from the password.
pub struct Keys {
    hmac: hmac::Algorithm,
    client: hmac::Tag,
    server: hmac::Tag,
}

impl Keys {
    /// Derives the keys, which takes milliseconds of CPU by design.
    pub fn derive(hash: Hash, password: &str, salt: &[u8], iterations: NonZeroU32) -> Keys {
        let (hmac, pbkdf2) = hash.algorithms();
        let mut salted = vec![0; hmac.digest_algorithm().output_len()];
        pbkdf2::derive(pbkdf2, iterations, salt, password.as_bytes(), &mut salted);
        let salted = hmac::Key::new(hmac, &salted);
        Keys {
            hmac,
            client: hmac::sign(&salted, b"Client Key"),
            server: hmac::sign(&salted, b"Server Key"),
        }
    }

    /// The client's proof for the messages so far.
    pub fn proof(&self, messages: &[u8]) -> Vec<u8> {
        let stored = digest::digest(self.hmac.digest_algorithm(), self.client.as_ref());
        let signature = hmac::sign(&hmac::Key::new(self.hmac, stored.as_ref()), messages);
        let pairs = self.client.as_ref().iter().zip(signature.as_ref());
        pairs.map(|(key, signature)| key ^ signature).collect()
    }

    /// The server's signature of the messages so far.
    pub fn signature(&self, messages: &[u8]) -> hmac::Tag {
        hmac::sign(&hmac::Key::new(self.hmac, self.server.as_ref()), messages)
    }
}

/// The iterations for a password with 128 random bits, which is the minimum that clients accept
/// (RFC 7677 §4).
pub const DRAWN_ITERATIONS: NonZeroU32 = NonZeroU32::MIN.saturating_add(4095);
/// The iterations for a password that a person chose. With fewer, the SCRAM keys would be easier to
/// brute-force than the slow password hash that is stored with them.
pub const CHOSEN_ITERATIONS: NonZeroU32 = NonZeroU32::MIN.saturating_add(599_999);

/// The rounds for a chosen password with SHA-512, whose rounds cost an attacker three times as
/// much.
pub const CHOSEN_ITERATIONS_SHA512: NonZeroU32 = NonZeroU32::MIN.saturating_add(209_999);

/// A user's keys as a server stores them for one mechanism. They can verify a proof, but cannot
/// produce one.
///
/// As text it is `SCRAM-SHA-256$ITERATIONS:SALT$CLIENT:SERVER`, which other servers use, too.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Verifier {
    /// The iteration count that is sent to the client.
    pub iterations: NonZeroU32,
    /// The salt that is sent to the client.
    pub salt: Box<[u8]>,
    hash: Hash,
    /// Hash of the client's key.
    client: Box<[u8]>,
    server: Box<[u8]>,
}

impl Verifier {
    /// Derives a verifier from a password. The time that this takes depends on the iterations.
    pub fn of(hash: Hash, password: &str, salt: [u8; 16], iterations: NonZeroU32) -> Verifier {
        let keys = Keys::derive(hash, password, &salt, iterations);
        let client = digest::digest(keys.hmac.digest_algorithm(), keys.client.as_ref());
        Verifier {
            iterations,
            salt: salt.into(),
            hash,
            client: client.as_ref().into(),
            server: keys.server.as_ref().into(),
        }
    }

    /// Whether a client's proof for the messages so far shows that it knows the password.
    pub fn proves(&self, messages: &[u8], proof: &[u8]) -> bool {
        let (hmac, _) = self.hash.algorithms();
        let signature = hmac::sign(&hmac::Key::new(hmac, &self.client), messages);
        let pairs = proof.iter().zip(signature.as_ref());
        let client: Vec<u8> = pairs.map(|(proof, signature)| proof ^ signature).collect();
        let client = digest::digest(hmac.digest_algorithm(), &client);
        proof.len() == self.client.len() && client.as_ref().ct_eq(&self.client).into()
    }

    /// The server's signature of the messages.
    pub fn signature(&self, messages: &[u8]) -> hmac::Tag {
        let (hmac, _) = self.hash.algorithms();
        hmac::sign(&hmac::Key::new(hmac, &self.server), messages)
    }
}

impl FromStr for Verifier {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Verifier, &'static str> {
        let parse = || {
            let (name, rest) = text.split_once('$')?;
            let mut hashes = [Hash::Sha256, Hash::Sha512].into_iter();
            let hash = hashes.find(|hash| hash.mechanism() == name)?;
            let (head, keys) = rest.split_once('$')?;
            let (iterations, salt) = head.split_once(':')?;
            let (client, server) = keys.split_once(':')?;
            let bytes = hash.algorithms().0.digest_algorithm().output_len();
            let key = |text| STANDARD.decode(text).ok().filter(|key| key.len() == bytes);
            Some(Verifier {
                iterations: iterations.parse().ok()?,
                salt: STANDARD.decode(salt).ok()?.into(),
                hash,
                client: key(client)?.into(),
                server: key(server)?.into(),
            })
        };
        parse().ok_or("not as in SCRAM-SHA-256$4096:SALT$CLIENT:SERVER")
    }
}

impl fmt::Display for Verifier {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [salt, client, server] =
            [&self.salt[..], &self.client, &self.server].map(|bytes| STANDARD.encode(bytes));
        write!(out, "{self:?}:{salt}${client}:{server}")
    }
}

/// Omits the keys, because debug output ends up in logs.
impl fmt::Debug for Verifier {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}${}", self.hash.mechanism(), self.iterations)
    }
}

impl TryFrom<String> for Verifier {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Verifier, &'static str> {
        text.parse()
    }
}

impl From<Verifier> for String {
    fn from(verifier: Verifier) -> String {
        verifier.to_string()
    }
}

/// The value of one field of a comma-separated message.
pub fn field(message: &str, name: char) -> Option<&str> {
    message
        .split(',')
        .find_map(|part| part.strip_prefix(name)?.strip_prefix('='))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The exchange of RFC 7677 §3.
    #[test]
    fn a_server_checks_the_proof_of_the_standards_example() {
        const SALT: &str = "W22ZaJ0SNY7soEsUEjb6gQ==";
        const NONCE: &str = "rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
        let messages =
            format!("n=user,r=rOprNGfwEbeRWgbNEkqO,r={NONCE},s={SALT},i=4096,c=biws,r={NONCE}");
        let decode = |text| STANDARD.decode(text).unwrap();
        let iterations = NonZeroU32::new(4096).unwrap();
        let kept = Verifier::of(
            Hash::Sha256,
            "pencil",
            decode(SALT).try_into().unwrap(),
            iterations,
        );
        let kept: Verifier = kept.to_string().parse().unwrap();
        let mut proof = decode("dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=");
        assert!(kept.proves(messages.as_bytes(), &proof));
        let signature = kept.signature(messages.as_bytes());
        let expected = decode("6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
        assert_eq!(signature.as_ref(), expected);
        assert!(!kept.proves(messages.as_bytes(), &proof[..31]));
        proof[0] ^= 1;
        assert!(!kept.proves(messages.as_bytes(), &proof));
    }
}
