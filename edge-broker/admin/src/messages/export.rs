//! Reads the messages of an export in the order of the log, as lines of JSON.
//!
//! Transactions that are aborted or still open when the export begins are left out. Unlike `tail`,
//! an export never waits, so it also works on a log that nothing writes to. Only one chunk is held
//! in memory.

use std::collections::BTreeMap;
use std::sync::Arc;

use edge_site::state::State;
use edge_site::{Site, TopicPartition, is_internal};
use history::{Direction, Filter, Found, History, Reader, go_on_if};
use host::failure::Failure;
use host::table::counted;
use serde::{Deserialize, Serialize};
use smol::stream::{self, Stream};

use super::Message;
use crate::commands::{check_not_secret, no_topic_to_read};
use crate::http::Refused;
use crate::record::{Blob, write_line};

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
    /// The percentage of the log that was examined so far.
    Percent(u64),
    /// A fact that explains the result.
    Remark(String),
    /// Describes messages that should be in the export but are not.
    Missing(String),
    /// The export is complete. If this line is missing, the export was cut off.
    End {},
}

struct Export {
    reader: Reader,
    /// A filter finds the output of rules only if the export names its topic (see `View::fits`).
    omits_outputs: bool,
    /// For each topic, the outputs of rules that were left out although they match the filter.
    omitted_outputs: BTreeMap<Arc<str>, u64>,
    /// The lines that the next chunk begins with.
    out: Vec<u8>,
}

/// Streams the export in chunks of whole lines. Each chunk is read only after the previous one was
/// consumed.
pub async fn chunks(
    history: History,
    request: ExportRequest,
) -> Result<impl Stream<Item = Vec<u8>> + Send + use<>, Failure> {
    let site = history.site();
    check_not_secret(request.topic.as_deref()).map_err(failure)?;
    if let Some(name) = &request.topic
        && site.topics().get(name).is_none()
    {
        return Err(failure(no_topic_to_read(site, "export", name)));
    }
    let planned = request.clone();
    let found = history.snapshot_with(move |state| (plan(state, &planned), state.applied_index));
    let (snapshot, ((starts, mut out), applied_index)) = found.await.map_err(Failure::refused)?;
    report_unapplied(site, applied_index, &mut out).await;
    let records = snapshot.records(|topic| request.includes_topic(&topic.name));
    let records = records
        .at_offsets(|_, tp| starts.get(&tp).map_or(0..0, |start| *start..i64::MAX))
        .matching(request.mqtt.as_deref().map(Filter::of_search))
        .within(request.since_ms, request.until_ms);
    let export = Box::new(Export {
        reader: records.read(Direction::Forwards, None),
        omits_outputs: request.mqtt.is_some() && request.topic.is_none(),
        omitted_outputs: BTreeMap::new(),
        out,
    });
    Ok(stream::unfold(Some(export), move |export| {
        let history = history.clone();
        async move {
            let export = export?;
            Some(history.work(|| export.next_chunk()).await)
        }
    }))
}

/// Drops the HTTP status from an error, because the CLI may read the log without a server.
fn failure(Refused(_, refusal): Refused) -> Failure {
    Failure {
        fixes: refusal.fix,
        ..Failure::refused(refusal.error)
    }
}

/// The first offset to read in each partition, and remarks about them.
fn plan(state: &State, request: &ExportRequest) -> (BTreeMap<TopicPartition, i64>, Vec<u8>) {
    let (mut starts, mut remarks) = (BTreeMap::new(), Vec::new());
    let mut remark = |text| write_line(&mut remarks, &News::Remark(text));
    for (&topic, stored) in state
        .topics
        .iter()
        .filter(|(_, it)| request.includes_topic(&it.name))
    {
        let name = &stored.name;
        for (partition, marks) in (0..).zip(&stored.partitions) {
            let tp = TopicPartition { topic, partition };
            let next = if request.unsent {
                state.first_waiting(tp)
            } else {
                Some(marks.start)
            };
            let Some(next) = next.map(|next| next.clamp(marks.start, marks.end)) else {
                remark(format!("{name} is not forwarded, so nothing of it waits"));
                break;
            };
            if state.stable_end(tp) < marks.end {
                remark(format!("an open transaction in {name} is left out"));
            }
            starts.insert(tp, next);
        }
    }
    (starts, remarks)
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
    /// Returns a chunk, and the export unless that was its last one.
    fn next_chunk(mut self: Box<Self>) -> (Vec<u8>, Option<Box<Export>>) {
        let mut out = std::mem::take(&mut self.out);
        let gaps = self.reader.step(&mut |found| {
            if self.omits_outputs && found.view.rule().is_some() {
                let name = found.topic.name.clone();
                *self.omitted_outputs.entry(name).or_default() += 1;
            } else {
                write_line(&mut out, &message_of(found));
            }
            go_on_if(out.len() < CHUNK_BYTES_MAX)
        });
        for gap in gaps {
            write_line(&mut out, &News::Missing(gap.to_string()));
        }
        write_line(&mut out, &News::Percent(self.reader.percent()));
        if !self.reader.is_done() {
            return (out, Some(self));
        }
        for (topic, count) in &self.omitted_outputs {
            let outputs = counted(*count, "message");
            let text = format!(
                "left out {outputs} that rules wrote; to get them: edge-broker export {topic}"
            );
            write_line(&mut out, &News::Remark(text));
        }
        write_line(&mut out, &News::End {});
        (out, None)
    }
}

fn message_of(found: &Found<'_>) -> Message {
    let (record, name) = (&found.view.record, &found.topic.name);
    let position = (found.position.partition.partition, record.offset);
    let parts = found.view.outgoing_parts();
    let message = Message::exact(name, position, found.time_ms, parts, Blob::new);
    message.with_mqtt_topic(found.view)
}

impl ExportRequest {
    fn includes_topic(&self, topic: &str) -> bool {
        let named = self.topic.as_ref();
        named.map_or(!is_internal(topic), |named| named == topic)
    }
}
