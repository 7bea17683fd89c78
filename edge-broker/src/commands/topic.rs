//! `topic list|create|describe|set|delete`: manages the topics of a running gateway.

use std::collections::BTreeMap;
use std::process::ExitCode;

use admin::api::{Named, TopicInfo, TopicSpec, path};
use admin::report::{Report, Uplink};
use edge_site::is_internal;
use host::failure::Failure;
use host::table::{Table, counted};
use host::units::{show_bytes, show_count};

use super::confirm::{confirm, has_terminal};
use super::print;
use crate::cli::{Common, TopicCommand};

/// Runs a `topic` subcommand.
pub fn run(command: &TopicCommand) -> Result<ExitCode, Failure> {
    match command {
        TopicCommand::List { common, all } => run_list(common, *all),
        TopicCommand::Create {
            common,
            name,
            partitions,
            settings,
        } => {
            let mut request = spec(name, settings)?;
            request.partitions = partitions.or(request.partitions);
            let made: TopicInfo = common.gateway()?.ask(path::CREATE, &request)?;
            common.answer(&made, created)
        }
        TopicCommand::Describe { common, name } => {
            let topic = common.topic(Some(name))?.unwrap_or_default();
            let topic: TopicInfo = common.gateway()?.ask(path::DESCRIBE, &Named { topic })?;
            common.answer(&topic, describe)
        }
        TopicCommand::Set {
            common,
            name,
            settings,
        } => {
            let request = spec(name, settings)?;
            let topic: TopicInfo = common.gateway()?.ask(path::SET, &request)?;
            common.answer(&topic, changed)
        }
        TopicCommand::Delete { common, name, yes } => run_delete(common, name, *yes),
    }
}

fn run_delete(common: &Common, name: &str, yes: bool) -> Result<ExitCode, Failure> {
    let gateway = common.gateway()?;
    let request = Named {
        topic: name.to_owned(),
    };
    if !yes && has_terminal() && !admin::is_mqtt_name(name) {
        let topic: TopicInfo = gateway.ask(path::DESCRIBE, &request)?;
        let report: Report = gateway.get(path::STATUS)?;
        let question = match report.has_named_uplinks() {
            true => deletion_question_with_uplinks(&topic, &report.uplinks),
            false => deletion_question(&topic, report.link.is_some()),
        };
        if !confirm(&question)? {
            return print("nothing was done\n");
        }
    }
    let done: Named = gateway.ask(path::DELETE, &request)?;
    common.answer(&done, |done| format!("deleted {}\n", done.topic))
}

/// Builds a prompt such as "delete mqtt and its 120 messages? The uplink aws lacks 101 of them."
fn deletion_question_with_uplinks(topic: &TopicInfo, uplinks: &[Uplink]) -> String {
    let lacks = |uplink: &Uplink| {
        let forwarded = uplink.topics.iter().find(|one| one.name == topic.name)?;
        let count = show_count(forwarded.waiting);
        Some(format!(
            " The uplink {} lacks {count} of them.",
            uplink.name
        ))
    };
    let lacks: String = uplinks.iter().filter_map(lacks).collect();
    let messages = counted(topic.records, "message");
    format!("delete {} and its {messages}?{lacks}", topic.name)
}

/// Builds a prompt such as "delete mqtt and its 120 messages? Central lacks 101 of them."
fn deletion_question(topic: &TopicInfo, has_central: bool) -> String {
    let records = topic.records;
    let messages = counted(records, "message");
    let partitions = topic.partitions.iter();
    let lacking = partitions.filter_map(|one| Some(one.end - one.forwarded?.max(one.start)));
    // Offsets may have gaps, so their difference can exceed the number of records.
    let lacking = lacking
        .reduce(|a, b| a + b)
        .map(|sum| records.min(sum.max(0) as u64));
    let central = match lacking.filter(|_| has_central) {
        _ if records == 0 => String::new(),
        None => " They do not go to central.".to_owned(),
        Some(0) => " Central has them all.".to_owned(),
        Some(count) => format!(" Central lacks {} of them.", show_count(count)),
    };
    format!("delete {} and its {messages}?{central}", topic.name)
}

fn run_list(common: &Common, all: bool) -> Result<ExitCode, Failure> {
    let topics: Vec<TopicInfo> = common.gateway()?.ask(path::TOPICS, &())?;
    let shown = |topic: &TopicInfo| all || !is_internal(&topic.name);
    let topics: Vec<TopicInfo> = topics.into_iter().filter(shown).collect();
    common.answer(&topics, |topics| list(topics))
}

/// Parses `KEY=VALUE` arguments. Users write `partitions=4` like any other setting, but it is sent
/// to the gateway as a separate field.
fn spec(name: &str, arguments: &[String]) -> Result<TopicSpec, Failure> {
    let mut settings = BTreeMap::new();
    for text in arguments {
        let (key, value) = text.split_once('=').ok_or_else(|| {
            Failure::usage(format!("a setting is KEY=VALUE: {text}")).fix("e.g. retention.ms=30d")
        })?;
        let (key, value) = (key.trim(), value.trim());
        let number = settings::in_unit_of(key, value).map(|it| it.to_string());
        settings.insert(key.to_owned(), number.unwrap_or_else(|| value.to_owned()));
    }
    let partitions = settings.remove("partitions").map(|text| {
        text.parse()
            .map_err(|_| Failure::usage(format!("partitions is a number: {text}")))
    });
    Ok(TopicSpec {
        topic: name.to_owned(),
        partitions: partitions.transpose()?,
        settings,
    })
}

fn list(topics: &[TopicInfo]) -> String {
    if topics.is_empty() {
        return "no topics yet: the first message of a device makes one, or edge-broker topic \
                create NAME\n"
            .into();
    }
    let setting = |topic: &TopicInfo, name| topic.settings.get(name).cloned().unwrap_or_default();
    Table::of(topics)
        .left("TOPIC", |one| &one.name)
        .right("PARTITIONS", |one| one.partitions.len())
        .right("RECORDS", |one| show_count(one.records))
        .right("STORED", |one| show_bytes(one.stored_bytes))
        .left("FORWARD", |one| match &*setting(one, "edge.forward") {
            "true" => "yes",
            _ => "no",
        })
        .left("PRIORITY", |one| setting(one, "edge.priority"))
        .to_string()
}

fn created(topic: &TopicInfo) -> String {
    let partitions = match topic.partitions.len() {
        1 => "1 partition".into(),
        count => format!("{count} partitions"),
    };
    format!("created {}, {partitions}\n", topic.name)
}

fn changed(topic: &TopicInfo) -> String {
    let partitions = topic.partitions.len();
    format!("partitions={partitions}\n{}", settings_of(topic))
}

fn describe(topic: &TopicInfo) -> String {
    let mut table = Table::of(&topic.partitions).right("PARTITION", |one| one.partition);
    if topic.partitions.iter().any(|it| it.archive_start.is_some()) {
        table = table.right("ARCHIVE", |one| one.archive_start.unwrap_or(one.start));
    }
    let table = table
        .right("START", |one| one.start)
        .right("FORWARDED", |one| {
            one.forwarded.map_or("-".into(), |at| at.to_string())
        })
        .right("COMMITTED", |one| one.committed_end)
        .right("END", |one| one.end);
    format!(
        "{}   id {}   {}, {}\n\n{table}\n{}",
        topic.name,
        topic.id,
        counted(topic.records, "record"),
        show_bytes(topic.stored_bytes),
        settings_of(topic)
    )
}

fn settings_of(topic: &TopicInfo) -> String {
    topic
        .settings
        .iter()
        .map(|(name, value)| format!("{name}={value}\n"))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use admin::report::Partition;

    fn topic() -> TopicInfo {
        let marks = Partition {
            partition: 0,
            start: 10,
            committed_end: 1_010,
            end: 1_011,
            forwarded: Some(900),
            archive_start: None,
        };
        TopicInfo {
            name: "mqtt".into(),
            id: "0b9f".into(),
            settings: [("edge.forward".into(), "true".into())].into(),

            stored_bytes: 14_000_000,
            records: 1_000,
            partitions: vec![marks],
        }
    }

    #[test]
    fn a_list_has_one_line_per_topic() {
        let text = list(&[topic()]);
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(
            lines[0],
            "TOPIC   PARTITIONS   RECORDS   STORED   FORWARD   PRIORITY"
        );
        assert_eq!(lines[1], "mqtt             1     1 000    14 MB   yes");
        assert!(list(&[]).contains("no topics yet"));
    }

    #[test]
    fn a_description_shows_every_mark() {
        let text = describe(&topic());
        assert!(
            text.contains("PARTITION   START   FORWARDED   COMMITTED    END\n"),
            "{text}"
        );
        assert!(
            text.contains("        0      10         900        1010   1011\n"),
            "{text}"
        );
        assert!(text.ends_with("edge.forward=true\n"), "{text}");
    }
}
