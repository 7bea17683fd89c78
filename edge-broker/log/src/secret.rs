//! The store's secret key, which distinguishes genuine stored values from look-alike bytes in a
//! client's payload.
//!
//! ```text
//! identity ──────────── secret ──┐
//! slices/<n>/secret ─── secret ──┴──> tag of every value's head
//! ```
//! Clients choose the bytes inside of values. If a power cut tears the surrounding value, a payload
//! could therefore pass for a value itself, were it not for the tag, which clients cannot forge.
//! The secret is created with the store's first identity, and stays the same across incarnations.
//! It never appears in a record, a response or a log message. A copy is stored beside each slice,
//! so that losing the identity file loses no data.
//!
//! The tag is SipHash-2-4, which is designed for this purpose and takes 30 ns for a value's header.
//! The payload's checksum is only a CRC, because it need only detect damage, and the tag covers it.

use std::collections::BTreeMap;
use std::fmt;

use bytes::{Buf, BufMut};
use siphasher::sip::SipHasher24;

use crate::{Disk, DiskError};

/// 128 bits that no client knows.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Secret([u64; 2]);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(…)")
    }
}

/// Length of an encoded secret.
pub const SECRET_BYTES: usize = 16;

const MAGIC: [u8; 8] = *b"edgesec1";
const FILE_BYTES: usize = MAGIC.len() + SECRET_BYTES + 4;

impl Secret {
    /// Generates a random secret.
    pub fn new<D: Disk>(disk: &D) -> Secret {
        Secret([disk.random(), disk.random()])
    }

    /// Returns the secret from the identity file, if one is given. Failing that, returns the secret
    /// that most slices have, or a new one.
    pub fn of<D: Disk>(disk: &D, stored: Option<Secret>) -> Result<Secret, DiskError> {
        if let Some(secret) = stored {
            return Ok(secret);
        }
        let mut counts: BTreeMap<Secret, usize> = BTreeMap::new();
        for number in disk.slice_numbers()? {
            if let Some(secret) = Secret::beside(disk, number)? {
                *counts.entry(secret).or_default() += 1;
            }
        }
        let found = counts.into_iter().max_by_key(|(_, count)| *count);
        Ok(found.map_or_else(|| Secret::new(disk), |(secret, _)| secret))
    }

    /// Reads the secret file in a slice's folder. Returns `None` if it is missing or damaged.
    pub fn beside<D: Disk>(disk: &D, number: u64) -> Result<Option<Secret>, DiskError> {
        let read = DiskError::unless_denied(disk.read_file(&file(number), FILE_BYTES))?;
        Ok(read.ok().flatten().and_then(|bytes| Secret::parse(&bytes)))
    }

    fn parse(bytes: &[u8]) -> Option<Secret> {
        let (body, mut crc) = bytes.split_at_checked(FILE_BYTES - 4)?;
        if crc.try_get_u32_le().ok()? != crc32c::crc32c(body) {
            return None;
        }
        Some(Secret::decode(&mut body.strip_prefix(&MAGIC)?))
    }

    /// The content of the file beside a slice.
    pub fn file_content(&self) -> Vec<u8> {
        let mut to = Vec::with_capacity(FILE_BYTES);
        to.put_slice(&MAGIC);
        self.encode(&mut to);
        to.put_u32_le(crc32c::crc32c(&to));
        to
    }

    /// Appends the secret, which takes [`SECRET_BYTES`].
    pub fn encode(&self, to: &mut Vec<u8>) {
        to.put_u64_le(self.0[0]);
        to.put_u64_le(self.0[1]);
    }

    /// Decodes a secret. `from` must hold enough bytes.
    pub fn decode(from: &mut &[u8]) -> Secret {
        Secret([from.get_u64_le(), from.get_u64_le()])
    }

    /// SipHash-2-4 of some bytes: only the owner of the secret can compute it.
    pub fn tag(&self, bytes: &[u8]) -> u64 {
        SipHasher24::new_with_keys(self.0[0], self.0[1]).hash(bytes)
    }
}

/// The path of a slice's secret file within the data folder.
pub fn file(number: u64) -> String {
    format!("slices/{number}/{FILE}")
}

/// The name of the secret's file in the folder of a slice.
pub const FILE: &str = "secret";

#[cfg(test)]
mod tests;
