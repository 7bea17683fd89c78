//! In-place AES-CCM (RFC 3610) with a 13-byte nonce and an 8-byte tag.
//!
//! The block cipher comes from the `aes` crate. The generic `ccm` crate is too large for a small
//! device, so it is used only as a reference in the tests.

use aes::Aes128Enc;
use aes::cipher::{BlockCipherEncrypt, KeyInit};

use super::TAG_BYTES;

/// The flags of the first MAC block: additional data is present, the tag has 8 bytes and the length
/// field has 2.
const MAC_FLAGS: u8 = 0x40 | 3 << 3 | 1;
const COUNTER_FLAGS: u8 = 1;

type Tag = [u8; TAG_BYTES];

/// Encrypts `message` and returns its tag. `aad` must not be empty.
pub(super) fn seal(key: &[u8; 16], nonce: &[u8; 13], aad: &[u8], message: &mut [u8]) -> Tag {
    let cipher = Aes128Enc::new(&(*key).into());
    let tag = mac(&cipher, nonce, aad, message);
    crypt(&cipher, nonce, message, tag)
}

/// Decrypts `message` and returns whether it is authentic. If it is not, the result must be
/// discarded.
pub(super) fn open(
    key: &[u8; 16],
    nonce: &[u8; 13],
    aad: &[u8],
    message: &mut [u8],
    tag: &Tag,
) -> bool {
    let cipher = Aes128Enc::new(&(*key).into());
    let tag = crypt(&cipher, nonce, message, *tag);
    let expected = mac(&cipher, nonce, aad, message);
    let differences = tag
        .iter()
        .zip(expected)
        .fold(0, |sum, (a, b)| sum | (a ^ b));
    core::hint::black_box(differences) == 0
}

fn block(cipher: &Aes128Enc, first: u8, nonce: &[u8; 13], last: u16) -> [u8; 16] {
    let mut block = [0; 16];
    let [high, low] = last.to_be_bytes();
    let bytes = [first].into_iter().chain(*nonce).chain([high, low]);
    block
        .iter_mut()
        .zip(bytes)
        .for_each(|(to, from)| *to = from);
    encrypt(cipher, &mut block);
    block
}

fn encrypt(cipher: &Aes128Enc, block: &mut [u8; 16]) {
    let mut array = (*block).into();
    cipher.encrypt_block(&mut array);
    *block = array.into();
}

/// CBC-MAC over lengths, nonce, additional data and message.
fn mac(cipher: &Aes128Enc, nonce: &[u8; 13], aad: &[u8], message: &[u8]) -> Tag {
    let mut state = block(cipher, MAC_FLAGS, nonce, message.len() as u16);
    let mut used = 0;
    let aad_len = (aad.len() as u16).to_be_bytes();
    for (bytes, is_end) in [(&aad_len[..], false), (aad, true), (message, true)] {
        for byte in bytes {
            if let Some(slot) = state.get_mut(used) {
                *slot ^= byte;
            }
            used += 1;
            if used == 16 {
                encrypt(cipher, &mut state);
                used = 0;
            }
        }
        if is_end && used > 0 {
            encrypt(cipher, &mut state);
            used = 0;
        }
    }
    let [tag @ .., _, _, _, _, _, _, _, _] = state;
    tag
}

/// XORs the key stream into `message` and `tag`, which both encrypts and decrypts.
fn crypt(cipher: &Aes128Enc, nonce: &[u8; 13], message: &mut [u8], mut tag: Tag) -> Tag {
    let stream = block(cipher, COUNTER_FLAGS, nonce, 0);
    tag.iter_mut()
        .zip(stream)
        .for_each(|(byte, key)| *byte ^= key);
    for (chunk, at) in message.chunks_mut(16).zip(1..) {
        let stream = block(cipher, COUNTER_FLAGS, nonce, at);
        chunk
            .iter_mut()
            .zip(stream)
            .for_each(|(byte, key)| *byte ^= key);
    }
    tag
}
