//! The flags of `reload`.

use clap::Args;

use super::Common;

const EXAMPLES: &str = "\
The gateway reads the file that it was started with. It checks everything and opens the new ports,
and only then switches. Clients stay connected, unless their listener is gone or no longer lets
them in. SIGHUP does the same.

Exit code: 0 = all changes apply, 1 = some need a restart, 78 = refused, and nothing has changed.

Examples:
  edge-broker reload --dry-run    # show the changes, and apply none
  edge-broker reload
  edge-broker reload --try 5m     # for a change that may cut you off
  edge-broker reload --keep       # it did not, so stay with it";

/// The allowed duration of a trial.
const TRIAL_MS: std::ops::RangeInclusive<u64> = 1000..=86_400_000;

/// Apply the configuration file to the running gateway.
#[derive(Debug, Clone, Args)]
#[command(after_help = EXAMPLES)]
pub struct ReloadArgs {
    #[command(flatten)]
    pub common: Common,
    /// Do all checks and show the changes, but apply none
    #[arg(long, conflicts_with_all = ["trial_ms", "keep"])]
    pub dry_run: bool,
    /// Go back after this time, or at a restart, unless --keep comes first
    #[arg(long = "try", value_name = "TIME", value_parser = trial_ms, conflicts_with = "keep")]
    pub trial_ms: Option<u64>,
    /// Stay with the settings that are on trial
    #[arg(long)]
    pub keep: bool,
}

fn trial_ms(text: &str) -> Result<u64, &'static str> {
    let time = settings::parse_duration_ms(text).filter(|ms| TRIAL_MS.contains(ms));
    time.ok_or("give a time from 1s to 24h, such as 5m")
}
