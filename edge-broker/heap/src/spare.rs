//! Keeps a few large blocks that were just freed, for the next large messages.
//!
//! A fresh block costs a page fault for each of its pages, which takes several times as long as
//! filling it. Sizes are rounded up by at most a quarter, so that similar ones share their blocks.

use std::alloc::Layout;
use std::ptr::null_mut;
use std::sync::atomic::Ordering::{AcqRel, Relaxed};
use std::sync::atomic::{AtomicPtr, AtomicUsize};

use crate::SMALL_BYTES_MAX;

/// There are four sizes in each doubling, from 80 KiB to 2 MiB.
const STEPS: usize = 4;
const STEPS_IN_ALL: usize = 5 * STEPS;
/// Each exists with the alignment that every C library gives, and with that of sled's buffers.
const ALIGNS: [usize; 2] = [2 * align_of::<usize>(), 8192];
const SIZES: usize = ALIGNS.len() * STEPS_IN_ALL;
const BLOCKS_OF_SIZE_MAX: usize = 32;

/// One of the sizes in which blocks are kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Size(usize);

impl Size {
    /// The smallest that holds a large block, if there is one.
    pub fn of(layout: Layout) -> Option<Size> {
        let last = layout.size().saturating_sub(1);
        let doublings = (last / SMALL_BYTES_MAX).checked_ilog2()? as usize;
        let step_bytes = (SMALL_BYTES_MAX / STEPS) << doublings;
        let step = doublings * STEPS + last / step_bytes - STEPS;
        let align = ALIGNS.iter().position(|it| layout.align() <= *it)?;
        (step < STEPS_IN_ALL).then_some(Size(align * STEPS_IN_ALL + step))
    }

    /// The layout with which its blocks are allocated.
    pub fn layout(self) -> Layout {
        let (align, step) = (ALIGNS[self.0 / STEPS_IN_ALL], self.0 % STEPS_IN_ALL);
        let step_bytes = (SMALL_BYTES_MAX / STEPS) << (step / STEPS);
        let bytes = step_bytes * (STEPS + 1 + step % STEPS);
        Layout::from_size_align(bytes, align).expect("the sizes are small")
    }
}

/// The spare blocks. It takes no lock, so that it also works in a child process.
pub struct Spare {
    blocks: [[AtomicPtr<u8>; BLOCKS_OF_SIZE_MAX]; SIZES],
    bytes: AtomicUsize,
    pub bytes_max: AtomicUsize,
}

impl Spare {
    pub const fn new() -> Spare {
        Spare {
            blocks: [const { [const { AtomicPtr::new(null_mut()) }; BLOCKS_OF_SIZE_MAX] }; SIZES],
            bytes: AtomicUsize::new(0),
            bytes_max: AtomicUsize::new(0),
        }
    }

    pub fn take(&self, size: Size) -> Option<*mut u8> {
        let filled = (self.blocks[size.0].iter()).filter(|slot| !slot.load(Relaxed).is_null());
        let mut blocks = filled.map(|slot| slot.swap(null_mut(), AcqRel));
        let block = blocks.find(|block| !block.is_null())?;
        self.bytes.fetch_sub(size.layout().size(), Relaxed);
        Some(block)
    }

    /// Returns false if there is no room for the block.
    pub fn keep(&self, size: Size, block: *mut u8) -> bool {
        let bytes = size.layout().size();
        let fill = |slot: &AtomicPtr<u8>| {
            slot.compare_exchange(null_mut(), block, AcqRel, Relaxed)
                .is_ok()
        };
        let is_kept = self.bytes.fetch_add(bytes, Relaxed) + bytes <= self.bytes_max.load(Relaxed)
            && self.blocks[size.0].iter().any(fill);
        if !is_kept {
            self.bytes.fetch_sub(bytes, Relaxed);
        }
        is_kept
    }

    /// Takes the blocks out, one after the other.
    pub fn drain(&self) -> impl Iterator<Item = (*mut u8, Layout)> {
        let slots = (0..SIZES * BLOCKS_OF_SIZE_MAX).map(|at| Size(at / BLOCKS_OF_SIZE_MAX));
        let slots = slots.take_while(|_| self.bytes.load(Relaxed) > 0);
        slots.filter_map(|size| Some((self.take(size)?, size.layout())))
    }
}

#[cfg(test)]
mod tests {
    use std::ptr::without_provenance_mut;

    use super::*;

    fn size_of(bytes: usize) -> Option<Size> {
        Size::of(Layout::from_size_align(bytes, 1).unwrap())
    }

    #[test]
    fn a_size_holds_its_blocks_and_wastes_at_most_a_quarter() {
        for bytes in SMALL_BYTES_MAX + 1..=2 << 20 {
            let rounded = size_of(bytes).unwrap().layout().size();
            assert!((bytes..=bytes + bytes / 4).contains(&rounded), "{bytes}");
            assert_eq!(size_of(rounded), size_of(bytes));
        }
        assert_eq!([0, SMALL_BYTES_MAX, (2 << 20) + 1].map(size_of), [None; 3]);
        let aligned = |align| Size::of(Layout::from_size_align(1 << 20, align).unwrap());
        assert_eq!(aligned(128).unwrap().layout().align(), 8192);
        assert_eq!(aligned(16_384), None);
    }

    #[test]
    fn blocks_are_kept_up_to_the_limit_and_come_back_once() {
        let (spare, size) = (Spare::new(), size_of(1 << 20).unwrap());
        spare.bytes_max.store(8 << 20, Relaxed);
        let kept = (1..100).filter(|at| spare.keep(size, without_provenance_mut(*at)));
        assert_eq!(kept.count(), 8);
        assert_eq!(spare.take(size_of(1 << 19).unwrap()), None);
        assert_eq!(spare.take(size).unwrap().addr(), 1);
        let rest = spare.drain().map(|(block, _)| block.addr());
        assert!(rest.eq(2..=8));
        assert!(spare.keep(size, without_provenance_mut(1)));
    }
}
