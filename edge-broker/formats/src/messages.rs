//! Turns the rows of a file into messages for the log, and notes what they need of the gateway.

use std::collections::BTreeMap;
use std::hash::Hasher;
use std::io::{BufReader, Read};

use admin::messages::import::{Incoming, Needs};
use base::escape;
use edge_site::headers::IMPORTED;
use edge_site::{Header, Record, check_topic_name};
use host::failure::Failure;
use host::table::counted;
use kafka_wire::record_bytes;
use siphasher::sip::SipHasher13;

use crate::row::{MESSAGE_BYTES_MAX, Mistake, Row, check_headers};
use crate::rows::Rows;
use crate::{Parts, TimeUnit};

/// The topic of all MQTT messages at a gateway without routes.
pub const MQTT: &str = "mqtt";

/// The maximum number of topics in one file.
const TOPICS_MAX: usize = 10_000;

/// How a file is to be read.
pub struct Options {
    /// The value of `--topic`.
    pub topic: Option<String>,
    /// The value of `--time-unit`.
    pub time_unit: Option<TimeUnit>,
    /// The value of `--keep-partitions`.
    pub keep_partitions: bool,
    /// The value of `--publish`.
    pub publish: bool,
    /// Whether the gateway stores any MQTT messages outside of [`MQTT`].
    pub has_routes: bool,
}

/// A message with its line number in the file and its destination in the log.
struct Routed {
    line: u64,
    topic: String,
    partition: u32,
    record: Record,
}

/// Reads the messages of a file from the start, hashing them as it goes.
pub struct Messages {
    options: Options,
    rows: Rows<BufReader<Box<dyn Read>>>,
    digest: SipHasher13,
    /// The key, value and headers of the last message, as they are stored.
    parts: Vec<u8>,
    /// The number of messages that lost their original topic, which may name a sensor, because
    /// `--topic` replaced it and they already have a key.
    lost_topics: u64,
    /// The number of messages so far.
    pub count: u64,
    /// Their earliest and their latest timestamp.
    pub period_ms: Option<(i64, i64)>,
    /// What they require of each topic.
    pub needs: BTreeMap<String, Needs>,
}

impl Messages {
    /// Begins at the start of a file, which [`base::text_reader`] has decoded.
    pub fn new(file: Box<dyn Read>, options: Options) -> Messages {
        let text = BufReader::with_capacity(64 << 10, file);
        Messages {
            rows: Rows::new(text, options.time_unit),
            options,
            digest: SipHasher13::new(),
            parts: Vec::new(),
            lost_topics: 0,
            count: 0,
            period_ms: None,
            needs: BTreeMap::new(),
        }
    }

    /// Checks the next message, and adds it to any parts. Returns false at the end.
    pub fn check_next(&mut self, parts: Option<&mut Parts>) -> Result<bool, Failure> {
        let Some(found) = self.next()? else {
            return Ok(false);
        };
        let (line, ms) = (found.line, found.record.timestamp_ms);
        if let Some(parts) = parts {
            parts.push(&Incoming {
                topic: &found.topic,
                partition: found.partition,
                timestamp_ms: ms,
                parts: &self.parts,
            })?;
        }
        let (first_ms, last_ms) = self.period_ms.unwrap_or((ms, ms));
        self.period_ms = Some((first_ms.min(ms), last_ms.max(ms)));
        let needs = self.needs.entry(found.topic).or_default();
        needs.largest = needs.largest.max((record_bytes(self.parts.len()), line));
        if self.options.keep_partitions {
            needs.partition = needs.partition.max((found.partition, line));
        }
        needs.keyless = needs.keyless.or(found.record.key.is_none().then_some(line));
        if self.needs.len() > TOPICS_MAX {
            return Err(Mistake::new("topic", "a file names at most 10,000 topics").at(line));
        }
        Ok(true)
    }

    /// The hash of the messages so far.
    pub fn digest(&self) -> u64 {
        self.digest.finish()
    }

    /// Says which parts of the file the import ignores.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        if self.lost_topics > 0 {
            let count = counted(self.lost_topics, "message");
            warnings.push(format!(
                "--topic replaces the topic of {count} with a key of their own"
            ));
        }
        if self.rows.title_lines > 0 {
            let lines = counted(self.rows.title_lines, "line");
            warnings.push(format!("ignored above the heading: {lines}"));
        }
        for (line, note) in &self.rows.notes {
            warnings.push(format!("line {line} is only a note: {}", escape(note)));
        }
        for name in &self.rows.unknown {
            warnings.push(format!("an unknown field is ignored: {:.60}", escape(name)));
        }
        warnings
    }

    fn next(&mut self) -> Result<Option<Routed>, Failure> {
        let Some((line, row)) = self.rows.next()? else {
            return Ok(None);
        };
        let mut found = self
            .route_row(line, row)
            .map_err(|mistake| mistake.at(line))?;
        // The hash of these bytes identifies the file in the log, so their format must not change
        // between versions.
        self.parts.clear();
        self.parts.extend_from_slice(found.topic.as_bytes());
        self.parts.push(0);
        (self.parts).extend_from_slice(&found.record.timestamp_ms.to_le_bytes());
        found.record.parts().put(&mut self.parts);
        self.digest.write(&self.parts);
        self.count += 1;
        self.mark(&mut found.record)
            .map_err(|mistake| mistake.at(line))?;
        Ok(Some(found))
    }

    /// Marks a record as history unless it is to be published. The mark has to fit, too.
    fn mark(&mut self, record: &mut Record) -> Result<(), Mistake> {
        record.headers.retain(|header| header.key != IMPORTED);
        if !self.options.publish {
            let (key, value) = (IMPORTED.into(), Some("1".into()));
            record.headers.push(Header { key, value });
        }
        self.parts.clear();
        record.parts().put(&mut self.parts);
        if record_bytes(self.parts.len()) > MESSAGE_BYTES_MAX {
            return Err(Mistake::too_large("value"));
        }
        check_headers(&record.headers)
    }

    /// Preserves a topic name that `--topic` replaces, as the MQTT topic or the key of the message.
    /// In a data logger's file, that name is all that identifies the sensor. The topic of a row
    /// that was exported from a log is not preserved.
    fn keep_name(&mut self, row: &mut Row) -> Result<(), Mistake> {
        match &row.topic {
            Some(_) if self.options.topic.is_none() || row.topic == self.options.topic => {}
            Some(name) if name.contains('/') => row.take_mqtt_topic()?,
            Some(name) if name.is_empty() || row.partition.is_some() => {}
            Some(_) if row.record.key.is_some() => self.lost_topics += 1,
            Some(name) => row.record.key = Some(name.clone().into()),
            None => {}
        }
        Ok(())
    }

    /// Determines the destination topic and partition of a row, and checks its size.
    fn route_row(&mut self, line: u64, mut row: Row) -> Result<Routed, Mistake> {
        self.keep_name(&mut row)?;
        if !self.options.has_routes && row.topic.as_ref().is_some_and(|name| name.contains('/')) {
            row.take_mqtt_topic()?;
            row.topic = Some(MQTT.to_owned());
        }
        let text = "it names no topic of the log; name one, as in --topic mqtt";
        let topic = self.options.topic.clone().or(row.topic);
        let topic = topic.ok_or_else(|| Mistake::new("topic", text))?;
        if check_topic_name(&topic).is_err() {
            let text = "it takes up to 249 letters, digits, '.', '_' and '-'; for MQTT topics or \
                        names of sensors, add --topic mqtt";
            return Err(Mistake::of("topic", text, &topic));
        }
        if self.options.keep_partitions && row.partition.is_none() {
            let text = "it is missing, and --keep-partitions needs it";
            return Err(Mistake::new("partition", text));
        }
        check_size(&row.record)?;
        Ok(Routed {
            line,
            topic,
            partition: row.partition.unwrap_or(0),
            record: row.record,
        })
    }
}

fn check_size(record: &Record) -> Result<(), Mistake> {
    if record.bytes() > MESSAGE_BYTES_MAX {
        return Err(Mistake::too_large("value"));
    }
    Ok(())
}
