//! The HMAC proofs with which the device and the gateway show that they know the device's key. The
//! key itself is never sent.

use crate::hash::hmac;

/// Key that the device and its gateway share.
pub type Key = [u8; 16];

/// Parses a key from 32 hexadecimal digits, as printed by `edge-broker device add --format hex`.
pub fn key_of(digits: &str) -> Option<Key> {
    let is_key = digits.len() == 32 && !digits.starts_with('+');
    let number = u128::from_str_radix(digits, 16).ok();
    Some(number.filter(|_| is_key)?.to_be_bytes())
}

/// Public values of a session, which both proofs cover.
#[derive(Clone, Copy)]
pub struct Greeting<'a> {
    /// The device's boot value, which identifies its sequence of message numbers.
    pub boot: &'a [u8; 8],
    /// The device's nonce for this session.
    pub device_nonce: &'a [u8; 8],
    /// The gateway's nonce for this session.
    pub gateway_nonce: &'a [u8; 8],
    /// Name of the device.
    pub name: &'a str,
}

impl Greeting<'_> {
    /// Computes the gateway's proof for CHALLENGE. It covers `is_sealed`, so that an attacker
    /// cannot turn off encryption.
    pub fn prove_gateway(&self, key: &Key, is_sealed: bool) -> Proved {
        self.prove(key, b"edge-broker gateway 1", &[is_sealed.into()])
    }

    /// Computes the device's proof for PROOF. `body` is the part of the packet between its head
    /// byte and the proof.
    pub fn prove_device(&self, key: &Key, body: &[u8]) -> Proved {
        self.prove(key, b"edge-broker device 1", body)
    }

    fn prove(&self, key: &Key, label: &[u8], body: &[u8]) -> Proved {
        let name = self.name.as_bytes();
        let pieces = [
            label,
            self.boot,
            self.device_nonce,
            self.gateway_nonce,
            name,
            body,
        ];
        let [proof @ .., a, b, c, d, _, _, _, _, _, _, _, _, _, _, _, _] = hmac(key, &pieces);
        Proved {
            proof,
            salt: u32::from_le_bytes([a, b, c, d]),
        }
    }
}

/// A proof and a salt, which are the first 16 and the next 4 bytes of the HMAC.
pub struct Proved {
    /// Bytes that the other end compares.
    pub proof: [u8; 16],
    /// The initial value for the session's checksums. Only the salt from the gateway's proof is
    /// used.
    pub salt: u32,
}

/// Compares two proofs in constant time.
pub fn is_equal(a: &[u8; 16], b: &[u8; 16]) -> bool {
    let differences = a.iter().zip(b).fold(0, |sum, (a, b)| sum | (a ^ b));
    core::hint::black_box(differences) == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_has_32_digits() {
        let digits = "000102030405060708090a0B0c0D0e0f";
        assert_eq!(key_of(digits), Some(core::array::from_fn(|at| at as u8)));
        assert_eq!(key_of(&digits[1..]), None);
        assert_eq!(key_of("+00102030405060708090a0b0c0d0e0f"), None);
        assert_eq!(key_of("x00102030405060708090a0b0c0d0e0f"), None);
    }
}
