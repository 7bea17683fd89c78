//! The flags of the commands for MQTT clients, sessions, subscriptions and retained messages.

use clap::Args;
use mqtt_door::ClientOrder;

use super::Common;

/// How much of a list is shown.
#[derive(Debug, Clone, Copy, Args)]
pub struct ListLimit {
    /// Show at most this many lines, up to 10000
    #[arg(
        short = 'n',
        value_name = "COUNT",
        default_value_t = 1000,
        value_parser = clap::value_parser!(u16).range(1..=10_000)
    )]
    pub count: u16,
}

/// Flags of `clients`.
#[derive(Debug, Clone, Args)]
pub struct ClientsArgs {
    #[command(flatten)]
    pub common: Common,
    /// Client ids; * matches any text, e.g. 'press-*'
    #[arg(default_value = "*")]
    pub pattern: String,
    /// Sort by id, newest (connection), in (highest rate), out (most messages) or held (most bytes)
    #[arg(long, value_name = "COLUMN", default_value_t)]
    pub sort: ClientOrder,
    /// Also list Kafka clients, and devices with firmware-client
    #[arg(long)]
    pub all: bool,
    /// List the last 500 clients of any kind that left or were refused, with the reason
    #[arg(long, conflicts_with_all = ["all", "sort"])]
    pub gone: bool,
    #[command(flatten)]
    pub length: ListLimit,
}

/// Flags of `sessions`.
#[derive(Debug, Clone, Args)]
pub struct SessionsArgs {
    #[command(flatten)]
    pub common: Common,
    /// Client ids; * matches any text, e.g. 'press-*'
    #[arg(default_value = "*")]
    pub pattern: String,
    #[command(flatten)]
    pub length: ListLimit,
}

/// Flags of `subscriptions`.
#[derive(Debug, Clone, Args)]
pub struct SubscriptionsArgs {
    #[command(flatten)]
    pub common: Common,
    /// Filters or client ids; * matches any text, e.g. 'plant/*'
    #[arg(default_value = "*")]
    pub pattern: String,
    /// Only the subscriptions that match this MQTT topic
    #[arg(long, value_name = "TOPIC")]
    pub topic: Option<String>,
    #[command(flatten)]
    pub length: ListLimit,
}

/// Flags of `retained`.
#[derive(Debug, Clone, Args)]
pub struct RetainedArgs {
    #[command(flatten)]
    pub common: Common,
    /// MQTT filter, e.g. 'plant/+/state' [default: all]
    pub filter: Option<String>,
    /// Clear all that match, after asking for confirmation
    #[arg(long, requires = "filter")]
    pub clear: bool,
    /// Do not ask for confirmation
    #[arg(long, requires = "clear")]
    pub yes: bool,
    #[command(flatten)]
    pub length: ListLimit,
}

/// Flags of `kick`.
#[derive(Debug, Clone, Args)]
pub struct KickArgs {
    #[command(flatten)]
    pub common: Common,
    /// Client id; with a *, which matches any text, the command asks for confirmation
    pub client: String,
    /// Also delete the session, with its subscriptions and queued messages
    #[arg(long)]
    pub forget: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    pub yes: bool,
}
