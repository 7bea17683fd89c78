//! One link at work: Produce requests and inquiries in a pipeline to one broker.
//!
//! A task per link: it dials, tells the driver, then writes requests as they come and reads
//! answers in the same order. It keeps nothing: when it ends, the core knows what was unanswered.
//! [`append`] is the other way: a single batch, outside of any pipeline.

mod inquiry;

use std::{
    collections::{BTreeMap, HashMap},
    io,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use kafka_wire::{
    Bytes, Producer, RecordBatch,
    protocol::{
        ApiKey, PartitionProduceData, ProduceRequest as WireProduce, ProduceResponse,
        ProtocolError, TopicProduceData, parse_response,
    },
};
use smol::{
    channel::{Receiver, Sender, bounded},
    future::FutureExt,
};
use uplink::{
    Traffic,
    timeout::{ANSWER_TIMEOUT, IdleTimer},
};

use crate::{
    call::{CallError, call},
    connection::{Connection, Dialer, FrameReader, FrameWriter, Lease, Versions, WRONG_ANSWER},
    coordinator::TransactionalProducer,
    error::ConnectError,
    event::Event,
    forwarder::{
        outcome::{NO_ANSWER, UNSUPPORTED_VERSION},
        types::{Finding, Identity, Inquiry, LinkId, Ms, Part, PartAnswer, ProduceRequest},
    },
};

/// From version 12 on partitions join a transaction by themselves; up to here brokers are alike.
const VERSION_MAX: i16 = 11;
/// All replicas in sync.
const ACKS_ALL: i16 = -1;
/// Requests that may be unanswered on the wire; the core keeps fewer.
const PIPELINE_MAX: usize = 16;
/// An answer that takes longer makes us check whether its request has left at all.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// However short its lease, a connection has this time for its first Produce request.
const LEASE_MIN: Duration = Duration::from_secs(10);

/// A time outside of the years 2020 to 2200 is no date. Most topics answer with -1.
const DATES_MS: std::ops::Range<i64> = 1_577_836_800_000..7_258_118_400_000;

/// A request for a link.
pub(crate) enum Request {
    Produce(ProduceRequest),
    Inquire(Inquiry),
}

/// Facts needed to read an answer.
struct Expected {
    number: u64,
    /// The number of the request on its connection.
    correlation: i32,
    answer: Answer,
}

/// The kind of an expected answer.
enum Answer {
    /// With the topic and partition of each part, in order, and the request's time in transit.
    Produced(Vec<(Arc<str>, u32)>, Ms),
    /// With the version of the request.
    Found(Inquiry, i16),
}

/// State that writing and reading share.
struct Wire<'a> {
    link: LinkId,
    /// The version of Produce.
    version: i16,
    versions: Versions,
    acks_timeout_ms: i32,
    answer_timeout: Duration,
    events: &'a Sender<Event>,
    traffic: Arc<Traffic>,
    /// The newest request that was written whole.
    written: AtomicU64,
}

/// Runs one link until it breaks or `requests` is closed.
pub(crate) async fn run(
    dialer: Arc<Dialer>,
    link: LinkId,
    (host, port): (String, u16),
    requests: Receiver<Request>,
    events: Sender<Event>,
) {
    let last = match dialer.dial(&host, port).await {
        Ok(connection) => {
            let _ = events.send(Event::Connected(link)).await;
            serve(connection, link, requests, &events).await
        }
        Err(error) => Err(error),
    };
    let last = last.unwrap_or_else(|error| Event::Disconnected(link, Some(error)));
    let _ = events.send(last).await;
}

/// Serves one connection, and returns the event of its end. The core makes the next one, because
/// another cluster may answer that.
async fn serve(
    connection: Connection,
    link: LinkId,
    requests: Receiver<Request>,
    events: &Sender<Event>,
) -> Result<Event, ConnectError> {
    let address = connection.address.clone();
    let wire = Wire {
        link,
        version: connection.version::<WireProduce>(VERSION_MAX)?,
        versions: connection.versions.clone(),
        acks_timeout_ms: connection.acks_timeout_ms(),
        answer_timeout: connection.answer_timeout(ApiKey::Produce),
        events,
        traffic: connection.traffic.clone(),
        written: AtomicU64::new(0),
    };
    let (reader, writer, lease) = connection.split();
    let (expect, expected) = bounded(PIPELINE_MAX);
    let writing = write_requests(writer, &wire, &requests, &expect, lease);
    let outcome = writing.or(read_answers(reader, &wire, &expected)).await;
    outcome.map_err(|error| ConnectError::of_io(&address, &error))?;
    Ok(match expected.is_closed() && expected.is_empty() {
        true => Event::Expired(link),
        false => Event::Disconnected(link, None),
    })
}

/// Writes requests. When the lease is over, it closes `expect`, so that the reader ends with the
/// last answer.
async fn write_requests(
    mut writer: FrameWriter,
    wire: &Wire<'_>,
    requests: &Receiver<Request>,
    expect: &Sender<Expected>,
    mut lease: Lease,
) -> io::Result<()> {
    let mut unused_since = Some(Instant::now());
    while let Ok(request) = requests.recv().await {
        let is_new = unused_since.is_some_and(|since| since.elapsed() < LEASE_MIN);
        if !lease.admits_request() && !is_new {
            expect.close();
            return std::future::pending().await;
        }
        let framed = match request {
            Request::Produce(request) => {
                unused_since = None;
                Some(wire.frame_produce(request, &mut writer)?)
            }
            Request::Inquire(inquiry) => wire.frame_inquiry(inquiry, &mut writer).await?,
        };
        let Some((number, answer, frame)) = framed else {
            continue;
        };
        let expected = Expected {
            number,
            correlation: writer.correlation(),
            answer,
        };
        let _ = expect.send(expected).await;
        writer.send(&frame).await?;
        wire.written.store(number, Ordering::Relaxed);
    }
    Ok(())
}

/// The number of a request, the answer to expect, and its frame.
type Framed = (u64, Answer, Bytes);

impl Wire<'_> {
    fn frame_produce(&self, request: ProduceRequest, to: &mut FrameWriter) -> io::Result<Framed> {
        let topic_and_partition = |part: &Part| (part.central_topic.clone(), part.tp.partition);
        let parts = request.parts.iter().map(topic_and_partition).collect();
        let frame = to.frame(self.version, &encode(request.parts, self.acks_timeout_ms));
        let frame = frame.map_err(|e| invalid(&e))?;
        Ok((
            request.number,
            Answer::Produced(parts, request.transit_ms),
            frame.into(),
        ))
    }

    /// None if the broker does not offer the request. That is the answer then.
    async fn frame_inquiry(
        &self,
        inquiry: Inquiry,
        to: &mut FrameWriter,
    ) -> io::Result<Option<Framed>> {
        let number = inquiry.number;
        let Some(version) = inquiry::version(inquiry.query, &self.versions) else {
            let event = Event::Found {
                link: self.link,
                number,
                findings: vec![Finding::Refused(UNSUPPORTED_VERSION); inquiry.subjects.len()],
                throttle_ms: 0,
            };
            let _ = self.events.send(event).await;
            return Ok(None);
        };
        let frame = inquiry::frame(&inquiry, version, to).map_err(|e| invalid(&e))?;
        Ok(Some((number, Answer::Found(inquiry, version), frame)))
    }

    /// The correlation id of an answer, and its event.
    fn parse(&self, expected: &Expected, frame: Bytes) -> Result<(i32, Event), ProtocolError> {
        let (link, number) = (self.link, expected.number);
        match &expected.answer {
            Answer::Produced(parts, _) => {
                let (correlation, response) = parse_response::<WireProduce>(self.version, frame)?;
                let event = Event::Answered {
                    link,
                    number,
                    throttle_ms: self.take_throttle(response.throttle_time_ms),
                    answers: in_order(response, parts),
                };
                Ok((correlation, event))
            }
            Answer::Found(inquiry, version) => {
                let (correlation, throttle_time_ms, findings) =
                    inquiry::findings(inquiry, *version, frame)?;
                let event = Event::Found {
                    link,
                    number,
                    findings,
                    throttle_ms: self.take_throttle(throttle_time_ms),
                };
                Ok((correlation, event))
            }
        }
    }

    /// A broker that throttles reads nothing for so long, which is no sign of a dead link.
    fn take_throttle(&self, throttle_time_ms: i32) -> Ms {
        let throttle_ms = throttle_time_ms.max(0) as Ms;
        (self.traffic).expect_silence(Duration::from_millis(throttle_ms));
        throttle_ms
    }
}

fn invalid(error: &ProtocolError) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error.to_string())
}

/// Appends one batch, and waits until all replicas have it. Returns the broker's time, if the topic
/// stamps its records with that.
///
/// In a transaction, it must be the first batch of its producer there since that took its id over.
pub(crate) async fn append(
    leader: &mut Connection,
    producer: Option<&TransactionalProducer>,
    (topic, partition): (&str, i32),
    batch: RecordBatch,
) -> Result<Option<i64>, CallError> {
    let data = data(
        partition,
        batch,
        producer.map(TransactionalProducer::identity),
        0,
    );
    let request = WireProduce {
        transactional_id: producer.map(|it| it.id().clone()),
        ..message([(topic.into(), data)], leader.acks_timeout_ms())
    };
    let code = |answer: &ProduceResponse| {
        let mut answers = answer.responses.iter().flat_map(|t| &t.partition_responses);
        answers.next().map_or(NO_ANSWER, |answer| answer.error_code)
    };
    let answer = call(leader, VERSION_MAX, &request, code).await?;
    let mut answers = answer.responses.iter().flat_map(|t| &t.partition_responses);
    let stamp_ms = answers.next().map(|answer| answer.log_append_time_ms);
    Ok(stamp_ms.filter(|ms| DATES_MS.contains(ms)))
}

/// Sends one batch without a producer id, and returns the answer whatever its code is.
pub(crate) async fn offer(
    leader: &mut Connection,
    topic: &str,
    partition: u32,
    batch: RecordBatch,
) -> Result<PartAnswer, ConnectError> {
    let version = leader.version::<WireProduce>(VERSION_MAX)?;
    let data = data(partition as i32, batch, None, 0);
    let request = message([(topic.into(), data)], leader.acks_timeout_ms());
    let response = leader.call(version, &request).await?;
    leader.throttled(response.throttle_time_ms);
    Ok(in_order(response, &[(topic.into(), partition)]).remove(0))
}

/// One Produce message; the codec patches offsets and producer fields in its copy.
fn encode(parts: Vec<Part>, timeout_ms: i32) -> WireProduce {
    let parts = parts.into_iter().map(|part| {
        let partition = part.tp.partition as i32;
        let data = data(partition, part.batch, part.identity, part.base_sequence);
        (part.central_topic, data)
    });
    message(parts, timeout_ms)
}

fn data(
    partition: i32,
    batch: RecordBatch,
    identity: Option<Identity>,
    base_sequence: i32,
) -> PartitionProduceData {
    let producer = identity.map_or(Producer::NONE, |identity| Producer {
        id: identity.producer_id,
        epoch: identity.epoch,
        base_sequence,
    });
    PartitionProduceData {
        index: partition,
        records: Some(batch.into_bytes()),
        producer: Some(producer),
    }
}

/// A message in which each topic stands once.
fn message(
    parts: impl IntoIterator<Item = (Arc<str>, PartitionProduceData)>,
    timeout_ms: i32,
) -> WireProduce {
    let mut topics: BTreeMap<Arc<str>, Vec<PartitionProduceData>> = BTreeMap::new();
    for (topic, data) in parts {
        topics.entry(topic).or_default().push(data);
    }
    let topics = topics
        .into_iter()
        .map(|(name, partition_data)| TopicProduceData {
            name: name.to_string().into(),
            partition_data,
            ..TopicProduceData::default()
        });
    WireProduce {
        transactional_id: None,
        acks: ACKS_ALL,
        timeout_ms,
        topic_data: topics.collect(),
    }
}

async fn read_answers(
    mut reader: FrameReader,
    wire: &Wire<'_>,
    expected: &Receiver<Expected>,
) -> io::Result<()> {
    loop {
        let Some(expected) = next_expected(&mut reader, expected).await? else {
            return Ok(());
        };
        let limit = match expected.answer {
            Answer::Produced(_, transit_ms) => {
                wire.answer_timeout + Duration::from_millis(transit_ms)
            }
            Answer::Found(..) => ANSWER_TIMEOUT,
        };
        let watch = async { Err(wire.watch(limit).await) };
        let frame = async { reader.next().await }.or(watch).await?;
        let (correlation, event) = wire.parse(&expected, frame).map_err(|e| invalid(&e))?;
        if correlation != expected.correlation {
            return Err(io::Error::new(io::ErrorKind::InvalidData, WRONG_ANSWER));
        }
        let _ = wire.events.send(event).await;
    }
}

impl Wire<'_> {
    /// Watches the socket while an answer is awaited: tells when all that was written has left.
    ///
    /// Ends with an error once nothing has moved for long, since the request was written or since
    /// the answer before.
    async fn watch(&self, limit: Duration) -> io::Error {
        let mut idle_timer = IdleTimer::new(self.traffic.moved_bytes(), Instant::now());
        let mut told = 0;
        loop {
            smol::Timer::after(POLL_INTERVAL).await;
            // Read first: what is written later may still be in the socket.
            let written = self.written.load(Ordering::Relaxed);
            if written > told && self.traffic.has_left() {
                told = written;
                let _ = self.events.send(Event::Left(self.link, written)).await;
            }
            if idle_timer.quiet_on(&self.traffic, Instant::now()) >= limit {
                return io::ErrorKind::TimedOut.into();
            }
        }
    }
}

/// The oldest request without an answer; none once an idle connection is closed or has expired.
async fn next_expected(
    reader: &mut FrameReader,
    expected: &Receiver<Expected>,
) -> io::Result<Option<Expected>> {
    let asked = async { Ok(expected.recv().await.ok()) };
    let unasked = async {
        match reader.next().await {
            Ok(_) => Err(io::Error::new(io::ErrorKind::InvalidData, WRONG_ANSWER)),
            Err(e) if e.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
            Err(error) => Err(error),
        }
    };
    asked.or(unasked).await
}

/// Answers in the order of the request's parts; what is missing stays missing at the end.
fn in_order(response: ProduceResponse, parts: &[(Arc<str>, u32)]) -> Vec<PartAnswer> {
    let mut found = HashMap::new();
    for topic in response.responses {
        for answer in topic.partition_responses {
            let errors = answer.record_errors.into_iter();
            let plain = PartAnswer {
                error_code: answer.error_code,
                base_offset: (answer.base_offset >= 0).then_some(answer.base_offset),
                append_time_ms: Some(answer.log_append_time_ms).filter(|ms| *ms > 0),
                error_message: answer.error_message.map(|text| text.to_string()),
                record_errors: errors
                    .map(|e| {
                        (
                            e.batch_index,
                            e.batch_index_error_message.map(|t| t.to_string()),
                        )
                    })
                    .collect(),
            };
            found.insert((topic.name.to_string(), answer.index), plain);
        }
    }
    let silent = || PartAnswer {
        error_code: NO_ANSWER,
        ..PartAnswer::default()
    };
    let answer = |(name, partition): &(Arc<str>, u32)| {
        found
            .remove(&(name.to_string(), *partition as i32))
            .unwrap_or_else(silent)
    };
    parts.iter().map(answer).collect()
}
