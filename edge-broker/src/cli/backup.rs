//! The flags of `backup` and `restore`.

use clap::Args;

use super::Common;

/// Write a backup of the gateway, also while it runs.
#[derive(Debug, Clone, Args)]
pub struct BackupArgs {
    #[command(flatten)]
    pub common: Common,
}

/// Restore a backup into an empty data folder.
#[derive(Debug, Clone, Args)]
pub struct RestoreArgs {
    #[command(flatten)]
    pub common: Common,
}
