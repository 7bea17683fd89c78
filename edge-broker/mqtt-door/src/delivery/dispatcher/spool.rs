//! Dispatches the spool by recording each new proposal in the mailboxes of its subscribers.

use std::sync::Arc;

use edge_site::{FrameReader, LogPosition, ReadError, SpoolWatch, SpooledProposal};
use smol::future::yield_now;

use super::{DELIVERED_AT_ONCE, Dispatcher, RETRY};
use crate::delivery::catch_up::decode_from;
use crate::hub::Hub;

/// The approximate size of one read from the spool.
const READ_BYTES: usize = 256 << 10;

impl Dispatcher {
    /// Dispatches the spool up to its present end, and the frames that come meanwhile. Returns
    /// false if the site stops.
    pub(super) async fn follow_spool(
        &mut self,
        hub: &Hub,
        frames: &mut FrameReader,
        spool: &SpoolWatch,
    ) -> bool {
        let end = spool.end();
        let mut after = hub.spool.dispatched();
        loop {
            after = after.max(hub.spool.logged());
            let read = read_up_to(hub, after, end.proposal).await;
            // Drain after the read, so that a proposal that has left the spool is delivered from
            // the log and not skipped.
            if !self.drain(hub, frames).await {
                return false;
            }
            let Some(proposals) = read else { continue };
            let Some(last) = proposals.last() else { break };
            after = last.number;
            let logged = hub.spool.logged();
            for proposal in proposals.into_iter().filter(|one| one.number > logged) {
                dispatch(hub, Arc::new(proposal)).await;
            }
        }
        hub.retained.index().pass(0, end.append);
        hub.sequencer.spool_delivered(end.append);
        true
    }

    /// Ends the delivery from the spool for all proposals that the log has. No frame tells of one
    /// whose messages the leader has left out. Returns false if the site stops.
    pub(super) async fn pass_logged(&mut self, hub: &Hub, frames: &mut FrameReader) -> bool {
        let proposal = hub.spool.committed().await;
        let is_running = self.drain(hub, frames).await;
        if self.missed.is_none() {
            hub.spool.note_logged(proposal);
        }
        is_running
    }

    /// Delivers all frames that are committed, up to missed ones. Returns false if the site stops.
    async fn drain(&mut self, hub: &Hub, frames: &mut FrameReader) -> bool {
        while let Some(read) = self.next_committed(hub, frames).await.transpose() {
            if !self.handle(hub, read, frames).await {
                return false;
            }
        }
        true
    }
}

/// Reads the next proposals after `after`, up to `last`. Returns `None` if the caller must retry.
async fn read_up_to(hub: &Hub, after: u64, last: u64) -> Option<Vec<SpooledProposal>> {
    if after >= last {
        return Some(Vec::new());
    }
    match hub.site.read_spool(after, READ_BYTES).await {
        Ok(mut proposals) => {
            proposals.retain(|proposal| proposal.number <= last);
            Some(proposals)
        }
        Err(ReadError::Stopping) => Some(Vec::new()),
        Err(error) => {
            log::warn!("the spool cannot be read for delivery, trying again: {error}");
            smol::Timer::after(RETRY).await;
            None
        }
    }
}

async fn dispatch(hub: &Hub, proposal: Arc<SpooledProposal>) {
    hub.retained.follow_spool(&proposal);
    let mut count = 0;
    for decoded in decode_from(hub, &proposal, LogPosition::start_of(u64::MAX)) {
        for (position, record) in decoded.spooled_messages() {
            let receivers = (hub.subscriptions).receivers_of_record(position, &record, None);
            (receivers.iter()).for_each(|one| one.mailbox.note_spooled(proposal.number));
            count += 1 + receivers.len();
            if count >= DELIVERED_AT_ONCE {
                count = 0;
                yield_now().await;
            }
        }
    }
    yield_now().await;
}
