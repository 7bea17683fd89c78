//! `import messages`: checks a whole file, and then stores the messages that the gateway lacks.
//!
//! A file is identified by a hash of its messages, so converting it between CSV and JSON or
//! changing its line endings does not make it a new file. The gateway counts the messages stored
//! from each file across all runs. After a complete run, the count is a multiple of the number of
//! messages in the file, and `--again` continues counting from there.

use std::fs::File;
use std::hash::Hasher;
use std::io::{BufReader, Read, Seek};
use std::process::ExitCode;

use admin::api::{Setting, path};
use admin::client::Gateway;
use admin::messages::Message;
use admin::messages::import::{Prepare, Prepared, Store};
use admin::record::Blob;
use door::escape;
use edge_site::headers::IMPORTED;
use edge_site::{Header, Record, check_topic_name};
use host::failure::Failure;
use host::table::counted;
use host::units::{show_count, show_time};
use serde::Serialize;
use siphasher::sip::SipHasher13;

use super::input;
use super::rows::{MESSAGE_BYTES_MAX, Mistake, Row, Rows, check_headers};
use crate::cli::export::ImportMessagesArgs;
use crate::commands::progress::Progress;

/// The maximum total size of the messages in one request. A larger message is sent on its own.
const PART_BYTES_MAX: usize = 512 << 10;

/// The topic of all MQTT messages at a gateway without routes.
const MQTT: &str = "mqtt";

/// The maximum number of topics in one file.
const TOPICS_MAX: usize = 10_000;

/// The number of messages between progress updates.
const PROGRESS_STEP: u64 = 1000;

/// The result of a run.
#[derive(Debug, Default, Serialize)]
struct Summary {
    /// All messages of the file.
    messages: u64,
    /// The messages that this run has stored, or would store.
    stored: u64,
    /// The messages that an earlier run has stored.
    skipped: u64,
    /// The earliest and the latest timestamp.
    first_ms: Option<i64>,
    last_ms: Option<i64>,
    topics: Vec<String>,
    /// The topics that this run has created, or would create.
    created: Vec<String>,
    dry_run: bool,
    /// Whether the messages are delivered as new ones.
    publish: bool,
}

/// Imports a file.
pub fn run(args: &ImportMessagesArgs) -> Result<ExitCode, Failure> {
    if let Some(name) = &args.topic {
        check_topic_name(name).map_err(|error| Failure::usage(format!("--topic: {error}")))?;
    }
    let gateway = args.common.gateway()?;
    // A missing gateway is reported before a long file is read.
    let _: Prepared = gateway.ask(path::PREPARE_IMPORT, &Prepare::default())?;
    let settings: Vec<Setting> = gateway.ask(path::SETTINGS, &())?;
    let is_route = |it: &&Setting| it.key.starts_with("route[") && it.key.ends_with("].topic");
    let import = Import {
        args,
        has_routes: settings.iter().filter(is_route).any(|it| it.value != MQTT),
        gateway,
        file: input::open(&args.file, &args.common.data_folder()?)?,
        progress: Progress::new(),
    };
    let summary = import.run();
    import.progress.clear();
    args.common.answer(&summary?, Summary::text)
}

struct Import<'a> {
    args: &'a ImportMessagesArgs,
    /// Whether the gateway stores any MQTT messages outside of [`MQTT`].
    has_routes: bool,
    gateway: Gateway,
    file: File,
    progress: Progress,
}

impl Import<'_> {
    fn run(&self) -> Result<Summary, Failure> {
        let nothing_stored = |failure: Failure| failure.fix("no message was stored");
        let (needs, mut summary) = self.check().map_err(nothing_stored)?;
        let prepared = self.gateway.ask(path::PREPARE_IMPORT, &needs);
        let prepared: Prepared = prepared.map_err(nothing_stored)?;
        summary.skipped = match prepared.stored.checked_rem(summary.messages) {
            Some(0) if prepared.stored > 0 && !self.args.again => summary.messages,
            rest => rest.unwrap_or(0),
        };
        summary.stored = summary.messages - summary.skipped;
        if summary.stored > 0 && !self.args.dry_run {
            let messages = counted(summary.stored, "message");
            let text = "if this is interrupted, the same command stores the rest";
            self.progress
                .println(&format!("storing {messages}; {text}"));
            let mut part = Store {
                id: prepared.id,
                stored: prepared.stored,
                keep_partitions: self.args.keep_partitions,
                messages: Vec::new(),
            };
            self.store(&mut part, &summary, needs.digest)
                .map_err(|failure| {
                    let stored = show_count(summary.skipped + part.stored - prepared.stored);
                    let all = counted(summary.messages, "message");
                    failure.fix(format!(
                        "at least {stored} of {all} are stored; run it again for the rest"
                    ))
                })?;
        }
        summary.created = prepared.created;
        Ok(summary)
    }

    fn messages(&self) -> Result<Messages<'_>, Failure> {
        let mut file = &self.file;
        file.rewind().map_err(Failure::io)?;
        Ok(Messages {
            args: self.args,
            has_routes: self.has_routes,
            rows: Rows::new(
                BufReader::with_capacity(64 << 10, Box::new(door::text_reader(file))),
                self.args.time_unit,
            ),
            digest: SipHasher13::new(),
            bytes: Vec::new(),
            count: 0,
            lost_topics: 0,
        })
    }

    /// Validates the whole file and collects its requirements for the gateway's topics.
    fn check(&self) -> Result<(Prepare, Summary), Failure> {
        let (mut request, mut summary) = (Prepare::default(), Summary::default());
        let mut messages = self.messages()?;
        while let Some(found) = messages.next()? {
            let (line, ms) = (found.line, found.record.timestamp_ms);
            summary.first_ms = Some(summary.first_ms.unwrap_or(ms).min(ms));
            summary.last_ms = summary.last_ms.max(Some(ms));
            let needs = request.topics.entry(found.topic).or_default();
            needs.largest = needs.largest.max((found.record.bytes(), line));
            if self.args.keep_partitions {
                needs.partition = needs.partition.max((found.partition, line));
            }
            needs.keyless = needs.keyless.or(found.record.key.is_none().then_some(line));
            if request.topics.len() > TOPICS_MAX {
                return Err(Mistake::new("topic", "a file names at most 10,000 topics").at(line));
            }
            if messages.count.is_multiple_of(PROGRESS_STEP) {
                let checked = counted(messages.count, "message");
                self.progress.show(&format!("{checked} checked"));
            }
        }
        self.warn_of_ignored(&messages);
        (request.digest, request.dry_run) = (messages.digest.finish(), self.args.dry_run);
        (summary.messages, summary.dry_run) = (messages.count, self.args.dry_run);
        (request.is_history, summary.publish) = (!self.args.publish, self.args.publish);
        summary.topics = request.topics.keys().cloned().collect();
        Ok((request, summary))
    }

    /// Warns about the parts of the file that the import ignores.
    fn warn_of_ignored(&self, messages: &Messages<'_>) {
        let rows = &messages.rows;
        if messages.lost_topics > 0 {
            let count = counted(messages.lost_topics, "message");
            self.progress.println(&format!(
                "warning: --topic replaces the topic of {count} with a key of their own"
            ));
        }
        if rows.title_lines > 0 {
            let lines = counted(rows.title_lines, "line");
            self.progress
                .println(&format!("warning: ignored above the heading: {lines}"));
        }
        for name in &rows.unknown {
            let name = escape(name);
            self.progress
                .println(&format!("warning: an unknown field is ignored: {name:.60}"));
        }
    }

    /// Reads the file again and sends its messages in parts of up to `PART_BYTES_MAX`.
    fn store(&self, part: &mut Store, summary: &Summary, digest: u64) -> Result<(), Failure> {
        let (mut messages, mut bytes) = (self.messages()?, 0);
        while messages.count < summary.messages
            && let Some(found) = messages.next()?
        {
            if messages.count <= summary.skipped {
                continue;
            }
            let (record, position) = (&found.record, (found.partition, 0));
            if bytes + record.bytes() > PART_BYTES_MAX && bytes > 0 {
                self.send(part)?;
                let percent = messages.count * 100 / summary.messages;
                self.progress.show(&format!("{percent} % stored"));
                bytes = 0;
            }
            bytes += record.bytes();
            let (ms, parts) = (record.timestamp_ms, record.parts());
            let message = Message::exact(&found.topic, position, ms, parts, Blob::compact);
            part.messages.push(message);
        }
        if messages.digest.finish() != digest {
            let text = "the file changed during the import, so another run would start over";
            return Err(Failure::io(text));
        }
        self.send(part)
    }

    fn send(&self, part: &mut Store) -> Result<(), Failure> {
        part.stored = self.gateway.ask(path::IMPORT, part)?;
        part.messages.clear();
        Ok(())
    }
}

/// A message with its line number in the file and its destination in the log.
struct Routed {
    line: u64,
    topic: String,
    partition: u32,
    record: Record,
}

/// Reads the messages of a file from the start, hashing them as it goes.
struct Messages<'a> {
    args: &'a ImportMessagesArgs,
    /// Whether the gateway stores any MQTT messages outside of [`MQTT`].
    has_routes: bool,
    rows: Rows<BufReader<Box<dyn Read + 'a>>>,
    digest: SipHasher13,
    /// A scratch buffer for the bytes to hash.
    bytes: Vec<u8>,
    count: u64,
    /// The number of messages that lost their original topic, which may name a sensor, because
    /// `--topic` replaced it and they already have a key.
    lost_topics: u64,
}

impl Messages<'_> {
    fn next(&mut self) -> Result<Option<Routed>, Failure> {
        let Some((line, row)) = self.rows.next()? else {
            return Ok(None);
        };
        let mut found = self
            .route_row(line, row)
            .map_err(|mistake| mistake.at(line))?;
        // The hash of these bytes identifies the file in the log, so their format must not change
        // between versions.
        self.bytes.clear();
        self.bytes.extend(found.topic.bytes().chain([0]));
        self.bytes.extend(found.record.timestamp_ms.to_le_bytes());
        found.record.parts().put(&mut self.bytes);
        self.digest.write(&self.bytes);
        self.count += 1;
        self.mark(&mut found.record)
            .map_err(|mistake| mistake.at(line))?;
        Ok(Some(found))
    }

    /// Marks a record as history unless it is to be published. The mark has to fit, too.
    fn mark(&self, record: &mut Record) -> Result<(), Mistake> {
        record.headers.retain(|header| header.key != IMPORTED);
        if !self.args.publish {
            let (key, value) = (IMPORTED.into(), Some("1".into()));
            record.headers.push(Header { key, value });
        }
        check_size(record)?;
        check_headers(&record.headers)
    }

    /// Preserves a topic name that `--topic` replaces, as the MQTT topic or the key of the message.
    /// In a data logger's file, that name is all that identifies the sensor. The topic of a row
    /// that was exported from a log is not preserved.
    fn keep_name(&mut self, row: &mut Row) -> Result<(), Mistake> {
        match &row.topic {
            Some(_) if self.args.topic.is_none() || row.topic == self.args.topic => {}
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
        if !self.has_routes && row.topic.as_ref().is_some_and(|name| name.contains('/')) {
            row.take_mqtt_topic()?;
            row.topic = Some(MQTT.to_owned());
        }
        let text = "it names no topic of the log; name one, as in --topic mqtt";
        let topic = self.args.topic.clone().or(row.topic);
        let topic = topic.ok_or_else(|| Mistake::new("topic", text))?;
        if check_topic_name(&topic).is_err() {
            let text = "it takes up to 249 letters, digits, '.', '_' and '-'; for MQTT topics or \
                        names of sensors, add --topic mqtt";
            return Err(Mistake::of("topic", text, &topic));
        }
        if self.args.keep_partitions && row.partition.is_none() {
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

impl Summary {
    fn text(&self) -> String {
        let (Some(first_ms), Some(last_ms)) = (self.first_ms, self.last_ms) else {
            return "the file has no messages\n".to_owned();
        };
        let (store, create) = match self.dry_run {
            true => ("would store", "would create"),
            false => ("stored", "created"),
        };
        let (messages, topics) = (counted(self.stored, "message"), self.topics.join(", "));
        let mut text = format!("{store} {messages} in {topics}\n");
        let (first, last) = (show_time(first_ms), show_time(last_ms));
        text += &format!("the times in the file go from {first} to {last}\n");
        if !self.created.is_empty() {
            text += &format!(
                "{create} with default settings: {}\n",
                self.created.join(", ")
            );
        }
        if self.skipped > 0 {
            let skipped = counted(self.skipped, "message");
            text += &format!("skipped {skipped} that an earlier run has stored\n");
        }
        text + match self.stored {
            0 => "to store them once more, add --again\n",
            _ if self.publish => {
                "subscribers and uplinks get them as new messages; retention counts from now\n"
            }
            _ => {
                "without --publish, no MQTT subscriber, device or bridge gets them; other uplinks \
                 do, and retention counts from now\n"
            }
        }
    }
}
