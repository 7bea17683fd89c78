//! Streams the answer to a question for history or last values, as JSON or CSV.
//!
//! An answer holds one chunk at a time. Only intervals are collected before they are written,
//! because a late message can belong to any of them.

mod intervals;
mod question;
mod rows;

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use door::rights::Resource;
use edge_site::Held;
use host::table::counted;

use self::intervals::Intervals;
use self::question::Continuation;
pub(crate) use self::question::parse_time;
pub use self::question::{Format, Question, Subject};
use self::rows::{Columns, Rows};
use crate::{Direction, Filter, Found, Gap, History, LastValues, Reader, Stopping};

/// Says whether the one who asks may read something now.
pub type MayRead = Arc<dyn Fn(Resource<'_>) -> bool + Send + Sync>;

enum Source {
    Messages(Box<Reader>),
    Values(Box<LastValues>),
}

/// An answer that is being written.
pub struct Answer {
    history: History,
    /// Both are away while a step runs, and gone after the last chunk.
    state: Option<(Source, Box<Writer>)>,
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
    /// Where a further answer has to go on, if the limit has cut this one.
    cut: Option<Continuation>,
    /// The messages that had no number where one was asked for.
    without_number: u64,
    first_gap: Option<Gap>,
}

impl Answer {
    /// Begins an answer, as of now.
    pub async fn open(
        history: &History,
        question: Question,
        may_read: MayRead,
    ) -> Result<Answer, Stopping> {
        let filter = Filter::of_subscription(question.filter.as_bytes());
        let source = match question.subject {
            Subject::History => {
                let messages = history.snapshot().await?.messages().matching(Some(filter));
                let messages = messages.within(Some(question.since_ms), question.until_ms);
                Source::Messages(Box::new(messages.read(Direction::Forwards, question.from)))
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
            cut: None,
            without_number: 0,
            first_gap: None,
        };
        Ok(Answer {
            history: history.clone(),
            state: Some((source, Box::new(writer))),
            held: Held::of(history.site().memory().doors()),
        })
    }

    /// For a question with `every`, reads all its messages, and returns how many had no number.
    pub async fn summarise(&mut self) -> Option<u64> {
        let (mut source, mut writer) = self.state.take_if(|it| it.1.intervals.is_some())?;
        while matches!(&source, Source::Messages(reader) if !reader.is_done()) {
            let step = move || {
                if let Source::Messages(reader) = &mut source {
                    let gaps = reader.step(&mut |found| writer.take(found));
                    writer.note_gaps(gaps);
                }
                (source, writer)
            };
            (source, writer) = self.history.work(step).await;
            self.held
                .set(writer.intervals.as_ref().map_or(0, Intervals::bytes));
        }
        Some(self.state.insert((source, writer)).1.without_number)
    }

    /// Returns the next chunk, which can be empty, or `None` after the last one.
    pub async fn next_chunk(&mut self) -> Result<Option<Vec<u8>>, Stopping> {
        let Some((source, writer)) = self.state.take() else {
            return Ok(None);
        };
        let (source, mut writer) = match source {
            Source::Messages(reader) => self.history.work(|| writer.read_messages(reader)).await,
            Source::Values(values) => writer.read_values(values).await?,
        };
        if source.is_none() {
            writer.finish();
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
    fn read_messages(mut self: Box<Self>, mut reader: Box<Reader>) -> Stepped {
        let gaps = reader.step(&mut |found| self.take(found));
        self.note_gaps(gaps);
        let is_read = reader.is_done() || self.cut.is_some();
        let has_more = !is_read || self.write_intervals();
        (has_more.then_some(Source::Messages(reader)), self)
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
        let flow = self.write(found.time_ms, found.mqtt_topic(), found.payload());
        self.cut = flow
            .is_break()
            .then_some(Continuation::From(found.position));
        flow
    }

    /// Adds a message to the answer. Breaks if its row would exceed the limit.
    fn write(&mut self, time_ms: i64, topic: &[u8], payload: &[u8]) -> ControlFlow<()> {
        let number = self.question.field.as_ref().map(|it| it.number_in(payload));
        match (number, &mut self.intervals) {
            (Some(None), _) => self.without_number += 1,
            (Some(Some(value)), Some(intervals)) => intervals.add(time_ms, topic, value),
            _ if self.rows.count() >= self.question.limit => return ControlFlow::Break(()),
            (Some(Some(value)), None) => self.rows.write_value(time_ms, topic, value),
            (None, _) => self.rows.write_payload(time_ms, topic, payload),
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
        self.first_gap = self.first_gap.take().or(gaps.into_iter().next());
    }

    fn finish(&mut self) {
        let (question, count) = (&self.question, self.rows.count());
        // The name of a topic of the log is not for everybody who may read an MQTT topic.
        if let Some(gap) = self.first_gap.take().map(|gap| Gap::somewhere(gap.cause)) {
            self.rows
                .write_note(&format!("messages are missing in {gap}"), None);
        }
        let cut_ms = self.intervals.as_ref().and_then(Intervals::cut_ms);
        if cut_ms.is_some() && count == 0 {
            let text = "one interval has more topics than the limit allows: narrow the filter";
            self.rows.write_note(text, None);
        } else if let Some(cut) = cut_ms.map(Continuation::Since).or(self.cut.take()) {
            let text = format!("cut after {}", counted(count, "row"));
            self.rows.write_note(&text, Some(&question.continued(&cut)));
        } else if count == 0 && self.without_number > 0 {
            let messages = counted(self.without_number, "message");
            let text = format!("no number was found in {messages}: check field");
            self.rows.write_note(&text, None);
        } else if count == 0 && question.filter.ends_with('/') && question.limit < u64::MAX {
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
