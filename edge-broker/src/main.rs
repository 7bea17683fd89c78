//! The `edge-broker` executable.
//!
//! ```text
//!  command line ─▶ serve ─▶ configuration, log, doors, forwarder, admin server
//!             ├──▶ status, clients, topic, site … ─▶ admin socket of a running gateway
//!             ├──▶ check-config, certificate, import, referee
//!             └──▶ demo
//! ```
//! This package has the command line, the configuration and the wiring. Each part is a package of
//! its own. A door is the server for one client protocol: MQTT, Kafka or that of devices.

mod checked_site;
mod cli;
mod commands;
mod config;
mod container;
mod examination;
mod import;
mod private;
mod serve;
#[cfg(test)]
mod tests;

use std::process::ExitCode;

use host::failure::Failure;

use crate::cli::{Cli, Command};

fn main() -> ExitCode {
    heap::limit_retained_memory();
    private::set_umask();
    let cli = match cli::parse(std::env::args_os()) {
        Ok(cli) => cli,
        Err(error) => return cli::report_parse_error(&error),
    };
    // The demo installs its own signal handlers.
    if !matches!(cli.command, Command::Demo(_)) {
        host::signals::keep_defaults_as_first_process();
    }
    run(cli).unwrap_or_else(|failure| failure.report())
}

/// Dispatches a command to the function that implements it.
fn run(cli: Cli) -> Result<ExitCode, Failure> {
    match cli.command {
        Command::Init(args) => commands::init::run(args),
        Command::Serve(args) => serve::run(&args),
        Command::Service(args) => commands::service::run(&args),
        Command::Demo(args) => Ok(demo::run(&args)),
        Command::CheckConfig(args) => commands::check_config::run(&args),
        Command::Topic(command) => commands::topic::run(&command),
        Command::Last(args) => commands::last::run(&args),
        Command::Tail(args) => commands::tail::run(&args),
        Command::Publish(args) => commands::publish::run(&args),
        Command::Status(args) if args.alive => Ok(commands::alive::run(&args.common)),
        Command::Status(args) => commands::status::run(&args),
        Command::Ledger(args) => commands::ledger::run(&args),
        Command::User(command) => commands::user::run(&command),
        Command::Group(command) => commands::group::run(&command),
        Command::Import(command) => commands::import::run(&command),
        Command::Clients(args) => commands::clients::clients(&args),
        Command::Sessions(args) => commands::clients::sessions(&args),
        Command::Subscriptions(args) => commands::clients::subscriptions(&args),
        Command::Retained(args) => commands::retained::run(&args),
        Command::Kick(args) => commands::clients::kick(&args),
        Command::Device(command) => commands::device::run(&command),
        Command::Central(command) => commands::central::run(&command),
        Command::Uplink(command) => commands::uplink::run(&command),
        Command::Rule(command) => commands::rule::run(&command),
        Command::Fleet(args) => commands::fleet::run(&args),
        Command::Verify(args) => commands::verify::run(&args),
        Command::Certificate(args) => commands::certificate::run(&args),
        Command::Site(command) => commands::site::run(&command),
        Command::Reload(args) => commands::reload::run(&args),
        Command::Dashboard(args) => commands::dashboard::run(&args),
        Command::Doctor(args) => commands::doctor::run(&args),
        Command::Export(args) => commands::export::run(&args),
        Command::Backup(args) => commands::backup::run(&args),
        Command::Restore(args) => commands::backup::restore(&args),
        Command::Completions(args) => commands::completions::run(&args),
        Command::Referee(args) => commands::referee::run(&args),
    }
}
