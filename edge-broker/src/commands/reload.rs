//! `reload`: makes the gateway apply its configuration file, and prints what has changed.

use std::path::Path;
use std::process::ExitCode;

use admin::api::{ConfigState, KeyChange, Outcome, ReloadRequest, Reloaded, path};
use base::escape;
use host::failure::{Exit, Failure};
use host::table::Table;
use host::units::show_age;
use serde_json::Value;

use crate::cli::reload::ReloadArgs;
use crate::config::Source;

/// Runs the command.
pub fn run(args: &ReloadArgs) -> Result<ExitCode, Failure> {
    let request = match args.trial_ms {
        Some(time_ms) => ReloadRequest::Try(time_ms),
        None if args.keep => ReloadRequest::Keep,
        None if args.dry_run => ReloadRequest::DryRun,
        None => ReloadRequest::Apply,
    };
    let mut answer: Reloaded = args.common.gateway()?.ask(path::RELOAD, &request)?;
    answer.notes.extend(other_file_note(args, &answer.source));
    let _ = args.common.answer(&answer, |it| render(it, args.dry_run))?;
    match (answer.outcome, answer.refusal) {
        (_, Some(_)) if args.common.json => Ok(Exit::CONFIG.into()),
        (_, Some(refusal)) => Err(Failure {
            code: Exit::CONFIG,
            message: refusal.error,
            fixes: refusal.fix,
        }),
        (Outcome::Pending, _) => Ok(Exit::DEGRADED.into()),
        _ => Ok(ExitCode::SUCCESS),
    }
}

/// Returns a note if `--config` names a file other than the gateway's own. The flag only locates
/// the gateway, which always reloads the file that it was started with.
fn other_file_note(args: &ReloadArgs, source: &str) -> Option<String> {
    let (named, loaded) = (args.common.config.as_ref()?, Path::new(source));
    // A relative path depends on the gateway's working directory, so it cannot be compared here.
    let is_unknown = loaded.is_relative() && source != Source::BuiltIn.to_string();
    let is_same = is_unknown || loaded.canonicalize().ok() == named.canonicalize().ok();
    let named = named.display();
    (!is_same).then(|| format!("the gateway was not started with {named}, and has not read it"))
}

fn render(answer: &Reloaded, is_dry_run: bool) -> String {
    let mut text = String::new();
    if !answer.changes.is_empty() && answer.outcome != Outcome::Refused {
        let applies = |change: &KeyChange| match change.needs_restart {
            true => "needs a restart",
            false => "now",
        };
        let table = Table::of(&answer.changes)
            .left("KEY", |change| change.key.clone())
            .left("APPLIES", applies)
            .left("CHANGE", difference);
        text = format!("{table}\n");
    }
    for note in &answer.notes {
        text += &format!("note: {}\n", escape(note));
    }
    let (source, summary) = (escape(&answer.source), summary(answer, is_dry_run));
    format!("{text}{source}: {summary}\n")
}

fn difference(change: &KeyChange) -> String {
    match (&change.from, &change.to) {
        (Value::Null, to) => format!("added: {to}"),
        (from, Value::Null) => format!("removed: {from}"),
        (from, to) => format!("{from} -> {to}"),
    }
}

fn summary(answer: &Reloaded, is_dry_run: bool) -> String {
    match (answer.outcome, answer.trial_left_s) {
        (Outcome::Refused, _) => "refused; nothing has changed".into(),
        (Outcome::Unchanged, None) => "no key has changed".into(),
        _ if is_dry_run => "it can be reloaded; nothing has changed in this dry run".into(),
        (_, Some(left_s)) => on_trial(left_s),
        (Outcome::Pending, _) => "reloaded; restart the gateway for the keys that need it".into(),
        (Outcome::Kept, _) => "the trial is over, and its settings stay".into(),
        _ => "reloaded".into(),
    }
}

/// Describes a trial: a reload that is undone after a time unless it is confirmed.
fn on_trial(left_s: u64) -> String {
    let left = show_age(left_s * 1000);
    format!("on trial; it goes back in {left} unless you run edge-broker reload --keep")
}

/// The configuration line for `status`, or `None` if the file matches the running settings and no
/// trial is active.
pub(super) fn status_line(state: &ConfigState) -> Option<String> {
    let source = escape(&state.source);
    match state.trial_left_s {
        Some(left_s) => Some(format!("{source} is {}", on_trial(left_s))),
        None if state.is_current => None,
        None => Some(format!(
            "{source} differs from the running settings; see edge-broker reload --dry-run"
        )),
    }
}
