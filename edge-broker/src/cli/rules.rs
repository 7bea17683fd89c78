//! The commands about rules.

use clap::{Args, Subcommand};

use super::Common;

const TRY_HELP: &str = "\
The running gateway applies the rule to the messages that it has stored, and writes nothing. The
rule is taken from the configuration file, so you can try it before a reload. If the file has none
of this name, it is the one that the gateway runs.

Bytes are those of keys, payloads and headers, before the uplink compresses them.

Examples:
  edge-broker rule try temps                            # the last hour
  edge-broker rule try temps --since 2d --config new.toml -n 50";

const FORGET_HELP: &str = "\
First remove its section from the configuration of every gateway of the site, and reload them. If
you add a rule of the same name later, it starts anew.

Example:
  edge-broker rule forget temps";

/// Commands of `rule`.
#[derive(Debug, Clone, Subcommand)]
pub enum RuleCommand {
    /// List the rules, with their backlog, their warnings and the bytes saved since the start.
    List(Common),
    /// Show what a rule would make of stored messages, and how many bytes it would save.
    #[command(after_help = TRY_HELP)]
    Try(TryArgs),
    /// Give up a rule that has left the configuration, so that nothing waits for it any more.
    #[command(after_help = FORGET_HELP)]
    Forget {
        #[command(flatten)]
        common: Common,
        /// Name of the rule
        name: String,
    },
}

/// Flags of `rule try`.
#[derive(Debug, Clone, Args)]
pub struct TryArgs {
    #[command(flatten)]
    pub common: Common,
    /// Name of the rule
    pub name: String,
    /// Start this long ago or at this time, e.g. 10m, 1d, 2026-11-21T09:12 (UTC without a zone)
    #[arg(long, value_name = "TIME", default_value = "1h")]
    pub since: String,
    /// Show this many messages of the output, at most 1000
    #[arg(short = 'n', long, value_name = "COUNT", default_value_t = 10)]
    pub count: usize,
}
