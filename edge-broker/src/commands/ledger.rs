//! `ledger`: the messages that were lost or dropped, and what to do about each cause.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::process::ExitCode;

use admin::api::path;
use admin::report::{Ledger, LedgerEntry, Report};
use alarm_codes::AlarmCode;
use host::failure::Failure;
use host::table::{Table, cell};
use host::units::{show_count, show_time};
use serde::Serialize;

use crate::cli::Common;

/// The ledger as `status --json` has it, and whether it makes the gateway degraded now.
#[derive(Serialize)]
struct Answer {
    degraded: bool,
    #[serde(flatten)]
    ledger: Ledger,
}

/// Prints the ledger.
pub fn run(common: &Common) -> Result<ExitCode, Failure> {
    let report: Report = common.gateway()?.get(path::STATUS)?;
    let mut alarms = report.alarms.iter();
    let answer = Answer {
        degraded: alarms.any(|alarm| alarm.code == AlarmCode::MessagesDropped),
        ledger: report.ledger,
    };
    common.answer(&answer, shown)
}

fn shown(answer: &Answer) -> String {
    let entries = &answer.ledger.entries;
    if entries.is_empty() {
        return "no message was lost or dropped\n".to_owned();
    }
    let mut text = format!("{}\n", table(entries));
    let causes = entries.iter().map(|entry| (&entry.cause, &entry.words));
    for (cause, words) in causes.collect::<BTreeMap<_, _>>() {
        let _ = writeln!(text, "{cause}: {words}\n  {}", remedy(cause));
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

/// The way to avoid drops of a cause, by its name.
fn remedy(cause: &str) -> &'static str {
    match cause {
        "retention" => {
            "Raise retention.ms or retention.bytes of the topic, or let the uplinks catch up."
        }
        "storage_full" => "Raise storage.bytes_max, or set storage.when_full to refuse.",
        "qos0_overload" => "Publish at QoS 1, or raise memory.bytes_max.",
        "queue_limit" => {
            "The log names the limit, such as mqtt.session_messages_max or mqtt.sessions_max."
        }
        "expired" => {
            "Publish with a longer message expiry interval if late messages are still useful."
        }
        "disk_loss" => "Replace the disk. edge-broker status lists the lost offsets.",
        "topic_deleted" => "Let the uplinks catch up before you delete a topic or its records.",
        "undecodable" => "Check the producer that wrote the batch.",
        "too_large" => {
            "Raise max.message.bytes of the topic, or the packet size that the subscriber accepts."
        }
        "subscriber_gap" => "Keep messages longer, or make the subscriber faster.",
        "slow_subscriber" => {
            "Publish at QoS 1, so that messages wait in the log for a slow subscriber."
        }
        "not_permitted" => "Give the user the right to publish there: edge-broker user set --help.",
        "read_denied" => "Give the user the right to read the topic, or narrow its subscription.",
        "session_taken" => "Give each client its own id. The log names the id.",
        "clean_start" => "Let the client connect with clean start off. The log names it.",
        "session_expired" => {
            "Let the client ask for a longer session, up to mqtt.session_expiry_s_max."
        }
        "session_deleted" => "Look at edge-broker sessions before kick --forget or device revoke.",
        "unsubscribed" => {
            "Give up a shared subscription or an uplink only when no messages wait for it."
        }
        "control_characters" => "Correct the topic in the publisher. The log names it.",
        "retained_full" => {
            "Clear retained messages that nobody needs, or raise mqtt.retained_index_bytes_max."
        }
        "removed_unread" => "Keep messages longer than their readers stay away.",
        "overwritten_unread" => {
            "Raise storage.bytes_max, or bring the client back: edge-broker sessions."
        }
        _ => "The gateway runs a newer version than this command, which does not know the cause.",
    }
}
