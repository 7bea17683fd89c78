//! Seals (encrypts and authenticates) frames on lines without TLS, using OSCORE (RFC 8613) without
//! CoAP.
//!
//! Keys follow §3.2, nonces §5.2 and the additional authenticated data §5.4. Frames in both
//! directions are treated as OSCORE requests, with the sender's frame counter as the partial IV.
//! The cipher is AES-CCM-16-64-128, implemented in `ccm.rs`.

mod ccm;

use crate::hash::hmac;
use crate::proof::Key;

/// The size of a sealed frame's header, which is `SEALED_HEAD` and the two low bytes of the
/// counter.
pub const HEAD_BYTES: usize = 3;
/// The size of the authentication tag at the end of a sealed frame.
pub const TAG_BYTES: usize = 8;
/// First byte of a sealed frame.
pub const SEALED_HEAD: u8 = 0xf0;

/// The device's id in RFC 8613.
const DEVICE: &[u8] = &[];
/// The gateway's id in RFC 8613.
const GATEWAY: &[u8] = &[1];
/// The size of the replay window. A counter that is at least this far below the highest one is
/// rejected.
const REPLAY_WINDOW: u32 = 32;
/// `nil` in CBOR: there is no id context.
const NO_CONTEXT: &[u8] = &[0xf6];

/// Keys and counters of one session at one end.
#[derive(Clone)]
pub struct Sealer {
    is_device: bool,
    /// The key for sending.
    send_key: Key,
    /// The key for receiving.
    receive_key: Key,
    common_iv: [u8; 13],
    /// Counter of our next frame.
    counter: u32,
    /// One past the highest counter received.
    seen_to: u32,
    /// Bit `n` is set if the counter `seen_to - 1 - n` has been received.
    seen: u32,
}

impl Sealer {
    /// Derives the keys of a session from the device's key and both nonces (§3.2.1).
    pub fn new(
        key: &Key,
        device_nonce: &[u8; 8],
        gateway_nonce: &[u8; 8],
        is_device: bool,
    ) -> Self {
        let mut salt = [0; 16];
        let nonces = device_nonce.iter().chain(gateway_nonce);
        salt.iter_mut()
            .zip(nonces)
            .for_each(|(to, from)| *to = *from);
        let (us, them) = if is_device {
            (DEVICE, GATEWAY)
        } else {
            (GATEWAY, DEVICE)
        };
        Self {
            is_device,
            send_key: derive(key, &salt, us, NO_CONTEXT, b"\x63Key\x10"),
            receive_key: derive(key, &salt, them, NO_CONTEXT, b"\x63Key\x10"),
            common_iv: derive(key, &salt, &[], NO_CONTEXT, b"\x62IV\x0d"),
            counter: 0,
            seen_to: 0,
            seen: 0,
        }
    }

    /// Returns the header for the next frame.
    pub fn head(&self) -> [u8; HEAD_BYTES] {
        let [low, high, ..] = self.counter.to_le_bytes();
        [SEALED_HEAD, low, high]
    }

    /// Encrypts a packet in place and returns its tag. Returns `None` once the counter is
    /// exhausted, after 4 billion frames. Nothing more is then sent, so the session times out and a
    /// new one starts.
    pub fn seal(&mut self, packet: &mut [u8]) -> Option<[u8; TAG_BYTES]> {
        let counter = self.counter;
        self.counter = counter.checked_add(1)?;
        let id = if self.is_device { DEVICE } else { GATEWAY };
        let piv = Piv::new(counter);
        let aad = Aad::new(id, piv.bytes());
        Some(ccm::seal(
            &self.send_key,
            &nonce(&self.common_iv, id, &piv),
            aad.bytes(),
            packet,
        ))
    }

    /// Decrypts a sealed frame in place. Returns false if it is damaged, forged or replayed.
    pub fn open(&mut self, frame: &mut [u8]) -> bool {
        let Some(([_, low, high], sealed)) = frame.split_first_chunk_mut::<HEAD_BYTES>() else {
            return false;
        };
        let Some((packet, tag)) = sealed.split_last_chunk_mut::<TAG_BYTES>() else {
            return false;
        };
        // Reconstruct the full counter as the one with these low bytes that is nearest to the
        // expected value.
        let ahead = u16::from_le_bytes([*low, *high]).wrapping_sub(self.seen_to as u16) as i16;
        let counter = self.seen_to.wrapping_add_signed(ahead.into());
        if !self.is_new(counter) {
            return false;
        }
        let id = if self.is_device { GATEWAY } else { DEVICE };
        let piv = Piv::new(counter);
        let aad = Aad::new(id, piv.bytes());
        let nonce = nonce(&self.common_iv, id, &piv);
        let is_authentic = ccm::open(&self.receive_key, &nonce, aad.bytes(), packet, tag);
        if is_authentic {
            self.note_seen(counter);
        }
        is_authentic
    }

    fn is_new(&self, counter: u32) -> bool {
        let behind = self.seen_to.wrapping_sub(1).wrapping_sub(counter);
        counter >= self.seen_to || behind < REPLAY_WINDOW && self.seen >> behind & 1 == 0
    }

    fn note_seen(&mut self, counter: u32) {
        if counter >= self.seen_to {
            let by = counter - self.seen_to + 1;
            self.seen = self.seen.checked_shl(by).unwrap_or_default();
            self.seen_to = counter.saturating_add(1);
        }
        self.seen |= 1 << (self.seen_to.wrapping_sub(1).wrapping_sub(counter) & 31);
    }
}

/// Derives a key or IV with HKDF-SHA-256 (§3.2.1). `kind` holds the CBOR-encoded type and length
/// fields of `info`.
fn derive<const N: usize>(
    secret: &[u8],
    salt: &[u8],
    id: &[u8],
    context: &[u8],
    kind: &[u8],
) -> [u8; N] {
    let prk = hmac(salt, &[secret]);
    let (name, len) = kind
        .split_at_checked(kind.len().saturating_sub(1))
        .unwrap_or_default();
    // An array of id, context, algorithm 10, type and length.
    let info = [
        &[0x85, 0x40 | id.len() as u8],
        id,
        context,
        &[10],
        name,
        len,
        &[1],
    ];
    let okm = hmac(&prk, &info);
    let mut key = [0; N];
    key.iter_mut().zip(okm).for_each(|(to, from)| *to = from);
    key
}

/// Partial IV: the counter without leading zeros.
struct Piv {
    bytes: [u8; 4],
    from: usize,
}

impl Piv {
    fn new(counter: u32) -> Self {
        let zeros = (counter.leading_zeros() / 8) as usize;
        Self {
            bytes: counter.to_be_bytes(),
            from: zeros.min(3),
        }
    }

    fn bytes(&self) -> &[u8] {
        self.bytes.get(self.from..).unwrap_or_default()
    }
}

/// Builds the nonce of §5.2: the id's length, the id and the partial IV, XORed with the common IV.
fn nonce(common_iv: &[u8; 13], id: &[u8], piv: &Piv) -> [u8; 13] {
    let mut nonce = *common_iv;
    let [size, _, _, _, _, _, _, id_end, _, p0, p1, p2, p3] = &mut nonce;
    *size ^= id.len() as u8;
    // Ids have at most one byte here.
    *id_end ^= id.first().copied().unwrap_or_default();
    for (to, from) in [p0, p1, p2, p3].into_iter().zip(piv.bytes) {
        *to ^= from;
    }
    nonce
}

/// Additional data of §5.4, whose length depends on id and partial IV.
struct Aad {
    bytes: [u8; 26],
    len: usize,
}

impl Aad {
    fn new(id: &[u8], piv: &[u8]) -> Self {
        let (id_len, piv_len) = (id.len() as u8, piv.len() as u8);
        let head = [
            0x83, 0x68, b'E', b'n', b'c', b'r', b'y', b'p', b't', b'0', 0x40,
        ];
        // Version 1, algorithm 10, id, partial IV, no options.
        let array = [
            0x40 | (7 + id_len + piv_len),
            0x85,
            1,
            0x81,
            10,
            0x40 | id_len,
        ];
        let pieces = [&head[..], &array, id, &[0x40 | piv_len], piv, &[0x40]];
        let mut aad = Self {
            bytes: [0; 26],
            len: 0,
        };
        for (to, from) in aad.bytes.iter_mut().zip(pieces.into_iter().flatten()) {
            *to = *from;
            aad.len += 1;
        }
        aad
    }

    fn bytes(&self) -> &[u8] {
        self.bytes.get(..self.len).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests;
