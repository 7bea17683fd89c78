//! The allocator: mimalloc for small blocks, and the C library for large ones.
//!
//! A message needs several small blocks, which one thread allocates and another frees. The C
//! library takes a lock for each, and one long-lived block keeps the free memory below it resident.
//! mimalloc, on the other hand, retains megabytes per thread for each size of large block. The C
//! library maps each large block separately, so its memory returns to the kernel when it is freed.
//! Only a few are kept as spares, for up to a second.

use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::LazyLock;
use std::sync::atomic::Ordering;

use libmimalloc_sys::mi_malloc;
use mimalloc::MiMalloc;
use rustix::process::{Resource, getrlimit};

use crate::SMALL_BYTES_MAX;
use crate::spare::{Size, Spare};

/// The largest block that mimalloc serves in this process. `ulimit -d` also counts the pages that
/// mimalloc has released, which would add 30 MB. Under such a limit, glibc serves all but the
/// smallest blocks.
static BOUNDARY_BYTES: LazyLock<usize> = LazyLock::new(|| {
    match cfg!(target_env = "gnu") && getrlimit(Resource::Data).current.is_some() {
        true => 1 << 10,
        false => SMALL_BYTES_MAX,
    }
});

/// From this size on, a block is zeroed by returning its pages to the kernel. sled has 6 MB of
/// zeroed tables per slice and touches only a few of their pages, but the C library may write to
/// all of them. The C library of the static builds clears even fresh pages, including sled's 20 MB
/// of histograms.
const SPARSE_BYTES_MIN: usize = match cfg!(target_env = "gnu") {
    true => 2 << 20,
    false => 256 << 10,
};

/// A multiple of every supported page size.
const PAGE_BYTES_MAX: usize = 64 << 10;

static SPARE: Spare = Spare::new();

/// The size in which a large block is kept as a spare. None is under `ulimit -d`.
fn spare_size(layout: Layout) -> Option<Size> {
    Size::of(layout).filter(|_| *BOUNDARY_BYTES == SMALL_BYTES_MAX)
}

/// Lets freed blocks of up to this size together wait for their next use.
pub fn keep_spare_blocks(bytes_max: usize) {
    SPARE.bytes_max.store(bytes_max, Ordering::Relaxed);
}

/// Returns the spare blocks to the kernel. A gateway calls it every second.
#[allow(unsafe_code)]
pub fn release_spare_blocks() {
    // SAFETY: each block came from the C library with this layout, and nobody else has it.
    (SPARE.drain()).for_each(|(block, layout)| unsafe { System.dealloc(block, layout) });
}

/// Chooses the allocator by the size of a block.
pub struct BySize;

// SAFETY: callers pass a block's actual size, so it returns to the allocator that it came from.
// A block that can become a spare always has the layout of its `Size`. `realloc` moves every block
// that is or becomes small, or such a one.
#[allow(unsafe_code)]
unsafe impl GlobalAlloc for BySize {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        match layout.size() <= *BOUNDARY_BYTES {
            // Each block is aligned to a word, and asking for an alignment takes a slower path.
            true if layout.align() <= align_of::<usize>() => unsafe {
                mi_malloc(layout.size()).cast()
            },
            true => unsafe { MiMalloc.alloc(layout) },
            false => match spare_size(layout) {
                Some(size) => {
                    (SPARE.take(size)).unwrap_or_else(|| unsafe { System.alloc(size.layout()) })
                }
                None => unsafe { System.alloc(layout) },
            },
        }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        if layout.size() <= *BOUNDARY_BYTES {
            return unsafe { MiMalloc.alloc_zeroed(layout) };
        }
        let layout = spare_size(layout).map_or(layout, Size::layout);
        if layout.size() < SPARSE_BYTES_MIN {
            return unsafe { System.alloc_zeroed(layout) };
        }
        let block = unsafe { System.alloc(layout) };
        if !block.is_null() {
            unsafe { clear(block, layout.size(), libc::MADV_DONTNEED) };
        }
        block
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        match layout.size() <= *BOUNDARY_BYTES {
            true => unsafe { MiMalloc.dealloc(block, layout) },
            false => match spare_size(layout) {
                Some(size) if SPARE.keep(size, block) => {}
                size => unsafe { System.dealloc(block, size.map_or(layout, Size::layout)) },
            },
        }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, bytes: usize) -> *mut u8 {
        let wanted = unsafe { Layout::from_size_align_unchecked(bytes, layout.align()) };
        let is_large = layout.size().min(bytes) > *BOUNDARY_BYTES;
        match (spare_size(layout), spare_size(wanted)) {
            (Some(size), Some(same)) if size == same => block,
            (None, None) if is_large => unsafe { System.realloc(block, layout, bytes) },
            _ => unsafe {
                let moved = self.alloc(wanted);
                if !moved.is_null() {
                    moved.copy_from_nonoverlapping(block, layout.size().min(bytes));
                    self.dealloc(block, layout);
                }
                moved
            },
        }
    }
}

/// Zeroes a block, using `madvise` with `advice` to discard its whole pages instead of writing to
/// them. A probe byte verifies the discard, because QEMU may report success and do nothing.
///
/// # Safety
/// The caller owns the block, which has at least [`SPARSE_BYTES_MIN`].
#[allow(unsafe_code)]
unsafe fn clear(block: *mut u8, bytes: usize, advice: libc::c_int) {
    let start = block.addr().next_multiple_of(PAGE_BYTES_MAX) - block.addr();
    let end = bytes - (bytes - start) % PAGE_BYTES_MAX;
    // SAFETY: all of this lies within the block, whose pages are private and anonymous.
    unsafe {
        block.add(end - 1).write_volatile(1);
        let is_discarded = libc::madvise(block.add(start).cast(), end - start, advice) == 0
            && block.add(end - 1).read_volatile() == 0;
        let rest = if is_discarded { end } else { start };
        block.write_bytes(0, start);
        block.add(rest).write_bytes(0, bytes - rest);
    }
}

#[cfg(test)]
mod tests {
    use std::hint::black_box;

    use super::*;

    #[derive(Clone, Copy, Debug, PartialEq)]
    #[repr(align(128))]
    struct Aligned(usize);

    #[test]
    #[allow(unsafe_code)]
    fn a_large_zeroed_block_is_not_resident_although_its_memory_was_used() {
        // After a large block was freed, glibc by default takes the next ones from its heap.
        for _ in 0..2 {
            black_box(vec![1_u8; 2 * SPARSE_BYTES_MIN]);
        }
        let mut block = black_box(vec![0_u8; SPARSE_BYTES_MIN]);
        let skipped = block.as_ptr().align_offset(PAGE_BYTES_MAX);
        let (page, mut flags) = (block[skipped..].as_mut_ptr(), 1);
        // SAFETY: the call writes one byte for its one page.
        assert_eq!(unsafe { libc::mincore(page.cast(), 1, &raw mut flags) }, 0);
        assert_eq!(flags & 1, 0);
        assert!(block.iter().all(|byte| *byte == 0));
    }

    #[test]
    #[allow(unsafe_code)]
    fn a_block_is_cleared_whether_the_kernel_follows_ignores_or_refuses_the_advice() {
        for advice in [libc::MADV_DONTNEED, libc::MADV_NORMAL, -1] {
            let mut block = vec![1_u8; SPARSE_BYTES_MIN + 7];
            // SAFETY: the block is large enough, and belongs to this test.
            unsafe { clear(block.as_mut_ptr(), block.len(), advice) };
            assert!(block.iter().all(|byte| *byte == 0), "{advice}");
        }
    }

    #[test]
    fn a_block_keeps_its_contents_through_all_sizes_and_a_zeroed_one_is_never_a_dirty_spare() {
        keep_spare_blocks(8 << 20);
        let all = Vec::from_iter((0..3 << 20).map(|at: u32| (at % 251) as u8));
        let lengths = (0..all.len()).step_by(9973);
        let mut block = Vec::new();
        for length in lengths.clone().chain(lengths.rev()) {
            block.extend_from_slice(&all[block.len().min(length)..length]);
            block.truncate(length);
            block.shrink_to_fit();
            assert!(block == all[..length], "{length}");
            drop(black_box(block.clone()));
            assert!(black_box(vec![0_u8; length]) == [0].repeat(length));
        }
        release_spare_blocks();
    }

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
