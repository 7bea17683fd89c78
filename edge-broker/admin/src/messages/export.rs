//! Reads the messages of an export, one partition after the other, as lines of JSON.
//!
//! The end offsets of all partitions are captured together when the export begins. Transactions
//! that are aborted or still open at that time are left out. Unlike `tail`, an export never waits,
//! so it also works on a log that nothing writes to. Only one read and one output chunk are held in
//! memory.

use std::collections::VecDeque;
use std::sync::Arc;

use door::background;
use edge_site::state::State;
use edge_site::{Committed, OnDamage, Piece, Site, TopicPartition, Unpacked, is_internal};
use host::failure::Failure;
use routes::{Routes, View};
use serde::{Deserialize, Serialize};
use smol::stream::{self, Stream};

use super::Message;
use crate::commands::{check_not_secret, no_topic_to_read};
use crate::http::Refused;
use crate::record::{Blob, write_line};

/// The size limit of one read from the log.
const READ_BYTES_MAX: usize = 256 << 10;

/// A chunk ends after the line that makes it this long.
const CHUNK_BYTES_MAX: usize = 1 << 20;

/// The messages to export.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ExportRequest {
    /// One topic. `None` means all non-internal topics.
    pub topic: Option<String>,
    /// Only messages whose MQTT topic fits this filter.
    pub mqtt: Option<String>,
    /// Only messages of this time or later.
    pub since_ms: Option<i64>,
    /// Only messages before this time.
    pub until_ms: Option<i64>,
    /// Only messages that some uplink has not forwarded yet.
    pub unsent: bool,
}

/// A line of an export that is not a [`Message`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum News {
    /// The percentage of records examined so far.
    Percent(u64),
    /// A fact that explains the result.
    Remark(String),
    /// Describes messages that should be in the export but are not.
    Missing(String),
    /// The export is complete. If this line is missing, the export was cut off.
    End {},
}

/// The export state of one partition.
struct Part {
    topic: String,
    tp: TopicPartition,
    next: i64,
    committed: Committed,
    /// The approximate number of records to examine, as of the start of the export.
    records: u64,
    /// The number of records examined so far.
    examined: u64,
    /// The number of rule outputs in this topic that were left out although they match the filter.
    omitted_outputs: u64,
}

struct Export {
    site: Site,
    routes: Arc<Routes>,
    ask: Arc<ExportRequest>,
    parts: VecDeque<Part>,
    /// The number of records in all parts.
    records: u64,
    /// The number of records in the finished parts.
    done: u64,
    /// The lines that the next chunk begins with. `None` once the export has ended.
    first: Option<Vec<u8>>,
}

/// Streams the export in chunks of whole lines. Each chunk is read only after the previous one was
/// consumed.
pub async fn chunks(
    site: &Site,
    routes: Arc<Routes>,
    request: ExportRequest,
) -> Result<impl Stream<Item = Vec<u8>> + Send + use<>, Failure> {
    check_not_secret(request.topic.as_deref()).map_err(failure)?;
    if let Some(name) = &request.topic
        && site.topics().get(name).is_none()
    {
        return Err(failure(no_topic_to_read(site, "export", name)));
    }
    let request = Arc::new(request);
    let shared = Arc::clone(&request);
    let found = site.ask(move |state| (plan(state, &shared), state.applied_index));
    let ((parts, mut first), applied_index) = found.await.map_err(Failure::refused)?;
    report_unapplied(site, applied_index, &mut first).await;
    let export = Export {
        site: site.clone(),
        routes,
        ask: request,
        records: parts.iter().map(|part| part.records).sum(),
        parts,
        done: 0,
        first: Some(first),
    };
    Ok(stream::unfold(export, |mut export| async move {
        Some((export.next_chunk().await?, export))
    }))
}

/// Drops the HTTP status from an error, because the CLI may read the log without a server.
fn failure(Refused(_, refusal): Refused) -> Failure {
    Failure {
        fixes: refusal.fix,
        ..Failure::refused(refusal.error)
    }
}

/// The partitions to read, and remarks about them.
fn plan(state: &State, request: &ExportRequest) -> (VecDeque<Part>, Vec<u8>) {
    let (mut parts, mut remarks) = (Vec::new(), Vec::new());
    let mut remark = |text| write_line(&mut remarks, &News::Remark(text));
    for (&topic, stored) in state
        .topics
        .iter()
        .filter(|(_, it)| request.includes_topic(&it.name))
    {
        let name = stored.name.to_string();
        for (partition, marks) in (0..).zip(&stored.partitions) {
            let tp = TopicPartition { topic, partition };
            let next = match request.unsent {
                true => state.first_waiting(tp),
                false => Some(marks.start),
            };
            let Some(next) = next.map(|next| next.clamp(marks.start, marks.end)) else {
                remark(format!("{name} is not forwarded, so nothing of it waits"));
                break;
            };
            if state.stable_end(tp) < marks.end {
                remark(format!("an open transaction in {name} is left out"));
            }
            parts.push(Part {
                topic: name.clone(),
                tp,
                next,
                committed: Committed::for_good(state, tp),
                records: marks.records_between(next, marks.end),
                examined: 0,
                omitted_outputs: 0,
            });
        }
    }
    parts.sort_by(|one, other| one.topic.cmp(&other.topic));
    (parts.into(), remarks)
}

/// Reports messages that are on this gateway's disk but not yet in any partition.
async fn report_unapplied(site: &Site, applied_index: u64, out: &mut Vec<u8>) {
    let status = site.status().await;
    let mut missing = |text: &str| write_line(out, &News::Missing(text.to_owned()));
    if status.members.iter().any(|one| one.is_self && one.spools) {
        missing("messages wait in the spool, and can be exported once the site has a leader");
    }
    if applied_index < status.last_index.min(site.open_report().last_index) {
        missing(
            "the newest writes are not known to be committed, or come from a newer version; start \
             the gateway, or export at another gateway of its site",
        );
    }
}

impl Export {
    async fn next_chunk(&mut self) -> Option<Vec<u8>> {
        let mut out = self.first.take()?;
        let Some(mut part) = self.parts.pop_front() else {
            write_line(&mut out, &News::End {});
            return Some(out);
        };
        if let Some(piece) = self.read(&mut part, &mut out).await {
            let request = Arc::clone(&self.ask);
            let routes = Arc::clone(&self.routes);
            // Encoding takes milliseconds, which is too long to block the executor.
            let written = background::unblock(move || {
                part.write(&request, &routes, &piece, &mut out);
                (part, out)
            });
            (part, out) = written.await;
        }
        let examined = self.done + part.examined.min(part.records);
        write_line(
            &mut out,
            &News::Percent(examined * 100 / self.records.max(1)),
        );
        match part.next < part.committed.end {
            true => self.parts.push_front(part),
            false => self.finish(&part, &mut out),
        }
        self.first = Some(Vec::new());
        Some(out)
    }

    fn finish(&mut self, part: &Part, out: &mut Vec<u8>) {
        self.done += part.records;
        match self
            .parts
            .front_mut()
            .filter(|next| next.topic == part.topic)
        {
            Some(next) => next.omitted_outputs = part.omitted_outputs,
            None if part.omitted_outputs > 0 => {
                let omitted_outputs = host::table::counted(part.omitted_outputs, "message");
                let topic = &part.topic;
                let text = format!(
                    "left out {omitted_outputs} that rules wrote; to get them: \
                     edge-broker export {topic}"
                );
                write_line(out, &News::Remark(text));
            }
            None => {}
        }
    }

    /// Reads the next batches. `None` means that `part` was advanced instead, and that any
    /// unreadable offsets were reported in `out`.
    async fn read(&self, part: &mut Part, out: &mut Vec<u8>) -> Option<Piece> {
        let (site, tp, end) = (&self.site, part.tp, part.committed.end);
        // If the timestamp lookup fails, all records are examined.
        if let Some(ms) = self.ask.since_ms.filter(|_| part.examined == 0)
            && let Ok(found) = site.offset_for_timestamp(tp, ms).await
        {
            let skipped = (found.unwrap_or(end).min(end) - part.next).max(0);
            (part.next, part.examined) = (part.next + skipped, skipped.max(1).cast_unsigned());
        }
        if part.next >= end {
            return None;
        }
        let reader = site
            .partition_reader(tp, OnDamage::Skip)
            .as_of(&part.committed);
        let (next, why) = match reader.read(part.next..end, READ_BYTES_MAX).await {
            Ok(piece) if piece.gap.is_none() => return Some(piece),
            Ok(gap) if gap.is_damaged() => (gap.offsets.end, "damaged on the disk".to_owned()),
            Ok(gap) => (gap.offsets.end, "deleted while the export ran".to_owned()),
            Err(error) => (end, error.to_string()),
        };
        part.skip_to(next, &why, out);
        None
    }
}

impl Part {
    /// Writes the matching messages to `out`. Stops when the chunk is full, leaving the rest of
    /// `piece` to be read again.
    fn write(
        &mut self,
        request: &ExportRequest,
        routes: &Routes,
        piece: &Piece,
        out: &mut Vec<u8>,
    ) {
        let topic = self.topic.clone();
        for batch in &piece.batches {
            let viewer = routes.viewer(&topic, batch.is_of_client());
            for (offset, record) in Unpacked::new(batch, self.next).records() {
                self.next = offset;
                if out.len() >= CHUNK_BYTES_MAX {
                    return;
                }
                let Ok(record) = record else {
                    self.skip_to(batch.next_offset(), "their batch cannot be decoded", out);
                    break;
                };
                (self.next, self.examined) = (offset + 1, self.examined + 1);
                let view = viewer.view(record);
                if request.matches(&view, request.topic.is_some()) {
                    let (position, ms) = ((self.tp.partition, offset), record.timestamp_ms);
                    let message =
                        Message::exact(&self.topic, position, ms, record.parts(), Blob::new);
                    write_line(out, &message.with_mqtt_topic(&view));
                } else if view.rule().is_some() && request.matches(&view, true) {
                    self.omitted_outputs += 1;
                }
            }
        }
        self.next = self.next.max(piece.offsets.end);
    }

    /// Skips to `next`, and reports the skipped offsets as missing.
    fn skip_to(&mut self, next: i64, why: &str, out: &mut Vec<u8>) {
        let (name, partition, first) = (&self.topic, self.tp.partition, self.next);
        let text = format!("{name}[{partition}]@{first} to {}: {why}", next - 1);
        write_line(out, &News::Missing(text));
        self.next = next;
    }
}

impl ExportRequest {
    fn includes_topic(&self, topic: &str) -> bool {
        let named = self.topic.as_ref();
        named.map_or(!is_internal(topic), |named| named == topic)
    }

    /// Whether a record matches the request. Every timestamp is checked, because clients choose
    /// timestamps, so they need not increase with the offsets.
    fn matches(&self, view: &View<'_>, with_outputs: bool) -> bool {
        let record = &view.record;
        let fits = |filter: &String| view.fits(filter, with_outputs);
        self.since_ms.is_none_or(|ms| record.timestamp_ms >= ms)
            && self.until_ms.is_none_or(|ms| record.timestamp_ms < ms)
            && self.mqtt.as_ref().is_none_or(fits)
    }
}
