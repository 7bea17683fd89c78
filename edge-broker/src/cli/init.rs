//! The flags of `init`.

use clap::Args;

use super::Common;

const EXAMPLES: &str = "\
It writes a configuration file, a certificate for the dashboard, and two users:
one for devices, and admin for the dashboard. On a terminal it asks for what
the flags leave open. It never overwrites a file that has been edited.

The file is that of --config. The default is /etc/edge-broker/edge-broker.toml
for root, which the service reads, and ./edge-broker.toml for other users.
In the container image, it writes a file only if /etc/edge-broker is writable.

Examples:
  sudo edge-broker init
  edge-broker init --yes --name barn --tls --uplink mqtts://hub.example.com";

/// Set up a gateway for your network, with logins and a dashboard.
#[derive(Debug, Clone, Args)]
#[command(after_help = EXAMPLES)]
pub struct InitArgs {
    #[command(flatten)]
    pub common: Common,
    /// Name of the site [default: the host name, with a suffix if many machines have it]
    #[arg(long)]
    pub name: Option<String>,
    /// User name for devices [default: sensor]
    #[arg(long, value_name = "NAME")]
    pub user: Option<String>,
    /// Require TLS from devices on other machines
    #[arg(long)]
    pub tls: bool,
    /// MQTT broker to forward to
    #[arg(long, value_name = "URL")]
    pub uplink: Option<String>,
    /// Kafka cluster to forward to
    #[arg(long, value_name = "HOST:PORT")]
    pub central: Option<String>,
    /// Do not ask, and use the defaults
    #[arg(short, long)]
    pub yes: bool,
}
