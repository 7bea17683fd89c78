//! Detects OVER, the packet with which a device ends its turn on a shared bus, even if it arrives
//! during another device's turn.

use crate::wire::Up;
use crate::wire::cobs::{Cobs, Step};
use crate::wire::frame::{CHECK_BYTES, checked};

/// A decoder for frames no longer than OVER, which consists of an address, a head byte and a
/// checksum.
#[derive(Default)]
pub(super) struct TurnEnds {
    cobs: Cobs,
    frame: [u8; 2 + CHECK_BYTES],
    len: usize,
}

impl TurnEnds {
    /// Decodes one byte. If it completes an OVER frame, returns the sender's address.
    pub(super) fn push(&mut self, byte: u8) -> Option<u8> {
        match self.cobs.push(byte) {
            Step::Nothing => None,
            Step::Byte(byte) => {
                self.len = self.len.saturating_add(1);
                *self.frame.get_mut(self.len - 1)? = byte;
                None
            }
            Step::End | Step::Broken => {
                let frame = self.frame.get(..core::mem::take(&mut self.len))?;
                let (address, packet) = checked(frame, 0)?.split_first()?;
                matches!(Up::parse(packet)?, Up::Over { .. }).then_some(*address)
            }
        }
    }
}
