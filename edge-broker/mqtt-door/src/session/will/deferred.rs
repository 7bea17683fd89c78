//! Wills of clients that are expected to connect again, to this gateway or another one.
//!
//! Such a will waits in memory, and is sent if no connection has claimed the session by its
//! deadline. Its record stays in the log while the session is here, in case this gateway fails
//! meanwhile.

use base::lock;
use bytes::Bytes;
use edge_site::Held;

use super::Wills;
use crate::codec::packet::Will;
use crate::protocol::{text_bytes, will_bytes};

pub(super) struct Deferred {
    will: Will,
    due_ms: u64,
    /// A claim after this frame belongs to a later connection.
    seen: u64,
    /// The claim of the will's own connection may still be on its way to the log.
    has_open_claim: bool,
    _held: Held,
}

impl Wills {
    /// Schedules a will to be sent after some seconds, unless its session is claimed after the
    /// frame `seen`.
    pub(crate) fn defer(&self, client_id: &Bytes, will: Will, wait_s: u64, seen: u64) {
        let mut held = Held::of(self.site.memory().kept());
        held.set(size_of::<Deferred>() + text_bytes(client_id) + will_bytes(&will));
        let deferred = Deferred {
            will,
            due_ms: self.monitor.now_ms() + wait_s * 1000,
            seen,
            has_open_claim: self.claims.claim_of(client_id).is_some(),
            _held: held,
        };
        lock(&self.deferred).insert(client_id.clone(), deferred);
    }

    /// Records that the log has decided on all claims of this gateway for a client. `claimed_in` is
    /// the frame of the last one, if the session is here. That claim is no sign of a return.
    pub(crate) fn note_claims_decided(&self, client_id: &Bytes, claimed_in: Option<u64>) {
        if let Some(deferred) = lock(&self.deferred).get_mut(client_id)
            && std::mem::take(&mut deferred.has_open_claim)
        {
            deferred.seen = deferred.seen.max(claimed_in.unwrap_or(0));
        }
    }

    pub(crate) fn is_deferred(&self, client_id: &Bytes) -> bool {
        lock(&self.deferred).contains_key(client_id)
    }

    /// Cancels the deferred will of a client that has connected here.
    pub(crate) fn cancel_deferred(&self, client_id: &Bytes) {
        lock(&self.deferred).remove(client_id);
    }

    /// Takes the deferred wills that are due, each with its client and its frame. At a stop, those
    /// without a delay are due, because the log may lack them.
    pub(crate) fn take_deferred(&self, is_stop: bool) -> Vec<(Bytes, Will, u64)> {
        let (now_ms, mut deferred) = (self.monitor.now_ms(), lock(&self.deferred));
        let due =
            deferred.extract_if(|_, it| it.due_ms <= now_ms || is_stop && it.will.delay_s == 0);
        due.map(|(id, one)| (id, one.will, one.seen)).collect()
    }
}
