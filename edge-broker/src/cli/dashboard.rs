//! The flags of `dashboard`.

use clap::Args;

use super::Common;

const EXAMPLES: &str = "\
The link works once, and for a minute. The login that it gives lasts 12 hours in that tab.

Examples:
  edge-broker dashboard
  edge-broker dashboard --json";

/// Print a link that opens the dashboard with all rights.
#[derive(Debug, Clone, Args)]
#[command(after_help = EXAMPLES)]
pub struct DashboardArgs {
    #[command(flatten)]
    pub common: Common,
}
