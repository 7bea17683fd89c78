//! The flags of `fleet`.

use clap::Args;

use super::Common;

/// `edge-broker fleet --help`.
pub const HELP: &str = "\
Each gateway reports itself through its uplink, every five minutes and when its alarms change. This
command reads those records from central, so it runs anywhere and needs no gateway. For TLS or a
login, give it a file with the [central] section by --config.

States, worst first:
  not-storing   the gateway refuses messages
  silent        it has missed three reports, or is named by --expect and has none
  clone         two gateways report under one name
  degraded      it has an alarm; --show GATEWAY has its text and the remedy
  ok            all is well

DEVICES counts the connected devices. SETTINGS is a digest of the settings in force, without the
site's name and login. It differs unless it is the most common one. Neither changes a state.

The exit code is 1 if a gateway is not ok or none is found, and 69 if central cannot be read. With
--show, only that gateway counts.

Examples:
  edge-broker fleet --central kafka.example.com:9092
  edge-broker fleet --config central.toml --show north              # one gateway in full
  edge-broker fleet --config central.toml --watch
  edge-broker fleet --config central.toml --listen localhost:9884   # a page, and /metrics
  edge-broker fleet --uplink mqtts://hub.example.com                # reads edge-status/+
  edge-broker fleet --config aws.toml --expect north,south";

/// Flags of `fleet`.
#[derive(Debug, Clone, Args)]
pub struct FleetArgs {
    #[command(flatten)]
    pub common: Common,
    /// Name of the uplink whose server is read [default: the first, and Kafka before MQTT]
    pub name: Option<String>,
    /// Bootstrap servers of the Kafka cluster, as for serve
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    pub central: Vec<String>,
    /// An MQTT broker, as for serve
    #[arg(long, value_name = "URL", value_delimiter = ',')]
    pub uplink: Vec<String>,
    /// Sites or gateways that must be listed. AWS IoT Core and RabbitMQ need these names
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = name)]
    #[arg(conflicts_with = "forget")]
    pub expect: Vec<String>,
    /// Show one gateway in full, with the texts and remedies of its worst alarms
    #[arg(long, value_name = "GATEWAY", conflicts_with_all = ["watch", "listen", "forget"])]
    pub show: Option<String>,
    /// Keep the list current until Ctrl-C
    #[arg(long, conflicts_with_all = ["listen", "forget"])]
    pub watch: bool,
    /// Serve the list as a page, as /fleet.json and as /metrics, without a login
    #[arg(long, value_name = "ADDR", conflicts_with = "forget")]
    pub listen: Option<String>,
    /// Remove a gateway that is out of service from the list
    #[arg(long, value_name = "GATEWAY")]
    pub forget: Option<String>,
}

/// Parses a site or gateway name, which must be valid as part of an MQTT topic.
fn name(text: &str) -> Result<String, String> {
    let name = text.trim();
    let is_forbidden = |it: char| it.is_control() || matches!(it, '+' | '#');
    match (1..=255).contains(&name.len()) && !name.contains(is_forbidden) {
        true => Ok(name.to_owned()),
        false => Err("write each site.name in full, with commas between them".to_owned()),
    }
}
