//! Exchanges with the log what clients have had outside its order.
//!
//! ```text
//! a gateway that is cut off ─▶ receipts for its spool, and frames that it may resend ─▶ the log
//! the log ─▶ the gateway that has the session now ─▶ it skips messages, and sends the newest ones
//! ```

use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicBool, Ordering};

use base::lock;
use bytes::Bytes;
use edge_site::state::{ClientChange, DeliveryChange, SpoolReceipt, SpooledWills};
use edge_site::{AppendRequest, Change};

use super::{SessionStore, string};
use crate::spool::Spool;
use crate::subscription::shared::filter_of;

/// How far the copies of the sessions have followed the log.
#[derive(Default)]
pub(super) struct Followed {
    /// The last frame with news that they all have.
    frame: smol::lock::Mutex<u64>,
    /// A copy that was loaded while news came may lack them.
    pub(super) has_new_copy: AtomicBool,
}

impl SessionStore {
    /// Records that a client is served before the log has confirmed its claim. `seen` is the last
    /// frame that this gateway had applied.
    pub(crate) fn note_resending(&self, client_id: &Bytes, seen: u64) {
        let mailbox = (lock(&self.known).get(client_id)).map(|it| it.mailbox.clone());
        let Some(mailbox) = mailbox else {
            return;
        };
        let last = self.site.deliverable_index();
        let frames = self.resume_frame(&mailbox).min(last + 1)..=last;
        self.append_resending(client_id, frames, seen, SpooledWills::new());
    }

    /// Records that a client is sent retained wills from the spool. The leader may leave them out,
    /// and then nothing else in the log tells another gateway of them. The messages that then
    /// stay are in these delivered `frames`, which are mostly none, or in later ones.
    pub(crate) fn note_spooled_wills(
        &self,
        client_id: &Bytes,
        wills: SpooledWills,
        frames: RangeInclusive<u64>,
    ) {
        if !wills.is_empty() && self.knows(client_id) {
            let seen = *frames.end();
            self.append_resending(client_id, frames, seen, wills);
        }
    }

    fn append_resending(
        &self,
        client_id: &Bytes,
        frames: RangeInclusive<u64>,
        seen: u64,
        wills: SpooledWills,
    ) {
        let change = ClientChange::Delivery(DeliveryChange::Resending {
            frames,
            seen,
            wills,
        });
        let client = string(client_id);
        // An append reaches the spool at once. A note also gets past a disk that takes nothing now.
        let request = AppendRequest::changes([Change::client(None, &client, change.clone())]);
        if !self.site.has_space() || self.site.try_append(request).is_err() {
            self.site.note_client(&client, change);
        }
    }

    /// Hands the site the receipts for what clients have acknowledged from the spool. Runs once a
    /// second.
    pub(crate) async fn note_receipts(&self, spool: &Spool) {
        if self.subscriptions.last_spooled() == 0 {
            return;
        }
        let mut found = Vec::new();
        for (client_id, entry) in lock(&self.known).iter() {
            if let Some((taken, since_ms)) = entry.mailbox.poll_receipt()
                && filter_of(client_id).is_none()
            {
                // A proposal that a crash kept out of the spool has reached no subscriber.
                for proposals in spool.dispatched_within(&taken) {
                    let receipt = (proposals, since_ms);
                    found.push((string(client_id), entry.mailbox.filters(), receipt));
                }
            }
        }
        if found.is_empty() {
            return;
        }
        let gateway = self.site.store_id();
        let with_positions = self.site.ask(move |state| {
            let complete = |(client, filters, (proposals, since_ms)): (String, _, _)| {
                let session = state.clients.get(&client);
                let position = session.map_or(state.applied_index, |it| {
                    it.place.unwrap_or(state.clients.mark_of(it.gateway))
                });
                let receipt = SpoolReceipt {
                    gateway,
                    proposals,
                    filters,
                    position,
                };
                (client, receipt, since_ms)
            };
            found.into_iter().map(complete).collect::<Vec<_>>()
        });
        // The query fails only if the site is stopping.
        let mut receipts = with_positions.await.unwrap_or_default();
        let now_ms = self.monitor.now_ms();
        for (_, _, ms) in &mut receipts {
            *ms = now_ms.saturating_sub(*ms);
        }
        self.site.note_receipts(receipts);
    }

    /// Brings the receipts and the resent frames that the log has into the copies of the sessions.
    /// Runs once a second, and before each late frame.
    pub(crate) async fn follow_early_deliveries(&self) {
        if !self.site.has_peers() {
            return;
        }
        let mut followed = self.followed.frame.lock().await;
        let has_new_copy = self.followed.has_new_copy.swap(false, Ordering::Relaxed);
        let known = if has_new_copy { 0 } else { *followed };
        let news = self.site.ask(move |state| {
            let (last, mut found) = (state.clients.last_early_delivery(), Vec::new());
            if last > known {
                let all = state.clients.iter();
                let all = all.filter_map(|(client, it)| Some((client, it.deliveries.as_ref()?)));
                let early = all.filter(|(_, it)| !it.receipts.is_empty() || it.resent.is_some());
                found.extend(early.map(|(client, it)| (client.to_owned(), it.clone())));
            }
            (last, found)
        });
        // The query fails only if the site is stopping.
        let (last, found) = news.await.unwrap_or_default();
        *followed = last;
        let own = self.site.store_id();
        for (client, stored) in found {
            let known = lock(&self.known);
            if let Some(mailbox) = known.get(client.as_bytes()).map(|it| &it.mailbox) {
                let next_frame = if mailbox.is_away() {
                    self.resume_frame(mailbox)
                } else {
                    self.subscriptions.dispatching() + 1
                };
                let next_frame = next_frame.max(mailbox.floor.position());
                mailbox.follow_early_deliveries(&stored, own, next_frame);
            }
        }
    }
}
