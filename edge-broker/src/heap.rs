//! Memory: who allocates it, and how what is freed is kept.
//!
//! Called by `main` before anything else; beside `host::machine::kernel_clock` and the `meter` of
//! `uplink` the only place that is not safe Rust.

/// The allocator of the static programs, where musl's own is slow between threads and keeps more.
///
/// An idle gateway takes 12 MB instead of 38, ten thousand clients 75 instead of 120, and ten
/// publishers reach ten subscribers a tenth faster (measured on x86-64 with musl).
#[cfg(target_env = "musl")]
#[global_allocator]
static HEAP: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Sets how much of what was freed is kept.
///
/// sled frees its segment buffers of half a megabyte on other threads than those that took them.
/// In glibc all threads share one arena, or each would keep its own share of them: 125 MB instead
/// of 89 MB at full speed, and no message a second more. mimalloc gives memory back after 10 ms:
/// 81 MB, after its usual second 106 MB (`tests/bench/run memory speed`).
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
