//! Formats the output of `backup` and `restore`. A backup is untrusted input, so all text from it
//! is escaped.

use std::collections::BTreeMap;
use std::path::Path;

use backup::{About, Contents, Named, Restored, Summary};
use base::escape;
use host::table::{Table, counted};
use host::units::{show_bytes, show_count, show_time};

use crate::config::{Config, SYSTEM_FILE, Source};
use crate::import::shell_word;

/// The most lines of one list. `--json` has them all.
const LINES_MAX: usize = 20;

/// Formats an indented block of lines, with `name` as the label of the first.
fn block(name: &str, lines: impl IntoIterator<Item = String>) -> String {
    let mut lines: Vec<String> = lines.into_iter().collect();
    if lines.len() > LINES_MAX {
        let more = lines.split_off(LINES_MAX).len();
        lines.push(format!("and {more} more, which --json lists"));
    }
    let names = std::iter::once(name).chain(std::iter::repeat(""));
    let named = names.zip(lines);
    named
        .map(|(name, line)| format!("{name:<9} {}\n", escape(&line)))
        .collect()
}

/// Describes which gateway a backup is from, what it holds and what it lacks.
pub fn summary(summary: &Summary) -> String {
    let (about, count) = (&summary.about, &summary.count);
    let (site, node, version) = (&about.site, &about.node, &about.version);
    let made = format!("made {} by edge-broker {version}", show_time(about.time_ms));
    let size = show_bytes(summary.bytes);
    let messages = match about.state_only {
        true => "no messages (--state)".to_owned(),
        false => counted(count.messages, "message"),
    };
    let sessions = counted(about.sessions, "session");
    let groups = counted(about.consumer_groups, "consumer group");
    let mut holds = vec![
        format!("{messages}, {sessions}, {groups}"),
        "all topics, retained messages, users, devices and the ledger".to_owned(),
    ];
    holds.extend(spooled(summary).filter(|_| !about.state_only));
    holds.extend((about.configuration.iter()).map(|path| format!("the configuration {path}")));
    block(
        "backup",
        [format!("site {site}, node {node}, {size}"), made],
    ) + &block("holds", holds)
        + &block("lacks", lacks(summary))
        + &block("note", notes(about))
}

fn spooled(summary: &Summary) -> Option<String> {
    let count = summary.count.spooled_messages;
    (count > 0).then(|| format!("{} that waited in the spool", counted(count, "message")))
}

fn notes(about: &About) -> Vec<String> {
    let mut notes = Vec::new();
    if let Some(name) = &about.member {
        notes.push(format!(
            "{name} is in a site, where a gateway is replaced: site join --replaces"
        ));
        notes.push("if all of its gateways are gone: restore --new-site".into());
    }
    if about.is_before_trial {
        notes.push("the configuration is that from before a trial that was not kept".into());
        notes.push("the file of the trial is saved as not-kept.toml".into());
    }
    if about.is_not_applied {
        notes.push("the configuration file has mistakes, or changes that were not applied".into());
    }
    notes
}

fn lacks(summary: &Summary) -> Vec<String> {
    let (
        About {
            lacks, overrides, ..
        },
        count,
    ) = (&summary.about, &summary.count);
    let damage = (!count.is_whole()).then(|| {
        let regions = counted(count.damaged_places.max(1), "place");
        let messages = counted(count.lost_messages, "message");
        format!("what the disk could not read in {regions}: at least {messages}")
    });
    let file = |Named { key, value }: &Named| format!("the file {value} ({key})");
    let setting = |Named { key, value }: &Named| format!("{key} = {value} (a flag or a variable)");
    let named = lacks.iter().map(file).chain(overrides.iter().map(setting));
    let mut lines = Vec::from_iter(damage);
    lines.extend(spooled(summary).filter(|_| summary.about.state_only));
    if summary.about.is_merging {
        lines.push("messages from before it joined that the site's log did not have yet".into());
    }
    lines.extend(named);
    lines
}

/// Describes a backup that was read to its end, with its topics and files.
pub fn checked(contents: &Contents) -> String {
    let topics = Table::of(&contents.topics)
        .left("TOPIC", |it| &it.name)
        .right("MESSAGES", |it| show_count(it.messages));
    let head = summary(&contents.summary)
        + &block("files", contents.files.iter().cloned())
        + &block("waiting", waiting(contents));
    format!("{head}\n{topics}\nThe backup is intact.\n")
}

/// The messages that each uplink lacked, by topic.
fn waiting(contents: &Contents) -> Vec<String> {
    let mut topics = BTreeMap::<_, (u64, Vec<_>)>::new();
    for it in &contents.waiting {
        let (messages, starts) = topics.entry((&it.uplink, &it.topic)).or_default();
        *messages = messages.saturating_add(it.messages);
        starts.push(it.from_offset);
    }
    let lines = topics.iter().map(|((uplink, topic), (messages, starts))| {
        let extent = match starts[..] {
            [from] => format!("from offset {from} on"),
            _ => format!("in {} partitions", starts.len()),
        };
        format!(
            "{} of {topic} for {uplink}, {extent}",
            counted(*messages, "message")
        )
    });
    lines.collect()
}

/// Describes the outcome of a restore and the steps to take before starting the gateway. `config`
/// is the backup's configuration, and `config_source` is where this machine reads its own from.
pub fn restored(restored: &Restored, config: Option<&Config>, config_source: &Source) -> String {
    let (data, node, owner) = (restored.data.display(), &restored.node, restored.owner);
    let identity = match restored.as_new {
        true => format!("a new gateway, node {node}"),
        false if restored.new_site => {
            format!("the only gateway of a new site, node {node}: all old SD cards must stay off")
        }
        false => format!("the same gateway, node {node}: its old SD card must stay off"),
    };
    let lines = [
        format!("into {data}, for user {owner}"),
        identity,
        format!(
            "next offsets are {} further on",
            show_count(restored.offset_jump.unsigned_abs())
        ),
    ];
    let mut waited = waiting(&restored.backup);
    if !waited.is_empty() {
        waited.insert(0, backlog_heading(restored).to_owned());
    }
    let steps = steps(restored, config, config_source).concat();
    let head = summary(&restored.backup.summary) + &block("restored", lines);
    let next = (!steps.is_empty()).then(|| format!("\nBefore you start the gateway:\n{steps}"));
    let rules = block("warning", unfinished_rules(restored));
    head + &block("waiting", waited) + &rules + &next.unwrap_or_default()
}

fn unfinished_rules(restored: &Restored) -> Vec<String> {
    let cursors = restored.unfinished_rules.iter();
    let names: Vec<_> = cursors.map(|it| rules::rule_name(it)).collect();
    if names.is_empty() {
        return Vec::new();
    }
    vec![
        format!(
            "these rules had an open window or unread input: {}",
            names.join(", ")
        ),
        "if the old gateway went on, central gets their output a second time".to_owned(),
        "the rows of such a window have the header edge-partial: do not add them to others"
            .to_owned(),
    ]
}

fn backlog_heading(restored: &Restored) -> &'static str {
    match (restored.as_new, restored.backup.summary.about.state_only) {
        (true, _) => "these are left to the gateway of the backup, and are not sent from here:",
        (false, true) => "these are not in the backup, so the ledger counts them as lost:",
        (false, false) => {
            "these are sent now; if the old gateway sent them too, they arrive again:"
        }
    }
}

fn steps(restored: &Restored, config: Option<&Config>, config_source: &Source) -> Vec<String> {
    let (about, data) = (&restored.backup.summary.about, shell_word(&restored.data));
    let (mut steps, mut flags) = (Vec::new(), format!("--data {data}"));
    if let Some(file) = restored.configuration.as_deref().map(shell_word) {
        let to = config_source.path().unwrap_or(Path::new(SYSTEM_FILE));
        let line = format!("install -D -m 644 {file} {}", shell_word(to));
        let what = "Put the configuration in place (or start with --config)";
        steps.push(command(what, &line));
        flags += &format!(" --config {file}");
    }
    if config.is_some_and(|it| !is_same_path(&it.storage.dir, &restored.data)) {
        let what = format!("Set storage.dir to {data}, or start with --data {data}.");
        steps.push(step(&what));
    }
    if !about.lacks.is_empty() || !about.overrides.is_empty() {
        steps.push(step("Bring the files and settings that the backup lacks."));
    }
    if restored.new_site {
        steps.push(step(
            "Check that site.listen and site.addresses fit this machine.",
        ));
    }
    let has_kafka_backlog = restored.backup.waiting.iter().any(|it| it.is_kafka);
    if restored.as_new {
        steps.extend(steps_of_a_new_gateway(restored));
    } else if restored.has_archive {
        // The archive's index lacks the objects written after the backup, even if there was no
        // backlog.
        let line = format!("edge-broker verify --adopt {flags}{}", central_flag(about));
        let what = "Find out what the archive has, so that no uplink gets anything twice";
        steps.push(command(what, &line));
    } else if has_kafka_backlog && !about.state_only {
        let line = format!("edge-broker verify --adopt {flags}{}", central_flag(about));
        let what = "Find out what Kafka has, so that it gets nothing twice";
        steps.push(command(what, &line));
    }
    steps
}

fn steps_of_a_new_gateway(restored: &Restored) -> Vec<String> {
    let mut steps = vec![step(
        "Give it its own site.name, client ids and logins at the uplinks.",
    )];
    if restored
        .backup
        .files
        .iter()
        .any(|it| it.starts_with("tls/"))
    {
        let line = format!(
            "edge-broker certificate --data {}",
            shell_word(&restored.data)
        );
        steps.push(command("Make a certificate with its own names", &line));
    }
    steps
}

fn step(what: &str) -> String {
    format!("- {what}\n")
}

fn command(what: &str, line: &str) -> String {
    format!("- {what}:\n    {line}\n")
}

/// The flag that names central, if the old gateway had it from a flag or a variable.
fn central_flag(about: &About) -> String {
    let setting = about
        .overrides
        .iter()
        .find(|it| it.key == "central.bootstrap");
    let servers = setting.and_then(|it| serde_json::from_str::<Vec<String>>(&it.value).ok());
    let word = servers.map(|servers| shell_word(Path::new(&servers.join(","))));
    word.map_or(String::new(), |word| format!(" --central {word}"))
}

fn is_same_path(one: &Path, other: &Path) -> bool {
    one.canonicalize().ok() == other.canonicalize().ok()
}

/// The warning for a backup that nearly fills or exceeds the log's size limit.
pub fn too_large(bytes: u64, limit: u64) -> String {
    let (bytes, limit) = (show_bytes(bytes), show_bytes(limit));
    format!(
        "warning: the backup has {bytes}, and the log may take {limit} here, so the first start \
         may delete the oldest messages; to keep them, raise storage.bytes_max first\n"
    )
}
