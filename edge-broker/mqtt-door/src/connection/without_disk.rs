//! Answers publishes and changes of subscriptions that the disk does not take.
//!
//! With `mqtt.when_disk_fails = "deliver"`, an append keeps copies of its QoS 1 publishes, so that
//! they can be delivered if it fails. Once the failure is known, later publishes skip the append.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use edge_site::{Refused, Ticket};

use super::batcher::Sent;
use super::{Connection, Polled, Transport};
use crate::codec::packet::{Publish, QoS};
use crate::message::{ENTRY_BYTES, Outcome, string};
use crate::order::OrderGuard;
use crate::protocol::{Close, PendingAck, Subscription};
use crate::publish::without_disk;

/// A QoS 1 publish in an append, which may go on without the disk.
pub(super) struct Spare {
    pub(super) publish: Publish,
    /// The index and the timestamp of its record.
    pub(super) item: usize,
    pub(super) stored_ms: i64,
}

/// How long the messages of a failed append wait for the delivery of earlier, stored ones.
const DISPATCH_TIMEOUT: Duration = Duration::from_secs(1);

/// The memory of a stored change of a subscription, without its filter and client id.
const CHANGE_BYTES: usize = 256;

impl<S: Transport> Connection<S> {
    /// Whether a publish goes on without the disk. It must not overtake those in flight.
    pub(super) fn skips_disk(&self, publish: &Publish) -> bool {
        without_disk::applies(&self.hub, &publish.topic, self.protocol.sender())
            && publish.qos < QoS::ExactlyOnce
            && self.in_flight.iter().all(|it| it.sent.spares.is_empty())
    }

    /// Delivers and acknowledges a publish without storing it.
    pub(super) fn take_without_disk(&mut self, now_ms: u64, publish: &Publish) -> Polled {
        let (hub, client_id) = (&self.hub, self.protocol.sender());
        if publish.retain {
            hub.wills.judge.note_published(client_id, publish);
        }
        // A QoS 0 message that is not retained was delivered when it came in.
        if (publish.retain || publish.qos > QoS::AtMostOnce)
            && let Some(relief) = without_disk::deliver(hub, publish, client_id)
        {
            self.blocked.subscriber = Some(Box::pin(relief.wait()));
        }
        without_disk::count(hub, publish, client_id);
        if publish.qos == QoS::AtMostOnce {
            return Ok(true);
        }
        self.qos0_bytes += ENTRY_BYTES + publish.bytes();
        hub.monitor.counters.add_acked(1, 0);
        let close = self.protocol.handle_unstored(now_ms, publish.pkid);
        close.map_or(Ok(true), Err)
    }

    /// Polls the oldest append. While the gateway goes on without the disk, it fails an append
    /// whose write is being repeated, if nothing in it has to wait.
    pub(super) fn poll_first_ticket(&mut self, cx: &mut Context) -> Poll<Outcome> {
        let (hub, Some(first)) = (&self.hub, self.in_flight.front_mut()) else {
            return Poll::Pending;
        };
        let outcome = match Pin::new(&mut first.ticket).poll(cx) {
            Poll::Ready(outcome) => outcome,
            Poll::Pending if hub.disk.is_skipped() && !first.sent.must_wait => {
                Err(Refused::ReadOnly)
            }
            Poll::Pending => return Poll::Pending,
        };
        if outcome.is_err()
            && !first.sent.spares.is_empty()
            && hub.sequencer.is_delivery_behind()
            && first.sent.since.elapsed() < DISPATCH_TIMEOUT
        {
            first.ticket = Ticket::spent(outcome);
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        Poll::Ready(outcome)
    }

    /// Keeps, delivers and answers as much of an append as is possible without the disk.
    pub(super) fn handle_disk_refusal(
        &mut self,
        now_ms: u64,
        sent: &Sent,
        refused: &Refused,
    ) -> Result<(), Close> {
        let (hub, client_id) = (&self.hub, self.protocol.sender());
        let retained = sent.in_line.as_ref().and_then(OrderGuard::shared_number);
        retained.inspect(|append| hub.retained.keep_refused(append));
        let Some(append) = sent.append else {
            return Ok(());
        };
        if !sent.spares.is_empty() {
            without_disk::note_refusal(hub, refused);
            for spare in &sent.spares {
                let (publish, stored_ms) = (&spare.publish, spare.stored_ms);
                let retained = retained.filter(|_| publish.retain).cloned();
                without_disk::deliver_refused(hub, publish, client_id, stored_ms, retained);
            }
            let items: Vec<usize> = sent.spares.iter().map(|it| it.item).collect();
            self.protocol.handle_unstored_items(append, &items);
        }
        while let Some(pending) = self.protocol.take_subscription_ack(append) {
            without_disk::note_refusal(&self.hub, refused);
            self.answer_without_disk(now_ms, pending)?;
        }
        Ok(())
    }

    /// Answers a SUBSCRIBE or an UNSUBSCRIBE whose change the disk has refused.
    fn answer_without_disk(&mut self, now_ms: u64, pending: PendingAck) -> Result<(), Close> {
        let (hub, session) = (&self.hub, self.mailbox.id);
        // Most clients repeat their subscriptions in each connection, which changes nothing.
        let is_same = |it: &Subscription| hub.subscriptions.has_same(session, it);
        let changes = pending.changes_except(is_same);
        let client = string(self.protocol.client_id());
        let bytes = changes.len() * (CHANGE_BYTES + client.len()) + pending.filter_bytes();
        let is_noted = changes.is_empty() || hub.disk.admits_changes(bytes);
        let is_granted = changes.is_empty() || is_noted && hub.disk.may_go_on();
        // A note is written as soon as the disk takes anything, which a full one often still does.
        if is_noted {
            (changes.into_iter()).for_each(|change| hub.site.note_client(&client, change));
        }
        let mut outcome = Ok(());
        if is_granted {
            self.protocol.send_pending_ack(pending);
        } else {
            outcome = (self.protocol).refuse_for_disk(now_ms, pending, is_noted, is_same);
        }
        self.apply_ready_steps();
        self.hub.sessions.note_if_void(self.protocol.session());
        outcome
    }
}
