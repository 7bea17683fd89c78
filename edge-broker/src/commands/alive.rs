//! `status --alive`: the health check of a container, which restarts a gateway that fails it.
//!
//! So it fails only for what a restart cures. Docker reserves every exit code but 0 and 1.

use std::process::ExitCode;
use std::time::Duration;

use host::failure::Failure;
use serde_json::json;

use super::{print, print_json};
use crate::cli::Common;

/// A gateway that takes longer to answer hangs.
const ANSWER_MAX: Duration = Duration::from_secs(10);

/// Asks the gateway whether its tasks still run.
pub fn run(common: &Common) -> ExitCode {
    let health = common.gateway().and_then(|it| it.health(ANSWER_MAX));
    // The verdict stands even if nobody reads it.
    let _: Result<ExitCode, Failure> = match (&health, common.json) {
        (Ok(()), false) => print("alive\n"),
        (Ok(()), true) => print_json(&json!({ "alive": true })),
        (Err(failure), false) => Ok(failure.report()),
        (Err(failure), true) => print_json(&json!({ "alive": false, "error": failure.message })),
    };
    ExitCode::from(u8::from(health.is_err()))
}
