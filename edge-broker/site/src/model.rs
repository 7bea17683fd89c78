//! The first layer: stored formats, the replicated state, and the plain values that the other
//! layers exchange. It knows nothing of the core or of threads.
//!
//! ```text
//! level, topics, ledger, clients, members, …  ◀─ control ◀─ state, append ◀─ proposal
//! ```
//! An arrow points to the modules that are imported. The other layers take the common names from
//! here.

pub mod age;
pub mod append;
pub(crate) mod arrival;
pub mod clients;
pub mod clock;
pub(crate) mod clock_steps;
pub(crate) mod collect;
pub mod commits;
pub mod committed_frame;
pub(crate) mod conditions;
pub mod config;
pub mod control;
pub mod coordinated;
pub mod cursor;
pub mod error;
pub mod headers;
pub mod heap;
pub mod items;
pub mod ledger;
pub mod level;
pub mod link_usage;
pub mod members;
pub mod memory;
pub(crate) mod notes;
pub mod omission;
pub mod proposal;
pub mod read_committed;
pub(crate) mod recency;
pub mod referee;
pub mod resend;
pub(crate) mod rule_checkpoint;
pub mod sessions;
pub(crate) mod set_back;
pub(crate) mod spooled_ranges;
pub mod state;
pub mod status;
pub mod topics;
pub(crate) mod waiting;

pub(crate) use self::{
    append::*, clock::*, config::*, control::*, error::*, ledger::*, link_usage::*, proposal::*,
    state::*, status::*, topics::*,
};
