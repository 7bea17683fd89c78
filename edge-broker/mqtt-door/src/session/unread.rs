//! Counts the acknowledged messages that sessions will never get.
//!
//! A session holds positions in the log, not messages. So it loses messages in three ways:
//!
//! ```text
//! the session ends          its backlog is counted; frames that nobody counted are read first
//! it gives up a filter      its unread frames are searched for the messages of that filter
//! records leave the log     the backlog is counted again, and the difference was dropped
//! ```
//! The core `position::counts` decides when to count. One task reads the log for all sessions
//! together, and only frames that their backlogs name. A connected client reads the log itself, and
//! `catch_up` counts what it finds missing.
//!
//! A backlog without an exact count, such as that of an adopted session, cannot be compared. Each
//! removal that overlaps it is counted as a gap of unknown size.

mod unsubscribed;

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use base::lock;
use bytes::Bytes;
use edge_site::{
    CommittedFrame, FrameReadError, LogPosition, LossCause, Site, TopicId, TopicPartition,
};
use smol::channel::{Receiver, Sender, bounded};

pub(crate) use self::unsubscribed::EndedFilters;
use super::SessionStore;
use crate::message::{MqttRecord, name};
use crate::position::counts::{self, Counts, Finished, Missed, Pass};
use crate::position::log_cursor::Abandoned;
use crate::position::progress::Progress;
use crate::protocol::Session;
use crate::router::DecodedBatch;
use crate::subscription::mailbox::Mailbox;
use crate::subscription::shared::{Group, filter_of};

/// Sessions are searched at most this often for removals that nobody has counted.
const UNCOUNTED_INTERVAL: Duration = Duration::from_millis(1500);
/// Bytes that are read from the log at once.
const READ_BYTES: usize = 64 << 10;
/// How many deleted topics are remembered before they are pruned.
const DELETED_TOPICS_MAX: usize = 1024;

/// The work queue of the counting task.
pub(super) struct Unread {
    pending: Mutex<Pending>,
    /// Held during a pass over the log, so that shutdown can wait for the last pass.
    pass: smol::lock::Mutex<()>,
    /// Wakes the task when a count is queued.
    wakeup: (Sender<()>, Receiver<()>),
}

struct Pending {
    /// Returns the topics that lost records since it was last called.
    watch: Box<dyn FnMut() -> HashMap<TopicId, u64> + Send>,
    counts: Counts<Arc<Mailbox>, Search>,
}

type Count = counts::Count<Arc<Mailbox>, Search>;

/// Which messages a count looks for.
struct Search {
    purpose: Purpose,
    filters: Vec<Bytes>,
}

enum Purpose {
    /// The session has ended. Its subscriptions stay until the count is done.
    Ended(LossCause),
    /// Records were removed, or the backlog has no exact count.
    Recount,
    /// This session has given up filters, which the count's own mailbox has until it is done. Only
    /// messages before the position count.
    Unsubscribed { session: u64, before: LogPosition },
}

impl Purpose {
    /// The cause of the loss, if the count's subscriptions end with it.
    fn cause_of_end(&self) -> Option<LossCause> {
        match self {
            Purpose::Ended(cause) => Some(*cause),
            Purpose::Recount => None,
            Purpose::Unsubscribed { .. } => Some(LossCause::Unsubscribed),
        }
    }
}

impl Unread {
    pub(super) fn new(site: &Site) -> Unread {
        let pending = Pending {
            watch: Box::new(site.watch_removals()),
            counts: Counts::default(),
        };
        Unread {
            pending: Mutex::new(pending),
            pass: smol::lock::Mutex::new(()),
            wakeup: bounded(1),
        }
    }
}

impl SessionStore {
    /// Ends the mailbox and the subscriptions of a session, and counts the messages that waited for
    /// it. Returns how many of them are known without reading the log. A second call does nothing.
    pub(crate) fn discard(
        &self,
        mailbox: &Arc<Mailbox>,
        session: &Session,
        cause: LossCause,
    ) -> u64 {
        let mut progress = session.outbox.progress();
        // The backlog of an absent client includes the messages that were in flight to it.
        let in_flight = match mailbox.is_away() {
            true => 0,
            false => progress.count_in_flight(),
        };
        let queued = self.abandon(mailbox, session.filters(), in_flight, progress, cause);
        if queued.is_some() {
            self.leave_groups_for(Some(cause), mailbox.id, session.filters());
        }
        queued.unwrap_or(0)
    }

    /// Like `discard`, but for a group whose last session has left.
    pub(super) fn discard_group(&self, group: &Group, cause: LossCause) {
        let (returned, in_flight) = group.unsettled();
        // A member that unsubscribes still acknowledges the messages that it has.
        let held = returned
            + if cause == LossCause::Unsubscribed {
                0
            } else {
                in_flight
            };
        let filter = group.topic_filter();
        self.abandon(
            &group.mailbox,
            [&filter].into_iter(),
            held,
            group.progress(),
            cause,
        );
    }

    /// Closes a mailbox and counts its messages as dropped, or returns `None` if that was already
    /// done. `held` is the number of messages that have left the mailbox and are not acknowledged.
    fn abandon<'f>(
        &self,
        mailbox: &Arc<Mailbox>,
        filters: impl Iterator<Item = &'f Bytes>,
        held: u64,
        progress: Progress,
        cause: LossCause,
    ) -> Option<u64> {
        // Include all committed frames, since messages are acknowledged before they are dispatched.
        let committed = self.site.committed_index();
        let abandoned = mailbox.abandon(|| self.subscriptions.dispatching().max(committed))?;
        let counted = abandoned.counted() + held;
        self.count_ended(mailbox, cause, counted);
        if abandoned.needs_count() {
            let search = Search {
                purpose: Purpose::Ended(cause),
                filters: filters.cloned().collect(),
            };
            self.count_abandoned(mailbox.clone(), abandoned, progress, search);
        } else {
            self.subscriptions.leave(mailbox.id, filters);
        }
        Some(counted)
    }

    /// Counts gaps of unknown size for the messages that these filters matched before the removals.
    fn count_gaps(&self, filters: &[Bytes], missed: &Missed) {
        let first = |&topic| TopicPartition {
            topic,
            partition: 0,
        };
        let gone: Vec<_> = missed.topics.iter().map(first).collect();
        if missed.has_gap && !gone.is_empty() {
            self.router.count_gap(filters.iter(), &gone);
        }
    }

    fn count_ended(&self, mailbox: &Mailbox, cause: LossCause, count: u64) {
        if count == 0 {
            return;
        }
        self.router.dropped(cause, None, count);
        if !cause.is_chosen() && self.monitor.should_log(&mailbox.client_id, "dropped") {
            let name = name_of(mailbox);
            let description = cause.words();
            log::warn!("client {name}: {count} messages are dropped: {description}");
        }
    }

    fn count_abandoned(
        &self,
        mailbox: Arc<Mailbox>,
        abandoned: Abandoned,
        progress: Progress,
        search: Search,
    ) {
        self.queue_count(|counts| counts.handle_abandoned(mailbox, abandoned, progress, search));
    }

    /// Wakes the task if `queue` has left it a count. One that did not fit is given up.
    fn queue_count(&self, queue: impl FnOnce(&mut Counts<Arc<Mailbox>, Search>) -> Option<Count>) {
        let mut pending = self.poll_removals();
        let refused = queue(&mut pending.counts);
        if !pending.counts.ready().is_empty() {
            // If the channel is full, a wake-up is already pending.
            let _ = self.unread.wakeup.0.try_send(());
        }
        drop(pending);
        if let Some(count) = refused {
            self.give_up_count(&count);
        }
    }

    /// Records a gap of unknown size in the ledger, when the log cannot be read for a count.
    fn give_up_count(&self, count: &Count) {
        self.router.dropped(LossCause::SubscriberGap, None, 1);
        let search = count.search();
        if search.purpose.cause_of_end().is_some() {
            (self.subscriptions).leave(count.session().id, search.filters.iter());
        }
    }

    /// Handles the return of a session's client or a group's member. `session` is `None` for a
    /// group.
    pub(crate) fn attach(&self, mailbox: &Arc<Mailbox>, session: Option<&Session>) {
        let describe = || self.describe(mailbox, session);
        self.queue_count(|counts| counts.handle_connect(mailbox, describe));
    }

    /// Handles the departure of a session's client or a group's last member, and a backlog that
    /// was loaded from the log.
    pub(crate) fn detach(&self, mailbox: &Arc<Mailbox>) {
        lock(&self.unread.pending).counts.handle_offline(mailbox);
    }

    /// Whether the messages that a session lost by the last removal in a topic are counted.
    pub(crate) fn has_counted(&self, mailbox: &Mailbox, topic: TopicId) -> bool {
        let pending = self.poll_removals();
        pending.counts.has_counted(&mailbox.lock().log, topic)
    }

    /// The topics that lost records from `frame` on, in removals that are not counted for a
    /// session, each with the number of its last removal.
    pub(crate) fn uncounted_removals(&self, mailbox: &Mailbox, frame: u64) -> Vec<(TopicId, u64)> {
        let counts = &self.poll_removals().counts;
        let topics = counts.uncounted_topics(&mailbox.lock().log, frame);
        let with_number = |topic| (topic, counts.last_removal(topic));
        topics.into_iter().map(with_number).collect()
    }

    /// Locks the counts, and tells them of the new removals.
    fn poll_removals(&self) -> MutexGuard<'_, Pending> {
        let mut pending = lock(&self.unread.pending);
        let mut changed = (pending.watch)();
        if changed.is_empty() {
            return pending;
        }
        // A deletion names no last frame, but later frames have no records of its topic.
        let committed = self.site.committed_index();
        for to in changed.values_mut() {
            *to = committed.min(*to);
        }
        let table = self.site.topics();
        let topics_max = table.iter().count() + DELETED_TOPICS_MAX;
        (pending.counts).forget_deleted(topics_max, |id| table.by_id(id).is_some());
        let known = lock(&self.known);
        let mailboxes = known.values().map(|one| &one.mailbox);
        pending.counts.handle_removal(&changed, mailboxes);
        pending
    }

    /// Schedules a count of the offline backlogs whose exact size is unknown.
    fn schedule_uncounted(&self) {
        let mut pending = lock(&self.unread.pending);
        let known = lock(&self.known);
        let mailboxes = known.values().map(|one| &one.mailbox);
        pending.counts.schedule_uncounted(mailboxes);
    }

    /// What a recount has to know of a session. `session` is `None` for a group.
    fn describe(&self, mailbox: &Mailbox, session: Option<&Session>) -> Option<(Progress, Search)> {
        let (filters, progress) = match session {
            Some(session) => (
                session.filters().cloned().collect(),
                session.outbox.progress(),
            ),
            None => {
                let group = self.group_named(&mailbox.client_id)?;
                (vec![group.topic_filter()], group.progress())
            }
        };
        let purpose = Purpose::Recount;
        Some((progress, Search { purpose, filters }))
    }

    /// Runs the counts as they become due. Never returns.
    pub(crate) async fn run_counts(&self) {
        let mut search_at = Instant::now();
        loop {
            if Instant::now() >= search_at {
                search_at = Instant::now() + UNCOUNTED_INTERVAL;
                self.schedule_uncounted();
            }
            self.count_unread().await;
            let woken = async { self.unread.wakeup.1.recv().await.unwrap_or_default() };
            smol::future::or(woken, base::tick::next()).await;
        }
    }

    /// Runs all counts that are due now.
    pub(crate) async fn count_unread(&self) {
        let _pass = self.unread.pass.lock().await;
        let mut pass = Pass::default();
        while let Some(counts) = self.poll_pass(&mut pass) {
            self.count_all(counts).await;
        }
    }

    fn poll_pass(&self, pass: &mut Pass) -> Option<Vec<Count>> {
        self.poll_removals().counts.poll_pass(pass, |mailbox| {
            let known = lock(&self.known);
            let away = known.get(&mailbox.client_id)?.away.as_ref();
            self.describe(mailbox, away.map(|away| &away.session))
        })
    }

    async fn count_all(&self, mut counts: Vec<Count>) {
        if let Err(error) = self.read_for(&mut counts).await {
            log::warn!("messages that clients will not get cannot be counted: {error}");
            return counts.iter().for_each(|one| self.give_up_count(one));
        }
        for count in counts {
            self.finish(count).await;
        }
    }

    /// Reads each frame that any of the counts covers, once.
    async fn read_for(&self, counts: &mut [Count]) -> Result<(), FrameReadError> {
        let mut ranges: Vec<_> = counts.iter().flat_map(Count::ranges).collect();
        ranges.sort_unstable();
        let mut by_session: HashMap<u64, Vec<&mut Count>> = HashMap::new();
        for count in counts {
            by_session
                .entry(count.session().id)
                .or_default()
                .push(count);
        }
        let mut frames = self.site.frames(Some(0)).read_committed();
        for (from, to) in ranges {
            if frames.next_index() < from {
                let from_there = self.site.frames(Some(from));
                frames = from_there.reading(READ_BYTES).read_committed();
            }
            while frames.next_index() <= to {
                match frames.next_committed().await {
                    Ok(Some(frame)) => self.count_frame(&frame, &mut by_session),
                    Ok(None) => return Ok(()),
                    // The loss shows up as a difference, or is recorded as a gap when the count
                    // ends.
                    Err(FrameReadError::Gone { .. }) => {}
                    Err(error) => return Err(error),
                }
                smol::future::yield_now().await;
            }
        }
        Ok(())
    }

    fn count_frame(&self, frame: &CommittedFrame, counts: &mut HashMap<u64, Vec<&mut Count>>) {
        // For a single session, the search need not visit the subscriptions of all others.
        let only = match counts.len() {
            1 => counts.keys().next().copied(),
            _ => None,
        };
        let topics = self.site.topics();
        let is_public = |TopicPartition { topic, .. }| {
            topics.by_id(topic).is_none_or(|known| !known.is_internal())
        };
        let routes = self.router.routes_at(frame.index);
        for (first, batch) in frame.batches_from(LogPosition::start_of(frame.index), is_public) {
            let decoded = DecodedBatch::committed(&routes, &topics, frame, first, batch);
            let is_deleted = topics.by_id(first.partition.topic).is_none();
            for (position, record) in decoded.messages(false) {
                let subscriptions = &self.subscriptions;
                for receiver in subscriptions.receivers_of_record(position, &record, only) {
                    for count in counts.get_mut(&receiver.mailbox.id).into_iter().flatten() {
                        if self.is_for(count, position, &record) {
                            let bytes = record.delivery_bytes() as u64;
                            count.handle_message(position, bytes, is_deleted);
                        }
                    }
                }
            }
        }
    }

    /// Whether a message that matches a count's subscriptions belongs to it. After an UNSUBSCRIBE,
    /// another subscription of the session may still bring the message.
    fn is_for(&self, count: &Count, position: LogPosition, record: &MqttRecord) -> bool {
        let Purpose::Unsubscribed { session, before } = count.search().purpose else {
            return true;
        };
        let holder = count.session();
        position < before && !(self.subscriptions).has_outlasted(holder, session, position, record)
    }

    async fn finish(&self, count: Count) {
        let finished = self.poll_removals().counts.finish(count);
        let Some(Finished {
            session: mailbox,
            search,
            missed,
        }) = finished
        else {
            return;
        };
        self.count_gaps(&search.filters, &missed);
        if let Some(cause) = search.purpose.cause_of_end() {
            self.count_ended(&mailbox, cause, missed.messages);
            self.subscriptions.leave(mailbox.id, search.filters.iter());
        } else if missed.messages > 0 {
            let topics = missed.topics.into_iter().collect();
            self.count_removed(&mailbox, topics, missed.messages).await;
        }
    }

    async fn count_removed(&self, mailbox: &Mailbox, topics: Vec<TopicId>, count: u64) {
        // The ledger can name the topic only if no other one has lost records.
        let partition = match topics[..] {
            [topic] => Some(TopicPartition {
                topic,
                partition: 0,
            }),
            _ => None,
        };
        let cause = self.site.cause_of_removal(topics).await;
        self.router.dropped(cause, partition, count);
        if self.monitor.should_log(&mailbox.client_id, "removed") {
            let name = name_of(mailbox);
            let description = cause.words();
            log::warn!("client {name} will not get {count} messages: {description}");
        }
    }
}

/// The id of a client, or the filter of a group, formatted for log messages.
fn name_of(mailbox: &Mailbox) -> String {
    name(filter_of(&mailbox.client_id).unwrap_or(&mailbox.client_id))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::position::acknowledged::Checkpoint;
    use crate::position::backlog::Backlog;
    use crate::tests::backpressure::soon;
    use crate::tests::client::Door;
    use crate::tests::delivery::ledger;

    /// Lets the log report once that the topic `mqtt` has lost records up to a frame.
    fn report_removal(door: &Door, to: u64) {
        let mut removed = HashMap::from([(door.site.topics().get("mqtt").unwrap().id, to)]);
        let pending = &door.broker.hub.sessions.unread.pending;
        lock(pending).watch = Box::new(move || std::mem::take(&mut removed));
    }

    fn begin_due(sessions: &SessionStore) -> Vec<Count> {
        sessions.poll_pass(&mut Pass::TookReady).unwrap()
    }

    #[test]
    fn a_removal_during_the_first_count_of_a_backlog_is_a_gap() {
        let door = Door::open();
        door.subscribe_and_leave("hmi", "a", 1);
        let mut device = door.client("dev7");
        device.publish("a", "waits");
        let sessions = &door.broker.hub.sessions;
        let is_away = || lock(&sessions.known)[&b"hmi"[..]].away.is_some();
        soon("the client is away", is_away);
        // A message that is noted during the count would make it begin again.
        let is_noted = || sessions.subscriptions.next_frame() > door.site.committed_index();
        soon("the message is in the backlog", is_noted);
        let paused = smol::block_on(sessions.unread.pass.lock());
        let mailbox = lock(&sessions.known)[&b"hmi"[..]].mailbox.clone();
        mailbox.restore(Backlog::unknown(1, door.site.committed_index()));
        sessions.schedule_uncounted();
        let counts = begin_due(sessions);
        report_removal(&door, 1);
        smol::block_on(sessions.count_all(counts));
        drop(paused);
        let lines = ledger(&door, &mut device, 1);
        assert_eq!(lines, [(LossCause::SubscriberGap, "mqtt".to_owned(), 1)]);
    }

    #[test]
    fn a_job_that_another_gateway_finishes_during_a_count_is_not_counted_as_removed() {
        let door = Door::open();
        door.subscribe_and_leave("worker", "$share/workers/jobs", 1);
        let sessions = &door.broker.hub.sessions;
        let group = sessions.group(&Bytes::from_static(b"$share/workers/jobs"));
        soon("the group has no member", || group.mailbox.is_away());
        let mut planner = door.client("planner");
        planner.publish("jobs", "paint");
        soon("the job waits", || group.mailbox.waiting() == 1);
        let paused = smol::block_on(sessions.unread.pass.lock());
        let committed = door.site.committed_index();
        report_removal(&door, committed);
        let counts = begin_due(sessions);
        sessions.load_backlog(&group, &Checkpoint::new(committed + 1, std::iter::empty()));
        smol::block_on(sessions.count_all(counts));
        drop(paused);
        let lines = ledger(&door, &mut planner, 1);
        assert_eq!(lines, [(LossCause::SubscriberGap, "mqtt".to_owned(), 1)]);
    }
}
