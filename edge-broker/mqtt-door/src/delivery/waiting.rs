//! Finds the old messages that wait for sessions, shared subscriptions and devices, so that a
//! gateway on a full filesystem can delete the messages between them.
//!
//! The site names the frames, and only while it is short of space. Each is read once. Clients may
//! have fetched their messages since, so a search that has found any is repeated after a pause.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use edge_site::{
    CommittedFrame, FrameReadError, LogPosition, RecordBatch, TopicPartition, Waiting,
};

use crate::hub::Hub;
use crate::message::name;
use crate::router::DecodedBatch;
use crate::subscription::shared::filter_of;

/// The most batches that are listed, at 16 bytes each. A partition with further ones stays whole
/// from there on.
const BATCHES_MAX: usize = 1 << 16;

/// The most sessions whose bytes are added up for the alarm.
const HOLDERS_MAX: usize = 1024;

/// The site gets a result each time that this many bytes have been read.
const STEP_BYTES: usize = 32 << 20;

/// Bytes that are read from the log at once.
const READ_BYTES: usize = 256 << 10;

/// A search is repeated after this time, and after this many times as long as it took.
const PAUSE: (Duration, u32) = (Duration::from_secs(10), 20);

/// A reader for which messages wait.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Holder {
    /// The client id of a session or of a shared subscription.
    Mqtt(Bytes),
    Device(Bytes),
}

/// A device with `firmware-client`, as the log has it.
struct Device {
    name: Bytes,
    filters: Vec<String>,
    first_frame: u64,
}

struct Search {
    found: Waiting,
    batch_count: usize,
    /// The partitions whose further batches all stay.
    closed: BTreeSet<TopicPartition>,
    held_bytes: HashMap<Holder, u64>,
    begun: Instant,
    took: Duration,
}

/// Searches whenever the site asks for it. Never returns.
pub(crate) async fn run(hub: Arc<Hub>) {
    let mut watch = hub.site.watch_search();
    let mut current: Option<Search> = None;
    loop {
        let Some(wanted) = watch.frames() else {
            current = None;
            watch.due().await;
            continue;
        };
        current.take_if(|it| it.found.frames.end < wanted.start || it.is_outdated(wanted.end));
        let search = current.get_or_insert_with(|| Search::new(wanted.start));
        let begun = Instant::now();
        let outcome = search.step(&hub, wanted.end).await;
        search.took += begun.elapsed();
        watch.report(search.result());
        if let Err(error) = outcome {
            log::debug!("old messages cannot be searched, and stay for now: {error}");
            smol::Timer::after(Duration::from_secs(1)).await;
        } else if search.found.frames.end >= wanted.end {
            watch.due().await;
        }
    }
}

impl Search {
    fn new(from: u64) -> Search {
        Search {
            found: Waiting {
                frames: from..from,
                ..Waiting::default()
            },
            batch_count: 0,
            closed: BTreeSet::new(),
            held_bytes: HashMap::new(),
            begun: Instant::now(),
            took: Duration::ZERO,
        }
    }

    /// Whether the search has reached the frame `end`, and is due to be repeated.
    fn is_outdated(&self, end: u64) -> bool {
        let has_found = self.batch_count > 0 || !self.closed.is_empty();
        let has_paused = self.begun.elapsed() >= PAUSE.0.max(self.took * PAUSE.1);
        has_found && has_paused && self.found.frames.end >= end
    }

    /// Reads on towards the frame `end`.
    async fn step(&mut self, hub: &Hub, end: u64) -> Result<(), FrameReadError> {
        if self.found.frames.end >= end {
            return Ok(());
        }
        let devices = devices(hub).await?;
        let frames = hub.site.frames(Some(self.found.frames.end));
        let (mut frames, mut read_bytes) = (frames.reading(READ_BYTES), 0);
        while read_bytes < STEP_BYTES {
            match frames.next_committed().await {
                Ok(Some(frame)) if frame.index < end => {
                    let batches = frame.batches.iter();
                    read_bytes += batches.map(|it| it.1.bytes().len()).sum::<usize>();
                    self.search_frame(hub, &devices, &frame);
                    self.found.frames.end = frame.index + 1;
                }
                Ok(_) => {
                    self.found.frames.end = end;
                    break;
                }
                Err(FrameReadError::Gone { .. }) => {}
                Err(error) => return Err(error),
            }
            smol::future::yield_now().await;
        }
        Ok(())
    }

    fn search_frame(&mut self, hub: &Hub, devices: &[Device], frame: &CommittedFrame) {
        let (topics, routes) = (hub.site.topics(), hub.router.routes_at(frame.index));
        let is_ordinary = |tp: TopicPartition| topics.is_ordinary(tp.topic);
        for (first, batch) in frame.batches_from(LogPosition::start_of(frame.index), is_ordinary) {
            let decoded = DecodedBatch::committed(&routes, &topics, frame, first, batch);
            let holders = holders_of(hub, devices, &decoded);
            self.note(first.partition, batch, holders);
        }
    }

    fn note(&mut self, tp: TopicPartition, batch: &RecordBatch, holders: BTreeSet<Holder>) {
        let (bytes, is_held) = (batch.bytes().len() as u32, !holders.is_empty());
        for holder in holders {
            if self.held_bytes.len() < HOLDERS_MAX || self.held_bytes.contains_key(&holder) {
                *self.held_bytes.entry(holder).or_default() += u64::from(bytes);
            }
        }
        // Sessions get the records of a transaction by their offsets, so no start may pass them.
        if batch.header().is_transactional() || is_held && self.batch_count >= BATCHES_MAX {
            self.closed.insert(tp);
        }
        if self.closed.contains(&tp) {
            return;
        }
        let kept = self.found.batches.entry(tp).or_default();
        kept.below = batch.next_offset();
        if is_held {
            Arc::make_mut(&mut kept.batches).push((batch.base_offset(), bytes));
            self.batch_count += 1;
        }
    }

    fn result(&self) -> Waiting {
        let largest = self
            .held_bytes
            .iter()
            .max_by_key(|&(holder, bytes)| (bytes, holder));
        Waiting {
            largest: largest.map(|(holder, bytes)| (holder.describe(), *bytes)),
            ..self.found.clone()
        }
    }
}

impl Holder {
    fn describe(&self) -> String {
        match self {
            Holder::Mqtt(id) => match filter_of(id) {
                Some(filter) => format!("the subscription {}", name(filter)),
                None => format!("the client {}", name(id)),
            },
            Holder::Device(device) => format!("the device {}", name(device)),
        }
    }
}

async fn devices(hub: &Hub) -> Result<Vec<Device>, FrameReadError> {
    let devices = hub.site.ask(|state| {
        let sessions = state.sessions.iter();
        let devices = sessions.map(|(client, session, position)| Device {
            name: Bytes::from(client.strip_prefix("device/").unwrap_or(client).to_owned()),
            filters: session.filters.clone(),
            first_frame: position.frame,
        });
        devices.collect()
    });
    devices.await.map_err(|_| FrameReadError::Stopping)
}

/// The readers that lack a message of this batch.
fn holders_of(hub: &Hub, devices: &[Device], batch: &DecodedBatch<'_>) -> BTreeSet<Holder> {
    // Read this first, so that all earlier frames are already in the mailboxes.
    let next_frame = hub.subscriptions.next_frame();
    let mut holders = BTreeSet::new();
    for (position, record) in batch.all_messages() {
        let frame = position.frame;
        let fits = |filter: &String| door::fits(filter.as_bytes(), &record.topic, |_| ());
        let lacks = |it: &&Device| it.first_frame <= frame && it.filters.iter().any(fits);
        let lacking = devices.iter().filter(lacks);
        holders.extend(lacking.map(|it| Holder::Device(it.name.clone())));
        // Only devices get messages with QoS 0 from the log.
        if record.was_live {
            continue;
        }
        for receiver in (hub.subscriptions).receivers_of_record(position, &record, None) {
            if receiver.mailbox.first_frame().unwrap_or(next_frame) <= frame {
                holders.insert(Holder::Mqtt(receiver.mailbox.client_id.clone()));
            }
        }
    }
    holders
}
