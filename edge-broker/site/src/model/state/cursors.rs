//! The replicated state of a site's cursors, and the queries that retention, compaction and the
//! ledger make on it. A cursor's *mark* in a partition is the first offset that it has not
//! delivered.
//!
//! | | `central` | every other cursor |
//! |---|---|---|
//! | marks, bytes on the link, losses | in the fields that version 0.1 has | here |
//! | settings and plans | here, once it has any | here |
//! | leaves the configuration | no longer retains records | retains them until it is forgotten |
//!
//! The leader writes the uplinks of its configuration to the log, so all gateways agree on them.
//! Only the presence of `central` also depends on the other members' configurations, and is passed
//! in as `has_central`. It counts as removed once no member has it.
//!
//! `central` keeps the old fields so that old folders need no conversion, and so that a site goes
//! on forwarding while it is updated.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use edge_log::{TopicId, TopicPartition};
use serde::{Deserialize, Serialize};

use super::late::{LATE_MS, LateDeliveries};
use super::partition::{add_sample, sampled_ms};
use super::{Applied, PartitionState, State, TopicState};
use crate::model::control::{Control, Level};
use crate::model::cursor::{
    CENTRAL, CursorChange, CursorConfig, CursorKind, CursorMove, CursorStart, PartitionPlan,
};
use crate::model::ledger::{Ledger, LossCause};
use crate::model::link_usage::LinkMonth;
use crate::model::resend::ResendState;
use crate::model::rule_checkpoint::RulePlace;

/// All cursors of the site, stored from log level 8 on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Cursors {
    by_name: BTreeMap<String, CursorState>,
    /// Whether the most recently logged configuration lacks `central`.
    is_central_dropped: bool,
    /// Stored from log level 10 on.
    #[serde(skip)]
    pub(super) late: LateDeliveries,
    /// Stored from log level 10 on.
    #[serde(skip)]
    pub(super) resend: ResendState,
}

/// One cursor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CursorState {
    pub config: CursorConfig,
    /// The position in each partition. Without an entry, the mark is at the partition's start.
    positions: BTreeMap<TopicPartition, Position>,
    pub plans: BTreeMap<TopicPartition, PartitionPlan>,
    pub plan_bytes: usize,
    pub link: LinkMonth,
    pub ledger: Ledger,
}

/// The position of a cursor in one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Position {
    /// The offset at which the cursor began. It has never delivered the records before it.
    began: i64,
    mark: i64,
    /// Offsets from the mark on with their site time, as in [`PartitionState::samples`].
    samples: Vec<(i64, i64)>,
}

/// The combined progress of the uplinks that read a partition.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Delivery {
    /// The lowest mark, or `None` if no uplink reads the partition.
    pub least: Option<i64>,
    /// The lowest mark among the uplinks with `hold`.
    pub held_from: Option<i64>,
    /// A full store may remove the records below this offset first.
    pub released: Option<i64>,
}

impl CursorState {
    fn new(config: CursorConfig) -> CursorState {
        CursorState {
            config,
            positions: BTreeMap::new(),
            plans: BTreeMap::new(),
            plan_bytes: 0,
            link: LinkMonth::default(),
            ledger: Ledger::default(),
        }
    }

    fn takes(&self, topic: &TopicState) -> bool {
        !self.config.is_central() && self.config.takes(&topic.name, &topic.config)
    }

    /// Whether the cursor belongs to a rule that publishes to MQTT.
    fn publishes(&self) -> bool {
        let checkpoint = self.plans.get(&PartitionPlan::OF_CURSOR);
        self.config.kind == CursorKind::Rule
            && checkpoint.is_some_and(|it| RulePlace::lacks_output_topic(&it.bytes))
    }

    /// Whether the cursor is an archive from which Kafka consumers read.
    fn serves_reads(&self) -> bool {
        self.config.kind.is_archive() && self.plans.contains_key(&PartitionPlan::OF_CURSOR)
    }

    fn mark(&self, tp: TopicPartition, partition: &PartitionState) -> i64 {
        let mark = self.positions.get(&tp).map_or(0, |position| position.mark);
        mark.max(partition.start)
    }

    fn position(&mut self, tp: TopicPartition, partition: &PartitionState) -> &mut Position {
        let position = self.positions.entry(tp).or_insert_with(|| Position {
            began: 0,
            mark: 0,
            samples: partition.samples.clone(),
        });
        position.mark = position.mark.max(partition.start);
        position
    }

    /// Applies `start` to a rule's new input topic. If the rule has read that topic before, it
    /// resumes from its marks instead, so that rolling back a trial configuration skips nothing.
    fn start_in_new_input(&mut self, topics: &BTreeMap<TopicId, TopicState>) {
        let Some((&id, topic)) = topics.iter().find(|(_, topic)| self.takes(topic)) else {
            return;
        };
        let all = || partitions_of(id, topic.partitions.len());
        if all().any(|tp| self.positions.get(&tp).is_some_and(|it| it.mark > it.began)) {
            return;
        }
        for (tp, partition) in all().zip(&topic.partitions) {
            self.positions.remove(&tp);
            if self.config.start == CursorStart::Now {
                self.skip_stored(tp, partition);
            }
        }
    }

    fn skip_stored(&mut self, tp: TopicPartition, partition: &PartitionState) {
        let position = Position {
            began: partition.end,
            mark: partition.end,
            samples: Vec::new(),
        };
        self.positions.insert(tp, position);
    }

    fn set_plan(&mut self, tp: TopicPartition, plan: Option<PartitionPlan>) {
        self.plan_bytes += plan.as_ref().map_or(0, PartitionPlan::held_bytes);
        let before = match plan {
            Some(plan) => self.plans.insert(tp, plan),
            None => self.plans.remove(&tp),
        };
        self.plan_bytes -= before.as_ref().map_or(0, PartitionPlan::held_bytes);
    }
}

impl Cursors {
    pub fn get(&self, name: &str) -> Option<&CursorState> {
        self.by_name.get(name)
    }

    /// All cursors but `central`.
    pub fn others(&self) -> impl Iterator<Item = &CursorState> {
        self.by_name.values().filter(|it| !it.config.is_central())
    }

    /// All uplinks but `central`.
    pub fn other_uplinks(&self) -> impl Iterator<Item = &CursorState> {
        self.others().filter(|it| !it.config.kind.is_local())
    }

    /// Whether the state tracks the marks of this cursor.
    pub fn knows(&self, name: &str) -> bool {
        name == CENTRAL || self.by_name.contains_key(name)
    }

    /// Whether the log has other uplinks, and a leader has written them without `central`.
    pub fn lacks_central(&self) -> bool {
        self.is_central_dropped && self.other_uplinks().next().is_some()
    }

    /// Whether another cursor of this kind can be added within the limit.
    pub fn can_add(&self, kind: CursorKind) -> bool {
        let shares_limit = |it: &&CursorState| it.config.kind.is_local() == kind.is_local();
        self.others().filter(shares_limit).count() < kind.count_max()
    }

    /// Whether `central` is an uplink according to the log.
    pub fn has_central(&self) -> bool {
        !self.is_central_dropped
    }

    /// Whether writing these uplinks to the log would change anything. It never does for a gateway
    /// that has only ever had `[central]`, or no uplink.
    pub fn differ_from(&self, configs: &[CursorConfig]) -> bool {
        let differs = |config: &CursorConfig| match self.get(&config.name) {
            Some(stored) => stored.config != *config,
            None if config.is_central() => *config != CursorConfig::central(),
            None => self.can_add(config.kind),
        };
        let has_central = configs.iter().any(CursorConfig::is_central);
        configs.iter().any(differs)
            || has_central != self.has_central() && self.others().next().is_some()
    }

    /// Whether `central` holds the records of a topic, or `None` if the topic is not sent to
    /// `central`.
    fn central_holds(&self, topic: &TopicState, has_central: bool) -> Option<bool> {
        let config = self.get(CENTRAL).map(|central| &central.config);
        let selects = config.is_none_or(|config| config.selects(&topic.name));
        let takes = has_central && topic.config.forward && selects;
        takes.then(|| config.is_none_or(|config| config.hold))
    }

    /// Whether a topic's losses are counted in the site's own ledger. They are, unless the topic
    /// goes only to uplinks other than `central`.
    pub(super) fn is_in_site_ledger(&self, topic: &TopicState) -> bool {
        !self.other_uplink_takes(topic) || self.central_holds(topic, self.has_central()).is_some()
    }

    pub(super) fn other_uplink_takes(&self, topic: &TopicState) -> bool {
        self.other_uplinks().any(|cursor| cursor.takes(topic))
    }

    /// The planned batches of a partition that begin below an offset and go on after it.
    fn split_by(&self, tp: TopicPartition, at: i64) -> impl Iterator<Item = (i64, i64)> {
        let plans = self.by_name.values();
        let plans = plans.filter_map(move |cursor| cursor.plans.get(&tp));
        let batches = plans.flat_map(|plan| plan.batches.iter().copied());
        batches.filter(move |&(from, next)| from < at && at < next)
    }

    /// The highest offset up to this one that splits no planned batch.
    pub fn boundary_below(&self, tp: TopicPartition, mut offset: i64) -> i64 {
        while let Some(from) = self.split_by(tp, offset).map(|batch| batch.0).min() {
            offset = from;
        }
        offset
    }

    /// The lowest offset from this one on that splits no planned batch.
    pub fn boundary_above(&self, tp: TopicPartition, mut offset: i64) -> i64 {
        while let Some(next) = self.split_by(tp, offset).map(|batch| batch.1).max() {
            offset = next;
        }
        offset
    }

    /// Applies `correct` to every site time in the cursors.
    pub(super) fn correct_dates(&mut self, correct: &impl Fn(&mut i64)) {
        for cursor in self.by_name.values_mut() {
            cursor.ledger.correct_dates(correct);
            let samples = cursor.positions.values_mut().flat_map(|it| &mut it.samples);
            samples.for_each(|(_, ms)| correct(ms));
        }
    }

    pub(super) fn forget_topic(&mut self, id: TopicId, partitions: usize) {
        self.late.forget_topic(id);
        self.resend.abandoned.retain(|it| it.topic != id);
        for cursor in self.by_name.values_mut() {
            for tp in partitions_of(id, partitions) {
                cursor.positions.remove(&tp);
                cursor.set_plan(tp, None);
            }
        }
    }
}

pub(crate) fn partitions_of(topic: TopicId, count: usize) -> impl Iterator<Item = TopicPartition> {
    (0..count as u32).map(move |partition| TopicPartition { topic, partition })
}

fn lookup(
    topics: &BTreeMap<TopicId, TopicState>,
    tp: TopicPartition,
) -> Option<(&TopicState, &PartitionState)> {
    let topic = topics.get(&tp.topic)?;
    Some((topic, topic.partitions.get(tp.partition as usize)?))
}

impl State {
    pub(crate) fn cursors(&self) -> &Cursors {
        &self.ledger.cursors
    }

    /// The first offset of a partition that a cursor has not delivered.
    pub fn cursor_mark(&self, name: &str, tp: TopicPartition) -> Option<i64> {
        let partition = self.partition(tp)?;
        match name {
            CENTRAL => Some(partition.forwarded),
            _ => Some(self.cursors().get(name)?.mark(tp, partition)),
        }
    }

    /// For each rule that reads a partition, its cursor's name and the first offset whose output is
    /// not written yet. That offset is the cursor's mark, or the beginning of its open window.
    pub fn rule_marks(&self, tp: TopicPartition) -> Vec<(String, i64)> {
        let Some((topic, partition)) = lookup(&self.topics, tp) else {
            return Vec::new();
        };
        let reads = |it: &&CursorState| it.config.kind == CursorKind::Rule && it.takes(topic);
        let rules = self.cursors().others().filter(reads);
        let unfinished = |cursor: &CursorState| {
            let checkpoint = RulePlace::decode(&self.cursor_place(&cursor.config.name));
            let checkpoint = checkpoint.filter(|it| it.topics[0] == tp.topic);
            let window =
                checkpoint.and_then(|it| it.windows.into_iter().find(|it| it.0 == tp.partition));
            let first = window.map_or(cursor.mark(tp, partition), |(_, first)| first);
            (cursor.config.name.clone(), first)
        };
        rules.map(unfinished).collect()
    }

    /// The cursor names of the rules that have not yet written the output for all of their input.
    pub fn unfinished_rules(&self) -> Vec<String> {
        let mut names = Vec::new();
        for (&id, topic) in &self.topics {
            for (tp, partition) in partitions_of(id, topic.partitions.len()).zip(&topic.partitions)
            {
                for (name, first) in self.rule_marks(tp) {
                    if partition.records_between(first, partition.end) > 0 && !names.contains(&name)
                    {
                        names.push(name);
                    }
                }
            }
        }
        names
    }

    /// The offset at which a cursor began in a partition. It never delivers earlier records.
    pub fn cursor_origin(&self, name: &str, tp: TopicPartition) -> i64 {
        let cursor = self.cursors().get(name);
        let position = cursor.and_then(|cursor| cursor.positions.get(&tp));
        position.map_or(0, |position| position.began)
    }

    /// The offsets of a partition that an archive has, if Kafka consumers read from it.
    pub(super) fn served_offsets(&self, tp: TopicPartition) -> Option<Range<i64>> {
        let (topic, partition) = lookup(&self.topics, tp)?;
        let mut cursors = self.cursors().others();
        let cursor = cursors.find(|it| it.serves_reads() && it.takes(topic))?;
        let offsets = self.cursor_origin(&cursor.config.name, tp)..cursor.mark(tp, partition);
        (!topic.config.cleanup_policy.compacts()).then_some(offsets)
    }

    /// Counts what consumer groups lose if this cursor has served reads, and no longer does.
    fn stop_serving(&mut self, name: &str) {
        if (self.cursors().get(name)).is_some_and(CursorState::serves_reads) {
            let topics = self.topics.iter();
            let all = topics.flat_map(|(&id, topic)| partitions_of(id, topic.partitions.len()));
            for tp in Vec::from_iter(all) {
                self.count_unserved(tp);
            }
        }
    }

    /// The committed plan of a cursor for a partition.
    pub fn cursor_plan(&self, name: &str, tp: TopicPartition) -> Option<&PartitionPlan> {
        self.cursors().get(name)?.plans.get(&tp)
    }

    /// Estimates the site time of the record at a cursor's mark.
    pub(crate) fn site_time_at(&self, name: &str, tp: TopicPartition, mark: i64) -> Option<i64> {
        sampled_ms(self.samples_of(name, tp)?, mark)
    }

    fn samples_of(&self, name: &str, tp: TopicPartition) -> Option<&[(i64, i64)]> {
        let position = self
            .cursors()
            .get(name)
            .and_then(|it| it.positions.get(&tp));
        Some(position.map_or(&self.partition(tp)?.samples, |position| &position.samples))
    }

    /// The position of a local cursor in an external log, which is empty if it has none yet.
    pub fn cursor_place(&self, name: &str) -> Bytes {
        let plan = self.cursor_plan(name, PartitionPlan::OF_CURSOR);
        plan.map(|plan| plan.bytes.clone()).unwrap_or_default()
    }

    /// Whether a move begins at its cursor's current position.
    pub(crate) fn admits(&self, step: &CursorMove) -> bool {
        let name = &step.cursor;
        let is_next = |&(tp, from, _): &_| self.cursor_mark(name, tp).is_some_and(|it| it <= from);
        let checkpoints = step.place.as_ref();
        self.cursors().get(name).is_some()
            && step.marks.iter().all(is_next)
            && checkpoints.is_none_or(|(before, _)| *before == self.cursor_place(name))
    }

    pub(super) fn move_cursor(&mut self, step: CursorMove, applied: &mut Applied) {
        let marks = step.marks.into_iter().map(|(tp, _, to)| (tp, to));
        self.move_marks(&step.cursor, marks.collect(), applied);
        if let Some((_, after)) = step.place {
            let plan = Some(PartitionPlan::new(Vec::new(), after));
            self.set_plans(&step.cursor, vec![(PartitionPlan::OF_CURSOR, plan)]);
        }
    }

    /// How far the uplinks and rules have processed a partition.
    pub(crate) fn delivery(&self, tp: TopicPartition, has_central: bool) -> Delivery {
        let mut delivery = self.delivery_of(tp, has_central, self.cursors().others());
        // The output of a rule that publishes does not replace its input. Such a rule can delay the
        // release of a record, but never causes it.
        let copying = self.cursors().others().filter(|it| !it.publishes());
        let copied = self.delivery_of(tp, has_central, copying);
        delivery.released = delivery.released.min(copied.released);
        delivery
    }

    /// How far the uplinks have delivered a partition, ignoring the rules.
    pub(super) fn delivery_upstream(&self, tp: TopicPartition, has_central: bool) -> Delivery {
        self.delivery_of(tp, has_central, self.cursors().other_uplinks())
    }

    /// The first offset that the default retention spares when the site has run for `ran_ms`: a
    /// holding uplink lacks it, or has delivered it within the last day.
    pub(crate) fn first_spared(
        &self,
        tp: TopicPartition,
        has_central: bool,
        ran_ms: u64,
    ) -> Option<i64> {
        let topic = self.topics.get(&tp.topic);
        topic.filter(|topic| topic.config.has_default_retention())?;
        let held_from = self.delivery_upstream(tp, has_central).held_from?;
        let delivered = self.cursors().late.first_kept(tp, ran_ms);
        Some(held_from.min(delivered.unwrap_or(i64::MAX)))
    }

    /// Whether an uplink takes a partition.
    pub(crate) fn has_uplink(&self, tp: TopicPartition, has_central: bool) -> bool {
        self.delivery_upstream(tp, has_central).least.is_some()
    }

    fn delivery_of<'s>(
        &self,
        tp: TopicPartition,
        has_central: bool,
        others: impl Iterator<Item = &'s CursorState>,
    ) -> Delivery {
        let Some((topic, partition)) = lookup(&self.topics, tp) else {
            return Delivery::default();
        };
        let central = self.cursors().central_holds(topic, has_central);
        let central = central.map(|holds| (partition.forwarded, holds));
        let others = others.filter(|it| it.takes(topic));
        let others = others.map(|cursor| (cursor.mark(tp, partition), cursor.config.hold));
        let mut delivery = Delivery::default();
        for (mark, holds) in others.chain(central) {
            let lowered = |least: Option<i64>| Some(least.unwrap_or(mark).min(mark));
            delivery.least = lowered(delivery.least);
            if holds {
                delivery.held_from = lowered(delivery.held_from);
            }
        }
        // If there is no uplink any more, the records that central received earlier may still be
        // deleted first.
        let forwarded = topic.config.forward.then_some(partition.forwarded);
        delivery.released = delivery.held_from.or(delivery.least).or(forwarded);
        delivery
    }

    /// The first offset that may exist in this log only, or that an uplink still needs.
    pub(crate) fn first_undelivered(&self, tp: TopicPartition) -> Option<i64> {
        let (topic, partition) = lookup(&self.topics, tp)?;
        let (cursors, start) = (self.cursors(), partition.start);
        let delivery = self.delivery_upstream(tp, cursors.has_central());
        let skipped = |it: &CursorState| it.positions.get(&tp).is_some_and(|it| it.began > start);
        let all_skipped = cursors
            .other_uplinks()
            .filter(|it| it.takes(topic))
            .all(skipped);
        match all_skipped && !cursors.is_in_site_ledger(topic) {
            true => Some(start),
            false => delivery.least.or(delivery.released),
        }
    }

    /// The first offset that any of the log's uplinks lacks, or `None` if no uplink reads the
    /// topic.
    pub fn first_waiting(&self, tp: TopicPartition) -> Option<i64> {
        self.delivery_upstream(tp, self.cursors().has_central())
            .least
    }

    /// The first offset whose timestamp an uplink may still have to correct.
    pub(super) fn first_unsent(&self, tp: TopicPartition) -> i64 {
        let least = self.delivery(tp, self.cursors().has_central()).least;
        let central_mark = |it: &PartitionState| it.forwarded.max(it.start);
        least.or(self.partition(tp).map(central_mark)).unwrap_or(0)
    }

    /// Applies an entry about cursors.
    pub(crate) fn apply_to_cursors(&mut self, control: Control, applied: &mut Applied) {
        match control {
            Control::CursorsDeclared { cursors } => self.declare_cursors(cursors, applied),
            Control::Cursor { name, change } => self.change_cursor(&name, change, applied),
            Control::Planned {
                cursor,
                term,
                marks,
                plans,
            } if term == self.applied_term => {
                self.move_marks(&cursor, marks, applied);
                self.set_plans(&cursor, plans);
            }
            _ => {}
        }
    }

    /// Adds or updates the cursors of the leader's configuration.
    fn declare_cursors(&mut self, configs: Vec<CursorConfig>, applied: &mut Applied) {
        self.ledger.cursors.is_central_dropped = !configs.iter().any(CursorConfig::is_central);
        for config in configs {
            if let Some(stored) = self.ledger.cursors.by_name.get_mut(&config.name) {
                if stored.config.kind != config.kind {
                    (stored.plans, stored.plan_bytes) = (BTreeMap::new(), 0);
                }
                let has_new_input =
                    config.kind == CursorKind::Rule && config.topics != stored.config.topics;
                stored.config = config;
                if has_new_input && self.level >= Level::TENTH {
                    stored.start_in_new_input(&self.topics);
                }
            } else if config.is_central() || self.cursors().can_add(config.kind) {
                let (name, cursor) = (config.name.clone(), self.new_cursor(config));
                self.ledger.cursors.by_name.insert(name, cursor);
            }
        }
        applied.cursors_changed = true;
    }

    fn new_cursor(&self, config: CursorConfig) -> CursorState {
        let skips = config.start == CursorStart::Now && !config.is_central();
        let mut cursor = CursorState::new(config);
        for (&id, topic) in self.topics.iter().filter(|_| skips) {
            let all = partitions_of(id, topic.partitions.len()).zip(&topic.partitions);
            for (tp, partition) in all.filter(|(_, it)| it.start < it.end) {
                cursor.skip_stored(tp, partition);
            }
        }
        cursor
    }

    fn change_cursor(&mut self, name: &str, change: CursorChange, out: &mut Applied) {
        match change {
            CursorChange::Progress(marks) => self.move_marks(name, marks, out),
            CursorChange::Link(used) => {
                if let Some(cursor) = self.ledger.cursors.by_name.get_mut(name) {
                    cursor.link.add(used);
                }
            }
            CursorChange::Dropped(cause, topic, count) => {
                let (topic_name, now_ms) = (self.topic_name(topic), self.site_time_ms);
                if let Some(cursor) = self.ledger.cursors.by_name.get_mut(name) {
                    cursor.ledger.add(cause, topic, &topic_name, count, now_ms);
                    self.note_drops(cause, count);
                }
            }
            CursorChange::Forgotten => {
                self.forget_cursor(name);
                out.cursors_changed = true;
            }
        }
    }

    /// Removes a cursor. Its losses and its backlog go to the site's ledger.
    fn forget_cursor(&mut self, name: &str) {
        self.stop_serving(name);
        let Some(cursor) = self.ledger.cursors.by_name.remove(name) else {
            return;
        };
        self.ledger.cursors.resend.forget_uplink(name);
        self.ledger.absorb(&cursor.ledger);
        let (cause, now_ms) = (LossCause::Unsubscribed, self.site_time_ms);
        for (&id, topic) in self.topics.iter().filter(|(_, topic)| cursor.takes(topic)) {
            let all = partitions_of(id, topic.partitions.len()).zip(&topic.partitions);
            let counts = all.map(|(tp, it)| it.records_between(cursor.mark(tp, it), it.end));
            (self.ledger).add(cause, Some(id), &topic.name, counts.sum(), now_ms);
        }
    }

    /// Records that an uplink has delivered everything below these offsets. A mark never moves
    /// back.
    pub(super) fn move_marks(
        &mut self,
        name: &str,
        marks: Vec<(TopicPartition, i64)>,
        applied: &mut Applied,
    ) {
        for (tp, offset) in marks {
            self.note_if_late(name, tp, offset);
            let topic = self.topics.get_mut(&tp.topic);
            let partition = topic.and_then(|it| it.partitions.get_mut(tp.partition as usize));
            let Some(partition) = partition else {
                continue;
            };
            let offset = offset.min(partition.end);
            let mark = match self.ledger.cursors.by_name.get_mut(name) {
                _ if name == CENTRAL => &mut partition.forwarded,
                Some(cursor) => &mut cursor.position(tp, partition).mark,
                None => return,
            };
            *mark = offset.max(*mark);
            applied.touched.push(tp);
        }
    }

    /// Records a late delivery if the records up to `offset` have waited for a long time. Call this
    /// before moving the mark.
    fn note_if_late(&mut self, name: &str, tp: TopicPartition, offset: i64) {
        let Some(mark) = self.cursor_mark(name, tp).filter(|mark| *mark < offset) else {
            return;
        };
        let config = self.cursors().get(name).map(|cursor| &cursor.config);
        let holds = config.is_none_or(|it| it.hold && !it.kind.is_local());
        // A new uplink has no sample of the records that were there before it.
        let samples = self.samples_of(name, tp).unwrap_or_default();
        let sample = samples.iter().rfind(|(sampled, _)| *sampled <= mark);
        let is_late = sample.is_none_or(|(_, at_ms)| self.site_time_ms - at_ms >= LATE_MS);
        if holds && is_late && self.level >= Level::TENTH {
            let ran_ms = self.ages.ran_until_last_ms();
            self.ledger.cursors.late.note(tp, mark, ran_ms);
        }
    }

    fn set_plans(&mut self, name: &str, plans: Vec<(TopicPartition, Option<PartitionPlan>)>) {
        if plans.contains(&(PartitionPlan::OF_CURSOR, None)) {
            self.stop_serving(name);
        }
        let cursors = &mut self.ledger.cursors.by_name;
        if name == CENTRAL && !cursors.contains_key(CENTRAL) {
            cursors.insert(CENTRAL.into(), CursorState::new(CursorConfig::central()));
        }
        let Some(cursor) = cursors.get_mut(name) else {
            return;
        };
        for (tp, plan) in plans {
            let exists = tp == PartitionPlan::OF_CURSOR || lookup(&self.topics, tp).is_some();
            cursor.set_plan(tp, plan.filter(|_| exists));
        }
    }

    /// Notes the time of a new batch for the cursors that take it.
    pub(super) fn sample_for_cursors(&mut self, tp: TopicPartition, offset: i64) {
        let Some((topic, partition)) = lookup(&self.topics, tp) else {
            return;
        };
        let cursors = self.ledger.cursors.by_name.values_mut();
        for cursor in cursors.filter(|cursor| cursor.takes(topic)) {
            let Position { mark, samples, .. } = cursor.position(tp, partition);
            add_sample(samples, *mark, offset, self.site_time_ms);
        }
    }

    /// Counts the records below an offset, which are about to be deleted, as lost for each cursor
    /// other than `central` that lacks them. Returns the largest count among the cursors with
    /// `hold`.
    pub(super) fn count_undelivered(
        &mut self,
        tp: TopicPartition,
        below: i64,
        cause: LossCause,
    ) -> u64 {
        let Some((topic, partition)) = lookup(&self.topics, tp) else {
            return 0;
        };
        let (now_ms, mut missed) = (self.site_time_ms, 0);
        let cursors = self.ledger.cursors.by_name.values_mut();
        for cursor in cursors.filter(|cursor| cursor.takes(topic)) {
            let mark = cursor.mark(tp, partition);
            let count = partition.records_between(mark, below.min(partition.end));
            let ledger = &mut cursor.ledger;
            ledger.add(cause, Some(tp.topic), &topic.name, count, now_ms);
            missed = missed.max(if cursor.config.hold { count } else { 0 });
        }
        missed
    }

    /// Whether `central` forwards a topic with `hold = false`.
    pub(super) fn is_central_without_hold(&self, topic: &TopicState) -> bool {
        let cursors = self.cursors();
        cursors.central_holds(topic, cursors.has_central()) == Some(false)
    }
}
