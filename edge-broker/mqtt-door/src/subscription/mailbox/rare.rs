//! The rarely needed parts of a mailbox, which the connection and the store of sessions share.

use edge_site::state::{Acknowledged, Deliveries, Resent};

use super::{Contents, Mailbox, wake};
use crate::message::Delivery;
use crate::separation::session::{EarlyDelivery, Receipts};
use crate::subscription::ended::EndedList;

#[derive(Default)]
pub(crate) struct Rare {
    /// The client's progress, while it has messages that lie beyond the position.
    acknowledged: Option<Acknowledged>,
    /// Whether the log has been told of that progress.
    is_noted: bool,
    pub(crate) ended: EndedList,
    receipts: Receipts,
}

impl Rare {
    pub(super) fn held_bytes(&self) -> usize {
        let open = self.acknowledged.iter().map(|it| size_of_val(&it.open[..]));
        size_of::<Rare>()
            + open.sum::<usize>()
            + self.receipts.held_bytes()
            + self.ended.held_bytes()
    }

    fn is_empty(&self) -> bool {
        self.acknowledged.is_none() && self.ended.is_empty() && self.receipts.is_empty()
    }
}

impl Mailbox {
    /// Takes the early deliveries of a session that is loaded, and goes on at `next_frame`.
    pub(crate) fn load_early_deliveries(&self, stored: &Deliveries, next_frame: u64) {
        (self.lock()).change_rare(|rare| rare.receipts.handle_stored(stored, None, next_frame));
    }

    /// Takes the early deliveries that the log has now. `own` is this gateway's store id.
    pub(crate) fn follow_early_deliveries(&self, stored: &Deliveries, own: u64, next_frame: u64) {
        let mut contents = self.lock();
        let had_to = contents.acknowledged().map_or(0, |it| it.next.frame);
        let next_frame = next_frame.max(had_to + 1);
        contents.change_rare(|rare| rare.receipts.handle_stored(stored, Some(own), next_frame));
        if let Some(resent) = &stored.resent {
            contents.note_resent_from(*resent.frames.start());
        }
        wake(contents);
    }
}

impl Contents {
    /// Changes the rarely needed part, which exists only while it holds something.
    pub(crate) fn change_rare<T>(&mut self, change: impl FnOnce(&mut Rare) -> T) -> T {
        let outcome = change(self.rare.get_or_insert_default());
        self.rare.take_if(|rare| rare.is_empty());
        self.count_backlog();
        outcome
    }

    pub(crate) fn ended(&self) -> Option<&EndedList> {
        self.rare.as_ref().map(|rare| &rare.ended)
    }

    /// The client's progress, if it has messages that lie beyond the session's position.
    pub(crate) fn acknowledged(&self) -> Option<&Acknowledged> {
        self.rare.as_ref()?.acknowledged.as_ref()
    }

    #[inline]
    pub(crate) fn set_acknowledged(&mut self, acknowledged: Option<Acknowledged>) {
        if self.acknowledged() != acknowledged.as_ref() {
            self.change_rare(|rare| {
                rare.acknowledged = acknowledged;
                rare.is_noted = false;
            });
        }
    }

    /// Returns the client's progress once, so that it can be written to the log.
    pub(crate) fn poll_acknowledged(&mut self) -> Option<Acknowledged> {
        let rare = self.rare.as_mut().filter(|rare| !rare.is_noted)?;
        rare.is_noted = true;
        rare.acknowledged.clone()
    }

    /// Takes the resent messages that the log has reported, and the session's next frame then.
    #[inline]
    pub(crate) fn take_resent(&mut self) -> Option<(Resent, u64)> {
        self.rare.as_mut()?.receipts.poll_resent()
    }

    /// If the client has had this message before it entered the log, returns how. `own` is this
    /// gateway's store id, and `filters` the digest of the session's filters.
    pub(crate) fn early_delivery_of(
        &self,
        delivery: &Delivery,
        own: u64,
        filters: u32,
    ) -> Option<EarlyDelivery> {
        let message = &delivery.message;
        if let Some(first_frame) = delivery.known_from {
            let early = EarlyDelivery::of_retained(own, message.proposal, first_frame.get());
            return Some(early);
        }
        let logged = (self.rare.as_ref()).and_then(|rare| rare.receipts.find(message, filters));
        logged.or_else(|| self.early_from_spool(message.proposal, &message.publish.topic, own))
    }
}
