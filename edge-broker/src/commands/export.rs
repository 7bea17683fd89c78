//! `export` and `import messages`.

use std::process::ExitCode;

use host::failure::{Exit, Failure};

use crate::cli::export::{ExportArgs, ImportMessagesArgs};

/// Runs the command.
pub fn run(_: &ExportArgs) -> Result<ExitCode, Failure> {
    Err(Failure::new(
        Exit::SOFTWARE,
        "this command is not built yet",
    ))
}

/// Runs the command.
pub fn import(_: &ImportMessagesArgs) -> Result<ExitCode, Failure> {
    Err(Failure::new(
        Exit::SOFTWARE,
        "this command is not built yet",
    ))
}
