//! `import mosquitto`; what it stored is the business of `take_over`.

use std::path::Path;
use std::process::ExitCode;

use host::failure::Failure;

use super::{print, take_over, tell};
use crate::cli::ImportCommand;
use crate::import;

/// Prints the configuration, or takes over what is stored.
pub fn run(command: &ImportCommand) -> Result<ExitCode, Failure> {
    match command {
        ImportCommand::Mosquitto { file } => configuration(file),
        ImportCommand::MosquittoDb(args) => take_over::run(args),
    }
}

fn configuration(file: &Path) -> Result<ExitCode, Failure> {
    let made = import::mosquitto(file).map_err(|error| {
        Failure::io(format!("cannot read the configuration: {error}"))
            .fix("name its file: edge-broker import mosquitto FILE")
            .fix("files of other users: sudo edge-broker import mosquitto")
    })?;
    if made.closed > 0 {
        // The configuration usually goes into a file.
        tell(&format!(
            "warning: listeners that would grant more than Mosquitto did are closed: {}\n  \
             see \"need you\" at the end of the configuration\n",
            made.closed
        ));
    }
    print(&made.text)
}
