//! Adapts flash that erases to zero in small pages, as in an STM32L0 or L1, to the outbox.
//!
//! Copy this file into your firmware, and pass `Inverted(partition)` to `Flash::new`.

use embedded_storage::nor_flash::{ErrorType, NorFlash, ReadNorFlash};

/// The bytes that are inverted at a time. The chip's write unit has to divide it.
const PIECE_BYTES: usize = 32;

/// A driver that stores every bit inverted, so that erased bytes read as `0xff`.
pub struct Inverted<F>(pub F);

/// A buffer that is as aligned as those of the outbox.
#[repr(align(32))]
struct Piece([u8; PIECE_BYTES]);

impl<F: ErrorType> ErrorType for Inverted<F> {
    type Error = F::Error;
}

impl<F: ReadNorFlash> ReadNorFlash for Inverted<F> {
    const READ_SIZE: usize = F::READ_SIZE;

    fn read(&mut self, offset: u32, bytes: &mut [u8]) -> Result<(), F::Error> {
        self.0.read(offset, bytes)?;
        bytes.iter_mut().for_each(|byte| *byte = !*byte);
        Ok(())
    }

    fn capacity(&self) -> usize {
        self.0.capacity()
    }
}

impl<F: NorFlash> NorFlash for Inverted<F> {
    const WRITE_SIZE: usize = {
        assert!(PIECE_BYTES.is_multiple_of(F::WRITE_SIZE));
        F::WRITE_SIZE
    };

    /// The outbox begins each sector with 64 bytes of its own, and a message has to fit into the
    /// rest. So several pages form one sector.
    const ERASE_SIZE: usize = 1024_usize.next_multiple_of(F::ERASE_SIZE);

    fn erase(&mut self, from: u32, to: u32) -> Result<(), F::Error> {
        self.0.erase(from, to)
    }

    fn write(&mut self, mut offset: u32, bytes: &[u8]) -> Result<(), F::Error> {
        let mut buffer = Piece([0; PIECE_BYTES]);
        for piece in bytes.chunks(PIECE_BYTES) {
            let inverted = &mut buffer.0[..piece.len()];
            for (to, from) in inverted.iter_mut().zip(piece) {
                *to = !*from;
            }
            self.0.write(offset, inverted)?;
            offset += piece.len() as u32;
        }
        Ok(())
    }
}
