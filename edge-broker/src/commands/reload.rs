//! `reload`.

use std::process::ExitCode;

use host::failure::{Exit, Failure};

use crate::cli::reload::ReloadArgs;

/// Runs the command.
pub fn run(_: &ReloadArgs) -> Result<ExitCode, Failure> {
    Err(Failure::new(
        Exit::SOFTWARE,
        "this command is not built yet",
    ))
}
