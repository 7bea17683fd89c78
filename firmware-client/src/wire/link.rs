//! Wraps packets in frames and unwraps them, for both the device and the gateway.
//!
//! Outside a session, a frame's checksum is seeded with 0. Inside one, it is seeded with the
//! session's salt, or the frame is sealed (encrypted) instead.

use super::Frame;
use super::frame::{CHECK_BYTES, checked};
#[cfg(feature = "seal")]
use crate::seal::{HEAD_BYTES, SEALED_HEAD, Sealer, TAG_BYTES};

/// The state needed to address and verify one device's frames.
#[derive(Clone, Default)]
pub struct Link {
    /// The device's address on a shared bus.
    pub address: Option<u8>,
    /// The seed for the checksums inside the session.
    pub salt: u32,
    /// Keys, if the session is sealed.
    #[cfg(feature = "seal")]
    pub sealer: Option<Sealer>,
}

/// Outcome of `Link::open`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Opened {
    /// The frame is for another device.
    Foreign,
    /// The frame is damaged, or belongs to another session.
    Damaged,
    /// The frame is valid, and its packet lies between these two offsets.
    Packet(usize, usize),
}

impl Link {
    /// Creates a link with no session yet.
    pub const fn new(address: Option<u8>) -> Self {
        Self {
            address,
            salt: 0,
            #[cfg(feature = "seal")]
            sealer: None,
        }
    }

    /// Starts a frame at the front of `buffer`. The flag says whether it belongs to the session.
    pub fn begin<'b>(&self, buffer: &'b mut [u8], in_session: bool) -> Frame<'b> {
        let frame = Frame::new(buffer, self.address);
        #[cfg(feature = "seal")]
        if let Some(sealer) = self.sealer.as_ref().filter(|_| in_session) {
            return frame.with(&sealer.head());
        }
        let _ = in_session;
        frame
    }

    /// Finishes a frame. Returns its encoded length, or `None` if it did not fit.
    pub fn finish(&mut self, frame: Frame<'_>, in_session: bool) -> Option<usize> {
        #[cfg(feature = "seal")]
        if let Some(sealer) = self.sealer.as_mut().filter(|_| in_session) {
            let head = HEAD_BYTES + usize::from(self.address.is_some());
            return frame.finish_sealed(head, |packet| sealer.seal(packet));
        }
        frame.finish(if in_session { self.salt } else { 0 })
    }

    /// Verifies a frame, and decrypts it if it is sealed. `is_outside` decides from the head byte
    /// whether the packet is sent outside a session.
    pub fn open(&mut self, frame: &mut [u8], is_outside: fn(u8) -> bool) -> Opened {
        let from = usize::from(self.address.is_some());
        if self.address.is_some() && frame.first().copied() != self.address {
            return Opened::Foreign;
        }
        let Some(head) = frame.get(from).copied() else {
            return Opened::Damaged;
        };
        let is_outside = is_outside(head);
        #[cfg(feature = "seal")]
        if let Some(sealer) = self.sealer.as_mut().filter(|_| !is_outside) {
            let sealed = frame.get_mut(from..).unwrap_or_default();
            let is_authentic = head == SEALED_HEAD && sealer.open(sealed);
            let packet = Opened::Packet(from + HEAD_BYTES, frame.len().saturating_sub(TAG_BYTES));
            return if is_authentic {
                packet
            } else {
                Opened::Damaged
            };
        }
        match checked(frame, if is_outside { 0 } else { self.salt }) {
            Some(_) => Opened::Packet(from, frame.len().saturating_sub(CHECK_BYTES)),
            None => Opened::Damaged,
        }
    }
}
