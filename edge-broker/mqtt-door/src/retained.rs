//! The last message of each topic that was published with the retain flag.
//!
//! Each is a record in the internal compacted topic `_retained`, with the MQTT topic as its key and
//! a null value if it was cleared. An in-memory index maps topics to offsets, and payloads are read
//! when a client subscribes. The dispatcher applies each committed frame to the index before
//! delivering it.
//!
//! ```text
//! frame            7      8          9
//! light            on     off        on
//! subscribed here           │
//! gets                   off, as a   on, live
//!                        retained one
//! ```
//!
//! So a client gets each message once. Messages committed before it subscribed arrive as retained,
//! and later ones live. If the dispatcher has not reached the subscription's position yet, the
//! client waits for it.

mod capacity;
mod in_memory;
mod index;
mod listing;
mod lookup;
mod record;
mod recovery;
mod site;
mod spooled;

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use base::lock;
use bytes::Bytes;
use edge_site::headers::PRESENCE;
use edge_site::{
    CommittedFrame, Held, RETAINED, ReadError, Recency, RecordBatch, RecordDate, Site, Stamp,
    Topic, TopicError, TopicPartition,
};
use kafka_wire::DECOMPRESSED_BYTES_MAX;
use smol::channel::{Receiver, Sender};

use self::index::PresenceRecord;
pub(crate) use self::index::{Found, PageLimits, RetainedIndex, Source};
pub(crate) use self::listing::PAGE;
pub use self::listing::{RetainedContent, RetainedInfo};
pub(crate) use self::lookup::message_in;
pub(crate) use self::record::{BIRTH_MARK, RetainedRecord, level_of, refuse_together};
use crate::codec::packet::QoS;
use crate::message::expiry::Expiry;
use crate::message::{MqttRecord, STAMP};
use crate::metrics::Monitor;
pub use crate::position::moment::Moment;
use crate::separation::topic::births::Dead;
use crate::spool::Spool;

/// The store of retained messages, shared by all connections.
pub(crate) struct Retained {
    site: Site,
    monitor: Arc<Monitor>,
    spool: Arc<Spool>,
    index_bytes_max: AtomicUsize,
    index: Mutex<RetainedIndex>,
    /// The memory of the index in the gateway's budget.
    held: Mutex<Held>,
    /// The memory of the last entry that the index had no capacity for.
    refused_bytes: AtomicUsize,
    expiry: Expiry,
    /// The time of the site, less the monotonic time of this process.
    site_offset_ms: Arc<AtomicI64>,
    /// Whether there are other gateways, so that retained messages get stamps.
    has_stamps: AtomicBool,
    /// Whether frames have dates, which are more exact than stamps.
    has_dates: AtomicBool,
    /// The tasks that wait until the index reaches a frame.
    awaited: Mutex<BTreeMap<u64, base::Broadcast>>,
    /// Signals when the index has presence records.
    presence_wakeup: (Sender<()>, Receiver<()>),
}

impl Retained {
    /// Creates an empty store whose index may use up to `index_bytes_max` bytes.
    pub(crate) fn new(
        site: Site,
        monitor: Arc<Monitor>,
        spool: Arc<Spool>,
        index_bytes_max: usize,
    ) -> Retained {
        Retained {
            held: Mutex::new(Held::of(site.memory().kept())),
            refused_bytes: AtomicUsize::new(0),
            expiry: Expiry::new(&monitor),
            site_offset_ms: Arc::default(),
            has_stamps: AtomicBool::new(false),
            has_dates: AtomicBool::new(false),
            site,
            monitor,
            spool,
            index_bytes_max: index_bytes_max.into(),
            index: Mutex::default(),
            awaited: Mutex::default(),
            presence_wakeup: smol::channel::bounded(1),
        }
    }

    /// The index, locked.
    pub(crate) fn index(&self) -> MutexGuard<'_, RetainedIndex> {
        lock(&self.index)
    }

    /// The topic of retained messages, once there is one.
    pub(crate) fn topic(&self) -> Option<Arc<Topic>> {
        self.site.topics().get(RETAINED).cloned()
    }

    /// Returns the topic `_retained`, creating it on first use.
    pub(crate) async fn create_topic(&self) -> Result<Arc<Topic>, TopicError> {
        if let Some(topic) = self.topic() {
            return Ok(topic);
        }
        // Retention is disabled, because an old retained message matters as much as a new one.
        let settings = [
            ("edge.forward", "false"),
            ("edge.when_full", "refuse"),
            ("retention.ms", "-1"),
            ("retention.bytes", "-1"),
        ];
        let settings = settings
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .into();
        self.site.ensure_topic_with(RETAINED, &settings).await
    }

    /// Applies a committed frame to the index. It is called in log order, before the frame is
    /// delivered. `proposal` is the number of this gateway's proposal in the frame, or 0 for none.
    /// Returns the frame's retained records, except the leader's copies of earlier ones.
    pub(crate) fn follow(&self, frame: &CommittedFrame, proposal: u64) -> Vec<Found> {
        let set_back = self.site.set_back();
        if let Some(site_ms) = set_back.monotonic_ms(frame.index, frame.site_time_ms) {
            self.note_site_time(site_ms);
        }
        let log = self.topic().map(|topic| topic.id);
        let batches = frame.batches.iter();
        let batches = batches.filter(|(partition, _)| Some(partition.topic) == log);
        let is_dated = frame.late.is_some() || self.has_dates.load(Ordering::Relaxed);
        let recency = is_dated.then(|| Recency::of_frame(frame, &set_back));
        let found = batches.flat_map(|(_, batch)| decode_records(batch, recency));
        let mut found: Vec<_> = found.collect();
        let mut index = self.index();
        if let Some(log) = log.filter(|_| !found.is_empty()) {
            index.follow(log);
        }
        let is_own = frame.last_append > 0 || frame.gateway == self.site.store_id();
        let own = is_own.then_some((proposal, frame.last_append));
        index.apply_frame(frame.index, own, &mut found);
        if !found.is_empty() {
            self.charge(&index);
            self.notify_presence(&index);
        }
        found.retain(|one| !one.date.stamp.is_copy());
        let reached = index.frame;
        drop(index);
        let mut awaited = lock(&self.awaited);
        while let Some(first) = awaited.first_entry().filter(|it| *it.key() <= reached) {
            first.remove().notify();
        }
        found
    }

    fn notify_presence(&self, index: &RetainedIndex) {
        if !index.presence.is_empty() {
            // If the channel is full, a wake-up is already pending.
            let _ = self.presence_wakeup.0.try_send(());
        }
    }

    /// Waits until [`Retained::take_presence`] may have something.
    pub(crate) async fn presence_changed(&self) {
        let _ = self.presence_wakeup.1.recv().await;
    }

    /// Takes the presence messages that have changed since the last call, keyed by topic.
    pub(crate) fn take_presence(&self) -> HashMap<Bytes, PresenceRecord> {
        std::mem::take(&mut self.index().presence)
    }

    /// Reads the log of retained messages from an offset on.
    pub(crate) async fn read(
        &self,
        offset: i64,
        bytes_max: usize,
    ) -> Result<Vec<RecordBatch>, ReadError> {
        let topic = self.index().log.ok_or(ReadError::UnknownTopic)?;
        let partition = TopicPartition {
            topic,
            partition: 0,
        };
        self.site.read(partition, offset, bytes_max).await
    }

    /// Waits until the index has everything that was committed by `moment`. This is cancel-safe.
    pub(crate) async fn caught_up(&self, moment: Moment) {
        let reached = {
            let index = self.index();
            if index.frame >= moment.frame {
                return;
            }
            let mut awaited = lock(&self.awaited);
            awaited.entry(moment.frame).or_default().next()
        };
        reached.await;
    }

    /// The current moment for a lookup. It lies before the frames that this gateway has missed, for
    /// as long as the dispatcher stands still there.
    pub(crate) fn now(&self) -> Moment {
        self.index().now(self.site.deliverable_index())
    }

    /// Waits until the index has every frame that is committed now, even a missed one.
    pub(crate) async fn await_committed(&self) {
        self.caught_up(Moment::after(self.site.committed_index()))
            .await;
    }
}

/// The records of a batch of `_retained`, with the recency of their frame if that is known.
fn decode_records(batch: &RecordBatch, recency: Option<Recency>) -> Vec<Found> {
    let Ok(records) = batch.decompress(DECOMPRESSED_BYTES_MAX) else {
        log::error!("a batch of retained messages cannot be decoded, so it is left out");
        return Vec::new();
    };
    let found = records.views().flatten().filter_map(|record| {
        let message = MqttRecord::new(record);
        let expiry_s = message.as_ref().and_then(MqttRecord::expiry_s);
        let (stamp, has_own_date) = Stamp::of(&record);
        let frame = recency.filter(|_| !has_own_date);
        let marks = || (record.headers()).filter_map(|it| it.1.filter(|_| it.0 == STAMP));
        let has_mark = |mark: &str| marks().any(|it| it == mark.as_bytes());
        let of_cleared = || has_mark(record::LIVE_MARK).then_some(QoS::AtMostOnce);
        let qos = message.as_ref().map(MqttRecord::qos);
        let mark = record.header(PRESENCE);
        let client = message.as_ref().map(|message| message.client_id);
        let presence = client.zip(mark).map(|(client, mark)| PresenceRecord {
            client: Bytes::copy_from_slice(client),
            mark: Bytes::copy_from_slice(mark),
        });
        Some(Found {
            presence: presence.map(Box::new),
            will: marks().find_map(Dead::parse),
            is_repeated_birth: has_mark(BIRTH_MARK),
            is_superseded: false,
            date: RecordDate { stamp, frame },
            offset: record.offset,
            is_message: record.value.is_some(),
            qos: qos.or_else(of_cleared).unwrap_or(QoS::AtLeastOnce),
            stored_ms: record.timestamp_ms,
            expiry_s,
            sender: records.bytes().slice_ref(client.unwrap_or_default()),
            payload: records.bytes().slice_ref(record.value.unwrap_or_default()),
            payload_bytes: record.value.map_or(0, <[u8]>::len) as u32,
            topic: records.bytes().slice_ref(record.key?),
        })
    });
    found.collect()
}
