//! Streams the answer to a question for history or last values, as JSON or CSV.
//!
//! An answer holds one chunk at a time. Only intervals are collected before they are written,
//! because a late message can belong to any of them.

mod intervals;
mod question;
mod rows;
mod subject;

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use door::rights::Resource;
use edge_site::{Held, LogPosition};
use host::table::counted;

use self::intervals::Intervals;
use self::question::Continuation;
pub(crate) use self::question::parse_time;
pub use self::question::{Format, Question};
use self::rows::{Columns, Rows};
pub use self::subject::Subject;
use crate::bookmark::Starts;
use crate::{Cause, Direction, Filter, Found, Gap, History, LastValues, Reader, Stopping};

/// Intervals beyond this size are given up while the doors' buffers are more than half full, which
/// is well before QoS 0 is shed.
const SMALL_BYTES: usize = 1 << 20;

/// Why a question with `every` gets no rows.
#[derive(Debug)]
pub enum Unanswered {
    /// It asks for too much. The text says what to ask for instead.
    TooLarge(String),
    /// The gateway lacks the memory at present.
    NoMemory,
    /// The gateway is stopping.
    Stopping,
}

/// Says whether the one who asks may read something now.
pub type MayRead = Arc<dyn Fn(Resource<'_>) -> bool + Send + Sync>;

enum Source {
    Messages(Box<Reader>, Starts),
    Values(Box<LastValues>),
}

/// An answer that is being written.
pub struct Answer {
    history: History,
    /// Both are away while a step runs, and gone after the last chunk.
    state: Option<(Source, Box<Writer>)>,
    /// What follows the last chunk.
    end: Result<(), Stopping>,
    held: Held,
}

/// Turns messages into rows.
struct Writer {
    question: Question,
    may_read: MayRead,
    /// The levels under which the right to a topic's history is checked.
    prefix: &'static str,
    rows: Rows,
    intervals: Option<Intervals>,
    /// The first message that the limit has left no row for.
    unwritten: Option<LogPosition>,
    /// Where a further answer has to go on, if the limit has cut this one.
    cut: Option<Continuation>,
    /// The messages that had no number where one was asked for.
    without_number: u64,
    first_gap: Option<Gap>,
    /// Whether retention has passed the place at which the previous answer was cut.
    is_overtaken: bool,
    is_stopped: bool,
}

impl Answer {
    /// Begins an answer, as of now.
    pub async fn open(
        history: &History,
        question: Question,
        may_read: MayRead,
    ) -> Result<Answer, Stopping> {
        let filter = Filter::of_subscription(question.filter.as_bytes());
        let mut is_overtaken = false;
        let source = match question.subject {
            Subject::History => {
                let messages = history.snapshot().await?.messages().matching(Some(filter));
                let messages = messages.within(Some(question.since_ms), question.until_ms);
                let mut starts = Starts::of(&messages);
                if let Some(from) = question.from {
                    let check = move || (starts.have_passed(from), starts);
                    (is_overtaken, starts) = history.work(check).await;
                }
                let position = question.from.map(|from| from.position);
                let reader = messages.read(Direction::Forwards, position);
                Source::Messages(Box::new(reader), starts)
            }
            Subject::Last => {
                let after = Bytes::from(question.after.clone());
                Source::Values(Box::new(history.last_values(filter, after).await?))
            }
        };
        let columns = match (question.every_ms, &question.field) {
            (Some(_), _) => Columns::Interval,
            (None, Some(_)) => Columns::Value,
            (None, None) => Columns::Payload,
        };
        let intervals = question
            .every_ms
            .map(|ms| Intervals::new(ms, question.limit));
        let writer = Writer {
            prefix: question.subject.prefix(),
            rows: Rows::new(question.format, columns),
            intervals,
            question,
            may_read,
            unwritten: None,
            cut: None,
            without_number: 0,
            first_gap: None,
            is_overtaken,
            is_stopped: false,
        };
        Ok(Answer {
            history: history.clone(),
            state: Some((source, Box::new(writer))),
            end: Ok(()),
            held: Held::of(history.site().memory().doors()),
        })
    }

    /// For a question with `every`, reads all its messages, and returns how many had no number.
    pub async fn summarise(&mut self) -> Result<Option<u64>, Unanswered> {
        let taken = self.state.take_if(|it| it.1.intervals.is_some());
        let Some((mut source, mut writer)) = taken else {
            return Ok(None);
        };
        while matches!(&source, Source::Messages(reader, _) if !reader.is_done())
            && !writer.intervals.iter().any(Intervals::has_too_many_topics)
        {
            let step = move || {
                if let Source::Messages(reader, _) = &mut source {
                    let gaps = reader.step(&mut |found| writer.take(found));
                    writer.note_gaps(gaps);
                }
                (source, writer)
            };
            (source, writer) = self.history.work(step).await;
            let bytes = writer.intervals.as_ref().map_or(0, Intervals::bytes);
            self.held.set(bytes);
            let buffers = self.history.site().memory().doors();
            if bytes > SMALL_BYTES && buffers.bytes() > buffers.bytes_max() / 2 {
                return Err(Unanswered::NoMemory);
            }
        }
        if writer.is_stopped {
            return Err(Unanswered::Stopping);
        }
        if let Some(text) = writer.intervals.as_ref().and_then(Intervals::refusal) {
            return Err(Unanswered::TooLarge(text));
        }
        Ok(Some(self.state.insert((source, writer)).1.without_number))
    }

    /// Returns the next chunk, which can be empty, or `None` after the last one of a whole answer.
    pub async fn next_chunk(&mut self) -> Result<Option<Vec<u8>>, Stopping> {
        let Some((source, writer)) = self.state.take() else {
            return self.end.map(|()| None);
        };
        let (source, mut writer) = match source {
            Source::Messages(reader, starts) => {
                let step = || writer.read_messages(reader, starts);
                self.history.work(step).await
            }
            Source::Values(values) => writer.read_values(values).await?,
        };
        if source.is_none() {
            writer.finish();
        }
        if writer.is_stopped {
            self.end = Err(Stopping);
        }
        let chunk = writer.rows.take();
        let intervals = writer.intervals.as_ref().map_or(0, Intervals::bytes);
        self.held.set(chunk.capacity() + intervals);
        self.state = source.map(|source| (source, writer));
        Ok(Some(chunk))
    }
}

/// The source, unless it has nothing more, and the writer.
type Stepped = (Option<Source>, Box<Writer>);

impl Writer {
    fn read_messages(mut self: Box<Self>, mut reader: Box<Reader>, starts: Starts) -> Stepped {
        let gaps = reader.step(&mut |found| self.take(found));
        self.note_gaps(gaps);
        let is_read = reader.is_done() || self.unwritten.is_some();
        if !is_read || self.write_intervals() {
            return (Some(Source::Messages(reader, starts)), self);
        }
        let rest = match &self.intervals {
            Some(intervals) => intervals.cut(),
            None => self.unwritten.map(|at| (self.question.since_ms, at)),
        };
        self.cut = rest.map(|(since_ms, position)| Continuation::From {
            since_ms,
            bookmark: starts.bookmark(position),
        });
        (None, self)
    }

    async fn read_values(
        self: Box<Self>,
        mut values: Box<LastValues>,
    ) -> Result<Stepped, Stopping> {
        let (may_read, prefix) = (self.may_read.clone(), self.prefix);
        let copy = move |found: &Found<'_>| {
            let (topic, payload) = (found.mqtt_topic(), found.payload());
            is_readable(&may_read, prefix, found)
                .then(|| (found.time_ms, topic.to_vec(), payload.to_vec()))
        };
        let mut writer = self;
        let mut after = writer.question.after.clone().into_bytes();
        for (time_ms, topic, payload) in values.next(copy).await? {
            if writer.write(time_ms, &topic, &payload).is_break() {
                writer.cut = Some(Continuation::After(after));
                return Ok((None, writer));
            }
            after = topic;
        }
        writer.question.after = String::from_utf8_lossy(&after).into_owned();
        writer.note_gaps(values.take_gaps());
        Ok((
            (!values.is_done()).then_some(Source::Values(values)),
            writer,
        ))
    }

    fn take(&mut self, found: &Found<'_>) -> ControlFlow<()> {
        if !is_readable(&self.may_read, self.prefix, found) {
            return ControlFlow::Continue(());
        }
        let (time_ms, topic, payload) = (found.time_ms, found.mqtt_topic(), found.payload());
        if let Some((intervals, field)) = self.intervals.as_mut().zip(self.question.field.as_ref())
        {
            match field.number_in(payload) {
                Some(value) => intervals.add(found.position, time_ms, topic, value),
                None => self.without_number += 1,
            }
            return ControlFlow::Continue(());
        }
        let flow = self.write(time_ms, topic, payload);
        self.unwritten = flow.is_break().then_some(found.position);
        flow
    }

    /// Writes the row of a message. Breaks if that would exceed the limit.
    fn write(&mut self, time_ms: i64, topic: &[u8], payload: &[u8]) -> ControlFlow<()> {
        match self.question.field.as_ref().map(|it| it.number_in(payload)) {
            Some(None) => self.without_number += 1,
            _ if self.question.limit == Some(self.rows.count()) => return ControlFlow::Break(()),
            Some(Some(value)) => self.rows.write_value(time_ms, topic, value),
            None => self.rows.write_payload(time_ms, topic, payload),
        }
        ControlFlow::Continue(())
    }

    /// Writes the next intervals, and returns whether more are left.
    fn write_intervals(&mut self) -> bool {
        let Some(intervals) = &mut self.intervals else {
            return false;
        };
        while !self.rows.is_full() {
            let Some((time_ms, topic, summary)) = intervals.pop_first() else {
                return false;
            };
            self.rows.write_interval(time_ms, topic, &summary);
        }
        true
    }

    fn note_gaps(&mut self, gaps: Vec<Gap>) {
        self.is_stopped |= gaps.iter().any(|gap| gap.cause == Cause::Stopping);
        self.first_gap = self.first_gap.take().or(gaps.into_iter().next());
    }

    fn finish(&mut self) {
        let (question, count) = (&self.question, self.rows.count());
        // The name of a topic of the log is not for everybody who may read an MQTT topic.
        if let Some(gap) = self.first_gap.take().map(|gap| Gap::somewhere(gap.cause)) {
            self.rows
                .write_note(&format!("messages are missing in {gap}"), None);
        }
        if self.is_overtaken {
            let text = "messages may be missing: a part of the log was deleted since the previous \
                        answer";
            self.rows.write_note(text, None);
        }
        if self.intervals.is_some() && self.cut.is_some() && count == 0 {
            let text = "one interval has more topics than the limit allows: narrow the filter";
            self.rows.write_note(text, None);
        } else if let Some(cut) = self.cut.take() {
            let text = format!("cut after {}", counted(count, "row"));
            self.rows.write_note(&text, Some(&question.continued(&cut)));
        } else if count == 0 && self.without_number > 0 {
            let messages = counted(self.without_number, "message");
            let text = format!("no number was found in {messages}: check field");
            self.rows.write_note(&text, None);
        } else if count == 0 && question.filter.ends_with('/') && question.is_url {
            let text = "no such topic ends with a slash: in a URL, write # as %23";
            self.rows.write_note(text, None);
        }
        self.rows.finish();
    }
}

/// A message needs the right to its own topic, and that to its history.
fn is_readable(may_read: &MayRead, prefix: &str, found: &Found<'_>) -> bool {
    found.view.may_be_read(false, &**may_read)
        && may_read(Resource::History(
            &[prefix.as_bytes(), found.mqtt_topic()].concat(),
        ))
}
