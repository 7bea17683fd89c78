//! The replicated state: what every gateway of a site knows after the same frames.
//!
//! ```text
//! state = checkpoint + frames after it
//! ```
//! `apply` is a function of the state and one entry, nothing else: no clock, no configuration, so
//! that all gateways agree. What a frame does:
//!
//! | in the frame | effect |
//! |---|---|
//! | proposer's term ≠ entry's term | none at all |
//! | batch at base offset `b`, `n` records | end = `b + n` |
//! | batch of a topic that is gone | none |
//! | control entry | see [`Control`] |
//! | control entry not known here | apply stops before the frame |
//!
//! Readers of the disk see every batch that was written to a topic, so `apply` cannot skip
//! duplicates. The leader removes them before it writes the frame.

mod cursors;
mod error;
pub(crate) mod holes;
mod late;
mod losses;
mod membership;
mod partition;
mod resend;
mod restore;
mod site_time;
mod stored;
mod topic;
mod transactions;
mod writers;

use std::collections::BTreeMap;

use bytes::Bytes;
use edge_log::{Frame, FrameHeader, Item, TopicId, TopicPartition};
use kafka_wire::{BatchHeader, RecordBatch};
use serde::{Deserialize, Serialize};

pub(crate) use self::cursors::{Cursors, Delivery, partitions_of};
pub use self::error::ApplyError;
use self::holes::Holes;
pub use self::losses::INCARNATION_JUMP;
pub use self::partition::PartitionState;
pub use self::restore::Undelivered;
pub use self::stored::UnknownCheckpoint;
pub use self::topic::TopicState;
pub use self::transactions::{Aborted, Transactions};
pub use self::writers::{Writer, Writers, Written};
pub use super::clients::{
    Acknowledged, ChangeFrame, ClientChange, ClientSession, Clients, Deliveries, DeliveryChange,
    ENDED_BYTES_MAX, EndedFilter, Epoch, LoggedReceipt, MoveNotice, Resent, RetainedBy,
    SessionMove, SessionStart, SpoolReceipt, SpooledWills, Subscribed,
};
pub use super::coordinated::{
    Assignor, Committed, Consumer, Consumers, ConsumersChange, Coordinated, Decision, Generation,
    GroupChange, GroupMember, GroupState, Offsets, Owner, PLACE_BYTES, Partitions, ProducerEpoch,
    Subscription, Topics, Transaction, TransactionChange, TransactionPhase,
};
pub(crate) use super::coordinated::{map_bytes, row_bytes};
pub use super::members::{Member, Members, Reached, Role};
pub use super::sessions::{Session, Sessions};
use crate::model::age::{Ages, Moment};
use crate::model::arrival::Late;
use crate::model::clock::{ClockTrust, Clocks, Stretch};
use crate::model::collect::CollectTree;
use crate::model::control::{Control, Level};
use crate::model::cursor::CENTRAL;
use crate::model::ledger::Ledger;
use crate::model::link_usage::LinkMonth;
use crate::model::omission::LeftOut;
use crate::model::topics::RETAINED;

/// The complete replicated state of a site.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    /// Last index applied.
    pub applied_index: u64,
    /// The term of the last applied entry.
    pub applied_term: u64,
    /// Topics by id.
    pub topics: BTreeMap<TopicId, TopicState>,
    /// The counts of lost and dropped records.
    pub ledger: Ledger,
    /// For each store id, the number that follows its last proposal in the log. A frame's header
    /// carries the number of its proposal as `first_intake`.
    pub intake: BTreeMap<u64, u64>,
    /// Site time of the last frame.
    pub site_time_ms: i64,
    /// The store id whose incarnation was announced last. 0 means none.
    pub incarnation: u64,
    /// The store ids of the voters. The list is empty if the gateway was never in a site.
    pub voters: Vec<u64>,
    /// The boots whose clock was wrong, and the records that were timestamped during them.
    #[serde(skip)]
    pub clocks: Clocks,
    /// Bytes on the link to central.
    #[serde(skip)]
    pub link: LinkMonth,
    /// How old frames are.
    #[serde(skip)]
    pub ages: Ages,
    /// The offsets that have no records.
    #[serde(skip)]
    pub holes: Holes,
    /// The site's log level, which is the version of the log's format. No entry above it is
    /// written, because some gateway might not be able to read it.
    #[serde(skip)]
    pub level: Level,
    /// The sequence numbers of producers and devices, for detecting duplicates. Stored from level 2
    /// on.
    #[serde(skip)]
    pub writers: Writers,
    /// The persistent sessions of devices, stored from level 2 on.
    #[serde(skip)]
    pub sessions: Sessions,
    /// The sessions of MQTT clients, stored from level 3 on.
    #[serde(skip)]
    pub clients: Clients,
    /// The gateways of the site, stored from level 4 on.
    #[serde(skip)]
    pub members: Members,
    /// Consumer groups and transactional ids, stored from level 6 on.
    #[serde(skip)]
    pub coordinated: Coordinated,
    /// The open and aborted transactions of each partition, stored from level 6 on.
    #[serde(skip)]
    pub transactions: Transactions,
}

/// The effects of one entry.
#[derive(Clone, Debug, Default)]
pub struct Applied {
    /// Batches that now are committed.
    pub batches: Vec<(TopicPartition, RecordBatch)>,
    /// The gateway whose proposal the frame holds. 0 means none.
    pub gateway: u64,
    /// The number of the proposal.
    pub proposal: u64,
    /// Parts of the proposal that are not in the frame.
    pub left_out: Vec<LeftOut>,
    /// Whether the frame had no effect because it was proposed in another term.
    pub foreign_term: bool,
    /// Partitions of batches that were left out, because their topic is gone.
    pub dropped: Vec<TopicPartition>,
    /// The table of topics changed.
    pub topics_changed: bool,
    /// The id and name of each topic that was not created because its id or name already exists.
    pub not_created: Vec<(TopicId, String)>,
    /// Whether start offsets moved or topics were deleted.
    pub starts_changed: bool,
    /// The partitions whose offsets were changed by control entries.
    pub touched: Vec<TopicPartition>,
    /// Site time of the frame.
    pub site_time_ms: i64,
    /// When the frame's proposal was built, unless the frame has no time of its own.
    pub(crate) built_at: Option<Moment>,
    /// The mark of a late frame.
    pub(crate) late: Option<Late>,
    /// The timestamp corrections changed.
    pub corrections_changed: bool,
    /// Whether a gateway joined, left or changed its role, or the referee's `Line` changed.
    pub members_changed: bool,
    /// Sessions that moved between gateways.
    pub(crate) moves: Vec<MoveNotice>,
    /// Whether a cursor was added, removed or reconfigured.
    pub(crate) cursors_changed: bool,
    /// A leader has written the selections of its uplinks.
    pub(crate) selections_changed: bool,
}

impl State {
    /// A topic by name.
    pub fn topic_named(&self, name: &str) -> Option<(TopicId, &TopicState)> {
        self.topics
            .iter()
            .find(|(_, topic)| topic.name == name)
            .map(|(&id, topic)| (id, topic))
    }

    /// A partition.
    pub fn partition(&self, tp: TopicPartition) -> Option<&PartitionState> {
        self.topics
            .get(&tp.topic)?
            .partitions
            .get(tp.partition as usize)
    }

    /// The first offset of a partition's oldest open transaction, else its end.
    pub fn stable_end(&self, tp: TopicPartition) -> i64 {
        let (start, end) = self.partition(tp).map_or((0, 0), |p| (p.start, p.end));
        let open = self.transactions.first_open(tp);
        open.map_or(end, |first| first.max(start))
    }

    fn partition_mut(&mut self, tp: TopicPartition) -> Option<&mut PartitionState> {
        self.topics
            .get_mut(&tp.topic)?
            .partitions
            .get_mut(tp.partition as usize)
    }

    /// The first offset of a partition that the store has to keep. It is below the start if
    /// messages wait there for sessions, which read them from their frames.
    pub fn first_stored(&self, tp: TopicPartition) -> i64 {
        let kept_from = self.holes.kept_from.get(&tp).copied();
        kept_from.unwrap_or_else(|| self.partition(tp).map_or(0, |marks| marks.start))
    }

    /// The partitions of which the store keeps batches below the start, each with that start.
    pub(crate) fn thinned(&self) -> impl Iterator<Item = (TopicPartition, i64)> {
        let thinned = self.holes.kept_from.keys();
        thinned.filter_map(|&tp| Some((tp, self.partition(tp)?.start)))
    }

    /// The first stored offsets of all partitions, for the store.
    pub fn starts(&self) -> BTreeMap<TopicPartition, i64> {
        let starts = self.topics.iter().flat_map(|(&topic, state)| {
            let all = (0..).zip(&state.partitions);
            all.map(move |(partition, marks)| (TopicPartition { topic, partition }, marks.start))
        });
        let mut starts: BTreeMap<_, _> = starts.collect_tree();
        starts.extend(&self.holes.kept_from);
        starts
    }

    /// Applies one entry's data; an error leaves the state as it was.
    pub fn apply(&mut self, index: u64, term: u64, data: &Bytes) -> Result<Applied, ApplyError> {
        assert!(index > self.applied_index, "entries are applied in order");
        let mut decoded = None;
        if !data.is_empty() {
            let frame = Frame::decode(data.clone()).map_err(ApplyError::Frame)?;
            decoded = Some((frame.header(), decode_items(&frame)?));
        }
        if term != self.applied_term {
            self.ages.end_term();
        }
        (self.applied_index, self.applied_term) = (index, term);
        let mut applied = Applied::default();
        match decoded {
            Some((header, items)) if header.proposer_term == term => {
                self.site_time_ms = self.site_time_ms.max(header.site_time_ms);
                let (at, idle_ms) = proposed_at(&header, &items);
                self.ages.note(index, at, idle_ms);
                applied.built_at = (header.site_time_ms != 0).then(|| Moment::of(&header));
                self.apply_items(&header, items, &mut applied);
            }
            decoded => applied.foreign_term = decoded.is_some(),
        }
        applied.site_time_ms = self.site_time_ms;
        Ok(applied)
    }

    fn apply_items(&mut self, header: &FrameHeader, items: Vec<Decoded>, applied: &mut Applied) {
        self.clocks.seen(header.boot_id, header.boot_ms);
        let mut subscribers = Vec::new();
        for item in items {
            match item {
                Decoded::Control(control) => {
                    subscribers.extend(control.subscriber().map(str::to_owned));
                    self.apply_control(header, control, applied);
                }
                Decoded::Batch(tp, batch) => {
                    self.apply_batch(header, tp, batch, applied);
                }
            }
        }
        self.note_retained(&subscribers);
        let next_number = self.intake.entry(header.store_id).or_default();
        *next_number = (header.first_intake + 1).max(*next_number);
        (applied.gateway, applied.proposal) = (header.store_id, header.first_intake);
    }

    /// Records the current end of the retained messages for the clients that subscribed in this
    /// frame. The frame's batches must already be applied.
    fn note_retained(&mut self, subscribers: &[String]) {
        if subscribers.is_empty() {
            return;
        }
        let retained = self.topic_named(RETAINED);
        let end = retained.and_then(|(_, topic)| topic.partitions.first());
        let end = end.map_or(0, |marks| marks.end);
        for client in subscribers {
            self.clients.note_retained(client, self.applied_index, end);
        }
    }

    fn apply_batch(
        &mut self,
        header: &FrameHeader,
        tp: TopicPartition,
        batch: RecordBatch,
        applied: &mut Applied,
    ) {
        let site_time_ms = self.site_time_ms;
        let Some(marks) = self.partition_mut(tp) else {
            return applied.dropped.push(tp);
        };
        // Drop a batch that starts below the partition's end. No leader writes such a batch, and
        // the store's index would ignore it too.
        let batch_header = batch.header();
        let span = (batch_header.base_offset, batch.next_offset());
        if span.0 < marks.end {
            return applied.dropped.push(tp);
        }
        marks.jump_to(span.0);
        marks.end = span.1;
        marks.sample(span.0, site_time_ms);
        self.sample_for_cursors(tp, span.0);
        if batch_header.is_transactional() {
            self.transactions.note(tp, &batch);
        }
        if batch_header.producer_id >= 0
            && !batch_header.is_control()
            && self.level >= Level::SECOND
        {
            self.note_producer(tp, &batch_header);
        }
        applied.corrections_changed |= self.clocks.stamp(tp, span, header.boot_id, header.boot_ms);
        applied.batches.push((tp, batch));
    }

    /// Notes a batch in the table of writers.
    fn note_producer(&mut self, tp: TopicPartition, header: &BatchHeader) {
        let writer = Writer::Producer(header.producer_id, tp);
        if self.level >= Level::SEVENTH {
            self.writers.thin_crowded_topic(&writer);
        }
        let index = self.applied_index;
        self.writers.writes(writer, index).note_batch(header);
    }

    /// The store id of the gateway that proposed the frame's entries, or 0 for a single gateway
    /// that has not founded a site.
    fn proposing_gateway(&self, header: &FrameHeader) -> u64 {
        match self.members.list.is_empty() {
            true => 0,
            false => header.store_id,
        }
    }

    /// Dispatches a control entry to the part of the state that it changes.
    fn apply_control(&mut self, header: &FrameHeader, control: Control, applied: &mut Applied) {
        let by = self.proposing_gateway(header);
        match control {
            Control::TopicCreated {
                id,
                name,
                partitions,
                config,
            } => self.create_topic(id, name, partitions, config, applied),
            Control::TopicAltered {
                id,
                partitions,
                config,
            } => self.alter_topic(id, partitions, config, applied),
            Control::TopicSettings { id, given } => self.store_settings(id, given),
            Control::Decided { at_ms, decision } => self.coordinated.apply(at_ms, decision),
            Control::TopicDeleted { id, loss } => self.delete_topic(id, loss, applied),
            Control::StartsMoved { starts, loss } => self.expire(starts, loss, applied),
            Control::Overwritten {
                starts,
                loss,
                is_awaited,
            } => self.overwrite(starts, loss, is_awaited, applied),
            Control::Thinned { starts, loss } => self.thin(starts, loss, applied),
            Control::OverwrittenAround {
                starts,
                loss,
                is_awaited,
            } => self.overwrite_around(starts, loss, is_awaited, applied),
            Control::Forwarded { progress } => self.move_marks(CENTRAL, progress, applied),
            Control::CursorsDeclared { .. } | Control::Cursor { .. } | Control::Planned { .. } => {
                self.apply_to_cursors(control, applied);
            }
            Control::Resend(change) => self.apply_to_resend(change, applied),
            Control::Moved(step) => self.move_cursor(step, applied),
            Control::Shed { .. } | Control::Dropped { .. } => self.apply_to_ledger(&control),
            Control::Incarnation { store_id, lost } => {
                self.start_incarnation(store_id, &lost, applied)
            }
            Control::Link { used } => self.link.add(used),
            Control::Lost { lost } => self.record_lost(&lost, applied),
            Control::Level { level } => self.raise_level(level),
            Control::Numbered {
                device,
                boot,
                from,
                to,
                partitions,
            } => self.note_numbered(Writer::Device(device, boot), (from, to), partitions),
            Control::Session { client, session } => self.sessions.set(by, client, session),
            Control::Looked { to, waiting } => self.sessions.looked(by, to, &waiting),
            Control::Client { client, changes } => {
                self.change_client(by, &client, changes, applied)
            }
            Control::Delivered { to, places } => self.note_delivered(by, to, places),
            Control::Late(late) => applied.late = Some(late),
            // See `proposed_at`.
            Control::HandedIn { .. } | Control::Resumed { .. } => {}
            Control::SetBack { by_ms } => self.set_time_back(header.site_time_ms, by_ms, applied),
            Control::LeftOut { parts } => applied.left_out = parts,
            Control::Founded { .. }
            | Control::Member { .. }
            | Control::Line { .. }
            | Control::Reached { .. } => self.apply_to_members(control, applied),
            Control::Clock {
                boot_ms,
                offset_ms,
                trust,
            } => applied.corrections_changed |= self.note_clock(header, boot_ms, offset_ms, trust),
        }
    }

    fn note_delivered(&mut self, by: u64, to: u64, places: Vec<(String, Option<u64>)>) {
        self.clients.looked(by, to, places);
        (self.clients).pass_deliveries(by, self.applied_index, &self.intake);
    }

    fn apply_to_ledger(&mut self, control: &Control) {
        match *control {
            Control::Shed {
                cause,
                topic,
                count,
            } => {
                let name = self.topic_name(topic);
                (self.ledger).add(cause, topic, &name, count, self.site_time_ms);
            }
            Control::Dropped {
                cause,
                topic,
                count,
            } => self.count_dropped(cause, topic, &self.topic_name(topic), count),
            _ => {}
        }
    }

    fn apply_to_members(&mut self, control: Control, applied: &mut Applied) {
        match control {
            Control::Founded { site_id, name } => {
                (self.members.site_id, self.members.site_name) = (site_id, name);
            }
            Control::Member { id, member } => match member {
                Some((role, member)) => self.set_member(id, role, member, applied),
                None => self.remove_member(id, applied),
            },
            Control::Line { line, held } => self.set_line(line, held, applied),
            Control::Reached { id, reached } if self.members.list.contains_key(&id) => {
                self.members.reached.insert(id, reached);
            }
            _ => {}
        }
    }

    fn raise_level(&mut self, level: Level) {
        if self.level < Level::TENTH && level >= Level::TENTH {
            // Older versions logged no commit that repeated an offset, so any group may be in use.
            self.coordinated.renew_groups(self.ages.ran_until_last_ms());
        }
        self.level = level.max(self.level);
    }

    /// The last proposal of a gateway that the log has.
    pub fn logged_proposal(&self, gateway: u64) -> u64 {
        (self.intake.get(&gateway)).map_or(0, |next| next.saturating_sub(1))
    }

    /// Whether the sessions of MQTT clients have epochs: in a site, from log level 7 on.
    pub fn has_epochs(&self) -> bool {
        self.level >= Level::SEVENTH && !self.members.list.is_empty()
    }

    /// Whether all gateways let a stored will and the start of a subscription move with the
    /// session: from log level 12 on.
    pub fn moves_wills_and_starts(&self) -> bool {
        self.level >= Level::TWELFTH
    }

    /// Whether every leader keeps the last values that rules ask for: from log level 12 on.
    pub fn keeps_last_values(&self) -> bool {
        self.level >= Level::TWELFTH
    }

    /// Whether all gateways know the topic rules in the marks of a batch: from log level 12 on.
    pub fn knows_topic_rules(&self) -> bool {
        self.level >= Level::TWELFTH
    }

    /// Whether frames say when their messages were accepted: in a site, from log level 11 on.
    pub fn dates_frames(&self) -> bool {
        self.level >= Level::DELIVERIES && self.members.list.len() > 1
    }

    fn change_client(
        &mut self,
        by: u64,
        client: &str,
        changes: Vec<ClientChange>,
        applied: &mut Applied,
    ) {
        let (index, site_ms) = (self.applied_index, self.monotonic_time_ms());
        let frame = ChangeFrame {
            by,
            index,
            site_ms,
            accepted_ms: applied.late.map_or(site_ms, |late| late.accepted_ms),
        };
        let mut others = Vec::new();
        for change in changes {
            match change {
                ClientChange::Delivery(change) => {
                    self.clients.change_delivery(client, change, frame)
                }
                other => others.push(other),
            }
        }
        let notices = if self.has_epochs() {
            self.clients.change_in_epoch(by, client, others, index)
        } else {
            self.clients.change_by(by, client, others, index)
        };
        applied.moves.extend(notices);
    }

    fn note_numbered(&mut self, writer: Writer, span: (i64, i64), partitions: Vec<TopicPartition>) {
        let written = self.writers.writes(writer, self.applied_index);
        written.note_range(span.0, span.1);
        for tp in partitions {
            written.note_partition(tp);
        }
    }

    fn note_clock(
        &mut self,
        header: &FrameHeader,
        from_ms: u64,
        offset_ms: i64,
        trust: ClockTrust,
    ) -> bool {
        let to = Stretch {
            from_ms,
            offset_ms,
            trust,
        };
        let mut waiting = Vec::new();
        let is_sent = |it: &TopicState| it.config.forward || self.cursors().other_uplink_takes(it);
        for (&id, topic) in self.topics.iter().filter(|(_, it)| is_sent(it)) {
            let all = partitions_of(id, topic.partitions.len()).zip(&topic.partitions);
            waiting.extend(all.map(|(tp, marks)| (tp, self.first_unsent(tp), marks.end)));
        }
        let (store_id, members) = (header.store_id, &self.members.list);
        let changed = (self.clocks).note(store_id, header.boot_id, to, waiting.into_iter());
        if changed {
            let is_member = |id| id == store_id || members.contains_key(&id);
            self.clocks.bound_departed(&to, is_member);
        }
        changed
    }
}

enum Decoded {
    Batch(TopicPartition, RecordBatch),
    Control(Control),
}

/// Returns when the leader proposed a frame, and how long it had been running without a frame
/// before that. The time in the header is that of the proposal, which may be hours older.
fn proposed_at(header: &FrameHeader, items: &[Decoded]) -> (Moment, u64) {
    let mut proposed = (Moment::of(header), 0);
    for item in items {
        match item {
            Decoded::Control(Control::HandedIn { at }) => proposed.0 = *at,
            Decoded::Control(Control::Resumed { idle_ms }) => proposed.1 = *idle_ms,
            _ => {}
        }
    }
    proposed
}

/// Decodes all items or none, because a frame is applied as a whole.
fn decode_items(frame: &Frame) -> Result<Vec<Decoded>, ApplyError> {
    let mut out = Vec::new();
    for item in frame.items() {
        out.push(match item {
            Item::Batch { partition, batch } => {
                let batch = RecordBatch::parse_stored(batch);
                let batch = batch.map_err(|error| ApplyError::Batch(error.to_string()))?;
                Decoded::Batch(partition, batch)
            }
            Item::Control(bytes) => {
                Decoded::Control(Control::decode(&bytes).map_err(ApplyError::Control)?)
            }
        });
    }
    Ok(out)
}

#[cfg(test)]
mod tests;
