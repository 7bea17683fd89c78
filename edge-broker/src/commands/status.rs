//! `status`: prints the gateway's overall health, followed by its statistics, topics and alarms.
//!
//! Figures that are missing from the gateway's report are omitted. The exit code reflects the
//! health.

mod refusals;

use std::collections::HashMap;
use std::fmt::Write as _;
use std::process::ExitCode;
use std::time::Duration;

use admin::api::path;
use admin::report::{Alarm, Degree, Forward, Member, Report, Rule, Topic, Uplink};
use edge_site::{LostOffsets, is_internal};
use host::failure::Failure;
use host::table::{Table, counted, wrap};
use host::units::{
    short, show_age, show_bytes, show_bytes_of, show_count, show_duration, show_time,
};
use uplink::LinkStatus;

use super::site::acknowledged;
use crate::cli::StatusArgs;

/// The assumed terminal width. The real width is not queried.
const WIDTH: usize = 80;

/// The minimum payload for which write amplification is shown. Below it, the ratio would mostly
/// reflect what an empty store writes.
const PAYLOAD_BYTES_MIN: u64 = 1_000_000;

/// The width of the label column, which starts with the verdict (such as `OK`).
const VERDICT_INDENT: usize = 10;

/// Prints the status once, or repeatedly with `--watch`.
pub fn run(args: &StatusArgs) -> Result<ExitCode, Failure> {
    let gateway = args.common.gateway()?;
    let shown = |report: &Report| shown(report, args.verbose);
    if args.watch {
        return super::watch::run(
            "status",
            args.common.json,
            || gateway.get(path::STATUS),
            shown,
        );
    }
    let report: Report = gateway.get(path::STATUS)?;
    let _ = args.common.answer(&report, shown)?;
    Ok(ExitCode::from(report.verdict.degree.code()))
}

/// Formats the whole report. Until the log is open, there is only the verdict.
fn shown(report: &Report, is_verbose: bool) -> String {
    let mut text = verdict(report);
    if report.node.is_empty() {
        return text;
    }
    text.push('\n');
    text.push_str(&head(report, is_verbose));
    text.push('\n');
    let config = report.config.as_ref().and_then(super::reload::status_line);
    let config = config.map(|line| ("config", line));
    for (name, line) in lines(report, is_verbose).into_iter().chain(config) {
        text += &wrap_figures(name, &line);
    }
    let visible: Vec<&Topic> = report
        .topics
        .iter()
        .filter(|topic| !is_internal(&topic.name))
        .collect();
    if !visible.is_empty() {
        text.push('\n');
        text.push_str(&topics(&visible, report));
    }
    text.push('\n');
    for alarm in &report.alarms {
        text.push_str(&alarm_lines(alarm, report.time_ms));
    }
    text.push_str(&ledger(report));
    text
}

/// Formats a line with `name` as its label, wrapping between figures where needed.
fn wrap_figures(name: &str, line: &str) -> String {
    let (mut text, mut column) = (format!("{name:<VERDICT_INDENT$}"), VERDICT_INDENT);
    for figure in line.split_inclusive("   ") {
        if column > VERDICT_INDENT && column + figure.trim_end().chars().count() > WIDTH {
            text = format!("{}\n{:VERDICT_INDENT$}", text.trim_end(), "");
            column = VERDICT_INDENT;
        }
        text += figure;
        column += figure.chars().count();
    }
    text + "\n"
}

fn verdict(report: &Report) -> String {
    let word = match report.verdict.degree {
        Degree::Ok => "OK",
        Degree::Degraded => "DEGRADED",
        Degree::NotStoring => "NOT STORING",
    };
    let indent = VERDICT_INDENT.max(word.len() + 2);
    let lines = wrap(&report.verdict.text, WIDTH - indent);
    let mut text = String::new();
    for (position, line) in lines.iter().enumerate() {
        let word = if position == 0 { word } else { "" };
        let _ = writeln!(text, "{word:<indent$}{line}");
    }
    text
}

fn head(report: &Report, is_verbose: bool) -> String {
    let clock = match (report.clock.synced, report.clock.trusted) {
        (Some(true), _) => "   clock synced",
        (Some(false), _) => "   clock not synced yet",
        (None, true) => "",
        (None, false) => "   clock not set",
    };
    let name = match is_verbose {
        true => format!("site {}   node {}", report.site, report.node),
        false => report.title(),
    };
    format!(
        "{name}   edge-broker {}   up {}{clock}\n",
        report.version,
        show_age(report.up_s * 1000)
    )
}

/// Returns the labelled lines for each component of the gateway that has something to report.
fn lines(report: &Report, is_verbose: bool) -> Vec<(&'static str, String)> {
    let mut lines = vec![("devices", devices(report, is_verbose))];
    lines.extend(device_door(report).map(|line| ("", line)));
    lines.extend(refusals::lines(&report.devices));
    lines.extend(throttled(report));
    lines.extend(serial(report).map(|line| ("serial", line)));
    lines.extend(site(report).map(|line| ("site", line)));
    match report.has_named_uplinks() {
        true => lines.extend(report.uplinks.iter().flat_map(uplink)),
        false => {
            lines.extend(report.forward.iter().map(|it| ("forward", forward(it))));
            let notes = report.uplinks.iter().flat_map(|it| &it.notes);
            lines.extend(notes.map(|note| ("", base::escape(note).into_owned())));
        }
    }
    lines.extend(
        report
            .uplinks
            .iter()
            .filter_map(commands)
            .map(|line| ("commands", line)),
    );
    lines.extend(report.rules.iter().flat_map(rule));
    if !report.has_named_uplinks() {
        lines.extend(report.link.iter().map(|it| ("link", link(it))));
    }
    lines.push(("storage", storage(report)));
    if is_verbose {
        lines.extend([("log", log(report)), ("disk", disk(report))]);
        lines.extend(wear(report).map(|line| ("wear", line)));
        lines.extend(memory(report).map(|line| ("memory", line)));
    }
    lines.extend(backup(report).map(|line| ("backup", line)));
    lines
}

fn backup(report: &Report) -> Option<String> {
    let last = report.backup?;
    let (age, size) = (
        show_age(last.age_ms(report.time_ms)),
        show_bytes(last.bytes),
    );
    let kind = if last.state_only {
        ", without messages"
    } else {
        ""
    };
    Some(format!("{age} ago, {size}{kind}"))
}

fn devices(report: &Report, is_verbose: bool) -> String {
    let devices = &report.devices;
    let ack = match (devices.ack_us_p50, devices.ack_us_p99) {
        (Some(p50), Some(p99)) if is_verbose => {
            format!("   PUBACK p50 {}, p99 {}", micros(p50), micros(p99))
        }
        _ => String::new(),
    };
    let away = match devices.sessions_away {
        0 => String::new(),
        count => format!(", {} offline", show_count(count)),
    };
    format!(
        "{} connected{away}   {} msg/s in   {} refused{ack}",
        show_count(devices.connected),
        per_s(devices.in_per_s),
        refusals::counts(devices)
    )
}

/// The line for devices that use `firmware-client`, if there are any.
fn device_door(report: &Report) -> Option<String> {
    let connected = report.device_door.connected;
    let door = report.device_door.counts;
    (connected + door.received + door.damaged > 0).then(|| {
        format!(
            "{} with firmware-client   {}   {} refused   {} damaged",
            show_count(connected),
            counted(door.received, "message"),
            show_count(door.refused),
            counted(door.damaged, "frame")
        )
    })
}

/// The three users that have waited longest for their quotas.
fn throttled(report: &Report) -> impl Iterator<Item = (&'static str, String)> {
    let lines = report.throttled_users.iter().map(|one| {
        let user = one
            .user
            .as_deref()
            .map_or("clients without a name".into(), host::table::cell);
        format!(
            "{user}: throttled {}",
            super::clients::throttled(one.throttled)
        )
    });
    ["quotas", "", ""].into_iter().zip(lines)
}

/// The state of each serial line, if there are any.
fn serial(report: &Report) -> Option<String> {
    let lines = report.serial_lines.iter().map(|line| {
        let state = if line.up { "up" } else { "DOWN" };
        format!("{} {state}", base::escape(&line.path))
    });
    lines.reduce(|all, next| format!("{all}   {next}"))
}

fn storage(report: &Report) -> String {
    let (log, free) = (&report.log, show_bytes(report.disk.free_bytes));
    let used = show_bytes_of(log.bytes_used, log.bytes_max);
    let oldest = if_known("   oldest message ", log.oldest_age_ms, show_age);
    format!("{used} used   {free} free on disk{oldest}")
}

fn log(report: &Report) -> String {
    let log = &report.log;
    let end = show_count(log.end);
    let marks = match (log.durable == log.end, log.committed == log.end) {
        (true, true) => format!("end {end} = durable = committed"),
        _ => format!(
            "end {end}   durable {}   committed {}",
            show_count(log.durable),
            show_count(log.committed)
        ),
    };
    let sync = if_known("   fdatasync ", log.sync_us_p50, micros);
    format!("{marks}{sync}")
}

/// The line for a site of several gateways: its leader, and where a message is stored when it is
/// acknowledged.
fn site(report: &Report) -> Option<String> {
    let members = &report.members;
    let leader = members.iter().find(|one| one.leads);
    let leader = leader.map_or("nobody leads".into(), |one| format!("{} leads", one.name));
    let is_present = |one: &&Member| {
        one.silent_ms
            .is_some_and(|silent_ms| silent_ms < PRESENT_MS)
    };
    (members.len() > 1).then(|| {
        format!(
            "{leader}   {} of {} gateways here   acknowledged = {}",
            members.iter().filter(is_present).count(),
            members.len(),
            acknowledged(members)
        )
    })
}

/// A gateway counts as present if it was heard from within this time.
const PRESENT_MS: u64 = 2000;

fn commands(uplink: &Uplink) -> Option<String> {
    let counts = uplink.commands?;
    let [stored, expired, refused] =
        [counts.stored, counts.expired, counts.refused].map(show_count);
    Some(format!(
        "from {}: {stored} stored, {expired} expired, {refused} refused",
        uplink.name
    ))
}

fn rule(rule: &Rule) -> Vec<(&'static str, String)> {
    let counts = &rule.counts;
    let [read, written, waiting] = [counts.read, counts.written, rule.waiting].map(show_count);
    let (name, saved) = (&rule.name, super::rule::saved(counts, &rule.review));
    let head =
        format!("{name}   read {read}   written {written}   saved {saved}   behind {waiting}");
    let notes = super::rule::notes(counts, &rule.review).map(|line| ("", line));
    [("rule", head)].into_iter().chain(notes).collect()
}

/// The lines of one uplink among several.
fn uplink(uplink: &Uplink) -> Vec<(&'static str, String)> {
    let (state, servers) = (super::uplink::state(uplink), uplink.addresses.join(", "));
    let head = format!("{}   {state}   {}", uplink.name, base::escape(&servers));
    let behind = || format!("backlog {}", show_count(uplink.waiting));
    let progress = uplink.forward.as_ref().map_or_else(behind, forward);
    let mut lines = vec![("uplink", head.trim_end().to_owned()), ("", progress)];
    lines.extend(uplink.link.iter().map(|it| ("", link(it))));
    let notes = uplink.notes.iter();
    let notes = notes.flat_map(|note| wrap(&base::escape(note), WIDTH - VERDICT_INDENT));
    lines.extend(notes.map(|line| ("", line)));
    lines
}

fn forward(forward: &Forward) -> String {
    let oldest = if_known("   oldest ", forward.oldest_age_ms, show_age);
    let if_any = |count: u64, what: &str| match count {
        0 => String::new(),
        count => format!("   {} {what}", show_count(count)),
    };
    format!(
        "{} since start   backlog {}{oldest}   {} msg/s   {}{}{}",
        show_count(forward.forwarded),
        show_count(forward.waiting),
        per_s(forward.out_per_s),
        forward.guarantee,
        if_any(forward.perhaps_twice, "perhaps twice"),
        if_any(forward.dead_lettered, "in _dead_letter")
    )
}

fn disk(report: &Report) -> String {
    let disk = &report.disk;
    let mut text = format!("{} free", show_bytes_of(disk.free_bytes, disk.bytes));
    if let Some(per_day) = disk.written_bytes_per_day {
        let _ = write!(text, "   {} written a day", show_bytes(per_day));
    }
    if disk.payload_bytes >= PAYLOAD_BYTES_MIN {
        let times = disk.written_bytes as f64 / disk.payload_bytes as f64;
        let _ = write!(text, ", {} × payload", short(times));
    }
    text
}

/// Describes the daily write budget for commits, how it was chosen and how much of it is left.
fn wear(report: &Report) -> Option<String> {
    let disk = &report.disk;
    let left = match disk.wear_left_bytes {
        None => String::new(),
        Some(left) if left > 0 => format!("   {} left", show_bytes(left.unsigned_abs())),
        Some(_) => "   used up: commits wait".to_owned(),
    };
    (!disk.wear_budget.is_empty()).then(|| format!("{}{left}", disk.wear_budget))
}

fn link(link: &LinkStatus) -> String {
    let projected = link
        .month_projected_bytes
        .map(|bytes| format!(", {} projected", show_bytes(bytes)));
    let budget = if_known(" of ", link.month_bytes_max, show_bytes);
    format!(
        "{} this month{}{budget}   (since start: sent {}, received {})",
        show_bytes(link.month_bytes),
        projected.unwrap_or_default(),
        show_bytes(link.sent_bytes),
        show_bytes(link.received_bytes)
    )
}

fn memory(report: &Report) -> Option<String> {
    let memory = &report.memory;
    memory
        .resident_bytes
        .map(|bytes| show_bytes_of(bytes, memory.bytes_max))
}

fn topics(topics: &[&Topic], report: &Report) -> String {
    let table = Table::of(topics)
        .left("TOPIC", |one| &one.name)
        .right("IN/s", |one| per_s(one.in_per_s))
        .right("STORED", |one| show_bytes(one.stored_bytes));
    if report.has_named_uplinks() {
        let uplink_states = uplink_states(&report.uplinks);
        let shown = |one: &&Topic| uplink_states.get(&*one.name).map(|all| all.join("; "));
        let shown = |one: &&Topic| shown(one).unwrap_or("local".into());
        return table.left("UPLINKS", shown).to_string();
    }
    table
        .right("WAITING", |one| one.waiting.map_or("-".into(), show_count))
        .left("CENTRAL", |one| one.central_topic.as_deref().unwrap_or("-"))
        .left("STATE", |one| topic_state(&one.state, one.parked_ms))
        .to_string()
}

/// Maps each topic to its state at every uplink that forwards it, such as
/// `aws sending, backlog 120`.
fn uplink_states(uplinks: &[Uplink]) -> HashMap<&str, Vec<String>> {
    let mut by_topic = HashMap::<_, Vec<_>>::new();
    for uplink in uplinks {
        for topic in &uplink.topics {
            let (waiting, state) = (topic.waiting, topic_state(&topic.state, topic.parked_ms));
            let behind = if_known(", backlog ", Some(waiting).filter(|n| *n > 0), show_count);
            let text = format!("{} {state}{behind}", uplink.name);
            by_topic.entry(&*topic.name).or_default().push(text);
        }
    }
    by_topic
}

fn topic_state(state: &str, parked_ms: Option<u64>) -> String {
    match (state, parked_ms) {
        ("parked", Some(ms)) => format!("PARKED {}", show_age(ms)),
        (state, _) => state.to_owned(),
    }
}

/// Formats an alarm's code and start time, with its cause and fix on the following lines.
fn alarm_lines(alarm: &Alarm, now_ms: i64) -> String {
    let mut text = format!("{}   since {}\n", alarm.code, since(alarm.since_ms, now_ms));
    for (mut label, paragraph) in [("", &alarm.text()), ("fix:", &alarm.fix)] {
        for line in wrap(paragraph, WIDTH - 7) {
            let _ = writeln!(text, "  {:<5}{line}", std::mem::take(&mut label));
        }
    }
    text
}

/// Formats a start time as a time of day if it was today, as a day and month if it was this year,
/// and otherwise as a full date.
fn since(since_ms: i64, now_ms: i64) -> String {
    const MONTHS: [&str; 12] = [
        "Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec",
    ];
    let (since, now) = (show_time(since_ms), show_time(now_ms));
    let part = |from: usize, to: usize| since.get(from..to).unwrap_or_default();
    if since.get(..10) == now.get(..10) {
        return format!("{} UTC", part(11, 16));
    }
    let month = part(5, 7).parse::<usize>().unwrap_or(0);
    match MONTHS.get(month.wrapping_sub(1)) {
        Some(month) if since.get(..4) == now.get(..4) => {
            format!("{} {month}", part(8, 10).trim_start_matches('0'))
        }
        _ => part(0, 10).to_owned(),
    }
}

fn ledger(report: &Report) -> String {
    let ledger = &report.ledger;
    let expired = match ledger.expired_unsent {
        0 => String::new(),
        count => format!(", of which {} expired unsent", show_count(count)),
    };
    let mut text = format!(
        "lost {}   dropped {}{expired}\n",
        show_count(ledger.lost),
        show_count(ledger.shed)
    );
    for entry in &ledger.entries {
        let topic = super::ledger::topic(entry);
        let (first, last) = (show_time(entry.first_ms), show_time(entry.last_ms));
        let _ = writeln!(
            text,
            "  {} of {topic}: {}   noticed {first} to {last}",
            show_count(entry.count),
            entry.words
        );
    }
    lost_offsets(&mut text, &ledger.lost_offsets);
    text
}

/// Appends the most recent offset ranges lost from the disk, with one line per partition.
fn lost_offsets(text: &mut String, lost: &[LostOffsets]) {
    let left_out = lost.len().saturating_sub(LOST_SHOWN);
    let shown = &lost[left_out..];
    let partition = |lost: &LostOffsets| (lost.topic_name.clone(), lost.partition);
    for spans in shown.chunk_by(|a, b| partition(a) == partition(b)) {
        let ranges: Vec<String> = spans
            .iter()
            .map(|span| format!("{} to {}", span.first, span.last))
            .collect();
        let (topic, partition) = (&spans[0].topic_name, spans[0].partition);
        let ranges = ranges.join(", ");
        let _ = writeln!(text, "  lost offsets {topic}[{partition}]  {ranges}");
    }
    if left_out > 0 {
        let _ = writeln!(text, "  and {left_out} older ranges: status --json");
    }
}

/// The maximum number of lost offset ranges that are shown.
const LOST_SHOWN: usize = 12;

/// Formats a label followed by its value, or returns an empty string if the value is unknown.
fn if_known(label: &str, value: Option<u64>, show: fn(u64) -> String) -> String {
    value.map_or(String::new(), |value| format!("{label}{}", show(value)))
}

fn per_s(rate: f64) -> String {
    match rate {
        rate if rate > 0.0 && rate < 9.95 => short(rate),
        rate => show_count(rate.round() as u64),
    }
}

fn micros(us: u64) -> String {
    show_duration(Duration::from_micros(us))
}

#[cfg(test)]
mod tests;
