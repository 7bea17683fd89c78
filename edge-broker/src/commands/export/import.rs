//! `import messages`: checks a whole file, and then stores the messages that the gateway lacks.
//!
//! A file is identified by a hash of its messages, so converting it between CSV and JSON or
//! changing its line endings does not make it a new file. The gateway counts the messages stored
//! from each file across all runs. After a complete run, the count is a multiple of the number of
//! messages in the file, and `--again` continues counting from there.

use std::process::ExitCode;

use admin::api::{Setting, path};
use admin::client::Gateway;
use admin::messages::import::{Prepare, Prepared, Store};
use edge_site::check_topic_name;
use formats::{MQTT, Messages, Options, Parts};
use host::failure::Failure;
use host::table::counted;
use host::units::{show_count, show_time};
use serde::Serialize;

use super::input;
use crate::cli::export::ImportMessagesArgs;
use crate::commands::progress::Progress;

/// The number of messages between progress updates.
const PROGRESS_STEP: u64 = 1000;

/// The result of a run.
#[derive(Debug, Default, Serialize)]
struct Summary {
    /// All messages of the file.
    messages: u64,
    /// The messages that this run has stored, or would store.
    stored: u64,
    /// The messages that an earlier run has stored.
    skipped: u64,
    /// The earliest and the latest timestamp.
    first_ms: Option<i64>,
    last_ms: Option<i64>,
    topics: Vec<String>,
    /// The topics that this run has created, or would create.
    created: Vec<String>,
    dry_run: bool,
    /// Whether the messages are delivered as new ones.
    publish: bool,
}

/// Imports a file.
pub fn run(args: &ImportMessagesArgs) -> Result<ExitCode, Failure> {
    if let Some(name) = &args.topic {
        check_topic_name(name).map_err(|error| Failure::usage(format!("--topic: {error}")))?;
    }
    let gateway = args.common.gateway()?;
    // A missing gateway is reported before a long file is read.
    let _: Prepared = gateway.ask(path::PREPARE_IMPORT, &Prepare::default())?;
    let settings: Vec<Setting> = gateway.ask(path::SETTINGS, &())?;
    let is_route = |it: &&Setting| it.key.starts_with("route[") && it.key.ends_with("].topic");
    let import = Import {
        args,
        has_routes: settings.iter().filter(is_route).any(|it| it.value != MQTT),
        gateway,
        progress: Progress::new(),
    };
    let summary = import.run();
    import.progress.clear();
    args.common.answer(&summary?, Summary::text)
}

struct Import<'a> {
    args: &'a ImportMessagesArgs,
    /// Whether the gateway stores any MQTT messages outside of [`MQTT`].
    has_routes: bool,
    gateway: Gateway,
    progress: Progress,
}

impl Import<'_> {
    fn run(&self) -> Result<Summary, Failure> {
        let messages = self.messages()?;
        let mut parts = Parts::new(&self.args.common.data_folder()?);
        let nothing_stored = |failure: Failure| failure.fix("no message was stored");
        let (needs, mut summary) = self.check(messages, &mut parts).map_err(nothing_stored)?;
        let prepared = self.gateway.ask(path::PREPARE_IMPORT, &needs);
        let prepared: Prepared = prepared.map_err(nothing_stored)?;
        summary.skipped = match prepared.stored.checked_rem(summary.messages) {
            Some(0) if prepared.stored > 0 && !self.args.again => summary.messages,
            rest => rest.unwrap_or(0),
        };
        summary.stored = summary.messages - summary.skipped;
        if summary.stored > 0 && !self.args.dry_run {
            let messages = counted(summary.stored, "message");
            let text = "if this is interrupted, the same command stores the rest";
            self.progress
                .println(&format!("storing {messages}; {text}"));
            let mut part = Store {
                id: prepared.id,
                stored: prepared.stored,
                keep_partitions: self.args.keep_partitions,
                skipped: summary.skipped,
            };
            self.store(&mut part, parts, summary.messages)
                .map_err(|failure| {
                    let stored = show_count(summary.skipped + part.stored - prepared.stored);
                    let all = counted(summary.messages, "message");
                    failure.fix(format!(
                        "at least {stored} of {all} are stored; run it again for the rest"
                    ))
                })?;
        }
        summary.created = prepared.created;
        Ok(summary)
    }

    fn messages(&self) -> Result<Messages, Failure> {
        let options = Options {
            topic: self.args.topic.clone(),
            time_unit: self.args.time_unit,
            keep_partitions: self.args.keep_partitions,
            publish: self.args.publish,
            has_routes: self.has_routes,
        };
        Ok(Messages::new(input::open(&self.args.file)?, options))
    }

    /// Validates the whole file, cuts it into parts, and collects what it needs of the topics.
    fn check(
        &self,
        mut messages: Messages,
        parts: &mut Parts,
    ) -> Result<(Prepare, Summary), Failure> {
        let (dry_run, publish) = (self.args.dry_run, self.args.publish);
        while messages.check_next((!dry_run).then_some(parts))? {
            if messages.count.is_multiple_of(PROGRESS_STEP) {
                let checked = counted(messages.count, "message");
                self.progress.show(&format!("{checked} checked"));
            }
        }
        for warning in messages.warnings() {
            self.progress.println(&format!("warning: {warning}"));
        }
        let summary = Summary {
            messages: messages.count,
            first_ms: messages.period_ms.map(|(first_ms, _)| first_ms),
            last_ms: messages.period_ms.map(|(_, last_ms)| last_ms),
            topics: messages.needs.keys().cloned().collect(),
            dry_run,
            publish,
            ..Summary::default()
        };
        let request = Prepare {
            digest: messages.digest(),
            topics: messages.needs,
            is_history: !publish,
            dry_run,
        };
        Ok((request, summary))
    }

    /// Sends the parts that have messages which no earlier run has stored.
    fn store(&self, part: &mut Store, parts: Parts, total: u64) -> Result<(), Failure> {
        let mut done = 0;
        parts.read(|count, messages| {
            done += count;
            if part.skipped < count {
                part.stored = self
                    .gateway
                    .ask_with_bytes(path::IMPORT, part.with(messages))?;
                self.progress
                    .show(&format!("{} % stored", done * 100 / total));
            }
            part.skipped = part.skipped.saturating_sub(count);
            Ok(())
        })
    }
}

impl Summary {
    fn text(&self) -> String {
        let (Some(first_ms), Some(last_ms)) = (self.first_ms, self.last_ms) else {
            return "the file has no messages\n".to_owned();
        };
        let (store, create) = match self.dry_run {
            true => ("would store", "would create"),
            false => ("stored", "created"),
        };
        let (messages, topics) = (counted(self.stored, "message"), self.topics.join(", "));
        let mut text = format!("{store} {messages} in {topics}\n");
        let (first, last) = (show_time(first_ms), show_time(last_ms));
        text += &format!("the times in the file go from {first} to {last}\n");
        if !self.created.is_empty() {
            text += &format!(
                "{create} with default settings: {}\n",
                self.created.join(", ")
            );
        }
        if self.skipped > 0 {
            let skipped = counted(self.skipped, "message");
            text += &format!("skipped {skipped} that an earlier run has stored\n");
        }
        text + match self.stored {
            0 => "to store them once more, add --again\n",
            _ if self.publish => {
                "subscribers and uplinks get them as new messages; retention counts from now\n"
            }
            _ => {
                "without --publish, no MQTT subscriber, device or bridge gets them; other uplinks \
                 do, and retention counts from now\n"
            }
        }
    }
}
