//! The log's inputs and outputs: requests, ack levels and outcomes.
//!
//! These types are plain data. `core` processes the requests.

use std::num::NonZeroU32;

use edge_log::TopicPartition;
use kafka_wire::{Record, RecordBatch};

use crate::model::clients::ClientChange;
use crate::model::control::Control;
use crate::model::cursor::CursorMove;
use crate::model::error::Refused;
use crate::model::items::Items;
use crate::model::resend::ResendChange;
use crate::model::sessions::Session;

/// The two clocks, read by the shell and handed to the core.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Now {
    /// Milliseconds since boot; never goes back.
    pub mono_ms: u64,
    /// Wall clock, milliseconds since 1970; may be wrong and may jump.
    pub wall_ms: i64,
}

/// How far a message must have come before its ticket is completed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum AckLevel {
    /// In this gateway's queue, not yet written.
    Memory,
    /// Written and synced by this gateway, and committed.
    Disk,
    /// On the disks of two gateways or more.
    Site,
    /// Committed in the central cluster.
    Central,
}

settings::names!(AckLevel {
    Memory = "memory",
    Disk = "disk",
    Site = "site",
    Central = "central",
});

/// Records, encoded batches and changes that go into one frame, all or nothing unless `apart` is
/// set.
///
/// At most 1 MB in total, except a single larger batch alone.
#[derive(Clone, Debug)]
pub struct AppendRequest {
    /// Records that are not yet in a batch. The appender combines the records that are queued
    /// together into one batch per partition.
    pub items: Items,
    /// Batches from Kafka clients, stored unchanged except for the base offset and epoch. There may
    /// be at most one per producer and partition. A batch that its producer resends is not stored
    /// again.
    pub batches: Vec<(TopicPartition, RecordBatch)>,
    /// State changes that take effect together with the records.
    pub changes: Vec<Change>,
    /// The level at which the ticket completes. For levels above `disk`, the ticket waits only for
    /// the site's log, and [`Site::reach`](crate::Site::reach) waits for the rest.
    pub level: AckLevel,
    /// Whether the ticket must wait for the site's log. If not, and the level allows it, this
    /// gateway's spool is enough once the log has accepted nothing for a second. The offsets are
    /// then unknown.
    pub in_log: bool,
    /// Set for QoS 0. The request triggers no commit until `commit_interval_ms_relaxed` has passed.
    /// At [`AckLevel::Memory`] its ticket may be ignored, because a refusal is counted in the
    /// ledger.
    pub relaxed: bool,
    /// Whether the records are independent, such as those of several senders. A record that its
    /// topic rejects is then refused on its own and listed in [`Appended::refused`]. A refusal of
    /// the whole request is still an error.
    pub apart: bool,
    /// When the site's inbox was offered the request, as the low bits of the milliseconds since
    /// boot.
    pub offered_at: Option<NonZeroU32>,
}

/// Determines which commits of other senders make a request wait, so that it shares the next one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Urgency {
    /// The sender has waited for its quota, or the request is relaxed. Any commit delays the
    /// request.
    Throttled,
    /// The sender has paused by itself. Any commit delays the request, except those of throttled
    /// senders.
    Unhurried,
    /// No other sender's commit delays the request.
    #[default]
    Hurried,
}

impl AppendRequest {
    /// Records when the request is first offered, in milliseconds since boot.
    pub(crate) fn note_offered(&mut self, mono_ms: u64) {
        self.offered_at = self.offered_at.or(NonZeroU32::new(mono_ms as u32));
    }

    /// Dates the request back to the start of a stall, in which the gateway has not read it.
    pub(crate) fn note_stalled(&mut self, mono_ms: u64) {
        self.items.is_stalled = true;
        self.note_offered(mono_ms);
    }

    /// How long before `mono_ms` the request was first offered.
    pub(crate) fn waited_ms(&self, mono_ms: u64) -> u64 {
        let waited = |at: NonZeroU32| (mono_ms as u32).wrapping_sub(at.get()).cast_signed();
        u64::try_from(self.offered_at.map_or(0, waited)).unwrap_or(0)
    }

    /// Creates a request that appends unbatched records at an acknowledgement level. It is not
    /// relaxed.
    pub fn records(items: Vec<(TopicPartition, Record)>, level: AckLevel) -> Self {
        AppendRequest {
            items: items.into(),
            batches: Vec::new(),
            changes: Vec::new(),
            level,
            in_log: false,
            relaxed: false,
            apart: false,
            offered_at: None,
        }
    }

    /// Creates a request that writes only these changes to the disk.
    pub fn changes(changes: impl IntoIterator<Item = Change>) -> Self {
        AppendRequest {
            changes: changes.into_iter().collect(),
            ..AppendRequest::records(Vec::new(), AckLevel::Disk)
        }
    }

    /// Creates a request that appends finished batches at an acknowledgement level. It is not
    /// relaxed.
    pub fn batches(batches: Vec<(TopicPartition, RecordBatch)>, level: AckLevel) -> Self {
        AppendRequest {
            batches,
            in_log: true,
            ..AppendRequest::records(Vec::new(), level)
        }
    }

    /// Lets a gateway that is cut off discard the batches once their ticket is dropped, or when it
    /// restarts. Their sender repeats what was not acknowledged.
    pub fn withdrawable(mut self) -> Self {
        self.items.is_withdrawable = self.in_log && self.level > AckLevel::Memory;
        self
    }

    /// The partitions of the items, then those of the batches. The parts of a request are numbered
    /// in this order.
    pub(crate) fn partitions(&self) -> impl Iterator<Item = &TopicPartition> {
        let batches = self.batches.iter().map(|(tp, _)| tp);
        let items = self.items.iter().map(|item| &item.partition);
        items.chain(batches)
    }

    /// Returns the partition and size of each record, then of each batch.
    pub(crate) fn sizes(&self) -> impl Iterator<Item = (&TopicPartition, usize)> {
        let batches = self.batches.iter();
        let batches = batches.map(|(tp, batch)| (tp, batch.bytes().len()));
        let items = self.items.iter();
        let items = items.map(|item| (&item.partition, item.bytes()));
        items.chain(batches)
    }

    /// The bytes that the request counts against the queue's limit.
    pub fn bytes(&self) -> usize {
        let batches = self.batches.iter();
        let batches = batches.map(|(_, batch)| batch.bytes().len() + 32);
        let changes = self.changes.iter();
        let changes = changes.map(|change| change.entry.encoded_bytes());
        self.items.bytes() + batches.chain(changes).sum::<usize>()
    }

    /// Removes the records and batches at the positions in `removed`, which must be sorted, and the
    /// changes that belong to them.
    pub(crate) fn take_out(&mut self, removed: &[usize]) {
        if removed.is_empty() {
            return;
        }
        let stays = |number: usize| removed.binary_search(&number).is_err();
        let mut next = 0;
        let mut next_stays = || {
            next += 1;
            stays(next - 1)
        };
        self.items.retain(&mut next_stays);
        self.batches.retain(|_| next_stays());
        self.changes.retain(|change| change.item.is_none_or(stays));
        for item in self
            .changes
            .iter_mut()
            .filter_map(|change| change.item.as_mut())
        {
            *item -= removed.partition_point(|removed| *removed < *item);
        }
    }
}

/// Why `try_append` did not take a request.
#[derive(Debug)]
pub enum TryAppendError {
    /// The queue is full, so the request is handed back.
    Busy(AppendRequest),
    /// The request was refused, permanently or temporarily.
    Refused(Refused),
}

/// A change of the site's state that is committed in the same frame as some records, or not at all.
#[derive(Clone, Debug)]
pub struct Change {
    /// The position in the request of the record that the change belongs to. If that record is
    /// refused or left out, so is the change.
    pub(crate) item: Option<usize>,
    pub(crate) entry: Control,
}

impl Change {
    /// Advances central's progress to these offsets when the request's records are stored.
    pub fn forwarded(progress: Vec<(TopicPartition, i64)>) -> Change {
        let entry = Control::Forwarded { progress };
        Change { item: None, entry }
    }

    /// Moves a local cursor together with the records. The request is refused as
    /// [`Refused::Fenced`] unless the step begins at the cursor's current position.
    pub fn moved(step: CursorMove) -> Change {
        let entry = Control::Moved(step);
        Change { item: None, entry }
    }

    /// Changes which records are to be sent again.
    pub fn resend(change: ResendChange) -> Change {
        let entry = Control::Resend(change);
        Change { item: None, entry }
    }

    /// Creates or updates a client's persistent session, or ends it if `session` is `None`.
    pub fn session(client: String, session: Option<Session>) -> Change {
        let entry = Control::Session { client, session };
        Change { item: None, entry }
    }

    /// Applies several changes to the session of an MQTT client, in order.
    pub fn client_in_order(client: &str, changes: Vec<ClientChange>) -> Change {
        let client = client.to_owned();
        let entry = Control::Client { client, changes };
        Change { item: None, entry }
    }

    /// Changes the session of an MQTT client. With `item`, the change applies only if that record
    /// is stored.
    pub fn client(item: Option<usize>, client: &str, change: ClientChange) -> Change {
        let entry = Control::Client {
            client: client.to_owned(),
            changes: vec![change],
        };
        Change { item, entry }
    }

    /// Tags a record with its sequence number within one boot of a device, so that it is not stored
    /// twice, however it is resent. `item` is the record's position in the request, and `tp` is its
    /// partition.
    pub fn numbered(
        (item, tp): (usize, TopicPartition),
        (device, boot): (&str, u64),
        number: i64,
    ) -> Change {
        let entry = Control::Numbered {
            device: device.to_owned(),
            boot,
            from: number,
            to: number.saturating_add(1),
            partitions: vec![tp],
        };
        let item = Some(item);
        Change { item, entry }
    }
}

/// The outcome of a successful append.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Appended {
    /// The level reached.
    pub level: AckLevel,
    /// The offsets of `items`, followed by the base offsets of `batches`. The list is empty if the
    /// request is only in memory or in the spool. A duplicate batch has its original offset. A
    /// refused record and a device's duplicate have −1.
    pub offsets: Vec<i64>,
    /// The records of `items` that were refused individually, sorted by position.
    pub refused: Vec<RefusedRecord>,
}

impl Appended {
    /// Returns why this record was refused, or `None` if it was appended.
    pub fn refusal_of(&self, item: usize) -> Option<&Refused> {
        let at = self.refused.binary_search_by_key(&item, |one| one.item);
        at.ok().map(|at| &self.refused[at].why)
    }
}

/// A record that was refused individually, in a request with `apart` set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RefusedRecord {
    /// The record's position in `items`.
    pub item: usize,
    /// The partition that it was meant for.
    pub partition: TopicPartition,
    /// Why the record was refused.
    pub why: Refused,
}

impl RefusedRecord {
    pub(crate) fn of(item: usize, partition: TopicPartition, why: Refused) -> Self {
        RefusedRecord {
            item,
            partition,
            why,
        }
    }
}
