//! Estimates the memory that allocations and standard collections really use, for memory
//! accounting.
//!
//! The figures follow glibc's allocator and the standard library. The test `memory` compares them
//! with a counting allocator. mimalloc, which serves the small allocations, needs no header but
//! rounds up by as much as a quarter.

/// Memory of one allocation of this size, with the allocator's header and rounding.
pub const fn block_bytes(size: usize) -> usize {
    const WORD: usize = size_of::<usize>();
    match size {
        0 => 0,
        _ if size <= 3 * WORD => 4 * WORD,
        _ => (size + WORD).next_multiple_of(2 * WORD),
    }
}

/// Memory of a `HashMap` or `HashSet` with this capacity, without what its entries point to.
pub const fn table_bytes<Entry>(capacity: usize) -> usize {
    if capacity == 0 {
        return 0;
    }
    // The buckets are a power of two and never all in use. Each has one control byte.
    let buckets = (capacity + 1).next_power_of_two();
    block_bytes(buckets * (size_of::<Entry>() + 1) + 16)
}

/// Average memory of one entry in a large `HashMap`, which is about two thirds full.
pub const fn slot_bytes<Entry>() -> usize {
    (size_of::<Entry>() + 1) * 3 / 2
}

/// Memory of a `BTreeMap` or `BTreeSet` of this length, without what its entries point to.
pub const fn tree_bytes<Entry>(len: usize) -> usize {
    // A node has eleven slots. Keys inserted in order fill six of them, and random keys about
    // eight.
    let leaf = block_bytes(11 * size_of::<Entry>() + 16);
    match len {
        0 => 0,
        1..=11 => leaf,
        // The root, the other nodes, and the edges of the inner ones.
        _ => leaf + len * (leaf + 2 * size_of::<usize>()) / 7,
    }
}
