//! `completions`.

use std::process::ExitCode;

use host::failure::{Exit, Failure};

use crate::cli::completions::CompletionsArgs;

/// Runs the command.
pub fn run(_: &CompletionsArgs) -> Result<ExitCode, Failure> {
    Err(Failure::new(
        Exit::SOFTWARE,
        "this command is not built yet",
    ))
}
