//! Counts the messages that waited for filters which a session has given up.
//!
//! The count needs the old subscriptions, so a closed mailbox holds them until the log is read.

use bytes::Bytes;
use edge_site::LogPosition;

use super::{Purpose, Search};
use crate::position::progress::Progress;
use crate::session::SessionStore;
use crate::subscription::Subscriptions;
use crate::subscription::ended::{Ended, EndedList};
use crate::subscription::mailbox::Mailbox;

/// Filters that a session no longer has.
pub(crate) struct EndedFilters {
    pub(crate) filters: Vec<Ended>,
    /// Only their messages before this position are to be counted.
    pub(crate) before: LogPosition,
}

impl EndedFilters {
    /// Removes filters of a session from the subscriptions. Shared ones are left out.
    pub(crate) fn remove(
        all: &Subscriptions,
        mailbox: &Mailbox,
        filters: &[Bytes],
    ) -> EndedFilters {
        EndedFilters {
            filters: all.end(mailbox, filters),
            before: LogPosition::start_of(all.dispatching() + 1),
        }
    }

    pub(crate) fn held_bytes(&self) -> usize {
        self.filters.iter().map(Ended::held_bytes).sum()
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
        let Some(since) = ended.filters.iter().map(Ended::since).min() else {
            return;
        };
        // They may have inherited messages from filters that ended before them.
        let inherited = mailbox.lock().ended().and_then(EndedList::since);
        let since = inherited.map_or(since, |inherited| inherited.min(since));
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
            filters: ended.filters.iter().map(|it| it.filter.clone()).collect(),
        };
        let holder = self.mailbox(&mailbox.client_id);
        holder.close();
        self.subscriptions.revive(&holder, mailbox, &ended.filters);
        self.count_abandoned(holder, unread, progress, search);
    }
}
