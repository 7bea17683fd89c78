//! Imitates the task that counts what sessions lose (`session/unread.rs`). Beginning a count,
//! reading the log and finishing it are separate steps.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::rc::Rc;

use edge_site::TopicId;

use super::gateway::{Session, Subscription};
use super::log::Log;
use super::oracle::Oracle;
use crate::position::recount::Recount;
use crate::position::removals::{Removals, Uncounted};
use crate::subscription::mailbox::Mailbox;

#[derive(Default)]
pub(super) struct Counts {
    /// The removals that the log has not reported yet.
    unpolled: HashMap<TopicId, u64>,
    pub(super) removals: Removals,
    /// The sessions whose backlogs have to be counted again, by their index.
    due: BTreeSet<usize>,
    /// The counts that have begun. The task works on the first.
    begun: VecDeque<Count>,
}

struct Count {
    reader: usize,
    subscription: Subscription,
    mailbox: Rc<Mailbox>,
    recount: Recount,
    is_abandoned: bool,
    is_read: bool,
}

impl Counts {
    pub(super) fn handle_removal(&mut self, topic: TopicId, to: u64) {
        self.unpolled.insert(topic, to);
    }

    pub(super) fn poll_removals(&mut self, sessions: &[Session]) {
        let changed = std::mem::take(&mut self.unpolled);
        if changed.is_empty() {
            return;
        }
        self.removals.handle_removal(&changed);
        for (index, session) in sessions.iter().enumerate() {
            if let Some((first, _)) = session.mailbox.offline_backlog()
                && changed.values().any(|to| *to >= first)
            {
                self.due.insert(index);
            }
        }
    }

    pub(super) fn schedule_uncounted(&mut self, sessions: &[Session]) {
        for (index, session) in sessions.iter().enumerate() {
            if let Some((_, false)) = session.mailbox.offline_backlog() {
                self.due.insert(index);
            }
        }
    }

    /// The readers for which a count has begun.
    pub(super) fn readers(&self) -> impl Iterator<Item = usize> {
        self.begun.iter().map(|count| count.reader)
    }

    pub(super) fn attach(&mut self, session: &Session) {
        if let Some(removals) = session.mailbox.uncounted_in_backlog(&self.removals) {
            self.begin_recount(session, removals);
        }
        session.mailbox.attach();
    }

    pub(super) fn detach(&mut self, index: usize, session: &Session) {
        let uncounted = session.mailbox.uncounted_in_backlog(&self.removals);
        if uncounted.is_some() {
            self.due.insert(index);
        }
    }

    /// Ends an offline session, and returns the number of its messages that is known at once.
    pub(super) fn abandon(&mut self, session: &Session, last_frame: u64) -> u64 {
        let mailbox = &session.mailbox;
        let abandoned = mailbox.abandon(|| last_frame).unwrap();
        let counted = abandoned.counted;
        if let Some(first) = abandoned.uncounted.first() {
            let removals = mailbox.uncounted(&self.removals, first);
            let progress = session.sent.progress();
            let recount = Recount::of_abandoned(abandoned, removals, progress, mailbox.is_group());
            self.push(session, recount, true);
        }
        counted
    }

    fn begin_recount(&mut self, session: &Session, removals: Uncounted) {
        let progress = session.sent.progress();
        if let Some(recount) = session.mailbox.begin_recount(removals, progress) {
            self.push(session, recount, false);
        }
    }

    fn push(&mut self, session: &Session, recount: Recount, is_abandoned: bool) {
        self.begun.push_back(Count {
            reader: session.reader,
            subscription: session.subscription,
            mailbox: session.mailbox.clone(),
            recount,
            is_abandoned,
            is_read: false,
        });
    }

    /// Takes the next step. Returns false if there is nothing to do.
    pub(super) fn step(&mut self, sessions: &[Session], log: &Log, oracle: &mut Oracle) -> bool {
        self.poll_removals(sessions);
        if let Some(count) = self.begun.pop_front_if(|count| count.is_read) {
            self.finish(count, sessions, log, oracle);
        } else if let Some(count) = self.begun.front_mut() {
            for record in log.read(0, log.committed) {
                if count.subscription.matches(&record) {
                    count.recount.handle_message(record.position, 1, false);
                }
            }
            count.is_read = true;
        } else if let Some(index) = self.due.pop_first() {
            let session = &sessions[index];
            if let Some((first, _)) = session.mailbox.offline_backlog() {
                self.begin_recount(session, session.mailbox.uncounted(&self.removals, first));
            }
        } else {
            return false;
        }
        true
    }

    fn finish(&mut self, count: Count, sessions: &[Session], log: &Log, oracle: &mut Oracle) {
        let reader = &mut oracle.0[count.reader];
        let missed = if count.is_abandoned {
            let missed = count.recount.finish_abandoned(&self.removals);
            reader.handle_ended(missed.messages, log.committed);
            missed
        } else if let Some(missed) = count.mailbox.finish_recount(count.recount, &self.removals) {
            reader.handle_removed(missed.messages);
            missed
        } else {
            let index = sessions.iter().position(|it| it.reader == count.reader);
            self.due.extend(index);
            return;
        };
        if missed.has_gap {
            for topic in missed.topics {
                reader.handle_gap(topic, log);
            }
        }
    }
}
