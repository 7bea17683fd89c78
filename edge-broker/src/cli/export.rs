//! The flags of `export` and `import messages`.

use clap::Args;

use super::Common;

/// Write the messages of a topic as JSON lines or CSV.
#[derive(Debug, Clone, Args)]
pub struct ExportArgs {
    #[command(flatten)]
    pub common: Common,
}

/// Store messages that `export` has written.
#[derive(Debug, Clone, Args)]
pub struct ImportMessagesArgs {
    #[command(flatten)]
    pub common: Common,
}
