//! Tells whether retention has passed the place at which an earlier answer was cut.
//!
//! The gateway keeps nothing between two answers, and the log does not remember where its deleted
//! records were. So a bookmark has the sum of the starts of those partitions that begin behind it.
//! Retention cannot delete a record from there on without raising that sum, and it leaves the sum
//! alone as long as each partition that it trims keeps an earlier record.

use edge_site::{LogPosition, TopicPartition};
use serde::{Deserialize, Serialize};

use crate::{Selection, Snapshot};

/// Where a later reader goes on, at any gateway of the site.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Bookmark {
    pub position: LogPosition,
    starts_behind: i64,
}

/// The first offset of each partition, at the moment when a reader began.
pub(crate) struct Starts {
    snapshot: Snapshot,
    offsets: Vec<(TopicPartition, i64)>,
}

impl Starts {
    pub fn of(selection: &Selection) -> Starts {
        let parts = selection.parts.iter();
        Starts {
            snapshot: selection.snapshot.clone(),
            offsets: parts.map(|(tp, part)| (*tp, part.offsets.start)).collect(),
        }
    }

    /// Marks the position of a record. It blocks.
    pub fn bookmark(&self, position: LogPosition) -> Bookmark {
        let log = self.snapshot.log().ok();
        let is_behind = |&&(partition, offset): &&(TopicPartition, i64)| {
            let found = log.as_ref().and_then(|log| {
                let frame = log.first_frame(&[(partition, offset)], i64::MIN).ok()??;
                Some(LogPosition {
                    frame,
                    partition,
                    offset,
                })
            });
            found.is_none_or(|start| start > position)
        };
        let trimmed = self.offsets.iter().filter(|(_, offset)| *offset > 0);
        let behind = trimmed.filter(is_behind).map(|(_, offset)| *offset);
        Bookmark {
            position,
            starts_behind: behind.fold(0, i64::wrapping_add),
        }
    }

    /// Whether records from a bookmark on may have been deleted since it was made. It blocks.
    pub fn have_passed(&self, bookmark: Bookmark) -> bool {
        let mut partitions = self.offsets.iter().map(|(tp, _)| *tp);
        !partitions.any(|tp| tp == bookmark.position.partition)
            || self.bookmark(bookmark.position) != bookmark
    }
}
