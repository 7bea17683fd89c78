//! Waits for publishes that are already in the log to reach the ack level `site` or `central`.
//!
//! Only their acknowledgements and later ones are delayed. The client stays connected however long
//! it takes, because after a reconnect it would send them again, and the log would have them twice.

use std::task::{Context, Poll};

use edge_site::{AckLevel, Appended, Ticket};
use smol::future::Boxed;

use super::batcher::Sent;
use super::{Connection, InFlightAppend, Polled, Transport};
use crate::codec::packet::Publish;
use crate::message::Outcome;
use crate::protocol::{Close, Queued};

/// The memory charged for each pending acknowledgement and for each append in flight.
const WAITING_BYTES: usize = 256;

/// An append that is in the log but has not yet reached its ack level.
pub(super) struct AckWait {
    /// The append and its outcome in the log, which a persistent session needs if the connection
    /// ends.
    pub(super) stored: InFlightAppend,
    reached: Boxed<Outcome>,
}

impl<S: Transport> Connection<S> {
    /// Handles an append whose ticket has resolved. If it needs an ack level above `disk`, it moves
    /// to `ack_wait`.
    pub(super) fn handle_ticket_resolved(
        &mut self,
        now_ms: u64,
        mut sent: Sent,
        outcome: Outcome,
    ) -> Result<(), Close> {
        let (Some(goal), Ok(appended)) = (sent.goal.take(), &outcome) else {
            return self.handle_outcome(now_ms, &sent, outcome);
        };
        // QoS 0 messages wait only for the log, not for the ack level.
        self.settle_qos0(&sent, &outcome);
        (sent.in_line, sent.sheddable) = (None, Vec::new());
        let reached = Box::pin(self.hub.site.reach(*goal, appended.clone()));
        let ticket = Ticket::spent(outcome);
        let stored = InFlightAppend { ticket, sent };
        self.ack_wait.push_back(AckWait { stored, reached });
        Ok(())
    }

    pub(super) fn poll_ack_wait(&mut self, cx: &mut Context, now_ms: u64) -> Polled {
        let mut progress = false;
        while let Some(first) = self.ack_wait.front_mut()
            && let Poll::Ready(outcome) = first.reached.as_mut().poll(cx)
            && let Some(first) = self.ack_wait.pop_front()
        {
            progress = true;
            self.handle_outcome(now_ms, &first.stored.sent, outcome)?;
        }
        Ok(progress)
    }

    /// Handles a retransmitted QoS 2 publish that is already in the log. Its offset is no longer
    /// known, so if its route needs an ack level above `disk`, it waits for the last record of its
    /// partition to reach that level.
    pub(super) fn handle_duplicate(&mut self, publish: &Publish) {
        let (site, router, pkid) = (&self.hub.site, &self.hub.router, publish.pkid);
        let target = router.target(&publish.topic, self.protocol.sender());
        let Some(target) = target.filter(|target| target.ack > AckLevel::Disk) else {
            return self.protocol.repeat_pubrec(pkid);
        };
        let mut goal = site.goal();
        goal.add(0, target.partition, target.ack);
        let marks = site.marks(target.partition).unwrap_or_default();
        let ticket = Ticket::spent(Ok(Appended {
            level: AckLevel::Disk,
            offsets: vec![marks.committed_end - 1],
            refused: Vec::new(),
        }));
        let append = self.protocol.open_append();
        let queued = Queued {
            append,
            ..Queued::default()
        };
        self.protocol.handle_queued(pkid, publish.qos, queued);
        let mut sent = Sent::new(0);
        (sent.append, sent.goal) = (Some(append), Some(Box::new(goal)));
        sent.marks.push((pkid, 0));
        self.track_append(ticket, sent);
    }

    /// The memory of the acknowledgements and appends that are held up while `ack_wait` is not
    /// empty.
    pub(super) fn ack_wait_bytes(&self) -> usize {
        if self.ack_wait.is_empty() {
            return 0;
        }
        (self.protocol.in_line() + self.protocol.appends_in_flight()) * WAITING_BYTES
    }
}
