//! Waits for the ack levels `site` and `central` of publishes that are already in the log.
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

/// Memory for an acknowledgement that waits, and for an append.
const WAITING_BYTES: usize = 256;

/// An append on its way from the log to its goal.
pub(super) struct AckWait {
    /// The append as it is in the log, which a persistent session has to know.
    pub(super) stored: InFlightAppend,
    reached: Boxed<Outcome>,
}

impl<S: Transport> Connection<S> {
    /// The ticket of an append is spent.
    pub(super) fn handle_spent(
        &mut self,
        now_ms: u64,
        mut sent: Sent,
        outcome: Outcome,
    ) -> Result<(), Close> {
        let (Some(goal), Ok(appended)) = (sent.goal.take(), &outcome) else {
            return self.handle_outcome(now_ms, &sent, outcome);
        };
        // Messages at QoS 0 wait for the log alone.
        self.settle_others(&sent, &outcome);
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

    /// Handles a repeated QoS 2 publish that the log already has. Its offset is not known any more:
    /// if its route wants more, it waits for the last record of its partition.
    pub(super) fn take_again(&mut self, publish: &Publish) {
        let (site, pkid) = (&self.hub.site, publish.pkid);
        let target = self
            .hub
            .router
            .target(&publish.topic, self.protocol.sender());
        let Some(target) = target.filter(|target| target.ack > AckLevel::Disk) else {
            return self.protocol.answer_again(pkid);
        };
        let mut goal = site.goal();
        goal.add(0, target.partition, target.ack);
        let end = site
            .marks(target.partition)
            .unwrap_or_default()
            .committed_end;
        let ticket = Ticket::spent(Ok(Appended {
            level: AckLevel::Disk,
            offsets: vec![end - 1],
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

    /// Memory of all that waits behind such a publish.
    pub(super) fn ack_wait_bytes(&self) -> usize {
        match self.ack_wait.is_empty() {
            true => 0,
            false => {
                let protocol = &self.protocol;
                (protocol.in_line() + protocol.appends_in_flight()) * WAITING_BYTES
            }
        }
    }
}
