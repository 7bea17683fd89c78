//! Finds the local and central offsets of a partition that the verified period covers.

use std::{ops::Range, sync::Arc};

use base::wall_ms;
use edge_site::{ReadError, Topic, TopicPartition, state::INCARNATION_JUMP};

use super::{
    REACH, Run,
    compare::Scope,
    findings::{Findings, Problem, Runs},
    local::{FirstRecord, unreadable},
};
use crate::{
    describe::CentralTopic,
    fetch::{END, FIRST, Partition},
};

/// The minimum number of offsets by which `earlier_start` moves the start at central.
const LOOK_BACK_MIN: i64 = 1024;
/// The additional offsets to go back for each missing record.
const LOOK_BACK_PER_RECORD: i64 = 16;

/// How far ahead a client's clock is assumed to be in the first and the second `earlier_start`.
/// Brokers reject timestamps that are more than an hour ahead.
pub(super) const CLOCK_MARGINS_MS: [i64; 2] = [300_000, 3_900_000];
/// Kafka's default retention, which is assumed if central does not report its own.
const RETENTION_MS_DEFAULT: i64 = 7 * 86_400_000;

/// The parameters for comparing one partition.
#[derive(Debug)]
pub(super) struct Job {
    pub topic: Arc<Topic>,
    pub tp: TopicPartition,
    pub partition: Partition,
    /// The local offsets of the period. The range starts at an existing record.
    pub local: Range<i64>,
    /// The offsets of the period at central.
    pub central: Range<i64>,
    /// The first local offset that the uplink may have sent and that is still in the log.
    local_start: i64,
    /// Whether the uplink has sent records that are no longer in the log.
    is_trimmed: bool,
    /// The partition's log start offset at central.
    central_log_start: i64,
    /// The first local offset that has not been forwarded.
    mark: i64,
    /// The estimated average size of a record.
    record_bytes: u64,
    /// The timestamp of the period's first record.
    first_ms: i64,
    expired_before_ms: Option<i64>,
    /// Central's `retention.bytes`, as long as that may explain why records are absent.
    retention_bytes: Option<u64>,
    /// Whether central may replace timestamps: it uses `LogAppendTime`, or the setting is unknown.
    may_restamp: bool,
    compacts_there: bool,
    has_source_headers: bool,
    may_be_shared: bool,
}

impl Run<'_> {
    /// Creates the job for a partition. Returns `None` if the partition has no records in the
    /// period.
    ///
    /// The order of the queries matters while the uplink runs. The forwarded offset `mark` was read
    /// before any request to central, so central already had all records before it. The log's end
    /// is read last, so the local range includes everything that central has.
    pub(super) async fn job(
        &mut self,
        topic: &Arc<Topic>,
        partition: Partition,
        mark: i64,
    ) -> Result<Option<Job>, Problem> {
        let tp = topic.partition(partition.index as u32);
        let Some((first, origin)) = self.first(tp, mark).await? else {
            return Ok(None);
        };
        let remote = self.remote.topic(&partition.topic)?;
        let (central_log_start, central) = self
            .central(&remote, &partition, first.timestamp_ms)
            .await?;
        let retention_ms = retention(&remote, "retention.ms", RETENTION_MS_DEFAULT);
        let compacts_here = topic.config.cleanup_policy.compacts();
        Ok(self.site.marks(tp).map(|marks| Job {
            topic: topic.clone(),
            tp,
            partition,
            local: first.offset..marks.stable_end,
            central,
            local_start: marks.start.max(origin),
            is_trimmed: marks.start > origin,
            central_log_start,
            mark,
            record_bytes: first.record_bytes,
            expired_before_ms: retention_ms.map(|ms| wall_ms() - ms),
            first_ms: first.timestamp_ms,
            retention_bytes: retention(&remote, "retention.bytes", -1).map(i64::cast_unsigned),
            may_restamp: remote.restamps() != Some(false),
            compacts_there: remote.has_policy("compact").unwrap_or(compacts_here),
            has_source_headers: self.config.source_headers,
            may_be_shared: !self.config.topic.contains("{site}"),
        }))
    }

    /// Recreates the job if retention has removed some of its local records in the meantime.
    pub(super) async fn renew(&mut self, job: Job) -> Result<Option<Job>, Problem> {
        match self.site.marks(job.tp) {
            Some(marks) if marks.start <= job.local_start => Ok(Some(job)),
            _ => self.job(&job.topic, job.partition, job.mark).await,
        }
    }

    /// The first record of the period, and the offset at which the uplink began.
    async fn first(
        &self,
        tp: TopicPartition,
        mark: i64,
    ) -> Result<Option<(FirstRecord, i64)>, Problem> {
        let Some(marks) = self.site.marks(tp).filter(|it| it.start < it.stable_end) else {
            return Ok(None);
        };
        let cursor = self.cursor.name().to_owned();
        let origin = self.site.ask(move |state| state.cursor_origin(&cursor, tp));
        let origin = origin.await.map_err(|_| unreadable(&ReadError::Stopping))?;
        let from = self.site.offset_for_timestamp(tp, self.selection.since_ms);
        let from = from.await.map_err(|error| unreadable(&error))?;
        let mut from = from.unwrap_or(marks.stable_end);
        if self.selection.adopt {
            from = from.min(mark);
        }
        let from = from.max(origin).max(marks.start);
        let first = FirstRecord::read(self.site, tp, from..marks.stable_end).await?;
        Ok(first.map(|first| (first, origin)))
    }

    /// Returns central's log start offset, and the range of its offsets from `since_ms` on.
    async fn central(
        &mut self,
        topic: &CentralTopic,
        partition: &Partition,
        since_ms: i64,
    ) -> Result<(i64, Range<i64>), Problem> {
        if !topic.partitions.contains_key(&partition.index) {
            return Ok((0, 0..0));
        }
        let start = self.remote.offset(partition, FIRST).await?;
        let end = self.remote.offset(partition, END).await?;
        let from = self.remote.offset(partition, since_ms.max(0)).await?;
        Ok((start, if from < 0 { end } else { from.min(end) }..end))
    }

    /// Returns an earlier offset at central to compare from, if the absent records may precede the
    /// range that was read. That is also assumed after matches by content, because equal records
    /// can hide where the gap is.
    pub(super) async fn earlier_start(
        &mut self,
        job: &Job,
        findings: &Findings,
        ahead_ms: i64,
    ) -> Result<Option<i64>, Problem> {
        let counts = &findings.counts;
        let absent = counts.missing + counts.waiting * u64::from(self.selection.adopt);
        let may_be_earlier = findings.lacks_first || counts.by_content > 0;
        if absent == 0 || !may_be_earlier || job.central.start <= job.central_log_start {
            return Ok(None);
        }
        let back = LOOK_BACK_MIN + LOOK_BACK_PER_RECORD * counts.missing as i64;
        let mut from = job.central.start - back;
        if job.may_restamp {
            // Central's clock shows at least the time of its newest record, which bounds how far
            // the gateway's can be ahead.
            let newest = self.remote.stamp_at(&job.partition, job.central.end - 1);
            let skew_ms = newest
                .await?
                .map_or(0, |ms| wall_ms().saturating_sub(ms).max(0));
            let since_ms = job.first_ms.saturating_sub(skew_ms).max(ahead_ms) - ahead_ms;
            let by_time = self.remote.offset(&job.partition, since_ms).await?;
            from = if by_time < 0 { from } else { from.min(by_time) };
        }
        Ok(Some(from.max(job.central_log_start)))
    }
}

/// The value of the retention setting `key` at central, or `None` if it imposes no limit.
fn retention(topic: &CentralTopic, key: &str, default: i64) -> Option<i64> {
    let limit = topic.number(key).unwrap_or(default);
    (limit >= 0 && topic.has_policy("delete") != Some(false)).then_some(limit)
}

impl Job {
    /// The number of offsets to read at central. If central is itself an edge-broker, its offsets
    /// skip `INCARNATION_JUMP` after a data loss. Such gaps are not counted.
    pub fn central_offsets(&self) -> i64 {
        (self.central.end - self.central.start) % INCARNATION_JUMP
    }

    pub fn estimated_bytes(&self) -> u64 {
        self.central_offsets() as u64 * self.record_bytes
    }

    /// The first local offset to read when central is read from `central_from`.
    pub fn earlier_from(&self, central_from: i64) -> i64 {
        let records = (self.central.end - central_from).min(REACH as i64);
        (self.local.start - records)
            .max(self.local_start)
            .min(self.local.start)
    }

    /// The scope of a comparison that reads central from `central_from`.
    pub fn scope(&self, central_from: i64, letters: Runs) -> Scope {
        let earlier = self.earlier_from(central_from);
        let has_enough = self.local.start - earlier >= self.central.end - central_from;
        let central_trimmed = central_from <= self.central_log_start && self.central_log_start > 0;
        let by_size = self.retention_bytes.map(|_| i64::MAX);
        Scope {
            local: self.local.clone(),
            mark: self.mark,
            central: central_from..self.central.end,
            letters,
            expired_before_ms: by_size
                .or(self.expired_before_ms)
                .filter(|_| central_trimmed),
            lacks_earlier: !has_enough && (self.is_trimmed || earlier > self.local_start),
            compacts_here: self.topic.config.cleanup_policy.compacts(),
            compacts_there: self.compacts_there,
            has_source_headers: self.has_source_headers,
            may_be_shared: self.may_be_shared,
            reach: REACH,
        }
    }

    /// Rules out `retention.bytes` as the cause of absent records if central's partition holds less
    /// than half of it, and returns whether this call did so. Kafka always retains at least the
    /// limit, and other servers a little less.
    pub fn rule_out_size_limit(&mut self, stored_bytes: u64) -> bool {
        let limit = self.retention_bytes.take_if(|it| stored_bytes < *it / 2);
        limit.is_some()
    }
}
