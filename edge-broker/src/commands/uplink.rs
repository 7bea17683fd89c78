//! `uplink list`, `uplink init NAME`, `uplink flush NAME` and `uplink forget NAME`.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::ExitCode;

use admin::api::{ByName, Flushed, Forgotten, path};
use admin::check::choose;
use admin::report::{Report, Uplink};
use door::escape;
use host::failure::{Exit, Failure};
use host::table::{Table, cell, counted};
use host::units::{show_age, show_count};

use super::confirm::confirm;
use super::progress::Progress;
use super::{print, tell};
use crate::cli::{Common, UplinkCommand};

/// Does what was asked for.
pub fn run(command: &UplinkCommand) -> Result<ExitCode, Failure> {
    match command {
        UplinkCommand::List(common) => {
            let report: Report = common.gateway()?.get(path::STATUS)?;
            common.answer(&report.uplinks, |uplinks| listed(uplinks))
        }
        UplinkCommand::Init { common, name } => init(common, name),
        UplinkCommand::Flush { common, name } => {
            let display = Progress::new();
            let done = smol::block_on(flush(common, name, &display));
            display.clear();
            common.answer(&done?, |_| format!("{name} has all messages that waited\n"))
        }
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

fn listed(uplinks: &[Uplink]) -> String {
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

fn init(common: &Common, name: &str) -> Result<ExitCode, Failure> {
    let config = common.load()?;
    let uplinks = choose(&config.uplinks, Some(name))?;
    let Some(archive) = uplinks[0].archive().filter(|it| it.is_folder) else {
        let text = format!("only an uplink with the key folder needs this: {name}");
        return Err(Failure::refused(text).fix(format!("edge-broker central check {name}")));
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

async fn flush(common: &Common, name: &str, display: &Progress) -> Result<Flushed, Failure> {
    let ask = ByName { name: name.into() };
    let mut lines = common.gateway()?.lines(path::FLUSH, &ask).await?;
    let mut problem = None;
    while let Ok(Some(line)) = lines.next().await
        && let Ok(now) = serde_json::from_slice::<Flushed>(&line)
    {
        if now.waiting == 0 {
            return Ok(now);
        }
        if let Some(new) = now.problem.filter(|it| problem.as_ref() != Some(it)) {
            display.say(&format!("{name}: waiting: {}", escape(&new)));
            problem = Some(new);
        }
        display.show(&format!(
            "{name}: {} to go",
            counted(now.waiting, "message")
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
