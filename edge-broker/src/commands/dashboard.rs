//! `dashboard`.

use std::process::ExitCode;

use host::failure::{Exit, Failure};

use crate::cli::dashboard::DashboardArgs;

/// Runs the command.
pub fn run(_: &DashboardArgs) -> Result<ExitCode, Failure> {
    Err(Failure::new(
        Exit::SOFTWARE,
        "this command is not built yet",
    ))
}
