//! Flags of `uplink resend`.

use clap::{ArgGroup, Args};

use super::Common;

/// `edge-broker uplink resend --help`.
pub const HELP: &str = "\
The gateway sends the messages beside live traffic, so they arrive after newer ones. It goes on if
you stop this command, and after a restart. An older value never replaces a newer one in a compacted
topic or a retained message. The exit code is 1 if messages were refused, are no longer stored, or
were left out because the server may have newer values and cannot be asked.

Examples:
  edge-broker uplink resend central --missing           # those that verify finds missing
  edge-broker uplink resend central --dead-letters      # after you have removed the cause
  edge-broker uplink resend aws --since 2h --topic mqtt --dry-run";

const SELECTING: [&str; 4] = ["since", "topic", "dry_run", "force"];

/// Flags of `uplink resend`.
#[derive(Debug, Clone, Args)]
#[command(group = ArgGroup::new("one"), group = ArgGroup::new("any").required(true).multiple(true))]
pub struct ResendArgs {
    #[command(flatten)]
    pub common: Common,
    /// Name of the uplink
    pub name: String,
    /// The messages that the server rejected, from _dead_letter
    #[arg(long, groups = ["one", "any"])]
    pub dead_letters: bool,
    /// The messages that a Kafka cluster lacks; it is read back, as by verify
    #[arg(long, groups = ["one", "any"])]
    pub missing: bool,
    /// The messages that a change of the configuration left unsent
    #[arg(long, groups = ["one", "any"], conflicts_with = "since")]
    pub abandoned: bool,
    /// All messages since then, e.g. 10m, 1d, 2026-11-21T09:12 (UTC without a zone); also limits
    /// --missing and --dead-letters
    #[arg(long, value_name = "TIME", group = "any")]
    pub since: Option<String>,
    /// Name of one topic on this gateway [default: all that the uplink takes]
    #[arg(long, value_name = "TOPIC")]
    pub topic: Option<String>,
    /// Count the messages, and send none
    #[arg(long)]
    pub dry_run: bool,
    /// Do not check whether the server has newer values than the gateway knows
    #[arg(long)]
    pub force: bool,
    /// Follow the resend that is running, or show the result of the last one
    #[arg(long, groups = ["one", "any"], conflicts_with_all = SELECTING)]
    pub wait: bool,
    /// End the resend that is running
    #[arg(long, groups = ["one", "any"], conflicts_with_all = SELECTING)]
    pub cancel: bool,
}
