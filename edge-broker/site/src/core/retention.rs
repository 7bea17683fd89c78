//! Decides which records are deleted, and in which order, because of age, size or a full disk.
//!
//! The planner is pure: it takes the state and the store's usage, and returns new start offsets. A
//! control entry then moves the offsets, and the store deletes the bytes later.
//!
//! ```text
//! always        expired by retention.ms / retention.bytes            loss: if not forwarded
//! store full    1. everything that is delivered, but compacted state no loss
//!               2. what compaction still frees, by the store itself  no loss
//!               3. overdue records, also of topics that say refuse   loss, by retention
//!               4. oldest first, topics that say drop-oldest         loss
//!               then topics that say refuse are refused
//! filesystem    1. only; unforwarded data is never dropped for somebody else's files, neither when
//!               it is full nor when it has less left than the store wants
//! shortage      a single gateway first deletes what nobody needs, see `history`
//! ```
//! All of these but expiry pass over the small topics that matter most, see `spared`. A full store
//! also deletes around the messages that wait for sessions, see `around`.
//!
//! A full store deletes nothing from a compacted topic, even if central has it, because such a
//! topic holds current state. A `compact,delete` topic expires only by its own settings.
//! `compacted` keeps such topics within their share.
//!
//! A record is delivered once every holding uplink has sent it. Retention does not wait for an
//! uplink with `hold = false`, and counts the records that it misses as its loss. A batch that an
//! uplink has planned is deleted as a whole: it expires with its last record, and a full store
//! deletes it with its first.
//!
//! The default `retention.ms` was not chosen by the operator, so it spares the records that a
//! holding uplink lacks or has delivered within the last day. Such a record is *overdue*.
//!
//! This planner considers only closed slices, and a slice expires with its newest frame. The
//! `expiry` module expires single batches sooner, but only if no uplink holds them. Ages are
//! measured in running time (see `age`), so wall clocks and client timestamps do not affect them.

mod around;
pub(crate) mod expiry;
pub(crate) mod forecast;
mod history;
mod spared;
mod waiting;

use std::collections::{BTreeMap, HashMap, HashSet};

use edge_log::{PartitionSpan, SliceInfo, TopicPartition, Usage};

pub use self::expiry::Expired;
pub(crate) use self::history::{Reuse, frames_to_search};
pub(crate) use self::waiting::Waiting;
use crate::core::compaction;
use crate::model::age::Moment;
use crate::model::{
    Delivery, LETTERS, LossCause, PartitionState, State, TopicState, WhenFull, is_internal,
};

/// The most bytes that compaction is expected to process within seconds.
const COMPACTED_SOON_BYTES_MAX: u64 = 32 << 20;

/// The planner's input.
pub struct Situation<'a> {
    /// The applied state.
    pub state: &'a State,
    /// The store's usage.
    pub usage: &'a Usage,
    /// The current moment.
    pub now: Moment,
    /// The policy for topics whose `edge.when_full` is `inherit`.
    pub when_full: WhenFull,
    /// Whether records are forwarded to central. If not, expired records are no loss for central.
    pub forwarding: bool,
    /// Space is freed when fewer bytes than this can be appended.
    pub wanted_bytes: u64,
    /// Whether appends waited in vain for compaction to free space.
    pub waited: bool,
}

/// New start offsets, each with a cause if the unforwarded records below it count as lost.
pub type Moves = BTreeMap<TopicPartition, (i64, Option<LossCause>)>;

/// The planner's output.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// The starts below which all records are deleted.
    pub moves: Moves,
    /// The starts below which only the messages that wait for sessions stay, in a shortage.
    pub thinned: Moves,
    /// The same in a full store.
    pub around: Moves,
    /// The last frame of the slices that a full store takes from, or would like to.
    pub reached_frame: u64,
    /// Whether the store is full, so that the plan must not wait for the next frame.
    pub urgent: bool,
    /// Whether topics set to `refuse` reject appends, because too little space can be freed.
    pub refuse: bool,
    /// Whether space will be freed, either by this plan or from deleted records that are still on
    /// disk.
    pub makes_room: bool,
    /// Whether the store is full and either drops records that are still needed or refuses appends.
    pub harms: bool,
    /// The bytes that must stay because central lacks them, or because their topic is compacted or
    /// set to `refuse`. All other bytes may be deleted at any time, so a store that is full of them
    /// is healthy.
    pub kept_bytes: u64,
}

/// Decides what retention deletes in this situation.
pub fn plan(situation: &Situation<'_>) -> Plan {
    plan_for_slices(situation, 0, 0, None, &Waiting::default())
}

/// Like `plan`, for a store that closes slices before they reach `slice_bytes`. Such a slice
/// expires only once it would have been full, so closing it early does not make an uplink lose
/// records. `obsolete_bytes` are the stored records of compacted topics that newer ones replace.
/// `reuse` is set for a store that goes on in its own space when the filesystem is full.
pub(crate) fn plan_for_slices(
    situation: &Situation<'_>,
    slice_bytes: u64,
    obsolete_bytes: u64,
    reuse: Option<Reuse>,
    waiting: &Waiting,
) -> Plan {
    let mut planner = Planner::new(situation, reuse, waiting);
    planner.expire(slice_bytes);
    planner.plan.kept_bytes = planner.pinned_bytes();
    let usage = situation.usage;
    let lacking = (situation.wanted_bytes).saturating_sub(usage.append_bytes_left);
    if lacking > 0 || usage.filesystem_full {
        planner.plan.urgent = true;
        planner.make_room(lacking, obsolete_bytes);
    }
    planner.plan
}

/// The bytes that a full store may keep of the single messages that wait for sessions.
pub(crate) fn waiting_bytes_max(situation: &Situation<'_>, waiting: &Waiting) -> u64 {
    Planner::new(situation, None, waiting).parts_to_spare().1
}

/// The records that a full store may delete. Each variant includes those before it.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
enum Reach {
    Delivered,
    Overdue,
    /// Any record of a topic that is set to `drop-oldest`.
    Oldest,
}

#[derive(Clone)]
struct Planner<'a> {
    situation: &'a Situation<'a>,
    reuse: Option<Reuse>,
    waiting: &'a Waiting,
    /// Whether the plan ends at a slice that has to be searched first.
    awaits_search: bool,
    plan: Plan,
    freed_bytes: u64,
    /// The result of `ends_of_overwritten`, by slice number and partition.
    ends: HashMap<(u64, TopicPartition), i64>,
    /// The parts that are not deleted for lack of space, by slice number and partition.
    spared: HashSet<(u64, TopicPartition)>,
}

/// The records of one partition in one slice.
struct Part<'a> {
    slice: &'a SliceInfo,
    span: &'a PartitionSpan,
    /// Offset after its last record that is not overwritten.
    next_offset: i64,
}

impl Part<'_> {
    fn key(&self) -> (u64, TopicPartition) {
        (self.slice.number, self.span.partition)
    }
}

/// Raises a partition's start in a plan.
fn add_move(moves: &mut Moves, tp: TopicPartition, start: i64, loss: Option<LossCause>) {
    let entry = moves.entry(tp).or_insert((start, loss));
    entry.0 = entry.0.max(start);
    // A full store also takes records that retention would not have taken.
    entry.1 = entry.1.max(loss);
}

/// Whether any of the slice was not overwritten by later slices.
pub(crate) fn is_valid(slice: &SliceInfo) -> bool {
    slice.first_index <= slice.last_index
}

/// Returns the true end offset of each part whose tail was overwritten by a later slice. The
/// overwritten offsets belong to newer records, or to records that have not been written yet.
fn ends_of_overwritten(situation: &Situation<'_>) -> HashMap<(u64, TopicPartition), i64> {
    let mut ends = HashMap::new();
    let mut next: HashMap<TopicPartition, i64> = HashMap::new();
    for slice in situation.usage.slices.iter().rev().filter(|s| is_valid(s)) {
        for span in &slice.partitions {
            let tp = span.partition;
            let Some(marks) = situation.state.partition(tp) else {
                continue;
            };
            let next = next.entry(tp).or_insert(marks.end);
            if span.next_offset > *next {
                ends.insert((slice.number, tp), *next);
            }
            *next = span.first_offset.min(*next);
        }
    }
    ends
}

impl<'a> Planner<'a> {
    fn new(situation: &'a Situation<'a>, reuse: Option<Reuse>, waiting: &'a Waiting) -> Self {
        Planner {
            situation,
            reuse,
            waiting,
            awaits_search: false,
            plan: Plan::default(),
            freed_bytes: 0,
            ends: ends_of_overwritten(situation),
            spared: HashSet::new(),
        }
    }

    /// Returns the parts of all closed slices, oldest first.
    fn parts(&self) -> impl Iterator<Item = Part<'a>> {
        self.parts_of(|slice| slice.sealed)
    }

    fn parts_of(&self, which: fn(&SliceInfo) -> bool) -> impl Iterator<Item = Part<'a>> {
        let slices = self.situation.usage.slices.iter();
        let valid = slices.filter(move |slice| which(slice) && is_valid(slice));
        valid.flat_map(|slice| {
            slice.partitions.iter().map(|span| {
                let end = self.ends.get(&(slice.number, span.partition));
                let next_offset = end.map_or(span.next_offset, |end| span.next_offset.min(*end));
                Part {
                    slice,
                    span,
                    next_offset,
                }
            })
        })
    }

    fn lookup(&self, tp: TopicPartition) -> Option<(&'a TopicState, &'a PartitionState)> {
        let topic = self.situation.state.topics.get(&tp.topic)?;
        Some((topic, topic.partitions.get(tp.partition as usize)?))
    }

    /// The first offset of a partition that the store keeps under the plan so far.
    fn first_stored(&self, tp: TopicPartition) -> i64 {
        let planned = self.plan.moves.get(&tp).map_or(0, |it| it.0);
        planned.max(self.situation.state.first_stored(tp))
    }

    /// Frees `lacking` bytes as far as the reason for the lack allows.
    fn make_room(&mut self, lacking: u64, obsolete_bytes: u64) {
        let Situation {
            usage,
            wanted_bytes,
            ..
        } = *self.situation;
        // The shortfall against the store's own size limit. Only this justifies dropping
        // undelivered records.
        let own_shortfall = |soon_bytes: u64| {
            let left_bytes = usage.own_bytes_left + soon_bytes;
            u64::from(!usage.filesystem_full) * wanted_bytes.saturating_sub(left_bytes)
        };
        self.freed_bytes = self.dead_bytes();
        (self.spared, _) = self.parts_to_spare();
        let mut held_back_bytes = 0;
        if usage.filesystem_full || own_shortfall(0) < lacking {
            held_back_bytes = self.yield_to_other_files(lacking);
        }
        if own_shortfall(0) > 0 {
            self.take_around_sessions(own_shortfall(0), Reach::Delivered);
        }
        let own_lacking = own_shortfall(self.compacted_soon_bytes(obsolete_bytes));
        let mut reach = Reach::Delivered;
        if own_lacking > 0 {
            reach = Reach::Oldest;
            self.take_around_sessions(own_lacking, Reach::Overdue);
            self.take_around_sessions(own_lacking, reach);
            if self.freed_bytes + self.droppable_soon_bytes(reach) < own_lacking {
                // No append is refused for the sake of a record that has another copy.
                let spared = std::mem::take(&mut self.spared);
                self.take_around_sessions(own_lacking, Reach::Delivered);
                self.spared = spared;
            }
        }
        let soon_bytes = self.droppable_soon_bytes(reach) + held_back_bytes;
        self.plan.refuse = self.freed_bytes + soon_bytes < lacking && !self.awaits_search;
        self.plan.harms = self.harms();
        self.plan.makes_room = self.freed_bytes > 0;
    }

    /// Returns the bytes that are dead but still on disk, and will be freed without further action.
    fn dead_bytes(&self) -> u64 {
        let droppable: Vec<_> = self.parts().filter(|part| part.slice.droppable).collect();
        let slices = droppable.chunk_by(|a, b| a.slice.number == b.slice.number);
        slices
            .map(|parts| self.freed_in_slice(parts, |_| false))
            .sum()
    }

    fn pinned_bytes(&self) -> u64 {
        // A burst leaves many slices open. They count too, because they can be deleted as soon as
        // they are closed.
        let parts: Vec<_> = self.parts_of(|_| true).collect();
        let slices = parts.chunk_by(|a, b| a.slice.number == b.slice.number);
        let is_deletable = |part: &Part<'_>| {
            let tp = part.span.partition;
            self.lookup(tp).is_some_and(|(topic, _)| {
                let held_from = self.delivery(tp).held_from;
                let is_held = held_from.is_some_and(|mark| mark < self.start_without(part));
                self.is_delivered(topic, part) || self.drops_oldest(topic) && !is_held
            })
        };
        let freed = slices.map(|parts| {
            let slice = parts[0].slice;
            let batches = slice.packed_bytes(slice.batch_bytes());
            let freed = u128::from(self.freed_in_slice(parts, is_deletable));
            // Files can be larger than the batches in them.
            (u128::from(slice.bytes) * freed / u128::from(batches.max(1))) as u64
        });
        self.situation.usage.bytes_used.saturating_sub(freed.sum())
    }

    fn delivery(&self, tp: TopicPartition) -> Delivery {
        self.situation.state.delivery(tp, self.situation.forwarding)
    }

    /// The partition's start offset after deleting `part` and all planned batches that overlap it.
    fn start_without(&self, part: &Part<'_>) -> i64 {
        let cursors = self.situation.state.cursors();
        cursors.boundary_above(part.span.partition, part.next_offset)
    }

    /// Whether the uplinks have delivered `part` and its topic is not compacted.
    fn is_delivered(&self, topic: &TopicState, part: &Part<'_>) -> bool {
        let released = self.delivery(part.span.partition).released;
        // What is left below the start waits for sessions, and may have no other copy.
        !topic.config.cleanup_policy.compacts()
            && released >= Some(self.start_without(part))
            && !self.is_below_start(part)
    }

    /// Whether a full store may drop records of a topic that are not delivered.
    fn drops_oldest(&self, topic: &TopicState) -> bool {
        let drops = topic.config.when_full(self.situation.when_full) == WhenFull::DropOldest;
        drops && !topic.config.cleanup_policy.compacts()
    }

    /// Whether the plan refuses appends to a user's topic or drops records that an uplink holds.
    fn harms(&self) -> bool {
        let Situation {
            state, when_full, ..
        } = *self.situation;
        let refuses = |topic: &TopicState| {
            !is_internal(&topic.name) && topic.config.when_full(when_full) == WhenFull::Refuse
        };
        let drops_held = |(&tp, &(start, loss)): (&TopicPartition, &(i64, Option<LossCause>))| {
            let held_from = self.delivery(tp).held_from;
            loss.is_some() && held_from.is_some_and(|mark| start > mark)
        };
        let is_refused = self.plan.refuse && state.topics.values().any(refuses);
        let mut moves = self.plan.moves.iter().chain(&self.plan.around);
        is_refused || moves.any(drops_held)
    }

    /// Whether `part` lies below the planned start offset or its topic has been deleted.
    fn is_dead(&self, part: &Part<'_>) -> bool {
        match self.lookup(part.span.partition) {
            Some(_) => part.next_offset <= self.first_stored(part.span.partition),
            None => true,
        }
    }

    /// The bytes that the store would free in one slice under the plan so far, if the parts
    /// selected by `also_deleted` were deleted too.
    fn freed_in_slice(&self, parts: &[Part<'_>], also_deleted: impl Fn(&Part<'_>) -> bool) -> u64 {
        let staying = parts.iter().filter(|part| !also_deleted(part));
        let live = staying.map(|part| self.live_bytes(part)).sum();
        let slice = parts.first().map(|part| part.slice);
        slice.map_or(0, |slice| slice.packed_bytes(slice.freed_bytes(live)))
    }

    fn expire(&mut self, slice_bytes: u64) {
        let (state, forwarding) = (self.situation.state, self.situation.forwarding);
        let ran_ms = state.ages.ran_ms(self.situation.now);
        let last_index = last_index_of_full(self.situation.usage, slice_bytes);
        let mut parts: BTreeMap<TopicPartition, Vec<Part<'_>>> = BTreeMap::new();
        for part in self.parts().filter(|it| it.slice.last_index <= last_index) {
            parts.entry(part.span.partition).or_default().push(part);
        }
        for (tp, parts) in parts {
            let Some((topic, marks)) = self.lookup(tp) else {
                continue;
            };
            if !topic.config.cleanup_policy.expires() {
                continue;
            }
            let expired = parts.iter().take_while(|part| self.is_too_old(topic, part));
            let spared = state.first_spared(tp, forwarding, ran_ms);
            let by_time = expired.last().map_or(0, |part| part.next_offset);
            let by_time = by_time.min(spared.unwrap_or(i64::MAX));
            let by_bytes = expired_by_bytes(topic.config.retention_bytes, marks, &parts);
            let start = state.cursors().boundary_below(tp, by_time.max(by_bytes));
            if start > state.first_stored(tp) {
                let loss = loss_by_expiry(state, tp, forwarding);
                add_move(&mut self.plan.moves, tp, start, loss);
            }
        }
    }

    /// Whether all records of a part are older than the `retention.ms` of their topic.
    fn is_too_old(&self, topic: &TopicState, part: &Part<'_>) -> bool {
        let Situation { state, now, .. } = *self.situation;
        let age_ms = state.ages.age_ms(part.slice.last_index, now);
        let retention_ms = topic.config.expires_after_ms();
        retention_ms.is_some_and(|retention_ms| age_ms > retention_ms)
    }

    /// The appendable bytes that compaction is expected to free, so that no records need to be
    /// dropped for them. If compacted topics fill the store, most of their records are obsolete. If
    /// they are not, the oldest records are dropped as soon as compaction has found that out, or
    /// after appends have waited briefly.
    fn compacted_soon_bytes(&self, obsolete_bytes: u64) -> u64 {
        let situation = self.situation;
        if situation.waited {
            return 0;
        }
        let to = compaction::plan(situation.state, 0, situation.forwarding);
        let is_unscanned = |span: &&PartitionSpan| {
            let compacted_to = situation.usage.compacted.get(&span.partition).copied();
            let to = to.get(&span.partition).map_or(0, |to| to.below);
            (compacted_to.unwrap_or(0)..to).contains(&span.first_offset)
        };
        let unscanned_bytes = |slice: &SliceInfo| {
            let spans = slice.partitions.iter().filter(is_unscanned);
            spans.map(|span| span.bytes).sum::<u64>()
        };
        // Each appended byte takes up to two bytes on disk.
        let older = slices_older_than_window(situation.usage);
        let within_seconds = match older.map(unscanned_bytes).sum() {
            bytes @ ..=COMPACTED_SOON_BYTES_MAX => bytes / 2,
            _ => 0,
        };
        // The rest is freed after a longer run, when it leaves Raft's window, or when its slice is
        // worth rewriting. Appends must not wait for that, so a quarter of the wanted space has to
        // be really free.
        let all_bytes: u64 = situation.usage.slices.iter().map(unscanned_bytes).sum();
        let all_bytes = all_bytes.max(obsolete_bytes);
        // A slice that is being rewritten is on disk twice.
        let copy_bytes = match situation.usage.compacting {
            true => situation.wanted_bytes / 4,
            false => 0,
        };
        let later = (all_bytes / 2 + copy_bytes).min(situation.wanted_bytes / 4 * 3);
        within_seconds.max(later)
    }

    /// The bytes that can be freed once a busy store has sealed its slices and saved a checkpoint.
    fn droppable_soon_bytes(&self, reach: Reach) -> u64 {
        let newest = slices_older_than_window(self.situation.usage).next();
        let is_old =
            |part: &Part<'_>| newest.is_some_and(|it| part.slice.last_index <= it.last_index);
        let parts: Vec<_> = self.parts_of(|it| !it.droppable).filter(is_old).collect();
        let slices = parts.chunk_by(|a, b| a.slice.number == b.slice.number);
        let is_deletable = |part: &Part<'_>| self.loss_of(part, reach).is_some();
        slices
            .map(|parts| self.freed_in_slice(parts, is_deletable))
            .sum()
    }

    /// Returns `None` if `part` has to stay. Otherwise the inner value is the cause under which its
    /// records count as lost, or `None` if nothing is lost.
    fn loss_of(&self, part: &Part<'_>, reach: Reach) -> Option<Option<LossCause>> {
        let Situation {
            state, forwarding, ..
        } = *self.situation;
        let (topic, _) = self.lookup(part.span.partition)?;
        if self.spared.contains(&part.key()) {
            return None;
        }
        if !self.is_delivered(topic, part) {
            if reach >= Reach::Overdue && self.is_too_old(topic, part) {
                return Some(loss_by_expiry(state, part.span.partition, forwarding));
            }
            let drops = reach == Reach::Oldest && self.drops_oldest(topic);
            return drops.then_some(Some(LossCause::StorageFull));
        }
        let least = self.delivery(part.span.partition).least;
        let drops_unsent = least.is_some_and(|mark| mark < self.start_without(part));
        Some(drops_unsent.then_some(LossCause::StorageFull))
    }

    /// Plans deletions slice by slice until `lacking` bytes are freed, or as many as possible if it
    /// is 0. A slice is skipped if too little of it may be deleted for the store to free any space.
    fn take(&mut self, lacking: u64, reach: Reach) {
        let droppable: Vec<_> = self.parts().filter(|part| part.slice.droppable).collect();
        for parts in droppable.chunk_by(|a, b| a.slice.number == b.slice.number) {
            if self.freed_bytes >= lacking && lacking > 0 {
                return;
            }
            self.take_slice(parts, reach);
        }
    }

    /// Plans the deletion of those parts of one slice that may go, if that frees any space.
    fn take_slice(&mut self, parts: &[Part<'_>], reach: Reach) {
        let gain = self.gain_in_slice(parts, reach);
        if gain == 0 {
            return;
        }
        let deleted = parts.iter().filter(|part| !self.is_dead(part));
        let deleted = deleted.filter_map(|part| Some((part, self.loss_of(part, reach)?)));
        for (part, loss) in deleted.collect::<Vec<_>>() {
            let start = self.start_without(part);
            add_move(&mut self.plan.moves, part.span.partition, start, loss);
        }
        self.freed_bytes += gain;
    }

    /// The bytes that the deletion of those parts of one slice that may go would free.
    fn gain_in_slice(&self, parts: &[Part<'_>], reach: Reach) -> u64 {
        let before = self.freed_in_slice(parts, |_| false);
        let after = self.freed_in_slice(parts, |part| self.loss_of(part, reach).is_some());
        after.saturating_sub(before)
    }
}

/// The slices that are older than Raft's window, newest first.
fn slices_older_than_window(usage: &Usage) -> impl Iterator<Item = &SliceInfo> {
    let mut newer_bytes = 0;
    usage.slices.iter().rev().skip_while(move |slice| {
        newer_bytes += slice.bytes;
        newer_bytes <= usage.window_bytes
    })
}

/// The last index of the newest slice that, together with all later slices, holds at least
/// `slice_bytes`.
fn last_index_of_full(usage: &Usage, slice_bytes: u64) -> u64 {
    let mut bytes = 0;
    let mut newest_first = usage.slices.iter().rev().filter(|slice| is_valid(slice));
    let full = newest_first.find(|slice| {
        bytes += slice.bytes.max(slice.batch_bytes());
        bytes >= slice_bytes
    });
    full.map_or(0, |slice| slice.last_index)
}

/// The cause under which a partition's expired records count as lost, or `None` if nothing needs
/// them. Dead letters count as lost unless an operator has seen them.
fn loss_by_expiry(state: &State, tp: TopicPartition, forwarding: bool) -> Option<LossCause> {
    let is_dead_letters = state.topics.get(&tp.topic)?.name == LETTERS;
    let is_needed = is_dead_letters || state.has_uplink(tp, forwarding);
    is_needed.then_some(LossCause::Retention)
}

/// The start offset that `retention.bytes` calls for, or 0 if nothing expires by size.
fn expired_by_bytes(bytes_max: i64, marks: &PartitionState, parts: &[Part<'_>]) -> i64 {
    let Ok(bytes_max) = u64::try_from(bytes_max) else {
        return 0;
    };
    let live = parts.iter().filter(|part| part.next_offset > marks.start);
    let mut bytes: u64 = live.clone().map(|part| part.span.bytes).sum();
    let mut start = 0;
    for part in live {
        // As with Kafka's segments, a span is deleted only if at least `bytes_max` remain.
        if bytes < bytes_max + part.span.bytes {
            break;
        }
        bytes -= part.span.bytes;
        start = part.next_offset;
    }
    start
}

#[cfg(test)]
mod tests;
