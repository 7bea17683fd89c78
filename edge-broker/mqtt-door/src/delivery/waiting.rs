//! Finds the old messages that wait for sessions, shared subscriptions and devices, so that a
//! gateway that is short of space can delete the messages between them.
//!
//! The site names the frames. The filters come from its state, so they include the sessions of
//! other gateways.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use door::Trie;
use edge_site::state::State;
use edge_site::{
    CommittedFrame, Findings, FrameReadError, Holder, KeptRun, LogPosition, TopicPartition,
    WaitingRun, record_bytes,
};

use crate::hub::Hub;
use crate::message::{MqttRecord, string};
use crate::router::DecodedBatch;
use crate::subscription::shared::{filter_of, topic_filter_of};

/// The site gets a result each time that this many bytes have been read.
const STEP_BYTES: usize = 8 << 20;

/// It also gets one once this many runs and readers are listed.
const STEP_ENTRIES: usize = 8192;

/// Bytes that are read from the log at once.
const READ_BYTES: usize = 256 << 10;

/// Records for different readers, or for none, share a run of up to this many bytes.
const SHARED_BYTES: u32 = 4 << 10;

type Holders = BTreeSet<Holder>;

/// The readers by their filters, each with the first frame that it needs.
type Readers = Trie<(Holder, u64)>;

/// Searches whenever the site asks for it. Never returns.
pub(crate) async fn run(hub: Arc<Hub>) {
    let mut watch = hub.site.watch_search();
    loop {
        if let Some(frames) = watch.frames() {
            match search(&hub, frames).await {
                Ok(found) => watch.report(found),
                Err(error) => {
                    log::debug!("old messages cannot be searched, and stay for now: {error}");
                    smol::Timer::after(Duration::from_secs(1)).await;
                }
            }
        }
        watch.due().await;
    }
}

/// Searches the first of these frames.
async fn search(hub: &Hub, wanted: Range<u64>) -> Result<Findings, FrameReadError> {
    let end = wanted.end;
    let readers = hub.site.ask(move |state| readers_before(state, end));
    let readers = readers.await.map_err(|_| FrameReadError::Stopping)?;
    let mut frames = hub.site.frames(Some(wanted.start)).reading(READ_BYTES);
    let mut found = Findings {
        frames: wanted,
        ..Findings::default()
    };
    let mut read_bytes = 0;
    let mut entries = 0;
    while read_bytes < STEP_BYTES && entries < STEP_ENTRIES {
        match frames.next_committed().await {
            Ok(Some(frame)) if frame.index < end => {
                let batches = frame.batches.iter();
                read_bytes += batches.map(|it| it.1.bytes().len()).sum::<usize>();
                entries += search_frame(hub, &readers, &frame, &mut found);
            }
            Ok(_) => return Ok(found),
            Err(FrameReadError::Gone { .. }) => {}
            Err(error) => return Err(error),
        }
        smol::future::yield_now().await;
    }
    found.frames.end = frames.next_index().min(end);
    Ok(found)
}

/// The readers that may need a frame before `end`.
fn readers_before(state: &State, end: u64) -> Readers {
    let mut filters: Vec<(Holder, u64, &[u8])> = Vec::new();
    for (id, session) in state.clients.iter() {
        let first_frame = state.clients.first_frame(session);
        if first_frame < end {
            let ended = session.deliveries.iter().flat_map(|it| &it.ended);
            let own = session.subscriptions.keys();
            let own = own.chain(ended.map(|it| &it.filter)).map(String::as_bytes);
            let all = own.chain(filter_of(id.as_bytes()).map(topic_filter_of));
            filters.extend(all.map(|it| (Holder::Client(id.to_owned()), first_frame, it)));
        }
    }
    for (id, session, position) in state.sessions.iter().filter(|it| it.2.frame < end) {
        let all = session.filters.iter().map(String::as_bytes);
        filters.extend(all.map(|it| (Holder::Device(id.to_owned()), position.frame, it)));
    }
    let mut readers = Readers::default();
    for (number, (holder, first_frame, filter)) in (0..).zip(filters) {
        readers.insert(filter, number, (holder, first_frame));
    }
    readers
}

/// Adds the batches of a frame to `found`, and returns by how many entries its lists have grown.
fn search_frame(
    hub: &Hub,
    readers: &Readers,
    frame: &CommittedFrame,
    found: &mut Findings,
) -> usize {
    let (topics, routes) = (hub.site.topics(), hub.router.routes_at(frame.index));
    let is_ordinary = |tp: TopicPartition| topics.is_ordinary(tp.topic);
    let mut entries = 0;
    for (first, batch) in frame.batches_from(LogPosition::start_of(frame.index), is_ordinary) {
        let extend = |offsets: &mut BTreeMap<_, Range<i64>>| {
            let range = offsets.entry(first.partition);
            range.or_insert(batch.base_offset()..0).end = batch.next_offset();
        };
        extend(&mut found.offsets);
        if batch.header().is_transactional() {
            extend(&mut found.transactions);
            continue;
        }
        let decoded = DecodedBatch::committed(&routes, &topics, frame, first, batch);
        for (holders, run) in runs_of(hub, readers, &decoded) {
            let holder_count = holders.len();
            let runs = found.runs.entry(holders).or_default();
            entries += if runs.is_empty() { holder_count } else { 1 };
            let bytes = run.bytes.min(batch.bytes().len() as u32);
            runs.push(WaitingRun {
                frame: frame.index,
                partition: first.partition,
                run: KeptRun { bytes, ..run },
            });
        }
    }
    entries
}

/// The runs of records in a batch that readers lack. Small neighbours share a run, so that the
/// list stays short, but a command is not charged for a picture beside it.
fn runs_of(hub: &Hub, readers: &Readers, batch: &DecodedBatch<'_>) -> Vec<(Holders, KeptRun)> {
    // Read this first, so that all earlier frames are already in the mailboxes.
    let next_frame = hub.subscriptions.next_frame();
    let mut runs: Vec<(Holders, KeptRun)> = Vec::new();
    let mut gap = (0, 0);
    for (position, record) in batch.all_messages() {
        let holders = holders_of(hub, readers, (position, &record), next_frame);
        let bytes = record.stored_bytes() as u32;
        let (gap_offsets, gap_bytes) = gap;
        if holders.is_empty() {
            gap = (gap_offsets + 1, gap_bytes + bytes);
            continue;
        }
        gap = (0, 0);
        if let Some((all, run)) = runs.last_mut()
            && run.next_offset() + i64::from(gap_offsets) == position.offset
            && (gap_bytes == 0 && *all == holders || run.bytes + gap_bytes + bytes <= SHARED_BYTES)
        {
            all.extend(holders);
            run.offsets += gap_offsets + 1;
            run.bytes += gap_bytes + bytes;
        } else {
            let run = KeptRun {
                base_offset: position.offset,
                offsets: 1,
                bytes: record_bytes(bytes as usize) as u32,
            };
            runs.push((holders, run));
        }
    }
    runs
}

/// The readers that lack a message. The dispatcher has passed the frames before `next_frame`.
fn holders_of(
    hub: &Hub,
    readers: &Readers,
    (position, record): (LogPosition, &MqttRecord<'_>),
    next_frame: u64,
) -> Holders {
    let mut holders = Holders::new();
    readers.matches(&record.topic, |_, (holder, first_frame)| {
        // Only devices get messages with QoS 0 from the log.
        let is_queued = !record.was_live || matches!(holder, Holder::Device(_));
        if is_queued && *first_frame <= position.frame {
            holders.insert(holder.clone());
        }
    });
    if !record.was_live {
        // A slow client without a persistent session is only known here.
        for receiver in (hub.subscriptions).receivers_of_record(position, record, None) {
            if receiver.mailbox.first_frame().unwrap_or(next_frame) <= position.frame {
                holders.insert(Holder::Client(string(&receiver.mailbox.client_id)));
            }
        }
    }
    holders
}
