//! The flags of `dashboard`.

use clap::Args;

use super::Common;

/// Print a link that opens the dashboard with all rights.
#[derive(Debug, Clone, Args)]
pub struct DashboardArgs {
    #[command(flatten)]
    pub common: Common,
}
