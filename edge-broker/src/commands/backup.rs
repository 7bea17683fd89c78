//! `backup` and `restore`.

use std::process::ExitCode;

use host::failure::{Exit, Failure};

use crate::cli::backup::{BackupArgs, RestoreArgs};

/// Runs the command.
pub fn run(_: &BackupArgs) -> Result<ExitCode, Failure> {
    Err(Failure::new(
        Exit::SOFTWARE,
        "this command is not built yet",
    ))
}

/// Runs the command.
pub fn restore(_: &RestoreArgs) -> Result<ExitCode, Failure> {
    Err(Failure::new(
        Exit::SOFTWARE,
        "this command is not built yet",
    ))
}
