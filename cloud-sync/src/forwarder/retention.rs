//! Raises `central.retention` for records that central will delete soon after they arrive.
//!
//! Kafka counts `retention.ms` from a record's timestamp, not from its arrival. It acknowledges a
//! record that is older than that, and may delete it at its next check. The alarm is raised when
//! such a record is read, before it is sent. It is sent all the same: holding it back would stop
//! all newer records of its partition, and a consumer that is running still gets it.

use std::collections::BTreeMap;

use alarm_codes::AlarmCode;
use edge_site::TopicPartition;
use uplink::Alarm;

use super::{
    Forwarder,
    topic::{Expiring, Limits, Topic},
    types::{Chunk, Ms, Note, Output},
};

const HOUR_MS: i64 = 3_600_000;
const DAY_MS: i64 = 24 * HOUR_MS;
/// Central's clock is assumed to show at least 2020-01-01, even if the gateway's was never set.
const WALL_MS_MIN: i64 = 1_577_836_800_000;
/// If central's retention setting was read longer ago than this, it is refreshed before old records
/// are checked against it.
const SETTING_AGE_MS_MAX: Ms = 600_000;
/// How long the alarm stays raised after the last affected record.
const ALARM_MS: Ms = DAY_MS as Ms;

impl Forwarder {
    /// Checks the timestamps of newly read chunks against central's retention. Returns true if the
    /// read must be discarded because that setting has to be refreshed first.
    pub(super) fn awaits_retention(&mut self, tp: TopicPartition, read: &[Chunk], now: Ms) -> bool {
        let (wall_ms, topic) = (self.clock.wall_ms_at(now), self.topics.get_mut(&tp.topic));
        let (Some(wall_ms), Some(topic)) = (wall_ms, topic) else {
            return false;
        };
        let aged = || {
            read.iter()
                .filter_map(|it| Some((it, age_ms(it, wall_ms)?)))
        };
        if now - topic.described_at > SETTING_AGE_MS_MAX && aged().any(|(_, age)| age > HOUR_MS) {
            topic.limits = Limits::Unknown;
            return true;
        }
        topic.expiring.take_if(|it| now - it.last >= ALARM_MS);
        let was_raised = topic.expiring.is_some();
        for (chunk, age_ms) in aged() {
            topic.note_age(tp.partition, chunk, age_ms, now);
        }
        if !was_raised && let Some(alarm) = topic.retention_alarm(now) {
            self.outputs.push_back(Output::Note(Note::Alarm(alarm)));
        }
        false
    }
}

/// Returns the age of a chunk's newest record, or `None` if it has no timestamp, since Kafka then
/// counts from its arrival.
fn age_ms(chunk: &Chunk, wall_ms: i64) -> Option<i64> {
    let stamp_ms = chunk.batch.as_ref()?.max_timestamp_ms();
    (stamp_ms >= 0).then(|| wall_ms.max(WALL_MS_MIN) - stamp_ms)
}

impl Topic {
    /// Counts a chunk that will expire at central within an hour, or within a tenth of the
    /// retention if that is shorter.
    fn note_age(&mut self, partition: u32, chunk: &Chunk, age_ms: i64, now: Ms) {
        let expires = |ms: &i64| age_ms > ms - (ms / 10).min(HOUR_MS);
        let Some(retention_ms) = self.retention_ms.filter(expires) else {
            return;
        };
        let expiring = self.expiring.get_or_insert_with(|| Expiring {
            records: 0,
            first: (partition, chunk.from),
            age_ms_max: age_ms,
            retention_ms,
            is_retention_known: true,
            last: now,
            counted_to: BTreeMap::new(),
        });
        let counted_to = expiring.counted_to.entry(partition).or_default();
        let new = (chunk.next - *counted_to).clamp(0, chunk.records().into());
        *counted_to = chunk.next.max(*counted_to);
        expiring.records += new as u64;
        expiring.age_ms_max = expiring.age_ms_max.max(age_ms);
        expiring.is_retention_known = self.limits != Limits::Unreported;
        (expiring.retention_ms, expiring.last) = (retention_ms, now);
    }

    /// Returns the alarm `central.retention` if it is raised.
    pub(super) fn retention_alarm(&self, now: Ms) -> Option<Alarm> {
        let expiring = self
            .expiring
            .as_ref()
            .filter(|expiring| now - expiring.last < ALARM_MS)?;
        let (central, retention_text) =
            (self.central_name(), format_duration(expiring.retention_ms));
        let setting = match expiring.is_retention_known {
            true => format!("its retention.ms is {retention_text}"),
            false => {
                format!("it does not tell its retention.ms, which is {retention_text} by default")
            }
        };
        let (records, age, (partition, offset)) = (
            expiring.records,
            format_duration(expiring.age_ms_max),
            expiring.first,
        );
        let plural = if records == 1 { "" } else { "s" };
        let message = format!(
            "central may delete {records} record{plural} of {central} soon after arrival, the \
             first at offset {offset} of partition {partition} here: the timestamps are up to \
             {age} old, and {setting}"
        );
        let hint = format!(
            "raise retention.ms of {central} at central; then clear the alarm with: edge-broker \
             uplink retry {}",
            self.local.name
        );
        Some(Alarm::new(AlarmCode::CentralRetention, message, hint))
    }
}

/// Formats a duration in the largest unit that gives a value of at least two.
fn format_duration(ms: i64) -> String {
    let units = [(DAY_MS, "days"), (HOUR_MS, "hours"), (60_000, "minutes")];
    let unit = units.into_iter().find(|(unit_ms, _)| ms >= 2 * unit_ms);
    let (unit_ms, name) = unit.unwrap_or((1_000, "s"));
    format!("{} {name}", ms / unit_ms)
}
