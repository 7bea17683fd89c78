//! The flags of `service`.

use clap::Args;

use super::Common;

const EXAMPLES: &str = "\
This is for a program from cargo install or a tarball. The Debian package
brings the same service. It reads /etc/edge-broker/edge-broker.toml and keeps
its data in /var/lib/edge-broker.

The service cannot see home folders or /tmp, so a program in such a place is
copied to /usr/local/bin. Run the command again after each update.

Examples:
  edge-broker service                                   # print the unit
  sudo ~/.cargo/bin/edge-broker service --install       # install and start it";

/// Start the gateway at boot, with systemd.
#[derive(Debug, Clone, Args)]
#[command(after_help = EXAMPLES)]
pub struct ServiceArgs {
    #[command(flatten)]
    pub common: Common,
    /// Install the unit, enable it and start it. An existing unit or configuration is kept
    #[arg(long)]
    pub install: bool,
}
