//! `status --alive`, the health check for a container. A gateway that fails it gets restarted.
//!
//! The check therefore fails only for problems that a restart can fix. It exits only with 0 or 1,
//! because Docker reserves all other codes.

use std::process::ExitCode;
use std::time::Duration;

use host::failure::Failure;
use serde_json::json;

use super::{print, print_json};
use crate::cli::Common;

/// A gateway that takes longer than this to answer is considered hung.
const ANSWER_MAX: Duration = Duration::from_secs(10);

/// Asks the gateway whether its tasks still run.
pub fn run(common: &Common) -> ExitCode {
    let health = common.gateway().and_then(|it| it.health(ANSWER_MAX));
    // A failure to print must not change the exit code.
    let _: Result<ExitCode, Failure> = match (&health, common.json) {
        (Ok(()), false) => print("alive\n"),
        (Ok(()), true) => print_json(&json!({ "alive": true })),
        (Err(failure), false) => Ok(failure.report()),
        (Err(failure), true) => print_json(&json!({ "alive": false, "error": failure.message })),
    };
    ExitCode::from(u8::from(health.is_err()))
}
