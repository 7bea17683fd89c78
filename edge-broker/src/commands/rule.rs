//! `rule list|try|forget`: shows the rules' counters, tries a rule on stored messages, or forgets a
//! rule.

use std::fmt::Write;
use std::process::ExitCode;

use admin::api::{ByName, Forgotten, path};
use admin::report::{Report, Rule};
use admin::rule_trial::{TrialLine, TrialRequest};
use base::escape;
use host::failure::{Exit, Failure};
use host::table::{Table, counted};
use host::times;
use host::units::{show_bytes, show_count, show_time};
use rules::{Counts, Review, Trial, TrialScope};

use super::progress::Progress;
use crate::cli::rules::{RuleCommand, TryArgs};
use crate::config::Config;

/// Runs a `rule` subcommand.
pub fn run(command: &RuleCommand) -> Result<ExitCode, Failure> {
    match command {
        RuleCommand::List(common) => {
            let report: Report = common.gateway()?.get(path::STATUS)?;
            common.answer(&report.rules, |rules| render_list(rules))
        }
        RuleCommand::Try(args) => {
            let progress = Progress::new();
            let trial = smol::block_on(try_rule(args, &progress));
            progress.clear();
            args.common.answer(&trial?, render_trial)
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

fn render_list(rules: &[Rule]) -> String {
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
    let mut text = Table::of(rules)
        .left("RULE", |one| &one.name)
        .left("FROM", |one| topic(&one.from))
        .left("TO", |one| format!("{}{}", one.to, escape(&one.publish)))
        .right("WAITING", |one| show_count(one.waiting))
        .right("READ", |one| show_count(one.counts.read))
        .right("WRITTEN", |one| show_count(one.counts.written))
        .right("UNFILTERED", |one| {
            show_count(one.counts.unreadable + one.counts.without_room)
        })
        .right("SAVED", |one| saved(&one.counts, &one.review))
        .right("MISSING", |one| show_count(one.counts.missing))
        .right("MISTYPED", |one| show_count(one.counts.mistyped))
        .to_string();
    for rule in rules {
        for note in notes(&rule.counts, &rule.review) {
            let _ = writeln!(text, "{}: {note}", rule.name);
        }
        if let Some(zone) = &rule.review.time_zone {
            let _ = writeln!(text, "{}: its time zone is {}", rule.name, escape(zone));
        }
    }
    text
}

/// Whether it makes sense to show a rule's savings. It does not if the rule's input is forwarded
/// anyway, if it publishes to MQTT, or if it writes nothing because it cannot read its input.
fn has_savings(counts: &Counts, review: &Review) -> bool {
    let drops_all = counts.written == 0 && counts.missing + counts.mistyped + counts.skipped > 0;
    counts.read_bytes > 0 && !review.source_forwarded && !drops_all && !review.publishes
}

/// The share of the bytes that a rule did not write. It is negative if the output is larger.
pub(super) fn saved(counts: &Counts, review: &Review) -> String {
    if !has_savings(counts, review) {
        return "-".into();
    }
    let written = 100.0 * counts.written_bytes as f64 / counts.read_bytes as f64;
    format!("{:.1} %", 100.0 - written)
}

/// Describes the messages that a rule passed on unchanged or dropped, followed by its warnings.
pub(super) fn notes(counts: &Counts, review: &Review) -> impl Iterator<Item = String> {
    let warning = |text: &String| format!("warning: {}", escape(text));
    let reasons = admin::rule_reasons(counts).into_iter();
    reasons.chain(review.warnings.iter().map(warning))
}

async fn try_rule(args: &TryArgs, progress: &Progress) -> Result<Trial, Failure> {
    let config = Config::load(&args.common.flags())?.without_mistakes()?;
    let mut rules = rules::with_inherited_times(&config.rules).into_iter();
    let rule = rules.find(|rule| rule.name == args.name);
    let request = TrialRequest {
        name: args.name.clone(),
        scope: TrialScope {
            since_ms: times::flag("--since", &args.since, base::wall_ms())?,
            samples: args.count,
            time_zone: rule.is_some().then_some(config.site.time_zone),
        },
        rule,
    };
    let mut lines = args
        .common
        .gateway()?
        .lines(path::TRY_RULE, &request)
        .await?;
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

fn render_trial(trial: &Trial) -> String {
    let mut text = String::new();
    for one in &trial.output {
        let [key, payload] =
            [&one.key, &one.payload].map(|it| escape(it.as_deref().unwrap_or("-")));
        let name = match one.mqtt_topic.as_deref().map(escape) {
            Some(topic) if trial.review.publishes => topic.to_string(),
            Some(topic) => format!("{key}  on {topic}"),
            None => key.to_string(),
        };
        let _ = writeln!(text, "{}  {name}  {payload}", show_time(one.timestamp_ms));
    }
    let _ = writeln!(text, "{}", outcome(&trial.counts, &trial.review));
    for note in notes(&trial.counts, &trial.review) {
        let _ = writeln!(text, "{note}");
    }
    text
}

fn outcome(counts: &Counts, review: &Review) -> String {
    if counts.read == 0 {
        let kind = match review.publishes {
            true => " that is not imported or from a rule",
            false => "",
        };
        return format!(
            "the topic has no message in this period{kind}; try a longer one with --since"
        );
    }
    let amount = |count, bytes| format!("{} ({})", counted(count, "message"), show_bytes(bytes));
    let read = amount(counts.read, counts.read_bytes);
    let written = amount(counts.written, counts.written_bytes);
    match has_savings(counts, review) {
        true => format!(
            "{read} would become {written}, which saves {}",
            saved(counts, review)
        ),
        false => format!("{read} would become {written}"),
    }
}
