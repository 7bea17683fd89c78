//! The command line: every command, flag and default, as clap types.
//!
//! `main` uses these types to parse the arguments. The commands are implemented elsewhere.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Parser, Subcommand};
use demo::DemoArgs;
use host::failure::Exit;

pub mod backup;
mod clients;
pub mod completions;
pub mod dashboard;
mod delivery;
pub mod doctor;
mod examples;
pub mod export;
pub mod fleet;
mod help;
pub mod init;
pub mod ledger;
mod parse;
pub mod reload;
pub mod resend;
pub mod rules;
pub mod service;
mod site;
#[cfg(test)]
mod tests;
mod users;

pub use delivery::{CheckArgs, VerifyArgs};
pub use parse::{VARIABLE_PREFIX, parse, variables};
pub use site::{JoinArgs, RefereeArgs, SiteCommand};
pub use users::{AddUserArgs, GroupCommand, SetUserArgs, UserCommand, replacement_list};

pub use clients::{ClientsArgs, KickArgs, RetainedArgs, SessionsArgs, SubscriptionsArgs};

/// An MQTT and Kafka broker for gateways that lose power and lose their uplink.
#[derive(Debug, Parser)]
#[command(name = "edge-broker", version, max_term_width = 100, after_help = examples::FIRST_STEPS)]
pub struct Cli {
    // These flags may come before the subcommand, and clap passes them on to it.
    #[command(flatten)]
    _common: Common,
    /// The command.
    #[command(subcommand)]
    pub command: Command,
}

/// The commands.
#[derive(Debug, Subcommand)]
pub enum Command {
    Init(init::InitArgs),
    /// Run the gateway.
    #[command(after_help = examples::SERVE)]
    Serve(ServeArgs),
    Service(service::ServiceArgs),
    /// Crash a temporary gateway, and check that nothing was lost.
    #[command(after_help = examples::DEMO)]
    Demo(DemoArgs),
    /// Check the configuration, or print every setting.
    #[command(after_help = examples::CHECK_CONFIG)]
    CheckConfig(CheckConfigArgs),
    Reload(reload::ReloadArgs),
    /// List, create, describe, change or delete topics.
    #[command(subcommand)]
    Topic(TopicCommand),
    /// Print the newest messages of a topic, then each new one.
    #[command(after_help = examples::TAIL)]
    Tail(TailArgs),
    /// Print the last message of each MQTT topic.
    #[command(after_help = examples::LAST)]
    Last(LastArgs),
    /// Store one message, as a device would.
    #[command(after_help = examples::PUBLISH)]
    Publish(PublishArgs),
    /// Show health, devices, backlog and disk space.
    #[command(after_help = examples::STATUS)]
    Status(StatusArgs),
    Dashboard(dashboard::DashboardArgs),
    Doctor(doctor::DoctorArgs),
    /// List lost and dropped messages, with the reasons.
    #[command(after_help = examples::LEDGER)]
    Ledger(ledger::LedgerArgs),
    /// Manage users, passwords and rights.
    #[command(subcommand)]
    User(UserCommand),
    /// Manage shared rights, and those of anonymous clients.
    #[command(subcommand)]
    Group(GroupCommand),
    /// List the connected MQTT clients with their traffic.
    #[command(after_help = examples::CLIENTS)]
    Clients(ClientsArgs),
    /// List persistent sessions and their queues.
    #[command(after_help = examples::SESSIONS)]
    Sessions(SessionsArgs),
    /// List the subscriptions of MQTT clients.
    #[command(after_help = examples::SUBSCRIPTIONS)]
    Subscriptions(SubscriptionsArgs),
    /// List or clear retained MQTT messages.
    #[command(after_help = examples::RETAINED)]
    Retained(RetainedArgs),
    /// Disconnect an MQTT client, and optionally delete its session.
    #[command(after_help = examples::KICK)]
    Kick(KickArgs),
    /// Add, list or revoke devices that run firmware-client.
    #[command(subcommand)]
    Device(DeviceCommand),
    /// Other names for uplink check, uplink retry and uplink letters.
    #[command(subcommand)]
    Central(CentralCommand),
    /// Check that forwarded messages arrived exactly once.
    #[command(after_help = delivery::VERIFY_HELP)]
    Verify(VerifyArgs),
    /// List, test and manage the uplinks.
    #[command(subcommand)]
    Uplink(UplinkCommand),
    /// List or test the rules that raise alarms, switch devices, or summarise messages.
    #[command(subcommand)]
    Rule(rules::RuleCommand),
    /// List all gateways that report to central, worst first.
    #[command(after_help = fleet::HELP)]
    Fleet(fleet::FleetArgs),
    /// Manage a site: two to five gateways that replicate one log.
    #[command(subcommand)]
    Site(SiteCommand),
    /// Run the tie-breaker for a site of two gateways.
    #[command(after_help = examples::REFEREE)]
    Referee(RefereeArgs),
    /// Create or renew TLS certificates.
    #[command(after_help = examples::CERTIFICATE)]
    Certificate(CertificateArgs),
    /// Import messages, or Mosquitto's configuration and sessions.
    #[command(subcommand)]
    Import(ImportCommand),
    Export(export::ExportArgs),
    Backup(backup::BackupArgs),
    Restore(backup::RestoreArgs),
    Completions(completions::CompletionsArgs),
}

/// Flags of every command.
#[derive(Debug, Clone, Default, Args)]
pub struct Common {
    /// Data folder of the gateway [default: storage.dir of the configuration]
    #[arg(long, global = true, value_name = "DIR")]
    pub data: Option<PathBuf>,
    /// Configuration file [default: $EDGE_BROKER_CONFIG, else /etc/edge-broker/edge-broker.toml,
    /// else built-in values]
    #[arg(long, global = true, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Print the result as JSON
    #[arg(long, global = true)]
    pub json: bool,
}

/// Flags of `serve`. They win over variables and the configuration file.
#[derive(Debug, Clone, Default, Args)]
pub struct ServeArgs {
    #[command(flatten)]
    pub common: Common,
    /// The variables of the environment that begin with [`VARIABLE_PREFIX`].
    #[arg(skip = variables())]
    pub variables: Vec<(String, OsString)>,
    /// Address for MQTT clients: localhost:1883 for this machine only, :1883 for every network
    /// [default: localhost:1883]
    #[arg(long, value_name = "ADDR")]
    pub mqtt: Option<String>,
    /// Address for devices with firmware-client: :7883 for every network, "" = off [default: off]
    #[arg(long, value_name = "ADDR")]
    pub device: Option<String>,
    /// Address for Kafka clients: localhost:9092 for this machine only, :9092 for every network,
    /// "" = off [default: localhost:9092]
    #[arg(long, value_name = "ADDR")]
    pub kafka: Option<String>,
    /// HTTP address for the dashboard, /metrics, /health, /ready and /status, "" = off
    /// [default: localhost:9883]
    #[arg(long, value_name = "ADDR")]
    pub admin: Option<String>,
    /// Bootstrap servers of the Kafka cluster to forward to. Topics that Kafka clients create are
    /// forwarded only if central.include names them
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    pub central: Vec<String>,
    /// MQTT broker to forward to, as in mqtts://broker.example.com:8883. A login goes into the
    /// configuration, where this uplink has the name "upstream"
    #[arg(long, value_name = "URL", value_delimiter = ',')]
    pub uplink: Vec<String>,
    /// Accept MQTT and Kafka clients without a user name from other machines, too
    #[arg(long)]
    pub allow_anonymous: bool,
    /// If the configuration file is wrong or missing, start with the last one that ran for a minute
    #[arg(long)]
    pub last_good: bool,
    /// Also print the node id, the state of the log and the budgets
    #[arg(short, long)]
    pub verbose: bool,
}

/// Flags of `check-config`.
#[derive(Debug, Clone, Args)]
pub struct CheckConfigArgs {
    #[command(flatten)]
    pub common: Common,
    /// File to check [default: the running gateway's, else the one that serve would read]
    #[arg(conflicts_with = "config")]
    pub file: Option<PathBuf>,
    /// Print every key with its value, its source and an explanation, as a valid configuration file
    #[arg(long)]
    pub effective: bool,
}

/// Commands about topics.
#[derive(Debug, Clone, Subcommand)]
pub enum TopicCommand {
    /// List the topics with their sizes, and whether they are forwarded to central.
    List {
        #[command(flatten)]
        common: Common,
        /// Include the gateway's internal topics, such as _retained
        #[arg(long)]
        all: bool,
    },
    /// Create a topic.
    #[command(after_help = examples::TOPIC_CREATE)]
    Create {
        #[command(flatten)]
        common: Common,
        /// Name, as in Kafka: letters, digits, '.', '_' and '-', at most 249
        name: String,
        /// Number of partitions [default: topics.partitions of the configuration]
        #[arg(long, value_name = "N")]
        partitions: Option<u32>,
        /// Settings of the topic; see below
        #[arg(value_name = "KEY=VALUE")]
        settings: Vec<String>,
    },
    /// Show the offsets, the forwarding progress and the settings of a topic.
    #[command(after_help = examples::TOPIC_DESCRIBE)]
    Describe {
        #[command(flatten)]
        common: Common,
        /// Name of the topic
        name: String,
    },
    /// Change settings of a topic.
    #[command(after_help = examples::TOPIC_SET)]
    Set {
        #[command(flatten)]
        common: Common,
        /// Name of the topic
        name: String,
        /// Settings of the topic; see below
        #[arg(value_name = "KEY=VALUE", required = true)]
        settings: Vec<String>,
    },
    /// Delete a topic and all messages in it; on a terminal it asks first.
    #[command(after_help = examples::TOPIC_DELETE)]
    Delete {
        #[command(flatten)]
        common: Common,
        /// Name of the topic
        name: String,
        /// Do not ask
        #[arg(long)]
        yes: bool,
    },
}

/// Flags of `tail`.
#[derive(Debug, Clone, Args)]
pub struct TailArgs {
    #[command(flatten)]
    pub common: Common,
    /// A topic, or an MQTT topic or filter such as 'home/#'
    #[arg(required_unless_present = "mqtt")]
    pub topic: Option<String>,
    /// Only messages whose MQTT topic matches, e.g. 'plant/+/temp'
    #[arg(long, value_name = "FILTER")]
    pub mqtt: Option<String>,
    /// Only this partition
    #[arg(short, long, value_name = "N", requires = "topic")]
    pub partition: Option<u32>,
    /// Start with the oldest message
    #[arg(long, conflicts_with_all = ["offset", "since"])]
    pub from_beginning: bool,
    /// Start at this offset; -5 = five before the end
    #[arg(
        short,
        long,
        value_name = "N",
        conflicts_with = "since",
        allow_hyphen_values = true
    )]
    pub offset: Option<i64>,
    /// Start this long ago or at this time, e.g. 10m, 1d, 2026-11-21T09:12 (UTC without a zone)
    #[arg(long, value_name = "TIME")]
    pub since: Option<String>,
    /// Stop after this many messages
    #[arg(short = 'n', value_name = "COUNT")]
    pub count: Option<u64>,
    /// Stop at the end instead of waiting for new messages
    #[arg(short = 'e', long = "exit")]
    pub exit_at_end: bool,
    /// Only messages with this key
    #[arg(long, value_name = "KEY")]
    pub key: Option<String>,
    /// csv, json, or a pattern: %t topic, %p partition, %o offset, %k key, %s payload,
    /// %T timestamp in ms, %h headers, %m MQTT topic, \n, \t
    #[arg(short, long, value_name = "FORMAT", conflicts_with = "json")]
    pub format: Option<String>,
}

/// Flags of `last`.
#[derive(Debug, Clone, Args)]
pub struct LastArgs {
    #[command(flatten)]
    pub common: Common,
    /// An MQTT topic or filter, such as 'plant/#'
    #[arg(default_value = "#")]
    pub filter: String,
}

/// Flags of `publish`.
#[derive(Debug, Clone, Args)]
pub struct PublishArgs {
    #[command(flatten)]
    pub common: Common,
    /// An MQTT topic if it contains a '/', otherwise the name of a topic
    pub topic: String,
    /// Payload; - reads it from standard input
    #[arg(allow_hyphen_values = true)]
    pub payload: String,
    /// Take TOPIC as an MQTT topic even without a '/'
    #[arg(long)]
    pub mqtt: bool,
    /// Retain the message; an empty payload clears the retained message
    #[arg(long)]
    pub retain: bool,
    /// Key of the record
    #[arg(short, long)]
    pub key: Option<String>,
    /// Header of the record; may be repeated
    #[arg(short = 'H', long = "header", value_name = "NAME=VALUE")]
    pub headers: Vec<String>,
    /// Partition [default: by the key]
    #[arg(short, long, value_name = "N")]
    pub partition: Option<u32>,
}

/// Flags of `status`.
#[derive(Debug, Clone, Args)]
pub struct StatusArgs {
    #[command(flatten)]
    pub common: Common,
    /// Show it again every two seconds, until Ctrl-C
    #[arg(short, long)]
    pub watch: bool,
    /// Also show the node id, log positions, latencies, disk wear and memory
    #[arg(short, long)]
    pub verbose: bool,
    /// For a health check: exit with 1 if the gateway hangs or is gone, and else with 0
    #[arg(long, conflicts_with = "watch")]
    pub alive: bool,
}

/// Commands about devices.
#[derive(Debug, Clone, Subcommand)]
pub enum DeviceCommand {
    /// Register a device and print the key for its firmware. The key is shown only once.
    #[command(after_help = examples::DEVICE_ADD)]
    Add {
        #[command(flatten)]
        common: Common,
        /// Name of the device: letters, digits, '.', '_' and '-', at most 32
        name: String,
        /// MQTT topics that it may write to and subscribe to [default: dev/NAME/#]
        #[arg(long, value_name = "FILTER")]
        allow: Vec<String>,
        /// Print nothing but the key, in this form
        #[arg(long, value_name = "FORMAT")]
        format: Option<KeyFormat>,
        /// Use this key, 32 hexadecimal digits, instead of a new one
        #[arg(long, value_name = "HEX")]
        key: Option<String>,
    },
    /// List the devices that may connect.
    List {
        #[command(flatten)]
        common: Common,
    },
    /// Print every frame exchanged with a device, including damaged ones.
    Watch {
        #[command(flatten)]
        common: Common,
        /// Name of the device; or a serial port such as /dev/ttyAMA0
        name: String,
    },
    /// Disconnect a device and invalidate its key.
    Revoke {
        #[command(flatten)]
        common: Common,
        /// Name of the device
        name: String,
        /// Do not ask on a terminal
        #[arg(long)]
        yes: bool,
    },
}

/// Forms of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum KeyFormat {
    /// An array of Rust.
    Rust,
    /// An array of C.
    C,
    /// 32 hexadecimal digits.
    Hex,
}

/// Brokers that can be replaced.
#[derive(Debug, Clone, Subcommand)]
pub enum ImportCommand {
    /// Translate a Mosquitto configuration, with its listeners, users, rights and bridges.
    #[command(after_help = examples::IMPORT_MOSQUITTO)]
    Mosquitto {
        #[command(flatten)]
        common: Common,
        /// Its configuration file
        #[arg(default_value = "/etc/mosquitto/mosquitto.conf")]
        file: PathBuf,
        /// Folder for the files with the passwords of bridges
        #[arg(long, value_name = "DIR", default_value = ".")]
        secrets: PathBuf,
    },
    /// Import Mosquitto's retained messages, sessions and queued messages into the running gateway.
    #[command(after_help = examples::IMPORT_MOSQUITTO_DB)]
    MosquittoDb(MosquittoDbArgs),
    Messages(export::ImportMessagesArgs),
}

/// Flags of `import mosquitto-db`.
#[derive(Debug, Clone, Args)]
pub struct MosquittoDbArgs {
    #[command(flatten)]
    pub common: Common,
    /// The database that Mosquitto wrote when it stopped
    #[arg(default_value = "/var/lib/mosquitto/mosquitto.db")]
    pub file: PathBuf,
    /// Import the file even if it may lack the newest messages, as after a kill of Mosquitto
    #[arg(long)]
    pub anyway: bool,
}

/// The subcommands of `uplink` that `central` has too.
#[derive(Debug, Clone, Subcommand)]
pub enum CentralCommand {
    /// Try every step to each uplink, and name the guarantee that results.
    #[command(after_help = delivery::CHECK_HELP)]
    Check(CheckArgs),
    /// Retry forwarding a topic that was parked because an uplink's server rejected it.
    #[command(after_help = examples::CENTRAL_RETRY)]
    Retry {
        #[command(flatten)]
        common: Common,
        /// Name of the topic on this gateway
        topic: String,
    },
    /// Show the dead letters: individual messages that a server rejected permanently.
    Letters {
        #[command(flatten)]
        common: Common,
        /// Mark them as seen, which clears the alarm letters.unseen
        #[arg(long)]
        seen: bool,
    },
}

/// Commands about uplinks.
#[derive(Debug, Clone, Subcommand)]
pub enum UplinkCommand {
    /// List the uplinks with their state and backlog.
    #[command(after_help = examples::UPLINK_LIST)]
    List(Common),
    #[command(flatten)]
    Shared(CentralCommand),
    /// Prepare the folder of an archive, on the disk that is mounted now.
    #[command(after_help = examples::UPLINK_INIT)]
    Init {
        #[command(flatten)]
        common: Common,
        /// Name of the uplink
        name: String,
    },
    /// Send the messages that wait for an uplink now, and return when it has them.
    #[command(after_help = examples::UPLINK_FLUSH)]
    Flush {
        #[command(flatten)]
        common: Common,
        /// Name of the uplink
        name: String,
    },
    /// Move the messages that block an uplink to the dead letters, so that the others go on.
    #[command(after_help = examples::UPLINK_SKIP)]
    Skip {
        #[command(flatten)]
        common: Common,
        /// Name of the uplink
        name: String,
        /// Only show which topics are blocked, and why
        #[arg(long)]
        dry_run: bool,
    },
    /// Send stored messages to an uplink again.
    #[command(after_help = resend::HELP)]
    Resend(resend::ResendArgs),
    /// Give up an uplink that has left the configuration, so that nothing waits for it any more.
    #[command(after_help = examples::UPLINK_FORGET)]
    Forget {
        #[command(flatten)]
        common: Common,
        /// Name of the uplink
        name: String,
        /// Give up only the messages of the alarm uplink.abandoned, and keep the uplink
        #[arg(long)]
        abandoned: bool,
        /// Do not ask, even if it lacks messages
        #[arg(long, short)]
        yes: bool,
    },
}

/// Flags of `certificate`.
#[derive(Debug, Clone, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct CertificateArgs {
    #[command(flatten)]
    pub common: Common,
    /// Folder of the files [default: tls in the data folder]
    #[arg(long, value_name = "DIR")]
    pub out: Option<PathBuf>,
    /// A further name or address by which clients reach this gateway; may be repeated
    #[arg(long = "name", value_name = "NAME")]
    pub names: Vec<String>,
    /// Use an RSA key, for devices that know no ECDSA, such as Tasmota; needs openssl
    #[arg(long)]
    pub rsa: bool,
    /// A certificate for somebody else.
    #[command(subcommand)]
    pub command: Option<CertificateCommand>,
}

/// Certificates for others than the gateway.
#[derive(Debug, Clone, Subcommand)]
pub enum CertificateCommand {
    /// Create a client certificate for the user NAME.
    #[command(after_help = examples::CERTIFICATE_CLIENT)]
    Client {
        #[command(flatten)]
        common: Common,
        /// Folder of the files [default: tls in the data folder]
        #[arg(long, value_name = "DIR")]
        out: Option<PathBuf>,
        /// Use an RSA key, for a device that knows no ECDSA; needs openssl
        #[arg(long)]
        rsa: bool,
        /// Name of the client: letters, digits, '.', '_' and '-', at most 64
        name: String,
    },
}

/// Prints clap's message, and returns the exit code: 64 for wrong usage, or 0 for help and version.
pub fn report_parse_error(error: &clap::Error) -> ExitCode {
    // If the terminal is closed, there is nowhere to report the failure.
    let _ = error.print();
    if error.use_stderr() {
        ExitCode::from(Exit::USAGE)
    } else {
        ExitCode::SUCCESS
    }
}
