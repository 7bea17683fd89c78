//! `topic list|create|describe|set|delete`.

use std::process::ExitCode;

use admin::api::{CreateTopic, Named, SetTopic, TopicInfo, path};
use admin::report::Report;
use edge_site::is_internal;
use host::failure::Failure;
use host::table::{Align, Table};
use host::units::{show_bytes, show_count};
use serde::Serialize;

use super::confirm::{confirm, has_terminal};
use super::{print, print_json, settings};
use crate::cli::{Common, TopicCommand};

/// One of the five.
pub fn run(command: &TopicCommand) -> Result<ExitCode, Failure> {
    match command {
        TopicCommand::List { common, all } => run_list(common, *all),
        TopicCommand::Create {
            common,
            name,
            partitions,
            settings: arguments,
        } => {
            let (as_setting, settings) = partitions_apart(settings(arguments)?)?;
            let wanted = CreateTopic {
                topic: name.clone(),
                partitions: partitions.or(as_setting),
                settings,
            };
            let made: TopicInfo = common.gateway()?.ask(path::CREATE, &wanted)?;
            answer(common, &made, created)
        }
        TopicCommand::Describe { common, name } => {
            let named = Named {
                topic: name.clone(),
            };
            let topic: TopicInfo = common.gateway()?.ask(path::DESCRIBE, &named)?;
            answer(common, &topic, describe)
        }
        TopicCommand::Set {
            common,
            name,
            settings: arguments,
        } => {
            let (partitions, settings) = partitions_apart(settings(arguments)?)?;
            let wanted = SetTopic {
                topic: name.clone(),
                partitions,
                settings,
            };
            let topic: TopicInfo = common.gateway()?.ask(path::SET, &wanted)?;
            answer(common, &topic, changed)
        }
        TopicCommand::Delete { common, name, yes } => run_delete(common, name, *yes),
    }
}

fn run_delete(common: &Common, name: &str, yes: bool) -> Result<ExitCode, Failure> {
    let gateway = common.gateway()?;
    let named = Named {
        topic: name.to_owned(),
    };
    if !yes && has_terminal() {
        let topic: TopicInfo = gateway.ask(path::DESCRIBE, &named)?;
        let report: Report = gateway.get(path::STATUS)?;
        if !confirm(&deletion_question(&topic, report.link.is_some()))? {
            return print("nothing was done\n");
        }
    }
    let done: Named = gateway.ask(path::DELETE, &named)?;
    answer(common, &done, |done| format!("deleted {}\n", done.topic))
}

/// `delete mqtt and its 120 messages? Central lacks 101 of them.`
fn deletion_question(topic: &TopicInfo, has_central: bool) -> String {
    let records = topic.figures.records;
    let messages = match records {
        1 => "1 message".to_owned(),
        count => format!("{} messages", show_count(count)),
    };
    let partitions = topic.figures.partitions.iter();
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
    answer(common, &topics, |topics| list(topics))
}

/// JSON for programs, else the text for people.
fn answer<T: Serialize>(
    common: &Common,
    answer: &T,
    text: impl Fn(&T) -> String,
) -> Result<ExitCode, Failure> {
    if common.json {
        print_json(answer)
    } else {
        print(&text(answer))
    }
}

/// `partitions=4` is a setting for people, a number of its own for the gateway.
fn partitions_apart(
    mut settings: std::collections::BTreeMap<String, String>,
) -> Result<(Option<u32>, std::collections::BTreeMap<String, String>), Failure> {
    let Some(text) = settings.remove("partitions") else {
        return Ok((None, settings));
    };
    let number = text.parse().map_err(|_| {
        Failure::new(
            host::failure::Exit::USAGE,
            format!("partitions is a number: {text}"),
        )
    })?;
    Ok((Some(number), settings))
}

fn list(topics: &[TopicInfo]) -> String {
    if topics.is_empty() {
        return "no topics yet: the first message of a device makes one, or edge-broker topic \
                create NAME\n"
            .into();
    }
    let mut table = Table::new(&[
        ("TOPIC", Align::Left),
        ("PARTITIONS", Align::Right),
        ("RECORDS", Align::Right),
        ("STORED", Align::Right),
        ("FORWARD", Align::Left),
        ("PRIORITY", Align::Left),
    ]);
    for topic in topics {
        table.row(list_row(topic));
    }
    table.to_string()
}

fn list_row(topic: &TopicInfo) -> [String; 6] {
    let setting = |name: &str| topic.settings.get(name).cloned().unwrap_or_default();
    let forward = if setting("edge.forward") == "true" {
        "yes"
    } else {
        "no"
    };
    [
        topic.name.clone(),
        topic.figures.partitions.len().to_string(),
        show_count(topic.figures.records),
        show_bytes(topic.figures.stored_bytes),
        forward.to_owned(),
        setting("edge.priority"),
    ]
}

fn created(topic: &TopicInfo) -> String {
    let partitions = match topic.figures.partitions.len() {
        1 => "1 partition".into(),
        count => format!("{count} partitions"),
    };
    format!("created {}, {partitions}\n", topic.name)
}

fn changed(topic: &TopicInfo) -> String {
    let partitions = topic.figures.partitions.len();
    format!("partitions={partitions}\n{}", settings_of(topic))
}

fn describe(topic: &TopicInfo) -> String {
    let mut table = Table::new(&[
        ("PARTITION", Align::Right),
        ("START", Align::Right),
        ("FORWARDED", Align::Right),
        ("COMMITTED", Align::Right),
        ("END", Align::Right),
    ]);
    for marks in &topic.figures.partitions {
        table.row([
            marks.partition.to_string(),
            marks.start.to_string(),
            marks
                .forwarded
                .map_or_else(|| "-".into(), |offset| offset.to_string()),
            marks.committed_end.to_string(),
            marks.end.to_string(),
        ]);
    }
    format!(
        "{}   id {}   {} records, {}\n\n{table}\n{}",
        topic.name,
        topic.id,
        show_count(topic.figures.records),
        show_bytes(topic.figures.stored_bytes),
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
    use admin::api::TopicFigures;
    use admin::report::Partition;

    fn topic() -> TopicInfo {
        let marks = Partition {
            partition: 0,
            start: 10,
            committed_end: 1_010,
            end: 1_011,
            forwarded: Some(900),
        };
        TopicInfo {
            name: "mqtt".into(),
            id: "0b9f".into(),
            settings: [("edge.forward".into(), "true".into())].into(),
            figures: TopicFigures {
                stored_bytes: 14_000_000,
                records: 1_000,
                partitions: vec![marks],
            },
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
