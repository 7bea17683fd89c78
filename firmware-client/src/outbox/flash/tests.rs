//! A flash that can lose its power in the middle of a write or an erase, and the outbox on it.

mod erased_to_zero;
mod starts;

use core::cell::Cell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::vec::Vec;

use embedded_storage::nor_flash::{
    ErrorType, NorFlash, NorFlashError, NorFlashErrorKind, ReadNorFlash,
};

use super::*;

const SECTOR: usize = 512;
const SECTORS: usize = 4;

/// It reads, writes and erases in these units, and only by way of aligned buffers.
struct Simulated<const READ: usize = 4, const WRITE: usize = 8, const ERASE: usize = SECTOR> {
    bytes: Vec<u8>,
    erased: Vec<u32>,
    /// Bytes that can be written or erased until the power fails.
    power: Rc<Cell<usize>>,
    noise: u32,
}

#[derive(Debug)]
struct NoPower;

impl NorFlashError for NoPower {
    fn kind(&self) -> NorFlashErrorKind {
        NorFlashErrorKind::Other
    }
}

impl<const R: usize, const W: usize, const E: usize> ErrorType for Simulated<R, W, E> {
    type Error = NoPower;
}

impl Simulated {
    fn new() -> Self {
        Self::of_bytes(SECTOR * SECTORS)
    }
}

impl<const R: usize, const W: usize, const E: usize> Simulated<R, W, E> {
    fn of_bytes(len: usize) -> Self {
        let power = Rc::new(Cell::new(usize::MAX));
        Self {
            bytes: std::vec![0x5a; len],
            erased: std::vec![0; len / E],
            power,
            noise: 1,
        }
    }

    fn noise(&mut self) -> u8 {
        self.noise = self
            .noise
            .wrapping_mul(1_664_525)
            .wrapping_add(1_013_904_223);
        (self.noise >> 24) as u8
    }

    /// Changes bytes one by one. The byte at which the power fails gets any value.
    fn change(
        &mut self,
        at: u32,
        len: usize,
        change: impl Fn(usize, u8) -> u8,
    ) -> Result<(), NoPower> {
        for done in 0..len {
            let place = at as usize + done;
            self.power.set(self.power.get().saturating_sub(1));
            let old = self.bytes[place];
            if self.power.get() == 0 {
                self.bytes[place] = change(done, old) ^ self.noise();
                return Err(NoPower);
            }
            self.bytes[place] = change(done, old);
        }
        Ok(())
    }
}

fn check_access(unit: usize, at: u32, bytes: &[u8]) {
    assert!((at as usize).is_multiple_of(unit) && bytes.len().is_multiple_of(unit));
    assert!(bytes.as_ptr().addr().is_multiple_of(32), "not aligned");
}

impl<const R: usize, const W: usize, const E: usize> ReadNorFlash for Simulated<R, W, E> {
    const READ_SIZE: usize = R;

    fn read(&mut self, at: u32, bytes: &mut [u8]) -> Result<(), NoPower> {
        check_access(R, at, bytes);
        bytes.copy_from_slice(&self.bytes[at as usize..][..bytes.len()]);
        Ok(())
    }

    fn capacity(&self) -> usize {
        self.bytes.len()
    }
}

impl<const R: usize, const W: usize, const E: usize> NorFlash for Simulated<R, W, E> {
    const WRITE_SIZE: usize = W;
    const ERASE_SIZE: usize = E;

    fn erase(&mut self, from: u32, to: u32) -> Result<(), NoPower> {
        assert!(from.is_multiple_of(E as u32) && to.is_multiple_of(E as u32));
        self.erased[from as usize / E] += 1;
        self.change(from, (to - from) as usize, |_, _| 0xff)
    }

    fn write(&mut self, at: u32, bytes: &[u8]) -> Result<(), NoPower> {
        check_access(W, at, bytes);
        let old = &self.bytes[at as usize..][..bytes.len()];
        assert!(
            self.power.get() == 0 || old.iter().all(|b| *b == 0xff),
            "written twice: {at}"
        );
        self.change(at, bytes.len(), |done, _| bytes[done])
    }
}

type Tested = Flash<Simulated, 2>;

fn push(outbox: &mut impl Outbox, payload: &[u8]) -> Result<u32, Full> {
    let number = outbox.next_number();
    let (level, queued_ms) = (Level::Disk, Some(5));
    outbox.push(
        Entry {
            number,
            topic: 3,
            level,
            has_key: false,
            queued_ms,
        },
        &[payload],
    )?;
    Ok(number)
}

fn read(outbox: &mut impl Outbox, number: u32) -> Vec<u8> {
    let mut bytes = [0; 200];
    let len = outbox.read(number, &mut bytes).unwrap();
    bytes[..len].to_vec()
}

fn all(outbox: &mut impl Outbox) -> Vec<(u32, Vec<u8>)> {
    let (mut at, mut found) = (0, Vec::new());
    while let Some(entry) = outbox.find(at) {
        found.push((entry.number, read(outbox, entry.number)));
        at = entry.number + 1;
    }
    found
}

#[test]
fn messages_outlive_a_reset() {
    let mut outbox = Tested::new(Simulated::new());
    assert!(!outbox.start([1; 8]).is_known);
    for payload in [&b"one"[..], b"two", &[7; 100]] {
        push(&mut outbox, payload).unwrap();
    }
    outbox.note_known();
    outbox.note_received(9);
    assert_eq!(outbox.find(1).unwrap().queued_ms, Some(5));
    let mut outbox = Tested::new(outbox.into_inner());
    let kept = outbox.start([2; 8]);
    assert_eq!(
        kept,
        Kept {
            boot: [1; 8],
            received: 9,
            is_known: true
        }
    );
    let expected = [
        (0, b"one".to_vec()),
        (1, b"two".to_vec()),
        (2, std::vec![7; 100]),
    ];
    assert_eq!(all(&mut outbox), expected);
    assert_eq!(
        outbox.find(1).unwrap().queued_ms,
        None,
        "the clock began anew"
    );
    assert_eq!(outbox.next_number(), 3);
    let mut outbox = Tested::new(outbox.into_inner()).keep_ages(true);
    outbox.start([2; 8]);
    assert_eq!(outbox.find(1).unwrap().queued_ms, Some(5));
}

#[test]
fn a_boot_value_that_was_used_gets_new_numbers() {
    let mut outbox = Tested::new(Simulated::new());
    outbox.start([0; 8]);
    push(&mut outbox, b"one").unwrap();
    outbox.renumber(0, 100);
    push(&mut outbox, b"two").unwrap();
    let mut outbox = Tested::new(outbox.into_inner());
    outbox.start([0; 8]);
    assert_eq!(
        all(&mut outbox),
        [(100, b"one".to_vec()), (101, b"two".to_vec())]
    );
}

/// A device filled its flash before any gateway answered. There was no room for the note that one
/// did, so after a reset the device gave new numbers to messages that the gateway had.
#[test]
fn a_full_outbox_still_notes_that_a_gateway_welcomed_it() {
    for len in [1, 20, 100, 200] {
        let mut outbox = Tested::new(Simulated::new());
        outbox.start([1; 8]);
        while push(&mut outbox, &std::vec![7; len]).is_ok() {}
        outbox.note_known();
        let mut outbox = Tested::new(outbox.into_inner());
        assert!(outbox.start([2; 8]).is_known, "messages of {len} bytes");
        assert!(!all(&mut outbox).is_empty());
    }
}

/// A full outbox had no room for the note about a command, which ran again after a reset.
#[test]
fn a_full_outbox_still_notes_commands() {
    for len in [1, 20, 100, 200] {
        let mut outbox = Tested::new(Simulated::new());
        outbox.start([1; 8]);
        outbox.note_known();
        while push(&mut outbox, &std::vec![7; len]).is_ok() {}
        for id in 1..8 {
            outbox.note_received(id);
            outbox = Tested::new(outbox.into_inner());
            assert_eq!(outbox.start([2; 8]).received, id, "messages of {len} bytes");
        }
    }
}

#[test]
fn two_sectors_are_enough_after_a_torn_record() {
    let mut flash = Simulated::new();
    flash.bytes.truncate(2 * SECTOR);
    let power = flash.power.clone();
    let mut outbox = Tested::new(flash);
    outbox.start([1; 8]);
    power.set(20);
    assert!(push(&mut outbox, &[7; 40]).is_err());
    power.set(usize::MAX);
    let mut outbox = Tested::new(outbox.into_inner());
    outbox.start([2; 8]);
    push(&mut outbox, &[7; 40]).unwrap();
    assert_eq!(all(&mut outbox).len(), 1);
}

/// The gateway would acknowledge a message with a used number, and not store it.
#[test]
fn no_number_returns_if_the_power_fails_while_the_last_messages_are_erased() {
    let flash = Simulated::of_bytes(2 * SECTOR);
    let power = flash.power.clone();
    let mut outbox = Tested::new(flash);
    outbox.start([1; 8]);
    push(&mut outbox, b"one").unwrap();
    (1..20).for_each(|id| outbox.note_received(id));
    power.set(SECTOR / 2);
    outbox.free(0);
    assert_eq!(power.replace(usize::MAX), 0);
    let mut outbox = Tested::new(outbox.into_inner());
    outbox.start([2; 8]);
    assert_eq!(outbox.next_number(), 1);
}

#[test]
fn a_full_outbox_says_so_and_sectors_wear_equally() {
    let mut outbox = Tested::new(Simulated::new());
    outbox.start([1; 8]);
    let mut pushed = 0;
    while push(&mut outbox, &[1; 40]).is_ok() {
        pushed += 1;
    }
    assert!(pushed >= 20, "{pushed}");
    for _ in 0..2000 {
        let first = outbox
            .find(0)
            .map_or(outbox.next_number(), |entry| entry.number);
        outbox.free(first);
        while push(&mut outbox, &[1; 40]).is_ok() {}
    }
    let erased = outbox.into_inner().erased;
    assert!(
        erased.iter().max().unwrap() - erased.iter().min().unwrap() <= 1,
        "{erased:?}"
    );
}

#[test]
fn nothing_is_lost_when_the_power_fails() {
    cut_power::<4, 8, SECTOR>(3000, SECTOR * SECTORS);
}

/// Pages of 64 bytes in small rows, serial flash in pages of 256, and pages that are erased singly.
#[test]
fn drivers_with_large_units_lose_nothing_either() {
    cut_power::<1, 64, 256>(100, 2048);
    cut_power::<4, 256, 4096>(20, 16_384);
    cut_power::<16, 512, 512>(20, 16_384);
    cut_power::<128, 4, 1024>(50, 4096);
}

/// Random work with power cuts: all that was taken and not freed is there, in order, and unchanged.
fn cut_power<const R: usize, const W: usize, const E: usize>(seeds: u64, flash_bytes: usize) {
    for seed in 0..seeds {
        let mut dice = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
        let mut roll = |end: u64| {
            dice ^= dice << 13;
            dice ^= dice >> 7;
            dice ^= dice << 17;
            (dice >> 11) % end
        };
        let flash = Simulated::<R, W, E>::of_bytes(flash_bytes);
        let power = flash.power.clone();
        let mut outbox = Flash::<_, 2>::new(flash);
        outbox.start([1; 8]);
        let mut waiting: VecDeque<(u32, Vec<u8>)> = VecDeque::new();
        for _ in 0..6 {
            power.set(roll(flash_bytes as u64 * 3 / 2) as usize);
            while power.get() > 0 {
                let payload = std::vec![roll(256) as u8; roll(90) as usize];
                match push(&mut outbox, &payload) {
                    Ok(number) => waiting.push_back((number, payload)),
                    Err(Full) if waiting.is_empty() => assert_eq!(power.get(), 0, "seed {seed}"),
                    Err(Full) => {
                        let at = roll(waiting.len().min(5) as u64) as usize;
                        outbox.free(waiting.remove(at).unwrap().0);
                    }
                }
                if roll(8) == 0 {
                    outbox.note_received(1);
                }
            }
            power.set(usize::MAX);
            outbox = Flash::new(outbox.into_inner());
            assert_eq!(outbox.start([2; 8]).boot, [1; 8], "seed {seed}");
            let found = all(&mut outbox);
            // Freed messages may be there again; the gateway knows them.
            let missing = waiting.iter().find(|message| !found.contains(message));
            assert_eq!(missing, None, "seed {seed}");
            assert!(found.is_sorted(), "seed {seed}");
            waiting = found.into();
        }
    }
}
