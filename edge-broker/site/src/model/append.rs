//! The log's inputs and outputs: requests, ack levels and outcomes.
//!
//! Plain data. How it gets there is `core`'s business.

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

/// Records, ready batches and changes that go into one frame, all or nothing unless `apart` says
/// otherwise.
///
/// At most 1 MB in total, except a single larger batch alone.
#[derive(Clone, Debug)]
pub struct AppendRequest {
    /// Single records; the appender builds one batch per partition from what waits together.
    pub items: Items,
    /// Batches of Kafka clients; stored as they are, only base offset and epoch are set. At most
    /// one of each producer and partition; one that its producer repeats is not stored again.
    pub batches: Vec<(TopicPartition, RecordBatch)>,
    /// Changes of the state that become true with the records.
    pub changes: Vec<Change>,
    /// When the ticket is spent. Above `disk` it waits for the site's log, and
    /// [`Site::reach`](crate::Site::reach) for the rest.
    pub level: AckLevel,
    /// The ticket waits for the site's log. Else, if the log takes nothing for a second and the
    /// level allows it, this gateway's spool is enough; offsets are not known then.
    pub in_log: bool,
    /// QoS 0: asks for no commit of its own before `commit_interval_ms_relaxed`. At
    /// [`AckLevel::Memory`] nobody has to follow its ticket: refused, it is in the loss ledger.
    pub relaxed: bool,
    /// Single records of several senders: one that its topic does not take is refused by itself,
    /// and [`Appended::refused`] says so. What refuses them all is an error as always.
    pub apart: bool,
}

/// Determines which commits of other senders make a request wait, so that it shares the next one.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Urgency {
    /// The request's sender has waited for its quota, or the request is relaxed. It waits behind
    /// all.
    Throttled,
    /// The request's sender has paused by itself. It waits behind all but those of throttled
    /// senders.
    Unhurried,
    /// The request waits behind none.
    #[default]
    Hurried,
}

impl AppendRequest {
    /// Records at a level, not relaxed.
    pub fn records(items: Vec<(TopicPartition, Record)>, level: AckLevel) -> Self {
        AppendRequest {
            items: items.into(),
            batches: Vec::new(),
            changes: Vec::new(),
            level,
            in_log: false,
            relaxed: false,
            apart: false,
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
    #[doc(hidden)]
    pub fn withdrawable(mut self) -> Self {
        self.items.is_withdrawable = self.in_log && self.level > AckLevel::Memory;
        self
    }

    /// Partitions of the items, then of the batches: this order numbers the parts of a request.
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

    /// Bytes that it counts in the queue.
    pub fn bytes(&self) -> usize {
        let batches = self.batches.iter();
        let batches = batches.map(|(_, batch)| batch.bytes().len() + 32);
        let changes = self.changes.iter();
        let changes = changes.map(|change| change.entry.encoded_bytes());
        self.items.bytes() + batches.chain(changes).sum::<usize>()
    }

    /// Takes records out by their numbers, ascending, and the changes that belong to them.
    pub(crate) fn take_out(&mut self, out: &[usize]) {
        if out.is_empty() {
            return;
        }
        let stays = |number: usize| out.binary_search(&number).is_err();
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
            *item -= out.partition_point(|out| *out < *item);
        }
    }
}

/// Why `try_append` did not take a request.
#[derive(Debug)]
pub enum TryAppendError {
    /// The queue is full; here is the request again.
    Busy(AppendRequest),
    /// Refused for good or for now.
    Refused(Refused),
}

/// A change of the site's state that comes with records: it is in their frame, or nowhere.
#[derive(Clone, Debug)]
pub struct Change {
    /// Number of the record that it belongs to. Refused or left out, the record takes it along.
    pub(crate) item: Option<usize>,
    pub(crate) entry: Control,
}

impl Change {
    /// Central needs nothing below these offsets any more, now that the records are there.
    pub fn forwarded(progress: Vec<(TopicPartition, i64)>) -> Change {
        let entry = Control::Forwarded { progress };
        Change { item: None, entry }
    }

    /// A local cursor moves with the records. The request is refused as [`Refused::Fenced`] unless
    /// the step begins where the cursor stands.
    pub fn moved(step: CursorMove) -> Change {
        let entry = Control::Moved(step);
        Change { item: None, entry }
    }

    /// The records that are to be sent again change. The site must be at `Level::RESEND`.
    #[doc(hidden)]
    pub fn resend(change: ResendChange) -> Change {
        let entry = Control::Resend(change);
        Change { item: None, entry }
    }

    /// A session of a client that may be away begins, moves on, or ends.
    pub fn session(client: String, session: Option<Session>) -> Change {
        let entry = Control::Session { client, session };
        Change { item: None, entry }
    }

    /// The session of an MQTT client changes in several ways, one after the other.
    pub fn client_in_order(client: &str, changes: Vec<ClientChange>) -> Change {
        let client = client.to_owned();
        let entry = Control::Client { client, changes };
        Change { item: None, entry }
    }

    /// The session of an MQTT client changes; with `item`, only if that record is stored.
    pub fn client(item: Option<usize>, client: &str, change: ClientChange) -> Change {
        let entry = Control::Client {
            client: client.to_owned(),
            changes: vec![change],
        };
        Change { item, entry }
    }

    /// The record is the one of this number that a device sent since one of its boots. Sent again,
    /// by whatever way, it is not stored again. `item` is its number in the request, and `tp` the
    /// partition that it goes to.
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

/// A spent ticket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Appended {
    /// The level reached.
    pub level: AckLevel,
    /// Offsets in the order of `items`, then base offsets in the order of `batches`;
    /// empty where none is known yet: in memory, and in the spool. A repeated batch has the offset
    /// of its first time. −1 for a record that was refused, and for one that a device repeats.
    pub offsets: Vec<i64>,
    /// Records of `items` that were refused by themselves, by their number, in order.
    pub refused: Vec<RefusedRecord>,
}

impl Appended {
    /// Returns why this record was refused, or `None` if it was appended.
    pub fn refusal_of(&self, item: usize) -> Option<&Refused> {
        let at = self.refused.binary_search_by_key(&item, |one| one.item);
        at.ok().map(|at| &self.refused[at].why)
    }
}

/// A record of a request whose records stand apart, and why it was not taken.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RefusedRecord {
    /// The record's number among the items.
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
