//! Reads the process's command-line arguments and environment variables.

use std::ffi::OsString;

use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{Arg, CommandFactory, FromArgMatches};

use super::Cli;

/// The prefix of this program's environment variables.
pub const VARIABLE_PREFIX: &str = "EDGE_BROKER_";

/// The variables of this process that begin with [`VARIABLE_PREFIX`], in the order of their names.
pub fn variables() -> Vec<(String, OsString)> {
    let all = std::env::vars_os().map(|(name, value)| (name.to_string_lossy().into_owned(), value));
    let mut ours = Vec::from_iter(all.filter(|(name, _)| name.starts_with(VARIABLE_PREFIX)));
    ours.sort();
    ours
}

/// Parses a command line. It also checks for conflicts with global flags that come before the
/// subcommand, which clap misses.
pub fn parse(arguments: impl IntoIterator<Item = OsString>) -> Result<Cli, clap::Error> {
    let mut top = super::help::grouped(Cli::command());
    let all = top.try_get_matches_from_mut(arguments)?;
    let (mut command, mut matches) = (&top, &all);
    while let Some((name, inner)) = matches.subcommand()
        && let Some(subcommand) = command.find_subcommand(name)
    {
        (command, matches) = (subcommand, inner);
    }
    let is_given =
        |it: &&Arg| matches.value_source(it.get_id().as_str()) == Some(ValueSource::CommandLine);
    let local_args = command.get_arguments().filter(|it| !it.is_global_set());
    for one in local_args.filter(is_given) {
        if let Some(other) = command
            .get_arg_conflicts_with(one)
            .into_iter()
            .find(is_given)
        {
            let text = format!("the argument '{one}' cannot be used with '{other}'");
            return Err(command.clone().error(ErrorKind::ArgumentConflict, text));
        }
    }
    Cli::from_arg_matches(&all)
}
