//! The allocator of a program that is linked with glibc: mimalloc for small blocks only.
//!
//! A message takes several small blocks, which one thread allocates and another one frees. In
//! glibc's single arena each of them takes a lock. Large blocks stay there, because mimalloc either
//! keeps them for each thread or has their pages cleared again and again.

use std::alloc::{GlobalAlloc, Layout, System};

use libmimalloc_sys::mi_malloc;
use mimalloc::MiMalloc;

const SMALL_BYTES_MAX: usize = 1 << 10;

/// Chooses the allocator by the size of a block.
pub struct BySize;

// SAFETY: callers name a block with the size that it has, so it returns to the allocator that it
// came from. `realloc` moves every block that is or becomes small.
#[allow(unsafe_code)]
unsafe impl GlobalAlloc for BySize {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        match layout.size() <= SMALL_BYTES_MAX {
            // Each block is aligned to a word, and asking for an alignment takes a slower path.
            true if layout.align() <= align_of::<usize>() => unsafe {
                mi_malloc(layout.size()).cast()
            },
            true => unsafe { MiMalloc.alloc(layout) },
            false => unsafe { System.alloc(layout) },
        }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        match layout.size() <= SMALL_BYTES_MAX {
            true => unsafe { MiMalloc.alloc_zeroed(layout) },
            false => unsafe { System.alloc_zeroed(layout) },
        }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        match layout.size() <= SMALL_BYTES_MAX {
            true => unsafe { MiMalloc.dealloc(block, layout) },
            false => unsafe { System.dealloc(block, layout) },
        }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, bytes: usize) -> *mut u8 {
        match layout.size().min(bytes) <= SMALL_BYTES_MAX {
            false => unsafe { System.realloc(block, layout, bytes) },
            true => unsafe {
                let moved = self.alloc(Layout::from_size_align_unchecked(bytes, layout.align()));
                if !moved.is_null() {
                    moved.copy_from_nonoverlapping(block, layout.size().min(bytes));
                    self.dealloc(block, layout);
                }
                moved
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::SMALL_BYTES_MAX;

    #[derive(Clone, Copy, Debug, PartialEq)]
    #[repr(align(128))]
    struct Aligned(usize);

    #[test]
    fn a_block_keeps_its_contents_and_alignment_when_it_changes_its_allocator() {
        let all: Vec<_> = (0..SMALL_BYTES_MAX / 64).map(Aligned).collect();
        let mut block = Vec::new();
        for length in (1..=all.len()).chain((1..all.len()).rev()) {
            block.resize(length, all[length - 1]);
            block.shrink_to_fit();
            assert_eq!(block, all[..length]);
            assert_eq!(block.as_ptr().addr() % 128, 0);
        }
    }
}
