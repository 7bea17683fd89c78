//! Reads committed records from the log into an encoder, with corrected timestamps.

use std::sync::Arc;

use base::background;
use edge_site::{
    Correction, OnDamage, RecordBatch, Site, Topic, TopicPartition, Unpacked, corrected_ms,
};
use kafka_wire::{BatchBuilder, Compression};
use routes::{Routes, RoutesNow, View};
use uplink::resend::{Chunk, Stored};

use crate::line::Coordinates;
use crate::schedule::{Part, Span, Unread};

/// The size limit of one read, in bytes as stored in the log.
const READ_BYTES_MAX: usize = 64 << 10;
/// A read up to this size is encoded inline. A larger one would stall other tasks, so it runs on a
/// blocking thread.
pub(crate) const INLINE_BYTES_MAX: usize = 4 << 10;

/// The result of passing one record to an encoder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pushed {
    /// The record was added, and takes this many bytes before compression.
    Taken(usize),
    /// The record was skipped, because it has no fields to write.
    WithoutFields,
    /// The record must go into the next batch. This never happens to the first record of a batch.
    Full,
}

/// Collects the records of one batch.
pub(crate) trait Encoder: Send + 'static {
    fn push(&mut self, coordinates: Coordinates<'_>, view: &View<'_>) -> Pushed;
}

/// The log, as the uplinks read it.
#[derive(Clone)]
pub(crate) struct Source {
    pub site: Site,
    pub routes: RoutesNow,
}

/// The context needed to derive the MQTT topic and corrected timestamp of a partition's records.
struct Decoder {
    topic: Arc<Topic>,
    routes: Arc<Routes>,
    corrections: Arc<[Correction]>,
}

impl Source {
    /// Reads a span of offsets until it ends or the encoder is full. Returns the encoder, and the
    /// part of the span that it has taken.
    pub async fn read<E: Encoder>(
        &self,
        span: Span,
        awaits_clock: bool,
        mut encoder: E,
    ) -> (E, Result<Part, Unread>) {
        let is_in_doubt =
            |it: &Correction| it.add_ms.is_none() && it.from < span.to && span.from < it.to;
        if awaits_clock && self.site.corrections(span.tp).iter().any(is_in_doubt) {
            return (encoder, Err(Unread::AwaitsClock));
        }
        let mut part = Part::of(span);
        let mut is_full = false;
        let reader = self.site.partition_reader(span.tp, OnDamage::AwaitCopy);
        // Start with a small read, or a request for one record would read thousands.
        let mut bytes_max = INLINE_BYTES_MAX / 2;
        while part.next < span.to && !is_full {
            let read = match reader.read(part.next..span.to, bytes_max).await {
                Ok(read) if !read.offsets.is_empty() => Ok(read),
                Ok(_) => Err("a transaction is still open".to_owned()),
                Err(error) => Err(error.to_string()),
            };
            let decoder = self.decoder(span.tp).ok_or("its topic is gone".to_owned());
            let (read, decoder) = match read.and_then(|read| Ok((read, decoder?))) {
                Ok(both) => both,
                Err(_) if part.next > span.from => break,
                Err(why) => return (encoder, Err(Unread::Failed(why))),
            };
            let is_small = read.read_bytes <= INLINE_BYTES_MAX && bytes_max < READ_BYTES_MAX;
            let work = move || {
                let mut batches = read.batches.iter();
                let has_capacity = batches.all(|it| decoder.encode(it, &mut part, &mut encoder));
                // Skip any gap at the end of the read. The ledger has already counted its records.
                if has_capacity {
                    part.next = read.offsets.end;
                }
                (encoder, part, !has_capacity)
            };
            (encoder, part, is_full) = match is_small {
                true => work(),
                false => background::unblock(work).await,
            };
            bytes_max = READ_BYTES_MAX;
        }
        (encoder, Ok(part))
    }

    fn decoder(&self, tp: TopicPartition) -> Option<Decoder> {
        Some(Decoder {
            topic: self.site.topics().by_id(tp.topic)?.clone(),
            routes: (self.routes)(),
            corrections: self.site.corrections(tp),
        })
    }

    /// Encodes records of a resend chunk until the encoder is full. Returns the result for each
    /// record before that point.
    pub fn encode_resend(
        &self,
        chunk: &Chunk,
        records: &[Stored],
        encoder: &mut dyn Encoder,
    ) -> Vec<Pushed> {
        let decoder = Decoder {
            topic: chunk.topic.clone(),
            routes: (self.routes)(),
            corrections: Arc::default(),
        };
        let mut builder = BatchBuilder::new(Compression::None);
        let push = |stored: &Stored| {
            builder.push(&stored.record);
            let batch = builder.build(stored.offset, -1);
            let batch = match stored.batch.as_ref().map(RecordBatch::client_marks) {
                Some(None) => batch,
                marks => batch
                    .of_client()
                    .with_marks(marks.flatten().unwrap_or_default()),
            };
            let mut part = Part::of(Span {
                tp: chunk.topic.partition(chunk.partition),
                from: stored.offset,
                to: stored.offset + 1,
                end_at: None,
            });
            let has_capacity = decoder.encode(&batch, &mut part, encoder);
            has_capacity.then_some(match part.records {
                0 => Pushed::WithoutFields,
                _ => Pushed::Taken(part.bytes),
            })
        };
        records.iter().map_while(push).collect()
    }
}

impl Decoder {
    /// Encodes a batch's records from `part.next` on, and updates `part`. Returns false once the
    /// encoder is full.
    fn encode(&self, batch: &RecordBatch, part: &mut Part, encoder: &mut dyn Encoder) -> bool {
        let viewer = self.routes.viewer_of(&self.topic.name, batch);
        // Timestamps that a Kafka client set by its own clock are not corrected.
        let has_gateway_time = !batch.is_of_client() || batch.header().is_log_append_time();
        let corrections = if has_gateway_time {
            &*self.corrections
        } else {
            &[]
        };
        let end = batch.next_offset().min(part.span.to);
        for (offset, record) in Unpacked::new(batch, part.next).records() {
            if offset >= end {
                break;
            }
            let Ok(record) = record else {
                part.undecodable += (end - offset) as u64;
                break;
            };
            let view = viewer.view(record);
            let coordinates = Coordinates {
                site: None,
                topic: &self.topic.name,
                partition: part.span.tp.partition,
                offset,
                timestamp_ms: corrected_ms(corrections, offset, record.timestamp_ms),
                mqtt_topic: view.topic(),
            };
            match encoder.push(coordinates, &view) {
                Pushed::Full => return false,
                Pushed::WithoutFields => part.without_fields += 1,
                Pushed::Taken(bytes) => {
                    if part.records == 0 {
                        part.first = offset;
                    }
                    part.records += 1;
                    part.bytes += bytes;
                }
            }
            part.next = offset + 1;
        }
        part.next = part.next.max(end);
        true
    }
}
