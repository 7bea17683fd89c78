//! The dashboard endpoints that return payloads: log searches, numeric series and whole payloads.
//!
//! Rights are checked before a record is matched, so a search reveals nothing about the contents of
//! records that the user may not read.

mod peaks;
mod pointer;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use door::rights::{Action, Resource};
use edge_site::{LETTERS, Topic, TopicId};
use hyper::StatusCode;
use routes::View;
use serde::Deserialize;
use serde_json::{Value, json};

use self::peaks::{Peaks, Point};
use self::pointer::Pointer;
use super::ROWS_MAX;
use super::lists::PageRequest;
use super::visitor::Visitor;
use super::walk::{self, Positions, Progress, Span, Walk};
use super::words::Words;
use crate::App;
use crate::api::ListRequest;
use crate::commands::{self, clients};
use crate::http::Refused;
use crate::record::Blob;

/// The maximum number of bytes that one search reads.
const SEARCH_BYTES_MAX: usize = 32_000_000;
/// The lower limit that applies while a page follows new messages, because it then polls often.
pub const FOLLOW_BYTES_MAX: usize = 4_000_000;

const TEXT_BYTES_MAX: usize = 256;

/// The length at which a payload is truncated in a list.
const LISTED_BYTES_MAX: usize = 1000;

/// A retained message cannot be read while the gateway catches up with its site.
const RETAINED_WAIT_MAX: Duration = Duration::from_secs(5);

/// The length at which a key or a header is truncated.
const LABEL_BYTES_MAX: usize = 256;
const HEADERS_MAX: usize = 32;

/// The body of `api/messages/search` and `api/messages/series`. Empty strings match everything.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct SearchRequest {
    pub topic: String,
    pub mqtt: String,
    /// See [`Words`].
    pub words: String,
    pub key: String,
    /// A substring of the payload, matched without regard to ASCII case.
    pub text: String,
    pub since_ms: Option<i64>,
    pub until_ms: Option<i64>,
    /// The `before` of an earlier response, to continue with older messages.
    pub before: Option<Positions>,
    /// The `after` of an earlier response, to get only newer messages.
    pub after: Option<Positions>,
    /// For a series, the JSON pointer to the number. Empty if the whole payload is a number.
    pub pointer: String,
    /// For a series, whether it shows withheld copies instead of the messages themselves.
    pub withheld: bool,
}

/// The body of `api/messages/payload`.
#[derive(Deserialize)]
#[serde(untagged)]
pub enum PayloadRequest {
    Logged(Position),
    Retained { retained: String },
}

/// The place of a record in the log.
#[derive(Deserialize)]
pub struct Position {
    topic: String,
    partition: u32,
    offset: i64,
}

/// Decides which records a visitor may read: those that an MQTT or a Kafka client would get.
struct ReadRights<'a> {
    visitor: &'a Visitor,
    /// The topics that the visitor could read in full as a Kafka client.
    whole: HashSet<TopicId>,
}

impl<'a> ReadRights<'a> {
    fn new(app: &App, visitor: &'a Visitor, topics: &[Arc<Topic>]) -> ReadRights<'a> {
        let reads_whole = |topic: &&Arc<Topic>| {
            let routed = || {
                Vec::from_iter(
                    app.broker
                        .filters_of(&topic.name)
                        .into_iter()
                        .map(Vec::from),
                )
            };
            let resource = match topic.is_internal() {
                true => Resource::Everything,
                false => Resource::KafkaTopic(&topic.name, &routed),
            };
            visitor.allows(Action::Read, resource)
        };
        let whole = topics.iter().filter(reads_whole).map(|it| it.id).collect();
        ReadRights { visitor, whole }
    }

    fn may_read(&self, topic: &Topic, view: &View<'_>) -> bool {
        let reads = |resource: Resource<'_>| self.visitor.allows(Action::Read, resource);
        let reads_topic = self.whole.contains(&topic.id);
        (reads_topic || !topic.is_internal()) && view.may_be_read(reads_topic, &reads)
    }
}

/// Returns the topic called `name`, or all non-internal topics if `name` is empty.
pub fn topics(app: &App, name: &str) -> Result<Vec<Arc<Topic>>, Refused> {
    let all = app.site.topics();
    if name.is_empty() {
        return Ok(all.iter().filter(|it| !it.is_internal()).cloned().collect());
    }
    match all.get(name) {
        Some(topic) if topic.is_internal() && name != LETTERS => {
            let text = format!("the gateway's own topics are not shown here: {name}");
            Err(Refused::new(StatusCode::FORBIDDEN, text))
        }
        Some(topic) => Ok(vec![topic.clone()]),
        None => Err(commands::unknown_topic(app, name)),
    }
}

/// Returns the offset ranges that a request covers, and the positions at which newer records will
/// begin.
pub async fn spans(
    app: &App,
    topics: &[Arc<Topic>],
    query: &SearchRequest,
) -> (Vec<Span>, Positions) {
    let (mut spans, mut ends) = (Vec::new(), Positions::new());
    for topic in topics {
        for partition in 0..topic.partitions {
            let Some(marks) = app.site.marks(topic.partition(partition)) else {
                continue;
            };
            let whole = Span {
                topic: topic.clone(),
                partition,
                floor: marks.start,
                next: marks.stable_end,
                is_late: false,
            };
            walk::set_offset(&mut ends, &whole, whole.next);
            narrow(app, whole, query, &mut spans).await;
        }
    }
    if let Some(before) = &query.before {
        for span in &mut spans {
            span.next = span.next.min(walk::offset_in(before, span));
        }
    }
    (spans, ends)
}

/// Narrows `span`, a whole partition, to the ranges that the request covers, and adds them to
/// `spans`.
async fn narrow(app: &App, mut span: Span, query: &SearchRequest, spans: &mut Vec<Span>) {
    let partition = span.topic.partition(span.partition);
    let end = span.next;
    // If the time lookup fails, a wider range is read and filtered by each record's timestamp.
    let at_time = async |ms: Option<i64>| {
        let found = app.site.offset_for_timestamp(partition, ms?).await.ok()?;
        Some(found.unwrap_or(end).min(end))
    };
    let floor = match &query.after {
        Some(after) => Some(walk::offset_in(after, &span)),
        None => at_time(query.since_ms).await,
    };
    span.floor = span.floor.max(floor.unwrap_or(0));
    // Matches can also follow the first record that is too new, because Kafka clients choose their
    // own timestamps and clocks can be set back.
    if let Some(too_new) = at_time(query.until_ms).await {
        spans.push(Span {
            topic: span.topic.clone(),
            floor: span.floor.max(too_new),
            is_late: true,
            ..span
        });
        span.next = too_new;
    }
    spans.push(span);
}

impl SearchRequest {
    fn check(&self) -> Result<(), Refused> {
        if self.text.len() > TEXT_BYTES_MAX {
            let text = format!("the text to search for has more than {TEXT_BYTES_MAX} bytes");
            return Err(Refused::bad_request(text).fix("search for a part of it"));
        }
        check_filter(&self.mqtt)
    }

    /// Like a filter, words find a rule's output only if the search names its topic of the log.
    fn has_words(&self, words: &Words, view: &View<'_>) -> bool {
        let is_eligible = view.rule().is_none() || !self.topic.is_empty();
        words.is_empty() || is_eligible && view.topic().is_some_and(|it| words.are_in(it))
    }

    fn matches(&self, view: &View<'_>) -> bool {
        let record = &view.record;
        let times = self.since_ms.unwrap_or(i64::MIN)..self.until_ms.unwrap_or(i64::MAX);
        let (text, value) = (self.text.as_bytes(), record.value.unwrap_or_default());
        let equals_text = |part: &[u8]| part.eq_ignore_ascii_case(text);
        times.contains(&record.timestamp_ms)
            && (self.key.is_empty() || record.key == Some(self.key.as_bytes()))
            && (self.mqtt.is_empty() || view.fits(&self.mqtt, !self.topic.is_empty()))
            && (text.is_empty() || value.windows(text.len()).any(equals_text))
    }
}

/// Checks an MQTT filter that may be empty.
pub fn check_filter(filter: &str) -> Result<(), Refused> {
    match filter {
        "" => Ok(()),
        filter => door::check_filter(filter).map_err(Refused::bad_request),
    }
}

/// Searches from newest to oldest. Returns the items that `make` builds from the matches, and the
/// progress of the search.
async fn find(
    app: &App,
    visitor: &Visitor,
    query: &SearchRequest,
    make: &mut (dyn FnMut(&Span, &View<'_>) -> Option<Value> + Send),
) -> Result<Value, Refused> {
    query.check()?;
    let words = Words::parse(&query.words)?;
    let topics = topics(app, &query.topic)?;
    let reader = ReadRights::new(app, visitor, &topics);
    let (spans, ends) = spans(app, &topics, query).await;
    let pick = |span: &Span, view: &View<'_>| {
        let is_found = reader.may_read(&span.topic, view)
            && query.has_words(&words, view)
            && query.matches(view);
        is_found.then(|| make(span, view))?
    };
    let follows = query.after.as_ref();
    let bytes_max = follows.map_or(SEARCH_BYTES_MAX, |_| FOLLOW_BYTES_MAX);
    let walk = Walk::new(app, bytes_max, pick);
    let (items, progress): (_, Progress) = walk.run(spans, ROWS_MAX).await;
    let mut answer = json!(progress);
    (answer["items"], answer["after"]) = (items.into(), json!(ends));
    Ok(answer)
}

pub async fn search(app: &App, visitor: &Visitor, query: &SearchRequest) -> Result<Value, Refused> {
    find(app, visitor, query, &mut |span, view| {
        Some(record_json(span, view))
    })
    .await
}

/// Returns downsampled pairs of a timestamp and a number, newest first, from as many records as one
/// search may read.
pub async fn series(app: &App, visitor: &Visitor, query: &SearchRequest) -> Result<Value, Refused> {
    let (pointer, mut peaks) = (Pointer::parse(&query.pointer), Peaks::default());
    let mut answer = find(app, visitor, query, &mut |span, view| {
        if view.is_withheld() != query.withheld {
            return None;
        }
        let record = &view.record;
        peaks.handle_point(Point {
            timestamp_ms: record.timestamp_ms,
            position: (span.partition, record.offset),
            value: pointer.as_ref()?.number_in(record.value?)?,
        });
        None
    })
    .await?;
    let (points, step_ms) = peaks.finish();
    let pairs = points
        .iter()
        .rev()
        .map(|it| json!([it.timestamp_ms, it.value]));
    (answer["items"], answer["step_ms"]) = (pairs.collect(), step_ms.into());
    Ok(answer)
}

/// Returns a whole payload, under the same rights as the list that shows its beginning.
pub async fn payload(
    app: &App,
    visitor: &Visitor,
    request: &PayloadRequest,
) -> Result<Vec<u8>, Refused> {
    let found = match request {
        PayloadRequest::Logged(position) => logged_payload(app, visitor, position).await?,
        PayloadRequest::Retained { retained } => retained_payload(app, visitor, retained).await,
    };
    found.ok_or_else(|| Refused::not_found("this message is gone, or not for this user"))
}

async fn retained_payload(app: &App, visitor: &Visitor, topic: &str) -> Option<Vec<u8>> {
    if !visitor.allows(Action::Read, Resource::Topic(topic.as_bytes())) {
        return None;
    }
    door::within(RETAINED_WAIT_MAX, app.broker.retained_payload(topic)).await?
}

async fn logged_payload(
    app: &App,
    visitor: &Visitor,
    query: &Position,
) -> Result<Option<Vec<u8>>, Refused> {
    let topics = topics(app, &query.topic)?;
    let reader = ReadRights::new(app, visitor, &topics);
    let (mut spans, _) = spans(app, &topics, &SearchRequest::default()).await;
    spans.retain_mut(|span| {
        let in_range = (span.floor..span.next).contains(&query.offset);
        (span.floor, span.next) = (query.offset, query.offset.saturating_add(1));
        in_range && *span.topic.name == *query.topic && span.partition == query.partition
    });
    let pick = |span: &Span, view: &View<'_>| {
        let may_read = reader.may_read(&span.topic, view);
        may_read.then(|| view.record.value.unwrap_or_default().to_vec())
    };
    let walk = Walk::new(app, SEARCH_BYTES_MAX, pick);
    Ok(walk.run(spans, 1).await.0.pop())
}

/// The retained messages of a filter that the visitor may subscribe to.
pub async fn retained(app: &App, visitor: &Visitor, query: &PageRequest) -> Result<Value, Refused> {
    let pattern = Some(query.filter.as_str()).filter(|filter| !filter.is_empty());
    let pattern = pattern.unwrap_or("#").to_owned();
    if !visitor.allows(Action::Read, Resource::Filter(pattern.as_bytes())) {
        let text = format!("{visitor} may not subscribe to all of {pattern:.256?}");
        let refused = Refused::new(StatusCode::FORBIDDEN, text);
        return Err(refused.fix("enter a filter that one of its rules allows"));
    }
    let listing = ListRequest {
        pattern,
        count_max: query.skip.saturating_add(ROWS_MAX),
        ..ListRequest::default()
    };
    let mut list = clients::retained(app, listing).await?;
    list.items.drain(..query.skip.min(list.items.len()));
    list.items
        .retain(|it| visitor.allows(Action::Read, Resource::Topic(it.topic.as_bytes())));
    Ok(json!(list))
}

/// Formats a record as `tail --json` does, adding its MQTT topic and the full size of its payload.
fn record_json(span: &Span, view: &View<'_>) -> Value {
    let record = &view.record;
    let headers = record.headers().take(HEADERS_MAX);
    let headers = headers.map(|(name, value)| (label(name), value.map(label)));
    json!({
        "topic": &*span.topic.name,
        "partition": span.partition,
        "offset": record.offset,
        "timestamp_ms": record.timestamp_ms,
        "mqtt_topic": view.topic().map(label),
        "rule": view.rule().map(label),
        "withheld": view.is_withheld(),
        "key": record.key.map(label),
        "value": record.value.map(|value| truncated(value, LISTED_BYTES_MAX)),
        "value_bytes": record.value.map_or(0, <[u8]>::len),
        "headers": Vec::from_iter(headers),
        "header_count": record.headers().count(),
    })
}

/// Formats a key or a header, with an ellipsis at the end if it is truncated.
fn label(bytes: &[u8]) -> Blob {
    let ellipsis = if bytes.len() > LABEL_BYTES_MAX {
        "…"
    } else {
        ""
    };
    match truncated(bytes, LABEL_BYTES_MAX) {
        Blob::Text(text) => Blob::Text(text + ellipsis),
        Blob::Hex { hex } => Blob::Hex {
            hex: hex + ellipsis,
        },
    }
}

/// Truncates a payload to `bytes_max`. An incomplete UTF-8 character at the end is dropped, so that
/// text is still shown as text.
pub fn truncated(bytes: &[u8], bytes_max: usize) -> Blob {
    let Some(cut) = bytes.get(..bytes_max).filter(|it| it.len() < bytes.len()) else {
        return Blob::new(bytes);
    };
    match std::str::from_utf8(cut) {
        Err(error) if error.error_len().is_none() => Blob::new(&cut[..error.valid_up_to()]),
        _ => Blob::new(cut),
    }
}
