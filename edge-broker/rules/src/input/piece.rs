//! Reads pieces of a partition, and decodes each of them once for all rules.
//!
//! Most rules want few of the MQTT topics in their input. So a decoded batch lists the topic of
//! each record, and a rule parses only the records that it wants.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use base::{background, lock};
use edge_site::headers::{ClientMarks, READ_BY};
use edge_site::{Held, OnDamage, ReadError, RecordBatch, Site, Topic, TopicPartition};
use kafka_wire::{DECOMPRESSED_BYTES_MAX, RecordsBytes};
use routes::{Routes, Viewer};
use smol::lock::OnceCell;

use crate::expr::Topics;

/// Work on up to this many bytes is done inline. More would stall other tasks, so it runs on a
/// blocking thread.
pub const INLINE_BYTES_MAX: usize = 4 << 10;
/// A piece ends with the batch that takes it beyond this size in memory.
const PIECE_BYTES_MAX: usize = 2 << 20;
/// The most memory for pieces that other rules may still want, and at most a 16th of the doors'.
const SHARED_BYTES_MAX: usize = 8 << 20;
const SHARED_COUNT_MAX: usize = 256;
const SHARED_FOR: Duration = Duration::from_secs(1);

/// Consecutive batches of one partition.
pub struct Piece {
    pub offsets: Range<i64>,
    pub batches: Vec<Arc<Decoded>>,
    held: Held,
}

/// A batch without its compression.
pub struct Decoded {
    pub offsets: Range<i64>,
    pub client_marks: Option<ClientMarks>,
    /// Whether the timestamps are from a gateway's clock, and not from that of a Kafka client.
    pub has_gateway_time: bool,
    /// The result of `Site::spool_clock_behind_ms`.
    pub spool_clock_behind_ms: Option<i64>,
    pub records: Option<RecordsBytes>,
    pub entries: Vec<Entry>,
    /// The MQTT topics of all entries, one after the other.
    topics: Vec<u8>,
    /// The offsets at its end whose records cannot be decoded.
    pub undecodable: Range<i64>,
}

/// What a rule has to know of a record in order to leave it out.
pub struct Entry {
    pub offset: i64,
    /// The place of the record in `records`.
    pub place: usize,
    /// The size of this record and all before it.
    bytes_to: u32,
    topic: Range<u32>,
    topic_hash: u32,
    /// Whether every rule counts it as read. It is not imported, or a message of a rule.
    is_ordinary: bool,
}

impl Decoded {
    fn new(batch: &RecordBatch, viewer: &Viewer<'_>, behind_ms: Option<i64>) -> Decoded {
        let has_gateway_time = !batch.is_of_client() || batch.header().is_log_append_time();
        let offsets = batch.base_offset()..batch.next_offset();
        let is_marker = batch.header().is_control();
        let records = (!is_marker).then(|| batch.decompress(DECOMPRESSED_BYTES_MAX).ok());
        let mut is_whole = records.as_ref().is_none_or(Option::is_some);
        let (records, mut entries, mut topics) = (records.flatten(), Vec::new(), Vec::new());
        let mut bytes_to = 0;
        for (place, record) in records.iter().flat_map(RecordsBytes::placed_views) {
            let Ok(record) = record else {
                is_whole = false;
                break;
            };
            let (view, start) = (viewer.view(record), topics.len() as u32);
            topics.extend_from_slice(view.topic().unwrap_or_default());
            let is_special = view.is_published_by_rule() || view.is_history();
            bytes_to += record.parts().bytes() as u32;
            entries.push(Entry {
                offset: record.offset,
                place,
                bytes_to,
                topic_hash: Topics::hash(&topics[start as usize..]),
                topic: start..topics.len() as u32,
                is_ordinary: !is_special && record.header(READ_BY).is_none(),
            });
        }
        let decoded_to = entries.last().map_or(offsets.start, |last| last.offset + 1);
        Decoded {
            undecodable: if is_whole {
                0..0
            } else {
                decoded_to..offsets.end
            },
            offsets,
            client_marks: batch.client_marks(),
            has_gateway_time,
            spool_clock_behind_ms: behind_ms.filter(|_| has_gateway_time),
            records,
            entries,
            topics,
        }
    }

    /// The number of the first entry from an offset on.
    pub fn entry_at(&self, offset: i64) -> usize {
        self.entries.partition_point(|it| it.offset < offset)
    }

    /// The numbers of the entries from an offset on that concern a rule with these topics.
    pub fn select(&self, from: i64, topics: Option<&Topics>) -> Vec<u32> {
        let mut numbers = Vec::new();
        let first = self.entry_at(from);
        for (number, entry) in (first as u32..).zip(&self.entries[first..]) {
            let topic = || &self.topics[entry.topic.start as usize..entry.topic.end as usize];
            if !entry.is_ordinary
                || topics.is_none_or(|it| it.contains_hashed(entry.topic_hash, topic))
            {
                numbers.push(number);
            }
        }
        numbers
    }

    /// The size of the records of some entries.
    pub fn bytes_of(&self, numbers: Range<usize>) -> u64 {
        let before = |number: usize| self.entries[..number].last().map_or(0, |it| it.bytes_to);
        u64::from(before(numbers.end) - before(numbers.start))
    }

    pub fn bytes(&self) -> usize {
        let records = self.records.as_ref().map_or(0, |it| it.bytes().len());
        size_of::<Decoded>() + records + size_of_val(&self.entries[..]) + self.topics.len()
    }
}

/// A read that a rule wants.
pub struct Request<'r> {
    pub topic: &'r Arc<Topic>,
    pub routes: &'r Arc<Routes>,
    pub partition: u32,
    pub from: i64,
    /// The size limit, in bytes as stored in the log.
    pub bytes_max: usize,
}

impl Request<'_> {
    fn tp(&self) -> TopicPartition {
        self.topic.partition(self.partition)
    }

    async fn read(&self, site: &Site) -> Result<Arc<Piece>, ReadError> {
        let (tp, site) = (self.tp(), site.clone());
        let reader = site.partition_reader(tp, OnDamage::AwaitCopy);
        let read = reader
            .read(self.from..i64::MAX, self.bytes_max)
            .await?
            .whole()?;
        let is_small = read.read_bytes <= INLINE_BYTES_MAX;
        let (topic, routes) = (self.topic.clone(), self.routes.clone());
        let decode = move || {
            let mut piece = Piece {
                offsets: read.offsets,
                batches: Vec::new(),
                held: Held::of(site.memory().doors()),
            };
            let mut bytes = 0;
            for batch in &read.batches {
                if bytes > PIECE_BYTES_MAX {
                    piece.offsets.end = batch.base_offset();
                    break;
                }
                let viewer = routes.viewer_of(&topic.name, batch);
                let decoded = Decoded::new(batch, &viewer, site.spool_clock_behind_ms(tp, batch));
                bytes += decoded.bytes();
                piece.batches.push(Arc::new(decoded));
            }
            piece.held.set(bytes);
            Arc::new(piece)
        };
        if is_small {
            return Ok(decode());
        }
        Ok(background::unblock(decode).await)
    }
}

/// The pieces that rules have just read, or are reading.
#[derive(Default)]
pub struct Pieces {
    /// Whether there are several rules. A single one keeps no piece.
    pub is_shared: AtomicBool,
    recent: Mutex<VecDeque<Shared>>,
}

struct Shared {
    tp: TopicPartition,
    from: i64,
    routes: Arc<Routes>,
    asked_at: Instant,
    piece: Arc<OnceCell<Arc<Piece>>>,
}

impl Pieces {
    /// Returns a piece with the wanted offset. It may begin before that.
    pub async fn read(&self, site: &Site, request: &Request<'_>) -> Result<Arc<Piece>, ReadError> {
        if !self.is_shared.load(Ordering::Relaxed) {
            return request.read(site).await;
        }
        let cell = self.cell_for(request);
        let piece = cell.get_or_try_init(|| request.read(site)).await?.clone();
        self.limit(SHARED_BYTES_MAX.min(site.memory().doors().bytes_max() / 16));
        Ok(piece)
    }

    fn cell_for(&self, request: &Request<'_>) -> Arc<OnceCell<Arc<Piece>>> {
        let mut recent = lock(&self.recent);
        let serves = |shared: &&Shared| {
            let has_offset = match shared.piece.get() {
                Some(piece) => piece.offsets.contains(&request.from),
                None => shared.from == request.from,
            };
            has_offset && shared.tp == request.tp() && Arc::ptr_eq(&shared.routes, request.routes)
        };
        if let Some(shared) = recent.iter().rfind(serves) {
            return shared.piece.clone();
        }
        let piece = Arc::new(OnceCell::new());
        recent.push_back(Shared {
            tp: request.tp(),
            from: request.from,
            routes: request.routes.clone(),
            asked_at: Instant::now(),
            piece: piece.clone(),
        });
        piece
    }

    fn limit(&self, bytes_max: usize) {
        let bytes_of = |shared: &Shared| shared.piece.get().map_or(0, |it| it.held.bytes());
        let mut recent = lock(&self.recent);
        let mut bytes: usize = recent.iter().map(bytes_of).sum();
        while (bytes > bytes_max || recent.len() > SHARED_COUNT_MAX)
            && let Some(oldest) = recent.pop_front()
        {
            bytes = bytes.saturating_sub(bytes_of(&oldest));
        }
    }

    /// Frees the pieces that every rule which keeps up has had.
    pub fn forget_old(&self) {
        let mut recent = lock(&self.recent);
        while (recent.pop_front_if(|it| it.asked_at.elapsed() > SHARED_FOR)).is_some() {}
    }

    /// Forgets all pieces, because the log may have been replaced.
    pub fn clear(&self) {
        lock(&self.recent).clear();
    }
}
