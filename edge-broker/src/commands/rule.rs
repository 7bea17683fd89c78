//! `rule list`, `rule try NAME` and `rule forget NAME`.

use std::fmt::Write;
use std::process::ExitCode;

use admin::api::{ByName, Forgotten, path};
use admin::report::{Report, Rule};
use admin::rule_trial::{AskTrial, TrialLine};
use door::escape;
use host::failure::{Exit, Failure};
use host::table::{Table, counted};
use host::times;
use host::units::{show_bytes, show_count, show_time};
use rules::{Counts, Trial};

use super::progress::Progress;
use crate::cli::rules::{RuleCommand, TryArgs};
use crate::config::Config;

/// Does what was asked for.
pub fn run(command: &RuleCommand) -> Result<ExitCode, Failure> {
    match command {
        RuleCommand::List(common) => {
            let report: Report = common.gateway()?.get(path::STATUS)?;
            common.answer(&report.rules, |rules| listed(rules))
        }
        RuleCommand::Try(args) => {
            let progress = Progress::new();
            let trial = smol::block_on(try_rule(args, &progress));
            progress.clear();
            args.common.answer(&trial?, tried)
        }
        RuleCommand::Forget { common, name } => {
            let name = name.clone();
            let done: Forgotten = common.gateway()?.ask(path::FORGET_RULE, &ByName { name })?;
            common.answer(&done, |done| {
                let messages = counted(done.waiting, "message");
                format!("forgot the rule {}, which lacked {messages}\n", done.name)
            })
        }
    }
}

fn listed(rules: &[Rule]) -> String {
    if rules.is_empty() {
        return "there is no rule; see [[rule]] in edge-broker check-config --effective\n".into();
    }
    let topic = |name: &str| {
        if name.is_empty() {
            "(missing)".to_owned()
        } else {
            name.to_owned()
        }
    };
    Table::of(rules)
        .left("RULE", |one| &one.name)
        .left("FROM", |one| topic(&one.from))
        .left("TO", |one| &one.to)
        .right("WAITING", |one| show_count(one.waiting))
        .right("READ", |one| show_count(one.counts.read))
        .right("WRITTEN", |one| show_count(one.counts.written))
        .right("UNCHANGED", |one| {
            show_count(one.counts.unreadable + one.counts.without_room)
        })
        .right("SAVED", |one| saved(&one.counts))
        .to_string()
}

/// The share of the bytes that a rule did not write. It is negative if the output is larger.
pub(super) fn saved(counts: &Counts) -> String {
    match counts.read_bytes {
        0 => "-".into(),
        read => format!(
            "{:.1} %",
            100.0 - 100.0 * counts.written_bytes as f64 / read as f64
        ),
    }
}

/// The messages that passed a rule unchanged, in words.
pub(super) fn unchanged(counts: &Counts) -> impl Iterator<Item = String> {
    let causes = [
        (
            counts.unreadable,
            "not JSON, too deep, too large, or without the deadband's fields",
        ),
        (counts.without_room, "more keys than keys_max"),
    ];
    let met = causes.into_iter().filter(|(count, _)| *count > 0);
    met.map(|(count, cause)| format!("{} passed unchanged: {cause}", counted(count, "message")))
}

async fn try_rule(args: &TryArgs, progress: &Progress) -> Result<Trial, Failure> {
    let rules = Config::load(&args.common.flags())?.rules;
    let ask = AskTrial {
        name: args.name.clone(),
        rule: rules.into_iter().find(|rule| rule.name == args.name),
        since_ms: times::flag("--since", &args.since, door::wall_ms())?,
        samples: args.count,
    };
    let mut lines = args.common.gateway()?.lines(path::TRY_RULE, &ask).await?;
    while let Some(line) = lines.next().await? {
        match serde_json::from_slice(&line) {
            Ok(TrialLine::Done(done)) => return done.map_err(Failure::refused),
            Ok(TrialLine::Progress(percent)) => progress.show(&format!("{percent} %")),
            Err(_) => {}
        }
    }
    Err(Failure::new(
        Exit::NO_GATEWAY,
        "the gateway ended its answer before the result",
    ))
}

fn tried(Trial { counts, output }: &Trial) -> String {
    if counts.read == 0 {
        return "the topic has no message in this period; try a longer one with --since\n".into();
    }
    let mut text = String::new();
    for one in output {
        let [key, payload] =
            [&one.key, &one.payload].map(|it| escape(it.as_deref().unwrap_or("-")));
        let _ = writeln!(text, "{}  {key}  {payload}", show_time(one.timestamp_ms));
    }
    let amount = |count, bytes| format!("{} ({})", counted(count, "message"), show_bytes(bytes));
    let read = amount(counts.read, counts.read_bytes);
    let written = amount(counts.written, counts.written_bytes);
    let _ = writeln!(
        text,
        "{read} would become {written}, which saves {}",
        saved(counts)
    );
    text + &unchanged(counts)
        .map(|line| line + "\n")
        .collect::<String>()
}
