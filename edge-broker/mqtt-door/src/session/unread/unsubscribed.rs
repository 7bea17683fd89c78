//! Counts the messages that waited for filters which a session has given up.
//!
//! The count needs the old subscriptions, so a closed mailbox holds them until the log is read.

use std::sync::Arc;

use bytes::Bytes;
use edge_site::LogPosition;

use super::{Purpose, Search};
use crate::codec::packet::{QoS, RetainHandling, SubscribeFilter};
use crate::position::progress::Progress;
use crate::protocol::{Subscription, text_bytes};
use crate::session::SessionStore;
use crate::subscription::Subscriptions;
use crate::subscription::mailbox::Mailbox;

/// Filters that a session no longer has.
pub(crate) struct EndedFilters {
    /// Each filter, with the frame after which its messages began.
    pub(crate) filters: Vec<(Bytes, u64)>,
    /// Only their messages before this position are to be counted.
    pub(crate) before: LogPosition,
}

impl EndedFilters {
    /// Removes filters of a session from the subscriptions. Shared ones are left out.
    pub(crate) fn remove(all: &Subscriptions, session: u64, filters: &[Bytes]) -> EndedFilters {
        let removed = all.remove(session, filters.iter()).into_iter();
        // A filter is copied, because a slice would keep the whole read buffer alive.
        let removed = removed.map(|(filter, since)| (Bytes::copy_from_slice(filter), since.frame));
        EndedFilters {
            filters: removed.collect(),
            before: LogPosition::start_of(all.dispatching() + 1),
        }
    }

    pub(crate) fn held_bytes(&self) -> usize {
        let texts = self.filters.iter().map(|(filter, _)| text_bytes(filter));
        texts.sum::<usize>() + self.filters.capacity() * size_of::<(Bytes, u64)>()
    }
}

impl SessionStore {
    /// Counts the messages that a session has yet to read from the log, and that only the `ended`
    /// filters would have brought. `progress` tells which of them its client does not lack.
    pub(crate) fn count_unsubscribed(
        &self,
        mailbox: &Mailbox,
        ended: &EndedFilters,
        progress: Progress,
    ) {
        let Some(since) = ended.filters.iter().map(|(_, since)| *since).min() else {
            return;
        };
        let from = progress.first_lacking().frame.max(since + 1);
        let unread = mailbox
            .lock()
            .log
            .handle_unsubscribe(from, ended.before.frame);
        if !unread.needs_count() {
            return;
        }
        let search = Search {
            purpose: Purpose::Unsubscribed {
                session: mailbox.id,
                before: ended.before,
            },
            filters: ended.filters.iter().map(|it| it.0.clone()).collect(),
        };
        self.count_abandoned(self.holder_of(mailbox, ended), unread, progress, search);
    }

    /// Creates a closed mailbox that has the ended subscriptions of a session.
    fn holder_of(&self, mailbox: &Mailbox, ended: &EndedFilters) -> Arc<Mailbox> {
        let holder = self.mailbox(&mailbox.client_id);
        holder.close();
        for (filter, since) in &ended.filters {
            let subscription = Subscription {
                filter: SubscribeFilter {
                    filter: filter.clone(),
                    qos: QoS::AtLeastOnce,
                    no_local: false,
                    retain_as_published: false,
                    retain_handling: RetainHandling::Never,
                },
                subscription_id: None,
                is_new: false,
            };
            self.subscriptions.restore(&holder, &subscription, *since);
        }
        holder
    }
}
