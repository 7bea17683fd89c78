//! The judge of a year. It knows what clients sent and got, and the true time. It fails a test when
//! it hears something that a gateway must not do.
//!
//! Each acknowledged message reaches each of its readers, waits, or is in the ledger for a cause
//! that is true. The ledger has counts and no messages, so it is held between two bounds: it counts
//! at least what readers have missed, and at most what they lack for the cause that it names.
//! Drops for lack of space may grow only while the uplinks' backlog can fill the smallest log.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use serde_json::Value;
use test_support::control::{ACKS_STORED_MS, Moment};

use crate::streams::{CONTROL, Reader, Stream};

const MINUTE_MS: i64 = 60_000;
const DAY_MS: i64 = 24 * 60 * MINUTE_MS;

/// The default life of records, of sessions that are away, and of the offsets of idle groups.
const KEPT_MS: i64 = 7 * DAY_MS;

/// Expiry intervals are whole seconds, and a command is rounded twice.
const EARLY_MS_MAX: i64 = 2000;

/// A busy machine may take so long to carry a message that had not expired yet.
const LATE_MS_MAX: i64 = 2 * MINUTE_MS;

/// An uplink's progress and the count of a drop reach the log as soon as acknowledgements do.
const PROGRESS_STORED_MS: i64 = ACKS_STORED_MS;

/// A moment by three clocks that no gateway sees.
#[derive(Clone, Copy, Debug, Default)]
pub struct Time {
    /// The true time since the year began.
    pub true_ms: i64,
    /// The part of it in which a gateway of the site ran. Only that makes things older.
    pub ran_ms: i64,
    /// The part of it that was not skipped. Only in that can a gateway work.
    pub real_ms: i64,
}

/// Whether readers are to get a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Due {
    Yes,
    /// Its sender had no answer.
    Perhaps,
    /// The rule holds it back, or it is a command that had expired at central.
    No,
}

/// The dates that the site's machines show, from the best case to the worst.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Dates {
    #[default]
    Right,
    /// All are wrong alike. A message may outlive its expiry interval, but not expire early.
    Wrong,
    /// They differ. The manual allows a message to expire early or late by that difference.
    Different,
}

struct Message {
    stream: Stream,
    bytes: usize,
    expiry_ms: Option<i64>,
    /// The worst dates while a reader waited for it.
    dates: Dates,
    due: Due,
    sent: Time,
    /// When its sender learned that the site has it.
    stored: Option<Time>,
}

/// One message on its way to one reader.
struct Delivery {
    number: usize,
    reader: Reader,
    state: State,
    /// It may have been on the wire while time was skipped, so its arrival has no known time.
    was_in_flight: bool,
    /// The session got it after its DISCONNECT, so the site still counts it as waiting.
    is_unacknowledged: bool,
    /// The session got it just before its connection broke, so the site may have queued it again.
    /// These causes were true when the session came back.
    requeued_for: Vec<&'static str>,
    /// The reader's session or offsets expired while it waited.
    outlived_reader: bool,
    /// The ledger has to count it if the reader misses it.
    is_awaited: bool,
}

enum State {
    Waiting,
    Got(Time),
    /// The reader has got a later message. These causes were true by then.
    Missed(Vec<&'static str>),
}

/// The sum of the ledger's lines with one cause, uplink and topic.
#[derive(Debug, PartialEq, Eq)]
pub struct Line {
    cause: String,
    uplink: String,
    topic: String,
    count: usize,
}

#[derive(Default)]
pub struct Oracle {
    /// The smallest log cannot be full with fewer bytes of messages than these.
    full_bytes_min: usize,
    /// The manual allows a takeover to count a message a second time.
    counts_max: usize,
    dates: Dates,
    messages: Vec<Message>,
    deliveries: Vec<Delivery>,
    /// When each session and group was last known to be in use.
    present: BTreeMap<Reader, Time>,
    /// The log may have been full since the messages below this number were sent.
    full_below: usize,
    /// The messages below this number may have been the oldest ones of a full log.
    oldest_below: usize,
    /// The gaps in the ledger, and the first message that was sent after the last one.
    gaps: (usize, usize),
    /// When the backlog was last large enough to fill the smallest log, if that is recent.
    backlog_was_full: Option<Time>,
    /// The highest count of `storage_full` that the ledger has shown.
    dropped_for_space: usize,
}

impl Oracle {
    /// The judge of a site whose smallest log has this limit. A file may take two bytes for each
    /// byte of a message, and a part of the limit is a reserve.
    pub fn new(log_bytes_max: usize, gateways: usize) -> Oracle {
        Oracle {
            full_bytes_min: log_bytes_max / 3,
            counts_max: gateways.min(2),
            ..Oracle::default()
        }
    }

    /// A client is about to send a message, which gets this number.
    pub fn send(
        &mut self,
        stream: Stream,
        bytes: usize,
        expiry_s: Option<u32>,
        now: Time,
    ) -> usize {
        let number = self.messages.len();
        self.messages.push(Message {
            stream,
            bytes,
            expiry_ms: expiry_s.map(|seconds| i64::from(seconds) * 1000),
            dates: self.dates,
            due: Due::Perhaps,
            sent: now,
            stored: None,
        });
        let delivery = |reader: &Reader| Delivery {
            number,
            reader: *reader,
            state: State::Waiting,
            was_in_flight: false,
            is_unacknowledged: false,
            requeued_for: Vec::new(),
            outlived_reader: false,
            // The MQTT uplink passes receipts by, since they have no MQTT topic.
            is_awaited: (stream, *reader) != (Stream::Receipts, Reader::Cloud),
        };
        self.deliveries
            .extend(stream.readers().iter().map(delivery));
        number
    }

    /// Its sender has the acknowledgement.
    pub fn acknowledged(&mut self, number: usize, due: Due, now: Time) {
        let message = &mut self.messages[number];
        (message.due, message.stored) = (due, Some(now));
    }

    /// Central has the receipt of a command, whose own number is the next one.
    pub fn receipt(&mut self, command: usize, status: &str, now: Time) {
        self.got(Reader::Central, command + 1, now);
        let due = match status {
            "stored" => Due::Yes,
            "expired" if self.messages[command].has_expired(now) => Due::No,
            _ => panic!("{now}: the receipt says {status}: {}", self.show(command)),
        };
        self.acknowledged(command, due, now);
    }

    /// A reader has got a message.
    pub fn got(&mut self, reader: Reader, number: usize, now: Time) {
        let what = format!("{now}: {reader:?} got {}", self.show(number));
        let message = &self.messages[number];
        let is_it = |it: &&mut Delivery| it.number == number && it.reader == reader;
        let delivery = self.deliveries.iter_mut().rev().find(is_it);
        let delivery = delivery.unwrap_or_else(|| panic!("{what}, which is for others"));
        assert!(message.due != Due::No, "{what}, which nobody is to get");
        if let State::Got(first) = delivery.state {
            assert!(!reader.gets_each_once(), "{what}, and also on {first}");
            return;
        }
        // After a power cut a session may read a message again that had expired for it. The dates
        // of that moment decide then.
        let dates = message.dates.max(self.dates);
        // Expiry is a matter of MQTT. The record stays in Kafka's topics.
        let ignores_expiry = reader.is_uplink() && reader != Reader::Cloud;
        let is_in_time = ignores_expiry || delivery.was_in_flight || dates != Dates::Right;
        assert!(
            is_in_time || !message.has_expired(now.earlier_by(LATE_MS_MAX)),
            "{what}, long after its expiry"
        );
        delivery.state = State::Got(now);
        // The manual allows a full log to count a message whose object or request was in flight.
        if matches!(reader, Reader::Archive | Reader::Webhook) && number < self.oldest_below {
            delivery.requeued_for = vec!["storage_full"];
        }
    }

    /// The machines show such dates from now on.
    pub fn set_dates(&mut self, dates: Dates) {
        self.dates = dates;
        let is_waiting = |it: &&Delivery| matches!(it.state, State::Waiting);
        for delivery in self.deliveries.iter().filter(is_waiting) {
            let message = &mut self.messages[delivery.number];
            message.dates = message.dates.max(dates);
        }
    }

    /// A session or a group is in use.
    pub fn present(&mut self, reader: Reader, now: Time) {
        self.present.insert(reader, now);
    }

    /// A session has disconnected at this time.
    pub fn left(&mut self, reader: Reader, now: Time) {
        for delivery in self.deliveries.iter_mut().filter(|it| it.reader == reader) {
            delivery.is_unacknowledged |=
                matches!(delivery.state, State::Got(at) if at.true_ms >= now.true_ms);
        }
    }

    /// A session whose connection broke is back. The site may lack its last acknowledgements.
    pub fn reconnected(&mut self, reader: Reader, now: Time) {
        let Some(left) = self.present.get(&reader).copied() else {
            return;
        };
        for at in 0..self.deliveries.len() {
            let delivery = &self.deliveries[at];
            if let State::Got(got) = delivery.state
                && delivery.reader == reader
                && left.real_ms - got.real_ms < ACKS_STORED_MS
            {
                self.deliveries[at].requeued_for = self.causes_while_waiting(delivery, now);
            }
        }
    }

    /// A reader came back, and its session or its committed offset was gone.
    pub fn forgotten(&mut self, reader: Reader, now: Time) {
        let Some(left) = self.present.get(&reader).copied() else {
            return;
        };
        assert!(
            self.may_be_forgotten(reader, now),
            "{now}: the site has forgotten {reader:?}, which was there on {left}"
        );
        let is_waiting =
            |it: &&mut Delivery| matches!(it.state, State::Waiting) || it.is_unacknowledged;
        let waiting = self.deliveries.iter_mut().filter(is_waiting);
        for delivery in waiting.filter(|it| it.reader == reader) {
            let stored = self.messages[delivery.number].stored;
            let found_it = stored.is_some_and(|at| at.ran_ms - left.ran_ms < KEPT_MS);
            // A session counts its queue when it ends. A group just ceases to be a reader.
            delivery.is_awaited &= reader.is_session() && found_it;
            delivery.outlived_reader = true;
        }
    }

    /// Time is about to be skipped while messages may be on their way to this reader.
    pub fn may_be_receiving(&mut self, reader: Reader, now: Time) {
        for delivery in self.deliveries.iter_mut().filter(|it| it.reader == reader) {
            let is_late = self.messages[delivery.number].has_expired(now.earlier_by(LATE_MS_MAX));
            delivery.was_in_flight |= matches!(delivery.state, State::Waiting) && !is_late;
        }
    }

    /// Works out whether the log may be full of what was sent so far.
    pub fn weigh_log(&mut self, now: Time) {
        self.weigh_backlog(now);
        // Expired records leave the disk within a day, and the rest is a margin.
        let is_recent = |at: Time, kept_ms| now.ran_ms - at.ran_ms < kept_ms + 2 * DAY_MS;
        let is_kept = |it: &&Delivery| match it.state {
            _ if is_recent(self.messages[it.number].sent, KEPT_MS) => true,
            State::Waiting => it.reader.is_uplink(),
            State::Got(at) => it.reader.is_uplink() && is_recent(at, DAY_MS),
            State::Missed(_) => false,
        };
        let kept = self.deliveries.iter().filter(is_kept);
        let kept: BTreeSet<usize> = kept.map(|it| it.number).collect();
        let mut bytes = 0;
        for number in kept.into_iter().rev() {
            bytes += self.messages[number].bytes;
            if bytes >= self.full_bytes_min {
                self.full_below = self.messages.len();
                self.oldest_below = self.oldest_below.max(number + 1);
                return;
            }
        }
    }

    /// Says which messages a reader still has to get, since no cause is true for their loss.
    pub fn lacks(&self, reader: Reader, now: Time) -> Result<(), String> {
        let is_lacking = |it: &&Delivery| {
            let is_passed = (self.stream_of(it), reader) == (Stream::Receipts, Reader::Cloud);
            let is_due = self.messages[it.number].due == Due::Yes && !is_passed;
            is_due && matches!(it.state, State::Waiting) && self.causes(it, now).is_empty()
        };
        let lacking: Vec<_> = self.deliveries_to(reader).filter(is_lacking).collect();
        match lacking.first() {
            None => Ok(()),
            Some(first) => Err(format!(
                "{reader:?} lacks {} messages, the first being {}",
                lacking.len(),
                self.show(first.number)
            )),
        }
    }

    /// A reader lacks nothing now. So it has missed what is older than the newest that it has got.
    pub fn caught_up(&mut self, reader: Reader, now: Time) {
        let mut passed = BTreeSet::new();
        for at in (0..self.deliveries.len()).rev() {
            let delivery = &self.deliveries[at];
            let stream = self.stream_of(delivery);
            match delivery.state {
                _ if delivery.reader != reader => {}
                State::Got(_) => drop(passed.insert(stream)),
                State::Waiting if passed.contains(&stream) => {
                    self.deliveries[at].state = State::Missed(self.causes(delivery, now));
                }
                _ => {}
            }
        }
    }

    /// A consumer found this message to be the oldest one in the topic of its stream.
    pub fn topic_begins(&self, stream: Stream, oldest: usize, now: Time) {
        let is_gone = |it: &&Delivery| {
            let is_due = self.messages[it.number].due == Due::Yes;
            is_due && self.stream_of(it) == stream && (self.full_below..oldest).contains(&it.number)
        };
        for delivery in self.deliveries.iter().filter(is_gone) {
            let reader = delivery.reader;
            let why = match delivery.state {
                _ if !self.messages[delivery.number].is_old(now) => "it is not seven days old",
                _ if !reader.is_uplink() || delivery.was_in_flight => continue,
                State::Got(at) if now.ran_ms - at.ran_ms < DAY_MS - 10 * MINUTE_MS => {
                    "an uplink sent it less than a day ago"
                }
                State::Waiting => "an uplink lacks it",
                _ => continue,
            };
            let message = self.show(delivery.number);
            panic!(
                "{now}: the log has room, and has deleted {message} although {why} ({reader:?})"
            );
        }
    }

    /// Fails if the ledger counts more messages under a cause than that cause is true for.
    pub fn ledger_is_true(&mut self, ledger: &[Line], now: Time) {
        self.drops_lacked_space(ledger, now);
        let gaps = ledger.iter().filter(|it| it.is_gap());
        let gaps = gaps.map(|it| it.count).sum();
        if gaps != self.gaps.0 {
            self.gaps = (gaps, self.messages.len());
        }
        for line in ledger {
            // A line without a topic shares its messages with those that have one.
            let is_within = |other: &&Line| {
                (&other.cause, &other.uplink) == (&line.cause, &line.uplink)
                    && (line.topic.is_empty() || other.topic == line.topic)
            };
            let counted: usize = ledger.iter().filter(is_within).map(|it| it.count).sum();
            let fitting = self.deliveries.iter().filter(|it| self.fits(line, it, now));
            let true_for = fitting.count();
            assert!(
                counted <= true_for * self.counts_max,
                "{now}: the ledger has {line:?}, but that cause is true for only {true_for} \
                 messages that their readers have not got; it counts {counted}"
            );
        }
    }

    /// Says which messages readers have missed without the ledger counting them.
    pub fn ledger_is_whole(&self, ledger: &[Line], now: Time) -> Result<(), String> {
        let is_owed = |it: &&Delivery| {
            let is_due = self.messages[it.number].due == Due::Yes;
            let is_in_gap =
                |line: &Line| line.is_gap() && it.number < self.gaps.1 && self.fits(line, it, now);
            let is_missed = is_due && it.is_awaited && matches!(it.state, State::Missed(_));
            is_missed && !ledger.iter().any(is_in_gap)
        };
        // Readers share lines, so the count has to suffice for each of these sets.
        let mut sets: BTreeMap<String, Vec<&Delivery>> = BTreeMap::new();
        for delivery in self.deliveries.iter().filter(is_owed) {
            let (reader, stream) = (delivery.reader, self.stream_of(delivery));
            for name in [
                format!("{stream:?} for {reader:?}"),
                format!("{stream:?} for all readers"),
                format!("all streams for {reader:?}"),
                "all streams for all readers".to_owned(),
            ] {
                sets.entry(name).or_default().push(delivery);
            }
        }
        for (name, missed) in sets {
            let is_about = |line: &&Line| missed.iter().any(|it| self.fits(line, it, now));
            let counted: usize = ledger.iter().filter(is_about).map(|it| it.count).sum();
            if counted < missed.len() {
                let newest = missed[missed.len() - 1];
                return Err(format!(
                    "of {name}, {} messages were missed, and the ledger counts {counted} under a \
                     true cause; the newest is {}, for which {:?} would be true",
                    missed.len(),
                    self.show(newest.number),
                    self.causes(newest, now)
                ));
            }
        }
        Ok(())
    }

    /// The figures of the year so far.
    pub fn summary(&self) -> String {
        let count = |is: fn(&State) -> bool| {
            let due = |it: &&Delivery| self.messages[it.number].due == Due::Yes;
            let all = self.deliveries.iter().filter(due);
            all.filter(|it| it.is_awaited && is(&it.state)).count()
        };
        format!(
            "{} messages, {} deliveries, {} missed for a true cause",
            self.messages.len(),
            count(|state| matches!(state, State::Got(_))),
            count(|state| matches!(state, State::Missed(_)))
        )
    }

    /// Returns the bytes of the messages that an uplink lacks, and notes if they can fill the log.
    fn weigh_backlog(&mut self, now: Time) -> usize {
        let waits = |it: &&Delivery| it.reader.is_uplink() && matches!(it.state, State::Waiting);
        let waiting = BTreeSet::from_iter(self.deliveries.iter().filter(waits).map(|it| it.number));
        let bytes = waiting.iter().map(|it| self.messages[*it].bytes).sum();
        if bytes >= self.full_bytes_min {
            self.backlog_was_full = Some(now);
        }
        bytes
    }

    /// Fails if the ledger has new drops for lack of space while the smallest log has room.
    /// Delivered messages do not count, because a full log has to delete them first.
    fn drops_lacked_space(&mut self, ledger: &[Line], now: Time) {
        let backlog_bytes = self.weigh_backlog(now);
        let lines = ledger.iter().filter(|it| it.cause == "storage_full");
        let dropped: usize = lines.map(|it| it.count).sum();
        let new = dropped.saturating_sub(self.dropped_for_space);
        assert!(
            new == 0 || self.backlog_was_full.is_some(),
            "{now}: {new} more messages were dropped as storage_full, although the smallest log \
             has room for the backlog of {backlog_bytes} bytes"
        );
        self.dropped_for_space += new;
        let is_past = |at: &mut Time| now.real_ms - at.real_ms > PROGRESS_STORED_MS;
        self.backlog_was_full.take_if(is_past);
    }

    /// The causes of the ledger under which a reader may have missed a message.
    fn causes(&self, delivery: &Delivery, now: Time) -> Vec<&'static str> {
        match &delivery.state {
            State::Got(_) if !delivery.is_unacknowledged => delivery.requeued_for.clone(),
            State::Got(_) | State::Waiting => self.causes_while_waiting(delivery, now),
            State::Missed(causes) => causes.clone(),
        }
    }

    fn causes_while_waiting(&self, delivery: &Delivery, now: Time) -> Vec<&'static str> {
        let (reader, message) = (delivery.reader, &self.messages[delivery.number]);
        let is_old = message.is_old(now);
        let has_expired = message.has_expired(now)
            || message.expiry_ms.is_some() && message.dates == Dates::Different;
        let was_full = delivery.number < self.full_below;
        let was_oldest = delivery.number < self.oldest_below;
        let has_ended = delivery.outlived_reader || self.may_be_forgotten(reader, now);
        let causes = match reader {
            // An uplink's backlog stays for as long as there is room.
            Reader::Central | Reader::Cloud | Reader::Archive | Reader::Webhook => vec![
                ("storage_full", was_oldest),
                ("retention", was_oldest && is_old),
                ("expired", has_expired && reader == Reader::Cloud),
            ],
            Reader::Panel | Reader::Laptop => vec![
                ("expired", has_expired),
                ("session_expired", has_ended),
                ("removed_unread", is_old),
                ("overwritten_unread", was_full),
                ("subscriber_gap", is_old || was_full),
            ],
            Reader::Billing | Reader::Audit | Reader::Job => {
                vec![("removed_unread", is_old || was_full)]
            }
        };
        let causes = causes.into_iter().filter(|(_, is_true)| *is_true);
        causes.map(|(cause, _)| cause).collect()
    }

    /// Whether a line of the ledger may stand for a delivery.
    fn fits(&self, line: &Line, delivery: &Delivery, now: Time) -> bool {
        let message = &self.messages[delivery.number];
        // A full log counts the oldest records of a local topic, whoever has read them.
        let was_dropped = line.cause == "storage_full"
            && !message.stream.readers().contains(&Reader::Central)
            && delivery.reader == message.stream.readers()[0]
            && delivery.number < self.oldest_below;
        message.due != Due::No
            && line.uplink == delivery.reader.name_in_ledger()
            && (line.topic.is_empty() || line.topic == message.stream.topic())
            && (was_dropped || self.causes(delivery, now).contains(&line.cause.as_str()))
    }

    fn may_be_forgotten(&self, reader: Reader, now: Time) -> bool {
        let left = self.present.get(&reader);
        left.is_some_and(|left| now.ran_ms - left.ran_ms >= KEPT_MS)
    }

    fn deliveries_to(&self, reader: Reader) -> impl Iterator<Item = &Delivery> {
        self.deliveries.iter().filter(move |it| it.reader == reader)
    }

    fn stream_of(&self, delivery: &Delivery) -> Stream {
        self.messages[delivery.number].stream
    }

    fn show(&self, number: usize) -> String {
        let Message { stream, sent, .. } = self.messages[number];
        let expiry = self.messages[number].expiry_ms;
        let expiry = expiry.map_or(String::new(), |ms| format!(" for {} s", ms / 1000));
        format!("message {number} of {stream:?}, sent on {sent}{expiry}")
    }
}

impl Message {
    fn is_old(&self, now: Time) -> bool {
        now.ran_ms - self.sent.ran_ms >= KEPT_MS
    }

    fn has_expired(&self, now: Time) -> bool {
        let age_ms = now.true_ms - self.sent.true_ms;
        self.expiry_ms.is_some_and(|ms| age_ms + EARLY_MS_MAX >= ms)
    }
}

impl Line {
    /// Whether it counts gaps, each of which stands for any number of messages.
    fn is_gap(&self) -> bool {
        self.cause == "subscriber_gap"
    }

    /// The ledger in `status --json`.
    pub fn all_in(status: &Value) -> Vec<Line> {
        let mut sums = BTreeMap::new();
        let entries = status["ledger"]["entries"].as_array().unwrap().iter();
        // Nobody reads the history of presence, and a full log may take it.
        // `control` has its own oracle, which allows no loss to a subscriber that stays.
        // Of `green`, only the last values matter.
        let unjudged = ["presence", CONTROL, "green"];
        let is_judged = |it: &&Value| unjudged.iter().all(|topic| it["topic"] != *topic);
        for entry in entries.filter(is_judged) {
            let text = |field: &str| entry[field].as_str().unwrap_or_default().to_owned();
            let sum = sums.entry(["cause", "uplink", "topic"].map(text));
            *sum.or_default() += entry["count"].as_u64().unwrap() as usize;
        }
        let line = |([cause, uplink, topic], count): ([String; 3], usize)| Line {
            cause,
            uplink,
            topic,
            count,
        };
        sums.into_iter().map(line).collect()
    }
}

impl Time {
    /// The moment at which so much real time has passed besides this skipped time.
    pub fn after(self, real: Duration) -> Time {
        let real_ms = real.as_millis() as i64;
        Time {
            true_ms: self.true_ms + real_ms,
            ran_ms: self.ran_ms + real_ms,
            real_ms,
        }
    }

    fn earlier_by(self, ms: i64) -> Time {
        Time {
            true_ms: self.true_ms - ms,
            ran_ms: self.ran_ms - ms,
            ..self
        }
    }
}

impl From<Time> for Moment {
    fn from(time: Time) -> Moment {
        Moment {
            true_ms: time.true_ms,
            real_ms: time.real_ms,
        }
    }
}

impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [day, ran] = [self.true_ms, self.ran_ms].map(|ms| ms as f64 / DAY_MS as f64);
        write!(f, "day {day:.3} (ran {ran:.3})")
    }
}
