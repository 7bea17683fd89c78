//! The plan of one partition as it is stored in the site's log.
//!
//! postcard stores fields and variants by position, so their order must never change.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::types::fingerprint;

/// The batches of a partition that may be in flight, stored so that a successor can resend
/// identical ones.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Plan {
    /// Central has everything before this local offset. The first entry begins here.
    pub mark: i64,
    /// The id of the topic at central, if the cluster reports one.
    pub topic_id: Option<[u8; 16]>,
    /// An offset at central that lies before the batches.
    pub search_from: Option<i64>,
    /// The producer id and epoch of the batches, or `None` without idempotence.
    pub producer: Option<(i64, i16)>,
    /// Each entry begins where the one before it ends.
    pub entries: Vec<Entry>,
    /// Local offsets that are excluded from the batches, because they are dead letters or already
    /// at central.
    pub left_out: Vec<Range<i64>>,
    /// Serialised separately after the plan, where older versions ignore it.
    #[serde(skip)]
    pub history: History,
}

/// The latest acknowledgement of a partition, and whether central has lost any of its records.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct History {
    /// The fingerprint of the cluster id.
    pub cluster: Option<u32>,
    /// The fingerprint of the topic's name at central.
    pub name: u32,
    pub receipt: Option<Receipt>,
    pub loss: Option<Loss>,
    /// Whether the topic has `LogAppendTime`, once an acknowledgement has shown that.
    pub has_append_time: Option<bool>,
}

/// The newest batch that central is known to have stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Receipt {
    /// The batch's offsets at central.
    pub offsets: Range<i64>,
    pub producer: Option<(i64, i16)>,
    /// The batch's base sequence number.
    pub sequence: i32,
    /// The batch's largest timestamp.
    pub stamp_ms: i64,
    /// False if central may have the batch with other timestamps.
    pub is_stamp_certain: bool,
}

/// How central came to lack records that it had acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Loss {
    OtherCluster,
    OtherTopic,
    Truncated,
}

/// A range of local offsets that is one batch, or that has nothing to send.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Entry {
    /// The exclusive end of the range.
    pub next: i64,
    pub records: u32,
    /// The number of undecodable records in the range.
    pub unreadable: u64,
    pub state: State,
    /// The timestamps of all entries are stored after the history.
    #[serde(skip)]
    pub stamps: Option<Stamps>,
}

/// The first and the largest timestamp of a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Stamps {
    pub first_ms: i64,
    pub max_ms: i64,
}

/// The sending state of an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum State {
    /// The entry is not sent under this plan.
    Unnumbered,
    /// The entry may have been sent with this first sequence number.
    Numbered(i32),
    /// Central has stored the entry's batch.
    Stored,
}

/// The versions of the stored format. New variants must be appended.
#[derive(Serialize, Deserialize)]
enum Format<P> {
    First(P),
}

impl Plan {
    pub fn to_bytes(&self) -> Vec<u8> {
        let stamps: Vec<_> = self.entries.iter().map(|entry| entry.stamps).collect();
        postcard::to_vec(&(Format::First(self), &self.history, stamps))
            .expect("a plan has only numbers and lists")
    }

    /// Decodes a plan. Returns `None` if a later version wrote it.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (Format::<Self>::First(mut plan), rest) = postcard::take_from_bytes(bytes).ok()?;
        let (history, stamps): (_, Vec<_>) = postcard::from_bytes(rest).unwrap_or_default();
        for (entry, stamps) in plan.entries.iter_mut().zip(stamps) {
            entry.stamps = stamps;
        }
        Some(Self { history, ..plan })
    }

    /// Whether the plan holds nothing worth storing besides `mark`.
    pub fn is_empty(&self) -> bool {
        let has_history = self.history.receipt.is_some() || self.history.loss.is_some();
        self.entries.is_empty() && self.left_out.is_empty() && !has_history
    }

    /// The entries with their local offsets.
    pub fn ranges(&self) -> impl Iterator<Item = (Range<i64>, &Entry)> {
        self.entries.iter().scan(self.mark, |from, entry| {
            Some((std::mem::replace(from, entry.next)..entry.next, entry))
        })
    }

    /// Whether central has lost records that it had acknowledged in the topic of this name.
    /// `topic_id` is that topic's present id, which reveals a loss that has not been noticed yet.
    pub fn shows_loss(&self, name: &str, topic_id: [u8; 16]) -> bool {
        let history = &self.history;
        let is_replaced = self.topic_id.is_some_and(|it| it != topic_id);
        history.name == fingerprint(name) && (history.loss.is_some() || is_replaced)
    }

    /// The local offsets of the batches that may be sent.
    pub fn batches(&self) -> impl Iterator<Item = Range<i64>> {
        let numbered = self.ranges();
        let numbered = numbered.filter(|(_, entry)| matches!(entry.state, State::Numbered(_)));
        numbered.map(|(offsets, _)| offsets)
    }
}

#[cfg(test)]
mod tests {
    use super::{Entry, Format, History, Loss, Plan, Receipt, Stamps, State};

    #[test]
    fn the_stored_bytes_of_a_plan_keep_their_meaning() {
        let entry = |next, records, unreadable, state| Entry {
            next,
            records,
            unreadable,
            state,
            stamps: None,
        };
        let plan = Plan {
            mark: 10,
            topic_id: Some([7; 16]),
            search_from: Some(50),
            producer: Some((3, 1)),
            entries: vec![
                entry(20, 8, 0, State::Numbered(4)),
                entry(22, 0, 2, State::Unnumbered),
                entry(30, 8, 0, State::Stored),
            ],
            left_out: vec![11..12, 14..15],
            history: History::default(),
        };
        let entries = [3, 40, 8, 0, 1, 8, 44, 0, 2, 0, 60, 8, 0, 2];
        let head = [&[0, 20, 1][..], &[7; 16], &[1, 100, 1, 6, 2]].concat();
        let bytes = [&head[..], &entries, &[2, 22, 24, 28, 30]].concat();
        assert_eq!(Plan::from_bytes(&bytes).as_ref(), Some(&plan));

        let history = [1, 9, 8, 1, 92, 100, 1, 6, 2, 0, 10, 1, 1, 2, 1, 0];
        let bytes = [&bytes[..], &history, &[3, 1, 12, 14, 0, 0]].concat();
        let Format::<Plan>::First(as_read_before) = postcard::from_bytes(&bytes).unwrap();
        assert_eq!(as_read_before, plan);
        let history = History {
            cluster: Some(9),
            name: 8,
            receipt: Some(Receipt {
                offsets: 46..50,
                producer: Some((3, 1)),
                sequence: 0,
                stamp_ms: 5,
                is_stamp_certain: true,
            }),
            loss: Some(Loss::Truncated),
            has_append_time: Some(false),
        };
        let mut plan = Plan { history, ..plan };
        plan.entries[0].stamps = Some(Stamps {
            first_ms: 6,
            max_ms: 7,
        });
        assert_eq!(plan.to_bytes(), bytes);
        assert_eq!(Plan::from_bytes(&bytes), Some(plan));
        assert_eq!(Plan::from_bytes(&[1, 0]), None);
    }
}
