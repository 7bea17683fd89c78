//! The flags of `backup` and `restore`.

use std::path::PathBuf;

use clap::Args;

use super::Common;

const BACKUP: &str = "\
A backup has the messages, topics, users, devices, sessions, consumer offsets, certificates and the
configuration. It holds keys, so keep it secret. It is also made of a stopped gateway, and of a card
that has turned read-only. It replaces no file but an earlier backup, and only when it is complete.

Examples:
  edge-broker backup gw7.ebk
  edge-broker backup --state gw7.ebk      # without the messages: small, for every night
  edge-broker backup --check gw7.ebk      # reads all of it, and says what it holds
  ssh gw7 sudo edge-broker backup --mbit 2 - > gw7.ebk";

const RESTORE: &str = "\
The gateway has to be stopped. Its folder must be missing or empty, or have no more than its first
start has left there. The restored gateway is the same one as before, so the old card must stay off.

Examples:
  edge-broker restore gw7.ebk
  edge-broker restore gw7.ebk --data /mnt/ssd/edge-broker
  edge-broker restore template.ebk --as-new
  edge-broker restore gw1.ebk --new-site    # all gateways of its site are gone";

const MBIT_MIN: f64 = 0.1;

/// Write a backup of the gateway, also while it runs.
#[derive(Debug, Clone, Args)]
#[command(after_help = BACKUP)]
pub struct BackupArgs {
    #[command(flatten)]
    pub common: Common,
    /// File to write or to check; - is standard output, or standard input with --check
    pub file: PathBuf,
    /// Leave out the messages of ordinary topics. Retained messages stay
    #[arg(long)]
    pub state: bool,
    /// Write at most so many megabits a second [default: no limit]
    #[arg(long, value_name = "N", value_parser = mbit, allow_negative_numbers = true)]
    pub mbit: Option<f64>,
    /// Leave out the messages that a damaged card cannot read, instead of failing
    #[arg(long)]
    pub skip_damaged: bool,
    /// Read a backup to its end, and say what it holds. This needs no gateway
    #[arg(long, conflicts_with_all = ["state", "mbit", "skip_damaged"])]
    pub check: bool,
}

/// Restore a backup into an empty data folder.
#[derive(Debug, Clone, Args)]
#[command(after_help = RESTORE)]
pub struct RestoreArgs {
    #[command(flatten)]
    pub common: Common,
    /// The backup; - is standard input
    pub file: PathBuf,
    /// Give the gateway a new identity, to set up several from one backup
    #[arg(long)]
    pub as_new: bool,
    /// Make a member of a site the only gateway of a new one, if all others are gone for good
    #[arg(long, conflicts_with = "as_new")]
    pub new_site: bool,
}

fn mbit(text: &str) -> Result<f64, String> {
    let number = text.parse().ok().filter(|it: &f64| it.is_finite());
    number
        .filter(|it| *it >= MBIT_MIN)
        .ok_or_else(|| format!("give megabits a second, at least {MBIT_MIN}, such as 2"))
}
