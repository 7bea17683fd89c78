//! HMAC-SHA-256, built on the compression function of the `sha2` crate.
//!
//! The generic `hmac` and `digest` crates would add half a kilobyte to the firmware, so they are
//! used only as a reference in the tests.

use sha2::block_api::compress256;

const INITIAL_STATE: [u32; 8] = [
    0x6a09_e667,
    0xbb67_ae85,
    0x3c6e_f372,
    0xa54f_f53a,
    0x510e_527f,
    0x9b05_688c,
    0x1f83_d9ab,
    0x5be0_cd19,
];

/// An incremental SHA-256 that takes one byte at a time.
struct Hash {
    state: [u32; 8],
    block: [u8; 64],
    len: u32,
}

impl Hash {
    /// Starts a hash with HMAC's 64-byte key block, which is the zero-padded key XOR `pad`.
    fn new(key: &[u8], pad: u8) -> Self {
        let mut hash = Self {
            state: INITIAL_STATE,
            block: [0; 64],
            len: 0,
        };
        let zeros = core::iter::repeat(&0);
        key.iter()
            .chain(zeros)
            .take(64)
            .for_each(|byte| hash.add(byte ^ pad));
        hash
    }

    fn add(&mut self, byte: u8) {
        if let Some(slot) = self.block.get_mut((self.len & 63) as usize) {
            *slot = byte;
        }
        self.len += 1;
        if self.len & 63 == 0 {
            compress256(&mut self.state, core::slice::from_ref(&self.block));
        }
    }

    fn end(mut self) -> [u8; 32] {
        let bits = u64::from(self.len) * 8;
        self.add(0x80);
        while self.len & 63 != 56 {
            self.add(0);
        }
        bits.to_be_bytes().iter().for_each(|byte| self.add(*byte));
        let mut hash = [0; 32];
        for (to, word) in hash.as_chunks_mut::<4>().0.iter_mut().zip(self.state) {
            to.iter_mut()
                .zip(word.to_be_bytes())
                .for_each(|(to, from)| *to = from);
        }
        hash
    }
}

/// Computes HMAC-SHA-256 over the concatenated `pieces`. The key must be at most 64 bytes.
pub fn hmac(key: &[u8], pieces: &[&[u8]]) -> [u8; 32] {
    let mut inner = Hash::new(key, 0x36);
    pieces
        .iter()
        .copied()
        .flatten()
        .for_each(|byte| inner.add(*byte));
    let mut outer = Hash::new(key, 0x5c);
    inner.end().iter().for_each(|byte| outer.add(*byte));
    outer.end()
}

#[cfg(test)]
mod tests {
    use hmac::{Hmac, KeyInit, Mac};

    use super::*;

    #[test]
    fn matches_the_hmac_crate_at_every_length() {
        let bytes: [u8; 200] = core::array::from_fn(|at| at as u8);
        for len in 0..200 {
            let key = &bytes[..len % 65];
            let mut judge = Hmac::<sha2::Sha256>::new_from_slice(key).unwrap();
            judge.update(&bytes[..len]);
            let expected: [u8; 32] = judge.finalize().into_bytes().into();
            assert_eq!(
                hmac(key, &[&bytes[..len / 2], &bytes[len / 2..len]]),
                expected
            );
        }
    }
}
