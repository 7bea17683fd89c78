//! Hashes passwords for storage, and verifies them.
//!
//! ```text
//! generated              $sha256$SALT$HASH
//! chosen by people       $argon2id$v=19$m=7168,t=5,p=1$SALT$HASH
//! files of Mosquitto     $argon2id$…    $7$ITERATIONS$SALT$HASH (PBKDF2)    $6$SALT$HASH (SHA-512)
//! ```
//! A drawn password is one that `draw` generated. It has 128 random bits and cannot be
//! brute-forced, so one fast hash is enough. After a power cut thousands of devices log in at once,
//! and each check costs a microsecond. A password that a person chose can be guessed, so its hash
//! has to be slow.
//!
//! The functions here are pure, and take random bytes as arguments. [`crate::accounts`] limits how
//! many slow hashes are computed at a time.

use std::fmt;
use std::num::NonZeroU32;
use std::ops::RangeInclusive;
use std::str::FromStr;

use argon2::{Algorithm, Argon2, Params, Version};
use base64::Engine;
use base64::alphabet::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use ring::{digest, pbkdf2};
use serde::{Deserialize, Serialize};
use subtle::ConstantTimeEq;

/// A longer password is refused.
pub const PASSWORD_BYTES_MAX: usize = 1024;

/// The Argon2 costs for passwords that people choose. More passes make up for less memory, so this
/// is as strong as 19 MiB with two passes. It takes about half a second on a Raspberry Pi Zero.
const ARGON2: Argon2id = Argon2id {
    memory_kib: 7 << 10,
    passes: 5,
    lanes: 1,
};

/// Limits on the costs of hashes made by other programs. Mosquitto 2.1 uses 46 MiB.
const MEMORY_KIB_MAX: u32 = 64 << 10;
const PASSES_MAX: u32 = 20;
const ITERATIONS_MAX: u32 = 1_000_000;

/// The accepted salt lengths.
const SALT_BYTES: RangeInclusive<usize> = 8..=64;

/// A salted password hash.
#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Stored {
    form: Form,
    salt: Box<[u8]>,
    hash: Box<[u8]>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Form {
    Sha256,
    Sha512,
    Pbkdf2(NonZeroU32),
    Argon2id(Argon2id),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Argon2id {
    memory_kib: u32,
    passes: u32,
    lanes: u32,
}

/// Generates a password from random bits. It uses only letters and digits that are hard to confuse,
/// and can be selected as a single word.
pub fn draw(bits: [u8; 16]) -> String {
    const LETTERS: &[u8; 32] = b"abcdefghijkmnpqrstuvwxyz23456789";
    let bits = u128::from_be_bytes(bits);
    let letter = |at: u32| char::from(LETTERS[(bits >> (5 * at)) as usize % LETTERS.len()]);
    (0..26).map(letter).collect()
}

impl Stored {
    /// Hashes a password that [`draw`] generated.
    pub fn drawn(password: &str, salt: [u8; 16]) -> Option<Stored> {
        Stored::new(Form::Sha256, password, salt)
    }

    /// Hashes a password that a person chose. By design, this takes a fraction of a second.
    pub fn chosen(password: &str, salt: [u8; 16]) -> Option<Stored> {
        Stored::new(Form::Argon2id(ARGON2), password, salt)
    }

    fn new(form: Form, password: &str, salt: [u8; 16]) -> Option<Stored> {
        let hash = form.hash(password.as_bytes(), &salt, digest::SHA256_OUTPUT_LEN)?;
        let salt = salt.into();
        Some(Stored { form, salt, hash })
    }

    /// Whether checking this hash is expensive in time or memory.
    pub fn is_slow(&self) -> bool {
        matches!(self.form, Form::Pbkdf2(_) | Form::Argon2id(_))
    }

    /// Whether `password` is correct. A wrong password takes equally long to check.
    pub fn check(&self, password: &[u8]) -> bool {
        let hash = self.form.hash(password, &self.salt, self.hash.len());
        hash.is_some_and(|hash| hash.ct_eq(&self.hash).into())
    }
}

impl Form {
    /// Computes the hash, or returns `None` if there is not enough memory.
    fn hash(self, password: &[u8], salt: &[u8], length: usize) -> Option<Box<[u8]>> {
        let digest = |algorithm, parts: [&[u8]; 2]| {
            let mut digest = digest::Context::new(algorithm);
            parts.into_iter().for_each(|part| digest.update(part));
            digest.finish().as_ref().into()
        };
        let mut hash = vec![0; length];
        match self {
            Form::Sha256 => return Some(digest(&digest::SHA256, [salt, password])),
            Form::Sha512 => return Some(digest(&digest::SHA512, [password, salt])),
            Form::Pbkdf2(iterations) => {
                let algorithm = pbkdf2::PBKDF2_HMAC_SHA512;
                pbkdf2::derive(algorithm, iterations, salt, password, &mut hash);
            }
            Form::Argon2id(costs) => {
                let argon2 = Argon2::new(Algorithm::Argon2id, Version::V0x13, costs.params()?);
                argon2.hash_password_into(password, salt, &mut hash).ok()?;
            }
        }
        Some(hash.into())
    }

    /// Parses the algorithm's name and costs, which precede the salt.
    fn parse<'a>(fields: &mut impl Iterator<Item = &'a str>) -> Result<Form, &'static str> {
        Ok(match fields.next() {
            Some("sha256") => Form::Sha256,
            Some("6") => Form::Sha512,
            Some("7") => {
                let iterations = fields.next().and_then(|field| field.parse().ok());
                let fits = |count: &NonZeroU32| count.get() <= ITERATIONS_MAX;
                let iterations = iterations.filter(fits);
                Form::Pbkdf2(iterations.ok_or("its iterations are not from 1 to 1000000")?)
            }
            Some("argon2id") => {
                let costs = fields.next().filter(|version| *version == "v=19");
                let costs = costs.and_then(|_| Argon2id::parse(fields.next()?));
                Form::Argon2id(costs.ok_or("its costs are not as in v=19$m=7168,t=5,p=1")?)
            }
            _ => return Err(UNKNOWN_FORM),
        })
    }

    fn hash_bytes(self) -> RangeInclusive<usize> {
        match self {
            Form::Sha256 => 32..=32,
            Form::Sha512 | Form::Pbkdf2(_) => 64..=64,
            Form::Argon2id(_) => 16..=64,
        }
    }
}

impl Argon2id {
    fn params(self) -> Option<Params> {
        Params::new(self.memory_kib, self.passes, self.lanes, None).ok()
    }

    /// Parses costs such as `m=7168,t=5,p=1`.
    fn parse(text: &str) -> Option<Argon2id> {
        let mut costs = text.split(',');
        let mut cost = |name: &str| costs.next()?.strip_prefix(name)?.parse().ok();
        let argon2 = Argon2id {
            memory_kib: cost("m=")?,
            passes: cost("t=")?,
            lanes: cost("p=")?,
        };
        let fits = argon2.memory_kib <= MEMORY_KIB_MAX && argon2.passes <= PASSES_MAX;
        (fits && costs.next().is_none() && argon2.params().is_some()).then_some(argon2)
    }
}

/// Decodes Base64 both with padding, as Mosquitto writes it, and without.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new()
        .with_encode_padding(false)
        .with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

const UNKNOWN_FORM: &str = "a password begins with $sha256$, $argon2id$, $7$ or $6$";

impl FromStr for Stored {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Stored, &'static str> {
        let mut fields = text.strip_prefix('$').ok_or(UNKNOWN_FORM)?.split('$');
        let form = Form::parse(&mut fields)?;
        let mut bytes = |lengths: RangeInclusive<usize>| {
            let bytes = BASE64.decode(fields.next()?).ok()?;
            lengths
                .contains(&bytes.len())
                .then(|| bytes.into_boxed_slice())
        };
        let salt = bytes(SALT_BYTES).ok_or("its salt is not 8 to 64 bytes in base64")?;
        let hash = bytes(form.hash_bytes()).ok_or("its hash is cut off or damaged")?;
        match fields.next() {
            None => Ok(Stored { form, salt, hash }),
            Some(_) => Err("something follows its hash"),
        }
    }
}

impl fmt::Display for Stored {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.form {
            Form::Sha256 => write!(out, "$sha256")?,
            Form::Sha512 => write!(out, "$6")?,
            Form::Pbkdf2(iterations) => write!(out, "$7${iterations}")?,
            Form::Argon2id(costs) => {
                let Argon2id {
                    memory_kib,
                    passes,
                    lanes,
                } = costs;
                write!(out, "$argon2id$v=19$m={memory_kib},t={passes},p={lanes}")?;
            }
        }
        let [salt, hash] = [&self.salt, &self.hash].map(|bytes| BASE64.encode(bytes));
        write!(out, "${salt}${hash}")
    }
}

/// Shows only the algorithm, because debug output ends up in logs.
impl fmt::Debug for Stored {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{:?}", self.form)
    }
}

impl TryFrom<String> for Stored {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Stored, &'static str> {
        text.parse()
    }
}

impl From<Stored> for String {
    fn from(stored: Stored) -> String {
        stored.to_string()
    }
}

#[cfg(test)]
mod tests;
