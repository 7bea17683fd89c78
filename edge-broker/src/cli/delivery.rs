//! The commands that prove delivery: `uplink check` and `verify`.

use clap::Args;

use super::Common;

/// `edge-broker uplink check --help`.
pub const CHECK_HELP: &str = "\
It tries the name, TCP, TLS and the login. For Kafka it goes on with every advertised broker, a
producer id and each forwarded topic, and prints the commands that grant missing rights. It writes
nothing and needs no running gateway. The exit code is 1 if a step fails.

The uplinks are those that serve would use with the same flags. If there are none, they are those of
the running gateway.

Examples:
  edge-broker uplink check                              # every uplink
  edge-broker uplink check aws --config new.toml        # one uplink, before the file is in use
  edge-broker uplink check --central kafka.example.com:9092
  edge-broker uplink check --uplink mqtts://broker.example.com:8883";

/// `edge-broker verify --help`.
pub const VERIFY_HELP: &str = "\
It downloads the period from central or from an archive, so it first names the amount. Ctrl-C stops
it. The user at central needs the right Read. An MQTT or HTTP uplink cannot be read back.

Counts:
  once           central has the message once
  missing        it counts as forwarded, and central lacks it
  twice          central has it more than once
  dead letters   central rejected it, and it is in _dead_letter
  waiting        it has not been forwarded yet
  expired        central's retention has removed it
  compacted      central's compaction has removed it

The exit code is 1 if a message is missing or there twice, and else 69 if some were not compared.

Examples:
  edge-broker verify                                    # the last hour of every forwarded topic
  edge-broker verify mqtt --since 2d --uplink central
  edge-broker verify --adopt                            # after a restore, before the first start";

/// Flags of `uplink check`.
#[derive(Debug, Clone, Args)]
pub struct CheckArgs {
    #[command(flatten)]
    pub common: Common,
    /// Name of one uplink, such as central [default: all]
    pub name: Option<String>,
    /// Bootstrap servers of a Kafka cluster, as for serve
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    pub central: Vec<String>,
    /// An MQTT broker, as for serve
    #[arg(long, value_name = "URL", value_delimiter = ',')]
    pub uplink: Vec<String>,
}

/// Flags of `verify`.
#[derive(Debug, Clone, Args)]
pub struct VerifyArgs {
    #[command(flatten)]
    pub common: Common,
    /// Name of one topic on this gateway [default: all that are forwarded]
    pub topic: Option<String>,
    /// Start this long ago or at this time, e.g. 10m, 1d, 2026-11-21T09:12 (UTC without a zone)
    #[arg(long, value_name = "TIME", default_value = "1h")]
    pub since: String,
    /// Name of one uplink [default: all]
    #[arg(long, value_name = "NAME")]
    pub uplink: Option<String>,
    /// Count waiting messages that central already has as forwarded. This is for a restored data
    /// folder, and the gateway must be stopped
    #[arg(long)]
    pub adopt: bool,
    /// With --adopt: bootstrap servers, if serve gets them by this flag
    #[arg(
        long,
        value_name = "HOST:PORT",
        value_delimiter = ',',
        requires = "adopt"
    )]
    pub central: Vec<String>,
}
