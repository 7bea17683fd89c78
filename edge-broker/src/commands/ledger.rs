//! `ledger`: the messages that were lost or dropped, and what to do about each cause.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::process::ExitCode;

use admin::api::path;
use admin::report::{Ledger, LedgerEntry, Report};
use alarm_codes::AlarmCode;
use base::escape;
use edge_site::LossCause;
use host::failure::Failure;
use host::nearest::nearest;
use host::table::{Table, cell};
use host::times;
use host::units::{show_count, show_time};
use serde::Serialize;

use super::tell;
use crate::cli::ledger::LedgerArgs;

/// The ledger in the format of `status --json`, and whether it currently makes the gateway
/// degraded.
#[derive(Serialize)]
struct Answer {
    degraded: bool,
    #[serde(flatten)]
    ledger: Ledger,
    /// The advice for a disk that takes no more messages, if it is in that state now.
    #[serde(skip)]
    disk_remedy: Option<&'static str>,
}

/// The filters that select a part of the ledger.
struct Selection<'a> {
    topic: Option<&'a str>,
    since_ms: Option<i64>,
}

/// Prints the ledger.
pub fn run(args: &LedgerArgs) -> Result<ExitCode, Failure> {
    let since = |text| times::flag("--since", text, base::wall_ms());
    let topic = args.common.topic(args.topic.as_deref())?;
    let selection = Selection {
        topic: topic.as_deref(),
        since_ms: args.since.as_deref().map(since).transpose()?,
    };
    let report: Report = args.common.gateway()?.get(path::STATUS)?;
    let mut alarms = report.alarms.iter();
    let answer = Answer {
        degraded: alarms.any(|alarm| alarm.code == AlarmCode::MessagesDropped),
        ledger: selection.of(&report.ledger),
        disk_remedy: disk_remedy(&report),
    };
    if let Some(name) = selection.topic {
        warn_of_unknown(name, &report);
    }
    args.common.answer(&answer, |it| render(it, &selection))
}

/// Warns about an unknown topic, because a typo would otherwise read as "nothing was lost". A
/// deleted topic counts as known if it has ledger entries.
fn warn_of_unknown(name: &str, report: &Report) {
    let ledger_topics = report.ledger.entries.iter().map(|entry| &*entry.topic);
    let known = report
        .topics
        .iter()
        .map(|it| &*it.name)
        .chain(ledger_topics);
    if !known.clone().any(|known| known == name) {
        let near = nearest(name, known).map(|near| format!("; did you mean {near}?"));
        let text = format!("no such topic: {name}{}", near.unwrap_or_default());
        tell(&format!("warning: {}\n", escape(&text)));
    }
}

impl Selection<'_> {
    /// Filters the ledger. Entries without a topic match any topic, because their messages may have
    /// belonged to it.
    fn of(&self, ledger: &Ledger) -> Ledger {
        let mut selected = Ledger::default();
        let matches_topic = |name: &str| name.is_empty() || self.topic.is_none_or(|it| it == name);
        let is_recent = |entry: &LedgerEntry| self.since_ms.is_none_or(|ms| entry.last_ms >= ms);
        for entry in &ledger.entries {
            if matches_topic(&entry.topic) && is_recent(entry) {
                selected.push(entry.clone());
            }
        }
        // Lost offsets have no timestamp, so with `--since` they are shown only if a selected entry
        // reports a disk loss in their topic.
        let is_shown = |name: &str| {
            let mut entries = selected.entries.iter();
            let is_disk_loss =
                |it: &LedgerEntry| it.cause == LossCause::DiskLoss.as_str() && it.topic == name;
            self.since_ms.is_none() || entries.any(is_disk_loss)
        };
        let offsets = ledger.lost_offsets.iter();
        let offsets =
            offsets.filter(|it| matches_topic(&it.topic_name) && is_shown(&it.topic_name));
        selected.lost_offsets = offsets.cloned().collect();
        selected
    }
}

fn render(answer: &Answer, selection: &Selection<'_>) -> String {
    let entries = &answer.ledger.entries;
    if entries.is_empty() {
        let topic = selection.topic.map(|name| format!(" of {}", cell(name)));
        let since = selection
            .since_ms
            .map(|ms| format!(" since {}", show_time(ms)));
        let (topic, since) = (topic.unwrap_or_default(), since.unwrap_or_default());
        return format!("no message{topic} was lost or dropped{since}\n");
    }
    let mut text = format!("{}\n", table(entries));
    let causes = entries.iter().map(|entry| (&entry.cause, &entry.words));
    for (cause, description) in causes.collect::<BTreeMap<_, _>>() {
        let advice = match answer.disk_remedy {
            Some(advice) if cause == LossCause::StorageFull.as_str() => advice,
            _ => remedy(cause),
        };
        let _ = writeln!(text, "{cause}: {description}\n  {advice}");
    }
    let began_earlier = |ms| entries.iter().any(|entry| entry.first_ms < ms);
    if selection.since_ms.is_some_and(began_earlier) {
        text += "\nA line counts all its messages from FIRST on, also those before --since.\n";
    }
    if answer.degraded {
        text += "\nThe status is DEGRADED for 15 minutes after a drop that you did not choose.\n";
    }
    text
}

fn table(entries: &[LedgerEntry]) -> Table<'_, LedgerEntry> {
    Table::of(entries)
        .right("MESSAGES", |one| show_count(one.count))
        .left("CAUSE", |one| &one.cause)
        .left("TOPIC", topic)
        .left("CHOSEN", |one| if one.chosen { "yes" } else { "no" })
        .left("FIRST", |one| show_time(one.first_ms))
        .left("LAST", |one| show_time(one.last_ms))
}

/// The topic of an entry, with the uplink that missed its messages.
pub(super) fn topic(entry: &LedgerEntry) -> String {
    match (entry.topic.as_str(), entry.uplink.as_str()) {
        ("", _) => "-".to_owned(),
        (topic, "") => cell(topic),
        (topic, uplink) => format!("{} (uplink {uplink})", cell(topic)),
    }
}

/// Returns the advice for a disk that is full or cannot be written, where a larger log cannot help.
fn disk_remedy(report: &Report) -> Option<&'static str> {
    let is_raised = |code: AlarmCode| report.alarms.iter().any(|alarm| alarm.code == code);
    // The free space is 0 of 0 bytes if it is unknown.
    let is_full = report.disk.bytes > 0 && report.disk.free_bytes <= report.disk.free_bytes_min;
    if is_raised(AlarmCode::StorageReadOnly) || is_raised(AlarmCode::StoragePoisoned) {
        Some("The disk cannot be written. Repair or replace it, as edge-broker status says.")
    } else if is_full || is_raised(AlarmCode::StorageShortage) {
        Some("The filesystem is full. Delete other files; edge-broker doctor helps to find them.")
    } else {
        None
    }
}

/// Returns advice on how to avoid drops with the given cause.
fn remedy(cause: &str) -> &'static str {
    match cause {
        "retention" => {
            "Raise retention.ms or retention.bytes of the topic, or let the uplinks catch up."
        }
        "storage_full" => {
            "If the filesystem was full or read-only, free space on it or replace the disk. If \
             the log had reached storage.bytes_max, raise that, or set storage.when_full to refuse."
        }
        "qos0_overload" => "Publish at QoS 1, or raise memory.bytes_max or the user's quota.",
        "queue_limit" => {
            "The log names the limit, such as mqtt.session_messages_max or mqtt.sessions_max."
        }
        "expired" => {
            "Publish with a longer message expiry interval if late messages are still useful."
        }
        "disk_loss" => {
            "Replace the disk. edge-broker status lists the lost offsets. A line without a topic \
             may stand for more messages than it counts."
        }
        "topic_deleted" => "Let the uplinks catch up before you delete a topic or its records.",
        "undecodable" => "Check the producer that wrote the batch.",
        "too_large" => {
            "Raise max.message.bytes of the topic, or the packet size that the subscriber accepts."
        }
        "subscriber_gap" => "Keep messages longer, or make the subscriber faster.",
        "slow_subscriber" => {
            "Publish at QoS 1, so that messages wait in the log for a slow subscriber."
        }
        "not_permitted" => "Grant the right: edge-broker user set NAME --add --publish FILTER.",
        "read_denied" => "Give the user the right to read the topic, or narrow its subscription.",
        "session_taken" => "Give each client its own id. The log names the id.",
        "clean_start" => "Let the client connect with clean start off. The log names it.",
        "session_expired" => {
            "Let the client ask for a longer session, up to mqtt.session_expiry_s_max."
        }
        "session_deleted" => "Look at edge-broker sessions before kick --forget or device revoke.",
        "unsubscribed" => {
            "Give up a shared subscription or an uplink only when no messages wait for it. This \
             also counts the messages that a member has rejected, and the log names that member."
        }
        "control_characters" => "Correct the topic in the publisher. The log names it.",
        "retained_full" => {
            "Clear retained messages that nobody needs, or raise mqtt.retained_index_bytes_max."
        }
        "removed_unread" => "Keep messages longer than their readers stay away.",
        "overwritten_unread" => {
            "Raise storage.bytes_max, or bring the client back: edge-broker sessions."
        }
        "no_fields" => "Leave topics with such payloads out of the uplink, or use another format.",
        "withheld_copy" => {
            "Most copies would repeat a message, and need no remedy. A stream job that means to \
             publish must set the header mqtt.topic, and remove the header mqtt.client_id."
        }
        _ => "The gateway runs a newer version than this command, which does not know the cause.",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_selection_has_its_own_sums_and_says_that_a_line_began_earlier() {
        let entry = |cause: &str, topic: &str, count, last_ms| LedgerEntry {
            cause: cause.into(),
            topic: topic.into(),
            count,
            last_ms,
            ..LedgerEntry::default()
        };
        let entries = vec![
            entry("disk_loss", "a", 1, 10),
            entry("retention", "a", 2, 30),
            entry("retention", "b", 4, 30),
            entry("clean_start", "", 8, 20),
        ];
        let all = Ledger {
            entries,
            ..Ledger::default()
        };
        for (topic, since_ms, sums) in [
            (None, None, (1, 14)),
            (Some("a"), None, (1, 10)),
            (None, Some(20), (0, 14)),
            (Some("b"), Some(21), (0, 4)),
        ] {
            let selection = Selection { topic, since_ms };
            let (ledger, degraded) = (selection.of(&all), false);
            assert_eq!((ledger.lost, ledger.shed), sums);
            let answer = Answer {
                degraded,
                ledger,
                disk_remedy: None,
            };
            let text = render(&answer, &selection);
            assert_eq!(text.contains("before --since"), since_ms.is_some());
        }
    }
}
