//! The flags of `ledger`.

use clap::Args;

use super::Common;

/// Flags of `ledger`.
#[derive(Debug, Clone, Args)]
pub struct LedgerArgs {
    #[command(flatten)]
    pub common: Common,
    /// Only the losses of this topic, and those that may be of any topic
    #[arg(long, value_name = "TOPIC")]
    pub topic: Option<String>,
    /// Only the lines with a loss since then, e.g. 2h or 7d
    #[arg(long, value_name = "TIME")]
    pub since: Option<String>,
}
