//! The outputs of the core, which wait here until the shell polls them, and its alarms.

use std::collections::{BTreeMap, VecDeque};

use alarm_codes::AlarmCode;
use edge_log::TopicPartition;
use raft::eraftpb;

use super::{Output, PeerMessage};
use crate::model::committed_frame::CommittedFrame;
use crate::model::cursor::PlanError;
use crate::model::{Alarm, Applied, Now};

/// The core's output queue and active alarms. All parts of the core write to it. They read it only
/// to decide whether the shell should poll before more frames are built.
pub struct Outbox<T> {
    queue: VecDeque<Output<T>>,
    alarms: BTreeMap<&'static str, Alarm>,
    /// Partitions whose marks changed since the last [`Output::Touched`].
    touched: Vec<TopicPartition>,
    /// The log index and proposal number of each queued frame that came from this gateway.
    own_proposals: Vec<(u64, u64)>,
    has_full_frame: bool,
    corrections_changed: bool,
    /// The outcomes of plan requests, with their tickets.
    planned: VecDeque<(T, Result<(), PlanError>)>,
}

impl<T> Outbox<T> {
    pub fn new() -> Self {
        Outbox {
            queue: VecDeque::new(),
            alarms: BTreeMap::new(),
            touched: Vec::new(),
            own_proposals: Vec::new(),
            has_full_frame: false,
            corrections_changed: false,
            planned: VecDeque::new(),
        }
    }

    pub fn push(&mut self, output: Output<T>) {
        self.queue.push_back(output);
    }

    pub fn extend(&mut self, outputs: impl IntoIterator<Item = Output<T>>) {
        self.queue.extend(outputs);
    }

    pub fn send_to(&mut self, gateway: u64, message: PeerMessage) {
        self.queue.push_back(Output::Send(gateway, message));
    }

    pub fn poll(&mut self) -> Option<Output<T>> {
        if self.queue.is_empty() {
            self.own_proposals.clear();
            self.has_full_frame = false;
        }
        self.queue.pop_front()
    }

    /// Queues a committed frame for readers if it contains records. `own_id` is the id of this
    /// gateway.
    pub fn push_committed(
        &mut self,
        own_id: u64,
        entry: &eraftpb::Entry,
        applied: Applied,
        last_append: u64,
    ) {
        if !applied.batches.is_empty() {
            if applied.gateway == own_id {
                self.own_proposals.push((entry.index, applied.proposal));
            }
            self.queue.push_back(Output::Committed(CommittedFrame {
                index: entry.index,
                term: entry.term,
                gateway: applied.gateway,
                site_time_ms: applied.site_time_ms,
                last_append,
                late: applied.late,
                batches: applied.batches,
            }));
        }
    }

    /// Whether the shell has yet to poll a committed frame of this gateway, and its answers.
    pub fn has_own_commit(&self) -> bool {
        !self.own_proposals.is_empty()
    }

    /// Records that compressing a frame has used up the time for which the shell may be kept
    /// waiting.
    pub fn note_full_frame(&mut self) {
        self.has_full_frame = true;
    }

    /// Whether `note_full_frame` was called since the shell last drained the queue.
    pub fn has_full_frame(&self) -> bool {
        self.has_full_frame
    }

    /// The proposal number of the frame that was just polled, or 0 if another gateway proposed it.
    pub fn own_proposal_of(&self, index: u64) -> u64 {
        let at = self.own_proposals.binary_search_by_key(&index, |one| one.0);
        at.map_or(0, |at| self.own_proposals[at].1)
    }

    pub fn touch(&mut self, partitions: impl IntoIterator<Item = TopicPartition>) {
        self.touched.extend(partitions);
    }

    /// Reports all partitions that were touched since the last call in one output.
    pub fn flush_touched(&mut self) {
        if !self.touched.is_empty() {
            let mut touched = std::mem::take(&mut self.touched);
            touched.sort_unstable();
            touched.dedup();
            self.queue.push_back(Output::Touched(touched));
        }
    }

    /// Queues the outcome of a plan request, if it has a ticket.
    pub fn finish_plan(&mut self, ticket: Option<T>, outcome: Result<(), PlanError>) {
        self.planned.extend(ticket.map(|ticket| (ticket, outcome)));
    }

    pub fn poll_planned(&mut self) -> Option<(T, Result<(), PlanError>)> {
        self.planned.pop_front()
    }

    pub fn note_corrections(&mut self, changed: bool) {
        self.corrections_changed |= changed;
    }

    /// Whether the corrections of timestamps changed since the last call.
    pub fn take_corrections_changed(&mut self) -> bool {
        std::mem::take(&mut self.corrections_changed)
    }

    pub fn alarms(&self) -> impl Iterator<Item = &Alarm> {
        self.alarms.values()
    }

    pub fn raise(&mut self, now: Now, code: AlarmCode, message: String, fix: &str) {
        let code = code.as_str();
        let alarm = self.alarms.entry(code).or_insert_with(|| Alarm {
            code,
            since_ms: now.wall_ms,
            message: String::new(),
            fix: fix.to_owned(),
        });
        alarm.message = message;
        // The same alarm may have another cause by now, and then another remedy.
        if alarm.fix != fix {
            fix.clone_into(&mut alarm.fix);
        }
    }

    pub fn clear(&mut self, code: AlarmCode) {
        self.alarms.remove(code.as_str());
    }

    /// Raises the alarm with the text and remedy in `what`, or clears it if `what` is `None`.
    pub fn set_alarm(&mut self, now: Now, code: AlarmCode, what: Option<(String, &str)>) {
        match what {
            Some((text, fix)) => self.raise(now, code, text, fix),
            None => self.clear(code),
        }
    }
}
