//! Writes *plans*, which record each batch in the site's log before it is sent.
//!
//! A plan lists the offset ranges and sequence numbers of up to five batches of a partition, which
//! is as many as Kafka remembers. After a crash or a leader change, the successor packs the same
//! offsets and sends them with the same sequence numbers, so central deduplicates those that it
//! has. The successor uses the plan's producer id only for these batches. New records wait until
//! the plan is settled and then use a new id, so that two copies of a gateway never cause each
//! other's records to be dropped.
//!
//! The site refuses a plan from an earlier term. A deposed leader can therefore send only what its
//! successor sends as well.
//!
//! One write is in flight at a time, with the new batches of all partitions. If it fails, the
//! batches are sent all the same, and are counted by [`super::unproven`].

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
};

use edge_site::{TopicId, TopicPartition};

use super::{
    Forwarder, Producer,
    doubt::LATE_MS,
    partition::{Held, Partition, Planned, REMEMBERED_BATCHES, Sent},
    scheduler::Need,
    stored::{Entry, Plan, State},
    types::{Cause, Chunk, Class, Identity, LinkId, Ms, Output, PlanWrite, Rewind},
};

/// How long a write waits for reads of other partitions, so that their batches can be included.
const GATHER_MS: Ms = 20;
/// How long the update of an outdated plan waits to be combined with another write.
const OUTDATED_MS: Ms = 1_000;
/// A receipt, which identifies a partition's newest acknowledged batch, is stored with the next
/// plan, or separately once its partition has been idle for this long.
const IDLE_MS: Ms = 60_000;

/// The state of plan writes, and the plans of partitions that are not currently forwarded.
#[derive(Debug, Default)]
pub(super) struct Plans {
    /// The number of the write in flight, and its partitions.
    writing: Option<(u64, Vec<TopicPartition>)>,
    /// The newest write failed.
    pub is_failing: bool,
    /// Partitions whose written plan names batches that will never be sent.
    outdated: BTreeSet<TopicPartition>,
    outdated_since: Option<Ms>,
    /// When to look for idle partitions whose receipts are not stored.
    receipts_at: Option<Ms>,
    /// The plans of partitions that are not currently forwarded, each with the time until which one
    /// of its requests may still reach central.
    dormant: BTreeMap<TopicPartition, (Plan, Ms)>,
}

/// The links whose partitions have batches for the next write.
#[derive(Debug, Default)]
pub(super) struct Gathered {
    lanes: Vec<LinkId>,
    due_at: Option<Ms>,
    is_urgent: bool,
}

impl Plans {
    /// Keeps the plan of a partition that is no longer forwarded, in case it returns.
    pub fn keep(&mut self, partition: &Partition, now: Ms) {
        if partition.is_exactly_once {
            let plan = partition.plan(|planned| planned == Planned::Yes);
            self.dormant.insert(partition.tp, (plan, now + LATE_MS));
        }
    }

    /// Lets a new partition go on with the plan of its predecessor, if there is one.
    pub fn hand_over(&mut self, partition: &mut Partition) {
        if let Some((plan, late_until)) = self.dormant.remove(&partition.tp) {
            partition.inherit(&plan);
            partition.proof.late_until = late_until;
        }
    }

    /// Notes that a partition may have a new receipt.
    pub fn note_receipt(&mut self, now: Ms) {
        self.receipts_at.get_or_insert(now + IDLE_MS);
    }

    /// Notes that a partition has dropped planned batches.
    pub fn note_outdated(&mut self, tp: TopicPartition) {
        self.outdated.insert(tp);
    }
}

impl Forwarder {
    /// Loads the stored plans at a start or leader change. Call it before `handle_marks`.
    pub fn handle_plans(&mut self, plans: impl Iterator<Item = (TopicPartition, Plan)>, now: Ms) {
        if self.settings.is_exactly_once {
            let plans = plans.map(|(tp, plan)| (tp, (plan, now + LATE_MS)));
            self.plans.dormant.extend(plans);
        }
    }

    /// Forgets the plans of topics that were deleted.
    pub fn retain_plans(&mut self, exists: impl Fn(TopicId) -> bool) {
        self.plans.dormant.retain(|tp, _| exists(tp.topic));
    }

    /// Adds a link to the next write if its partitions have batches to plan.
    pub(super) fn gather_plans(&self, id: LinkId, gathered: &mut Gathered) {
        let may_write = self.settings.is_exactly_once && self.plans.writing.is_none();
        let is_up = self.links.get(&id).is_some_and(|link| link.is_up());
        if !may_write || !is_up || self.producer == Producer::Wanted {
            return;
        }
        let expects_more = self.scheduler.has(Some(id), Need::PlanSoon);
        let has_backlog = self.scheduler.has(Some(id), Need::PlanBacklog);
        if let Some(oldest) = self.scheduler.first_time(Some(id), Need::Plan) {
            gathered.lanes.push(id);
            let wait = if expects_more { GATHER_MS } else { 0 };
            gathered.due_at = gathered.due_at.into_iter().chain([oldest + wait]).min();
            gathered.is_urgent |= has_backlog || id.class == Class::High;
        }
    }

    /// Schedules a write of the unsaved receipts of idle partitions.
    fn schedule_receipts(&mut self, now: Ms) {
        if self.plans.receipts_at.take_if(|at| *at <= now).is_some() {
            for partition in self.partitions.values().filter(|p| p.continuity.is_unsaved) {
                if partition.proven_at.is_some_and(|at| now - at < IDLE_MS) {
                    self.plans.note_receipt(now)
                } else {
                    self.plans.note_outdated(partition.tp)
                }
            }
        }
        if let Some(at) = self.plans.receipts_at {
            self.wake(at);
        }
    }

    /// Writes all unsaved receipts and outdated plans, as the last output before the forwarder
    /// ends.
    pub fn write_last_plans(&mut self) {
        for partition in self.partitions.values().filter(|p| p.continuity.is_unsaved) {
            self.plans.note_outdated(partition.tp);
        }
        if !self.plans.outdated.is_empty() {
            self.write_plans(&Gathered {
                is_urgent: true,
                ..Gathered::default()
            });
        }
    }

    /// Writes the gathered plans and the outdated ones, once one of them is due.
    pub(super) fn schedule_plans(&mut self, gathered: &Gathered, now: Ms) {
        self.schedule_receipts(now);
        let plans = &mut self.plans;
        let has_outdated = !plans.outdated.is_empty();
        let outdated_at = has_outdated.then(|| *plans.outdated_since.get_or_insert(now));
        let outdated_at = outdated_at.map(|since| since + OUTDATED_MS);
        let due_at = gathered.due_at.into_iter().chain(outdated_at).min();
        match due_at.filter(|_| plans.writing.is_none()) {
            Some(at) if at <= now => self.write_plans(gathered),
            Some(at) => self.wake(at),
            None => {}
        }
    }

    fn write_plans(&mut self, gathered: &Gathered) {
        let number = self.next_number();
        let queue = |id: &LinkId| self.scheduler.queue(Some(*id), Need::Plan);
        let planned: Vec<_> = gathered.lanes.iter().flat_map(queue).collect();
        if self.is_producer_stale && planned.iter().any(|tp| self.renew_stale_producer(*tp)) {
            return;
        }
        for tp in &planned {
            if let Some(partition) = self.partitions.get_mut(tp) {
                partition.plan_batches(self.producer, number);
            }
        }
        let mut all = std::mem::take(&mut self.plans.outdated);
        all.extend(&planned);
        let plans = all.into_iter().filter_map(|tp| {
            let partition = self.partitions.get_mut(&tp)?;
            partition.continuity.is_unsaved = false;
            Some((tp, partition.plan(|planned| planned != Planned::No)))
        });
        self.outputs.push_back(Output::Plan(PlanWrite {
            number,
            plans: plans.collect(),
            is_urgent: gathered.is_urgent,
        }));
        self.plans.outdated_since = None;
        self.plans.writing = Some((number, planned));
        // The planned partitions may now read ahead.
        self.dirty = true;
    }

    /// Handles the result of a plan write. This is not called for a write that was refused because
    /// the term is over, since the forwarder must then end.
    pub fn handle_planned(&mut self, number: u64, written: Result<(), Cause>) {
        self.dirty = true;
        let Some((_, partitions)) = self.plans.writing.take_if(|(open, _)| *open == number) else {
            return;
        };
        self.plans.is_failing = written.is_err();
        for tp in partitions {
            if let Some(partition) = self.partitions.get_mut(&tp) {
                partition.note_planned(number, written);
            }
            self.report_perhaps_twice(tp);
        }
    }
}

impl Partition {
    /// Returns the number of planned batches that central is not known to have.
    pub fn planned_batches(&self) -> usize {
        let is_planned = |held: &&Held| held.is_open() && held.planned != Planned::No;
        self.held.iter().filter(is_planned).count()
    }

    /// The chunk that may be planned next.
    pub fn next_to_plan(&self) -> Option<usize> {
        // Without idempotence a crash puts the whole plan in doubt, so it is kept short.
        let may_add = self.identity.is_some() && !self.is_inherited;
        let capacity = if may_add { REMEMBERED_BATCHES } else { 1 };
        let is_unblocked =
            self.rewind.is_none() && self.letters.is_none() && self.continuity.is_checked();
        if !is_unblocked || !self.proof.has_position() || self.planned_batches() >= capacity {
            return None;
        }
        let is_new = |held: &Held| held.is_open() && held.planned == Planned::No;
        self.held.iter().position(is_new)
    }

    /// Assigns sequence numbers to as many chunks as fit into the plan.
    fn plan_batches(&mut self, producer: Producer, write: u64) {
        if self.is_inherited {
            self.forget_identity();
        }
        if let (None, Producer::Have(identity)) = (self.identity, producer) {
            self.adopt(identity);
        }
        while let Some(index) = self.next_to_plan() {
            self.number(index);
            self.held[index].planned = Planned::Asked(write);
        }
        self.plan_is_outdated = false;
    }

    fn note_planned(&mut self, write: u64, written: Result<(), Cause>) {
        for held in &mut self.held {
            if held.planned == Planned::Asked(write) {
                held.planned = Planned::Yes;
                if let Err(cause) = written {
                    let offsets = held.chunk.from..held.chunk.next;
                    self.tally.count(offsets, held.records, cause);
                }
            }
        }
    }

    /// Builds the plan up to the last chunk that is acknowledged or whose `Planned` state satisfies
    /// `is_included`.
    fn plan(&self, is_included: impl Fn(Planned) -> bool) -> Plan {
        let entry = |held: &Held| Entry {
            next: held.chunk.next,
            records: held.records,
            unreadable: held.chunk.unreadable,
            stamps: held.stamps,
            state: match held.sequence {
                _ if held.sent == Sent::Acked => State::Stored,
                Some(sequence) if is_included(held.planned) => State::Numbered(sequence),
                _ => State::Unnumbered,
            },
        };
        let mut entries: Vec<Entry> = self.held.iter().map(entry).collect();
        let last = entries.iter().rposition(|e| e.state != State::Unnumbered);
        entries.truncate(last.map_or(0, |last| last + 1));
        let front = self.held.front().filter(|_| !entries.is_empty());
        Plan {
            mark: front.map_or(self.forwarded, |front| front.chunk.from),
            topic_id: self.proof.topic_id,
            search_from: self.proof.search_from,
            producer: self.identity.map(Identity::pair),
            entries,
            left_out: ranges_of(&self.skip),
            history: self.continuity.history.clone(),
        }
    }

    /// Takes over the entries of a plan that lie beyond the forwarded offset. Central may already
    /// have any of these batches.
    fn inherit(&mut self, plan: &Plan) {
        self.forwarded = self.forwarded.max(plan.mark);
        self.read_pos = self.forwarded;
        let left_out = plan.left_out.iter().cloned().flatten();
        self.skip = Arc::new(left_out.filter(|at| *at >= self.forwarded).collect());
        let mark = self.forwarded;
        for (offsets, entry) in plan.ranges().filter(|(offsets, _)| offsets.end > mark) {
            self.read_pos = offsets.end;
            self.held.push_back(inherited(offsets, entry));
        }
        self.continuity.history = plan.history.clone();
        self.proof.topic_id = plan.topic_id;
        if self.planned_batches() > 0 {
            let identity = |(producer_id, epoch)| Identity { producer_id, epoch };
            self.identity = plan.producer.map(identity);
            self.is_inherited = true;
            self.proof.search_from = plan.search_from;
        }
        // Records of the first batch were deleted here, or found at central by other means.
        if self.held.front().is_some_and(|held| held.chunk.from < mark) {
            self.rewind(Rewind::Reread);
        }
    }
}

/// Converts an entry of an inherited plan into a held batch whose records are not packed yet.
fn inherited(offsets: Range<i64>, entry: &Entry) -> Held {
    let chunk = Chunk {
        from: offsets.start,
        next: offsets.end,
        runs: Vec::new(),
        batch: None,
        unreadable: entry.unreadable,
    };
    let mut held = Held::new(chunk, 0);
    held.records = entry.records;
    held.stamps = entry.stamps;
    match entry.state {
        State::Unnumbered => {}
        State::Stored => held.sent = Sent::Acked,
        State::Numbered(sequence) => {
            held.sequence = Some(sequence);
            held.planned = Planned::Yes;
            held.maybe_stored = true;
        }
    }
    held
}

fn ranges_of(offsets: &BTreeSet<i64>) -> Vec<Range<i64>> {
    let mut ranges: Vec<Range<i64>> = Vec::new();
    for offset in offsets {
        match ranges.last_mut() {
            Some(last) if last.end == *offset => last.end += 1,
            _ => ranges.push(*offset..offset + 1),
        }
    }
    ranges
}
