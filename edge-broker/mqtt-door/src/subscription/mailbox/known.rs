//! What a client is known to have had, beyond the position of its session.
//!
//! The connection and the store of sessions meet here. One tells what the client acknowledges, and
//! the other writes that to the log and brings the news of other gateways.

use edge_site::state::{Acknowledged, Deliveries, LoggedReceipt, Resent};

use super::{Contents, Mailbox, wake};
use crate::message::Delivery;
use crate::position::owed::{Detour, Strays};
use crate::subscription::ended::EndedList;

/// The rarely needed part of a mailbox.
#[derive(Default)]
pub(crate) struct Known {
    /// The client's progress, while it has messages that lie beyond the position.
    acknowledged: Option<Acknowledged>,
    /// Whether the log has been told of that progress.
    is_noted: bool,
    pub(crate) ended: EndedList,
    /// The messages that the client has had from spools, each with the digest of its filters then.
    receipts: Vec<(u32, Detour)>,
    /// Resent messages that the connection has not taken up, and the session's next frame then.
    resent: Option<(Resent, u64)>,
    /// The frame of the last note about resent messages that has come here.
    resent_noted_in: u64,
    /// The client was sent a retained value from the log, while the spool had one for its topic.
    pub(crate) has_replaced_spooled: bool,
}

impl Known {
    pub(super) fn held_bytes(&self) -> usize {
        let open = self
            .acknowledged
            .as_ref()
            .map_or(0, |it| size_of_val(&it.open[..]));
        size_of::<Known>() + open + size_of_val(&self.receipts[..]) + self.ended.held_bytes()
    }

    fn is_empty(&self) -> bool {
        let has_strays =
            !self.receipts.is_empty() || self.resent_noted_in > 0 || self.has_replaced_spooled;
        self.acknowledged.is_none() && self.ended.is_empty() && !has_strays
    }

    /// Takes the receipts that the log has for the session. Its frames from `next_frame` on are
    /// still to be sent.
    fn set_receipts<'r>(&mut self, all: impl Iterator<Item = &'r LoggedReceipt>, next_frame: u64) {
        let earlier = std::mem::take(&mut self.receipts);
        for LoggedReceipt {
            receipt,
            received_ms,
            noted_in,
            ..
        } in all
        {
            let strays = Strays::Spooled {
                gateway: receipt.gateway,
                proposals: receipt.proposals.clone(),
            };
            let same = earlier.iter().find(|(_, detour)| detour.strays == strays);
            let new = || Detour {
                strays: strays.clone(),
                unsure_from: receipt.position,
                sure_from: next_frame,
                sure_after_ms: *received_ms,
                receipt_in: Some(*noted_in),
                may_be_replaced: false,
            };
            let detour = same.map_or_else(new, |(_, detour)| detour.clone());
            self.receipts.push((receipt.filters, detour));
        }
    }

    fn add_resent(&mut self, resent: Option<&Resent>, next_frame: u64) {
        if let Some(resent) = resent.filter(|it| it.noted_in > self.resent_noted_in) {
            self.resent_noted_in = resent.noted_in;
            self.resent = Some((resent.clone(), next_frame));
        }
    }
}

impl Mailbox {
    /// Takes the strays of a session that is loaded from the log, and goes on at `next_frame`.
    pub(crate) fn load_strays(&self, stored: &Deliveries, next_frame: u64) {
        self.lock().change_known(|known| {
            known.set_receipts(stored.receipts.iter(), next_frame);
            known.add_resent(stored.resent.as_ref(), next_frame);
        });
    }

    /// Takes the strays that the log has now. For the receipts of this gateway, which has the store
    /// id `own`, the spool cursor knows better.
    pub(crate) fn follow_strays(&self, stored: &Deliveries, own: u64, next_frame: u64) {
        let mut contents = self.lock();
        let had_to = contents.acknowledged().map_or(0, |it| it.next.frame);
        let next_frame = next_frame.max(had_to + 1);
        contents.change_known(|known| {
            let loaded: Vec<_> = known
                .receipts
                .iter()
                .map(|it| it.1.strays.clone())
                .collect();
            let is_news = |logged: &&LoggedReceipt| {
                let (gateway, proposals) =
                    (logged.receipt.gateway, logged.receipt.proposals.clone());
                gateway != own || loaded.contains(&Strays::Spooled { gateway, proposals })
            };
            known.set_receipts(stored.receipts.iter().filter(is_news), next_frame);
            known.add_resent(stored.resent.as_ref(), next_frame);
        });
        if let Some(resent) = &stored.resent {
            contents.note_resent_from(*resent.frames.start());
        }
        let waker = contents.waker.take();
        drop(contents);
        wake(waker);
    }
}

impl Contents {
    /// Changes the rarely needed part, which exists only while it holds something.
    pub(crate) fn change_known<T>(&mut self, change: impl FnOnce(&mut Known) -> T) -> T {
        let outcome = change(self.known.get_or_insert_default());
        self.known.take_if(|known| known.is_empty());
        self.count_backlog();
        outcome
    }

    pub(crate) fn ended(&self) -> Option<&EndedList> {
        self.known.as_ref().map(|known| &known.ended)
    }

    /// The client's progress, if it has messages that lie beyond the session's position.
    pub(crate) fn acknowledged(&self) -> Option<&Acknowledged> {
        self.known.as_ref()?.acknowledged.as_ref()
    }

    #[inline]
    pub(crate) fn set_acknowledged(&mut self, acknowledged: Option<Acknowledged>) {
        if self.acknowledged() != acknowledged.as_ref() {
            self.change_known(|known| {
                known.acknowledged = acknowledged;
                known.is_noted = false;
            });
        }
    }

    /// Returns the client's progress once, so that it can be written to the log.
    pub(crate) fn poll_acknowledged(&mut self) -> Option<Acknowledged> {
        let known = self.known.as_mut().filter(|known| !known.is_noted)?;
        known.is_noted = true;
        known.acknowledged.clone()
    }

    /// Takes the resent messages that the log has reported, and the session's next frame then.
    #[inline]
    pub(crate) fn take_resent(&mut self) -> Option<(Resent, u64)> {
        self.known.as_mut()?.resent.take()
    }

    /// If the client has had this message before it entered the log, returns how. `own` is this
    /// gateway's store id, and `filters` the digest of the session's filters.
    pub(crate) fn detour_of(&self, delivery: &Delivery, own: u64, filters: u32) -> Option<Detour> {
        let message = &delivery.message;
        if let Some(first_frame) = delivery.known_from {
            // The subscription may have got the retained value of a missed frame afterwards.
            let is_replaced = self
                .known
                .as_ref()
                .is_some_and(|it| it.has_replaced_spooled);
            let late = message.late.as_ref().filter(|_| is_replaced);
            let missed_from = late.map_or(u64::MAX, |late| late.seen + 1);
            return Some(Detour {
                strays: Strays::Spooled {
                    gateway: own,
                    proposals: 1..=message.proposal,
                },
                unsure_from: first_frame.get().min(missed_from),
                sure_from: first_frame.get(),
                sure_after_ms: i64::MAX,
                receipt_in: None,
                may_be_replaced: false,
            });
        }
        let late = message.late.as_ref().filter(|late| late.is_spoolable);
        let is_its = |(digest, detour): &&(u32, Detour)| {
            let strays = &detour.strays;
            *digest == filters && late.is_some_and(|it| strays.has_spooled(it.gateway, it.proposal))
        };
        let mut receipts = self.known.iter().flat_map(|known| &known.receipts);
        let logged = receipts.find(is_its).map(|(_, detour)| Detour {
            may_be_replaced: message.publish.retain,
            ..detour.clone()
        });
        logged.or_else(|| self.spool_detour(message.proposal, &message.publish.topic, own))
    }
}
