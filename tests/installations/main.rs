//! The three installations in `examples`, each set up by its guide and then run with real servers
//! and all of its traffic at once, through faults in a drawn order.
//!
//! [`guide`] reads the printed blocks, [`machine`] types them into a shell, and [`owner`] judges by
//! what the owner can see. `EDGE_SEED` repeats an order of faults.

#![allow(clippy::unwrap_used, clippy::print_stdout)]

mod fleet;
mod guide;
mod home;
mod machine;
mod owner;
mod plant;
