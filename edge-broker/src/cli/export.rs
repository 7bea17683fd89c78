//! The flags of `export` and `import messages`.

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use formats::TimeUnit;

use super::Common;

const EXPORT: &str = "\
A TIME is an age such as 7d, a date, or a time such as 2026-11-21T09:12+01:00. Without a zone it
is UTC, and a date is its first moment. If the gateway is stopped, its data folder is read, and
left as it is. --archive needs only the configuration. The exit code is 74 if messages are missing.

Examples:
  edge-broker export mqtt > mqtt.jsonl                         # all messages of a topic
  edge-broker export --mqtt 'plant/+/temp' --since yesterday --until today --format csv > day.csv
  edge-broker export mqtt --unsent > /media/stick/gw7.jsonl    # those that an uplink lacks
  edge-broker export mqtt --data /mnt/card/var/lib/edge-broker > saved.jsonl
  edge-broker export mqtt --format flat > mqtt.jsonl           # for DuckDB, Spark or pandas
  edge-broker export mqtt --archive lake --since 90d > old.jsonl";

const IMPORT: &str = "\
The whole file is checked before the first message is stored. The gateway remembers how far a file
has come, so a second run stores only the rest. The messages are history, which subscribers get
only with --publish. The retention of their topic counts from now. The output of kcat -J and of
mosquitto_sub -F %j is read, too, and so are the objects of an archive.

Examples:
  edge-broker import messages gw7.jsonl --dry-run     # only check it
  edge-broker import messages gw7.jsonl               # into the topics that the lines name
  edge-broker import messages day.csv --topic replay  # all into one topic";

/// Write the messages of a topic as JSON lines or CSV.
#[derive(Debug, Clone, Args)]
#[command(after_help = EXPORT)]
pub struct ExportArgs {
    #[command(flatten)]
    pub common: Common,
    /// A topic, or an MQTT topic or filter such as 'home/#'
    #[arg(required_unless_present = "mqtt")]
    pub topic: Option<String>,
    /// Only messages whose MQTT topic matches, e.g. 'plant/+/temp'
    #[arg(long, value_name = "FILTER")]
    pub mqtt: Option<String>,
    /// Only messages of this time or later
    #[arg(long, value_name = "TIME")]
    pub since: Option<String>,
    /// Only messages before this time
    #[arg(long, value_name = "TIME")]
    pub until: Option<String>,
    /// Only messages that wait for an uplink
    #[arg(long)]
    pub unsent: bool,
    /// Read the archive of this uplink, and not the log
    #[arg(long, value_name = "NAME", conflicts_with = "unsent")]
    pub archive: Option<String>,
    /// With --archive: the site whose messages to read [default: site.name, or the only one]
    #[arg(long, value_name = "SITE", requires = "archive")]
    pub site: Option<String>,
    /// Format of the output
    #[arg(long, value_name = "FORMAT", default_value = "jsonl")]
    pub format: FileFormat,
    /// Begin CSV with a byte order mark, so that Excel reads it as UTF-8
    #[arg(long)]
    pub bom: bool,
}

/// Formats of a file with messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum FileFormat {
    /// One JSON object on each line, as tail --json prints it.
    Jsonl,
    /// A table for spreadsheets.
    Csv,
    /// The lines of an archive, in which each field has one type, for query engines.
    Flat,
}

/// Store messages that `export` has written, with their keys, headers and times.
#[derive(Debug, Clone, Args)]
#[command(after_help = IMPORT)]
pub struct ImportMessagesArgs {
    #[command(flatten)]
    pub common: Common,
    /// A file of JSON lines or CSV, also with gzip; - reads standard input
    pub file: PathBuf,
    /// Store all messages in this topic [default: the topic that each line names]
    #[arg(long, value_name = "NAME")]
    pub topic: Option<String>,
    /// Unit of the times that are numbers since 1970
    #[arg(long, value_name = "UNIT")]
    pub time_unit: Option<TimeUnit>,
    /// Store each message in the partition that its line names [default: by its key]
    #[arg(long)]
    pub keep_partitions: bool,
    /// Also deliver the messages to MQTT subscribers, devices and rules that publish, as new ones
    #[arg(long)]
    pub publish: bool,
    /// Store the messages once more, although this file has been imported
    #[arg(long)]
    pub again: bool,
    /// Check the file and its topics, and store nothing
    #[arg(long)]
    pub dry_run: bool,
}
