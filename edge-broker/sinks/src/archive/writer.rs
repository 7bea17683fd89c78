//! The state machine that writes each record to the archive exactly once. It does no I/O. A
//! partition's mark is the offset up to which it has been forwarded.
//!
//! ```text
//! build ─▶ plan ─▶ put ─▶ index ─▶ the mark moves
//!                   ▲ │
//!           rebuild │ │ any doubt: a fault, a restart, a takeover
//!                   │ ▼
//!                   check ─▶ the object exists ─▶ index
//! ```
//! A plan contains the object's full name, and is committed to the log before the first byte is
//! sent. So a new leader and a deposed one write the same records under the same name, and no
//! conditional PUT is needed. A partition has at most one plan, which is abandoned only if it
//! cannot be carried out.
//!
//! Conditional PUTs are not an alternative, because some providers refuse them.

use std::collections::{BTreeMap, HashSet};

use alarm_codes::AlarmCode;
use bytes::Bytes;
use edge_site::{PartitionPlan, TopicPartition};
use serde::{Deserialize, Serialize};
use uplink::{Backoff, Ms, RETRY_MS_MAX};

use super::name::{Day, FileName, Name};
use super::target::Presence;
use crate::schedule::{BRIEF_MS, CUTS_MAX, Fault, FaultKind, Part, Schedule, Span, Unread};

/// The number of interrupted uploads after which an object is abandoned for smaller ones, even
/// though a copy may still reach the server.
const DOUBTFUL_CUTS_MAX: u32 = 10;
/// The pause after the log has refused the rows of the index.
const INDEX_RETRY_MS: Ms = 10_000;

// The reasons reported with `Action::PerhapsTwice`.
const NO_PLAN: &str = "the disk takes no writes";
const TOO_LARGE: &str = "an object was too large to get through, and was written in smaller ones";
const REDATED: &str = "the dates of an object were corrected after its answer was lost";
const RECORDS_LOST: &str = "the log has lost records of an object, and the key may not look for it";

/// An object that is about to be written. The format is stored on disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Plan {
    pub name: Name,
    pub records: u64,
}

/// The next thing for the caller to do. Except for `Wait` and `PerhapsTwice`, the result must be
/// reported before the next poll.
#[derive(Debug)]
pub(crate) enum Action {
    /// Checks that the archive is reachable and accepts the credentials.
    Probe,
    Build {
        span: Span,
        /// The size limit, or `None` when rebuilding a planned object, which must cover the whole
        /// span.
        bytes_max: Option<usize>,
        awaits_clock: bool,
    },
    /// Commits marks and plans, in this term or not at all.
    Plan {
        marks: Vec<(TopicPartition, i64)>,
        plans: Vec<(TopicPartition, Option<Plan>)>,
    },
    Put(Name, Bytes),
    Stat(Name),
    /// Adds objects to their rows in the index.
    Index(Vec<Name>),
    /// Reports that this many records may be archived twice, and why.
    PerhapsTwice(u64, &'static str),
    Wait(Option<Ms>),
}

/// An object in memory.
#[derive(Debug)]
pub(crate) struct Built {
    pub part: Part,
    pub latest_ms: i64,
    pub body: Bytes,
}

/// A plan whose object is not yet known to be stored.
struct OpenPlan {
    plan: Plan,
    /// The result of the most recent read of the planned records.
    part: Part,
    /// Whether a complete copy may have reached the server, or may still reach it.
    may_arrive: bool,
    /// The number of uploads that were interrupted.
    cuts: u32,
    /// Whether to retry without first checking that the object exists. The server may be rate
    /// limiting, and the check would use up the allowance for the PUT.
    skips_stat: bool,
}

/// The action in progress, with the data needed to handle its result.
#[derive(Default)]
enum Step {
    #[default]
    Idle,
    Stat(OpenPlan),
    Rebuild(OpenPlan, Presence),
    Plan(OpenPlan, Bytes),
    /// The object is being rebuilt without an existence check.
    Repeat(OpenPlan),
    Put(OpenPlan, usize),
    Index(Part),
}

/// The writer's state during one leader term.
pub(crate) struct Writer {
    site: String,
    random: fastrand::Rng,
    run: u64,
    step: Step,
    /// A stack of the actions that follow from the last result.
    next: Vec<Action>,
    open: BTreeMap<TopicPartition, OpenPlan>,
    /// The partitions whose plan is completed or abandoned, but not yet removed from the log.
    closed: HashSet<TopicPartition>,
    /// The objects whose index rows are not in the log yet. Their plans are not removed, so that a
    /// new leader can index them.
    unindexed: Vec<Name>,
    index_at: Ms,
}

impl Plan {
    pub fn stored(&self) -> PartitionPlan {
        let FileName { from, next, .. } = self.name.file;
        let bytes = postcard::to_vec(self).unwrap_or_default();
        PartitionPlan::new(vec![(from, next)], bytes.into())
    }

    pub fn of(stored: &PartitionPlan) -> Option<Plan> {
        postcard::from_bytes(&stored.bytes).ok()
    }

    fn tp(&self) -> TopicPartition {
        self.name.file.tp
    }

    fn build(&self, schedule: &Schedule, now: Ms) -> Action {
        Action::Build {
            span: self.span(),
            bytes_max: None,
            awaits_clock: schedule.awaits_clock(now),
        }
    }

    fn span(&self) -> Span {
        Span {
            tp: self.tp(),
            from: self.name.file.from,
            to: self.name.file.next,
            end_at: None,
        }
    }
}

impl Writer {
    /// Creates the writer for a new term, with the plans left by earlier terms.
    pub fn new(site: String, plans: Vec<Plan>, seed: u64) -> Writer {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut open = BTreeMap::new();
        for plan in plans {
            let mut part = Part::of(plan.span());
            (part.next, part.records) = (part.span.to, plan.records);
            let inherited = OpenPlan {
                plan,
                part,
                may_arrive: true,
                cuts: 0,
                skips_stat: false,
            };
            open.insert(part.span.tp, inherited);
        }
        Writer {
            site,
            run: random.u64(..),
            random,
            step: Step::Idle,
            next: Vec::new(),
            open,
            closed: HashSet::new(),
            unindexed: Vec::new(),
            index_at: 0,
        }
    }

    /// Whether no follow-up action is queued, so that the uplink can stop without leaving an object
    /// half done.
    pub fn is_idle(&self) -> bool {
        self.next.is_empty()
    }

    pub fn poll(&mut self, schedule: &Schedule, now: Ms) -> Action {
        if let Some(action) = self.next.pop() {
            return action;
        }
        let index_at = (!self.unindexed.is_empty()).then_some(self.index_at);
        if index_at.is_some_and(|at| at <= now) {
            return Action::Index(self.unindexed.clone());
        }
        let backoff = schedule.backoff_until(now);
        if let Some(action) = backoff
            .is_none()
            .then(|| self.begin(schedule, now))
            .flatten()
        {
            return action;
        }
        if !self.closed.is_empty() && self.unindexed.is_empty() {
            return self.write_plans(None, schedule, now);
        }
        let times = backoff.or_else(|| schedule.deadline(now)).into_iter();
        Action::Wait(times.chain(index_at).min())
    }

    /// Returns the first action for the next object, if one is due.
    fn begin(&mut self, schedule: &Schedule, now: Ms) -> Option<Action> {
        let is_free = |tp: &TopicPartition| schedule.free_at(*tp).is_some_and(|at| at <= now);
        let planned = self.open.keys().copied().find(is_free);
        if let Some(open) = planned.and_then(|tp| self.open.remove(&tp)) {
            if open.skips_stat {
                let build = open.plan.build(schedule, now);
                self.step = Step::Repeat(open);
                return Some(build);
            }
            let stat = Action::Stat(open.plan.name.clone());
            self.step = Step::Stat(open);
            return Some(stat);
        }
        if schedule.needs_probe() {
            return Some(Action::Probe);
        }
        let mut waiting = schedule.waiting(None, now).into_iter();
        Some(Action::Build {
            span: waiting.find(|span| schedule.are_due(&[*span], now))?,
            bytes_max: Some(schedule.batch_bytes()),
            awaits_clock: schedule.awaits_clock(now),
        })
    }

    /// Returns the action that commits a new plan and removes closed ones. A plan is only removed
    /// in the same commit as the mark that has passed it.
    fn write_plans(&mut self, new: Option<&Plan>, schedule: &Schedule, now: Ms) -> Action {
        self.closed
            .retain(|tp| new.is_none_or(|plan| plan.tp() != *tp));
        let mut plans = Vec::from_iter(new.map(|plan| (plan.tp(), Some(plan.clone()))));
        if self.unindexed.is_empty() {
            plans.extend(self.closed.drain().map(|tp| (tp, None)));
        }
        // Keep the plan of a topic that the uplink no longer forwards, because its mark is unknown.
        plans.retain(|(tp, plan)| plan.is_some() || schedule.span(*tp, now).is_some());
        let spans = plans.iter().filter_map(|(tp, _)| schedule.span(*tp, now));
        Action::Plan {
            marks: spans.map(|span| (span.tp, span.from)).collect(),
            plans,
        }
    }

    pub fn handle_built(
        &mut self,
        schedule: &mut Schedule,
        span: Span,
        built: Result<Built, Unread>,
        now: Ms,
    ) {
        match (std::mem::take(&mut self.step), built) {
            (Step::Repeat(open), Ok(built))
                if built.part.records == open.part.records
                    && built.latest_ms <= open.plan.name.latest_ms =>
            {
                self.put(open, built.body);
            }
            (Step::Repeat(mut open), _) => {
                open.skips_stat = false;
                self.open.insert(span.tp, open);
            }
            (Step::Rebuild(open, presence), Ok(built)) if built.part.next >= span.to => {
                self.write_again(schedule, open, presence, built);
            }
            (Step::Rebuild(open, _), built) => {
                let cut_short = || Unread::Failed("a planned object cannot be read whole".into());
                schedule.handle_unread(span.tp, built.err().unwrap_or_else(cut_short), now);
                self.open.insert(span.tp, open);
            }
            (_, Err(unread)) => schedule.handle_unread(span.tp, unread, now),
            (_, Ok(built)) if built.part.records == 0 => schedule.deliver(built.part),
            (_, Ok(_)) if schedule.span(span.tp, now).is_none() => {}
            (_, Ok(built)) => self.plan(schedule, built, now),
        }
    }

    fn plan(&mut self, schedule: &Schedule, built: Built, now: Ms) {
        let Built {
            part,
            latest_ms,
            body,
        } = built;
        let tp = part.span.tp;
        let name = Name {
            topic: schedule.topic_name(tp).to_owned(),
            site: self.site.clone(),
            day: Day::of(latest_ms),
            latest_ms,
            file: FileName {
                tp,
                from: part.first,
                next: part.next,
                run: self.run,
            },
        };
        let records = part.records;
        let open = OpenPlan {
            plan: Plan { name, records },
            part,
            may_arrive: false,
            cuts: 0,
            skips_stat: false,
        };
        self.next = vec![self.write_plans(Some(&open.plan), schedule, now)];
        self.step = Step::Plan(open, body);
    }

    fn write_again(
        &mut self,
        schedule: &mut Schedule,
        mut open: OpenPlan,
        presence: Presence,
        Built {
            part,
            latest_ms,
            body,
        }: Built,
    ) {
        if part.records == 0 {
            self.closed.insert(open.plan.tp());
            schedule.deliver(part);
        } else if part.records < open.plan.records
            && presence == Presence::Unknown
            && open.may_arrive
        {
            // Reusing the name could overwrite an object that has more records.
            self.give_up(&open, RECORDS_LOST);
        } else if Day::of(latest_ms) > open.plan.name.day {
            // A query by date would not find the records under the planned name.
            self.give_up(&open, REDATED);
        } else {
            open.plan.name.latest_ms = open.plan.name.latest_ms.max(latest_ms);
            open.part.records = part.records;
            open.part.bytes = part.bytes;
            self.put(open, body);
        }
    }

    /// Abandons a plan, so that its records are planned again under other names.
    fn give_up(&mut self, open: &OpenPlan, cause: &'static str) {
        self.closed.insert(open.plan.tp());
        if open.may_arrive {
            self.run = self.random.u64(..);
            self.next = vec![Action::PerhapsTwice(open.part.records, cause)];
        }
    }

    fn put(&mut self, open: OpenPlan, body: Bytes) {
        let bytes = body.len();
        self.next = vec![Action::Put(open.plan.name.clone(), body)];
        self.step = Step::Put(open, bytes);
    }

    /// Handles the result of `Action::Plan`. The object is uploaded even if the commit failed, so
    /// that records can be rescued from a disk that no longer accepts writes.
    pub fn handle_planned(&mut self, is_committed: bool) {
        if let Step::Plan(open, body) = std::mem::take(&mut self.step) {
            let records = open.plan.records;
            self.put(open, body);
            (self.next).extend((!is_committed).then_some(Action::PerhapsTwice(records, NO_PLAN)));
        }
    }

    pub fn handle_put(&mut self, schedule: &mut Schedule, outcome: Result<(), Fault>, now: Ms) {
        let Step::Put(mut open, body_bytes) = std::mem::take(&mut self.step) else {
            return;
        };
        let Err(fault) = outcome else {
            schedule.handle_accepted(now);
            return self.index(open);
        };
        if fault.kind == FaultKind::TooLarge && open.part.records > 1 {
            schedule.shrink(open.part.bytes);
            if schedule.batch_bytes() < open.part.bytes {
                schedule.handle_answered(now);
                return self.give_up(&open, TOO_LARGE);
            }
        }
        schedule.handle_fault(&fault, Some(open.part.bytes), now);
        open.may_arrive |= fault.may_arrive;
        // If the fault persists, go back to existence checks. They detect recovery with less
        // traffic, and show whether the object has arrived.
        let is_lasting = open.skips_stat && schedule.failing_ms(now) > BRIEF_MS;
        open.skips_stat = fault.is_response && fault.kind == FaultKind::Other && !is_lasting;
        open.cuts += u32::from(fault.kind == FaultKind::Cut);
        let is_answer = !matches!(fault.kind, FaultKind::Early | FaultKind::Cut);
        if is_answer && fault.problem.cause != AlarmCode::ArchiveFolder {
            schedule.charge(body_bytes, now);
        }
        if fault.kind.is_refusal() {
            let ms_max = Backoff::for_bytes(body_bytes).max(RETRY_MS_MAX);
            schedule.hold_after(open.plan.tp(), fault, ms_max, now);
        }
        self.open.insert(open.plan.tp(), open);
    }

    pub fn handle_stat(
        &mut self,
        schedule: &mut Schedule,
        found: Result<Presence, Fault>,
        now: Ms,
    ) {
        let Step::Stat(open) = std::mem::take(&mut self.step) else {
            return;
        };
        let span = open.plan.span();
        let is_below_mark = (schedule.span(span.tp, now)).is_some_and(|it| it.from >= span.to);
        let cuts_max = match open.may_arrive {
            true => DOUBTFUL_CUTS_MAX,
            false => CUTS_MAX,
        };
        match found {
            Err(fault) => {
                schedule.handle_fault(&fault, None, now);
                if fault.kind.is_refusal() {
                    schedule.hold_after(span.tp, fault, RETRY_MS_MAX, now);
                }
                self.open.insert(span.tp, open);
                return;
            }
            Ok(Presence::Present) => {
                schedule.handle_answered(now);
                let mut open = open;
                if is_below_mark {
                    open.part.records = 0;
                }
                self.index(open);
            }
            Ok(_) if is_below_mark => drop(self.closed.insert(span.tp)),
            Ok(_) if open.cuts >= cuts_max && open.part.records > 1 => {
                schedule.shrink(open.part.bytes);
                self.give_up(&open, TOO_LARGE);
            }
            Ok(presence) => {
                self.next = vec![open.plan.build(schedule, now)];
                self.step = Step::Rebuild(open, presence);
            }
        }
        schedule.handle_probed(now);
    }

    fn index(&mut self, open: OpenPlan) {
        self.unindexed.push(open.plan.name);
        self.next = vec![Action::Index(self.unindexed.clone())];
        self.step = Step::Index(open.part);
    }

    /// Handles the result of `Action::Index`. The mark advances even on failure, because a full log
    /// can only free space after that.
    pub fn handle_indexed(&mut self, schedule: &mut Schedule, is_stored: bool, now: Ms) {
        match is_stored {
            true => self.unindexed.clear(),
            false => self.index_at = now + INDEX_RETRY_MS,
        }
        if let Step::Index(part) = std::mem::take(&mut self.step) {
            self.closed.insert(part.span.tp);
            schedule.deliver(part);
        }
    }
}

#[cfg(test)]
mod simulation;
