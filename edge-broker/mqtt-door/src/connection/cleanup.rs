//! Releases everything that a connection holds elsewhere, however it ends.
//!
//! That is its subscriptions, its entry among the clients, its share of the memory budget, its
//! retained publishes in flight and its will. `Drop` does the same if the task panics.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use edge_site::{AppendRequest, Appended, LossCause, Pressure, Refused, TopicPartition};

use super::blocked::{Blocked, BlockedAppend};
use super::retained::RetainedStream;
use super::{Connection, InFlightAppend, Transport};
use crate::codec::packet::{QoS, Will};
use crate::delivery::catch_up::CatchUp;
use crate::hub::Hub;
use crate::message::{Outcome, name};
use crate::protocol::{Mark, PendingAck, Session};
use crate::publish::{send_will, without_disk};
use crate::retained::{Retained, refuse_together};
use crate::session::clients::Registered;
use crate::session::{EndedFilters, Undelivered};
use crate::subscription::ending::Ending;
use crate::subscription::mailbox::Mailbox;

/// The work that remains after a connection has ended.
pub(super) struct Cleanup {
    hub: Arc<Hub>,
    registered: Registered,
    client_id: Bytes,
    will: Option<Will>,
    persistent: Option<Box<PersistentSession>>,
    /// Appends that have no outcome yet.
    in_flight: Vec<InFlightAppend>,
}

/// A session that outlives its connection.
struct PersistentSession {
    session: Session,
    mailbox: Arc<Mailbox>,
    taken: Undelivered,
    /// The filters that the client gave up before their last messages had arrived.
    ended: Vec<EndedFilters>,
    /// The acknowledgements that were never sent, each with the number of the append it waited for.
    pending_acks: Vec<(u64, PendingAck)>,
}

impl<S: Transport> Connection<S> {
    /// Frees the resources for receiving and delivering as soon as the connection starts to close,
    /// because the last appends and packets may take seconds.
    pub(super) fn release_resources(&mut self) {
        if !self.protocol.session().was_persistent() {
            self.unsubscribe();
        }
        (self.received, self.received_bytes) = (BytesMut::new(), 0);
        self.permits = None;
        if self.hub.site.memory().pressure() >= Pressure::CloseSlow {
            self.give_up_appends();
        }
        self.mailbox.note_held(self.held_bytes());
    }
}

impl<S> Connection<S> {
    fn unsubscribe(&mut self) {
        (self.catch_up, self.spool, self.repeater) = (None, None, None);
        self.retained = RetainedStream::default();
        let session = self.protocol.session();
        (self.hub.sessions).discard(&self.mailbox, session, session.cause_of_end());
        self.protocol.release_resources();
    }

    /// Detaches the connection from the shared state and returns the remaining cleanup. Later calls
    /// return `None`.
    pub(super) fn leave(&mut self) -> Option<Cleanup> {
        let registered = self.registered.take()?;
        self.give_up_appends();
        let client_id = self.protocol.client_id().clone();
        self.hub.wills.judge.note_left(&client_id, self.mailbox.id);
        // After a normal DISCONNECT there is no will. Wills are sent even when the gateway shuts
        // down, because the clients may be gone by the time it restarts.
        let will = self.protocol.take_will();
        let will_bytes = will.as_ref().map_or(0, |will| will.publish.bytes());
        let persistent = self.take_persistent();
        if persistent.is_none() {
            self.unsubscribe();
        }
        self.mailbox.note_held(will_bytes);
        let stored = self.ack_wait.drain(..).map(|one| one.stored);
        Some(Cleanup {
            hub: self.hub.clone(),
            registered,
            client_id,
            will,
            persistent,
            in_flight: stored.chain(self.in_flight.drain(..)).collect(),
        })
    }

    /// Takes the session if it is persistent, along with the frames that were taken from its
    /// mailbox but not delivered.
    fn take_persistent(&mut self) -> Option<Box<PersistentSession>> {
        if !self.protocol.session().was_persistent() {
            return None;
        }
        let catch_up = self.catch_up.take();
        let frames = catch_up.as_deref().map_or_default(CatchUp::frames);
        let taken = Undelivered {
            frames,
            passed: catch_up.map_or(0, |catch_up| catch_up.passed()),
        };
        self.spool = None;
        self.settle_answered();
        self.repeater = None;
        for subscription in &self.protocol.session().shared {
            let filter = &subscription.filter.filter;
            crate::delivery::shared::leave(&self.hub, filter, self.mailbox.id);
        }
        let mut session = std::mem::take(self.protocol.session_mut());
        std::mem::take(&mut self.retained).park(&mut session);
        let mut persistent = Box::new(PersistentSession {
            pending_acks: self.protocol.take_pending_acks(),
            session,
            mailbox: self.mailbox.clone(),
            taken,
            ended: self.ended.take().map(|it| *it).into_iter().collect(),
        });
        let postponed = PendingAck::SubAck(0, Vec::new(), self.protocol.take_postponed());
        persistent.settle_all(&self.hub, [postponed], true);
        Some(persistent)
    }

    /// Gives up appends that found no capacity in time. QoS 0 messages are counted, because nobody
    /// resends them.
    pub(super) fn give_up_appends(&mut self) {
        let Blocked { append, target, .. } = std::mem::take(&mut self.blocked);
        if let Some(waiting) = append {
            let BlockedAppend { append, sent, .. } = *waiting;
            drop(append);
            self.lost(LossCause::QosZeroOverload, &sent.sheddable);
        }
        self.batcher.move_to(&mut self.batches);
        for batch in std::mem::take(&mut self.batches) {
            self.lost(LossCause::QosZeroOverload, &batch.sent.sheddable);
        }
        if let Some(waiting) = target
            && waiting.publish.qos == QoS::AtMostOnce
        {
            let client_id = self.protocol.client_id();
            // A retained message has not been delivered to subscribers yet either.
            if waiting.publish.retain {
                let by_disk = !self.hub.site.has_space();
                without_disk::deliver_unappended(&self.hub, &waiting.publish, client_id, by_disk);
            }
            let cause = LossCause::QosZeroOverload;
            let router = &self.hub.router;
            router.lost_one(cause, &waiting.publish, client_id);
        }
    }

    /// Counts QoS 0 messages as lost, since clients do not resend them.
    pub(super) fn lost(&self, cause: LossCause, sheddable: &[(TopicPartition, u64)]) {
        for (partition, count) in sheddable {
            self.hub.router.lost(cause, Some(*partition), *count);
        }
    }
}

impl Cleanup {
    /// Sends the will, returns the session to the store and frees the client id. Then waits for the
    /// last appends, so that the retained index learns which of them were refused.
    pub(super) async fn settle(mut self) {
        if let Some(will) = self.will.take() {
            match &mut self.persistent {
                // The client may reconnect before the will is due.
                Some(persistent) if persistent.session.is_persistent() && will.delay_s > 0 => {
                    persistent.session.set_will(Some(will));
                }
                _ => send_will(&self.hub, will, &self.client_id).await,
            }
        } else if !self.hub.wills.is_deferred(&self.client_id) {
            self.hub.wills.keep(&self.client_id, None).await;
        }
        if let Some(mut persistent) = self.persistent.take() {
            self.settle_session(&mut persistent).await;
            let (session, mailbox) = (persistent.session, persistent.mailbox);
            let with_progress = |ended| (ended, session.outbox.progress().ignoring_sent());
            let counts: Vec<_> = persistent.ended.into_iter().map(with_progress).collect();
            self.hub.sessions.keep(session, &mailbox, &persistent.taken);
            // Only now does the backlog have the frames of the messages that were under way.
            let sessions = &self.hub.sessions;
            for (ended, progress) in counts {
                sessions.count_unsubscribed(&mailbox, &ended, progress);
            }
        } else {
            self.hub.sessions.note_gone(&self.client_id);
        }
        drop(self.registered);
        let outcomes = async {
            for append in self.in_flight {
                let _ = append.outcome(&self.hub.retained).await;
            }
        };
        base::within(OUTCOMES_TIMEOUT, outcomes).await;
    }

    /// Brings the session in line with the messages and changes that the log has stored, because a
    /// returning client resends everything that was not answered.
    async fn settle_session(&mut self, persistent: &mut PersistentSession) {
        if !persistent.pending_acks.is_empty() {
            // An empty append flushes relaxed changes, which would otherwise wait for more traffic.
            // They must be stored before the session can end.
            let _ = self.hub.site.append(AppendRequest::changes([])).await;
        }
        let until = Instant::now() + SETTLE_TIMEOUT;
        for in_flight in std::mem::take(&mut self.in_flight) {
            let append = in_flight.sent.append;
            let is_for = |(number, _): &mut (u64, PendingAck)| Some(*number) == append;
            let pending_acks: Vec<_> = persistent.pending_acks.extract_if(.., is_for).collect();
            if in_flight.sent.marks.is_empty() && pending_acks.is_empty() {
                self.in_flight.push(in_flight);
                continue;
            }
            let marks = in_flight.sent.marks.clone();
            let outcome = persistent.outcome_of(&self.hub, in_flight, until).await;
            persistent.settle_marks(marks, &outcome);
            let pending = pending_acks.into_iter().map(|(_, pending)| pending);
            persistent.settle_all(&self.hub, pending, outcome.is_ok());
        }
        // The remaining acknowledgements belong to abandoned appends.
        let abandoned = std::mem::take(&mut persistent.pending_acks).into_iter();
        persistent.settle_all(&self.hub, abandoned.map(|(_, pending)| pending), false);
        let marks = &mut persistent.session.marks;
        marks.retain(|_, mark| *mark != Mark::Storing);
    }
}

/// How long a fenced session, whose appends the leader checks, waits for its last outcomes.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long to wait for the appends of a closed connection. If the site has no leader, they are
/// then dropped from its queue.
const OUTCOMES_TIMEOUT: Duration = Duration::from_secs(30);

impl PersistentSession {
    /// Waits for the outcome of an append. A fenced session gives up at `until`, so that a stalled
    /// log does not block the next connection. This is safe because the client resends whatever was
    /// not answered, and the leader detects duplicates.
    async fn outcome_of(&self, hub: &Hub, append: InFlightAppend, until: Instant) -> Outcome {
        if !self.session.is_fenced {
            return append.outcome(&hub.retained).await;
        }
        let left = until.saturating_duration_since(Instant::now());
        let outcome = base::within(left, append.outcome(&hub.retained)).await;
        outcome.unwrap_or(Err(Refused::Unknown))
    }

    /// Marks the packet ids of an append's stored QoS 2 messages as stored, and forgets the others.
    fn settle_marks(&mut self, marks: Vec<(u16, usize)>, outcome: &Outcome) {
        for (pkid, item) in marks {
            let is_stored = |done: &Appended| done.refusal_of(item).is_none();
            match outcome.as_ref().is_ok_and(is_stored) {
                true => drop(self.session.marks.insert(pkid, Mark::Stored)),
                false => drop(self.session.marks.remove(&pkid)),
            }
        }
    }

    /// Applies or rolls back the unacknowledged session changes of an append, depending on whether
    /// the log stored them.
    fn settle_all(
        &mut self,
        hub: &Hub,
        all: impl IntoIterator<Item = PendingAck>,
        is_stored: bool,
    ) {
        let mut ending = Ending::default();
        for pending in all {
            self.settle(hub, pending, is_stored, &mut ending);
        }
        if !ending.is_empty() {
            let ended = EndedFilters::remove(&hub.subscriptions, &self.mailbox, &ending.take());
            self.ended.push(ended);
        }
    }

    fn settle(&mut self, hub: &Hub, pending: PendingAck, is_stored: bool, ending: &mut Ending) {
        let (session, mailbox) = (&mut self.session, &self.mailbox);
        match pending {
            PendingAck::SubAck(_, _, granted) if is_stored => {
                ending.handle_subscribed(&granted);
                for one in granted {
                    // It begins now, like a subscription that is acknowledged.
                    let since = match one.is_shared() {
                        true => hub.sessions.group(&one.filter.filter).start().after,
                        false => hub.subscriptions.add(mailbox, &one, &hub.retained).frame,
                    };
                    let retained_at = one.wants_retained().then_some(since);
                    let sessions = &hub.sessions;
                    sessions.add_subscription(mailbox, session, one, since, retained_at);
                }
            }
            PendingAck::SubAck(_, _, granted) => {
                for one in granted.iter().filter(|one| one.is_new) {
                    session.unsubscribe(&one.filter.filter);
                    hub.subscriptions
                        .remove(mailbox.id, [&one.filter.filter].into_iter());
                }
            }
            PendingAck::UnsubAck(_, _, removed) if is_stored => {
                hub.sessions.leave_groups(mailbox.id, removed.iter());
                ending.handle_unsubscribed(removed);
            }
            PendingAck::UnsubAck(_, _, removed) => {
                for filter in &removed {
                    session.subscribe(filter);
                }
            }
            PendingAck::PubComp(pkid) if is_stored => drop(session.marks.remove(&pkid)),
            PendingAck::PubRel(pkid) if is_stored => session.outbox.release(pkid),
            PendingAck::Free(pkid) if is_stored => session.outbox.free(pkid),
            PendingAck::PubComp(_) | PendingAck::PubRel(_) | PendingAck::Free(_) => {}
        }
    }
}

impl InFlightAppend {
    /// Waits for the outcome of an append whose connection has ended.
    async fn outcome(self, retained: &Retained) -> Outcome {
        let mut outcome = self.ticket.await;
        if let Some(in_line) = self.sent.in_line
            && !outcome.as_ref().is_ok_and(|done| done.refused.is_empty())
        {
            if let Some(append) = in_line.shared_number()
                && outcome.as_ref().is_err_and(Refused::is_from_disk)
            {
                retained.keep_refused(append);
            }
            in_line.refused();
        }
        refuse_together(&mut outcome, self.sent.retained);
        outcome
    }
}

impl<S> Drop for Connection<S> {
    fn drop(&mut self) {
        if let Some(cleanup) = self.leave() {
            log::error!(
                "the connection of client {} ended by an error of the gateway, which the log line \
                 about a panic describes; the client must send its unacknowledged messages again",
                name(&cleanup.client_id)
            );
            base::spawn(cleanup.settle()).detach();
        }
    }
}
