//! `uplink list|init|flush|skip|forget`: inspects and controls the gateway's uplinks.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::ExitCode;

use admin::api::{ByName, Flushed, Forgotten, SkipRequest, Skipped, path};
use admin::check::choose;
use admin::report::{Report, Uplink};
use base::escape;
use host::failure::{Exit, Failure};
use host::signals::{Request, Signals};
use host::table::{Table, cell, counted};
use host::units::{show_age, show_count};

use super::confirm::confirm;
use super::progress::Progress;
use super::{INTERRUPTED, print, tell};
use crate::cli::{Common, UplinkCommand};

/// Runs an `uplink` subcommand.
pub fn run(command: &UplinkCommand) -> Result<ExitCode, Failure> {
    match command {
        UplinkCommand::List(common) => {
            let report: Report = common.gateway()?.get(path::STATUS)?;
            common.answer(&report.uplinks, |uplinks| render_list(uplinks))
        }
        UplinkCommand::Shared(command) => super::central::run(command),
        UplinkCommand::Init { common, name } => init(common, name),
        UplinkCommand::Flush { common, name } => {
            let done: Flushed = follow(common, path::FLUSH, name, false)?;
            common.answer(&done, |_| format!("{name} has all messages that waited\n"))
        }
        UplinkCommand::Skip {
            common,
            name,
            dry_run,
        } => skip(common, name, *dry_run),
        UplinkCommand::Resend(args) => super::resend::run(args),
        UplinkCommand::Forget {
            common,
            name,
            abandoned,
            yes,
        } => match abandoned {
            true => forget_abandoned(common, name),
            false => forget(common, name, *yes),
        },
    }
}

fn render_list(uplinks: &[Uplink]) -> String {
    if uplinks.is_empty() {
        return "there is no uplink; see --central and --uplink in edge-broker serve --help\n"
            .into();
    }
    Table::of(uplinks)
        .left("UPLINK", |one| &one.name)
        .left("PROTOCOL", |one| &one.protocol)
        .left("STATE", state)
        .right("WAITING", |one| show_count(one.waiting))
        .right("OLDEST", |one| {
            one.oldest_age_ms.map_or("-".into(), show_age)
        })
        .left("SERVER", |one| {
            one.addresses.first().map_or("-".into(), |it| cell(it))
        })
        .to_string()
}

/// The state of an uplink in one word.
pub(super) fn state(uplink: &Uplink) -> &'static str {
    match &uplink.forward {
        _ if uplink.is_missing() => "missing",
        None => "standby",
        Some(forward) if forward.reachable => "up",
        Some(_) => "down",
    }
}

/// Initialises the folder of an archive uplink.
fn init(common: &Common, name: &str) -> Result<ExitCode, Failure> {
    let config = common.load()?;
    let uplinks = choose(&config.uplinks, Some(name))?;
    let Some(archive) = uplinks[0].archive().filter(|it| it.is_folder) else {
        let text = format!("only an uplink with the key folder needs this: {name}");
        return Err(Failure::refused(text).fix(format!("edge-broker uplink check {name}")));
    };
    let (folder, shown) = (
        Path::new(&archive.archive.folder),
        escape(&archive.archive.folder),
    );
    let done = sinks::archive::init(folder).map_err(|error| {
        Failure::io(format!("{shown} cannot be made an archive: {error}"))
            .fix("mount its disk, and run this as a user who may write there")
    })?;
    let device = |path: &Path| Some(path.metadata().ok()?.dev());
    if device(folder) == device(&config.storage.dir) {
        tell(&format!(
            "warning: {shown} is on the same disk as the log; if another disk belongs there, \
             delete {shown}/.edge-archive, mount it, and run this again\n"
        ));
    }
    let json = serde_json::json!({ "folder": folder, "id": done.id, "existed": done.existed });
    let word = if done.existed { "already" } else { "now" };
    common.answer(&json, |_| {
        format!("{shown} is {word} the archive {}\n", done.id)
    })
}

/// Unblocks an uplink by moving the messages that its server rejects to `_dead_letter`.
fn skip(common: &Common, name: &str, is_dry_run: bool) -> Result<ExitCode, Failure> {
    if !is_dry_run && let Ok(mut signals) = Signals::catch() {
        signals.enable_graceful_stop();
        std::thread::spawn(move || {
            while smol::block_on(signals.next()) != Request::Stop {}
            tell("\nthe skipping goes on in the gateway; to end it, restart the gateway\n");
            std::process::exit(INTERRUPTED);
        });
    }
    let done: Skipped = follow(common, path::SKIP, name, is_dry_run)?;
    let code = common.answer(&done, |done| skipped(done, is_dry_run))?;
    let Some(reason) = &done.stopped else {
        return Ok(code);
    };
    let (messages, reason) = (counted(done.progress.waiting, "message"), escape(reason));
    tell(&format!(
        "error: stopped with {messages} still waiting, because {reason}\n"
    ));
    Ok(Exit::REFUSED.into())
}

fn skipped(done: &Skipped, is_dry_run: bool) -> String {
    let Flushed {
        uplink,
        waiting,
        problem,
    } = &done.progress;
    let mut lines = Vec::new();
    for topic in &done.blocked {
        let reason = topic.reason.as_ref().or(problem.as_ref());
        let reason = reason.map_or("the server refuses its next message", |it| it);
        lines.push(format!("{}: {reason}", topic.name));
    }
    if done.blocked.is_empty() {
        lines.push(format!("no refused message blocks {uplink}"));
        lines.extend(
            problem
                .iter()
                .map(|it| format!("it waits for another reason: {it}")),
        );
    } else if is_dry_run {
        let messages = counted(*waiting, "message");
        lines.push(format!(
            "would try {messages} again, and move refused ones to _dead_letter"
        ));
    } else {
        let messages = counted(done.dead_letters, "message");
        lines.push(format!("moved {messages} to _dead_letter"));
        lines.push(format!(
            "to send them again: edge-broker uplink resend {uplink} --dead-letters"
        ));
    }
    lines
        .iter()
        .map(|line| escape(line).into_owned() + "\n")
        .collect()
}

/// Shows the progress of `flush` or `skip`, and returns the last report.
fn follow<T: serde::de::DeserializeOwned>(
    common: &Common,
    path: &str,
    name: &str,
    dry_run: bool,
) -> Result<T, Failure> {
    let (display, name) = (Progress::new(), name.to_owned());
    let line = smol::block_on(last_line(
        common,
        path,
        &SkipRequest { name, dry_run },
        &display,
    ));
    display.clear();
    serde_json::from_slice(&line?).map_err(|error| Failure::io(error.to_string()))
}

async fn last_line(
    common: &Common,
    path: &str,
    request: &SkipRequest,
    display: &Progress,
) -> Result<Vec<u8>, Failure> {
    let mut lines = common.gateway()?.lines(path, request).await?;
    let (name, mut problem) = (&request.name, None);
    while let Ok(Some(line)) = lines.next().await
        && let Ok(status) = serde_json::from_slice::<Flushed>(&line)
    {
        let skipped = serde_json::from_slice::<Skipped>(&line);
        if status.waiting == 0 || skipped.is_ok_and(|it| it.stopped.is_some()) || request.dry_run {
            return Ok(line.to_vec());
        }
        if let Some(new) = status.problem.filter(|it| problem.as_ref() != Some(it)) {
            display.println(&format!("{name}: waiting: {}", escape(&new)));
            problem = Some(new);
        }
        display.show(&format!(
            "{name}: {} to go",
            counted(status.waiting, "message")
        ));
    }
    let text = "the gateway went away before the uplink had all messages";
    Err(Failure::new(Exit::NO_GATEWAY, text).fix("run it again once the gateway runs"))
}

fn forget_abandoned(common: &Common, name: &str) -> Result<ExitCode, Failure> {
    let name = name.to_owned();
    let done: Forgotten = common
        .gateway()?
        .ask(path::FORGET_ABANDONED, &ByName { name })?;
    common.answer(&done, |done| {
        let messages = counted(done.waiting, "message");
        format!("gave up {messages} that waited for {}\n", done.name)
    })
}

fn forget(common: &Common, name: &str, yes: bool) -> Result<ExitCode, Failure> {
    let gateway = common.gateway()?;
    let report: Report = gateway.get(path::STATUS)?;
    let mut missing = report.uplinks.iter().filter(|one| one.is_missing());
    if let Some(uplink) = missing.find(|one| one.name == name && one.waiting > 0 && !yes) {
        let messages = counted(uplink.waiting, "message");
        if !confirm(&format!(
            "give up the uplink {name}, which lacks {messages}?"
        ))? {
            return print("nothing was done\n");
        }
    }
    let name = name.to_owned();
    let done: Forgotten = gateway.ask(path::FORGET_UPLINK, &ByName { name })?;
    common.answer(&done, |done| {
        let messages = counted(done.waiting, "message");
        format!("forgot the uplink {}, which lacked {messages}\n", done.name)
    })
}
