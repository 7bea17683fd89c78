//! Carries out `uplink skip` in steps, so that its dead letters push nothing out of the log.
//!
//! A dead letter is a copy, and the space of its original is freed only when the whole slice is
//! deleted. So each step covers only as many records as would fit if all of them became dead
//! letters.

use std::ops::Range;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use base::background;
use edge_site::{Cursor, OnDamage, RecordBatch, Site, Topic, TopicPartition};
use kafka_wire::DECOMPRESSED_BYTES_MAX;
use smol::Timer;

use super::uplinks::Ends;
use crate::App;
use crate::uplinks::Uplink;

const STEP_BYTES_MAX: u64 = 32 << 20;
const READ_BYTES: usize = 256 << 10;
/// The approximate overhead of a dead letter: its extra headers and its log frame.
const LETTER_OVERHEAD_BYTES: u64 = 512;
const POLL_EVERY: Duration = Duration::from_millis(100);
const NO_SPACE: &str = "more dead letters would push messages out of the log: repair the \
                        server, or raise storage.bytes_max and reload";

/// One run of `uplink skip`. It continues if the client disconnects.
pub(super) struct Skipping {
    app: Arc<App>,
    uplink: Arc<Uplink>,
    cursor: Cursor,
    /// The end offsets of the blocked partitions when the run began.
    ends: Ends,
}

/// The next records that the uplink may turn into dead letters.
#[derive(Default)]
struct Step {
    ends: Ends,
    /// The total size of the dead letters if all of the records are rejected.
    bytes: u64,
    /// The size of the largest possible dead letter.
    largest_bytes: u64,
}

impl Skipping {
    /// Starts the run in the background. If it ends early, the reason is stored in `stopped`.
    pub fn start(app: Arc<App>, uplink: Arc<Uplink>, ends: Ends, stopped: Arc<OnceLock<String>>) {
        let cursor = app.site.cursor(uplink.config.name());
        let skipping = Skipping {
            app,
            uplink,
            cursor,
            ends,
        };
        let task = background::spawn(async move {
            if let Err(reason) = skipping.run().await {
                let name = skipping.uplink.config.name();
                log::warn!("uplink {name}: the skipping has stopped, because {reason}");
                let _ = stopped.set(reason);
            }
        });
        task.detach();
    }

    /// Runs until the uplink has passed all records. An error is the reason for stopping early.
    async fn run(&self) -> Result<(), String> {
        let dead_letters = || self.uplink.client.status().records_dead_lettered;
        let (mut left_bytes, mut counted) = (u64::MAX, dead_letters());
        while !self.waiting(&self.ends).is_empty() {
            // The log's usage figures lag, so they may only lower this run's own estimate.
            left_bytes = left_bytes.min(spare_bytes(&self.app.site).await);
            let step = self.next_step(left_bytes.min(STEP_BYTES_MAX)).await?;
            self.run_step(&step).await?;
            let before = std::mem::replace(&mut counted, dead_letters());
            let written_bytes = counted.saturating_sub(before) * step.largest_bytes;
            left_bytes -= written_bytes.min(step.bytes);
        }
        Ok(())
    }

    /// For each partition, the offsets before its entry in `ends` that the uplink has not yet
    /// passed.
    fn waiting(&self, ends: &[(TopicPartition, i64)]) -> Vec<(TopicPartition, Range<i64>)> {
        let range = |&(tp, end)| Some((tp, self.cursor.marks(tp)?.forwarded?..end));
        let ranges = ends.iter().filter_map(range);
        ranges.filter(|it| !it.1.is_empty()).collect()
    }

    /// Plans the next step. `bytes_max` is divided among all waiting partitions, because any of
    /// them can hold up the others.
    async fn next_step(&self, bytes_max: u64) -> Result<Step, String> {
        let (mut step, waiting) = (Step::default(), self.waiting(&self.ends));
        for (done, (tp, offsets)) in waiting.iter().enumerate() {
            let share = step.bytes + (bytes_max - step.bytes) / (waiting.len() - done) as u64;
            let reader = self.app.site.partition_reader(*tp, OnDamage::Skip);
            let (mut end, mut limit) = (offsets.start, bytes_max);
            'partition: while end < offsets.end {
                let piece = reader
                    .uncommitted()
                    .read(end..offsets.end, READ_BYTES)
                    .await;
                let piece = piece.map_err(|error| format!("the log cannot be read: {error}"))?;
                let sizes = background::unblock(move || letter_sizes(&piece.batches)).await;
                for (offset, bytes) in sizes.into_iter().filter(|it| piece.offsets.contains(&it.0))
                {
                    if step.bytes + bytes > limit {
                        end = offset;
                        break 'partition;
                    }
                    (step.bytes, limit) = (step.bytes + bytes, share);
                    step.largest_bytes = step.largest_bytes.max(bytes);
                }
                end = piece.offsets.end.clamp(end + 1, offsets.end);
            }
            if end == offsets.start {
                return Err(NO_SPACE.into());
            }
            step.ends.push((*tp, end));
        }
        Ok(step)
    }

    /// Lets the uplink skip the step's records. Waits until it has passed them all, or until a
    /// partition needs the next step.
    async fn run_step(&self, step: &Step) -> Result<(), String> {
        let mut partial_ends = step.ends.clone();
        partial_ends.retain(|it| !self.ends.contains(it));
        let (mut before, mut since) = (self.waiting(&step.ends), Instant::now());
        let mut pause = Duration::from_secs(2);
        self.allow_skipping(step).await;
        while !before.is_empty() && self.waiting(&partial_ends).len() == partial_ends.len() {
            Timer::after(POLL_EVERY).await;
            let running = self.app.uplinks.get(self.uplink.config.name());
            let is_same = running.is_some_and(|it| Arc::ptr_eq(&it, &self.uplink));
            if !is_same || !self.app.site.lead().is_here {
                return Err("a reload or a new leader has restarted the uplink".into());
            }
            let current = self.waiting(&step.ends);
            if current != before {
                (before, since) = (current, Instant::now());
            } else if since.elapsed() > pause {
                // A rejection between two steps may have blocked the uplink again.
                pause *= 2;
                self.allow_skipping(step).await;
            }
        }
        Ok(())
    }

    /// Lets the uplink turn the step's records into dead letters if the server rejects them.
    async fn allow_skipping(&self, step: &Step) {
        let topics = self.app.site.topics();
        for &(tp, end) in &step.ends {
            if let Some(topic) = topics.by_id(tp.topic) {
                self.uplink.client.skip(&topic.name, tp.partition, end);
            }
        }
    }
}

/// The offset of each record, with the size of its dead letter.
fn letter_sizes(batches: &[RecordBatch]) -> Vec<(i64, u64)> {
    let mut sizes = Vec::new();
    for batch in batches {
        let records = batch.records(DECOMPRESSED_BYTES_MAX).into_iter().flatten();
        let records = records.map_while(Result::ok);
        sizes.extend(
            records.map(|(at, record)| (at, record.bytes() as u64 + LETTER_OVERHEAD_BYTES)),
        );
    }
    sizes
}

/// The bytes that can be appended before the log drops a record that no uplink has delivered.
async fn spare_bytes(site: &Site) -> u64 {
    let (status, uplinks) = (site.status().await, site.cursors());
    let is_local = |topic: &Topic| !uplinks.iter().any(|it| site.cursor(&it.name).takes(topic));
    let local = status.topics.iter().filter(|it| is_local(&it.topic));
    let (disk, mut store) = (&status.storage, site.current_config().store.clone());
    let needed_bytes = disk.bytes_kept + local.map(|it| it.bytes_stored).sum::<u64>();
    store.bytes_max = disk.bytes_max;
    let left_bytes = store.append_bytes_left(needed_bytes.min(disk.bytes_used));
    // The margin is for the messages that arrive meanwhile.
    left_bytes.saturating_sub(store.wanted_bytes() + store.wanted_bytes() / 16)
}
