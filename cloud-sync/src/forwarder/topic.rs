//! One local topic: whether central has it, takes it, or has refused it.

use std::collections::BTreeMap;

use edge_site::{CleanupPolicy, Compression};

use super::{
    refusal::Refusal,
    types::{BATCH_BYTES_DEFAULT, LocalTopic, Ms, TopicLimits},
};

/// How long a batch that was refused as too large says what central takes.
const REFUSED_BYTES_MS: Ms = 600_000;
/// Kafka's default, which is assumed where central does not tell its setting.
pub(super) const RETENTION_MS_DEFAULT: i64 = 7 * 86_400_000;

/// State of one topic.
#[derive(Debug)]
pub(crate) struct Topic {
    pub local: LocalTopic,
    pub phase: Phase,
    pub limits: Limits,
    /// When central was last asked for its limits.
    pub described_at: Ms,
    /// The age at which central deletes a record, by its timestamp.
    pub retention_ms: Option<i64>,
    /// The records that were sent although they had that age.
    pub expiring: Option<Expiring>,
    /// The codec in use since central refused the configured one.
    pub fallback_codec: Option<Compression>,
    /// For each partition, the offset that central called corrupt last, and how often.
    pub corrupt: BTreeMap<u32, (i64, u32)>,
    /// Half of the smallest batch that was too large lately, and when that was.
    taken_bytes: Option<(usize, Ms)>,
    /// The refusal of the whole topic.
    pub refusal: Option<Refusal>,
    /// Central has had it since this start: where it is missing now, somebody deleted it.
    pub was_there: bool,
    /// Why central does not have it yet, and since when.
    pub absent: Option<(String, Ms)>,
}

/// How well central knows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    /// Ask for it.
    Unknown,
    /// Central has none of that name: create it, not before that time.
    Missing { not_before: Ms, failures: u32 },
    /// The leaders of the topic's partitions are known, as far as there are any.
    Known,
}

/// The largest size of a batch at central.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Limits {
    /// Ask for it.
    Unknown,
    /// Central does not tell us: it judges records itself.
    Untold,
    /// The topic's `max.message.bytes`.
    Known(usize),
}

/// The records of one topic that were too old for central.
#[derive(Debug)]
pub(crate) struct Expiring {
    pub(super) records: u64,
    /// The partition and the offset of the first one.
    pub(super) first: (u32, i64),
    pub(super) age_ms_max: i64,
    pub(super) retention_ms: i64,
    /// Whether central told `retention_ms`.
    pub(super) is_told: bool,
    pub(super) last: Ms,
    /// For each partition, the offset up to which they are counted; a record may be read twice.
    pub(super) counted_to: BTreeMap<u32, i64>,
}

impl Topic {
    pub fn new(local: LocalTopic) -> Self {
        Self {
            local,
            phase: Phase::Unknown,
            limits: Limits::Unknown,
            described_at: 0,
            retention_ms: None,
            expiring: None,
            fallback_codec: None,
            corrupt: BTreeMap::new(),
            taken_bytes: None,
            refusal: None,
            was_there: false,
            absent: None,
        }
    }

    pub fn central_name(&self) -> &str {
        self.local.central.as_deref().unwrap_or(&self.local.name)
    }

    pub fn is_parked(&self) -> bool {
        self.refusal.as_ref().is_some_and(Refusal::is_parked)
    }

    /// Retries the topic, and requests everything about it again.
    pub fn resume(&mut self) {
        self.phase = Phase::Unknown;
        self.limits = Limits::Unknown;
        self.fallback_codec = None;
        self.refusal.iter_mut().for_each(|r| r.retry_at = None);
    }

    /// Takes the limits that central has told, or assumes Kafka's defaults.
    pub fn take_limits(&mut self, told: Option<TopicLimits>, now: Ms) {
        let deletes = self.local.cleanup_policy != CleanupPolicy::Compact;
        let assumed = deletes.then_some(RETENTION_MS_DEFAULT);
        self.retention_ms = told.map_or(assumed, |told| told.retention_ms);
        self.limits = told.map_or(Limits::Untold, |told| Limits::Known(told.batch_bytes_max));
        self.described_at = now;
    }

    /// The largest batch that central says it takes.
    fn told_bytes_max(&self) -> Option<usize> {
        match self.limits {
            Limits::Known(bytes) => Some(bytes),
            Limits::Unknown | Limits::Untold => None,
        }
    }

    /// The largest size of a record; a larger one is refused here, without asking central.
    pub fn batch_bytes_max(&self) -> usize {
        self.told_bytes_max().unwrap_or(usize::MAX)
    }

    /// Halves the batch size for a while, after central refused a batch of this size. Trying more
    /// after each success would send most records twice.
    pub fn note_too_large(&mut self, bytes: usize, now: Ms) {
        let half = (bytes / 2).min(self.taken_bytes_max(now));
        self.taken_bytes = Some((half, now));
    }

    /// The largest batch of several records: less than the limit where central refused that.
    pub fn taken_bytes_max(&self, now: Ms) -> usize {
        let known = self.taken_bytes;
        let known = known.filter(|(_, at)| now - at < REFUSED_BYTES_MS);
        let limit = self.told_bytes_max().unwrap_or(BATCH_BYTES_DEFAULT);
        known.map_or(limit, |(bytes, _)| bytes.min(limit))
    }

    /// Partitions may be read and sent.
    pub fn is_ready(&self) -> bool {
        self.may_connect() && self.limits != Limits::Unknown
    }

    /// Whether the topic is ready, or lacks only its limits.
    pub fn may_connect(&self) -> bool {
        self.phase == Phase::Known && !self.is_parked()
    }
}
