//! An allocator that counts what the system's allocator really hands out.
//!
//! It leaves out the threads of the store, whose caches have their own share of the budget and
//! grow in steps of half a megabyte. A header in front of each block says how much was counted.

#![allow(unsafe_code)]

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The beginnings of the names of those threads.
const STORE_THREADS: [&[u8]; 4] = [b"storage", b"sled", b"log-", b"slice"];

static LIVE_BYTES: AtomicUsize = AtomicUsize::new(0);

/// The memory that is allocated now.
pub fn live_bytes() -> usize {
    LIVE_BYTES.load(Ordering::Relaxed)
}

thread_local! {
    static ALLOCATIONS: Cell<usize> = const { Cell::new(0) };
}

/// The number of blocks that the calling thread has ever allocated.
pub fn allocations_of_this_thread() -> usize {
    ALLOCATIONS.get()
}

fn is_store_thread() -> bool {
    thread_local! {
        static KNOWN: Cell<(u8, bool)> = const { Cell::new((0, false)) };
    }
    // A thread gets its name after its first few allocations.
    let (asked, is_store) = KNOWN.get();
    if asked == u8::MAX {
        return is_store;
    }
    let mut name = [0_u8; 16];
    // SAFETY: the kernel writes at most 16 bytes.
    unsafe { libc::prctl(libc::PR_GET_NAME, name.as_mut_ptr()) };
    let is_store = STORE_THREADS.iter().any(|start| name.starts_with(start));
    KNOWN.set((asked + 1, is_store));
    is_store
}

/// The layout with a header, and the size of that header.
fn with_header(layout: Layout) -> (Layout, usize) {
    let header = layout.align().max(16);
    let whole = Layout::from_size_align(layout.size() + header, header);
    (whole.unwrap(), header)
}

struct Counting;

// SAFETY: every block comes from the system's allocator, and goes back with the same layout. The
// header keeps the alignment.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ALLOCATIONS.set(ALLOCATIONS.get() + 1);
        let (whole, header) = with_header(layout);
        // SAFETY: the size is not zero, and the header lies within the block.
        unsafe {
            let block = System.alloc(whole);
            if block.is_null() {
                return block;
            }
            // The system's allocator has a header of one word, and a smallest block of four.
            let real = libc::malloc_usable_size(block.cast()) + size_of::<usize>() - header;
            let counted = usize::from(!is_store_thread()) * real.max(4 * size_of::<usize>());
            block.cast::<usize>().write(counted);
            LIVE_BYTES.fetch_add(counted, Ordering::Relaxed);
            block.add(header)
        }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        let (whole, header) = with_header(layout);
        // SAFETY: `alloc` made the pointer, with this header in front of it.
        unsafe {
            let block = pointer.sub(header);
            LIVE_BYTES.fetch_sub(block.cast::<usize>().read(), Ordering::Relaxed);
            System.dealloc(block, whole);
        }
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;
