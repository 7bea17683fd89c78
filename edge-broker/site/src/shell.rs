//! The third layer: the threads around the core, their queues, and the handle that doors clone.
//!
//! ```text
//! site (the handle) ─▶ inbox ─▶ site_thread ─▶ jobs ─▶ storage_thread ─▶ inbox
//!     ▲                             │
//!     └──── shared, ticket ◀────────┘
//! ```
//! The queues know neither the threads nor the handle.

pub mod copy;
mod cursor_marks;
pub mod damaged_read;
mod frame_cache;
pub mod frame_reader;
mod inbox;
mod jobs;
mod lock;
mod log_reader;
mod notify;
mod shared;
pub mod site;
pub mod site_thread;
pub mod spool;
mod storage_thread;
pub mod ticket;
mod uncompressed;
pub mod watchers;
