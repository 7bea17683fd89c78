//! Memory: who allocates it, and how what is freed is kept.
//!
//! It is a package of its own, because `cargo install` optimises the program's package for size.
//! Beside `host::machine::kernel_clock` and the `meter` of `uplink`, it is the only place that is
//! not safe Rust.

#[cfg(target_env = "gnu")]
mod by_size;

#[cfg(target_env = "gnu")]
#[global_allocator]
static HEAP: by_size::BySize = by_size::BySize;

/// The allocator of the static programs, where musl's own is slow between threads and keeps more.
///
/// An idle gateway takes 12 MB instead of 38, ten thousand clients 75 instead of 120, and ten
/// publishers reach ten subscribers a tenth faster (measured on x86-64 with musl).
#[cfg(target_env = "musl")]
#[global_allocator]
static HEAP: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Sets how much of what was freed is kept. `main` calls it before anything else.
///
/// sled frees its segment buffers of half a megabyte on other threads than those that took them.
/// In glibc all threads share one arena, or each would keep its own share of them. Where mimalloc
/// has these buffers, it gives memory back after 10 ms instead of a second. Each of the two saves
/// about a fifth of the memory at full speed (`tests/bench/run memory`).
#[allow(unsafe_code)]
pub fn keep_little() {
    #[cfg(target_env = "gnu")]
    // SAFETY: mallopt takes two integers and touches the allocator's own settings only; no other
    // thread runs yet. It may refuse: then memory is used as before.
    unsafe {
        libc::mallopt(libc::M_ARENA_MAX, 1);
    }
    #[cfg(target_env = "musl")]
    // SAFETY: the same holds for mimalloc, which ignores numbers that it does not know.
    unsafe {
        /// `mi_option_purge_delay` in mimalloc.h.
        const PURGE_DELAY: libmimalloc_sys::mi_option_t = 15;
        libmimalloc_sys::mi_option_set(PURGE_DELAY, 10);
    }
}

/// Turns transparent huge pages off for this process. Where the kernel uses them everywhere, an
/// idle gateway with mimalloc would take 62 MB instead of 12.
///
/// mimalloc and Rust's runtime touch the heap before `main`, so this is a constructor. Those with a
/// lower number run first, and that of mimalloc has 101 or none.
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
/// what `ulimit -d` allows, and leave nothing for glibc. This is a constructor, too.
#[cfg(target_env = "gnu")]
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
