//! Writes the leader's configured uplinks and their plans to the log. A plan describes the batches
//! that an uplink is about to send.
//!
//! A plan is never part of a proposal, because a proposal could be resubmitted to another leader.
//! It is queued here, goes only into this leader's frames, and is dropped when the leadership ends.
//! So a deposed leader can only have sent batches whose plan its successor finds in the log.

use std::collections::VecDeque;

use super::Leader;
use super::topics::Planned;
use crate::core::{FRAME_BYTES_MAX, Outbox, Replica};
use crate::model::cursor::{
    CURSOR_PLAN_BYTES_MAX, CursorChange, CursorMove, PLAN_BYTES_MAX, PartitionPlan, PlanError,
    PlanRequest,
};
use crate::model::resend::ResendChange;
use crate::model::{AppendRequest, Applied, Control, Now, Refused, TopicError};

/// How long a plan that is not urgent waits to share a frame that would be written anyway.
const PLAN_WAIT_MS: u64 = 20;

/// A request is split into entries of about this size. It is also the approximate limit for all
/// plans in one frame.
const ENTRY_BYTES: usize = FRAME_BYTES_MAX / 4;

/// Plans that are not applied yet, oldest first.
pub(super) struct PendingPlans<T> {
    entries: VecDeque<PendingPlan<T>>,
    /// The number of entries at the front that are already in frames.
    proposed: usize,
}

struct PendingPlan<T> {
    cursor: String,
    term: u64,
    entry: Control,
    bytes: usize,
    due_ms: u64,
    /// The index of its frame, once it has one.
    index: u64,
    /// Only the last entry of a request has the ticket.
    ticket: Option<T>,
}

impl<T> PendingPlans<T> {
    pub(super) fn new() -> Self {
        let entries = VecDeque::new();
        PendingPlans {
            entries,
            proposed: 0,
        }
    }

    fn queued(&self) -> impl Iterator<Item = &PendingPlan<T>> {
        self.entries.range(self.proposed..)
    }

    /// When the queued plans need a frame.
    pub(super) fn due_ms(&self) -> Option<u64> {
        self.queued().map(|plan| plan.due_ms).min()
    }

    /// The entries for the next frame.
    pub(super) fn next_entries(&self) -> Vec<&Control> {
        let mut bytes = 0;
        let fits = |plan: &&PendingPlan<T>| {
            bytes += plan.bytes;
            bytes - plan.bytes < ENTRY_BYTES
        };
        self.queued().take_while(fits).map(|it| &it.entry).collect()
    }

    /// Records that Raft accepted the next `count` entries in the frame at `index`.
    pub(super) fn note_proposed(&mut self, count: usize, index: u64) {
        let taken = self.entries.range_mut(self.proposed..).take(count);
        taken.for_each(|plan| plan.index = index);
        self.proposed += count;
    }

    /// Completes the plans whose frame has been applied, or replaced by another leader's entry.
    pub(super) fn complete(&mut self, applied: &Applied, replica: &Replica, out: &mut Outbox<T>) {
        let at = (replica.state.applied_index, replica.state.applied_term);
        while self.proposed > 0
            && let Some(plan) = self.entries.pop_front_if(|plan| plan.index <= at.0)
        {
            self.proposed -= 1;
            let is_committed = (plan.index, plan.term) == at && !applied.foreign_term;
            let outcome = is_committed.then_some(()).ok_or(PlanError::OtherTerm);
            out.finish_plan(plan.ticket, outcome);
        }
    }

    pub(super) fn refuse_all(&mut self, error: PlanError, out: &mut Outbox<T>) {
        self.proposed = 0;
        for plan in self.entries.drain(..) {
            out.finish_plan(plan.ticket, Err(error));
        }
    }

    fn bytes_of(&self, cursor: &str) -> usize {
        let own = self.entries.iter().filter(|plan| plan.cursor == cursor);
        own.map(|plan| plan.bytes).sum()
    }

    /// Whether a request is within the size limits. If it only removes plans, the stored plans are
    /// not counted.
    fn has_capacity(&self, request: &PlanRequest, replica: &Replica) -> bool {
        let plans = request.plans.iter().filter_map(|(_, plan)| plan.as_ref());
        let sizes: Vec<_> = plans.map(PartitionPlan::held_bytes).collect();
        let stored = replica.state.cursors().get(&request.cursor);
        let stored = stored.filter(|_| !sizes.is_empty());
        let before = stored.map_or(0, |it| it.plan_bytes) + self.bytes_of(&request.cursor);
        sizes.iter().all(|bytes| *bytes <= PLAN_BYTES_MAX)
            && before + sizes.iter().sum::<usize>() <= CURSOR_PLAN_BYTES_MAX
    }

    fn push(&mut self, due_ms: u64, ticket: T, mut request: PlanRequest) {
        let (mut plans, mut ticket) = (request.plans.into_iter().peekable(), Some(ticket));
        while ticket.is_some() {
            let (mut part, mut bytes) = (Vec::new(), 0);
            while let Some((tp, plan)) = plans.next_if(|_| bytes < ENTRY_BYTES) {
                bytes += plan.as_ref().map_or(size_of_val(&tp), |it| it.held_bytes());
                part.push((tp, plan));
            }
            let entry = Control::Planned {
                cursor: request.cursor.clone(),
                term: request.term,
                marks: std::mem::take(&mut request.marks),
                plans: part,
            };
            self.entries.push_back(PendingPlan {
                cursor: request.cursor.clone(),
                term: request.term,
                bytes: bytes.max(entry.encoded_bytes()),
                entry,
                due_ms,
                index: 0,
                ticket: ticket.take_if(|_| plans.peek().is_none()),
            });
        }
    }
}

impl<T> Leader<T> {
    /// Queues a plan of this term for the next frame.
    pub fn push_plan(
        &mut self,
        now: Now,
        (ticket, request): (T, PlanRequest),
        replica: &Replica,
        out: &mut Outbox<T>,
    ) {
        if !self.plans.has_capacity(&request, replica) {
            return out.finish_plan(Some(ticket), Err(PlanError::TooLarge));
        }
        let wait_ms = if request.is_urgent { 0 } else { PLAN_WAIT_MS };
        self.plans.push(now.mono_ms + wait_ms, ticket, request);
    }

    /// Refuses a request whose cursor move does not start at the cursor's position, or would follow
    /// another move of that cursor that is not applied yet. `framed` holds the changes already in
    /// the frame.
    pub(super) fn check_steps(
        &self,
        request: &AppendRequest,
        framed: &[Control],
        replica: &Replica,
    ) -> Result<(), Refused> {
        let follows = |step: &CursorMove| {
            !self.moving.contains_key(&step.cursor)
                && steps_in(framed).all(|earlier| earlier.cursor != step.cursor)
                && replica.state.admits(step)
        };
        let mut steps = steps_in(request.changes.iter().map(|change| &change.entry));
        steps.all(follows).then_some(()).ok_or(Refused::Fenced)
    }

    /// Records the cursor moves that Raft accepted in the frame at `index`.
    pub(super) fn note_steps(&mut self, index: u64, changes: &[Control]) {
        let steps = steps_in(changes).map(|step| (step.cursor.clone(), index));
        self.moving.extend(steps);
    }

    /// Whether plans wait for a frame.
    pub fn has_plans(&self) -> bool {
        self.plans.queued().next().is_some()
    }

    /// Fails all pending plans, because the disk accepts no writes.
    pub fn refuse_plans(&mut self, out: &mut Outbox<T>) {
        self.plans.refuse_all(PlanError::NoWrites, out);
    }

    /// Whether all of this leader's changes to a cursor have been applied.
    pub fn is_settled(&self, cursor: &str) -> bool {
        self.is_ready
            && !self.is_declaring
            && !self.is_selecting
            && self.plans.bytes_of(cursor) == 0
    }

    /// Writes this gateway's configured uplinks to the log, if they differ from those in the state.
    /// The entry comes before the first record that this leader appends for its own clients.
    pub fn declare_cursors(&mut self, replica: &Replica) {
        let (state, configs) = (&replica.state, replica.declared_cursors());
        let may_declare = self.is_ready && !self.is_declaring;
        if let Some(configs) = configs.filter(|it| may_declare && state.cursors().differ_from(it)) {
            self.is_declaring = true;
            let cursors = configs.into_owned();
            self.push_control(Control::CursorsDeclared { cursors });
        }
        // Selections are written after the cursors, so that the state already knows where a new
        // uplink begins.
        if may_declare
            && !self.is_selecting
            && let Some(selections) = replica.declared_selections()
            && *selections != state.resend().selections
        {
            self.is_selecting = true;
            self.push_control(Control::Resend(ResendChange::Selected(
                selections.into_owned(),
            )));
        }
    }
}

fn steps_in<'c>(
    entries: impl IntoIterator<Item = &'c Control>,
) -> impl Iterator<Item = &'c CursorMove> {
    entries.into_iter().filter_map(|entry| match entry {
        Control::Moved(step) => Some(step),
        _ => None,
    })
}

/// Plans the removal of a cursor. Fails if the leader would immediately declare it again.
pub(super) fn forget_cursor(name: String, replica: &Replica) -> Result<Planned, TopicError> {
    let missing = replica.missing_central();
    if replica
        .cursors
        .iter()
        .chain(&missing)
        .any(|own| own.name == name)
    {
        return Err(TopicError::Exists(name));
    }
    let change = CursorChange::Forgotten;
    Ok(Planned::Control(Control::Cursor { name, change }))
}
