//! Runs one link, which pipelines Produce requests and inquiries to one broker. An inquiry is a
//! read-only request that finds out what central already has.
//!
//! Each link has a task that connects, notifies the driver, and then writes requests as they arrive
//! and reads the responses in the same order. The task keeps no state for retries, because the
//! forwarder's core knows which requests are unanswered when it ends.
//!
//! [`append`] sends a single batch outside any pipeline.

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
    Bytes, ClientMarks, Producer, RecordBatch,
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
    ConnectError, Traffic,
    timeout::{ANSWER_TIMEOUT, IdleTimer},
};

use crate::{
    call::{CallError, call},
    connection::{
        CORRELATION_MISMATCH, Connection, Dialer, FrameReader, FrameWriter, Lease, Versions,
    },
    coordinator::TransactionalProducer,
    event::Event,
    forwarder::{
        outcome::{NO_ANSWER, UNSUPPORTED_VERSION},
        types::{Finding, Identity, Inquiry, LinkId, Ms, Part, PartAnswer, ProduceRequest},
    },
};

/// The highest Produce version used. From version 12 on, partitions join a transaction implicitly,
/// whereas all brokers behave alike up to 11.
const VERSION_MAX: i16 = 11;
/// The `acks` value that waits for all in-sync replicas.
const ACKS_ALL: i16 = -1;
/// The maximum number of unanswered requests on a connection. The core stays below it.
const PIPELINE_MAX: usize = 16;
/// How often to check whether a request has been transferred while its response is outstanding.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A connection may always send its first Produce request within this time, however short its lease
/// (the time for which it may be used) is.
const LEASE_MIN: Duration = Duration::from_secs(10);

/// The plausible log append times, from 2020 to 2200. Most topics return -1.
const PLAUSIBLE_TIMES_MS: std::ops::Range<i64> = 1_577_836_800_000..7_258_118_400_000;

/// A request for a link.
pub(crate) enum Request {
    Produce(ProduceRequest),
    Inquire(Inquiry),
}

/// What is needed to parse the response to a request.
struct Expected {
    number: u64,
    /// The request's correlation id.
    correlation: i32,
    answer: Answer,
}

/// The kind of an expected answer.
enum Answer {
    /// A Produce response. Holds the topic and partition of each part in order, and the request's
    /// transit time.
    Produced(Vec<(Arc<str>, u32)>, Ms),
    /// The response to an inquiry. Holds the inquiry and the API version of its request.
    Found(Inquiry, i16),
}

/// State shared by a link's writer and reader.
struct Wire<'a> {
    link: LinkId,
    /// The version of Produce.
    version: i16,
    versions: Versions,
    acks_timeout_ms: i32,
    answer_timeout: Duration,
    events: &'a Sender<Event>,
    traffic: Arc<Traffic>,
    /// The number of the latest request that was completely written.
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
    let end = match dialer.dial(&host, port).await {
        Ok(connection) => {
            let _ = events.send(Event::Connected(link)).await;
            serve(connection, link, requests, &events).await
        }
        Err(error) => Err(error),
    };
    let end = end.unwrap_or_else(|error| Event::Disconnected(link, Some(error)));
    let _ = events.send(end).await;
}

/// Serves one connection, and returns the event that reports its end. Reconnecting is left to the
/// core, because a new connection may reach a different cluster.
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
    fn frame_produce(
        &self,
        request: ProduceRequest,
        writer: &mut FrameWriter,
    ) -> io::Result<Framed> {
        let topic_and_partition = |part: &Part| (part.central_topic.clone(), part.tp.partition);
        let parts = request.parts.iter().map(topic_and_partition).collect();
        let frame = writer.frame(self.version, &encode(request.parts, self.acks_timeout_ms));
        let frame = frame.map_err(|e| invalid(&e))?;
        Ok((
            request.number,
            Answer::Produced(parts, request.transit_ms),
            frame.into(),
        ))
    }

    /// Encodes an inquiry. If the broker does not support the request, reports that as the result
    /// and returns `None`.
    async fn frame_inquiry(
        &self,
        inquiry: Inquiry,
        writer: &mut FrameWriter,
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
        let frame = inquiry::frame(&inquiry, version, writer).map_err(|e| invalid(&e))?;
        Ok(Some((number, Answer::Found(inquiry, version), frame)))
    }

    /// Parses a response into its correlation id and the event for the driver.
    fn parse(&self, expected: &Expected, frame: Bytes) -> Result<(i32, Event), ProtocolError> {
        let (link, number) = (self.link, expected.number);
        match &expected.answer {
            Answer::Produced(parts, _) => {
                let (correlation, response) = parse_response::<WireProduce>(self.version, frame)?;
                let event = Event::Answered {
                    link,
                    number,
                    throttle_ms: self.apply_throttle(response.throttle_time_ms),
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
                    throttle_ms: self.apply_throttle(throttle_time_ms),
                };
                Ok((correlation, event))
            }
        }
    }

    /// Extends the timeout by the throttle time, because a throttling broker reads nothing for that
    /// long.
    fn apply_throttle(&self, throttle_time_ms: i32) -> Ms {
        let throttle_ms = throttle_time_ms.max(0) as Ms;
        (self.traffic).expect_silence(Duration::from_millis(throttle_ms));
        throttle_ms
    }
}

fn invalid(error: &ProtocolError) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error.to_string())
}

/// Appends one batch, and waits until all in-sync replicas have it. Returns the broker's time if
/// the topic has `LogAppendTime`.
///
/// In a transaction, the batch is sent with sequence number 0, so it must be the producer's first
/// batch to that partition since it took over its id.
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
    Ok(stamp_ms.filter(|ms| PLAUSIBLE_TIMES_MS.contains(ms)))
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

/// Builds a Produce request. The encoder patches the offsets and producer fields in its copy of
/// each batch.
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
        records: Some(batch.with_marks(ClientMarks::default()).into_bytes()),
        producer: Some(producer),
    }
}

/// Builds a Produce request with the parts grouped by topic.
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
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                CORRELATION_MISMATCH,
            ));
        }
        let _ = wire.events.send(event).await;
    }
}

impl Wire<'_> {
    /// Watches the socket while a response is awaited, and sends `Event::Transmitted` once
    /// everything written has been transferred.
    ///
    /// Returns a timeout error once no bytes have moved for `limit`, counted from the request's
    /// write or from the previous response.
    async fn watch(&self, limit: Duration) -> io::Error {
        let mut idle_timer = IdleTimer::new(self.traffic.moved_bytes(), Instant::now());
        let mut reported = 0;
        loop {
            smol::Timer::after(POLL_INTERVAL).await;
            // Load this before checking the socket, because a request written later may still be in
            // its buffer.
            let written = self.written.load(Ordering::Relaxed);
            if written > reported && self.traffic.is_drained() {
                reported = written;
                let _ = self
                    .events
                    .send(Event::Transmitted(self.link, written))
                    .await;
            }
            if idle_timer.idle_time_on(&self.traffic, Instant::now()) >= limit {
                return io::ErrorKind::TimedOut.into();
            }
        }
    }
}

/// Waits for the oldest unanswered request. Returns `None` once an idle connection is closed or has
/// expired.
async fn next_expected(
    reader: &mut FrameReader,
    expected: &Receiver<Expected>,
) -> io::Result<Option<Expected>> {
    let requested = async { Ok(expected.recv().await.ok()) };
    let unsolicited = async {
        match reader.next().await {
            Ok(_) => Err(io::Error::new(
                io::ErrorKind::InvalidData,
                CORRELATION_MISMATCH,
            )),
            Err(e) if e.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
            Err(error) => Err(error),
        }
    };
    requested.or(unsolicited).await
}

/// Returns the answers in the order of the request's parts. A part that the response omits gets
/// `NO_ANSWER`.
fn in_order(response: ProduceResponse, parts: &[(Arc<str>, u32)]) -> Vec<PartAnswer> {
    let mut found = HashMap::new();
    for topic in response.responses {
        for answer in topic.partition_responses {
            let errors = answer.record_errors.into_iter();
            let converted = PartAnswer {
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
            found.insert((topic.name.to_string(), answer.index), converted);
        }
    }
    let missing = || PartAnswer {
        error_code: NO_ANSWER,
        ..PartAnswer::default()
    };
    let answer = |(name, partition): &(Arc<str>, u32)| {
        found
            .remove(&(name.to_string(), *partition as i32))
            .unwrap_or_else(missing)
    };
    parts.iter().map(answer).collect()
}
