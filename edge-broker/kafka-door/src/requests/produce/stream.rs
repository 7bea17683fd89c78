//! A Produce that is too large to be held in memory is read and appended one batch at a time.
//!
//! ```text
//! transactional id, acks, timeout, [ topic, [ partition, batch ─▶ site ] ]
//! ```
//! A batch that is refused for its size is read and dropped. So a request beyond
//! `kafka.request_bytes_max` gets an error for each of its partitions, and its connection stays.

use std::sync::Arc;

use bytes::Buf;
use door::quota::Flow;
use edge_site::{Refused, Topic};
use kafka_wire::BATCH_HEADER_BYTES;
use kafka_wire::protocol::{
    ErrorCode, KafkaString, PartitionProduceData, ProduceRequest, ProtocolError,
    TopicProduceResponse,
};

use super::{
    FLEXIBLE_VERSION, NO_ACKS, PART_BYTES, Parts, Sent, answer_later, await_leader, count_refused,
    deadline, send, writable,
};
use crate::budget::Need;
use crate::client::rights::partition;
use crate::client::{Answer, Client, Closed};
use crate::error::ApiError;
use crate::socket::{Body, STEP_BYTES};

/// The most topics and partitions in one request. Memory for this many is reserved before the first
/// is read.
const PARTS_MAX: usize = 4096;

/// Kafka's limits for the name of a topic, and for any other string.
const NAME_BYTES_MAX: usize = 249;
const STRING_BYTES_MAX: usize = i16::MAX as usize;

/// A request that is being read.
struct Stream<'s> {
    body: Body<'s>,
    version: i16,
    /// The request's fields before the topics.
    request: ProduceRequest,
    /// The error for every batch, if the request is refused as a whole.
    refusal: Option<ApiError>,
    /// The size of the largest batch for which memory was reserved.
    batch_bytes_max: usize,
    parts: usize,
}

/// Answers a request of `size` bytes, whose header was taken from `body`.
pub(in crate::requests) async fn serve_streamed(
    client: &mut Client,
    (version, correlation_id): (i16, i32),
    size: usize,
    body: Body<'_>,
) -> Result<Answer, Closed> {
    let topics = client.site().topics();
    let limits = topics.iter().map(|topic| topic.config.max_message_bytes);
    let batch_bytes_max = limits.max().unwrap_or(0) as usize;
    let bytes = batch_bytes_max + STEP_BYTES + PARTS_MAX * PART_BYTES;
    client.request = client.door.requests.take(Need::Usual, bytes).await;
    let is_throttled = !client.wait(Flow::Publish).is_zero();
    let timed_out = is_throttled.then(|| ErrorCode::REQUEST_TIMED_OUT.into());
    let mut stream = Stream {
        body,
        version,
        request: ProduceRequest::default(),
        refusal: check_size(client, size).err().or(timed_out),
        batch_bytes_max,
        parts: 0,
    };
    let parts = stream.send_all(client).await?;
    client.request.set(stream.parts * PART_BYTES);
    let (acks, until) = (stream.request.acks, deadline(&stream.request));
    Ok(answer_later(
        client,
        (version, correlation_id),
        acks,
        parts,
        until,
    ))
}

fn check_size(client: &Client, size: usize) -> Result<(), ApiError> {
    let bytes_max = client.door.config.get().settings.request_bytes_max;
    if size <= bytes_max {
        return Ok(());
    }
    let what = "its request is too large; send less at once";
    let detail = format!("{size} bytes, and kafka.request_bytes_max is {bytes_max}");
    client.log_refusal(what, &detail);
    let message = format_args!("the request is too large; send less at once: {detail}");
    Err(ApiError::new(ErrorCode::MESSAGE_TOO_LARGE, message))
}

fn malformed(what: impl Into<String>) -> Closed {
    ProtocolError::Malformed(what.into()).into()
}

impl Stream<'_> {
    async fn send_all(&mut self, client: &mut Client) -> Result<Parts, Closed> {
        self.request.transactional_id = self.string(STRING_BYTES_MAX).await?;
        self.request.acks = self.body.take(2).await?.get_i16();
        self.request.timeout_ms = self.body.take(4).await?.get_i32();
        let waits = self.request.acks != NO_ACKS && self.refusal.is_none();
        if waits && !await_leader(client, deadline(&self.request)).await {
            self.refusal = Some(ErrorCode::REQUEST_TIMED_OUT.into());
        }
        let mut parts = Vec::new();
        for _ in 0..self.count().await? {
            let name = self.string(NAME_BYTES_MAX).await?.unwrap_or_default();
            let (topic, mut sent) = (writable(client, &name), Vec::new());
            for _ in 0..self.count().await? {
                let index = self.body.take(4).await?.get_i32();
                sent.push((index, self.send_batch(client, &topic, index).await?));
                self.skip_tags().await?;
            }
            self.skip_tags().await?;
            parts.push((TopicProduceResponse::default().with_name(name), sent));
        }
        self.body.skip(self.body.bytes_left()).await?;
        Ok(parts)
    }

    /// Reads the next batch, and hands it to the site unless it is refused.
    async fn send_batch(
        &mut self,
        client: &Client,
        topic: &Result<Arc<Topic>, ErrorCode>,
        index: i32,
    ) -> Result<Result<Sent, ApiError>, Closed> {
        let bytes = self.length(4).await?.unwrap_or(0);
        let checked = self.check_batch(topic, bytes);
        let kept_bytes = match checked {
            Ok(()) => bytes,
            Err(_) => bytes.min(BATCH_HEADER_BYTES),
        };
        let records = self.body.take(kept_bytes).await?;
        self.body.skip(bytes - kept_bytes).await?;
        let part = PartitionProduceData {
            index,
            records: Some(records.clone()),
            producer: None,
        };
        let outcome = match checked {
            Ok(()) => send(client, (self.version, &self.request), topic, part).await,
            Err(error) => Err(error),
        };
        if self.request.acks == NO_ACKS && outcome.is_err() {
            count_refused(client, partition(topic, index), &records).await;
        }
        Ok(outcome)
    }

    /// Whether a batch of this size is worth reading.
    fn check_batch(
        &self,
        topic: &Result<Arc<Topic>, ErrorCode>,
        bytes: usize,
    ) -> Result<(), ApiError> {
        self.refusal.clone().map_or(Ok(()), Err)?;
        let topic = topic.as_ref().map_err(|code| *code)?;
        let bytes_max = topic.config.max_message_bytes as usize;
        if bytes > bytes_max {
            return Err(Refused::TooLarge { bytes, bytes_max }.into());
        }
        match bytes <= self.batch_bytes_max {
            true => Ok(()),
            // The topic's limit was raised meanwhile, and a retry will have the memory.
            false => Err(ErrorCode::REQUEST_TIMED_OUT.into()),
        }
    }

    /// The number of topics, or of a topic's partitions.
    async fn count(&mut self) -> Result<usize, Closed> {
        let count = self.length(4).await?.unwrap_or(0);
        self.parts = self.parts.saturating_add(count);
        if self.parts > PARTS_MAX {
            let what = "its large request names too many partitions; send less at once";
            return Err(Closed::ByGateway(what, format!("more than {PARTS_MAX}")));
        }
        Ok(count)
    }

    async fn string(&mut self, bytes_max: usize) -> Result<Option<KafkaString>, Closed> {
        let Some(bytes) = self.length(2).await? else {
            return Ok(None);
        };
        if bytes > bytes_max {
            return Err(malformed(format!("a name is too long: {bytes} bytes")));
        }
        let text = String::from_utf8(self.body.take(bytes).await?.into());
        Ok(Some(
            text.map_err(|_| malformed("a name is not UTF-8"))?.into(),
        ))
    }

    /// Reads a length of `width` bytes, or a compact length in flexible versions. Returns `None`
    /// for null.
    async fn length(&mut self, width: usize) -> Result<Option<usize>, Closed> {
        Ok(match self.version >= FLEXIBLE_VERSION {
            true => self.varint().await?.checked_sub(1),
            false => usize::try_from(self.body.take(width).await?.get_int(width)).ok(),
        })
    }

    async fn varint(&mut self) -> Result<usize, Closed> {
        let mut value = 0_u32;
        for shift in (0..u32::BITS).step_by(7) {
            let byte = self.body.take(1).await?.get_u8();
            value |= u32::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(value as usize);
            }
        }
        Err(malformed("a number has no end"))
    }

    async fn skip_tags(&mut self) -> Result<(), Closed> {
        if self.version < FLEXIBLE_VERSION {
            return Ok(());
        }
        for _ in 0..self.varint().await? {
            self.varint().await?;
            let bytes = self.varint().await?;
            self.body.skip(bytes).await?;
        }
        Ok(())
    }
}
