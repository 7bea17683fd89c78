//! Handles the uplinks' requests to commit or read their plans and marks, and reports the status of
//! their cursors. A mark is the next offset to forward, and a plan describes what an uplink is
//! about to send.

use edge_log::TopicPartition;

use crate::core::retention::forecast::first_expiry;
use crate::core::{Leader, SiteCore};
use crate::model::cursor::{
    CommittedPlans, CursorConfig, CursorPhase, CursorStatus, PlanError, PlanRequest,
};
use crate::model::state::partitions_of;
use crate::model::{Now, TopicState};

impl<T> SiteCore<T> {
    /// Submits a cursor's marks and plans. The outcome is returned by
    /// [`poll_planned`](Self::poll_planned).
    pub fn handle_plan(&mut self, now: Now, ticket: T, request: PlanRequest) {
        let refusal = self.plan_refusal(now, &request);
        match (refusal, self.leader.as_mut().filter(|it| it.is_ready())) {
            (None, Some(leader)) => {
                leader.push_plan(now, (ticket, request), &self.replica, &mut self.out);
            }
            (refusal, _) => {
                let error = refusal.unwrap_or(PlanError::OtherTerm);
                self.out.finish_plan(Some(ticket), Err(error));
            }
        }
    }

    /// Returns the next completed plan request, with its outcome.
    pub fn poll_planned(&mut self) -> Option<(T, Result<(), PlanError>)> {
        self.out.poll_planned()
    }

    fn plan_refusal(&self, now: Now, request: &PlanRequest) -> Option<PlanError> {
        let (state, lead) = (&self.replica.state, self.lead());
        if !lead.is_here || lead.term != request.term {
            Some(PlanError::OtherTerm)
        } else if self.takes_no_writes(now) {
            Some(PlanError::NoWrites)
        } else if !state.cursors().knows(&request.cursor) {
            Some(PlanError::UnknownCursor)
        } else {
            self.replica.stopping.then_some(PlanError::Stopping)
        }
    }

    /// Whether a plan has no prospect of being committed. A leader with a failing disk is first
    /// given time to hand over to another gateway, which can commit plans.
    fn takes_no_writes(&self, now: Now) -> bool {
        self.replica.halted.is_some()
            || self.disk.is_broken() && self.is_alone()
            || self.disk.is_write_stuck(now)
    }

    /// Fails the pending plans if the disk accepts no writes, so that the uplinks continue without
    /// them.
    pub(super) fn refuse_unwritable_plans(&mut self, now: Now) {
        if self.takes_no_writes(now)
            && let Some(leader) = &mut self.leader
        {
            leader.refuse_plans(&mut self.out);
        }
    }

    /// Returns a cursor's committed plans, or `None` while this gateway is the leader but may not
    /// know all of them yet.
    pub fn plans(&self, now: Now, cursor: &str) -> Option<Result<CommittedPlans, PlanError>> {
        if !self.lead().is_here {
            return Some(Err(PlanError::OtherTerm));
        }
        let is_settled = |leader: &Leader<T>| leader.is_settled(cursor);
        if !self.leader.as_ref().is_some_and(is_settled) && !self.takes_no_writes(now) {
            return None;
        }
        let stored = self.replica.state.cursors().get(cursor);
        Some(Ok(CommittedPlans {
            term: self.term(),
            plans: stored.map(|it| it.plans.clone()).unwrap_or_default(),
        }))
    }

    /// The cursors of this gateway's configuration. [`marks`](Self::marks) shows the first one.
    pub(crate) fn own_cursors(&self) -> &[CursorConfig] {
        &self.replica.cursors
    }

    /// The first offset that a cursor has not delivered, or `None` if it does not cover the
    /// partition.
    pub(crate) fn mark_of(&self, cursor: &CursorConfig, tp: TopicPartition) -> Option<i64> {
        let state = &self.replica.state;
        let topic = state.topics.get(&tp.topic)?;
        let partition = topic.partitions.get(tp.partition as usize)?;
        if !cursor.takes(&topic.name, &topic.config) {
            return None;
        }
        // While the log is read-only, also count progress that was reported but cannot be
        // committed.
        let reported_mark = self.reported.get(&cursor.name, tp);
        let reported_mark = reported_mark.filter(|_| self.is_read_only());
        let mark = state.cursor_mark(&cursor.name, tp).max(reported_mark);
        Some(mark.unwrap_or(0).clamp(partition.start, partition.end))
    }

    /// The number of records pending for a cursor, and the approximate site time of the oldest one.
    pub(crate) fn backlog(
        &self,
        cursor: &CursorConfig,
        partitions: impl Iterator<Item = TopicPartition>,
    ) -> (u64, Option<i64>) {
        let state = &self.replica.state;
        let of_partition = |tp| {
            let (mark, partition) = (self.mark_of(cursor, tp)?, state.partition(tp)?);
            let count = partition.records_between(mark, partition.end);
            (count > 0).then(|| (count, state.site_time_at(&cursor.name, tp, mark)))
        };
        let is_known = state.cursors().knows(&cursor.name);
        let waiting = partitions.filter(|_| is_known).filter_map(of_partition);
        waiting.fold((0, None), |(total, oldest), (count, since_ms)| {
            (total + count, oldest.into_iter().chain(since_ms).min())
        })
    }

    /// Returns the status of the cursors configured on this gateway, followed by those that exist
    /// only in the log.
    pub fn cursor_status(&self, now: Now) -> Vec<CursorStatus> {
        let (own, has_central) = (self.own_cursors(), self.replica.has_own_central);
        let configured = own.iter().filter(|it| has_central || !it.is_central());
        let configured = configured.map(|config| (config, self.phase_of(config)));
        let stored = self.replica.state.cursors().others().map(|it| &it.config);
        let missing = stored.filter(|config| own.iter().all(|it| it.name != config.name));
        let central = self.replica.missing_central();
        let missing = missing.chain(&central);
        let all = configured.chain(missing.map(|config| (config, CursorPhase::Missing)));
        all.map(|(config, phase)| self.status_of(now, config, phase))
            .collect()
    }

    fn phase_of(&self, config: &CursorConfig) -> CursorPhase {
        let state = &self.replica.state;
        if config.is_central() && state.cursors().lacks_central() {
            CursorPhase::AwaitsLeader
        } else if state.cursors().knows(&config.name) {
            CursorPhase::Active
        } else if state.cursors().can_add(config.kind) {
            CursorPhase::AwaitsLeader
        } else {
            CursorPhase::NoRoom
        }
    }

    fn status_of(&self, now: Now, config: &CursorConfig, phase: CursorPhase) -> CursorStatus {
        let state = &self.replica.state;
        let of_topic = |(&id, topic): (_, &TopicState)| partitions_of(id, topic.partitions.len());
        let partitions = || state.topics.iter().flat_map(of_topic);
        let (waiting, since_ms) = self.backlog(config, partitions());
        let marks = partitions().filter_map(|tp| Some((tp, self.mark_of(config, tp)?)));
        let expiry = (config.hold && waiting > 0)
            .then(|| first_expiry(state, self.usage(), self.replica.moment(now), marks));
        let stored = state.cursors().get(&config.name);
        CursorStatus {
            name: config.name.clone(),
            kind: config.kind,
            hold: config.hold,
            phase,
            waiting,
            waiting_since_ms: since_ms.map(|since_ms| self.wall_ms_of(now, since_ms)),
            link: match config.is_central() {
                true => state.link,
                false => stored.map(|it| it.link).unwrap_or_default(),
            },
            ledger: stored.map_or_else(Vec::new, |it| it.ledger.entries().to_vec()),
            expiry: expiry.flatten(),
        }
    }
}
