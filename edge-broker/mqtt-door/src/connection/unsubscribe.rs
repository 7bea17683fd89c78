//! Ends subscriptions, and has the messages counted that the client misses because of that.
//!
//! ```text
//! acknowledged   sent       queued                        still in the log       UNSUBSCRIBE
//!                are sent   arrive, or are counted when   are counted at once
//!                again      the connection ends
//! ```
//! A message that another filter of the session matches is not dropped (`subscription::ended`).

use bytes::Bytes;
use edge_site::LogPosition;

use super::{Connection, Transport};
use crate::delivery::catch_up::CatchUp;
use crate::session::EndedFilters;

/// A connection remembers at most this many ended filters whose messages are under way.
const ENDED_FILTERS_MAX: usize = 256;

impl<S: Transport> Connection<S> {
    /// Handles filters whose end has been acknowledged to the client. Their subscriptions stay
    /// until `end_subscriptions`.
    pub(super) fn give_up_filters(&mut self, filters: Vec<Bytes>) {
        self.hub
            .sessions
            .leave_groups(self.mailbox.id, filters.iter());
        filters.iter().for_each(|it| self.retained.remove(it));
        self.end_replays(&filters);
        self.ending.handle_unsubscribed(filters);
    }

    /// Removes the subscriptions that the client has given up and not made again.
    pub(super) fn end_subscriptions(&mut self) {
        if self.ending.is_empty() {
            return;
        }
        let (hub, filters) = (self.hub.clone(), self.ending.take());
        let mut ended = EndedFilters::remove(&hub.subscriptions, &self.mailbox, &filters);
        self.catch_up.iter_mut().for_each(|it| it.forget_share());
        if ended.filters.is_empty() {
            return;
        }
        let mut contents = self.mailbox.lock();
        contents.set_acknowledged(self.protocol.session().outbox.acknowledged());
        let has_queued = contents.queued() > 0;
        let unread = contents.log.unread_from();
        drop(contents);
        hub.subscriptions.keep_unanswered(&self.mailbox);
        let unsearched = self.catch_up.as_deref().map(CatchUp::unread_from);
        if let Some(unread) = unsearched.or(unread) {
            let progress = self.protocol.session().outbox.progress();
            let progress = progress.ignoring_sent().ignoring_before(unread);
            hub.sessions
                .count_unsubscribed(&self.mailbox, &ended, progress);
            ended.before = ended.before.min(unread);
        }
        let has_taken = self.catch_up.is_some() || self.protocol.cursor().is_some();
        if has_queued || has_taken || self.spool.is_some() {
            self.remember_ended(ended);
        }
    }

    /// Keeps filters whose messages are under way, in case the connection ends before they arrive.
    fn remember_ended(&mut self, ended: EndedFilters) {
        let unfinished = [self.mailbox.first_frame(), self.protocol.cursor()];
        let unfinished = unfinished.into_iter().flatten().min().unwrap_or(u64::MAX);
        let first = LogPosition::start_of(unfinished);
        self.ended.take_if(|earlier| earlier.before <= first);
        let all = self.ended.get_or_insert_with(|| {
            let (filters, before) = (Vec::new(), ended.before);
            Box::new(EndedFilters { filters, before })
        });
        all.before = all.before.max(ended.before);
        let room = ENDED_FILTERS_MAX - all.filters.len();
        all.filters.extend(ended.filters.into_iter().take(room));
    }
}
