//! The forwarding state of one local topic: whether it exists at central, its limits there, and any
//! refusal.

use std::collections::BTreeMap;

use edge_site::{CleanupPolicy, Compression};

use super::{
    refusal::Refusal,
    types::{BATCH_BYTES_DEFAULT, LocalTopic, Ms, TopicLimits},
};

/// How long the batch size stays reduced after central refused a batch as too large.
const REDUCED_SIZE_MS: Ms = 600_000;
/// Kafka's default retention, which is assumed if central does not report its setting.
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
    /// The records that were sent although they are about to expire at central.
    pub expiring: Option<Expiring>,
    /// The codec in use since central refused the configured one.
    pub fallback_codec: Option<Compression>,
    /// For each partition, the offset that central last reported as corrupt, and how many times.
    pub corrupt: BTreeMap<u32, (i64, u32)>,
    /// The reduced batch size (half of the smallest batch recently refused as too large), and when
    /// it was set.
    reduced_bytes: Option<(usize, Ms)>,
    /// The refusal of the whole topic.
    pub refusal: Option<Refusal>,
    /// Whether the topic has existed at central since the start. If it is missing now, it was
    /// deleted.
    pub has_existed: bool,
    /// Why central does not have the topic yet, and since when.
    pub absent: Option<(String, Ms)>,
}

/// What is known about the topic's existence at central.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    /// The topic's metadata must be requested.
    Unknown,
    /// The topic does not exist at central. It is created once `not_before` has passed.
    Missing { not_before: Ms, failures: u32 },
    /// The leaders of the topic's partitions are known, as far as there are any.
    Known,
}

/// The largest size of a batch at central.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Limits {
    /// The limit must be requested.
    Unknown,
    /// Central does not report the limit, so records are sent and central checks their size.
    Unreported,
    /// The topic's `max.message.bytes`.
    Known(usize),
}

/// The records of one topic that were too old for central.
#[derive(Debug)]
pub(crate) struct Expiring {
    pub(super) records: u64,
    /// The partition and the offset of the first such record.
    pub(super) first: (u32, i64),
    pub(super) age_ms_max: i64,
    pub(super) retention_ms: i64,
    /// Whether central reported `retention_ms`, as opposed to it being the assumed default.
    pub(super) is_retention_known: bool,
    pub(super) last: Ms,
    /// For each partition, the offset up to which records are counted, so that rereads do not count
    /// twice.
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
            reduced_bytes: None,
            refusal: None,
            has_existed: false,
            absent: None,
        }
    }

    pub fn central_name(&self) -> &str {
        self.local.central.as_deref().unwrap_or(&self.local.name)
    }

    pub fn is_parked(&self) -> bool {
        self.refusal.as_ref().is_some_and(Refusal::is_parked)
    }

    /// Retries the topic, requesting its metadata and limits again.
    pub fn resume(&mut self) {
        self.phase = Phase::Unknown;
        self.limits = Limits::Unknown;
        self.fallback_codec = None;
        self.refusal.iter_mut().for_each(|r| r.retry_at = None);
    }

    /// Applies the limits that central reported, or assumes Kafka's defaults.
    pub fn apply_limits(&mut self, reported: Option<TopicLimits>, now: Ms) {
        let deletes = self.local.cleanup_policy != CleanupPolicy::Compact;
        let assumed = deletes.then_some(RETENTION_MS_DEFAULT);
        self.retention_ms = reported.map_or(assumed, |reported| reported.retention_ms);
        self.limits = reported.map_or(Limits::Unreported, |reported| {
            Limits::Known(reported.batch_bytes_max)
        });
        self.described_at = now;
    }

    /// Returns the batch size limit that central reported, if any.
    fn reported_bytes_max(&self) -> Option<usize> {
        match self.limits {
            Limits::Known(bytes) => Some(bytes),
            Limits::Unknown | Limits::Unreported => None,
        }
    }

    /// Returns the maximum size of a record. A larger one is rejected locally without being sent.
    pub fn batch_bytes_max(&self) -> usize {
        self.reported_bytes_max().unwrap_or(usize::MAX)
    }

    /// Halves the batch size for a while after central refused a batch of `bytes`. Raising it again
    /// after each success would send most records twice.
    pub fn note_too_large(&mut self, bytes: usize, now: Ms) {
        let half = (bytes / 2).min(self.accepted_bytes_max(now));
        self.reduced_bytes = Some((half, now));
    }

    /// Returns the maximum size of a multi-record batch, which is below central's limit after a
    /// recent refusal.
    pub fn accepted_bytes_max(&self, now: Ms) -> usize {
        let reduced = self.reduced_bytes;
        let reduced = reduced.filter(|(_, at)| now - at < REDUCED_SIZE_MS);
        let limit = self.reported_bytes_max().unwrap_or(BATCH_BYTES_DEFAULT);
        reduced.map_or(limit, |(bytes, _)| bytes.min(limit))
    }

    /// Whether the topic's partitions may be read and sent.
    pub fn is_ready(&self) -> bool {
        self.may_connect() && self.limits != Limits::Unknown
    }

    /// Whether the topic is ready, or lacks only its limits.
    pub fn may_connect(&self) -> bool {
        self.phase == Phase::Known && !self.is_parked()
    }
}
