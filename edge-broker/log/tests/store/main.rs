//! The store as its callers see it: one program, because each one costs a link.

#![allow(clippy::unwrap_used, missing_docs)]

mod compaction;
mod faults;
mod import;
mod journal;
mod model;
mod reading;
mod rescue;
mod retention;
mod starts;
mod support;
mod together;
