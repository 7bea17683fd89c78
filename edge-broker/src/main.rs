//! edge-broker: the program.
//!
//! ```text
//!  command line ─▶ serve ─▶ configuration, Site, MQTT door, forwarder, admin doors
//!             ├──▶ status, clients, topic, site … ─▶ admin socket of a running gateway
//!             ├──▶ check-config, certificate, import, referee
//!             └──▶ demo
//! ```
//! Leaves to others: storing (edge-site, edge-log), MQTT (bridge), forwarding (cloud-sync).

mod admin;
mod cli;
mod commands;
mod config;
mod demo;
mod device;
mod failure;
mod forwarding;
mod heap;
mod import;
mod kafka;
mod listening;
mod logger;
mod machine;
mod outside;
mod peers;
mod private;
mod progress;
mod reload;
mod restart;
mod serve;
mod signals;
mod systemd;
mod table;
#[cfg(test)]
mod tests;
mod users;
mod view;

use std::process::ExitCode;

use clap::Parser;

use crate::cli::{Cli, Command};
use crate::failure::Failure;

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
