//! The flags of `completions`.

use std::path::PathBuf;

use clap::{Args, ValueEnum};

use super::Common;

const EXAMPLES: &str = "\
The Debian package installs them for all three shells.

Examples:
  edge-broker completions bash > ~/.local/share/bash-completion/completions/edge-broker
  edge-broker completions zsh > ~/.zfunc/_edge-broker   # in a folder of $fpath
  edge-broker completions fish > ~/.config/fish/completions/edge-broker.fish";

/// Print the completions for a shell.
#[derive(Debug, Clone, Args)]
#[command(after_help = EXAMPLES)]
pub struct CompletionsArgs {
    #[command(flatten)]
    pub common: Common,
    /// The shell
    #[arg(required_unless_present = "man")]
    pub shell: Option<Shell>,
    /// Write a manual page for each command into this folder instead
    #[arg(long, value_name = "DIR", hide = true, conflicts_with = "shell")]
    pub man: Option<PathBuf>,
}

/// The shells that have completions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Shell {
    Bash,
    Zsh,
    Fish,
}
