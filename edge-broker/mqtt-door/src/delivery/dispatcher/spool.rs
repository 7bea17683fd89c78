//! Dispatches the spool by recording each new proposal in the mailboxes of its subscribers.

use std::sync::Arc;

use edge_site::{
    CommittedFrame, FrameReader, LogPosition, ReadError, SpoolWatch, SpooledProposal,
    TopicPartition,
};
use smol::future::yield_now;

use super::{DELIVERED_AT_ONCE, Dispatcher, RETRY};
use crate::delivery::catch_up::decode_from;
use crate::hub::Hub;
use crate::retained::Digest;
use crate::router::DecodedBatch;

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
            let read = read_up_to(hub, after, end.parcel).await;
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
        for (position, record) in decoded.messages(true) {
            if !record.is_exactly_once {
                hub.spool
                    .note_message(&record.topic, proposal.number, record.was_live);
            }
            if !record.is_deliverable_from_spool() {
                continue;
            }
            let subscriptions = &hub.subscriptions;
            let receivers = subscriptions.receivers_of_record(position.frame, &record, None);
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

/// Records the MQTT topics on which a frame overtakes the spool. This includes topics without
/// subscribers, because a session may be loaded later and read this frame then.
///
/// Returns the frame's retained messages that overtake one at QoS 0. That one is not repeated, so
/// subscribers need the retained value after this frame.
pub(super) fn note_overtaking(
    hub: &Hub,
    frame: &CommittedFrame,
    proposal: u64,
) -> Vec<(Vec<u8>, Digest)> {
    let mut outdated = Vec::new();
    let table = hub.site.topics();
    let routes = hub.router.routes_at(frame.index);
    let is_public = |tp: TopicPartition| !table.by_id(tp.topic).is_some_and(|it| it.is_internal());
    let is_foreign = frame.gateway != hub.site.store_id();
    for (first, batch) in frame.batches_from(LogPosition::start_of(frame.index), is_public) {
        let decoded = DecodedBatch::committed(&routes, &table, frame, first, batch);
        for (_, record) in decoded
            .of_proposal(proposal, &hub.spool)
            .messages(is_foreign)
        {
            if !record.is_deliverable_from_spool() {
                hub.spool.note_overtaking(&record.topic, frame.index);
                if let Some(payload) = record.retained_payload()
                    && !record.was_live
                    && hub.spool.ends_at_qos_0(&record.topic)
                {
                    outdated.push((record.topic.to_vec(), Digest::of(payload)));
                }
            }
        }
    }
    outdated
}
