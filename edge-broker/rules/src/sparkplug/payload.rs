//! The protobuf messages of Sparkplug B, as far as rules need them.
//!
//! The field numbers are those of the specification. Other fields are skipped.

use std::io::Read;

use flate2::read::{GzDecoder, ZlibDecoder};
use kafka_wire::Bytes;
use prost::{Message, Oneof};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::quality::Quality;

/// The births of large devices exceed the limit for JSON.
const PAYLOAD_BYTES_MAX: usize = 1 << 20;
const METRICS_MAX: usize = 10_000;

/// The `uuid` of a payload whose body is another one, compressed.
const COMPRESSED: &[u8] = b"SPBV1.0_COMPRESSED";

/// The names of the scalar types, whose numbers begin with 1.
const SCALARS: [&str; 15] = [
    "Int8", "Int16", "Int32", "Int64", "UInt8", "UInt16", "UInt32", "UInt64", "Float", "Double",
    "Boolean", "String", "DateTime", "Text", "UUID",
];

pub struct Payload {
    pub(super) timestamp: Option<u64>,
    pub(super) seq: Option<u64>,
    pub(super) metrics: Vec<Metric>,
}

/// A payload whose metrics are still encoded, so that they can be counted before they take memory.
#[derive(Message)]
pub(super) struct Envelope {
    #[prost(uint64, optional, tag = "1")]
    pub timestamp: Option<u64>,
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub metrics: Vec<Bytes>,
    #[prost(uint64, optional, tag = "3")]
    pub seq: Option<u64>,
    #[prost(bytes = "bytes", tag = "4")]
    pub uuid: Bytes,
    #[prost(bytes = "bytes", tag = "5")]
    pub body: Bytes,
}

#[derive(Message)]
pub(super) struct Metric {
    /// In a [`Payload`], this is UTF-8, whatever was sent.
    #[prost(bytes = "bytes", tag = "1")]
    pub name: Bytes,
    #[prost(uint64, optional, tag = "2")]
    pub alias: Option<u64>,
    #[prost(uint64, optional, tag = "3")]
    pub timestamp: Option<u64>,
    #[prost(uint32, tag = "4")]
    pub datatype: u32,
    #[prost(bool, tag = "5")]
    pub is_historical: bool,
    #[prost(bool, tag = "7")]
    pub is_null: bool,
    /// They stay encoded, so that a damaged one does not cost the metric.
    #[prost(bytes = "bytes", tag = "9")]
    pub properties: Bytes,
    #[prost(oneof = "Content", tags = "10, 11, 12, 13, 14, 15, 16, 17, 18")]
    pub content: Option<Content>,
}

#[derive(Oneof)]
pub(super) enum Content {
    #[prost(uint32, tag = "10")]
    Int(u32),
    #[prost(uint64, tag = "11")]
    Long(u64),
    #[prost(float, tag = "12")]
    Float(f32),
    #[prost(double, tag = "13")]
    Double(f64),
    #[prost(bool, tag = "14")]
    Boolean(bool),
    /// A text in another encoding than UTF-8 must not cost the other metrics.
    #[prost(bytes = "bytes", tag = "15")]
    Text(Bytes),
    #[prost(bytes = "bytes", tag = "16")]
    Binary(Bytes),
    #[prost(bytes = "bytes", tag = "17")]
    DataSet(Bytes),
    #[prost(bytes = "bytes", tag = "18")]
    Template(Bytes),
}

/// The number of a type in the specification. This type is part of the stored format.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Datatype(u32);

/// Why a metric has no value in JSON.
pub(super) enum Unusable {
    Complex,
    /// The type says whether an integer is negative.
    UntypedInteger,
}

impl Payload {
    /// Returns `None` if the bytes are no payload, or one that is too large.
    pub fn decode(bytes: &[u8]) -> Option<Payload> {
        let mut envelope = Envelope::within_limits(bytes)?;
        if envelope.uuid == COMPRESSED {
            envelope = Envelope::within_limits(&envelope.unpack()?)?;
        }
        let metrics = envelope.metrics.into_iter().map(Metric::with_readable_name);
        Some(Payload {
            timestamp: envelope.timestamp,
            seq: envelope.seq,
            metrics: metrics.collect::<Option<_>>()?,
        })
    }
}

impl Envelope {
    fn within_limits(bytes: &[u8]) -> Option<Envelope> {
        let envelope = (bytes.len() <= PAYLOAD_BYTES_MAX).then(|| Envelope::decode(bytes))?;
        envelope.ok().filter(|it| it.metrics.len() <= METRICS_MAX)
    }

    /// Unpacks the body, up to one byte beyond the limit. The metric `algorithm` says how.
    fn unpack(&self) -> Option<Vec<u8>> {
        let mut metrics = self.metrics.iter().flat_map(|it| Metric::decode(&it[..]));
        let algorithm = metrics.find(|it| it.name == "algorithm");
        let reader: Box<dyn Read> = match algorithm.and_then(|it| it.content) {
            Some(Content::Text(name)) if name.eq_ignore_ascii_case(b"GZIP") => {
                Box::new(GzDecoder::new(&self.body[..]))
            }
            _ => Box::new(ZlibDecoder::new(&self.body[..])),
        };
        let mut bytes = Vec::new();
        let mut limited = reader.take(PAYLOAD_BYTES_MAX as u64 + 1);
        limited.read_to_end(&mut bytes).ok()?;
        Some(bytes)
    }
}

impl Datatype {
    /// The name of a scalar type.
    pub fn name(self) -> Option<&'static str> {
        SCALARS.get((self.0 as usize).checked_sub(1)?).copied()
    }
}

impl Metric {
    /// A name that is not UTF-8 is read as Latin-1, which keeps all such names apart.
    fn with_readable_name(encoded: Bytes) -> Option<Metric> {
        let mut metric = Metric::decode(encoded).ok()?;
        if str::from_utf8(&metric.name).is_err() {
            metric.name = String::from_iter(metric.name.iter().copied().map(char::from)).into();
        }
        Some(metric)
    }

    pub(super) fn name(&self) -> Option<&str> {
        str::from_utf8(&self.name)
            .ok()
            .filter(|name| !name.is_empty())
    }

    pub(super) fn quality(&self) -> Option<Quality> {
        Quality::within(&self.properties)
    }

    pub(super) fn datatype(&self) -> Option<Datatype> {
        (self.datatype > 0).then_some(Datatype(self.datatype))
    }

    pub(super) fn value(&self, datatype: Option<Datatype>) -> Result<Json, Unusable> {
        let name = datatype.map(|it| it.name().ok_or(Unusable::Complex));
        let name = name.transpose()?;
        let bits = match &self.content {
            _ if self.is_null => return Ok(Json::Null),
            Some(Content::Binary(_) | Content::DataSet(_) | Content::Template(_)) => {
                return Err(Unusable::Complex);
            }
            Some(Content::Int(bits)) if name == Some("Int64") => i64::from(*bits as i32) as u64,
            Some(Content::Int(bits)) => u64::from(*bits),
            Some(Content::Long(bits)) => *bits,
            _ => return Ok(self.raw_value()),
        };
        // Senders differ in how far they extend the sign, so only the type's own bits count.
        Ok(match name {
            Some("Int8") => (bits as i8).into(),
            Some("Int16") => (bits as i16).into(),
            Some("Int32") => (bits as i32).into(),
            Some("Int64") => (bits as i64).into(),
            None if bits > i8::MAX as u64 => return Err(Unusable::UntypedInteger),
            _ => bits.into(),
        })
    }

    /// The value as it was sent, without regard to its type.
    pub(super) fn raw_value(&self) -> Json {
        match &self.content {
            Some(Content::Int(number)) => (*number).into(),
            Some(Content::Long(number)) => (*number).into(),
            // By way of its text, 21.3 does not become 21.299999237060547.
            Some(Content::Float(number)) => number.to_string().parse::<f64>().ok().into(),
            Some(Content::Double(number)) => (*number).into(),
            Some(Content::Boolean(truth)) => (*truth).into(),
            Some(Content::Text(text)) => String::from_utf8_lossy(text).into(),
            _ => Json::Null,
        }
    }
}
