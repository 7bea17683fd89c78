//! edge-broker: the program.
//!
//! ```text
//!  command line ─▶ serve ─▶ configuration, log, doors, forwarder, admin server
//!             ├──▶ status, clients, topic, site … ─▶ admin socket of a running gateway
//!             ├──▶ check-config, certificate, import, referee
//!             └──▶ demo
//! ```
//! It has the command line, the configuration and the wiring. Each part is a package of its own.

mod cli;
mod commands;
mod config;
mod heap;
mod import;
mod private;
mod serve;
#[cfg(test)]
mod tests;

use std::process::ExitCode;

use clap::Parser;
use host::failure::Failure;

use crate::cli::{Cli, Command};

fn main() -> ExitCode {
    heap::keep_little();
    private::set_umask();
    let cli = match Cli::try_parse() {
        Ok(cli) => cli,
        Err(error) => return cli::wrong_usage(&error),
    };
    run(cli).unwrap_or_else(|failure| failure.report())
}

/// One command, one function.
fn run(cli: Cli) -> Result<ExitCode, Failure> {
    match cli.command {
        Command::Serve(args) => serve::run(&args),
        Command::Demo(args) => Ok(demo::run(&args)),
        Command::CheckConfig(args) => commands::check_config(&args),
        Command::Topic(command) => commands::topic(&command),
        Command::Tail(args) => commands::tail(&args),
        Command::Publish(args) => commands::publish(&args),
        Command::Status(args) => commands::status(&args),
        Command::Ledger(common) => commands::ledger(&common),
        Command::User(command) => commands::user(&command),
        Command::Group(command) => commands::group(&command),
        Command::Import(command) => commands::import(&command),
        Command::Clients(args) => commands::clients(&args),
        Command::Sessions(args) => commands::sessions(&args),
        Command::Subscriptions(args) => commands::subscriptions(&args),
        Command::Retained(args) => commands::retained(&args),
        Command::Kick(args) => commands::kick(&args),
        Command::Device(command) => commands::device(&command),
        Command::Central(command) => commands::central(&command),
        Command::Certificate(args) => commands::certificate(&args),
        Command::Site(command) => commands::site(&command),
        Command::Referee(args) => commands::referee(&args),
    }
}
