//! The allocator, and its settings for how much freed memory it retains.
//!
//! It is a package of its own, because `cargo install` optimises the program's package for size.
//! Beside `host::machine::kernel_clock` and the `meter` of `uplink`, it is the only place that is
//! not safe Rust.

mod by_size;
mod spare;

pub use by_size::{keep_spare_blocks, release_spare_blocks};

/// Larger blocks come from the C library.
const SMALL_BYTES_MAX: usize = 64 << 10;

#[global_allocator]
static HEAP: by_size::BySize = by_size::BySize;

/// Limits how much freed memory the allocators retain. `main` calls it before anything else.
///
/// glibc maps every large block, and its threads share one arena. mimalloc gives memory back after
/// 100 ms instead of a second. Fresh pages cost some time at full speed, but without these settings
/// the heap would keep the size of its largest burst (`tests/bench/run burst`).
#[allow(unsafe_code)]
pub fn limit_retained_memory() {
    #[cfg(target_env = "gnu")]
    for (option, value) in [
        (libc::M_ARENA_MAX, 1),
        (libc::M_MMAP_THRESHOLD, SMALL_BYTES_MAX as i32),
    ] {
        // SAFETY: mallopt takes two integers and touches the allocator's own settings only; no
        // other thread runs yet. It may refuse: then memory is used as before.
        unsafe { libc::mallopt(option, value) };
    }
    // SAFETY: the same holds for mimalloc, which ignores numbers that it does not know.
    unsafe {
        /// `mi_option_purge_delay` in mimalloc.h.
        const PURGE_DELAY: libmimalloc_sys::mi_option_t = 15;
        libmimalloc_sys::mi_option_set(PURGE_DELAY, 100);
    }
}

/// Turns transparent huge pages off for this process. Where the kernel uses them everywhere, an
/// idle gateway with mimalloc would take 62 MB instead of 12.
///
/// mimalloc and Rust's runtime touch the heap before `main`, so this is an ELF constructor.
/// Constructors with a lower priority number run first, and mimalloc's has 101 or no number.
#[allow(unsafe_code)]
#[used]
// SAFETY: the section holds pointers to C functions, and this one only makes a system call.
#[unsafe(link_section = ".init_array.00100")]
static NO_HUGE_PAGES: extern "C" fn() = {
    extern "C" fn disable() {
        // An emulator may refuse, which only costs memory.
        let _ = rustix::thread::disable_transparent_huge_pages(true);
    }
    disable
};

/// Lets mimalloc make memory writable only when it needs it. It would otherwise take a gigabyte of
/// what `ulimit -d` allows, and leave nothing for large blocks. This is a constructor, too.
#[allow(unsafe_code)]
#[used]
// SAFETY: as above. mimalloc takes options before its start, and no other thread runs yet.
#[unsafe(link_section = ".init_array.00100")]
static COMMIT_ON_DEMAND: extern "C" fn() = {
    extern "C" fn enable() {
        /// `mi_option_arena_eager_commit` in mimalloc.h.
        const ARENA_EAGER_COMMIT: libmimalloc_sys::mi_option_t = 4;
        unsafe { libmimalloc_sys::mi_option_set(ARENA_EAGER_COMMIT, 0) };
    }
    enable
};
