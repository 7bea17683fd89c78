//! Imitates the dispatcher and the store of sessions, and tells the oracle what happens.

use std::collections::{HashMap, VecDeque};
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use edge_site::{Gauge, TopicId};
use fastrand::Rng;

use super::connection::{Connection, Hub, InFlight, Sent};
use super::log::{HERE, Log, Message, Record};
use super::oracle::{Oracle, Reader};
use crate::codec::packet::QoS;
use crate::message::Delivery;
use crate::payloads::Payloads;
use crate::position::acknowledged::Acknowledged;
use crate::position::backlog::{Backlog, BacklogLimits, SPANS_MAX};
use crate::position::counts::{self, Count, Finished, Pass};
use crate::position::mark::{MarkUpdate, Recorded, first_frame};
use crate::position::progress::Progress;
use crate::position::spool_cursor::{DroppedCopy, Since};
use crate::position::spooled_ranges::SpooledRanges;
use crate::separation::session::EarlyDelivery;
use crate::subscription::mailbox::{Contents, Mailbox, Source};
use crate::subscription::shared;

const MEMORY_BYTES: usize = 32 << 20;

/// What stays the same for a client during a run.
#[derive(Clone, Copy)]
pub(super) struct Settings {
    pub(super) is_group: bool,
    /// One bit for each MQTT topic that it subscribes to.
    pub(super) mqtt_topics: u8,
    pub(super) window: usize,
    pub(super) messages_max: u64,
}

#[derive(Clone, Copy)]
pub(super) struct Subscription {
    mqtt_topics: u8,
    /// It began after this frame.
    since: u64,
}

impl Subscription {
    pub(super) fn wants(&self, message: Message) -> bool {
        self.mqtt_topics & (1 << message.mqtt_topic) != 0
    }

    pub(super) fn matches(&self, record: &Record) -> bool {
        self.wants(record.message) && record.position.frame > self.since
    }
}

pub(super) struct Session {
    /// The index of its reader in the oracle.
    pub(super) reader: usize,
    pub(super) settings: Settings,
    pub(super) subscription: Subscription,
    pub(super) mailbox: Arc<Mailbox>,
    pub(super) sent: Sent,
    connection: Option<Connection>,
    /// The messages that were in flight at a disconnect, until a connection catches up.
    unanswered: Vec<InFlight>,
    /// Its position as last decided, and as the log has it.
    position: Recorded,
    stored_position: Recorded,
    floor: u64,
}

pub(super) type Counts = counts::Counts<Arc<Mailbox>, Search>;

/// Which messages a count looks for, and for whom.
pub(super) struct Search {
    reader: usize,
    subscription: Subscription,
    has_ended: bool,
}

/// How much of the memory for clients is free.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Memory {
    Plenty,
    /// Backlogs merge their spans.
    Short,
    /// Some messages fit into no queue, so that their sessions fall behind.
    Changing,
}

#[derive(Default)]
pub(super) struct Dispatcher {
    /// The last frame that it has dispatched.
    pub(super) frame: u64,
    /// The last proposal that it has dispatched from the log, and the last from the spool.
    pub(super) logged: u64,
    spooled: u64,
    numbers: SpooledRanges,
}

impl Dispatcher {
    /// The proposal of a record if that was dispatched from the spool, or else 0.
    pub(super) fn spooled_as(&self, record: &Record) -> u64 {
        match record.proposal <= self.spooled && self.numbers.contains(record.proposal) {
            true => record.proposal,
            false => 0,
        }
    }

    /// If a session has had this record from the spool, returns when.
    pub(super) fn early(&self, contents: &Contents, record: &Record) -> Option<EarlyDelivery> {
        contents.early_from_spool(self.spooled_as(record), &[record.message.mqtt_topic], HERE)
    }
}

pub(super) struct Gateway {
    pub(super) log: Log,
    pub(super) oracle: Oracle,
    pub(super) dispatcher: Dispatcher,
    pub(super) memory: Memory,
    sessions: Vec<Session>,
    mailbox_count: u64,
    /// The removals that the log has not reported yet.
    removed: HashMap<TopicId, u64>,
    counts: Counts,
    pass: Pass,
    /// The counts that the pass has taken, each with whether the log has been read for it.
    counting: VecDeque<(Count<Arc<Mailbox>, Search>, bool)>,
    /// The mark as last decided, and as the log has it.
    mark: u64,
    stored_mark: u64,
    payloads: Arc<Payloads>,
}

impl Gateway {
    pub(super) fn new(settings: &[Settings]) -> Gateway {
        let mut gateway = Gateway {
            log: Log::default(),
            oracle: Oracle::default(),
            dispatcher: Dispatcher::default(),
            memory: Memory::Plenty,
            sessions: Vec::new(),
            mailbox_count: 0,
            removed: HashMap::new(),
            counts: Counts::default(),
            pass: Pass::default(),
            counting: VecDeque::new(),
            mark: 0,
            stored_mark: 0,
            payloads: Payloads::new(&Arc::new(Gauge::new(MEMORY_BYTES))),
        };
        for settings in settings {
            let session = gateway.new_session(*settings);
            gateway.sessions.push(session);
        }
        gateway
    }

    /// Creates the session of a client that has just subscribed.
    fn new_session(&mut self, settings: Settings) -> Session {
        let subscription = Subscription {
            mqtt_topics: settings.mqtt_topics,
            since: self.dispatcher.frame,
        };
        Session {
            reader: self.oracle.add(subscription, settings.is_group),
            settings,
            subscription,
            mailbox: self.new_mailbox(settings),
            sent: Sent::new(settings.is_group),
            connection: Some(Connection::default()),
            unanswered: Vec::new(),
            position: Recorded::Mark,
            stored_position: Recorded::Mark,
            floor: 0,
        }
    }

    fn new_mailbox(&mut self, settings: Settings) -> Arc<Mailbox> {
        let client_id = match settings.is_group {
            true => shared::client_id(b"$share/workers/#"),
            false => Bytes::from_static(b"client"),
        };
        self.mailbox_count += 1;
        let payloads = self.payloads.clone();
        Arc::new(Mailbox::new(self.mailbox_count, client_id, payloads))
    }

    /// Dispatches the next committed frame. Returns false if there is none.
    pub(super) fn dispatch_frame(&mut self, rng: &mut Rng) -> bool {
        if self.dispatcher.frame == self.log.committed {
            return false;
        }
        let dispatcher = &mut self.dispatcher;
        dispatcher.frame += 1;
        let records: Vec<Record> = self.log.read(dispatcher.frame, dispatcher.frame).collect();
        for record in &records {
            self.deliver(record, rng);
        }
        let dispatcher = &mut self.dispatcher;
        dispatcher.logged = self.log.last_proposal_in(dispatcher.frame);
        true
    }

    fn deliver(&mut self, record: &Record, rng: &mut Rng) {
        let used_bytes = match self.memory {
            Memory::Plenty => 0,
            Memory::Short => MEMORY_BYTES / 2,
            Memory::Changing => [0, MEMORY_BYTES][rng.usize(..2)],
        };
        self.payloads.doors().add(used_bytes);
        let counted_readers = self.counted_readers();
        for session in &self.sessions {
            if !session.subscription.matches(record) {
                continue;
            }
            let limits = BacklogLimits {
                messages_max: session.settings.messages_max,
                bytes_max: u64::MAX,
            };
            let mailbox = &session.mailbox;
            match mailbox.note([(record.position, 1)].into_iter(), &limits) {
                Some(0) => {}
                Some(dropped) => {
                    let first_left = mailbox.lock().log.unread_from().unwrap().frame;
                    let reader = &mut self.oracle.0[session.reader];
                    reader.handle_dropped(dropped, first_left);
                    if counted_readers.contains(&session.reader) {
                        // The count that is under way may cover them, too.
                        let older = self.log.records.iter();
                        let older = older.take_while(|it| it.position.frame < first_left);
                        older.for_each(|it| reader.allow_surplus(it.message));
                    }
                }
                None => {
                    let delivery = Delivery {
                        qos: QoS::AtLeastOnce,
                        position: Some(record.position),
                        ..Delivery::default()
                    };
                    let source = Source::Log(record.position);
                    let _ = mailbox.push_all([(source, delivery)].into_iter());
                }
            }
        }
        self.payloads.doors().sub(used_bytes);
    }

    /// Dispatches all committed frames, and then the next proposal of the spool.
    pub(super) fn dispatch_spool(&mut self, rng: &mut Rng) {
        if !self.log.has_spooled() && !self.log.is_cut_off {
            return;
        }
        while self.dispatch_frame(rng) {}
        let dispatcher = &mut self.dispatcher;
        let after = dispatcher.spooled.max(dispatcher.logged);
        let Some((number, messages)) = self.log.spool.iter().find(|it| it.0 > after) else {
            return;
        };
        dispatcher.spooled = *number;
        dispatcher.numbers.push(*number);
        for message in messages {
            for session in &self.sessions {
                if session.subscription.wants(*message) {
                    session.mailbox.note_spooled(*number);
                }
            }
        }
    }

    pub(super) fn connect(&mut self, index: usize) {
        if self.sessions[index].connection.is_some() {
            return;
        }
        self.poll_removals();
        let session = &mut self.sessions[index];
        let refused =
            (self.counts).handle_connect(&session.mailbox, || Some(session.describe(false)));
        assert!(refused.is_none());
        session.connection = Some(Connection::default());
    }

    pub(super) fn disconnect(&mut self, index: usize) {
        let session = &mut self.sessions[index];
        let Some(connection) = session.connection.take() else {
            return;
        };
        if session.settings.is_group {
            session.unanswered.clear();
        }
        connection.allow_repeats(&mut self.oracle.0[session.reader], &self.log);
        let in_flight = connection.close(session, self.dispatcher.frame);
        session.unanswered.extend(in_flight);
        for position in session.unanswered.iter().filter_map(|it| it.position) {
            let record = self.log.record_at(position);
            self.oracle.0[session.reader].handle_unanswered(&record, &self.log);
        }
        self.counts.handle_offline(&session.mailbox);
    }

    pub(super) fn send(&mut self, index: usize) {
        self.step(index, Connection::step);
    }

    pub(super) fn send_newest(&mut self, index: usize) {
        self.step(index, Connection::send_newest);
    }

    fn step(&mut self, index: usize, step: fn(&mut Connection, &mut Session, &mut Hub)) {
        let Some(mut connection) = self.sessions[index].connection.take() else {
            return;
        };
        self.poll_removals();
        let session = &mut self.sessions[index];
        let mut hub = Hub {
            log: &self.log,
            dispatcher: &self.dispatcher,
            counts: &self.counts,
            reader: &mut self.oracle.0[session.reader],
        };
        if connection.in_flight.len() < session.settings.window {
            step(&mut connection, session, &mut hub);
            (session.mailbox.lock().log).handle_in_flight(connection.cursor(session));
        }
        session.connection = Some(connection);
        if session.mailbox.lock().log.is_live() {
            session.unanswered.clear();
        }
    }

    pub(super) fn acknowledge(&mut self, index: usize, rng: &mut Rng) {
        let session = &mut self.sessions[index];
        let Some(mut connection) = session.connection.take() else {
            return;
        };
        // A client acknowledges in order, but the workers of a group do not.
        let at = match session.settings.is_group {
            true => rng.usize(..connection.in_flight.len().max(1)),
            false => 0,
        };
        if let Some(in_flight) = connection.in_flight.remove(at) {
            session.sent.acknowledge(&in_flight);
            self.oracle.0[session.reader].handle_received(in_flight.message);
            (session.mailbox.lock().log).handle_in_flight(connection.cursor(session));
        }
        session.connection = Some(connection);
    }

    pub(super) fn acknowledge_late(&mut self, index: usize) {
        let session = &mut self.sessions[index];
        if !session.settings.is_group || session.connection.is_some() {
            return;
        }
        if let Some(in_flight) = session.unanswered.pop() {
            session.sent.acknowledge(&in_flight);
            if let Some(at) = in_flight.position {
                session.mailbox.lock().log.handle_finished_late(at.frame);
            }
            self.oracle.0[session.reader].handle_received(in_flight.message);
        }
    }

    /// Replaces the session of an offline client by a new one.
    pub(super) fn clean_start(&mut self, index: usize, rng: &mut Rng) {
        // Messages that are still in a spool are not counted for a session that ends.
        if self.sessions[index].connection.is_some()
            || self.log.is_cut_off
            || self.log.has_spooled()
        {
            return;
        }
        while self.dispatch_frame(rng) {}
        self.poll_removals();
        let session = &self.sessions[index];
        let abandoned = session.mailbox.abandon(|| self.log.committed).unwrap();
        self.oracle.0[session.reader].handle_ended(abandoned.counted(), self.log.committed);
        let (progress, search) = session.describe(true);
        let mailbox = session.mailbox.clone();
        let refused = (self.counts).handle_abandoned(mailbox, abandoned, progress, search);
        assert!(refused.is_none());
        self.sessions[index] = self.new_session(session.settings);
    }

    pub(super) fn remove(&mut self, topic: TopicId, to: u64) {
        let removed = self.log.remove(topic, to);
        let Some(last) = removed.last() else { return };
        self.removed.insert(topic, last.position.frame);
        // The newest message of a topic may be among them.
        self.oracle
            .0
            .iter_mut()
            .for_each(Reader::handle_interrupted);
        for reader in self.counted_readers() {
            // A count that is under way misses them, even if the client has had them meanwhile.
            for record in &removed {
                self.oracle.0[reader].allow_surplus(record.message);
            }
        }
    }

    fn poll_removals(&mut self) {
        let removed = std::mem::take(&mut self.removed);
        if !removed.is_empty() {
            let mailboxes = self.sessions.iter().map(|it| &it.mailbox);
            self.counts.handle_removal(&removed, mailboxes);
        }
    }

    /// The readers for which a count has begun.
    fn counted_readers(&self) -> Vec<usize> {
        let counting = self.counting.iter().map(|(count, _)| count);
        let begun = counting.chain(self.counts.ready());
        begun.map(|count| count.search().reader).collect()
    }

    /// Takes counts from the core, reads the log for one, or finishes one. Returns false if nothing
    /// is left to do.
    pub(super) fn count(&mut self, looks_for_uncounted: bool) -> bool {
        self.poll_removals();
        let sessions = &self.sessions;
        if looks_for_uncounted {
            (self.counts).schedule_uncounted(sessions.iter().map(|it| &it.mailbox));
        }
        let session_of =
            |mailbox: &Arc<Mailbox>| sessions.iter().find(|it| it.mailbox.id == mailbox.id);
        if let Some((count, _)) = self.counting.pop_front_if(|(_, is_read)| *is_read) {
            if let Some(finished) = self.counts.finish(count) {
                self.write_ledger(finished);
            }
        } else if let Some((count, is_read)) = self.counting.front_mut() {
            // A group keeps its mailbox when it moves, but gets another subscription.
            let session = session_of(count.session());
            let subscription = session.map_or(count.search().subscription, |it| it.subscription);
            for record in self.log.read(0, self.log.committed) {
                if subscription.matches(&record) {
                    count.handle_message(record.position, 1, false);
                }
            }
            *is_read = true;
        } else {
            let describe = |mailbox: &_| Some(session_of(mailbox)?.describe(false));
            let Some(counts) = self.counts.poll_pass(&mut self.pass, describe) else {
                self.pass = Pass::default();
                return self.counts.has_due() || !self.counts.ready().is_empty();
            };
            (self.counting).extend(counts.into_iter().map(|count| (count, false)));
        }
        true
    }

    fn write_ledger(&mut self, Finished { search, missed, .. }: Finished<Arc<Mailbox>, Search>) {
        let reader = &mut self.oracle.0[search.reader];
        if search.has_ended {
            reader.handle_ended(missed.messages, self.log.committed);
        } else {
            reader.handle_removed(missed.messages);
        }
        if missed.has_gap {
            for topic in missed.topics {
                reader.handle_gap(topic, &self.log);
            }
        }
    }

    pub(super) fn note_positions(&mut self) {
        let mut update = MarkUpdate::begin(self.mark, self.dispatcher.frame + 1).unwrap();
        for session in &mut self.sessions {
            session.position = update.handle_session(session.mailbox.first_frame(), session.floor);
        }
        self.mark = update.mark();
        if !self.log.is_cut_off {
            self.stored_mark = self.mark;
            for session in &mut self.sessions {
                session.stored_position = session.position;
            }
        }
    }

    /// Drops the copy of an offline client's session, which the leader has taken over, and loads
    /// it.
    pub(super) fn reload(&mut self, index: usize) {
        let session = &mut self.sessions[index];
        if session.connection.is_some() || session.settings.is_group {
            return;
        }
        let next_frame = self.dispatcher.frame + 1;
        let filter = Bytes::from_static(b"#");
        let since = Since {
            frame: session.subscription.since,
            proposal: 0,
        };
        let copy = DroppedCopy {
            position: session.mailbox.first_frame().unwrap_or(next_frame),
            filters: HashMap::from([(filter.clone(), since)]),
        };
        session.mailbox.close();
        let mut spooled = session.mailbox.take_cursor();
        let mut known_position = None;
        if let Some(spooled) = &mut spooled {
            known_position = copy.resume(&mut spooled.cursor, &[(filter, since.frame)]);
        }
        session.floor = session.stored_position.own().unwrap_or(self.stored_mark);
        session.stored_position = Recorded::Own(session.floor);
        self.load(index, known_position.unwrap_or(0));
        if let Some(spooled) = spooled {
            let mailbox = &self.sessions[index].mailbox;
            mailbox.continue_cursor(*spooled);
            mailbox.floor.set(self.sessions[index].floor);
            mailbox.continue_cursor_at(mailbox.first_frame().unwrap_or(next_frame));
        }
    }

    /// Lets another gateway finish some jobs of a group that has no worker here, and then watches
    /// the group from that gateway's checkpoint on.
    pub(super) fn move_group(&mut self, index: usize, rng: &mut Rng) {
        let session = &mut self.sessions[index];
        let Sent::Group(here) = &mut session.sent else {
            return;
        };
        if session.connection.is_some() || self.log.is_cut_off {
            return;
        }
        let next_frame = self.dispatcher.frame + 1;
        let first = session.mailbox.first_frame().unwrap_or(next_frame);
        let first = first.max(session.floor);
        let mut there = Acknowledged::default();
        there.merge(&here.checkpoint(first));

        // The other gateway has no count of the backlog, and knows nothing of this one's spool.
        let reader = &mut self.oracle.0[session.reader];
        reader.handle_loaded();
        for record in &self.log.records {
            if record.is_removed && record.position.frame >= first {
                reader.handle_gap(record.position.partition.topic, &self.log);
            }
        }
        let read_to = rng.u64(..=self.log.committed);
        let mut resume_at = first.max(read_to + 1);
        for record in self.log.read(first, read_to) {
            if !session.subscription.matches(&record) || !there.handle_read(record.position) {
                continue;
            }
            reader.handle_sent_from_log(&record);
            reader.allow_repeat(record.message);
            if rng.u8(..4) > 0 {
                there.handle_finished(record.position);
                reader.handle_received(record.message);
                // This gateway may have yet to note it in the backlog.
                reader.allow_surplus(record.message);
            } else {
                resume_at = resume_at.min(record.position.frame);
            }
        }
        here.merge(&there.checkpoint(resume_at));

        session.mailbox.lock().log.handle_stop_serving();
        session.mailbox.restore(Backlog::default());
        session.subscription.since = resume_at - 1;
        session.floor = resume_at;
        session.stored_position = Recorded::Own(resume_at);
        let dispatcher = &self.dispatcher;
        (session.mailbox).add_unscanned_proposals(dispatcher.logged + 1, dispatcher.spooled);
        (session.mailbox).prepend_unscanned(resume_at, || dispatcher.frame);
        self.counts.handle_offline(&session.mailbox);
    }

    /// Loads a session from the log. Its client is known to have the frames before
    /// `known_position`.
    fn load(&mut self, index: usize, known_position: u64) {
        let mailbox = self.new_mailbox(self.sessions[index].settings);
        let session = &mut self.sessions[index];
        let since = std::iter::once(session.subscription.since);
        let first = first_frame(session.stored_position.own(), self.mark, since);
        let first = first.max(known_position);
        mailbox.restore(Backlog::default());
        mailbox.add_unscanned_proposals(self.dispatcher.logged + 1, self.dispatcher.spooled);
        mailbox.prepend_unscanned(first, || self.dispatcher.frame);
        self.counts.handle_offline(&mailbox);
        session.mailbox = mailbox;
        session.sent = Sent::new(session.settings.is_group);
        session.connection = None;
        session.unanswered.clear();
        session.position = session.stored_position;
        self.oracle.0[session.reader].handle_loaded();
        // The new copy does not know which of these were delivered or counted.
        for record in &self.log.records {
            if record.position.frame >= first {
                self.oracle.0[session.reader].allow_surplus(record.message);
            }
        }
    }

    /// Stops the gateway in order, and starts it.
    pub(super) fn restart(&mut self, rng: &mut Rng) {
        for index in 0..self.sessions.len() {
            self.disconnect(index);
        }
        while self.count(false) {}
        self.mark = self.mark.max(self.dispatcher.frame);
        self.note_positions();
        self.start(self.log.committed, rng);
    }

    /// Cuts the power. After a blackout of the whole site, the gateway is alone at first, and does
    /// not know that its last frames were committed.
    pub(super) fn crash(&mut self, rng: &mut Rng) {
        self.poll_removals();
        let mut uncounted = self.counted_readers();
        for session in &self.sessions {
            let first = session.mailbox.first_frame().unwrap_or(u64::MAX);
            let topics = (self.counts).uncounted_topics(&session.mailbox.lock().log, first);
            if !topics.is_empty() {
                uncounted.push(session.reader);
            }
        }
        for reader in uncounted {
            self.oracle.0[reader].handle_lost_count(&self.log);
        }
        if rng.bool() {
            self.log.cut_off();
            self.start(self.dispatcher.frame, rng);
        } else {
            self.start(self.log.committed, rng);
        }
    }

    fn start(&mut self, committed: u64, rng: &mut Rng) {
        self.log.handle_start(committed);
        self.dispatcher = Dispatcher {
            frame: committed,
            logged: self.log.last_proposal_in(committed),
            ..Dispatcher::default()
        };
        self.removed.clear();
        self.counts = Counts::default();
        self.pass = Pass::default();
        self.counting.clear();
        self.mark = self.stored_mark;
        for index in 0..self.sessions.len() {
            self.load(index, 0);
            let session = &mut self.sessions[index];
            session.floor = session.stored_position.own().unwrap_or(0);
            for record in &self.log.records {
                if record.position.frame > committed {
                    self.oracle.0[session.reader].allow_late(record.message);
                }
            }
            // A client can connect before the scan at the start has found its messages.
            if rng.bool() {
                let mut found = Backlog::default();
                for record in self.log.read(0, committed) {
                    if session.subscription.matches(&record) {
                        found.note(record.position.frame, 1, SPANS_MAX);
                    }
                }
                session.mailbox.refine(committed, found);
            }
        }
    }

    /// Ends all faults, and lets the clients take whatever waits for them.
    pub(super) fn settle(&mut self, rng: &mut Rng) {
        self.log.heal();
        while self.log.commit_spooled() {}
        while self.dispatch_frame(rng) {}
        for index in 0..self.sessions.len() {
            self.connect(index);
            let mut steps = 0;
            while !self.sessions[index].is_idle() {
                self.send(index);
                self.send_newest(index);
                self.acknowledge(index, rng);
                steps += 1;
                assert!(steps < 1000, "session {index} is stuck: {self}");
            }
        }
        while self.count(true) {}
    }
}

impl Session {
    fn describe(&self, has_ended: bool) -> (Progress, Search) {
        let search = Search {
            reader: self.reader,
            subscription: self.subscription,
            has_ended,
        };
        (self.sent.progress(), search)
    }

    fn is_idle(&self) -> bool {
        let contents = self.mailbox.lock();
        let is_waiting = contents.queued() > 0 || contents.first_spooled().is_some();
        let is_sending = self.connection.as_ref().is_some_and(Connection::is_sending);
        contents.log.is_live() && !is_waiting && !is_sending && self.sent.is_settled()
    }
}

impl fmt::Display for Gateway {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Dispatcher { frame, logged, .. } = self.dispatcher;
        let committed = self.log.committed;
        write!(f, "frame {frame} of {committed}, proposal {logged}")?;
        for session in &self.sessions {
            let contents = session.mailbox.lock();
            let log = &contents.log;
            let spans: Vec<_> = log.backlog().spans_until(u64::MAX).collect();
            let state = match session.connection {
                None => "away",
                Some(_) if log.is_live() => "live",
                Some(_) => "behind",
            };
            let messages = log.backlog().messages();
            write!(f, " | reader {} is {state}", session.reader)?;
            write!(f, ", {messages} in {spans:?}")?;
        }
        Ok(())
    }
}
