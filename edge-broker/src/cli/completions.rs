//! The flags of `completions`.

use clap::Args;

use super::Common;

/// Print the completions for a shell.
#[derive(Debug, Clone, Args)]
pub struct CompletionsArgs {
    #[command(flatten)]
    pub common: Common,
}
