//! Deferred appends: small requests that stay in the inbox while their door reads other sockets.
//!
//! Otherwise the first of ten messages that arrive together would get a commit of its own. Deferred
//! requests are already numbered and count towards the queue's limits. Any later submission submits
//! them first, so nothing overtakes them.

use std::sync::MutexGuard;

use super::{Inbox, State};
use crate::core::Gathering;
use crate::model::AppendRequest;
use crate::model::append::Urgency;
use crate::shell::ticket::TicketSpender;

/// A larger request is not deferred, so that the site works on it while the door reads the next.
const REQUEST_BYTES_MAX: usize = 4 << 10;

/// The size limit for all deferred requests together.
const DEFERRED_BYTES_MAX: usize = 128 << 10;

/// The newest requests, which the site thread does not see yet.
#[derive(Default)]
pub(super) struct Deferred {
    appends: Vec<(TicketSpender, AppendRequest)>,
    bytes: usize,
    urgency: Option<Urgency>,
}

impl Deferred {
    /// Adds a request of this size. Returns whether the deferred requests may keep waiting.
    pub(super) fn push(
        &mut self,
        append: (TicketSpender, AppendRequest),
        bytes: usize,
        urgency: Urgency,
    ) -> bool {
        self.appends.push(append);
        self.bytes += bytes;
        self.urgency = self.urgency.max(Some(urgency));
        bytes <= REQUEST_BYTES_MAX && self.bytes < DEFERRED_BYTES_MAX
    }
}

impl Inbox {
    /// Gives the deferred requests to the site thread.
    pub fn submit_deferred(&self) {
        self.submit(self.lock());
    }

    pub(super) fn submit(&self, mut state: MutexGuard<'_, State>) {
        if state.end_deferral() {
            self.notify(state);
        }
    }

    /// Takes the lock for something that must come after all earlier appends. The caller wakes
    /// the site thread.
    pub(super) fn lock_after_appends(&self) -> MutexGuard<'_, State> {
        let mut state = self.lock();
        state.end_deferral();
        state
    }
}

impl State {
    /// Moves the deferred requests into the queue. Returns whether the site thread must be woken
    /// for them.
    fn end_deferral(&mut self) -> bool {
        let mut deferred = std::mem::take(&mut self.deferred);
        let levels = deferred.appends.iter().map(|(_, request)| request.level);
        let Some(level) = levels.min() else {
            return false;
        };
        let is_hurried = deferred.urgency == Some(Urgency::Hurried);
        let queue = match &mut self.hold {
            Some(hold) => &mut hold.appends,
            None => {
                self.waiting.urgency = self.waiting.urgency.max(deferred.urgency);
                &mut self.waiting.appends
            }
        };
        match queue.is_empty() {
            true => *queue = deferred.appends,
            false => queue.append(&mut deferred.appends),
        }
        let takes = |it: &mut Gathering| it.takes(level, deferred.bytes, is_hurried);
        !self.gathering.as_mut().is_some_and(takes)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Instant;

    use edge_log::{TopicId, TopicPartition};
    use kafka_wire::Record;

    use super::*;
    use crate::model::memory::Gauge;
    use crate::model::{AckLevel, Refused};
    use crate::shell::inbox::{Event, Linger};

    fn enter(inbox: &Inbox, bytes: usize, is_deferred: bool) {
        let partition = TopicPartition {
            topic: TopicId::default(),
            partition: 0,
        };
        let record = Record {
            value: Some(vec![0; bytes].into()),
            ..Record::default()
        };
        let request = AppendRequest::records(vec![(partition, record)], AckLevel::Disk);
        let linger = Linger {
            is_deferred,
            urgency: Urgency::Hurried,
        };
        assert!(inbox.try_enter(request, linger).is_ok());
    }

    /// The sizes of the payloads that the site thread gets now.
    fn drain(inbox: &Inbox) -> Vec<usize> {
        let appends = inbox.drain(Some(Instant::now()), None).appends;
        let items = appends.iter().flat_map(|(_, request)| request.items.iter());
        items.map(|item| item.payload_bytes).collect()
    }

    /// Like the previous helper, after two deferred requests and this action.
    fn after(action: fn(&Inbox)) -> Vec<usize> {
        let inbox = Inbox::new(Arc::new(Gauge::new(1 << 20)), 1000);
        (1..=2).for_each(|bytes| enter(&inbox, bytes, true));
        assert!(drain(&inbox).is_empty());
        action(&inbox);
        drain(&inbox)
    }

    #[test]
    fn nothing_overtakes_deferred_requests() {
        assert_eq!(after(Inbox::submit_deferred), [1, 2]);
        assert_eq!(after(|inbox| enter(inbox, 3, false)), [1, 2, 3]);
        assert_eq!(after(|inbox| inbox.post(Event::Stop)), [1, 2]);
        assert_eq!(after(|inbox| inbox.add(|_| ())), [1, 2]);
        assert_eq!(after(|inbox| drop(inbox.close(Refused::Stopping))), [1, 2]);
        let hold = |inbox: &Inbox| {
            inbox.hold_appends();
            enter(inbox, 3, true);
            inbox.submit_deferred();
        };
        assert_eq!(after(hold), [1, 2]);
    }

    #[test]
    fn only_a_limited_amount_is_deferred() {
        assert_eq!(after(|inbox| enter(inbox, 5000, true)), [1, 2, 5000]);
        assert!(after(|inbox| (0..50).for_each(|_| enter(inbox, 3000, true))).len() > 30);
    }
}
