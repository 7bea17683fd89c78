//! Formats the demo's final report and verdict.
//!
//! The report's last line is the one that the README shows.

use std::path::Path;
use std::time::Duration;

use base::background;
use load_generator::Field;

use super::check::{Count, Destination, Findings};
use super::metrics::Metrics;
use super::{disk, text};

/// The maximum number of missing messages that are listed individually.
const NAMED_MAX: usize = 10;

/// Measurements that are reported alongside the findings.
#[derive(Debug, Clone)]
pub struct Facts {
    /// The median and 99th percentile of the time from sending to PUBACK.
    pub ack_us: (u64, u64),
    /// One fdatasync of 4 KB on this disk.
    pub bare_sync: Option<Duration>,
    /// The longest time without a PUBACK.
    pub gap_max: Duration,
    /// The peak resident memory of any gateway process.
    pub peak_bytes: u64,
    /// The bytes that all gateway processes wrote to disk.
    pub written_bytes: u64,
    /// Payload bytes the devices published.
    pub payload_bytes: u64,
    /// The destination that could not be read, and why.
    pub unread: Option<(Destination, String)>,
    /// The longest that a device waited for a PUBACK after a gateway of a site was killed.
    pub pauses: Vec<(&'static str, Duration)>,
}

impl Facts {
    /// Collects the measurements of the devices and the gateways, after the gateways have stopped.
    pub async fn of(field: &Field, gateways: &[&Metrics], folder: &Path) -> Facts {
        let folder = folder.to_owned();
        let bare_sync = background::unblock(move || disk::bare_sync(&folder))
            .await
            .ok();
        let book = field.book();
        let peaks = gateways.iter().map(|gateway| gateway.peak_bytes);
        let written = gateways.iter().map(|gateway| gateway.written_before);
        Facts {
            ack_us: book.ack_us(),
            bare_sync,
            gap_max: book.gap_max,
            peak_bytes: peaks.max().unwrap_or(0),
            written_bytes: written.sum(),
            payload_bytes: book.payload_bytes,
            unread: None,
            pauses: Vec::new(),
        }
    }
}

/// Whether the demo has passed.
pub fn pass(findings: &Findings, facts: &Facts) -> bool {
    facts.unread.is_none() && findings.pass()
}

/// Formats the complete report.
pub fn report(findings: &Findings, facts: &Facts) -> String {
    let mut lines = vec!["Checked, by ids that only the devices know".to_owned()];
    lines.extend(counts(findings, facts));
    lines.push(String::new());
    lines.extend(figures(facts));
    let crash = "kill -9 leaves the kernel's cache alone. For power cuts: tests/run crash";
    lines.extend([String::new(), crash.to_owned()]);
    lines.extend(verdict(findings, facts));
    lines.join("\n") + "\n"
}

fn counts(findings: &Findings, facts: &Facts) -> Vec<String> {
    let acked = text::count(findings.acked);
    let unread = facts.unread.as_ref().map(|(destination, _)| *destination);
    let found = |count, destination| match unread == Some(destination) {
        true => "not read".to_owned(),
        false => format!("{} of {acked}", text::count(count)),
    };
    // The loss is unknown if a destination could not be read.
    let lost = match unread {
        Some(_) => "not known".to_owned(),
        None => text::count(findings.lost),
    };
    let disorder = text::count(findings.order_broken);
    let mut rows = vec![row("acked to devices", &acked)];
    rows.extend(findings.counts().map(
        |Count {
             destination,
             messages,
         }| {
            let row = row(
                &format!("found in {destination}"),
                &found(messages, destination),
            );
            match destination {
                Destination::Log | Destination::LogOf(_) => {
                    row + "   read from disk by a fresh process"
                }
                Destination::Central | Destination::Upstream => row,
            }
        },
    ));
    rows.push(row("lost", &lost));
    rows.push(row("order broken within a device", &disorder));
    rows.extend(duplicate_rows(findings));
    if findings.foreign > 0 {
        let why = "their bytes are not what a device sent";
        rows.push(explained("nobody's records", findings.foreign, why));
    }
    rows
}

fn duplicate_rows(findings: &Findings) -> Vec<String> {
    let why = "their PUBACK died with the gateway";
    let mut rows = vec![explained("repeated by devices", findings.repeated, why)];
    let why = match findings.copy.destination {
        Destination::Upstream => "MQTT's QoS 1 is at least once",
        _ => "exactly once allows none",
    };
    let by_uplink = findings.repeated_by_uplink();
    rows.extend(by_uplink.map(|count| explained("repeated by the uplink", count, why)));
    if findings.unexplained > 0 {
        let why = "no device sent them again";
        rows.push(explained("twice in the log", findings.unexplained, why));
    }
    rows
}

fn row(name: &str, value: &str) -> String {
    // Right-align the number, and let any " of N" follow it.
    let (number, rest) = value.split_at(value.find(" of ").unwrap_or(value.len()));
    format!("  {name:<30}{number:>14}{rest}")
}

/// A row with a count, followed by the explanation `why` unless the count is zero.
fn explained(name: &str, number: u64, why: &str) -> String {
    let row = row(name, &text::count(number));
    match number {
        0 => row,
        _ => format!("{row}             {why}"),
    }
}

fn figures(facts: &Facts) -> Vec<String> {
    let (p50, p99) = (text::latency(facts.ack_us.0), text::latency(facts.ack_us.1));
    let gap = text::seconds(facts.gap_max);
    let sync = facts.bare_sync.map(|sync| sync.as_micros() as u64);
    let sync = sync.map_or("not measured".to_owned(), text::latency);
    let (peak, written) = (
        text::bytes(facts.peak_bytes),
        text::bytes(facts.written_bytes),
    );
    let payload = text::bytes(facts.payload_bytes);
    let mut lines = vec![
        format!(
            "  acks           p50 {p50}   p99 {p99}   one fdatasync on this disk {sync}   \
             longest gap {gap}"
        ),
        format!("  gateway peak   {peak} memory   {written} written for {payload} payload"),
    ];
    lines.extend(facts.pauses.iter().map(|(name, waited)| {
        let waited = text::seconds(*waited);
        format!("  without {name}    devices waited {waited} at most, from publishing to PUBACK")
    }));
    lines
}

/// Names the first messages that are missing.
fn missing(findings: &Findings) -> Vec<String> {
    let named = findings.missing.iter().take(NAMED_MAX);
    let mut lines: Vec<String> = named
        .map(|missing| format!("  missing  {missing}"))
        .collect();
    let rest = findings.missing.len() - lines.len();
    if rest > 0 {
        lines.push(format!("  missing  and {} more", text::count(rest as u64)));
    }
    lines
}

fn verdict(findings: &Findings, facts: &Facts) -> Vec<String> {
    let acked = text::count(findings.acked);
    if let Some((destination, why)) = &facts.unread {
        return vec![
            format!("  {destination} could not be read: {why}"),
            format!("FAIL  acked {acked}, lost not known: {destination} was not read"),
        ];
    }
    let mut lines = missing(findings);
    let found = findings.counts().map(|count| {
        let messages = text::count(count.messages);
        format!("in {} {messages}", count.destination.short())
    });
    let breakdown = findings.repeated_by_uplink().map(|by_uplink| {
        let (by_devices, by_uplink) = (text::count(findings.repeated), text::count(by_uplink));
        format!(" (devices {by_devices}, uplink {by_uplink})")
    });
    lines.push(format!(
        "{}  acked {acked}, found {}, lost {}, duplicates {}{}",
        if findings.pass() { "PASS" } else { "FAIL" },
        found.join(", "),
        text::count(findings.lost),
        text::count(findings.duplicates()),
        breakdown.unwrap_or_default(),
    ));
    lines
}

/// Returns the findings as JSON.
pub fn json(findings: &Findings, facts: &Facts) -> serde_json::Value {
    let unread = facts.unread.as_ref();
    let mut result = serde_json::json!({
        "pass": pass(findings, facts),
        "acked": findings.acked,
        "lost": unread.is_none().then_some(findings.lost),
        "duplicates": findings.duplicates(),
        "repeated_by_devices": findings.repeated,
        "repeated_by_uplink": findings.repeated_by_uplink(),
        "order_broken": findings.order_broken,
        "foreign": findings.foreign,
        "unread": unread.map(|(destination, why)| format!("{destination}: {why}")),
        "ack_us_p50": facts.ack_us.0,
        "ack_us_p99": facts.ack_us.1,
        "memory_bytes_max": facts.peak_bytes,
        "written_bytes": facts.written_bytes,
        "payload_bytes": facts.payload_bytes,
    });
    for count in findings.counts() {
        result[format!("in_{}", count.destination.short())] = count.messages.into();
    }
    result
}

#[cfg(test)]
mod tests;
