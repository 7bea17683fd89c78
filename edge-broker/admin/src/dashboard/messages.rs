//! The dashboard endpoints that return payloads: log searches, numeric series and whole payloads.
//!
//! Rights are checked before a record is matched, so a search reveals nothing about the contents of
//! records that the user may not read.

mod peaks;

use std::collections::{BTreeMap, HashSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use door::rights::{Action, Resource};
use edge_site::{LETTERS, LogPosition, OnDamage, Topic, TopicId, TopicPartition, Unpacked};
use history::{Direction, Filter, Found, History, Reader, go_on_if};
use hyper::StatusCode;
use payload::Pointer;
use routes::View;
use serde::Deserialize;
use serde_json::{Value, json};

use self::peaks::{Peaks, Point};
use super::excerpt::{Excerpt, decoded, truncated};
use super::lists::PageRequest;
use super::outline::Outline;
use super::visitor::Visitor;
use super::words::Words;
use super::{ROWS_MAX, fields};
use crate::App;
use crate::api::RetainedMessage;
use crate::commands::{self, clients};
use crate::http::Refused;
use crate::record::Blob;

/// A search ends with the step in which it has read this much.
const SEARCH_BYTES_MAX: usize = 30_000_000;
/// The lower limit that applies while a page follows new messages, because it then polls often.
const FOLLOW_BYTES_MAX: usize = 4_000_000;
const SEARCH_TIME_MAX: Duration = Duration::from_secs(4);

/// An offset for each partition of each topic.
type Offsets = BTreeMap<String, Vec<i64>>;

const TEXT_BYTES_MAX: usize = 256;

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
    pub before: Option<LogPosition>,
    /// The `after` of an earlier response, to get only newer messages.
    pub after: Option<Offsets>,
    /// For a series, the JSON pointer to the number. Empty if the whole payload is a number.
    pub pointer: String,
    /// For a series, whether it shows withheld copies instead of the messages themselves.
    pub withheld: bool,
}

/// The body of `api/messages/payload` and `api/messages/outline`.
#[derive(Deserialize)]
pub struct PayloadRequest {
    #[serde(flatten)]
    place: Place,
    /// Whether the payload is wanted as lists show it, and not as it was sent.
    #[serde(default)]
    decoded: bool,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Place {
    Logged(Position),
    Retained { retained: String },
    Last { last: String },
}

/// The place of a record in the log.
#[derive(Deserialize)]
struct Position {
    topic: String,
    partition: u32,
    offset: i64,
}

/// Decides which records a visitor may read: those that an MQTT or a Kafka client would get.
struct ReadRights {
    visitor: Visitor,
    /// The topics that the visitor could read in full as a Kafka client.
    whole: HashSet<TopicId>,
}

impl ReadRights {
    fn new(app: &App, visitor: &Visitor, topics: &[Arc<Topic>]) -> ReadRights {
        let reads_whole = |topic: &&Arc<Topic>| {
            let routed = || {
                Vec::from_iter(
                    app.broker
                        .filters_of(&topic.name)
                        .into_iter()
                        .map(Vec::from),
                )
            };
            let resource = if topic.is_internal() {
                Resource::Everything
            } else {
                Resource::KafkaTopic(&topic.name, &routed)
            };
            visitor.allows(Action::Read, resource)
        };
        let whole = topics.iter().filter(reads_whole).map(|it| it.id).collect();
        let visitor = visitor.clone();
        ReadRights { visitor, whole }
    }

    fn may_read(&self, topic: &Topic, view: &View<'_>) -> bool {
        let reads = |resource: Resource<'_>| self.visitor.allows(Action::Read, resource);
        let reads_topic = self.whole.contains(&topic.id);
        (reads_topic || !topic.is_internal()) && view.may_be_read(reads_topic, &reads)
    }
}

/// Returns the topic called `name`, or all non-internal topics if `name` is empty.
fn topics(app: &App, name: &str) -> Result<Vec<Arc<Topic>>, Refused> {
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

/// The offsets at which the next records of these topics will be.
fn ends(app: &App, topics: &[Arc<Topic>]) -> Offsets {
    let of_topic = |topic: &Arc<Topic>| {
        let marks = (0..topic.partitions).map(|number| app.site.marks(topic.partition(number)));
        let ends = marks.map(|marks| marks.map_or(0, |it| it.stable_end));
        (topic.name.to_string(), ends.collect())
    };
    topics.iter().map(of_topic).collect()
}

fn offset_in(offsets: &Offsets, topic: &Topic, tp: TopicPartition) -> i64 {
    let of_topic = offsets.get(&*topic.name).map_or(&[][..], Vec::as_slice);
    of_topic.get(tp.partition as usize).copied().unwrap_or(0)
}

impl SearchRequest {
    fn check(&self) -> Result<(), Refused> {
        if self.text.len() > TEXT_BYTES_MAX {
            let text = format!("the text to search for has more than {TEXT_BYTES_MAX} bytes");
            return Err(Refused::bad_request(text).fix("search for a part of it"));
        }
        check_filter(&self.mqtt)
    }

    /// The MQTT topics that can match, so that the indexes skip the others. In older messages,
    /// fields are searched only on the topics whose last value has them.
    async fn filter(
        &self,
        history: &History,
        words: &Words,
        visitor: &Visitor,
    ) -> Result<Option<Filter>, Refused> {
        if !self.mqtt.is_empty() {
            return Ok(Some(Filter::of_search(&self.mqtt)));
        }
        if words.is_empty() || self.after.is_some() {
            return Ok(None);
        }
        let by_field = fields::find(history, words, visitor, visitor.topics()).await?;
        let by_field: HashSet<Bytes> = by_field.topics.into_iter().map(|it| it.0).collect();
        let words = words.clone();
        let is_wanted = move |topic: &[u8]| words.are_in(topic) || by_field.contains(topic);
        Ok(Some(Filter::new(is_wanted)))
    }

    /// Like a filter, words find a rule's output only if the search names its topic of the log.
    fn has_words(&self, words: &Words, view: &View<'_>) -> bool {
        let is_eligible = view.rule().is_none() || !self.topic.is_empty();
        let payload = view.record.value.unwrap_or_default();
        let has_words = |topic| words.are_in(topic) || words.find_field(topic, payload).is_some();
        words.is_empty() || is_eligible && view.topic().is_some_and(has_words)
    }

    fn matches(&self, view: &View<'_>) -> bool {
        let record = &view.record;
        let (text, value) = (self.text.as_bytes(), record.value.unwrap_or_default());
        let equals_text = |part: &[u8]| part.eq_ignore_ascii_case(text);
        (self.key.is_empty() || record.key == Some(self.key.as_bytes()))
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

/// Takes the matches of a search, newest first.
trait Matches: Send + 'static {
    fn add(&mut self, found: &Found<'_>);

    fn is_full(&self) -> bool {
        false
    }
}

impl Matches for Vec<Value> {
    fn add(&mut self, found: &Found<'_>) {
        self.push(record_json(found));
    }

    fn is_full(&self) -> bool {
        self.len() >= ROWS_MAX
    }
}

/// The numbers for a chart.
struct Series {
    pointer: Option<Pointer>,
    is_of_withheld: bool,
    peaks: Peaks,
}

impl Matches for Series {
    fn add(&mut self, found: &Found<'_>) {
        if found.view.is_withheld() == self.is_of_withheld
            && let Some(value) =
                (self.pointer.as_ref()).and_then(|it| it.number_in(found.payload()))
        {
            self.peaks.handle_point(Point {
                timestamp_ms: found.time_ms,
                position: (found.position.partition.partition, found.position.offset),
                value,
            });
        }
    }
}

/// A search on its way back through the log.
struct Search<M> {
    reader: Reader,
    query: SearchRequest,
    words: Words,
    rights: ReadRights,
    matches: M,
    is_damaged: bool,
}

impl<M: Matches> Search<M> {
    fn step(&mut self) {
        let gaps = self.reader.step(&mut |found| {
            let (query, view) = (&self.query, found.view);
            if self.rights.may_read(found.topic, view)
                && query.has_words(&self.words, view)
                && query.matches(view)
            {
                self.matches.add(found);
            }
            go_on_if(!self.matches.is_full())
        });
        self.is_damaged |= !gaps.is_empty();
    }
}

/// Searches from newest to oldest, within a budget. Returns the matches, and how far it came.
async fn find<M: Matches>(
    app: &App,
    visitor: &Visitor,
    query: SearchRequest,
    matches: M,
) -> Result<(M, Value), Refused> {
    query.check()?;
    let words = Words::parse(&query.words)?;
    let topics = topics(app, &query.topic)?;
    let (history, ends) = (app.broker.history(), ends(app, &topics));
    let snapshot = history.snapshot().await.map_err(Refused::unavailable)?;
    let filter = query.filter(history, &words, visitor).await?;
    let offsets = |topic: &Topic, tp| -> Range<i64> {
        let start = query.after.as_ref().map(|it| offset_in(it, topic, tp));
        start.unwrap_or(0)..offset_in(&ends, topic, tp)
    };
    let records = (snapshot.records(|topic| ends.contains_key(&*topic.name)))
        .at_offsets(offsets)
        .matching(filter)
        .within(query.since_ms, query.until_ms);
    let bytes_max = (query.after.as_ref()).map_or(SEARCH_BYTES_MAX, |_| FOLLOW_BYTES_MAX);
    let mut search = Box::new(Search {
        reader: records.read(Direction::Backwards, query.before),
        rights: ReadRights::new(app, visitor, &topics),
        query,
        words,
        matches,
        is_damaged: false,
    });
    let begun = Instant::now();
    while !search.reader.is_done()
        && !search.matches.is_full()
        && search.reader.read_bytes() < bytes_max
        && begun.elapsed() < SEARCH_TIME_MAX
    {
        let step = move || {
            search.step();
            search
        };
        search = history.work(step).await;
    }
    let reader = &search.reader;
    let progress = json!({
        "read_bytes": reader.read_bytes(),
        "complete": reader.is_done(),
        "reached_ms": reader.reached_ms().filter(|_| !reader.is_done()),
        "before": reader.position(),
        "after": ends,
        "damaged": search.is_damaged,
    });
    Ok((search.matches, progress))
}

pub async fn search(app: &App, visitor: &Visitor, query: SearchRequest) -> Result<Value, Refused> {
    let (items, mut answer) = find(app, visitor, query, Vec::new()).await?;
    answer["items"] = items.into();
    Ok(answer)
}

/// Returns downsampled pairs of a timestamp and a number, newest first, from as many records as one
/// search may read.
pub async fn series(app: &App, visitor: &Visitor, query: SearchRequest) -> Result<Value, Refused> {
    let series = Series {
        pointer: Pointer::parse(&query.pointer),
        is_of_withheld: query.withheld,
        peaks: Peaks::default(),
    };
    let (series, mut answer) = find(app, visitor, query, series).await?;
    let (points, step_ms) = series.peaks.finish();
    let pairs = points.iter().rev();
    answer["items"] = pairs.map(|it| json!([it.timestamp_ms, it.value])).collect();
    answer["step_ms"] = step_ms.into();
    Ok(answer)
}

/// Returns a whole payload, under the same rights as the list that shows its beginning.
pub async fn payload(
    app: &App,
    visitor: &Visitor,
    request: &PayloadRequest,
) -> Result<Vec<u8>, Refused> {
    let found = match &request.place {
        Place::Logged(position) => logged_payload(app, visitor, position).await?,
        Place::Retained { retained } => {
            let payload = retained_payload(app, visitor, retained).await;
            payload.map(|payload| (retained.as_bytes().to_vec(), payload))
        }
        Place::Last { last } => {
            let copy = |it: &Found<'_>| (it.mqtt_topic().to_vec(), it.payload().to_vec());
            super::last::read(app, visitor, &last.clone().into(), copy).await?
        }
    };
    match found {
        None => Err(Refused::not_found(
            "this message is gone, or not for this user",
        )),
        Some((topic, payload)) if request.decoded => Ok(decoded(&topic, &payload).into_owned()),
        Some((_, payload)) => Ok(payload),
    }
}

/// Returns the fields of a payload, under the same rights.
pub async fn outline(
    app: &App,
    visitor: &Visitor,
    request: &PayloadRequest,
) -> Result<Value, Refused> {
    Ok(json!(Outline::of(&payload(app, visitor, request).await?)))
}

async fn retained_payload(app: &App, visitor: &Visitor, topic: &str) -> Option<Vec<u8>> {
    let message = base::within(RETAINED_WAIT_MAX, app.broker.retained_message(topic)).await??;
    let may_read = message.may_be_read(|it| visitor.allows(Action::Read, it));
    may_read.then(|| message.publish.payload.to_vec())
}

/// The MQTT topic and the payload of a record.
async fn logged_payload(
    app: &App,
    visitor: &Visitor,
    query: &Position,
) -> Result<Option<(Vec<u8>, Vec<u8>)>, Refused> {
    let topics = topics(app, &query.topic)?;
    let Some(topic) = topics.iter().find(|topic| *topic.name == *query.topic) else {
        return Ok(None);
    };
    let reader = (app.site).partition_reader(topic.partition(query.partition), OnDamage::Skip);
    let piece = reader.read(query.offset..query.offset.saturating_add(1), 1);
    let Some(batch) = piece.await.ok().and_then(|mut it| it.batches.pop()) else {
        return Ok(None);
    };
    let (routes, unpacked) = (
        app.broker.routes_at(u64::MAX),
        Unpacked::new(&batch, query.offset),
    );
    let viewer = routes.viewer_of(&topic.name, &batch);
    let record = unpacked.records().next().filter(|it| it.0 == query.offset);
    let view = record.and_then(|(_, record)| Some(viewer.view(record.ok()?)));
    let view = view.filter(|it| ReadRights::new(app, visitor, &topics).may_read(topic, it));
    let copy = |bytes: Option<&[u8]>| bytes.unwrap_or_default().to_vec();
    Ok(view.map(|it| (copy(it.topic()), copy(it.record.value))))
}

/// The retained messages of a filter, as far as the visitor may subscribe to their topics.
pub async fn retained(app: &App, visitor: &Visitor, query: &PageRequest) -> Result<Value, Refused> {
    let filter = Some(query.filter.trim()).filter(|filter| !filter.is_empty());
    let filter = filter.unwrap_or("#");
    check_filter(filter)?;
    let rows = query.skip..query.skip.saturating_add(ROWS_MAX).min(clients::ITEMS_MAX);
    let reads = |resource| visitor.allows(Action::Read, resource);
    let topics = filter.as_bytes();
    // A whole list reads its neighbouring messages together.
    let mut listed = if reads(Resource::Filter(topics)) && reads(Resource::Records(topics)) {
        let mut listed = app.broker.retained(filter, rows.end).await;
        listed.rows.drain(..rows.start.min(listed.rows.len()));
        listed
    } else {
        let readable = visitor.topics();
        let is_visible = |topic: &[u8]| readable.matches(topic);
        app.broker.retained_among(filter, &is_visible, rows).await
    };
    // Only a message shows its input topics, and the rights may have changed meanwhile.
    let count = listed.rows.len();
    listed.rows.retain(|row| {
        let inputs = row.content.iter().flat_map(|it| &it.input_topics);
        routes::may_receive(row.topic.as_bytes(), inputs, |it| {
            visitor.allows(Action::Read, it)
        })
    });
    listed.total -= (count - listed.rows.len()) as u64;
    Ok(json!(clients::list::<_, RetainedMessage>(listed)))
}

/// Formats a record as `tail --json` does, adding its MQTT topic and the full size of its payload.
fn record_json(found: &Found<'_>) -> Value {
    let (view, record) = (found.view, &found.view.record);
    let headers = record.headers().take(HEADERS_MAX);
    let headers = headers.map(|(name, value)| (label(name), value.map(label)));
    let excerpt = Excerpt::of(view.topic().unwrap_or_default(), record.value);
    json!({
        "topic": &*found.topic.name,
        "partition": found.position.partition.partition,
        "position": found.position,
        "offset": record.offset,
        "timestamp_ms": record.timestamp_ms,
        "mqtt_topic": view.topic().map(label),
        "rule": view.rule().map(label),
        "withheld": view.is_withheld(),
        "key": record.key.map(label),
        "value": excerpt.value,
        "value_bytes": excerpt.value_bytes,
        "encoded_bytes": excerpt.encoded_bytes,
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
