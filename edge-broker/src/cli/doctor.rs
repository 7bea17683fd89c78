//! The flags of `doctor`.

use clap::Args;

use super::Common;

/// Examine the gateway and its machine, and say how to mend what is wrong.
#[derive(Debug, Clone, Args)]
pub struct DoctorArgs {
    #[command(flatten)]
    pub common: Common,
}
