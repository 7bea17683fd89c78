//! Where each session stands in the log and in the spool, and what it has missed.
//!
//! This is the arithmetic of delivery, as a core without I/O, locks or a clock. The mailbox, the
//! catch-up and the store of sessions are its shells: they hold the locks, read the log, and write
//! the ledger. `docs/architecture.md` describes the path of a message and lists the invariants.

pub(crate) mod acknowledged;
pub(crate) mod backlog;
pub(crate) mod counts;
pub(crate) mod log_cursor;
pub(crate) mod mark;
pub(crate) mod moment;
pub(crate) mod progress;
mod recount;
mod removals;
pub(crate) mod spool_cursor;
pub(crate) mod spooled_ranges;

use edge_site::{LogPosition, TopicId, TopicPartition};

/// The frame in the position of a retained message that a new subscription gets. No real frame has
/// this index. Such a message is identified by its offset in `_retained` alone.
pub(crate) const RETAINED_FRAME: u64 = 0;

/// The position of the retained message at an offset of `_retained`, whose id is `topic`.
pub(crate) fn retained_position(topic: TopicId, offset: i64) -> LogPosition {
    LogPosition {
        frame: RETAINED_FRAME,
        partition: TopicPartition {
            topic,
            partition: 0,
        },
        offset,
    }
}

/// Whether this is the position of a retained message that a new subscription gets.
pub(crate) fn is_retained(position: LogPosition) -> bool {
    position.frame == RETAINED_FRAME
}
