//! The state of a rule that is committed together with the moves of its cursor.

use bytes::Bytes;
use edge_log::TopicId;
use serde::{Deserialize, Serialize};

/// The most open windows whose first offsets are recorded, so that the state fits alongside any
/// cursor move.
const WINDOWS_MAX: usize = 2048;

/// The content of a rule's [`CursorMove::place`](crate::CursorMove::place). This type is part of
/// the stored format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RulePlace {
    /// Increases with each change, so that even a move that advances no offset is stored only once.
    pub version: u64,
    /// This id distinguishes the rule's stored windows from those of an earlier rule with the same
    /// name.
    pub id: u64,
    /// The topics that the rule reads and writes.
    pub topics: [TopicId; 2],
    /// The settings under which the rule built its stored state, as JSON.
    pub config: String,
    /// The partition and the first offset of each open window that the cursor has passed.
    pub windows: Vec<(u32, i64)>,
}

impl RulePlace {
    /// Decodes the stored form. Returns `None` for the empty value of a new cursor.
    pub fn decode(bytes: &[u8]) -> Option<RulePlace> {
        postcard::from_bytes(bytes).ok()
    }

    /// Whether a stored form names an input topic but no output topic, as that of a rule that
    /// publishes does. Only the first three fields are decoded, which needs no allocation.
    pub(crate) fn lacks_output_topic(bytes: &[u8]) -> bool {
        let head = postcard::take_from_bytes::<(u64, u64, [TopicId; 2])>(bytes);
        head.is_ok_and(|((_, _, [from, to]), _)| !from.is_nil() && to.is_nil())
    }

    /// Encodes the stored form.
    pub fn encode(&self) -> Bytes {
        postcard::to_vec(self).unwrap_or_default().into()
    }

    /// Records the first offset of a partition's open window. `None` means that the window is
    /// closed.
    pub fn set_window(&mut self, partition: u32, first: Option<i64>) {
        self.windows.retain(|(other, _)| *other != partition);
        let first = first.filter(|_| self.windows.len() < WINDOWS_MAX);
        self.windows.extend(first.map(|first| (partition, first)));
    }
}
