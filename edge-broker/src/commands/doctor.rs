//! `doctor`.

use std::process::ExitCode;

use host::failure::{Exit, Failure};

use crate::cli::doctor::DoctorArgs;

/// Runs the command.
pub fn run(_: &DoctorArgs) -> Result<ExitCode, Failure> {
    Err(Failure::new(
        Exit::SOFTWARE,
        "this command is not built yet",
    ))
}
