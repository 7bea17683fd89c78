//! The flags of `doctor`.

use std::path::PathBuf;

use clap::Args;

use super::Common;

const HELP: &str = "\
Examples:
  edge-broker doctor
  edge-broker doctor --json
  edge-broker doctor --bundle gw7.tar.gz --anonymous   # for somebody who is to help

It changes nothing, needs no running gateway, and ends within 20 seconds.
Exit code: 0 = all is well, 1 = a warning, 2 = a check has failed.";

/// Find problems, and say how to fix them.
#[derive(Debug, Clone, Args)]
#[command(after_help = HELP)]
pub struct DoctorArgs {
    #[command(flatten)]
    pub common: Common,
    /// Also write a tar.gz with the findings, status, metrics, settings and log, but without
    /// messages, passwords or keys; - is standard output
    #[arg(long, value_name = "FILE")]
    pub bundle: Option<PathBuf>,
    /// Replace names and addresses in the bundle
    #[arg(long, requires = "bundle")]
    pub anonymous: bool,
}
