//! `uplink list` and `uplink forget NAME`.

use std::process::ExitCode;

use admin::api::{ByName, Forgotten, path};
use admin::report::{Report, Uplink};
use host::failure::Failure;
use host::table::{Table, cell, counted};
use host::units::{show_age, show_count};

use super::confirm::confirm;
use super::print;
use crate::cli::{Common, UplinkCommand};

/// Does what was asked for.
pub fn run(command: &UplinkCommand) -> Result<ExitCode, Failure> {
    match command {
        UplinkCommand::List(common) => {
            let report: Report = common.gateway()?.get(path::STATUS)?;
            common.answer(&report.uplinks, |uplinks| listed(uplinks))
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
