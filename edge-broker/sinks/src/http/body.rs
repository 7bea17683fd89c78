//! Builds the body of one request and the headers that describe it. This module does no I/O.

use std::io::Write;
use std::sync::Arc;

use base::percent_encode;
use bytes::Bytes;
use edge_site::{TopicId, TopicPartition};
use flate2::Compression;
use flate2::write::GzEncoder;
use routes::View;

use super::config::{Format, HttpSettings};
use super::influx::{self, Outcome, Written};
use super::omissions::Omissions;
use crate::line::{self, Coordinates};
use crate::schedule::Flaws;
use crate::source::{Encoder, Pushed};

/// Sensor data is so repetitive that the fastest level achieves most of the possible compression.
const GZIP_LEVEL: u32 = 1;

/// The settings that determine the format of a body.
pub(super) struct Layout {
    format: Format,
    has_gzip: bool,
    influx: influx::Layout,
}

/// A finished body.
#[derive(Clone, Debug, Default)]
pub(super) struct Body {
    pub bytes: Bytes,
    pub headers: Vec<(&'static str, String)>,
    pub records: u64,
    /// The latest timestamp of its records.
    pub latest_ms: i64,
    /// The MQTT topic of its first record.
    pub mqtt_topic: Option<String>,
}

pub(super) struct Builder {
    layout: Arc<Layout>,
    site: String,
    bytes_max: usize,
    records_max: u64,
    /// The topic of the records currently being added.
    topic: TopicId,
    out: Vec<u8>,
    headers: Vec<(&'static str, String)>,
    records: u64,
    latest_ms: i64,
    mqtt_topic: Option<String>,
    omissions: Omissions,
    flaws: Flaws,
    is_full: bool,
}

impl Layout {
    pub fn of(settings: &HttpSettings) -> Layout {
        Layout {
            format: settings.format,
            has_gzip: match &*settings.compression {
                "auto" => settings.format == Format::Influx,
                choice => choice == "gzip",
            },
            influx: influx::Layout {
                measurement: settings.measurement.clone(),
                tags: influx::tags(&settings.tags).unwrap_or_default(),
            },
        }
    }

    pub fn is_influx(&self) -> bool {
        self.format == Format::Influx
    }

    /// The maximum number of records in one request.
    pub fn records_max(&self) -> u64 {
        match self.format {
            Format::Raw => 1,
            _ => u32::MAX.into(),
        }
    }
}

impl Builder {
    pub fn new(layout: Arc<Layout>, site: String, bytes_max: usize, records_max: u64) -> Builder {
        Builder {
            layout,
            site,
            bytes_max,
            records_max,
            topic: TopicId::nil(),
            out: Vec::new(),
            headers: Vec::new(),
            records: 0,
            latest_ms: i64::MIN,
            mqtt_topic: None,
            omissions: Omissions::default(),
            flaws: Flaws::default(),
            is_full: false,
        }
    }

    /// Sets the partition to which the following records belong.
    pub fn begin(&mut self, tp: TopicPartition) {
        self.topic = tp.topic;
    }

    pub fn is_full(&self) -> bool {
        self.is_full || self.records >= self.records_max
    }

    pub fn bytes(&self) -> usize {
        self.out.len()
    }

    pub fn omissions(&self) -> &Omissions {
        &self.omissions
    }

    /// The flaws of the records that were added since the last call.
    pub fn take_flaws(&mut self) -> Flaws {
        std::mem::take(&mut self.flaws)
    }

    pub fn finish(mut self) -> Body {
        let content_type = match self.layout.format {
            Format::Json => "application/json",
            Format::Jsonl => "application/x-ndjson",
            Format::Influx => "text/plain; charset=utf-8",
            Format::Raw => "application/octet-stream",
        };
        self.headers.push(("content-type", content_type.into()));
        if self.layout.format == Format::Json {
            self.out.push(b']');
        }
        if self.layout.has_gzip && self.records > 0 {
            let mut gzip = GzEncoder::new(Vec::new(), Compression::new(GZIP_LEVEL));
            let packed = gzip.write_all(&self.out).and_then(|()| gzip.finish());
            self.out = packed.expect("memory takes every write");
            self.headers.push(("content-encoding", "gzip".into()));
        }
        Body {
            bytes: self.out.into(),
            headers: self.headers,
            records: self.records,
            latest_ms: self.latest_ms,
            mqtt_topic: self.mqtt_topic,
        }
    }

    fn write(&mut self, coordinates: Coordinates<'_>, view: &View<'_>) -> Outcome {
        let record = &view.record;
        let out = &mut self.out;
        let site = Some(&*self.site);
        let write_line = |out: &mut Vec<u8>| {
            let written = line::write(
                out,
                Coordinates {
                    site,
                    ..coordinates
                },
                || view.outgoing_parts(),
            );
            written.expect("memory takes every write");
        };
        match self.layout.format {
            Format::Influx => {
                let payload = record.value.unwrap_or_default();
                let reading = (payload, view.own_time_ms(coordinates.timestamp_ms));
                return (self.layout.influx).write(out, &self.site, coordinates, reading);
            }
            Format::Json => {
                out.push(if self.records == 0 { b'[' } else { b',' });
                write_line(out);
            }
            Format::Jsonl => {
                write_line(out);
                out.push(b'\n');
            }
            Format::Raw => {
                out.extend(record.value.unwrap_or_default());
                let (site, topic) = (percent_encode(self.site.as_bytes()), self.topic.simple());
                let key = format!(
                    "{site}/{topic}/{}/{}",
                    coordinates.partition, coordinates.offset
                );
                self.headers.push(("idempotency-key", key));
                let levels = |topic: &[u8]| {
                    Vec::from_iter(topic.split(|it| *it == b'/').map(percent_encode)).join("/")
                };
                let mqtt_topic = coordinates.mqtt_topic.map(levels);
                (self.headers).extend(mqtt_topic.map(|topic| ("edge-mqtt-topic", topic)));
            }
        }
        Written::Whole.into()
    }
}

impl Encoder for Builder {
    fn push(&mut self, coordinates: Coordinates<'_>, view: &View<'_>) -> Pushed {
        if self.is_full() {
            return Pushed::Full;
        }
        let before = self.out.len();
        let Outcome { written, bad_lines } = self.write(coordinates, view);
        let topic = (coordinates.mqtt_topic).unwrap_or(coordinates.topic.as_bytes());
        if written == Written::Nothing {
            // An empty message only clears a retained one.
            if view.record.value.is_some_and(|payload| !payload.is_empty()) {
                self.omissions.add_without_fields(topic);
            }
            return Pushed::WithoutFields;
        }
        // The comparison is `>=` to leave one byte for the closing bracket of a JSON array.
        if self.records > 0 && self.out.len() >= self.bytes_max {
            self.out.truncate(before);
            self.is_full = true;
            return Pushed::Full;
        }
        if self.records == 0 {
            self.mqtt_topic = coordinates
                .mqtt_topic
                .map(|it| String::from_utf8_lossy(it).into());
        }
        self.records += 1;
        self.latest_ms = self.latest_ms.max(coordinates.timestamp_ms);
        self.omissions.has_fields = true;
        self.flaws.shortened += u64::from(written == Written::Shortened);
        self.flaws.bad_lines += bad_lines;
        if bad_lines > 0 {
            self.omissions.bad_topic = topic.into();
        }
        Pushed::Taken(self.out.len() - before)
    }
}
