//! Describes the records that a reader had to leave out.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

/// Why records are missing from an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The disk does not return them.
    Damaged,
    /// Their batch is intact, but has no valid records.
    Undecodable,
    /// Retention was faster than the reader.
    Deleted,
    /// The gateway is stopping.
    Stopping,
}

/// Records that a reader had to leave out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gap {
    /// Their topic, partition and offsets, if these are known.
    pub place: Option<(Arc<str>, u32, Range<i64>)>,
    /// The reason.
    pub cause: Cause,
}

impl Gap {
    pub(crate) fn somewhere(cause: Cause) -> Gap {
        Gap { place: None, cause }
    }
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.place {
            Some((topic, partition, Range { start, end })) if start + 1 == *end => {
                write!(f, "{topic}[{partition}]@{start}")?;
            }
            Some((topic, partition, Range { start, end })) => {
                write!(f, "{topic}[{partition}]@{start} to {}", end - 1)?;
            }
            None => f.write_str("a part of the log")?,
        }
        f.write_str(match self.cause {
            Cause::Damaged => ": damaged on the disk",
            Cause::Undecodable => ": the batch cannot be decoded",
            Cause::Deleted => ": deleted while the log was read",
            Cause::Stopping => ": the gateway is stopping",
        })
    }
}
