//! Formats the findings of `verify` as human-readable text. This module does no I/O.

use admin::verify::{Verification, VerifiedUplink};
use base::escape;
use cloud_sync::verify::{Counts, PartitionReport, Problem, Runs};
use host::table::counted;
use host::units::{show_count, show_time};

/// Formats the findings for all uplinks. The section for each uplink ends with a line of counts.
pub fn findings(done: &Verification) -> String {
    let unreadable = |name| format!("{name}: not verified, as its server cannot be read back");
    let mut lines: Vec<String> = done.not_readable.iter().map(unreadable).collect();
    let is_alone = done.uplinks.len() + done.not_readable.len() == 1;
    for uplink in &done.uplinks {
        let prefix = match is_alone {
            true => String::new(),
            false => format!("{}: ", uplink.name),
        };
        let section = uplink_lines(uplink, done.since_ms).into_iter();
        lines.extend(section.map(|line| format!("{prefix}{line}")));
    }
    let escaped = lines.iter().map(|line| escape(line).into_owned() + "\n");
    escaped.collect()
}

fn uplink_lines(uplink: &VerifiedUplink, since_ms: i64) -> Vec<String> {
    if let Some(problem) = &uplink.problem {
        return not_compared("", problem).into();
    }
    let (partitions, counts) = (&uplink.verified.partitions, &uplink.verified.counts);
    let mut lines: Vec<String> = partitions.iter().flat_map(partition_lines).collect();
    if partitions.is_empty() {
        lines.push(format!(
            "the log has no message for it since {}",
            show_time(since_ms)
        ));
    }
    lines.extend(partitions.iter().find_map(tail_command));
    // The command would also send the messages that central may have in another topic.
    if !partitions.iter().any(is_compared_in_part) {
        lines.extend(resend_command(uplink, since_ms));
    }
    lines.extend(notes(partitions, uplink.may_share_topics));
    if uplink.dropped > 0 {
        lines.push(format!(
            "{} left the log unsent and cannot be compared; to see why: edge-broker ledger",
            counted(uplink.dropped, "message")
        ));
    }
    let is_left_out = |it: &&PartitionReport| it.problem.is_some() && !is_compared_in_part(it);
    let left_out = partitions.iter().filter(is_left_out).count();
    lines.push(match left_out {
        0 => summary(counts),
        _ => format!(
            "{}; {} not compared",
            summary(counts),
            counted(left_out as u64, "partition")
        ),
    });
    lines
}

/// Whether the partition's problem concerns only some of its messages.
fn is_compared_in_part(report: &PartitionReport) -> bool {
    report.problem.is_some() && report.findings.counts.not_compared > 0
}

fn not_compared(prefix: &str, problem: &Problem) -> [String; 2] {
    [
        format!("{prefix}not compared: {}", problem.message),
        format!("  fix: {}", problem.fix),
    ]
}

fn partition_lines(report: &PartitionReport) -> Vec<String> {
    let prefix = format!("{}/{}: ", report.topic, report.partition);
    let (found, mut lines) = (&report.findings, Vec::new());
    if let Some(problem) = &report.problem {
        lines.extend(not_compared(&prefix, problem));
    }
    let (missing, twice) = (found.counts.missing, found.counts.twice);
    if missing > 0 {
        let offsets = offsets(&found.missing_offsets, missing);
        lines.push(format!(
            "{prefix}missing {}, at {offsets}",
            show_count(missing)
        ));
    }
    if twice > 0 {
        // An archive has no offsets of its own.
        let copies = match found.copies_at_central.ranges() {
            [] => String::new(),
            _ => {
                let copies = offsets(&found.copies_at_central, twice);
                format!("; central has the copies at {copies}")
            }
        };
        lines.push(format!(
            "{prefix}twice {}{}, at {}{copies}",
            if found.is_twice_a_minimum {
                "at least "
            } else {
                ""
            },
            show_count(twice),
            offsets(&found.twice_offsets, twice),
        ));
    }
    lines
}

/// Formats offset ranges, such as `offset 7` or `offsets 7-9, 12 and more`. "and more" is added if
/// the ranges cover fewer than `records` records.
fn offsets(runs: &Runs, records: u64) -> String {
    let range = |&(first, last): &(i64, i64)| match first == last {
        true => first.to_string(),
        false => format!("{first}-{last}"),
    };
    let covered: i64 = runs.ranges().iter().map(|it| it.1 - it.0 + 1).sum();
    let ranges: Vec<_> = runs.ranges().iter().map(range).collect();
    let noun = if covered == 1 { "offset" } else { "offsets" };
    let more = if records > covered as u64 {
        " and more"
    } else {
        ""
    };
    format!("{noun} {}{more}", ranges.join(", "))
}

/// Suggests a command that prints the first missing or duplicated message.
fn tail_command(report: &PartitionReport) -> Option<String> {
    let PartitionReport {
        topic,
        partition,
        findings,
        ..
    } = report;
    let missing = findings.missing_offsets.ranges().iter();
    let (offset, _) = missing.chain(findings.twice_offsets.ranges()).next()?;
    Some(format!(
        "to see the first: edge-broker tail {topic} -p {partition} -o {offset} -n 1"
    ))
}

/// Suggests a command that resends the missing messages. It uses an absolute start time, because a
/// relative one would have moved by the time the command is run.
fn resend_command(uplink: &VerifiedUplink, since_ms: i64) -> Option<String> {
    let partitions = uplink.verified.partitions.iter();
    let mut lacking = partitions.filter(|it| it.findings.counts.missing > 0);
    let topic = &lacking.next()?.topic;
    let only = match lacking.all(|it| it.topic == *topic) {
        true => format!(" --topic={topic}"),
        false => String::new(),
    };
    Some(format!(
        "to send the missing again: edge-broker uplink resend {} --missing --since {}{only}",
        uplink.name,
        show_time(since_ms.max(0))
    ))
}

/// Returns caveats about records whose origin is uncertain.
fn notes(partitions: &[PartitionReport], may_share_topics: bool) -> Vec<String> {
    let sum = |count: fn(&Counts) -> u64| -> u64 {
        partitions.iter().map(|it| count(&it.findings.counts)).sum()
    };
    let by_content = match may_share_topics {
        true => sum(|it| it.by_content),
        false => sum(|it| it.by_content * it.others.min(1)),
    };
    let doubts = [
        (
            sum(|it| it.restamped),
            "whose copy has another timestamp, and may be another site's",
        ),
        (
            sum(|it| it.unsure),
            "with an equal one at central: cannot tell if that is a copy or another site's",
        ),
        (
            by_content,
            "found only by content: cannot tell if central has this site's or another site's",
        ),
    ];
    let others = (
        sum(|it| it.others),
        "at central not in this log, such as those of other sites",
    );
    let notes = [others].into_iter().chain(doubts).filter(|it| it.0 > 0);
    let notes = notes.map(|(count, text)| format!("note: {} {text}", counted(count, "message")));
    let remedy = "note: with source_headers = true for this uplink, new messages leave no doubt";
    let has_doubt = doubts.iter().any(|it| it.0 > 0);
    notes.chain(has_doubt.then(|| remedy.to_owned())).collect()
}

/// Formats the counts. The first four are always shown, and the others only if they are not 0.
fn summary(counts: &Counts) -> String {
    let all = [
        ("once", counts.once),
        ("missing", counts.missing),
        ("twice", counts.twice),
        ("dead letters", counts.dead_letters),
        ("waiting", counts.waiting),
        ("expired", counts.expired),
        ("compacted", counts.compacted),
        ("not compared", counts.not_compared),
        ("adopted", counts.adopted),
    ];
    let shown = all
        .iter()
        .enumerate()
        .filter(|(at, it)| *at < 4 || it.1 > 0);
    let shown = shown.map(|(_, (name, count))| format!("{name} {}", show_count(*count)));
    shown.collect::<Vec<_>>().join(", ")
}
