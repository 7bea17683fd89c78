//! Removes unacknowledged batches from the proposals of a gateway that is cut off from the leader.
//!
//! A producer that gets no response resends its batch to another gateway, followed by newer
//! batches. If the first copy entered the log when its gateway reconnects, its stale values would
//! supersede the newer ones.
//!
//! The proposal keeps its number and its other requests, and a withdrawn request stays as an empty
//! one. So nothing changes if a leader has already received the whole proposal.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;

use super::uncommitted::{OwnProposal, Sender};
use crate::model::{AppendRequest, Proposal};

fn is_withdrawable(request: &AppendRequest) -> bool {
    request.items.is_withdrawable && !request.batches.is_empty()
}

impl<T> OwnProposal<T> {
    /// Encodes the proposal for the spool, without its withdrawable batches, because that copy is
    /// read only when no sender waits any more.
    pub(super) fn encode_for_spool(&self) -> Bytes {
        if !self.proposal.requests.iter().any(is_withdrawable) {
            return self.proposal.encode();
        }
        let mut copy = Proposal::clone(&self.proposal);
        for request in copy.requests.iter_mut().filter(|it| is_withdrawable(it)) {
            request.batches.clear();
        }
        copy.encode()
    }

    /// Withdraws the batches whose senders have given up. A batch stays if a later request for the
    /// same partition is still awaited, because that request's offsets are computed from the
    /// requests before it.
    pub(super) fn withdraw(&mut self, is_gone: impl Fn(&T) -> bool) {
        if !self.proposal.requests.iter().any(is_withdrawable) {
            return;
        }
        let waits = |sender: &Sender<T>| sender.ticket.as_ref().is_some_and(|it| !is_gone(it));
        let requests = &mut Arc::make_mut(&mut self.proposal).requests;
        let mut awaited = BTreeSet::new();
        for (request, sender) in requests.iter_mut().zip(&self.senders).rev() {
            if waits(sender) {
                awaited.extend(request.partitions().copied());
            } else if is_withdrawable(request)
                && !request.partitions().any(|tp| awaited.contains(tp))
            {
                request.batches.clear();
            }
        }
    }
}
