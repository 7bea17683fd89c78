//! The device's outbox in the simulation: in memory, or in a flash that lives in memory.

use std::convert::Infallible;

use embedded_storage::nor_flash::{ErrorType, NorFlash, ReadNorFlash};
use firmware_client::outbox::{Entry, Flash, Full, Kept, Outbox, Ram};

const SECTOR: usize = 1024;

pub struct Chip(Vec<u8>);

impl ErrorType for Chip {
    type Error = Infallible;
}

impl ReadNorFlash for Chip {
    const READ_SIZE: usize = 1;

    fn read(&mut self, at: u32, bytes: &mut [u8]) -> Result<(), Infallible> {
        bytes.copy_from_slice(&self.0[at as usize..][..bytes.len()]);
        Ok(())
    }

    fn capacity(&self) -> usize {
        self.0.len()
    }
}

impl NorFlash for Chip {
    const WRITE_SIZE: usize = 4;
    const ERASE_SIZE: usize = SECTOR;

    fn erase(&mut self, from: u32, to: u32) -> Result<(), Infallible> {
        self.0[from as usize..to as usize].fill(0xff);
        Ok(())
    }

    fn write(&mut self, at: u32, bytes: &[u8]) -> Result<(), Infallible> {
        self.0[at as usize..][..bytes.len()].copy_from_slice(bytes);
        Ok(())
    }
}

#[expect(clippy::large_enum_variant, reason = "there is one of it")]
pub enum Store {
    Ram(Ram<1024>),
    Flash(Flash<Chip, 2>),
}

impl Store {
    pub fn ram() -> Self {
        Self::Ram(Ram::new())
    }

    pub fn flash() -> Self {
        Self::Flash(Flash::new(Chip(vec![0; 4 * SECTOR])))
    }

    /// The store as the device finds it after a reset. Memory survives only if it is meant to.
    pub fn restarted(self, is_kept: bool) -> Self {
        match self {
            Self::Flash(flash) => Self::Flash(Flash::new(flash.into_inner())),
            Self::Ram(ram) if is_kept => Self::Ram(ram),
            Self::Ram(_) => Self::ram(),
        }
    }

    fn inner(&mut self) -> &mut dyn Outbox {
        match self {
            Self::Ram(ram) => ram,
            Self::Flash(flash) => flash,
        }
    }
}

impl Outbox for Store {
    fn start(&mut self, random: [u8; 8]) -> Kept {
        self.inner().start(random)
    }

    fn next_number(&self) -> u32 {
        match self {
            Self::Ram(ram) => ram.next_number(),
            Self::Flash(flash) => flash.next_number(),
        }
    }

    fn push(&mut self, entry: Entry, pieces: &[&[u8]]) -> Result<(), Full> {
        self.inner().push(entry, pieces)
    }

    fn find(&mut self, from: u32) -> Option<Entry> {
        self.inner().find(from)
    }

    fn read(&mut self, number: u32, into: &mut [u8]) -> Option<usize> {
        self.inner().read(number, into)
    }

    fn free(&mut self, number: u32) {
        self.inner().free(number);
    }

    fn renumber(&mut self, from: u32, by: u32) {
        self.inner().renumber(from, by);
    }

    fn starts(&self) -> Option<u32> {
        match self {
            Self::Ram(outbox) => outbox.starts(),
            Self::Flash(outbox) => outbox.starts(),
        }
    }

    fn note_start(&mut self) {
        self.inner().note_start();
    }

    fn note_known(&mut self) {
        self.inner().note_known();
    }

    fn note_received(&mut self, id: u32) {
        self.inner().note_received(id);
    }
}
