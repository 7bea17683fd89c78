//! A proposal: requests of one gateway that go to the log together, in one frame.
//!
//! ```text
//! any gateway   requests ─▶ proposal 17                                 ─▶ outcomes
//! leader                        └─▶ offsets, one frame ─▶ log of every gateway ┘
//! ```
//! A gateway keeps a proposal until it sees the frame in the log. The frame is the only response:
//! it gives the offsets and lists what the leader left out. On its way to the leader and in the
//! spool, a proposal is encoded as a frame without batches.
//!
//! The leader builds the batches, because only it can remove duplicates before it assigns offsets.

mod provisional;

use std::borrow::Cow;

use bytes::Bytes;
use edge_log::{FRAME_LEVEL, Frame, FrameBuilder, FrameHeader, Item, TopicPartition};
use kafka_wire::RecordBatch;
use serde::{Deserialize, Serialize, Serializer};

pub(crate) use self::provisional::{FALLBACK, Settings};
use crate::model::age::Moment;
use crate::model::append::{AckLevel, AppendRequest, Change};
use crate::model::arrival::Arrival;
use crate::model::control::Control;
use crate::model::items::{Items, PackedItem};
pub use crate::model::omission::{LeftOut, Why};
use crate::model::state::ApplyError;

/// The append requests and control entries that one gateway submits together.
#[derive(Clone, Debug)]
pub(crate) struct Proposal {
    /// Store id of the gateway.
    pub store_id: u64,
    /// The gateway's boot id.
    pub boot_id: u64,
    /// Milliseconds since that boot.
    pub boot_ms: u64,
    /// The proposal's sequence number, which keeps increasing across restarts. The leader accepts
    /// each number once.
    pub number: u64,
    /// Control entries that no ticket waits for.
    pub notes: Vec<Control>,
    /// The requests, in order of arrival.
    pub requests: Vec<AppendRequest>,
    /// If the proposal has waited in the spool or through a stall, the gateway's wall clock
    /// when it was submitted. It travels in place of the site time, which is otherwise 0 and which
    /// older versions ignore.
    pub left_spool_ms: Option<i64>,
    /// When the requests arrived. Only a site of several gateways at level 11 or above needs it.
    pub arrival: Option<Arrival>,
    /// When another gateway's proposal reached the leader, by the leader's time since boot.
    pub received_ms: Option<u64>,
}

/// First byte of a request; control entries begin with their level, which is at least 1.
const REQUEST: u8 = 0;
/// First byte of an [`Arrival`].
const ARRIVAL: u8 = u8::MAX;

impl Proposal {
    /// Returns when the gateway built this proposal.
    pub fn built_at(&self) -> Moment {
        Moment {
            store_id: self.store_id,
            boot_id: self.boot_id,
            boot_ms: self.boot_ms,
        }
    }

    /// Encodes the proposal as a frame.
    pub fn encode(&self) -> Bytes {
        let header = FrameHeader {
            level: FRAME_LEVEL,
            proposer_term: 0,
            store_id: self.store_id,
            first_intake: self.number,
            site_time_ms: self.left_spool_ms.unwrap_or(0),
            boot_id: self.boot_id,
            boot_ms: self.boot_ms,
        };
        let bytes: usize = self.requests.iter().map(AppendRequest::bytes).sum();
        let mut frame = FrameBuilder::with_capacity(&header, bytes + 4096);
        if let Some(arrival) = &self.arrival {
            // Serialising plain data into memory fails only on a bug of ours.
            frame.push_control(&postcard::to_vec(&(ARRIVAL, arrival)).unwrap_or_default());
        }
        let notes = self.notes.iter();
        notes.for_each(|note| frame.push_control(&note.encode()));
        for request in &self.requests {
            frame.push_control(&pack(request));
        }
        frame.finish()
    }

    /// Decodes a proposal that `encode` produced.
    pub fn decode(data: Bytes) -> Result<Proposal, ApplyError> {
        let frame = Frame::decode(data).map_err(ApplyError::Frame)?;
        let header = frame.header();
        let mut proposal = Proposal {
            store_id: header.store_id,
            boot_id: header.boot_id,
            boot_ms: header.boot_ms,
            number: header.first_intake,
            notes: Vec::new(),
            requests: Vec::new(),
            left_spool_ms: (header.site_time_ms != 0).then_some(header.site_time_ms),
            arrival: None,
            received_ms: None,
        };
        for item in frame.items() {
            match item {
                Item::Control(bytes) if bytes.first() == Some(&REQUEST) => {
                    proposal.requests.push(unpack(&bytes)?);
                }
                Item::Control(bytes) if bytes.first() == Some(&ARRIVAL) => {
                    let arrival = postcard::from_bytes(&bytes[1..]);
                    proposal.arrival = Some(arrival.map_err(|_| unreadable())?);
                }
                Item::Control(bytes) => {
                    let note = Control::decode(&bytes).map_err(ApplyError::Control)?;
                    proposal.notes.push(note);
                }
                Item::Batch { .. } => return Err(unreadable()),
            }
        }
        Ok(proposal)
    }
}

/// The bit position in a proposal number at which the store's boot count begins.
pub const BOOT_SHIFT: u32 = 40;

/// Counts the records of the selected partitions in an encoded proposal. Returns `None` if it
/// cannot be decoded.
pub fn count_records(data: Bytes, is_counted: &dyn Fn(TopicPartition) -> bool) -> Option<u64> {
    let mut count = 0;
    for request in Proposal::decode(data).ok()?.requests {
        count += request
            .items
            .iter()
            .filter(|it| is_counted(it.partition))
            .count() as u64;
        for (_, batch) in request.batches.iter().filter(|(tp, _)| is_counted(*tp)) {
            count += u64::from(batch.record_count());
        }
    }
    Some(count)
}

/// The wire format of a request. It omits the acknowledgement level, which only the originating
/// gateway needs.
#[derive(Serialize, Deserialize)]
struct Packed<'a> {
    apart: bool,
    items: Vec<PackedItem>,
    #[serde(borrow)]
    parts: Raw<'a>,
    #[serde(borrow)]
    batches: Vec<(TopicPartition, Raw<'a>)>,
    #[serde(borrow)]
    changes: Vec<(Option<u32>, Raw<'a>)>,
}

/// Bytes that are serialised as one byte string instead of element by element.
#[derive(Deserialize)]
pub(crate) struct Raw<'a>(#[serde(borrow)] pub Cow<'a, [u8]>);

impl Serialize for Raw<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

fn pack(request: &AppendRequest) -> Vec<u8> {
    let (items, parts) = request.items.packed();
    let batches = request.batches.iter();
    let batches = batches.map(|(tp, batch)| (*tp, Raw(Cow::Borrowed(&**batch.bytes()))));
    let changes = request.changes.iter().map(|change| {
        let item = change.item.map(|item| item as u32);
        (item, Raw(Cow::Owned(change.entry.encode().into())))
    });
    let packed = Packed {
        apart: request.apart,
        items,
        parts: Raw(Cow::Owned(parts)),
        batches: batches.collect(),
        changes: changes.collect(),
    };
    // Serialising plain data into memory fails only on a bug of ours.
    postcard::to_vec(&(REQUEST, packed)).expect("a request can be encoded")
}

fn unpack(bytes: &Bytes) -> Result<AppendRequest, ApplyError> {
    let packed: Packed<'_> = postcard::from_bytes(&bytes[1..]).map_err(|_| unreadable())?;
    let items = Items::unpacked(packed.items, packed.parts.0.into_owned());
    let mut request = AppendRequest {
        items: items.ok_or_else(unreadable)?,
        apart: packed.apart,
        ..AppendRequest::records(Vec::new(), AckLevel::Disk)
    };
    for (tp, batch) in packed.batches {
        let batch = Bytes::copy_from_slice(&batch.0);
        let batch = RecordBatch::parse_stored(batch);
        let batch = batch.map_err(|error| ApplyError::Batch(error.to_string()))?;
        request.batches.push((tp, batch));
    }
    for (item, entry) in packed.changes {
        let entry = Control::decode(&entry.0).map_err(ApplyError::Control)?;
        let item = item.map(|item| item as usize);
        request.changes.push(Change { item, entry });
    }
    Ok(request)
}

fn unreadable() -> ApplyError {
    ApplyError::Batch("a proposal from another gateway is incomplete".to_owned())
}

#[cfg(test)]
mod tests;
