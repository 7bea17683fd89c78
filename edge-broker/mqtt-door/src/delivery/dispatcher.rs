//! Dispatches committed frames, in log order, to the sessions that subscribed.
//!
//! The dispatcher is a single task. It decodes a batch only if a subscription may match, and leaves
//! slow sessions to `CatchUp`. Both read a `DecodedBatch`. Each frame is applied to the retained
//! index before it is dispatched. Any record from a Kafka client may name an MQTT topic, so the
//! headers of all such records are inspected while there is any subscription.
//!
//! The records of a transaction come with the frame that commits it, in pieces.
//!
//! While nobody leads the site there are no new frames. Messages at QoS 1 are then acknowledged
//! from the spool, and dispatched from there (`spool`). That goes on while the gateway copies the
//! frames that it has missed, because they wait until it is known who gets them (`missed`).

mod interest;
mod missed;
mod spool;

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use base::Signal;
use bytes::Bytes;
use door::filters_overlap;
use edge_site::{
    CommittedFrame, FrameReadError, FrameReader, LogPosition, RecordBatch, TopicId, TopicPartition,
    TopicTable,
};

use self::interest::Interest;
use crate::hub::Hub;
use crate::message::{MqttRecord, messages_of};
use crate::router::DecodedBatch;
use crate::subscription::Receiver;
use crate::subscription::mailbox::{PUSH_BYTES_MAX, Source};
use smol::future::{or, pending};

/// A disk that cannot be read is tried again after this time.
const RETRY: Duration = Duration::from_secs(1);

/// The dispatcher yields to the connections after this many records and mailbox insertions in
/// total.
const DELIVERED_AT_ONCE: usize = 4096;

/// Inspecting this many records costs about as much as one delivery.
const INSPECTIONS_PER_DELIVERY: usize = 8;

/// Dispatches `frames` and the spool until the site stops. Signals `caught_up` once the spool left
/// by the previous process has been dispatched.
pub(crate) async fn run(hub: Arc<Hub>, mut frames: FrameReader, caught_up: Arc<Signal>) {
    let committed = frames.next_index().saturating_sub(1);
    hub.subscriptions.set_dispatching(committed);
    hub.subscriptions.set_dispatched(committed);
    hub.sequencer.frame_delivered(committed, 0);
    hub.relay.frame_delivered(committed, 0);
    let mut dispatcher = Dispatcher::default();
    let mut spool = hub.site.watch_spool();
    let mut is_running = dispatcher.follow_spool(&hub, &mut frames, &spool).await;
    caught_up.give();
    while is_running {
        let grown = async {
            spool.grown().await;
            Work::Spool
        };
        let next = async { Work::Frame(dispatcher.next(&hub, &mut frames).await) };
        let tick = async {
            if !hub.spool.is_ahead() {
                pending::<()>().await;
            }
            base::tick::next().await;
            Work::PassLogged
        };
        is_running = match or(grown, or(next, tick)).await {
            Work::Frame(read) => dispatcher.handle(&hub, read, &mut frames).await,
            Work::Spool => dispatcher.follow_spool(&hub, &mut frames, &spool).await,
            Work::PassLogged => dispatcher.pass_logged(&hub, &mut frames).await,
        };
    }
}

/// What wakes the dispatcher.
enum Work {
    Frame(Result<Arc<CommittedFrame>, FrameReadError>),
    Spool,
    PassLogged,
}

/// Whether records have to be inspected, either for subscribers or to count misrouted ones.
fn needs_records(hub: &Hub) -> bool {
    hub.subscriptions.len() > 0 || hub.config.get().mqtt.withhold_misrouted
}

/// Counts misrouted records. Only the dispatcher does so, because it sees each record once.
fn count_misrouted(hub: &Hub, decoded: &DecodedBatch<'_>) {
    if hub.config.get().mqtt.withhold_misrouted
        && let count @ 1.. = decoded.misrouted()
    {
        hub.monitor.count_limit("mqtt.withhold_misrouted", count);
    }
}

/// Notifies the components that wait for a frame to be dispatched.
fn finish_frame(hub: &Hub, frame: &CommittedFrame, proposal: u64) {
    hub.spool.note_logged(proposal);
    hub.subscriptions.set_dispatched(frame.index);
    // Update the relay first, because the QoS 0 messages that the sequencer releases next carry
    // this frame's index to other gateways.
    hub.relay.frame_delivered(frame.index, frame.last_append);
    hub.sequencer
        .frame_delivered(frame.index, frame.last_append);
}

/// Counts that records left the log before they were dispatched.
fn count_gap(hub: &Hub, partitions: &[TopicPartition]) {
    log::warn!(
        "retention has deleted messages before they could be delivered to connected subscribers"
    );
    let mut filters = Vec::new();
    hub.subscriptions.any_filter(|filter| {
        filters.push(Bytes::copy_from_slice(filter));
        false
    });
    hub.router.count_gap(filters.iter(), partitions);
}

#[derive(Default)]
struct Dispatcher {
    /// Whether a subscription may match a message in a topic.
    topics: HashMap<TopicId, Interest>,
    /// The versions of the subscriptions and the routes for which `topics` is valid.
    versions: (u64, u64),
    /// Other gateways write to the log, too. Their routes may differ, if only between two reloads.
    has_peers: bool,
    /// The first missed frame, which has been read and may not be delivered yet.
    missed: Option<Arc<CommittedFrame>>,
}

impl Dispatcher {
    /// Delivers the frame, or the piece of one, that was just read. False means that the site
    /// stops.
    async fn handle(
        &mut self,
        hub: &Hub,
        read: Result<Arc<CommittedFrame>, FrameReadError>,
        frames: &mut FrameReader,
    ) -> bool {
        match read {
            Ok(frame) => {
                let proposal = frames.own_proposal();
                (hub.subscriptions
                    .start_stored(&hub.site, &hub.retained, frame.index))
                .await;
                if frame.late.is_some() {
                    // Its receipts precede it, and sessions that catch up need them, too.
                    hub.sessions.follow_early_deliveries().await;
                }
                let values = hub.retained.follow(&frame, proposal);
                hub.wills.follow(&frame, &values);
                self.dispatch(hub, &frame, proposal).await;
                if !needs_records(hub) {
                    frames.skip_pieces();
                }
                if !frames.is_midway() {
                    finish_frame(hub, &frame, proposal);
                }
                // Frames can follow each other without a pause; connections have to run, too.
                if frames.is_midway() || frame.index < hub.site.committed_index() {
                    smol::future::yield_now().await;
                }
            }
            Err(FrameReadError::Gone { partitions }) => count_gap(hub, &partitions),
            Err(FrameReadError::Storage(what)) => {
                log::warn!("committed messages cannot be read for delivery, trying again: {what}");
                smol::Timer::after(RETRY).await;
            }
            Err(FrameReadError::Stopping) => return false,
        }
        true
    }

    async fn dispatch(&mut self, hub: &Hub, frame: &CommittedFrame, proposal: u64) {
        hub.subscriptions.set_dispatching(frame.index);
        self.refresh_interest(hub);
        let start = LogPosition::start_of(frame.index);
        let mut burst = Burst::default();
        let is_foreign = frame.gateway != hub.site.store_id();
        let table = hub.site.topics();
        let routes = hub.router.routes_at(frame.index);
        let needs_records = needs_records(hub);
        for (first, batch) in frame.batches_from(start, |_| needs_records) {
            if !self.wants(hub, &table, first.partition.topic, batch) {
                continue;
            }
            let copy = hub.site.take_uncompressed(first.partition, batch);
            let batch = copy.as_ref().unwrap_or(batch);
            let decoded = DecodedBatch::committed(&routes, &table, frame, first, batch);
            count_misrouted(hub, &decoded);
            deliver_batch(
                hub,
                &decoded.of_proposal(proposal, &hub.spool),
                is_foreign,
                &mut burst,
            )
            .await;
            burst.count += batch.record_count() as usize / INSPECTIONS_PER_DELIVERY;
            if burst.should_yield() {
                burst = Burst::default();
                smol::future::yield_now().await;
            }
        }
    }

    /// Invalidates the cached interest in topics if the subscriptions, the routes or `has_peers`
    /// have changed.
    fn refresh_interest(&mut self, hub: &Hub) {
        let versions = (hub.subscriptions.version(), hub.router.history.version());
        let has_peers = hub.site.has_peers();
        if (versions, has_peers) != (self.versions, self.has_peers) {
            self.versions = versions;
            self.has_peers = has_peers;
            self.topics.values_mut().for_each(Interest::forget);
        }
    }

    fn wants(&mut self, hub: &Hub, table: &TopicTable, id: TopicId, batch: &RecordBatch) -> bool {
        let Some(topic) = table.by_id(id) else {
            // The topic was deleted after this batch was acknowledged. The batch is still
            // delivered.
            return batch.is_of_client() || self.topics.contains_key(&id);
        };
        if topic.is_internal() {
            return false;
        }
        if batch.is_of_client() {
            return true;
        }
        let has_peers = self.has_peers;
        let interest = self.topics.entry(id).or_default();
        let records = batch.record_count() as usize;
        interest.wants(records, hub.subscriptions.len(), || {
            // The routes of another gateway may put any MQTT topic into this topic.
            let filters = match has_peers {
                true => None,
                false => hub.router.history.get().filters_of(&topic.name),
            };
            hub.subscriptions.any_filter(|subscribed| {
                let overlaps = |routed: &Bytes| filters_overlap(routed, subscribed);
                filters.as_ref().is_none_or(|all| all.iter().any(overlaps))
            })
        })
    }
}

async fn deliver_batch(hub: &Hub, decoded: &DecodedBatch<'_>, is_foreign: bool, burst: &mut Burst) {
    let mut run = Run::default();
    let may_correct = !hub.retained.index().corrections.is_empty();
    for (position, record) in decoded.messages(is_foreign) {
        burst.count += 1;
        if may_correct && !record.is_retained() {
            // A retained value must not follow a message that may be newer.
            (hub.retained.index().corrections).handle_newest(&record.topic);
        }
        if record.was_live && hub.retained.index().is_replaced_at_qos_0(&record.topic) {
            continue;
        }
        if is_foreign && record.is_retained() {
            (hub.retained.index()).note_delivered(&record.topic, record.payload());
        }
        if !run.accepts(&record) {
            run.deliver(hub, burst);
            run = Run {
                // Reuse the allocation of the previous run, which is now empty.
                records: run.records,
                ..Run::of(hub, position, &record)
            };
        }
        run.add(position, record);
        if run.is_long(burst) {
            run.deliver(hub, burst);
        }
        if burst.should_yield() {
            run.deliver(hub, burst);
            // Subscriptions may change meanwhile.
            run = Run::default();
            *burst = Burst::default();
            smol::future::yield_now().await;
        }
    }
    run.deliver(hub, burst);
}

/// How much was delivered since the dispatcher last yielded.
#[derive(Default)]
struct Burst {
    /// The number of records plus the number of mailbox insertions.
    count: usize,
    bytes: usize,
    /// Whether a mailbox that received messages is filling up.
    is_crowded: bool,
}

impl Burst {
    /// Whether the connections should have their turn now. They must not wait long, and no
    /// mailbox should overflow while its client keeps up. It would lose messages at QoS 0, and have
    /// to decompress the others again.
    fn should_yield(&self) -> bool {
        self.count >= DELIVERED_AT_ONCE || (self.is_crowded && self.bytes >= PUSH_BYTES_MAX)
    }
}

/// Consecutive records with the same topic, sender and audience. Their subscribers are looked up
/// once and receive the messages together.
#[derive(Default)]
struct Run<'r> {
    topic: Cow<'r, [u8]>,
    client_id: &'r [u8],
    only_for: Option<&'r [u8]>,
    /// Whether these are QoS 0 messages of another gateway, which sessions never catch up on from
    /// the log.
    was_live: bool,
    proposal: u64,
    receivers: Vec<Receiver>,
    records: Vec<(LogPosition, MqttRecord<'r>)>,
    /// The memory that the records will use in each mailbox.
    bytes: usize,
}

impl<'r> Run<'r> {
    fn of(hub: &Hub, position: LogPosition, first: &MqttRecord<'r>) -> Run<'r> {
        Run {
            topic: first.topic.clone(),
            client_id: first.client_id,
            only_for: first.only_for,
            was_live: first.was_live,
            proposal: first.proposal,
            receivers: hub.subscriptions.receivers_of_record(position, first, None),
            ..Run::default()
        }
    }

    fn accepts(&self, record: &MqttRecord) -> bool {
        let same_origin = record.topic == self.topic && record.client_id == self.client_id;
        let same_kind = record.was_live == self.was_live && record.proposal == self.proposal;
        same_origin && same_kind && record.only_for == self.only_for
    }

    fn add(&mut self, position: LogPosition, record: MqttRecord<'r>) {
        if !self.receivers.is_empty() {
            self.bytes += record.delivery_bytes();
            self.records.push((position, record));
        }
    }

    fn deliveries(&self) -> usize {
        self.receivers.len() * self.records.len()
    }

    /// Whether the run should be delivered now, even though more records may follow.
    fn is_long(&self, burst: &Burst) -> bool {
        self.bytes >= PUSH_BYTES_MAX || burst.count + self.deliveries() >= DELIVERED_AT_ONCE
    }

    /// Delivers the records so far.
    fn deliver(&mut self, hub: &Hub, burst: &mut Burst) {
        if self.records.is_empty() {
            return;
        }
        burst.count += self.deliveries();
        burst.bytes += std::mem::take(&mut self.bytes);
        let online: Vec<&Receiver> = self
            .receivers
            .iter()
            .filter(|one| self.was_live || !self.note(hub, one))
            .collect();
        if !online.is_empty() {
            let source = |at: LogPosition| match self.was_live {
                true => Source::Live {
                    after_frame: at.frame,
                },
                false => Source::Log(at),
            };
            let messages = messages_of(&self.records, source);
            burst.is_crowded |= hub.subscriptions.deliver(online, &messages);
        }
        self.records.clear();
    }

    /// Adds the records to the backlog of an offline session. Returns false if they have to be
    /// delivered instead.
    fn note(&self, hub: &Hub, receiver: &Receiver) -> bool {
        let records = self.records.iter();
        let records = records.map(|(at, record)| (*at, record.delivery_bytes()));
        let dropped = receiver
            .mailbox
            .note(records, &hub.sessions.limits.backlog());
        if let Some(dropped) = dropped.filter(|dropped| *dropped > 0) {
            hub.sessions.count_dropped(&receiver.mailbox, dropped);
        }
        dropped.is_some()
    }
}
