//! The flags of `reload`.

use clap::Args;

use super::Common;

/// Apply the configuration file to the running gateway.
#[derive(Debug, Clone, Args)]
pub struct ReloadArgs {
    #[command(flatten)]
    pub common: Common,
}
