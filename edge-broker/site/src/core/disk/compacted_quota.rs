//! Keeps compacted topics within their storage share. This module schedules the reads of their
//! keys, decides which records to refuse, and raises the alarm.
//!
//! The keys are read in rounds, one read at a time. A round reads up to the end offsets that the
//! partitions had when it began, and then updates the fill level. Nothing is refused until the
//! first round has ended.
//!
//! The append queue can hold more than a small store's share. So new keys are also refused while
//! records that were admitted but not read yet could take the topics to their upper limit.

use std::collections::BTreeMap;

use alarm_codes::AlarmCode;
use edge_log::TopicPartition;
use kafka_wire::{DECOMPRESSED_BYTES_MAX, key_and_value};

use super::Disk;
use crate::core::compacted_keys::{CompactedFill, Keys, ReadKeys, Sampler};
use crate::core::{Outbox, Replica};
use crate::model::{AppendRequest, COMPACTED_PERCENT_MAX, Now};

/// The minimum interval between the starts of two rounds.
const ROUND_MS: u64 = 25;

/// The maximum interval between rounds. Deleting a topic or forwarding to central can free space
/// without any new record.
const ROUND_MS_MAX: u64 = 1000;

const ALARM: AlarmCode = AlarmCode::StorageCompacted;

/// The keys of the compacted topics, and how far this gateway has read them.
#[derive(Default)]
pub(super) struct CompactedQuota {
    /// `None` while the compacted topics are far below their share.
    keys: Option<Keys>,
    fill: CompactedFill,
    /// The bytes that compaction could not free at the end of the last round, or `None` before the
    /// first has ended.
    live_bytes: Option<u64>,
    /// The approximate bytes admitted to compacted topics that no round has counted yet.
    unread_bytes: u64,
    /// The offset up to which each partition was read.
    read: BTreeMap<TopicPartition, i64>,
    /// The partitions that this round still has to read, each with its end.
    round: Vec<(TopicPartition, i64)>,
    /// The time and the applied index at which the round began.
    begun: (u64, u64),
    pub(super) is_reading: bool,
}

/// A read of keys for the shell to perform. The result goes to `handle_keys`.
pub struct KeysWanted {
    pub tp: TopicPartition,
    pub from: i64,
    pub sampler: Sampler,
}

impl Disk {
    /// How full the share of the compacted topics is.
    pub fn compacted_fill(&self) -> CompactedFill {
        self.compacted.fill
    }

    fn compacted_share_bytes(&self, replica: &Replica) -> u64 {
        let site = &replica.config.site;
        self.peer_bytes_max.unwrap_or(site.store.bytes_max) / 100 * site.compacted_percent_max
    }

    fn compacted_stored_bytes(&self) -> u64 {
        let spans = self.usage.slices.iter().flat_map(|slice| &slice.partitions);
        let spans = spans.filter(|span| self.compaction.contains_key(&span.partition));
        spans.map(|span| span.bytes).sum()
    }

    /// The stored bytes of compacted topics that newer records replace, or 0 if that is not known.
    pub(super) fn obsolete_bytes(&self) -> u64 {
        let live_bytes = self.compacted.live_bytes.unwrap_or(u64::MAX);
        self.compacted_stored_bytes().saturating_sub(live_bytes)
    }

    /// Handles a change of the store's size limit. Discards the keys, whose sample depends on the
    /// share, and requests a usage report to restart the tracking.
    pub fn handle_new_limit<T>(&mut self, out: &mut Outbox<T>) {
        self.compacted = CompactedQuota {
            is_reading: self.compacted.is_reading,
            ..CompactedQuota::default()
        };
        out.clear(ALARM);
        self.request_report(out);
    }

    /// Starts or stops tracking the keys, depending on the size of the compacted topics on disk.
    pub fn check_compacted<T>(&mut self, replica: &Replica, out: &mut Outbox<T>) {
        let share_bytes = self.compacted_share_bytes(replica);
        let stored_bytes = self.compacted_stored_bytes();
        let compacted = &mut self.compacted;
        compacted
            .read
            .retain(|tp, _| self.compaction.contains_key(tp));
        if stored_bytes >= share_bytes / 8 {
            let new = || Keys::new(replica.config.seed, share_bytes);
            compacted.keys.get_or_insert_with(new);
        } else if stored_bytes < share_bytes / 16 && !compacted.is_reading {
            *compacted = CompactedQuota::default();
            out.clear(ALARM);
        }
    }

    /// The next read of keys, if one is due.
    pub fn poll_keys_wanted<T>(
        &mut self,
        now: Now,
        queued_bytes: usize,
        replica: &Replica,
        out: &mut Outbox<T>,
    ) -> Option<KeysWanted> {
        let compacted = &self.compacted;
        let sampler = compacted.keys.as_ref()?.sampler;
        if compacted.is_reading || replica.stopping {
            return None;
        }
        if compacted.round.is_empty() {
            self.begin_round(now, queued_bytes, replica, out);
        }
        let compacted = &mut self.compacted;
        let &(tp, _) = compacted.round.last()?;
        let start = replica.state.partition(tp).map_or(0, |marks| marks.start);
        let from = compacted
            .read
            .get(&tp)
            .map_or(start, |read| start.max(*read));
        compacted.is_reading = true;
        Some(KeysWanted { tp, from, sampler })
    }

    fn begin_round<T>(
        &mut self,
        now: Now,
        queued_bytes: usize,
        replica: &Replica,
        out: &mut Outbox<T>,
    ) {
        let (compacted, index) = (&mut self.compacted, replica.state.applied_index);
        let pause_ms = match compacted.begun.1 == index {
            true => ROUND_MS_MAX,
            false => ROUND_MS,
        };
        if now.mono_ms < compacted.begun.0 + pause_ms {
            return;
        }
        compacted.begun = (now.mono_ms, index);
        let unread = self.compaction.keys().filter_map(|&tp| {
            let (marks, read) = (replica.state.partition(tp)?, compacted.read.get(&tp));
            (marks.end > marks.start.max(*read.unwrap_or(&0))).then_some((tp, marks.end))
        });
        compacted.round = unread.collect();
        if compacted.round.is_empty() {
            self.finish_round(now, queued_bytes, replica, out);
        }
    }

    /// Handles the result of a read of keys. If it is empty, the next round retries the partition.
    pub fn handle_keys<T>(
        &mut self,
        now: Now,
        read: ReadKeys,
        queued_bytes: usize,
        replica: &Replica,
        out: &mut Outbox<T>,
    ) {
        let compacted = &mut self.compacted;
        compacted.is_reading = false;
        let (Some(keys), Some(&(tp, end))) = (&mut compacted.keys, compacted.round.last()) else {
            return;
        };
        compacted
            .read
            .extend(read.next_offset.map(|next| (tp, next)));
        if read.next_offset.is_none_or(|next| next >= end) {
            compacted.round.pop();
        }
        keys.add(read);
        if compacted.round.is_empty() {
            self.finish_round(now, queued_bytes, replica, out);
        }
    }

    fn finish_round<T>(
        &mut self,
        now: Now,
        queued_bytes: usize,
        replica: &Replica,
        out: &mut Outbox<T>,
    ) {
        let share_bytes = self.compacted_share_bytes(replica);
        let Some(keys) = &mut self.compacted.keys else {
            return;
        };
        let live_bytes = keys.live_bytes(&replica.state, &self.usage, &self.compaction);
        self.compacted.fill = CompactedFill::of(live_bytes, share_bytes);
        self.compacted.live_bytes = Some(live_bytes);

        self.compacted.unread_bytes = self.compacted.unread_bytes.min(queued_bytes as u64);
        self.alarm_compacted(now, live_bytes, share_bytes, out);
    }

    fn alarm_compacted<T>(
        &mut self,
        now: Now,
        live_bytes: u64,
        share_bytes: u64,
        out: &mut Outbox<T>,
    ) {
        let refused = match self.compacted.fill {
            CompactedFill::Room => return out.clear(ALARM),
            CompactedFill::Full => "new keys",
            CompactedFill::Overfull => "new keys and new values",
        };
        let (live, share) = (live_bytes / 1_000_000, share_bytes / 1_000_000);
        let text = format!(
            "compacted topics and retained messages keep {live} MB, and their share of the store \
             is {share} MB: {refused} are refused"
        );
        let fix = format!(
            "delete keys or topics (edge-broker topic list), let the uplinks catch up, or raise \
             storage.bytes_max or {COMPACTED_PERCENT_MAX}"
        );
        out.raise(now, ALARM, text, &fix);
    }

    /// Counts the bytes that an admitted request adds to compacted topics.
    pub fn note_admitted(&mut self, request: &AppendRequest) {
        if self.compacted.keys.is_none() {
            return;
        }
        let parts = request.sizes();
        let parts = parts.filter(|(tp, _)| self.compaction.contains_key(tp));
        self.compacted.unread_bytes += parts.map(|(_, bytes)| bytes as u64).sum::<u64>();
    }

    /// The fill level that applies to the next record, allowing for admitted records that have not
    /// been read yet.
    fn fill_with_unread(&self, replica: &Replica) -> CompactedFill {
        let compacted = &self.compacted;
        let bytes = compacted
            .live_bytes
            .map_or(0, |live| live + compacted.unread_bytes);
        match CompactedFill::of(bytes, self.compacted_share_bytes(replica)) {
            CompactedFill::Overfull => compacted.fill.max(CompactedFill::Full),
            _ => compacted.fill,
        }
    }

    /// Returns the indices of a request's records and batches that must be refused because the
    /// share is full.
    ///
    /// Internal topics are never refused here. The MQTT bridge checks the fill level itself before
    /// it retains a message.
    pub fn beyond_share(&self, request: &AppendRequest, replica: &Replica) -> Vec<usize> {
        let keys = self.compacted.keys.as_ref();
        let tracked = keys.map(|keys| (keys, self.fill_with_unread(replica)));
        let Some((keys, fill)) = tracked.filter(|(_, fill)| *fill != CompactedFill::Room) else {
            return Vec::new();
        };
        let is_limited = |tp: TopicPartition| {
            let topic = replica.table.by_id(tp.topic);
            topic.is_some_and(|one| one.config.cleanup_policy.compacts() && !one.is_internal())
        };
        let refuses = |tp, [key, value]: [Option<&[u8]>; 2]| {
            let is_known = key.is_some_and(|key| keys.has(tp, key));
            !fill.admits(is_known, key.is_some() && value.is_none())
        };
        let items = request.items.written().map(|(item, parts)| {
            let tp = item.partition;
            is_limited(tp) && key_and_value(parts).is_some_and(|record| refuses(tp, record))
        });
        let batches = request.batches.iter().map(|&(tp, ref batch)| {
            let plain = is_limited(tp).then(|| batch.decompress(DECOMPRESSED_BYTES_MAX).ok());
            plain.flatten().is_some_and(|plain| {
                let mut records = plain.views().flatten();
                records.any(|record| refuses(tp, [record.key, record.value]))
            })
        });
        let parts = (0..).zip(items.chain(batches));
        parts
            .filter_map(|(at, is_refused)| is_refused.then_some(at))
            .collect()
    }
}
