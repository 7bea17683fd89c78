//! Requests from the doors: appends, notes, operations on topics, and calls for the coordinator.

use std::sync::Arc;

use crate::core::coordinator::Call;
use crate::core::leader::{PendingTopics, Planned};
use crate::core::rpc::{Requester, TopicRequester, UNAVAILABLE};
use crate::core::{Gathering, Leader, SiteCore, SiteOp};
use crate::model::append::Urgency;
use crate::model::clients::SpoolReceipt;
use crate::model::{
    AppendRequest, ClockTrust, Control, Level, Now, Refused, Settings, Topic, TopicError,
};

impl<T> SiteCore<T> {
    /// Submits records for appending. The ticket is resolved when they reach their acknowledgement
    /// level or are refused.
    pub fn handle_append(&mut self, now: Now, ticket: T, request: AppendRequest) {
        self.appender.count_append();
        self.admit(now, ticket, request);
    }

    /// Like `handle_append`, but for a request that may wait a moment for those of other senders.
    pub(crate) fn handle_append_with(
        &mut self,
        now: Now,
        ticket: T,
        request: AppendRequest,
        urgency: Urgency,
    ) {
        self.handle_append(now, ticket, request);
        self.appender.note_urgency(urgency);
    }

    /// Returns a `Gathering` if further requests would only wait in the queue.
    pub(crate) fn gathering(&mut self, now: Now) -> Option<Gathering> {
        self.appender.gathering(now, &self.replica, &mut self.disk)
    }

    /// Admits or refuses an append without giving it a new sequence number. Call it directly for an
    /// append that overtakes already numbered ones.
    pub(crate) fn admit(&mut self, now: Now, ticket: T, request: AppendRequest) {
        let topics = self.leader.as_ref().map(Leader::pending_topics);
        let deleting = topics.map_or(&[][..], PendingTopics::deleting);
        let (bytes, appender, disk) = (request.bytes(), &mut self.appender, &mut self.disk);
        let verdict = appender.judge(&request, bytes, deleting, &self.replica, disk);
        let at = (now, self.replica.state.applied_index);
        appender.enqueue(at, ticket, request, (bytes, verdict), disk, &mut self.out);
    }

    /// Queues receipts for spooled messages, each with its client and its age.
    pub fn handle_receipts(&mut self, now: Now, receipts: Vec<(String, SpoolReceipt, u64)>) {
        if self.replica.state.level < Level::DELIVERIES {
            return;
        }
        for (client, receipt, age_ms) in receipts {
            let received_ms = now.mono_ms.saturating_sub(age_ms);
            self.appender.add_receipt(client, receipt, received_ms);
        }
    }

    /// Queues a note, which is a control entry that no sender waits for.
    pub fn handle_note(&mut self, now: Now, entry: Control) {
        if let Some((cursor, progress)) = entry.progress() {
            self.reported.note(cursor, progress);
            // A read-only log cannot commit the progress, so publish it immediately.
            if self.is_read_only() {
                self.out.touch(progress.iter().map(|(tp, _)| *tp));
            }
        }
        self.appender.add_note(now, entry);
    }

    /// Records that a time service or central has confirmed the wall clock. Call this before
    /// [`Self::handle_clock`].
    pub(crate) fn handle_confirmed_clock(&mut self, now: Now) {
        self.appender.note_confirmed_clock(now);
    }

    /// Sets how far the wall clock can be trusted. Call this periodically, and after the clock has
    /// jumped.
    ///
    /// Without this call nothing is reported, and no timestamp is ever corrected.
    pub fn handle_clock(&mut self, now: Now, trust: ClockTrust) {
        self.proposer.note_trust(trust);
        let (replica, consensus) = (&self.replica, &self.consensus);
        if self.appender.note_trust(now, trust, replica, consensus) {
            self.advance(now);
        }
    }

    /// Submits an operation on topics, members or cursors. The result arrives as
    /// [`Output::TopicDone`](crate::core::Output::TopicDone).
    pub fn handle_topic(&mut self, now: Now, ticket: T, op: SiteOp) {
        self.operate(TopicRequester::new(now, Some(ticket), op.clone()), op);
    }

    /// Executes an operation here, or queues it for the leader.
    pub(super) fn operate(&mut self, requester: TopicRequester<T>, op: SiteOp) {
        let planned = self.plan(op);
        let (replica, rpc, out) = (&self.replica, &mut self.rpc, &mut self.out);
        match (planned, &mut self.leader) {
            (Ok(Planned::Done(topic)), _) => rpc.answer(requester, Ok(topic), replica, out),
            (Ok(Planned::Control(entry)), Some(leader)) => leader.push_awaited(entry, requester),
            (Ok(Planned::Join(id)), Some(leader)) => {
                if let Some(requester) = leader.join_creation(requester, id, &mut self.proposer) {
                    rpc.requeue(requester);
                }
            }
            (Ok(_) | Err(TopicError::Refused(Refused::NoLeader)), _) => rpc.requeue(requester),
            (Err(error), _) => rpc.answer(requester, Err(error), replica, out),
        }
    }

    fn plan(&mut self, op: SiteOp) -> Result<Planned, TopicError> {
        if let SiteOp::Ensure { name, .. } = &op {
            if let Some(topic) = self.replica.table.get(name) {
                return Ok(Planned::Done(Some(topic.clone())));
            }
            let topics = self.leader.as_ref().map(Leader::pending_topics);
            if let Some(id) = topics.and_then(|topics| topics.creating(name)) {
                return Ok(Planned::Join(id));
            }
        }
        if self.replica.stopping {
            return Err(Refused::Stopping.into());
        }
        if self.replica.halted.is_some() || self.is_read_only() {
            return Err(Refused::ReadOnly.into());
        }
        if !self.leads() && !self.is_alone() {
            return Err(Refused::NoLeader.into());
        }
        let leader = self.leader.get_or_insert_with(Leader::new);
        leader.plan_operation(op, &mut self.ids, &self.replica, &mut self.consensus)
    }

    /// Returns the topic with this name. If it does not exist yet, returns a provisional topic,
    /// which accepts records on this gateway until a leader creates the real one.
    pub(crate) fn provisional_topic(
        &mut self,
        name: &str,
        settings: &Settings,
    ) -> Result<Arc<Topic>, TopicError> {
        let provisional = self.appender.provisional_named(name);
        if let Some(topic) = self.replica.table.get(name).or(provisional) {
            return Ok(topic.clone());
        }
        self.replica.check_auto_create(name)?;
        if self.appender.provisional_count() >= self.replica.config.site.topics_count_max {
            return Err(Refused::NoLeader.into());
        }
        let (none, ids) = (PendingTopics::default(), &mut self.ids);
        let pending = self.leader.as_ref().map_or(&none, Leader::pending_topics);
        let topic = pending.plan(name, (None, settings), ids, &self.replica)?;
        let topic = Arc::new(topic);
        self.appender
            .add_provisional(topic.clone(), settings.clone());
        Ok(topic)
    }

    /// Returns the topics refused since the last call, each with the reason. Their records go to
    /// the fallback topic.
    pub(crate) fn take_refused_topics(&mut self) -> Vec<(String, TopicError)> {
        self.pass_on_ensured();
        self.appender.take_refused_topics()
    }

    fn pass_on_ensured(&mut self) {
        for (name, since_ms, error) in self.rpc.take_ensured() {
            self.appender.handle_ensured(name, since_ms, error);
        }
    }

    /// Submits a call to the coordinator. The result arrives as
    /// [`Output::Replied`](crate::core::Output::Replied).
    pub fn handle_call(&mut self, now: Now, ticket: T, call: Call) {
        let (replica, out) = (&self.replica, &mut self.out);
        match self.rpc.leader_for_call(replica, &self.consensus) {
            Some(to) => self.rpc.send_call(now, to, ticket, call, out),
            None => self.serve_call(now, Requester::Local(ticket), call),
        }
    }

    /// Handles a coordinator call from another gateway. With `None`, that gateway is only checking
    /// whether its earlier call is still pending.
    pub(super) fn handle_remote_call(
        &mut self,
        now: Now,
        (from, id): (u64, u64),
        term: u64,
        call: Option<Call>,
    ) {
        let (is_new, caller) = (self.rpc.note_call(from, id), Requester::Remote(from, id));
        match call.filter(|_| is_new && term == self.term()) {
            Some(call) => self.serve_call(now, caller, call),
            None if self.leader.iter().any(|leader| leader.has_call(from, id)) => {}
            None => caller.reply(UNAVAILABLE, &self.replica, &mut self.out),
        }
    }

    fn serve_call(&mut self, now: Now, caller: Requester<T>, call: Call) {
        self.tick_coordinator(now);
        let (replica, out) = (&self.replica, &mut self.out);
        match &mut self.leader {
            Some(leader) => leader.carry_out_call(now, caller, call, replica, &self.disk, out),
            None => caller.reply(UNAVAILABLE, replica, out),
        }
    }

    fn tick_coordinator(&mut self, now: Now) {
        if let Some(leader) = &mut self.leader {
            let (replica, out) = (&self.replica, &mut self.out);
            leader.coordinate(now, &self.kafka_memory, replica, &self.disk, out);
        }
    }

    /// Sets the memory budget for client state, and how much of it is left.
    pub(crate) fn handle_budget(&mut self, now: Now, bytes_max: usize, left: usize) {
        self.kafka_memory
            .update(now, (bytes_max, left), &self.replica.state);
    }

    /// Submits the pending requests to the current leader, which may be this gateway.
    pub(in crate::core) fn tick_requests(&mut self, now: Now) {
        self.pass_on_ensured();
        let (replica, consensus) = (&self.replica, &self.consensus);
        for (name, settings) in self.appender.bind_topics(now, replica, consensus) {
            let op = SiteOp::Ensure { name, settings };
            self.operate(TopicRequester::new(now, None, op.clone()), op);
        }
        if self.rpc.has_requests() {
            self.retry_requests(now);
        }
        self.tick_coordinator(now);
    }

    fn retry_requests(&mut self, now: Now) {
        if self.leads() {
            let open = self.rpc.take_operations().into_iter();
            open.for_each(|(op, requester)| self.operate(requester, op));
        } else {
            self.rpc
                .retry_operations(now, &self.consensus, &mut self.out);
        }
        self.rpc.retry_calls(now, &self.consensus, &mut self.out);
    }
}
