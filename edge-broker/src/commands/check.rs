//! `uplink check [NAME]`: finds the uplinks and the topics, and prints the steps of each check.

use std::fmt::Write;
use std::process::ExitCode;

use admin::api::path;
use admin::check::{CheckRequest, Checked, Outcome, check, choose};
use admin::client::Gateway;
use base::escape;
use host::failure::{Exit, Failure};
use host::table::counted;

use super::{print, print_json};
use crate::checked_site;
use crate::cli::{CheckArgs, ServeArgs};
use crate::config::Config;

/// The width of the name column. A longer name shifts only its own line.
const NAME_COLUMNS: usize = 14;

/// Checks the uplinks one after the other, and prints each as soon as it is done.
pub fn run(args: &CheckArgs) -> Result<ExitCode, Failure> {
    let config = Config::load(&ServeArgs {
        central: args.central.clone(),
        uplink: args.uplink.clone(),
        ..args.common.flags()
    })?;
    let print_text = |text: &str| match args.common.json {
        true => Ok(()),
        false => print(text).map(drop),
    };
    let all = check_all(args, &config, &print_text)?;
    let ok = all.iter().all(|it| it.ok);
    if args.common.json {
        let _ = print_json(&serde_json::json!({ "ok": ok, "uplinks": all }))?;
    }
    Ok(ExitCode::from(if ok { 0 } else { Exit::REFUSED }))
}

fn check_all(
    args: &CheckArgs,
    config: &Config,
    print_text: &dyn Fn(&str) -> Result<(), Failure>,
) -> Result<Vec<Checked>, Failure> {
    let gateway = Gateway::at(config.storage.dir.clone());
    let running = checked_site::of_gateway(&gateway);
    if config.uplinks.is_empty() && args.common.config.is_none() && running.is_some() {
        let name = args.name.clone();
        let all: Vec<Checked> = gateway.ask(path::CHECK, &CheckRequest { name })?;
        print_text("checking the uplinks and topics of the running gateway\n")?;
        for one in &all {
            print_text(&(heading(&one.name, &one.addresses) + &steps(one)))?;
        }
        return Ok(all);
    }
    let uplinks = choose(&config.uplinks, args.name.as_deref())?;
    print_text(match running {
        Some(_) => "checking with the topics of the running gateway\n",
        None => "checking with the topics that the routes name, as no gateway answers\n",
    })?;
    let mut site = running.unwrap_or_else(|| checked_site::of_routes(config));
    site.set_packet_bytes_max(config.mqtt.packet_bytes_max);
    site.has_central_referee = membership::is_central_referee(&config.site, &config.central);
    let one = |uplink: &admin::uplinks::UplinkConfig| {
        print_text(&heading(uplink.name(), &uplink.addresses()))?;
        let checked = smol::block_on(check(uplink, &site));
        print_text(&steps(&checked)).map(|()| checked)
    };
    uplinks.iter().map(one).collect()
}

fn heading(name: &str, addresses: &[String]) -> String {
    format!(
        "\nuplink {}: {}\n",
        escape(name),
        escape(&addresses.join(", "))
    )
}

/// The steps with their remedies, and the guarantee as the last line.
fn steps(checked: &Checked) -> String {
    let mut text = String::new();
    for step in &checked.check.steps {
        let outcome = match step.outcome {
            Outcome::Ok => "ok",
            Outcome::Warning => "warning",
            Outcome::Failed => "FAILED",
        };
        let (name, detail) = (escape(&step.name), escape(&step.detail));
        let _ = writeln!(text, "  {outcome:<8}{name:<NAME_COLUMNS$} {detail}");
        for fix in &step.fixes {
            let _ = writeln!(
                text,
                "  {:<8}{:<NAME_COLUMNS$} fix: {}",
                "",
                "",
                escape(fix)
            );
        }
    }
    format!("{text}guarantee: {}\n", guarantee(checked))
}

fn guarantee(checked: &Checked) -> String {
    let steps = checked.check.steps.iter();
    let failed = steps.filter(|it| it.outcome == Outcome::Failed).count() as u64;
    match checked.check.guarantee.as_deref().map(escape) {
        None => "none; messages wait on the gateway".to_owned(),
        Some(guarantee) if failed == 0 => guarantee.into_owned(),
        Some(guarantee) => {
            format!(
                "{guarantee}; {} failed, so some messages wait",
                counted(failed, "step")
            )
        }
    }
}
