//! Handles the results of log reads. It queues their chunks for sending, turns individually
//! rejected records into dead letters, and advances the forwarded offset once both are settled.

use std::sync::Arc;

use edge_site::TopicPartition;
use uplink::Label;

use super::{
    Forwarder,
    partition::{Held, Letters},
    topic::Limits,
    types::{
        Chunk, Ms, Note, Output, Packed, PartitionNote, ReadOutcome, Rewind, Settings, Unreadable,
    },
};
use crate::config::OnRejected;

/// How long records that are ready to send wait for an unset clock to be set. A time service needs
/// the same network link, and retries less often than we do.
const CLOCK_WAIT_MS: Ms = 120_000;
/// How often to check whether the time is known.
const CLOCK_POLL_MS: Ms = 1_000;

impl Forwarder {
    /// Handles the result of a log read.
    pub fn handle_read(&mut self, tp: TopicPartition, number: u64, read: ReadOutcome, now: Ms) {
        self.dirty = true;
        let Some(partition) = self.partitions.get_mut(&tp) else {
            return;
        };
        let Some(reading) = partition
            .reading
            .take_if(|reading| reading.number == number)
        else {
            return;
        };
        if reading.stale {
            return;
        }
        match read {
            ReadOutcome::Packed(packed) if reading.is_repacking => {
                self.apply_repacked(tp, packed, now);
            }
            ReadOutcome::OutOfRange { .. } if reading.is_repacking => {
                self.rewind(tp, Rewind::Reread);
            }
            ReadOutcome::Packed(packed) => {
                self.queue_packed(tp, packed, reading.batch_bytes_max, now);
            }
            ReadOutcome::OutOfRange { start, end } => self.skip_to(tp, start, end, now),
            ReadOutcome::Gone => self.remove_partitions(|other| *other == tp, now),
            ReadOutcome::Failed(reason) => self.read_failed(tp, reason, now),
        }
    }

    /// Schedules a retry soon after the store could not be read.
    fn read_failed(&mut self, tp: TopicPartition, reason: String, now: Ms) {
        self.emit_note(tp, PartitionNote::Unreadable(reason));
        let wait = self.backoff(1);
        if let Some(partition) = self.partitions.get_mut(&tp) {
            partition.not_before = now + wait;
        }
    }

    /// Handles the reread records of a planned batch. If some have since been deleted or corrected,
    /// or the batch has become too large, central is searched for it before the rest is sent.
    fn apply_repacked(&mut self, tp: TopicPartition, packed: Packed, now: Ms) {
        if packed.waits_for_clock && self.waits_for_clock(tp, now) {
            return;
        }
        let Some(partition) = self.partitions.get_mut(&tp) else {
            return;
        };
        let lacks_records = |held: &&mut Held| held.is_open() && held.chunk.batch.is_none();
        let Some(held) = partition.held.iter_mut().find(lacks_records) else {
            return;
        };
        let planned = (held.chunk.from, held.chunk.next, held.records);
        match <[Chunk; 1]>::try_from(packed.chunks) {
            Ok([chunk])
                if (chunk.from, chunk.next, chunk.records()) == planned
                    && held.stamps.is_none_or(|it| Some(it) == chunk.stamps())
                    && chunk.bytes() <= self.settings.message_bytes_max =>
            {
                (held.chunk, held.since) = (chunk, now);
            }
            _ => self.rewind(tp, Rewind::Reread),
        }
    }

    /// Queues newly packed chunks. `limit` is the maximum record size as known when the read was
    /// requested.
    fn queue_packed(&mut self, tp: TopicPartition, mut packed: Packed, limit: usize, now: Ms) {
        if packed.waits_for_clock && self.waits_for_clock(tp, now) {
            return;
        }
        let Some(partition) = self.partitions.get_mut(&tp) else {
            return;
        };
        if partition.rewind.is_some() {
            return; // it is read again once nothing is in flight
        }
        if self.awaits_retention(tp, &packed.chunks, now) || self.recheck_limit(tp, &packed) {
            return;
        }
        if self.park_if_rejected(tp, &mut packed, limit, now) {
            return;
        }
        self.report_unreadable(tp, &mut packed);
        let Some(partition) = self.partitions.get_mut(&tp) else {
            return;
        };
        let before = partition.read_pos;
        let packed_bytes = packed.chunks.iter().map(Chunk::bytes).sum();
        partition
            .estimate
            .learn(packed.stored_bytes, packed_bytes, packed.records);
        for chunk in packed.chunks {
            debug_assert_eq!(chunk.from, partition.read_pos, "chunks are contiguous");
            partition.hold(chunk, now);
        }
        if partition.read_pos == before && partition.barrier != Some(before) {
            partition.not_before = now + self.settings.retry_ms_min;
        }
        partition.due = partition.unread() > 0;
        let letters = packed.oversized.into_iter();
        let letters =
            letters.map(|(offset, bytes)| (offset, oversized_reason(bytes, limit, &self.settings)));
        // Do this before advancing, because the records left out of the chunks are not stored
        // anywhere else yet.
        self.refuse_records(tp, letters.collect(), false, now);
        self.note_progress(tp);
    }

    /// Returns true if oversized records should wait for central's size limit to be queried again.
    /// The limit may have been raised, so they are reread once before any is refused.
    ///
    /// An extra query costs less than wrongly withholding a record.
    fn recheck_limit(&mut self, tp: TopicPartition, packed: &Packed) -> bool {
        let Some(partition) = self.partitions.get_mut(&tp) else {
            return false;
        };
        partition.limit_asked = !packed.oversized.is_empty() && !partition.limit_asked;
        if partition.limit_asked
            && let Some(topic) = self.topics.get_mut(&tp.topic)
        {
            topic.limits = Limits::Unknown;
        }
        partition.limit_asked
    }

    /// Applies `on_rejected = "park"` to a record that cannot be sent. The records before it are
    /// sent first. Returns true if the partition is parked now.
    fn park_if_rejected(
        &mut self,
        tp: TopicPartition,
        packed: &mut Packed,
        limit: usize,
        now: Ms,
    ) -> bool {
        if self.settings.on_rejected != OnRejected::Park {
            return false;
        }
        let from = self.partitions.get(&tp).map_or(0, |it| it.skip_before);
        let oversized = packed.oversized.iter().find(|it| it.0 >= from);
        let oversized = oversized.map(|(offset, bytes)| {
            let why = oversized_reason(*bytes, limit, &self.settings);
            (*offset, format!("record {}@{offset}: {why}", tp.partition))
        });
        let unreadable = packed.unreadable.iter().find(|it| it.from >= from);
        let unreadable = unreadable.map(|range| {
            (
                range.from,
                unreadable_reason(tp, range, &self.settings.label),
            )
        });
        let first = oversized.into_iter().chain(unreadable).min();
        let (Some((offset, reason)), Some(partition)) = (first, self.partitions.get_mut(&tp))
        else {
            return false;
        };
        packed.chunks.retain(|chunk| chunk.next <= offset);
        let end = packed.chunks.last().map_or(0, |chunk| chunk.next);
        packed.oversized.retain(|it| it.0 < end);
        packed.unreadable.retain(|it| it.from < end);
        if packed.chunks.is_empty() && partition.held.is_empty() {
            partition.rejected = Some(offset);
            self.park_for(tp, reason, now);
            return true;
        }
        // Read nothing from this record on until the earlier ones are sent.
        partition.barrier = Some(offset);
        false
    }

    /// Reports undecodable records, which are skipped and count as lost.
    fn report_unreadable(&mut self, tp: TopicPartition, packed: &mut Packed) {
        for range in std::mem::take(&mut packed.unreadable) {
            self.emit_note(tp, PartitionNote::Undecodable(range));
        }
    }

    /// Whether a partition waits until the clock that stamped its records is set.
    fn waits_for_clock(&mut self, tp: TopicPartition, now: Ms) -> bool {
        let waits = self.awaits_clock(now);
        if let Some(partition) = self.partitions.get_mut(&tp).filter(|_| waits) {
            partition.not_before = now + CLOCK_POLL_MS;
        }
        waits
    }

    /// Whether records with doubtful timestamps should still wait for the clock to be set. This
    /// wait happens only once, for `CLOCK_WAIT_MS`.
    pub(super) fn awaits_clock(&mut self, now: Ms) -> bool {
        if self.clock_awaited_since.is_none() {
            let seconds = CLOCK_WAIT_MS / 1000;
            self.outputs
                .push_back(Output::Note(Note::AwaitsClock { seconds }));
        }
        now - *self.clock_awaited_since.get_or_insert(now) < CLOCK_WAIT_MS
    }

    /// Skips to `start` because the earlier records were removed from the log. The site's ledger
    /// has already counted them.
    fn skip_to(&mut self, tp: TopicPartition, start: i64, end: i64, now: Ms) {
        let Some(partition) = self.partitions.get_mut(&tp) else {
            return;
        };
        if start > partition.read_pos {
            let chunk = Chunk {
                from: partition.read_pos,
                next: start,
                runs: vec![],
                batch: None,
                unreadable: 0,
            };
            partition.hold(chunk, now);
            partition.stable_end = end.max(start);
            self.note_progress(tp);
        } else {
            partition.not_before = now + self.settings.retry_ms_min;
        }
    }

    /// Removes acknowledged chunks from the front of the queue and emits the resulting progress.
    pub(super) fn note_progress(&mut self, tp: TopicPartition) {
        self.report_perhaps_twice(tp);
        let Some(partition) = self.partitions.get_mut(&tp) else {
            return;
        };
        let records = partition.forwarded_records;
        if let Some(next_offset) = partition.advance() {
            self.counters.records += partition.forwarded_records - records;
            let lost = std::mem::take(&mut partition.lost_records);
            if lost > 0 {
                self.outputs.push_back(Output::Lost(tp, lost));
            }
            self.outputs.push_back(Output::Progress(tp, next_offset));
        }
    }

    /// Handles individually rejected records, by queueing them for `_dead_letter` or by parking
    /// their partition.
    pub(super) fn refuse_records(
        &mut self,
        tp: TopicPartition,
        mut letters: Vec<(i64, String)>,
        needs_reread: bool,
        now: Ms,
    ) {
        let Some((offset, reason)) = letters.first().cloned() else {
            return;
        };
        if !self.topics.contains_key(&tp.topic) {
            return;
        }
        self.emit_note(tp, PartitionNote::Rejected(offset, reason.clone()));
        let Some(partition) = self.partitions.get_mut(&tp) else {
            return;
        };
        if self.settings.on_rejected == OnRejected::Park {
            letters.retain(|it| it.0 < partition.skip_before);
            if letters.is_empty() {
                partition.rejected = Some(offset);
                let parking_reason = format!("record {}@{offset}: {reason}", tp.partition);
                return self.park_for(tp, parking_reason, now);
            }
        }
        if needs_reread {
            partition.rewind(Rewind::Reread);
        }
        let waiting = partition.letters.get_or_insert(Letters {
            letters: Vec::new(),
            asked: None,
            since: now,
            not_before: now,
            failures: 0,
        });
        waiting.letters.extend(letters);
    }

    /// Handles the result of writing a partition's dead letters.
    pub fn handle_dead_lettered(
        &mut self,
        tp: TopicPartition,
        number: u64,
        written: Result<(), String>,
        now: Ms,
    ) {
        self.dirty = true;
        let Some(partition) = self.partitions.get_mut(&tp) else {
            return;
        };
        let answered = |letters: &mut Letters| letters.asked == Some(number);
        let Some(letters) = partition.letters.take_if(answered) else {
            return;
        };
        if let Err(reason) = written {
            return self.retry_dead_letters(tp, letters, &reason, now);
        }
        let offsets = letters.letters.iter().map(|(offset, _)| *offset);
        self.counters.dead_lettered += letters.letters.len() as u64;
        Arc::make_mut(&mut partition.skip).extend(offsets);
        self.note_progress(tp);
    }

    /// Schedules a retry of a failed write of dead letters. If the failure lasts, the partition is
    /// parked, which shows in `status` and raises an alarm.
    fn retry_dead_letters(&mut self, tp: TopicPartition, letters: Letters, reason: &str, now: Ms) {
        let failures = letters.failures + 1;
        let since = letters.since;
        let not_before = now + self.backoff(failures);
        self.emit_note(tp, PartitionNote::LettersWait(reason.to_owned()));
        if let Some(partition) = self.partitions.get_mut(&tp) {
            partition.letters = Some(Letters {
                asked: None,
                failures,
                not_before,
                ..letters
            });
        }
        if now - since >= self.settings.park_after_ms {
            let reason = format!(
                "partition {}: records that central refuses cannot be written to _dead_letter: \
                 {reason}",
                tp.partition
            );
            self.park_for(tp, reason, now);
        }
    }
}

fn oversized_reason(bytes: usize, limit: usize, settings: &Settings) -> String {
    if limit == settings.message_bytes_max {
        let key = settings.label.key("message_bytes_max");
        return format!("record of {bytes} bytes exceeds {key}: {limit}");
    }
    format!("record of {bytes} bytes exceeds central's max.message.bytes: {limit}")
}

fn unreadable_reason(tp: TopicPartition, range: &Unreadable, label: &Label) -> String {
    format!(
        "partition {}: records {} to {} cannot be decoded: {}; with {} = \
         \"dead-letter\" they count as lost and the others go on",
        tp.partition,
        range.from,
        range.next - 1,
        range.reason,
        label.key("on_rejected")
    )
}
