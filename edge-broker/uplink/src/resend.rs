//! The interface that each kind of uplink implements to resend records that its cursor has already
//! passed.
//!
//! The job that selects the records and stores its progress is shared by all kinds, and is in the
//! `admin` package. It runs on the leader alongside live forwarding, with one chunk in flight.

use std::{ops::Range, pin::Pin, sync::Arc, sync::Mutex};

use edge_site::{Record, RecordBatch, Topic, TopicPartition};
use smol::channel::{Receiver, Sender, bounded};

/// The future returned by a [`Resender`]. After an error, the job retries with backoff. The job may
/// drop the future at any time, and then drops the resender too.
pub type Answer<'a, T> = Pin<Box<dyn Future<Output = Result<T, Setback>> + Send + 'a>>;

/// Why a job cannot go on for now. The flags decide how long it waits, as they do for the uplink.
#[derive(Debug, Clone, Default)]
pub struct Setback {
    /// The cause, for the operator.
    pub message: String,
    /// Whether the try reached no server, and so cost almost no traffic.
    pub is_early: bool,
    /// Whether a login, a right or a certificate was refused.
    pub is_denied: bool,
}

impl<T: Into<String>> From<T> for Setback {
    fn from(message: T) -> Setback {
        Setback {
            message: message.into(),
            ..Setback::default()
        }
    }
}

/// A committed record that the uplink's cursor has passed.
#[derive(Debug, Clone)]
pub struct Stored {
    /// The record's offset in the local partition.
    pub offset: i64,
    /// The record. Its timestamp is corrected if the clock was wrong when it was stored.
    pub record: Record,
    /// The record's timestamp as it is stored.
    pub stored_ms: i64,
    /// The batch that holds the record, or `None` if only the copy in `_dead_letter` is left.
    pub batch: Option<RecordBatch>,
}

/// Records of one local partition.
#[derive(Debug, Clone)]
pub struct Chunk {
    /// The local topic.
    pub topic: Arc<Topic>,
    /// The partition.
    pub partition: u32,
    /// At least one record, in the order of their offsets, which may have gaps.
    pub records: Vec<Stored>,
}

/// The result for one record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The server has acknowledged the record.
    Delivered,
    /// The record was left out, because it would replace a newer value.
    Superseded,
    /// Live forwarding would also skip the record, for example because it has expired.
    Skipped,
    /// The server rejects this particular record, for the given reason.
    Refused(String),
}

/// Whether a record that is sent again can replace another one at the server.
#[derive(Debug, Clone, Default)]
pub struct Compaction {
    /// Whether the topic is known to be compacted, locally or on the server.
    pub is_on: bool,
    /// The reason why a newer value at the server cannot be ruled out, with the remedy.
    pub doubt: Option<String>,
}

/// Resends records through one uplink. It is cheap to create, and connects on demand.
pub trait Resender: Send + Sync {
    /// Sends the records as live forwarding would, and returns the outcomes for a non-empty prefix
    /// of them. The job passes the rest in again. This moves no cursor and writes no dead letters.
    fn send<'a>(&'a mut self, chunk: &'a Chunk) -> Answer<'a, Vec<Outcome>>;

    /// Whether the last request of `send` got no answer, and could still be stored after live
    /// records that are sent from now on.
    fn may_arrive_late(&self) -> bool {
        false
    }

    /// Whether only the last value of each key of a topic counts.
    fn compaction<'a>(&'a mut self, topic: &'a Topic) -> Answer<'a, Compaction> {
        Box::pin(std::future::ready(Ok(Compaction {
            is_on: topic.config.cleanup_policy.compacts(),
            doubt: None,
        })))
    }

    /// Returns the server's offset range for a partition, from its first record that is not older
    /// than `since_ms` to its end. The range is empty if the server has no log.
    fn offsets_there<'a>(
        &'a mut self,
        _topic: &'a Topic,
        _partition: u32,
        _since_ms: i64,
    ) -> Answer<'a, Range<i64>> {
        Box::pin(std::future::ready(Ok(0..0)))
    }

    /// Fetches batches from the server, starting at an offset in the range from `offsets_there`.
    fn fetch<'a>(
        &'a mut self,
        _topic: &'a Topic,
        _partition: u32,
        _from: i64,
    ) -> Answer<'a, Vec<RecordBatch>> {
        Box::pin(std::future::ready(Ok(Vec::new())))
    }

    /// Whether the server would keep a record as the retained message of its topic.
    fn is_retained(&self, _topic: &Topic, _stored: &Stored) -> bool {
        false
    }

    /// Returns, in ascending order, the local offsets that count as delivered but are missing from
    /// the server. The search starts at the first record that is not older than `since_ms`. Returns
    /// `None` if the server cannot be read back.
    fn missing(
        &mut self,
        _tp: TopicPartition,
        _since_ms: i64,
    ) -> Option<Answer<'_, Vec<Range<i64>>>> {
        None
    }

    /// Returns a record's local MQTT topic regardless of the uplink's filters, or `None` if no
    /// filter could make the uplink send the record.
    fn mqtt_topic(&self, _topic: &Topic, _stored: &Stored) -> Option<Vec<u8>> {
        None
    }
}

/// Keeps new records of a compacted partition from overtaking older ones that are sent again.
///
/// Live forwarding calls `pass` after each read. Any record that reaches the server while the gate
/// is closed was therefore already in the log when it closed, so the job finds it when it checks
/// for newer values.
#[derive(Debug, Clone, Default)]
pub struct Gate(Arc<Mutex<Option<Pause>>>);

/// The partition, and a channel that is closed when the gate opens.
type Pause = (TopicPartition, Receiver<()>);

/// Opens the gate when it is dropped.
#[derive(Debug)]
pub struct ClosedGate {
    _opens: Sender<()>,
}

impl Gate {
    /// Closes the gate for one partition. Only one partition can be paused at a time.
    pub fn close(&self, tp: TopicPartition) -> ClosedGate {
        let (opens, opened) = bounded(1);
        *base::lock(&self.0) = Some((tp, opened));
        ClosedGate { _opens: opens }
    }

    /// Waits until the records just read from a partition may be sent. Cancel-safe.
    pub async fn pass(&self, tp: TopicPartition) {
        let pause = base::lock(&self.0).clone();
        if let Some((_, opened)) = pause.filter(|(closed, _)| *closed == tp) {
            let _ = opened.recv().await;
        }
    }
}
