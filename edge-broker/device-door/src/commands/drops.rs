//! Counts the commands that devices will never get.

use base::lock;
use edge_site::{FrameReadError, LogPosition, LossCause, TopicId};

use super::Commands;
use super::mailboxes::{Command, Mailbox, Mailboxes, Message, is_matched};

impl Commands {
    /// Runs forever, counting the queued commands whose records are removed from the log. A command
    /// that is in memory is still delivered if its device connects before the next restart, but it
    /// is no longer durable.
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
            base::tick::next().await;
        }
    }

    /// Returns how many commands in memory have lost their records to a removal. Commands that
    /// existed only in the log are counted as a gap.
    fn take_removed(&self, topic: TopicId, last_frame: u64) -> u64 {
        // The commands of a deleted topic are counted individually when the device resumes reading.
        let exists = self.site.topics().by_id(topic).is_some();
        let is_gone = |position: LogPosition| {
            position.partition.topic == topic
                && position.frame <= last_frame
                && !(exists && self.site.keeps(position))
        };
        let mut count = 0;
        for mailbox in lock(&self.mailboxes).iter() {
            count += mailbox.take_removed(is_gone);
            let is_affected = mailbox
                .resume_from
                .is_some_and(|from| from.frame <= last_frame);
            if exists && is_affected && !std::mem::replace(&mut mailbox.has_gap, true) {
                self.site.count_gap(topic);
            }
        }
        count
    }

    /// Counts the commands that the mailboxes skipped because they were too large.
    pub(super) fn count_too_large(&self, mailboxes: &mut Mailboxes) {
        for topic in mailboxes.too_large.drain(..) {
            self.site.count_dropped(LossCause::TooLarge, Some(topic), 1);
        }
    }

    /// Counts a message of a deleted topic as lost if it was due to be delivered to this mailbox.
    pub(super) fn count_deleted(
        &self,
        mailbox: Option<&mut Mailbox>,
        position: LogPosition,
        message: &Message,
    ) {
        let was_pending = mailbox.is_some_and(|mailbox| {
            mailbox.session.place <= Some(position)
                && message.is_for(&mailbox.name, &mailbox.session.filters)
        });
        let topic = Some(position.partition.topic);
        self.site
            .count_dropped(LossCause::RemovedUnread, topic, u64::from(was_pending));
    }

    /// The number of commands that wait for a device and that none of these filters matches.
    pub(super) async fn unwanted(&self, name: &str, filters: &[String]) -> u64 {
        let (mut count, old_filters, resume_from, to) = {
            let mut mailboxes = lock(&self.mailboxes);
            let to = mailboxes.first_unscanned();
            let Some(one) = mailboxes.of(name) else {
                return 0;
            };
            let is_unwanted = |one: &&Command| !is_matched(filters, &one.topic);
            let count = one.waiting.iter().filter(is_unwanted).count() as u64;
            (count, one.session.filters.clone(), one.resume_from, to)
        };
        let Some(from) = resume_from else {
            return count;
        };
        let mut frames = self.reader_at(from);
        while frames.next_index() < to {
            match frames.next_committed().await {
                Ok(Some(frame)) => self.walk(&frame, from, |_, message| {
                    let is_unwanted =
                        message.is_for(name, &old_filters) && !message.is_for(name, filters);
                    count += u64::from(is_unwanted);
                    true
                }),
                Ok(None) => break,
                // `count_removals` counts this gap.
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
