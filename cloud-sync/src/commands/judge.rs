//! Decides whether a command from central becomes a message, and builds its receipt. This module
//! does no I/O.

use std::sync::Arc;

use base::date::AGREED_MS;
use door::filter_matches;
use edge_site::headers::{CORRELATION_DATA, EXPIRY_S, TopicRules, topic_header};
use edge_site::{Header, Record, RecordView, Topic, TopicPartition, Unpacked, record_bytes};
use kafka_wire::Bytes;
use serde_json::{Value, json};
use uplink::{COMMAND_HEADER, clock::Dates};

use super::{CommandCounts, CommandsConfig, position::ReadPosition};
use crate::fetch::Polled;

/// A step ends at this size, so that one more command cannot exceed the frame limit of 1 MB.
const STEP_BYTES_MAX: usize = 256 << 10;
const COMMAND_BYTES_MAX: usize = 512 << 10;

/// A receipt repeats the key, the MQTT topic and the correlation data up to this size.
const QUOTED_BYTES_MAX: usize = 1024;

const FROM_THE_FUTURE: &str = "its timestamp is far ahead of the gateway's clock, which nothing \
                               confirms, so it may have expired; set the clock that is wrong";

/// A command that is allowed, and has not expired.
pub struct Command<'r> {
    /// The record at central. Nothing in it is trusted.
    pub record: RecordView<'r>,
    /// The MQTT topic.
    pub topic: &'r [u8],
    /// The command's id, which is the same at each delivery and in the receipt.
    pub id: &'r str,
    /// The seconds until the command expires.
    pub expiry_s: u32,
}

/// Encodes a command as the record that subscribers receive, or returns why it is refused.
pub type Encoder = fn(&Command<'_>) -> Result<Record, &'static str>;

/// The records of one frame.
#[derive(Default)]
pub(super) struct Step {
    pub records: Vec<(TopicPartition, Record)>,
    pub counts: CommandCounts,
    /// For the last command that was refused for a future timestamp: how far ahead it was.
    pub future_ms: Option<i64>,
    bytes: usize,
}

enum Verdict {
    Stored(Record),
    Expired,
    Refused(&'static str),
}

/// Validates fetched commands and collects their messages and receipts into steps.
pub(super) struct Judge<'a> {
    config: &'a CommandsConfig,
    encoder: Encoder,
    commands: &'a Topic,
    replies: &'a Topic,
    site: String,
    step: Step,
}

impl<'a> Judge<'a> {
    pub fn new(
        config: &'a CommandsConfig,
        encoder: Encoder,
        [commands, replies]: &'a [Arc<Topic>; 2],
        site: &str,
    ) -> Self {
        let (site, step) = (site.to_owned(), Step::default());
        Self {
            config,
            encoder,
            commands,
            replies,
            site,
            step,
        }
    }

    /// Builds the step that starts at `position`, and advances `position` past it.
    pub fn next_step(
        &mut self,
        dates: Dates,
        polled: &Polled,
        position: &mut ReadPosition,
    ) -> Option<Step> {
        let from = Some(position.next).filter(|from| *from < polled.next)?;
        for batch in &polled.batches {
            for (offset, record) in Unpacked::new(batch, from).records() {
                if self.step.bytes >= STEP_BYTES_MAX {
                    position.next = offset;
                    return Some(std::mem::take(&mut self.step));
                }
                match record {
                    Ok(record) => {
                        position.last = Some((offset, record.timestamp_ms));
                        self.take(dates, &record);
                    }
                    Err(_) => {
                        let id = format!("{offset}@{}", batch.max_timestamp_ms());
                        let verdict = Verdict::Refused("its batch cannot be decoded");
                        self.record_verdict(dates.own_ms, &id, None, verdict);
                    }
                }
            }
        }
        position.next = polled.next;
        Some(std::mem::take(&mut self.step))
    }

    fn take(&mut self, dates: Dates, record: &RecordView<'_>) {
        // Ignore records that a gateway wrote. Even sending a receipt for one could cause an
        // endless loop.
        if record.header(COMMAND_HEADER.as_bytes()).is_none() {
            let id = format!("{}@{}", record.offset, record.timestamp_ms);
            let verdict = self.judge(dates, &id, record);
            self.record_verdict(dates.own_ms, &id, Some(record), verdict);
        }
    }

    fn judge(&mut self, dates: Dates, id: &str, record: &RecordView<'_>) -> Verdict {
        let Some(topic) = topic_of(record) else {
            return Verdict::Refused("it has neither the header mqtt.topic nor a key");
        };
        let allows = |filter: &String| filter_matches(filter.as_bytes(), topic);
        if !self.config.allow.iter().any(allows) {
            return Verdict::Refused("no filter of commands.allow matches its MQTT topic");
        }
        let Some(expiry_s) = self.expiry_s(record) else {
            return Verdict::Refused("mqtt.expiry_s is not a whole number of seconds, as text");
        };
        let (lifetime_ms, age_ms) = (
            i64::from(expiry_s) * 1000,
            age_ms(dates, record.timestamp_ms),
        );
        if !dates.is_known && age_ms < -lifetime_ms.max(AGREED_MS) {
            // Either clock may be wrong, and by more than the command's lifetime.
            self.step.future_ms = Some(age_ms.saturating_neg());
            return Verdict::Refused(FROM_THE_FUTURE);
        }
        // A timestamp in the future does not extend the lifetime.
        let expiry_s = match (lifetime_ms - age_ms.max(0)) / 1000 {
            ..=0 => return Verdict::Expired,
            left_s => left_s as u32,
        };
        self.encode(
            &Command {
                record: *record,
                topic,
                id,
                expiry_s,
            },
            dates.own_ms,
        )
    }

    fn encode(&self, command: &Command<'_>, timestamp_ms: i64) -> Verdict {
        let bytes_max = COMMAND_BYTES_MAX.min(self.commands.config.max_message_bytes as usize);
        match (self.encoder)(command) {
            Ok(message) if record_bytes(message.parts().bytes()) > bytes_max => {
                Verdict::Refused("it is larger than 512 KiB, or than the topic commands takes")
            }
            Ok(message) => Verdict::Stored(Record {
                timestamp_ms,
                ..message
            }),
            Err(why) => Verdict::Refused(why),
        }
    }

    fn expiry_s(&self, record: &RecordView<'_>) -> Option<u32> {
        let header = record.header(EXPIRY_S);
        header.map_or(Some(self.config.expiry_s), |it| {
            str::from_utf8(it).ok()?.trim().parse().ok()
        })
    }

    /// Adds the message, if there is one, and the receipt.
    fn record_verdict(
        &mut self,
        now_ms: i64,
        id: &str,
        record: Option<&RecordView<'_>>,
        verdict: Verdict,
    ) {
        let mut receipt = json!({ "command": id, "site": self.site });
        let counts = &mut self.step.counts;
        let (status, count) = match &verdict {
            Verdict::Stored(_) => ("stored", &mut counts.stored),
            Verdict::Expired => ("expired", &mut counts.expired),
            Verdict::Refused(why) => {
                receipt["reason"] = (*why).into();
                ("refused", &mut counts.refused)
            }
        };
        (*count, receipt["status"]) = (*count + 1, status.into());
        if let Some(topic) = quoted(record.and_then(topic_of)) {
            receipt["topic"] = String::from_utf8_lossy(&topic).into();
        }
        if let Verdict::Stored(message) = verdict {
            self.push(self.commands.partition(0), message);
        }
        let receipt = receipt_record(now_ms, id, record, &receipt);
        self.push(self.replies.partition(0), receipt);
    }

    fn push(&mut self, tp: TopicPartition, record: Record) {
        self.step.bytes += record_bytes(record.parts().bytes());
        self.step.records.push((tp, record));
    }
}

/// Returns the age of a command by central's clock. If the command's timestamp is ahead of that
/// clock, central's clock is probably wrong, and the gateway's is used instead.
fn age_ms(dates: Dates, timestamp_ms: i64) -> i64 {
    let age_by = |now_ms: i64| now_ms.saturating_sub(timestamp_ms);
    let by_server = dates.server_ms.map(age_by).filter(|ms| *ms >= -AGREED_MS);
    by_server.unwrap_or(age_by(dates.own_ms))
}

/// Builds a receipt, which carries the key and the correlation data of its command.
fn receipt_record(now_ms: i64, id: &str, command: Option<&RecordView<'_>>, json: &Value) -> Record {
    let id = Bytes::from(id.to_owned());
    let correlation = quoted(command.and_then(|it| it.header(CORRELATION_DATA)));
    let headers = [
        (COMMAND_HEADER.as_bytes(), Some(id.clone())),
        (CORRELATION_DATA, correlation),
    ];
    let headers = headers.into_iter().filter(|(_, value)| value.is_some());
    let headers = headers.map(|(key, value)| Header {
        key: key.into(),
        value,
    });
    Record {
        timestamp_ms: now_ms,
        key: quoted(command.and_then(|it| it.key)).or(Some(id)),
        value: Some(json.to_string().into()),
        headers: headers.collect(),
    }
}

fn topic_of<'r>(record: &RecordView<'r>) -> Option<&'r [u8]> {
    let named = topic_header(record, TopicRules::LastHeader);
    named.flatten().or(record.key)
}

fn quoted(bytes: Option<&[u8]>) -> Option<Bytes> {
    bytes
        .filter(|it| it.len() <= QUOTED_BYTES_MAX)
        .map(Bytes::copy_from_slice)
}
