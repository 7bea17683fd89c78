//! The example's adapter on a chip like the STM32L0, which erases to zero in pages of 128 bytes.

#[path = "../../../../examples/inverted_flash.rs"]
mod inverted_flash;

use inverted_flash::Inverted;

use super::*;

const PAGE: usize = 128;

struct Stm32l0(Vec<u8>);

impl ErrorType for Stm32l0 {
    type Error = NorFlashErrorKind;
}

impl ReadNorFlash for Stm32l0 {
    const READ_SIZE: usize = 1;

    fn read(&mut self, at: u32, bytes: &mut [u8]) -> Result<(), Self::Error> {
        bytes.copy_from_slice(&self.0[at as usize..][..bytes.len()]);
        Ok(())
    }

    fn capacity(&self) -> usize {
        self.0.len()
    }
}

impl NorFlash for Stm32l0 {
    const WRITE_SIZE: usize = 4;
    const ERASE_SIZE: usize = PAGE;

    fn erase(&mut self, from: u32, to: u32) -> Result<(), Self::Error> {
        assert!(from.is_multiple_of(PAGE as u32) && to.is_multiple_of(PAGE as u32));
        self.0[from as usize..to as usize].fill(0);
        Ok(())
    }

    fn write(&mut self, at: u32, bytes: &[u8]) -> Result<(), Self::Error> {
        check_access(Self::WRITE_SIZE, at, bytes);
        let cells = &mut self.0[at as usize..][..bytes.len()];
        assert!(cells.iter().all(|cell| *cell == 0), "written twice: {at}");
        cells.copy_from_slice(bytes);
        Ok(())
    }
}

/// Three outages of 48 wakes each take the outbox around its 16 kB.
#[test]
fn the_adapted_chip_holds_a_reading_of_each_wake() {
    let reading = |number: u32| [number as u8; 100];
    let mut chip = Inverted(Stm32l0(std::vec![0; 16 * 1024]));
    for number in 0..3 * 48 {
        let mut outbox: Flash<_> = Flash::new(chip);
        outbox.start([1; 8]);
        assert_eq!(push(&mut outbox, &reading(number)), Ok(number));
        if number % 48 == 47 {
            for waiting in number - 47..=number {
                let mut bytes = [0; 100];
                assert_eq!(outbox.read(waiting, &mut bytes), Some(100));
                assert_eq!(bytes, reading(waiting));
                outbox.free(waiting);
            }
        }
        chip = outbox.into_inner();
    }
}
