//! A simulated disk, for the simulations in this crate and in edge-site.

mod mem_disk;

pub use mem_disk::{Faults, MemClosed, MemDisk, MemSlice, MemStats};
