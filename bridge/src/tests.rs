//! The settings and the mapping by themselves, and the whole uplink between two doors.

mod doors;
mod settings;
