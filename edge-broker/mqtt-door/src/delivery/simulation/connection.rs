//! Imitates the task that sends a session's messages: `connection/outbound.rs` for a client,
//! `delivery/shared.rs` for a group, and `delivery/catch_up.rs` for both.

use std::collections::VecDeque;

use bytes::Bytes;
use edge_site::LogPosition;

use super::gateway::{Counts, Dispatcher, Session};
use super::log::{Log, Message, Record};
use super::oracle::Reader;
use crate::codec::packet::QoS;
use crate::message::Lease;
use crate::position::acknowledged::Acknowledged;
use crate::position::log_cursor::{NextRead, Reading};
use crate::position::progress::Progress;
use crate::protocol::{self, Sending};
use crate::separation::session::search::Search;
use crate::separation::session::{Cause, PendingRepeats};

/// What a session remembers of the messages that it has sent.
pub(super) enum Sent {
    Client(Box<protocol::Session>),
    Group(Acknowledged),
}

impl Sent {
    pub(super) fn new(is_group: bool) -> Sent {
        match is_group {
            true => Sent::Group(Acknowledged::default()),
            false => Sent::Client(Box::new(protocol::Session::new(Bytes::new(), u32::MAX))),
        }
    }

    pub(super) fn progress(&self) -> Progress {
        match self {
            Sent::Client(session) => session.outbox.progress(),
            Sent::Group(acknowledged) => acknowledged.progress(),
        }
    }

    fn repeats(&mut self) -> Option<&mut PendingRepeats> {
        match self {
            Sent::Client(session) => session.repeats.as_deref_mut(),
            Sent::Group(_) => None,
        }
    }

    fn repeats_from(&self) -> Option<u64> {
        match self {
            Sent::Client(session) => session.repeats_from(),
            Sent::Group(_) => None,
        }
    }

    /// Whether the client is owed no message.
    pub(super) fn is_settled(&self) -> bool {
        self.repeats_from().is_none()
    }

    /// Returns the packet id under which a message is sent, or `None` if the client has it.
    fn send(&mut self, position: Option<LogPosition>) -> Option<u16> {
        match self {
            Sent::Client(session) => match session.outbox.send(position, QoS::AtLeastOnce, None) {
                Sending::Now { pkid, .. } => Some(pkid),
                Sending::Never => None,
                other => panic!("no packet id is shared, but the outbox says {other:?}"),
            },
            Sent::Group(acknowledged) => {
                let is_due = position.is_none_or(|at| acknowledged.handle_read(at));
                is_due.then_some(0)
            }
        }
    }

    pub(super) fn acknowledge(&mut self, message: &InFlight) {
        message.lease.iter().for_each(Lease::done);
        if let Some((repeats, number)) = self.repeats().zip(message.repeat) {
            repeats.handle_settled(message.message.topic(), number);
        }
        match (self, message.position) {
            (Sent::Client(session), _) => session.outbox.acknowledge(message.pkid),
            (Sent::Group(acknowledged), Some(at)) => acknowledged.handle_finished(at),
            (Sent::Group(_), None) => {}
        }
    }

    fn handle_caught_up(&mut self) {
        if let Sent::Client(session) = self {
            session.outbox.caught_up(u64::MAX, None);
        }
    }
}

/// A message that was sent and is not acknowledged.
pub(super) struct InFlight {
    pub(super) message: Message,
    /// A message from the log has a position, and one from the spool has a lease.
    pub(super) position: Option<LogPosition>,
    lease: Option<Lease>,
    /// The number of the pending repeat that it answers, if it is sent again.
    repeat: Option<u64>,
    pkid: u16,
}

#[derive(Default)]
pub(super) struct Connection {
    /// How far the session has read the log, while it catches up.
    reading: Option<Reading>,
    /// The messages of the frame that was read last, which are still to be sent.
    found: VecDeque<Record>,
    /// The same for the proposal that was read last.
    spooled: VecDeque<(Message, Lease)>,
    pub(super) in_flight: VecDeque<InFlight>,
}

/// What a connection sees of the rest of the gateway during one step.
pub(super) struct Hub<'a> {
    pub(super) log: &'a Log,
    pub(super) dispatcher: &'a Dispatcher,
    pub(super) counts: &'a Counts,
    pub(super) reader: &'a mut Reader,
}

impl Connection {
    /// Sends one message, or reads one frame or proposal.
    pub(super) fn step(&mut self, session: &mut Session, hub: &mut Hub) {
        if let Some((message, lease)) = self.spooled.pop_front() {
            // The backlog counts it, too, when its frame is committed.
            hub.reader.allow_surplus(message);
            self.send(session, hub, message, None, Some(lease));
            (session.sent.repeats().into_iter())
                .for_each(|it| it.handle_in_order(message.topic(), None));
        } else if let Some(record) = self.found.pop_front() {
            self.send_logged(session, hub, &record);
        } else if self.reading.is_some() {
            self.catch_up(session, hub);
        } else if !self.send_queued(session, hub) {
            self.start_reading(session, hub);
        }
    }

    /// Looks up the newest message for the oldest pending repeat, and sends it if it is owed.
    pub(super) fn send_newest(&mut self, session: &mut Session, hub: &mut Hub) {
        let Some(repeats) = session.sent.repeats() else {
            return;
        };
        repeats.advance();
        let Some((topic, repeat)) = repeats.open().min_by_key(|(_, repeat)| repeat.number) else {
            return;
        };
        let (number, mut search) = (repeat.number, Search::new(topic, repeat.clone()));
        let records = hub.log.read(0, hub.log.committed);
        for record in records.filter(|it| it.message.topic() == topic) {
            let message = record.candidate(hub.dispatcher.spooled_as(&record) > 0);
            search.handle_message(message, || session.subscription.matches(&record));
        }
        let newest = search.owed().map(|at| hub.log.record_at(at));
        let Some(newest) = newest.filter(|it| session.subscription.matches(it)) else {
            return repeats.handle_settled(topic, number);
        };
        repeats.handle_answered(topic);
        (session.mailbox.lock()).note_resent_from(newest.position.frame);
        hub.reader.handle_sent_again(newest.message);
        self.in_flight.push_back(InFlight {
            message: newest.message,
            position: None,
            lease: None,
            repeat: Some(number),
            // The outbox would make a message of the log wait for its packet id.
            pkid: 0,
        });
    }

    /// Sends a record of the log, unless the client has had it from the spool.
    fn send_logged(&mut self, session: &mut Session, hub: &mut Hub, record: &Record) {
        let (message, frame) = (record.message, record.position.frame);
        let early = hub.dispatcher.early(&session.mailbox.lock(), record);
        if early.is_none() {
            self.send(session, hub, message, Some(record.position), None);
        }
        let Sent::Client(client) = &mut session.sent else {
            return;
        };
        let cause = Cause::new(frame, record.late().as_ref(), client.outbox.last_frame());
        let repeats = client.repeats.get_or_insert_default();
        match (early, record.seen) {
            (Some(early), _) => repeats.handle_skipped(message.topic(), early, cause),
            (None, Some(_)) => repeats.handle_late(message.topic(), message.payload(), cause),
            (None, None) => repeats.handle_in_order(message.topic(), Some(frame)),
        }
    }

    fn send(
        &mut self,
        session: &mut Session,
        hub: &mut Hub,
        message: Message,
        position: Option<LogPosition>,
        lease: Option<Lease>,
    ) {
        if let Some(pkid) = session.sent.send(position) {
            match position {
                Some(at) => (hub.reader).handle_sent_from_log(&hub.log.record_at(at)),
                None => hub.reader.handle_sent_from_spool(message),
            }
            self.in_flight.push_back(InFlight {
                message,
                position,
                lease,
                repeat: None,
                pkid,
            });
        }
    }

    /// Whether any message was read or sent, and is not acknowledged.
    pub(super) fn is_sending(&self) -> bool {
        self.found.len() + self.spooled.len() + self.in_flight.len() > 0
    }

    /// The oldest frame with a message that was read or sent, and is not acknowledged.
    pub(super) fn cursor(&self, session: &Session) -> Option<u64> {
        let sent = match &session.sent {
            Sent::Client(client) => client.outbox.cursor(),
            Sent::Group(_) => self.in_flight.iter().filter_map(|it| it.position).min(),
        };
        let found = self.found.front().map(|record| record.position);
        let frames = found.into_iter().chain(sent).map(|at| at.frame);
        frames.chain(session.sent.repeats_from()).min()
    }

    /// Takes the next message from the mailbox's queue. Returns false if none is due.
    fn send_queued(&mut self, session: &mut Session, hub: &mut Hub) -> bool {
        let mut contents = session.mailbox.lock();
        if contents.next_qos(None).is_none() {
            return false;
        }
        let position = contents.pop().unwrap().position.unwrap();
        drop(contents);
        self.send_logged(session, hub, &hub.log.record_at(position));
        true
    }

    /// Begins to catch up from the log, or else takes the next proposal from the spool.
    fn start_reading(&mut self, session: &mut Session, hub: &mut Hub) {
        let mut contents = session.mailbox.lock();
        if !contents.has_spooled_in_flight() {
            self.reading = session.mailbox.reads_from(&mut contents).map(Reading::new);
            if self.reading.is_some() {
                return;
            }
            session.sent.handle_caught_up();
        }
        let logged = hub.dispatcher.logged;
        contents.pass_spooled(logged);
        let has_all_frames = hub.dispatcher.frame == hub.log.committed;
        let Some(number) = contents.next_spooled().filter(|_| has_all_frames) else {
            return;
        };
        let mut later = hub.log.spool.iter().filter(|(other, _)| *other >= number);
        let (next, messages) = later.next().unwrap();
        if *next > number {
            return contents.pass_spooled(next - 1);
        }
        let in_flight = contents.take_spooled(number, logged);
        contents.note_taken(hub.dispatcher.frame + 1, 0);
        hub.reader.handle_taken(hub.dispatcher.frame);
        for &message in messages {
            if session.subscription.wants(message) {
                self.spooled.push_back((message, in_flight.lease(number)));
            }
        }
    }

    fn catch_up(&mut self, session: &mut Session, hub: &mut Hub) {
        let mailbox = &session.mailbox;
        let reading = self.reading.as_mut().unwrap();
        let mut contents = mailbox.lock();
        if contents.has_spooled_in_flight() {
            return;
        }
        let next = mailbox.handle_read(&mut contents, reading, hub.dispatcher.frame);
        drop(contents);
        match next {
            NextRead::Live => {
                self.reading = None;
                session.sent.handle_caught_up();
            }
            NextRead::CheckRemovals { from } => {
                for topic in hub.counts.uncounted_topics(&mailbox.lock().log, from) {
                    hub.reader.handle_gap(topic, hub.log);
                }
            }
            NextRead::Seek | NextRead::Continue => self.read_frame(session, hub),
        }
    }

    fn read_frame(&mut self, session: &Session, hub: &mut Hub) {
        let reading = self.reading.as_mut().unwrap();
        let frame = reading.passed() + 1;
        // The log reports a removal only with the last frame that it took.
        for topic in hub.counts.uncounted_topics(&session.mailbox.lock().log, 0) {
            if hub.log.taken.get(&topic) == Some(&frame) {
                hub.reader.handle_gap(topic, hub.log);
            }
        }
        for record in hub.log.read(frame, frame) {
            if record.position >= reading.from() && session.subscription.matches(&record) {
                reading.handle_message();
                self.found.push_back(record);
            }
        }
        reading.handle_passed(frame);
    }

    /// Tells the oracle which messages may come again if the connection ends now.
    pub(super) fn allow_repeats(&self, reader: &mut Reader, log: &Log) {
        reader.handle_disconnect();
        for unacknowledged in &self.in_flight {
            match unacknowledged.position {
                Some(at) => reader.handle_log_interrupted(&log.record_at(at), log),
                None if unacknowledged.repeat.is_some() => reader.handle_interrupted(),
                None => reader.handle_spool_interrupted(unacknowledged.message, log),
            }
        }
        if let Some((unsent, _)) = self.spooled.front() {
            reader.handle_spool_interrupted(*unsent, log);
        }
    }

    /// Ends the connection. Returns the messages from the log that were in flight.
    pub(super) fn close(self, session: &mut Session, dispatching: u64) -> Vec<InFlight> {
        let mut found: Vec<LogPosition> = self.found.iter().map(|it| it.position).collect();
        let unacknowledged = match &mut session.sent {
            Sent::Client(client) => {
                client.park();
                client.outbox.frames().collect()
            }
            Sent::Group(acknowledged) => {
                let progress = acknowledged.progress();
                found.retain(|at| progress.lacks(*at));
                acknowledged.unload()
            }
        };
        let frames = found.iter().map(|at| at.frame).chain(unacknowledged);
        let passed = self.reading.map_or(0, |reading| reading.passed());
        session.mailbox.leave(frames, passed, || dispatching);
        (session.mailbox.lock().log).handle_in_flight(session.sent.repeats_from());
        let in_flight = self.in_flight.into_iter();
        in_flight.filter(|it| it.position.is_some()).collect()
    }
}
