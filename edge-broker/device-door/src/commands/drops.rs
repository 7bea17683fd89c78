//! Counts the commands that devices will never get.

use door::lock;
use edge_site::{FrameReadError, LogPosition, LossCause, TopicId};

use super::Commands;
use super::mailboxes::{Command, Mailbox, Mailboxes, Message, is_matched};

impl Commands {
    /// Counts waiting commands whose records leave the log, for good. Those that are in memory are
    /// still delivered if the device comes before the next start, but they are no longer safe.
    pub(super) async fn count_removals(&self) {
        let mut removals = self.site.watch_removals();
        loop {
            for (topic, last_frame) in removals() {
                let count = self.take_removed(topic, last_frame);
                if count > 0 {
                    let cause = self.site.cause_of_removal(vec![topic]).await;
                    self.site.count_dropped(cause, Some(topic), count);
                }
            }
            door::tick::next().await;
        }
    }

    /// The commands in memory that a removal took. Those that only the log had count as a gap.
    fn take_removed(&self, topic: TopicId, last_frame: u64) -> u64 {
        let is_gone = |place: LogPosition| {
            let start = self.site.marks(place.partition).map(|marks| marks.start);
            place.partition.topic == topic
                && place.frame <= last_frame
                && start.is_none_or(|start| place.offset < start)
        };
        // The commands of a deleted topic are counted one by one when the device reads on.
        let exists = self.site.topics().by_id(topic).is_some();
        let mut count = 0;
        for one in lock(&self.mailboxes).iter() {
            count += one.take_removed(is_gone);
            let is_reached = one.behind.is_some_and(|from| from.frame <= last_frame);
            if exists && is_reached && !std::mem::replace(&mut one.has_gap, true) {
                self.site.count_gap(topic);
            }
        }
        count
    }

    /// Counts the commands that the mailboxes left out for their size.
    pub(super) fn count_too_large(&self, mailboxes: &mut Mailboxes) {
        for topic in mailboxes.too_large.drain(..) {
            self.site.count_dropped(LossCause::TooLarge, Some(topic), 1);
        }
    }

    /// Counts a message of a deleted topic if it waited for the device of this mailbox.
    pub(super) fn count_deleted(
        &self,
        one: Option<&mut Mailbox>,
        place: LogPosition,
        message: &Message,
    ) {
        let waited = one.is_some_and(|one| {
            one.session.place <= Some(place) && message.is_for(&one.name, &one.session.filters)
        });
        let topic = Some(place.partition.topic);
        self.site
            .count_dropped(LossCause::RemovedUnread, topic, u64::from(waited));
    }

    /// The number of commands that wait for a device and that none of these filters matches.
    pub(super) async fn unwanted(&self, name: &str, filters: &[String]) -> u64 {
        let (mut count, before, behind, to) = {
            let mut mailboxes = lock(&self.mailboxes);
            let to = mailboxes.begun_to();
            let Some(one) = mailboxes.of(name) else {
                return 0;
            };
            let is_unwanted = |one: &&Command| !is_matched(filters, &one.topic);
            let count = one.waiting.iter().filter(is_unwanted).count() as u64;
            (count, one.session.filters.clone(), one.behind, to)
        };
        let Some(from) = behind else { return count };
        let mut frames = self.reader_at(from);
        while frames.next_index() < to {
            match frames.next_committed().await {
                Ok(Some(frame)) => self.walk(&frame, from, |_, message| {
                    let is_unwanted =
                        message.is_for(name, &before) && !message.is_for(name, filters);
                    count += u64::from(is_unwanted);
                    true
                }),
                Ok(None) => break,
                // `count_removals` has the gap.
                Err(FrameReadError::Gone { .. }) => {}
                Err(_) => {
                    self.site.count_dropped(LossCause::SubscriberGap, None, 1);
                    break;
                }
            }
        }
        count
    }
}
