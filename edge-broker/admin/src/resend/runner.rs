//! Runs a resend job, with one chunk in flight at a time, and stores its progress in the log.

use std::sync::Arc;
use std::time::{Duration, Instant};

use edge_site::resend::ResendChange;
use edge_site::state::INCARNATION_JUMP;
use edge_site::{Site, Topic, TopicId, TopicPartition};
use host::table::counted;
use smol::Timer;
use uplink::resend::{Chunk, ClosedGate, Compaction, Outcome, Resender, Setback};
use uplink::{Tries, dead_letter};

use super::job::Job;
use super::newest::Windows;
use super::source::{Item, Source};
use super::store;
use crate::api::{REPEATED_MAX, ResendMode, Resent};
use crate::uplinks::{Uplink, Uplinks};

/// The maximum number of records in a chunk. Progress is stored each time this many have been sent.
const CHUNK_RECORDS_MAX: u64 = REPEATED_MAX / 2;
/// The smallest chunk size. The size adapts to the speed of the link, because live records may have
/// to wait for a chunk.
const CHUNK_BYTES_MIN: usize = 2 << 10;
const CHUNK_BYTES_MAX: usize = 256 << 10;
/// The chunk size doubles after a send that is faster than this, and is otherwise halved.
const CHUNK_TIME: Duration = Duration::from_secs(2);
/// Progress is also stored after this time.
const SAVE_EVERY: Duration = Duration::from_secs(1);
/// How long live records are held back after a chunk goes unanswered, because a proxy or the server
/// may still deliver it.
const LATE_ARRIVAL: Duration = Duration::from_secs(15);

const RESTORED_REASON: &str =
    "they are retained messages from before a restore or a repair of the log";

/// Runs one job on one instance of an uplink.
pub struct Runner {
    site: Site,
    uplinks: Arc<Uplinks>,
    uplink: Arc<Uplink>,
    resender: Box<dyn Resender>,
    job: Job,
    source: Source,
    windows: Windows,
    /// Caches whether the most recent topic is compacted, locally or at the server.
    compaction: Option<(TopicId, Compaction)>,
    /// While set, holds back live forwarding of the partition, so that a resent value cannot
    /// overwrite a newer one.
    gate: Option<ClosedGate>,
    chunk_bytes: usize,
    /// How many of the next records may already have been sent without the job recording it.
    in_doubt: u64,
    /// These changes are committed with the next revision of the job.
    changes: Vec<ResendChange>,
}

impl Runner {
    pub fn new(uplinks: &Arc<Uplinks>, uplink: &Arc<Uplink>, mut job: Job) -> Runner {
        job.narrow(uplink.config.filters());
        Runner {
            site: uplinks.site.clone(),
            uplinks: uplinks.clone(),
            uplink: uplink.clone(),
            resender: uplink.client.clone().resender(),
            source: Source::new(uplink.config.filters()),
            windows: Windows::default(),
            compaction: None,
            gate: None,
            chunk_bytes: CHUNK_BYTES_MIN,
            in_doubt: if job.has_run { REPEATED_MAX } else { 0 },
            changes: Vec::new(),
            job,
        }
    }

    /// Runs until the job is done, or until this runner is no longer responsible for it.
    pub async fn run(mut self) {
        // Wait for `plans` first, because a new leader may not have applied the newest values yet.
        let cursor = self.site.cursor(self.uplink.config.name());
        self.job.has_run = true;
        if cursor.plans().await.is_err() || !self.save().await {
            return;
        }
        let mut backoff = self.uplink.config.kind().backoff(fastrand::u64(..));
        let mut tries = Tries::default();
        let mut saved = self.job.report.clone();
        let mut saved_at = Instant::now();
        while self.job.is_running() && self.is_current() {
            let setback = self.step().await.err();
            self.job.report.problem = setback.as_ref().map(|it| it.message.clone());
            let report = &self.job.report;
            let is_due = match &report.problem {
                Some(_) => *report != saved,
                None => report.done || saved_at.elapsed() >= SAVE_EVERY,
            };
            if is_due || report.sent - saved.sent >= CHUNK_RECORDS_MAX {
                if !self.save().await {
                    return;
                }
                saved = self.job.report.clone();
                saved_at = Instant::now();
            }
            if self.gate.is_some() && self.resender.may_arrive_late() {
                Timer::after(LATE_ARRIVAL).await;
            }
            self.gate = None;
            if let Some(setback) = setback {
                // Query again after the pause, because the topic may be created or a right granted
                // meanwhile.
                self.compaction = None;
                let now = self.uplink.client.shell().now();
                tries.failed(setback.is_early, setback.is_denied, now);
                let wait = Duration::from_millis(backoff.wait_after(tries, setback.is_early));
                base::within(wait, self.uplink.retries.1.recv()).await;
            } else {
                tries = Tries::default();
            }
        }
        if saved.done {
            log::info!(
                "uplink {} has sent {} again (refused: {}, no longer in the log: {})",
                saved.uplink,
                counted(saved.sent, "message"),
                saved.refused,
                saved.gone
            );
        }
    }

    /// Continues a dry run for about `SAVE_EVERY`, and returns its progress. Any problem ends the
    /// dry run.
    pub async fn count(&mut self) -> Option<Resent> {
        if !self.job.is_running() {
            return None;
        }
        let begun = Instant::now();
        while self.job.is_running() && begun.elapsed() < SAVE_EVERY {
            self.job.report.problem = self.step().await.err().map(|it| it.message);
            self.job.report.done |= self.job.report.problem.is_some();
        }
        Some(self.job.report.clone())
    }

    /// Whether this gateway still leads and the uplink has not been restarted. Otherwise closing
    /// the uplink's gate would no longer hold back live records.
    fn is_current(&self) -> bool {
        let running = self.uplinks.get(self.uplink.config.name());
        self.site.lead().is_here && running.is_some_and(|it| Arc::ptr_eq(&it, &self.uplink))
    }

    async fn save(&mut self) -> bool {
        let changes = std::mem::take(&mut self.changes);
        store::save(&self.site, &mut self.job, changes).await == Ok(true)
    }

    /// Reads one page, sends one chunk or ends one part.
    async fn step(&mut self) -> Result<(), Setback> {
        smol::future::yield_now().await;
        let Some(part) = self.job.parts.first() else {
            // A retry clears the alarm about lost records. The topics are retried together, because
            // an idle topic has not noticed the loss, and is only cleared along with one that has.
            for topic in std::mem::take(&mut self.job.whole_topics) {
                self.uplink.client.retry(&topic);
            }
            self.job.report.done = true;
            self.job.report.percent = 100;
            return Ok(());
        };
        // A resend must not leak a topic that is no longer forwarded.
        let cursor = self.site.cursor(self.uplink.config.name());
        let resends_letters = self.job.report.mode == ResendMode::DeadLetters;
        let topic = self.site.topics().by_id(part.topic).cloned();
        let topic = topic.filter(|topic| resends_letters || cursor.takes(topic));
        match topic {
            Some(topic) if !part.spans.is_empty() => {
                if self.source.items.is_empty() {
                    let resender = &mut *self.resender;
                    let filled = self
                        .source
                        .fill(&self.site, resender, &topic, &mut self.job);
                    filled.await?;
                } else {
                    self.send_chunk().await?;
                }
                self.job.advance_to(self.source.position());
            }
            topic => self.end_part(topic.as_deref()),
        }
        Ok(())
    }

    /// Removes the first part. `topic` is `None` if the uplink no longer forwards it.
    fn end_part(&mut self, topic: Option<&Topic>) {
        let left = self.job.offsets_left();
        let part = self.job.parts.remove(0);
        self.job.report.skipped += left - self.job.offsets_left();
        self.source.items.clear();
        let Some(topic) = topic else {
            return self.changes.extend(part.settlement(Some(&[])));
        };
        self.changes
            .extend(part.settlement(self.job.filters.as_deref()));
        if part.is_whole && !self.job.report.dry_run {
            self.job.whole_topics.push(topic.name.to_string());
        }
    }

    async fn send_chunk(&mut self) -> Result<(), Setback> {
        let topic = self.source.items[0].topic.clone();
        let tp = self.source.items[0].tp();
        let mut count = self.source.items.len();
        let compaction = self.compaction(&topic).await?;
        let doubt = compaction.doubt.filter(|_| !self.job.report.force);
        if compaction.is_on && doubt.is_none() {
            count = self.leave_out_superseded(&topic, tp).await?;
        }
        count = chunk_length(&self.source.items[..count], self.chunk_bytes);
        if !self.job.report.force {
            count = self.leave_out_unchecked(tp, count, doubt.as_deref());
        }
        let items = &self.source.items[..count];
        let chunk = Chunk {
            records: items.iter().map(|item| item.stored.clone()).collect(),
            partition: tp.partition,
            topic,
        };
        let outcomes = if self.job.report.dry_run || chunk.records.is_empty() {
            vec![Outcome::Delivered; chunk.records.len()]
        } else {
            self.send(&chunk).await?
        };
        self.gate = None;
        self.write_dead_letters(&chunk, &outcomes).await?;
        let unanswered = chunk.records.len() - outcomes.len();
        let rest = self.source.items.split_off(outcomes.len());
        let answered = std::mem::replace(&mut self.source.items, rest);
        for (item, outcome) in answered.iter().zip(outcomes) {
            self.count_outcome(item, outcome);
        }
        self.in_doubt = self.in_doubt.max(unanswered as u64);
        Ok(())
    }

    async fn compaction(&mut self, topic: &Topic) -> Result<Compaction, Setback> {
        let compaction = match self.compaction.take() {
            Some((id, cached)) if id == topic.id => cached,
            _ => self.resender.compaction(topic).await?,
        };
        self.compaction = Some((topic.id, compaction.clone()));
        Ok(compaction)
    }

    /// Among the first `count` items, removes those that could overwrite a newer value unknown to
    /// the log, and returns how many remain. If `doubt` is set, that applies to every item with a
    /// key.
    fn leave_out_unchecked(
        &mut self,
        tp: TopicPartition,
        count: usize,
        doubt: Option<&str>,
    ) -> usize {
        // Offsets jump after a restore or repair, where the log may have lost its newest records.
        let restored_below = self.site.marks(tp).map_or(0, |it| it.end) - INCARNATION_JUMP;
        let mut rest = self.source.items.split_off(count);
        for item in std::mem::take(&mut self.source.items) {
            let stored = &item.stored;
            let may_be_outdated =
                stored.offset < restored_below && self.resender.is_retained(&item.topic, stored);
            let doubt = doubt.filter(|_| stored.record.key.is_some());
            match doubt.or(may_be_outdated.then_some(RESTORED_REASON)) {
                Some(doubt) => self.job.note_unchecked(doubt),
                None => self.source.items.push(item),
            }
        }
        let count = self.source.items.len();
        self.source.items.append(&mut rest);
        count
    }

    /// Closes the gate, and removes the leading items whose key has a newer value. Returns how many
    /// items at the front were checked and can be sent.
    async fn leave_out_superseded(
        &mut self,
        topic: &Topic,
        tp: TopicPartition,
    ) -> Result<usize, Setback> {
        let first = self.source.items[0].stored.offset;
        // Do the long reads before closing the gate, so that live records wait only for a short
        // one.
        let newest = self.windows.of(tp);
        newest.catch_up(&self.site, tp, first).await?;
        if !self.job.report.force {
            let resender = &mut *self.resender;
            newest
                .read_back(&self.site, resender, topic, tp.partition)
                .await?;
        }
        if !self.job.report.dry_run {
            self.gate = Some(self.uplink.client.shell().gate.close(tp));
            newest.catch_up(&self.site, tp, first).await?;
        }
        let is_covered = |it: &&Item| it.tp() == tp && newest.covers(it.stored.offset);
        let covered = self.source.items.iter().take_while(is_covered).count();
        let mut rest = self.source.items.split_off(covered);
        for item in std::mem::take(&mut self.source.items) {
            if self.windows.of(tp).is_superseded(&item.stored) {
                self.count_outcome(&item, Outcome::Superseded)
            } else {
                self.source.items.push(item)
            }
        }
        let count = self.source.items.len();
        self.source.items.append(&mut rest);
        Ok(count)
    }

    async fn send(&mut self, chunk: &Chunk) -> Result<Vec<Outcome>, Setback> {
        if !self.is_current() {
            return Err("the uplink is starting again".into());
        }
        let begun = Instant::now();
        let outcomes = self.resender.send(chunk).await;
        self.chunk_bytes = if outcomes.is_ok() && begun.elapsed() < CHUNK_TIME {
            (self.chunk_bytes * 2).min(CHUNK_BYTES_MAX)
        } else {
            (self.chunk_bytes / 2).max(CHUNK_BYTES_MIN)
        };
        if outcomes.is_err() {
            self.in_doubt = self.in_doubt.max(chunk.records.len() as u64);
        }
        outcomes
    }

    /// Writes dead letters for rejected records, but only in modes that send records for the first
    /// time. In other modes a record may already have a dead letter, and each run would add
    /// another.
    async fn write_dead_letters(&self, chunk: &Chunk, outcomes: &[Outcome]) -> Result<(), String> {
        let mut letters = Vec::new();
        for (stored, outcome) in chunk.records.iter().zip(outcomes) {
            if let Outcome::Refused(reason) = outcome {
                letters.push((stored.offset, reason.clone()));
            }
        }
        let mode = self.job.report.mode;
        if letters.is_empty() || !matches!(mode, ResendMode::Abandoned | ResendMode::Trial) {
            return Ok(());
        }
        let tp = chunk.topic.partition(chunk.partition);
        dead_letter::write(self.uplink.client.shell(), tp, &letters).await
    }

    fn count_outcome(&mut self, item: &Item, outcome: Outcome) {
        let report = &mut self.job.report;
        let is_settled = matches!(outcome, Outcome::Delivered | Outcome::Superseded);
        if is_settled && report.mode == ResendMode::DeadLetters {
            self.job.settled_letters.insert(item.span_offset);
        }
        match outcome {
            Outcome::Delivered => {
                report.sent += 1;
                report.bytes += item.stored.record.bytes() as u64;
                let may_repeat = self.in_doubt > 0 || report.mode == ResendMode::Since;
                report.may_repeat += u64::from(may_repeat);
                self.in_doubt = self.in_doubt.saturating_sub(1);
            }
            Outcome::Superseded => report.superseded += 1,
            Outcome::Skipped => report.skipped += 1,
            Outcome::Refused(reason) => {
                self.job.parts[0].is_whole = false;
                report.refused += 1;
                report.refusal = Some(format!(
                    "{}/{}/{}: {reason}",
                    item.topic.name, item.partition, item.stored.offset
                ));
            }
        }
    }
}

/// How many leading items form the next chunk. They must be from one partition, have ascending
/// offsets, and fit the size limits.
fn chunk_length(items: &[Item], bytes_max: usize) -> usize {
    let mut bytes = items.first().map_or(0, |it| it.stored.record.bytes());
    let further = items.windows(2).take_while(|pair| {
        bytes += pair[1].stored.record.bytes();
        let follows = pair[0].tp() == pair[1].tp() && pair[0].stored.offset < pair[1].stored.offset;
        follows && bytes <= bytes_max
    });
    let further = further.take(CHUNK_RECORDS_MAX as usize - 1).count();
    items.len().min(1 + further)
}
