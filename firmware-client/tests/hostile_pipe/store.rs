//! The device's outbox in the simulation: in memory, or in a flash that lives in memory.

use std::cell::RefCell;
use std::convert::Infallible;
use std::rc::Rc;

use embedded_storage::nor_flash::{ErrorType, NorFlash, ReadNorFlash};
use firmware_client::outbox::{Entry, Flash, Full, Kept, Outbox, Ram};

/// The contents of a chip, which outlive the device's resets.
#[derive(Clone)]
pub struct Cells {
    bytes: Vec<u8>,
    pub erases: u32,
}

type Shared = Rc<RefCell<Cells>>;

struct Chip<const SECTOR: usize, const WORD: usize>(Shared);

impl<const SECTOR: usize, const WORD: usize> ErrorType for Chip<SECTOR, WORD> {
    type Error = Infallible;
}

impl<const SECTOR: usize, const WORD: usize> ReadNorFlash for Chip<SECTOR, WORD> {
    const READ_SIZE: usize = 1;

    fn read(&mut self, at: u32, bytes: &mut [u8]) -> Result<(), Infallible> {
        bytes.copy_from_slice(&self.0.borrow().bytes[at as usize..][..bytes.len()]);
        Ok(())
    }

    fn capacity(&self) -> usize {
        self.0.borrow().bytes.len()
    }
}

impl<const SECTOR: usize, const WORD: usize> NorFlash for Chip<SECTOR, WORD> {
    const WRITE_SIZE: usize = WORD;
    const ERASE_SIZE: usize = SECTOR;

    fn erase(&mut self, from: u32, to: u32) -> Result<(), Infallible> {
        let mut cells = self.0.borrow_mut();
        cells.erases += 1;
        cells.bytes[from as usize..to as usize].fill(0xff);
        Ok(())
    }

    fn write(&mut self, at: u32, bytes: &[u8]) -> Result<(), Infallible> {
        assert!((at as usize).is_multiple_of(WORD) && bytes.len().is_multiple_of(WORD));
        let words = &mut self.0.borrow_mut().bytes[at as usize..][..bytes.len()];
        assert!(words.iter().all(|byte| *byte == 0xff), "written twice");
        words.copy_from_slice(bytes);
        Ok(())
    }
}

type Mount = fn(Shared) -> Box<dyn Outbox>;

pub struct Store {
    outbox: Box<dyn Outbox>,
    chip: Option<(Shared, Mount)>,
}

impl Store {
    /// Outboxes on chips of real geometries, by the number of their sectors.
    pub const CHIPS: [fn(usize) -> Self; 6] = [
        Self::flash::<2048, 8, 8>,
        Self::flash::<2048, 2, 1>,
        Self::flash::<4096, 1, 8>,
        Self::flash::<8192, 16, 16>,
        Self::flash::<16_384, 4, 8>,
        Self::flash::<131_072, 32, 8>,
    ];

    pub fn ram() -> Self {
        Self {
            outbox: Box::new(Ram::<1024>::new()),
            chip: None,
        }
    }

    pub fn flash<const SECTOR: usize, const WORD: usize, const WORDS: usize>(
        sectors: usize,
    ) -> Self {
        let bytes = vec![0; sectors * SECTOR];
        Self::mounted(Rc::new(RefCell::new(Cells { bytes, erases: 0 })), |cells| {
            Box::new(Flash::<_, WORDS>::new(Chip::<SECTOR, WORD>(cells)))
        })
    }

    fn mounted(cells: Shared, mount: Mount) -> Self {
        Self {
            outbox: mount(cells.clone()),
            chip: Some((cells, mount)),
        }
    }

    pub fn cells(&self) -> Shared {
        self.chip.as_ref().unwrap().0.clone()
    }

    /// The store as the device finds it after a reset. Memory survives only if it is meant to.
    pub fn restarted(self, is_kept: bool) -> Self {
        match self.chip {
            Some((cells, mount)) => Self::mounted(cells, mount),
            None if is_kept => self,
            None => Self::ram(),
        }
    }
}

impl Outbox for Store {
    fn start(&mut self, random: [u8; 8]) -> Kept {
        self.outbox.start(random)
    }

    fn next_number(&self) -> u32 {
        self.outbox.next_number()
    }

    fn push(&mut self, entry: Entry, pieces: &[&[u8]]) -> Result<(), Full> {
        self.outbox.push(entry, pieces)
    }

    fn find(&mut self, from: u32) -> Option<Entry> {
        self.outbox.find(from)
    }

    fn read(&mut self, number: u32, into: &mut [u8]) -> Option<usize> {
        self.outbox.read(number, into)
    }

    fn free(&mut self, number: u32) {
        self.outbox.free(number);
    }

    fn renumber(&mut self, from: u32, by: u32) {
        self.outbox.renumber(from, by);
    }

    fn starts(&self) -> Option<u32> {
        self.outbox.starts()
    }

    fn note_start(&mut self) {
        self.outbox.note_start();
    }

    fn unsent_from(&self) -> u32 {
        self.outbox.unsent_from()
    }

    fn note_known(&mut self) {
        self.outbox.note_known();
    }

    fn note_received(&mut self, id: u32) {
        self.outbox.note_received(id);
    }
}
