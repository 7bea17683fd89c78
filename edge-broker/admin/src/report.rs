//! The gateway's status report, as returned by `/status` and printed by `status --json`.
//!
//! These types are plain data, and unknown values are omitted. `parts` fills them in, and the
//! `status` command displays them. A test of the whole JSON structure keeps it stable.

use device_door::DeviceStats;
use edge_site::{LETTERS, LossCause, LostOffsets};
use host::failure::Exit;
use host::units::show_count;
pub use membership::api::Joining;
pub use mqtt_door::{AckTimes, MqttCounts};
use serde::{Deserialize, Serialize};
use uplink::LinkStatus;

/// A snapshot of the gateway's status.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Report {
    /// The overall health.
    pub verdict: Verdict,
    /// Version of the program.
    pub version: String,
    /// Process id.
    pub pid: u32,
    /// Name of the site.
    pub site: String,
    /// This gateway's name. Empty until the log is open, and until then only the verdict is
    /// meaningful.
    pub node: String,
    /// Seconds since the start of the process.
    pub up_s: u64,
    /// The wall-clock time at which the report was made.
    pub time_ms: i64,
    /// State of the wall clock.
    pub clock: Clock,
    /// The addresses that the doors are bound to.
    pub doors: Doors,
    /// The certificates of the listeners with TLS.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub certificates: Vec<Certificate>,
    /// The configuration file, and the last reload.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub config: Option<crate::config_state::ConfigState>,
    /// The last complete backup; none if there was none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<backup::LastBackup>,
    /// Clients and messages of the MQTT door.
    pub devices: Devices,
    /// Devices with `firmware-client`.
    #[serde(default)]
    pub device_door: DeviceStats,
    /// The devices' serial lines.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub serial_lines: Vec<device_door::SerialLine>,
    /// The ten users that have waited longest for their quotas, the longest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub throttled_users: Vec<ThrottledUser>,
    /// The site's log.
    pub log: Log,
    /// The progress of forwarding to central, if this gateway forwards.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub forward: Option<Forward>,
    /// All uplinks. If there are Kafka uplinks, one of them comes first, and `forward` and `link`
    /// describe it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub uplinks: Vec<Uplink>,
    /// The configured rules, and those that only have a cursor left in the log.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rules: Vec<Rule>,
    /// The gateways of the site. Empty if this is the only one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub members: Vec<Member>,
    /// While this gateway spools, the incoming messages per second. No topic counts them yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spool_in_per_s: Option<f64>,
    /// The site that this gateway is about to join.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub joining: Option<Joining>,
    /// The number of messages from before this gateway joined the site that have yet to reach the
    /// site's log.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub before_left: u64,
    /// Whether the gateway's previous log is being submitted to the site. It is set even before
    /// `before_left` has been counted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub brings: bool,
    /// The dead letters that have not been marked as seen, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub letters: Option<Letters>,
    /// The filesystem and what is written to it.
    pub disk: Disk,
    /// The traffic on the link to central, if there is such an uplink.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub link: Option<LinkStatus>,
    /// Memory of the process.
    pub memory: Memory,
    /// Topics by name.
    pub topics: Vec<Topic>,
    /// Alarms, worst first.
    pub alarms: Vec<Alarm>,
    /// Records that were lost or dropped before delivery.
    pub ledger: Ledger,
}

impl Report {
    /// The name to display: the site's name, or the host name if the site is only named after a
    /// node id.
    pub fn title(&self) -> String {
        // A site without a name keeps the id of its first gateway.
        let is_base32 = |byte| matches!(byte, b'a'..=b'z' | b'2'..=b'7');
        let looks_like_id = self.site.len() == self.node.len() && self.site.bytes().all(is_base32);
        match self.site == self.node || looks_like_id && !self.members.is_empty() {
            true => host::machine::host_name(),
            false => self.site.clone(),
        }
    }

    /// Whether there is an uplink other than `central`, in which case messages must say which
    /// uplink they mean.
    pub fn has_named_uplinks(&self) -> bool {
        self.uplinks
            .iter()
            .any(|one| one.name != edge_site::CENTRAL)
    }
}

fn is_zero(count: &u64) -> bool {
    *count == 0
}

/// A gateway of the site.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The gateway's name.
    pub name: String,
    /// Whether this is the gateway that made the report.
    pub is_self: bool,
    /// The gateway leads the site.
    pub leads: bool,
    /// Whether the gateway is a Raft voter. Otherwise it is still catching up with the log.
    pub votes: bool,
    /// The time since the last contact. `None` if there has been none since the reporting gateway
    /// started.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub silent_ms: Option<u64>,
    /// The number of log entries that the gateway lacks.
    pub behind: u64,
    /// Whether the gateway's spool holds messages that are not yet in the site's log.
    pub spools: bool,
    /// Whether the other gateways could continue automatically if this one failed now.
    #[serde(default)]
    pub may_fail: bool,
    /// The `HOST:PORT` addresses at which the other gateways reach this one.
    pub addresses: Vec<String>,
    /// The number of MQTT clients connected to the gateway. `None` if it has not reported recently.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mqtt_clients: Option<u64>,
    /// The devices that are connected to the device door of another gateway. Only the status record
    /// uses it.
    #[serde(skip)]
    pub door_devices: u64,
    /// The codes of the gateway's alarms, excluding purely informational ones.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub alarms: Vec<String>,
}

/// The gateway's health, in three degrees.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Degree {
    /// Nothing to do.
    #[default]
    Ok,
    /// Devices are served, but something needs a person's attention or time to recover.
    Degraded,
    /// Messages are not being stored.
    NotStoring,
}

impl Degree {
    /// The exit code of `status`, which is also the value of `edge_verdict`.
    pub fn code(self) -> u8 {
        match self {
            Degree::Ok => 0,
            Degree::Degraded => Exit::DEGRADED,
            Degree::NotStoring => Exit::NOT_STORING,
        }
    }
}

/// The gateway's overall health, with a short explanation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verdict {
    /// The gateway's health.
    pub degree: Degree,
    /// The cause and its consequences.
    pub text: String,
}

/// State of the wall clock.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Clock {
    /// Whether a time service has synchronised the clock. `None` if that is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub synced: Option<bool>,
    /// Whether the clock is synchronised, or at least later than the date of this build.
    pub trusted: bool,
}

/// The addresses that the doors are bound to, with their actual port numbers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Doors {
    /// MQTT.
    pub mqtt: Vec<String>,
    /// Devices with `firmware-client`.
    #[serde(default)]
    pub device: Vec<String>,
    /// Kafka clients.
    #[serde(default)]
    pub kafka: Vec<String>,
    /// The admin HTTP port.
    pub http: Vec<String>,
    /// The path of the admin socket. Empty if it could not be created in any folder.
    pub socket: String,
}

/// The certificate of a listener.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Certificate {
    /// The address of the listener.
    pub listener: String,
    /// The expiry time, in milliseconds since 1970.
    pub end_ms: i64,
}

/// Clients and messages of the MQTT door.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Devices {
    /// The number of connected clients.
    pub connected: u64,
    /// The number of persistent sessions, whether or not their client is connected.
    #[serde(default)]
    pub sessions: u64,
    /// The number of sessions whose client is disconnected.
    #[serde(default)]
    pub sessions_away: u64,
    /// The backlog of each shared subscription. Only exposed through `/metrics`.
    #[serde(skip)]
    pub shared_backlogs: Vec<(String, u64)>,
    /// The recent rate of incoming messages.
    pub in_per_s: f64,
    /// The counters since the start.
    #[serde(flatten)]
    pub counts: MqttCounts,
    /// The limits that clients have run into since startup. The gateway's log output names the
    /// clients.
    #[serde(default)]
    pub limits: Vec<LimitReached>,
    /// The recent median time from reading a publish to writing its acknowledgement.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ack_us_p50: Option<u64>,
    /// The 99th percentile of the acknowledgement time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ack_us_p99: Option<u64>,
    /// A histogram of the acknowledgement times since startup. Only exposed through `/metrics`.
    #[serde(skip)]
    pub ack_times: AckTimes,
}

/// A user that had to wait for its quota since the start.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ThrottledUser {
    /// The user's name. `None` stands for all anonymous clients.
    pub user: Option<String>,
    /// The time for which any of its connections waited.
    #[serde(flatten)]
    pub throttled: door::accounts::Throttled,
}

/// A limit that has caused refusals.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LimitReached {
    /// The limit's configuration key. For a refused login or a missing right, the command that
    /// would fix it.
    pub key: String,
    /// The number of refusals.
    pub count: u64,
}

/// The site's log.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Log {
    /// The index of the last entry.
    pub end: u64,
    /// The index of the last entry that is synced to disk.
    pub durable: u64,
    /// The index of the last committed entry.
    pub committed: u64,
    /// Bytes of all files of the store.
    pub bytes_used: u64,
    /// The limit on the log's size.
    pub bytes_max: u64,
    /// The bytes of the log that must be retained. The rest can safely be deleted to free space.
    #[serde(default)]
    pub bytes_kept: u64,
    /// Slices on disk.
    pub slices: u64,
    /// Age of the oldest record.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub oldest_age_ms: Option<u64>,
    /// The recent median duration of an fdatasync.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sync_us_p50: Option<u64>,
    /// The 99th percentile of the sync time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sync_us_p99: Option<u64>,
    /// Commits since the start, one sync each.
    pub commits: u64,
    /// The number of records in those commits.
    pub records: u64,
    /// Bytes received that are not yet on disk.
    pub queue_bytes: u64,
    /// The limit on the queued bytes.
    pub queue_bytes_max: u64,
    /// Whether the store was shut down cleanly before this start.
    pub opened_clean: bool,
    /// How long opening took.
    pub opened_in_ms: u64,
}

/// One uplink.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Uplink {
    /// The uplink's name.
    pub name: String,
    /// The kind of uplink, such as `kafka` or `mqtt`.
    pub protocol: String,
    /// The server's addresses. Empty if the uplink is not in this gateway's configuration.
    pub addresses: Vec<String>,
    /// The number of records that the server does not have yet.
    pub waiting: u64,
    /// The age of the oldest waiting record.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub oldest_age_ms: Option<u64>,
    /// The uplink's progress, or `None` unless this gateway runs it now.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub forward: Option<Forward>,
    /// The uplink's progress at the gateway that runs it, if that is another one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at_leader: Option<Forward>,
    /// The traffic on the uplink's connections.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub link: Option<LinkStatus>,
    /// The topics that the uplink forwards.
    pub topics: Vec<UplinkTopic>,
    /// Informational notes about the uplink that are not faults.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    /// Counts of the commands fetched through this uplink. `None` if it does not fetch commands.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commands: Option<cloud_sync::CommandCounts>,
    /// The uplink's certificates and tokens that have a known expiry time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub credentials: Vec<Credential>,
}

/// A certificate or token of an uplink.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Credential {
    /// The configuration key that names the file, such as `tls.cert_file`.
    pub key: String,
    /// The expiry time, in milliseconds since 1970.
    pub end_ms: i64,
}

/// One rule.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rule {
    /// The rule's name.
    pub name: String,
    /// The input topic. Empty if the rule is not in this gateway's configuration.
    pub from: String,
    /// The output topic.
    pub to: String,
    /// The expression for the output's MQTT topic, if the rule publishes.
    #[serde(default)]
    pub publish: String,
    /// The number of messages that the rule has not finished processing, including those in open
    /// windows.
    pub waiting: u64,
    /// The rule's counters on this gateway since startup.
    #[serde(flatten)]
    pub counts: rules::Counts,
    /// Warnings about the rule.
    #[serde(flatten)]
    pub review: rules::Review,
}

impl Uplink {
    /// Returns the uplink's progress at whichever gateway runs it.
    pub fn progress(&self) -> Option<&Forward> {
        self.forward.as_ref().or(self.at_leader.as_ref())
    }

    /// Whether the uplink has a cursor in the log, but is not in this gateway's configuration.
    pub fn is_missing(&self) -> bool {
        self.addresses.is_empty()
    }
}

/// A topic as one uplink sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UplinkTopic {
    /// The topic's name on this gateway.
    pub name: String,
    /// The topic's name at the server.
    pub remote_topic: String,
    /// Records that the server does not have yet.
    pub waiting: u64,
    /// `idle`, `waiting`, `sending`, `held-up` or `parked`.
    pub state: String,
    /// Why the topic is parked or waits.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// How long the topic has been parked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parked_ms: Option<u64>,
}

/// The progress of an uplink.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Forward {
    /// Whether the server is reachable.
    pub reachable: bool,
    /// How long the uplink has been in its current state, either fully working or failing.
    pub since_ms: u64,
    /// The current delivery guarantee, such as `exactly-once` or `at-least-once`.
    pub guarantee: String,
    /// Records acknowledged by central since the start.
    pub forwarded: u64,
    /// The number of records waiting to be forwarded.
    pub waiting: u64,
    /// The recent rate of forwarded records.
    pub out_per_s: f64,
    /// Age of the oldest record that waits.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub oldest_age_ms: Option<u64>,
    /// The time until the next retry. `None` while one is under way.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_try_ms: Option<u64>,
    /// Records that went to `_dead_letter` since the start.
    pub dead_lettered: u64,
    /// Records that were sent again since the start, without proof that the server lacked them.
    #[serde(default)]
    pub perhaps_twice: u64,
}

/// The records in `_dead_letter` that have not been marked as seen.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Letters {
    /// The number of unseen dead letters, including those that retention has since deleted.
    pub unseen: u64,
    /// The approximate time of the oldest unseen dead letter.
    pub since_ms: i64,
    /// The original position of the newest dead letter, and why central rejected it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub newest: Option<String>,
}

/// The filesystem and what is written to it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Disk {
    /// The free space on the filesystem.
    pub free_bytes: u64,
    /// The size of the filesystem.
    pub bytes: u64,
    /// The free space that the log leaves for the rest of the machine.
    pub free_bytes_min: u64,
    /// The bytes that the store has written since startup.
    pub written_bytes: u64,
    /// The size of the message values among those writes, as they were received.
    pub payload_bytes: u64,
    /// The average write rate since startup.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub written_bytes_per_day: Option<u64>,
    /// `wear_gb_per_day` as bytes. 0 means no budget.
    pub written_bytes_per_day_max: u64,
    /// The wear budget as text, with the reason for it.
    pub wear_budget: String,
    /// The part of the wear budget that may be written immediately. Commits are delayed while it is
    /// negative. `None` if there is no budget.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wear_left_bytes: Option<i64>,
    /// How long the free space lasts at the rate of the last hour.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub room_s: Option<u64>,
    /// The minimum time until retention deletes a message that the log is holding for an uplink.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention_s: Option<u64>,
}

/// Memory of the process.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Memory {
    /// The resident set size. `None` if the kernel does not report it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resident_bytes: Option<u64>,
    /// Bytes in all big buffers.
    pub buffers_bytes: u64,
    /// The limit on `buffers_bytes`, from `memory.bytes_max`.
    pub bytes_max: u64,
}

/// One topic.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Topic {
    /// Name.
    pub name: String,
    /// The recent rate of incoming records.
    pub in_per_s: f64,
    /// The total size of the topic's batches.
    pub stored_bytes: u64,
    /// Records that central does not have.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waiting: Option<u64>,
    /// The topic's name at central.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub central_topic: Option<String>,
    /// `local`, `idle`, `waiting`, `sending`, `held-up` or `parked`.
    pub state: String,
    /// Why the topic is parked or waits.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// How long the topic has been parked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parked_ms: Option<u64>,
    /// The offsets of each partition.
    pub partitions: Vec<Partition>,
}

/// The offsets of one partition: start ≤ forwarded ≤ committed end ≤ end.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Partition {
    /// The partition index.
    pub partition: u32,
    /// The log start offset.
    pub start: i64,
    /// First offset that readers may not see yet.
    pub committed_end: i64,
    /// The next offset to be assigned.
    pub end: i64,
    /// First offset that central does not have.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub forwarded: Option<i64>,
    /// First offset that Kafka consumers can read, if an archive serves some before `start`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub archive_start: Option<i64>,
}

/// An ongoing condition that an operator should know about.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alarm {
    /// The alarm code, as listed in the documentation.
    pub code: String,
    /// The subject of the alarm, such as a topic, gateway or listener. Empty if there is none.
    #[serde(default)]
    pub about: String,
    /// The uplink that the alarm concerns. Empty if there is none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub uplink: String,
    /// The leader's name if the alarm was relayed from it. Empty for this gateway's own alarms.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub gateway: String,
    /// The wall-clock time at which the alarm began.
    pub since_ms: i64,
    /// A description of the cause.
    pub message: String,
    /// The number of consecutive failures, or 0 if they are not counted.
    #[serde(default)]
    pub tries: u64,
    /// The remedy, or an empty string if there is nothing to do.
    pub fix: String,
}

impl Alarm {
    /// Creates an alarm without a subject.
    pub fn new(
        code: impl AsRef<str>,
        since_ms: i64,
        message: impl Into<String>,
        fix: impl Into<String>,
    ) -> Alarm {
        Alarm {
            code: code.as_ref().to_owned(),
            since_ms,
            message: message.into(),
            fix: fix.into(),
            ..Alarm::default()
        }
    }

    /// Returns this alarm with one topic, gateway or listener as its subject.
    pub(crate) fn about(mut self, name: &str) -> Alarm {
        self.about = name.to_owned();
        self
    }

    /// The message, followed by the number of tries if there was more than one.
    pub fn text(&self) -> String {
        match self.tries {
            0 | 1 => self.message.clone(),
            tries => format!("{}, {} tries", self.message, show_count(tries)),
        }
    }
}

/// Counts of the records that were lost or dropped before delivery.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ledger {
    /// The number of records lost through disk damage, or because they could not be decoded.
    pub lost: u64,
    /// The number of records dropped because of a limit or a setting.
    pub shed: u64,
    /// The messages among `shed` that retention deleted before an uplink had them.
    #[serde(default)]
    pub expired_unsent: u64,
    /// The counts by cause and topic.
    pub entries: Vec<LedgerEntry>,
    /// Which records the disk lost; the oldest may be left out.
    pub lost_offsets: Vec<LostOffsets>,
}

/// One line of the ledger.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LedgerEntry {
    /// The cause, as named in the metrics.
    pub cause: String,
    /// A human-readable description of the cause.
    pub words: String,
    /// Whether the drops follow from the operator's choices: retention, expiry, a deletion or
    /// access rights.
    #[serde(default)]
    pub chosen: bool,
    /// The affected topic. Empty if there is none.
    pub topic: String,
    /// The uplink that missed the records. Empty for `central`, and for all other readers.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub uplink: String,
    /// The number of records.
    pub count: u64,
    /// The site time of the first loss.
    pub first_ms: i64,
    /// The site time of the last loss.
    pub last_ms: i64,
}

impl Ledger {
    /// Adds an entry, and updates the totals.
    pub fn push(&mut self, entry: LedgerEntry) {
        let by_damage = [LossCause::DiskLoss, LossCause::Undecodable].map(LossCause::as_str);
        match by_damage.contains(&&*entry.cause) {
            true => self.lost += entry.count,
            false => self.shed += entry.count,
        }
        if entry.is_expired_unsent() {
            self.expired_unsent += entry.count;
        }
        self.entries.push(entry);
    }
}

impl LedgerEntry {
    /// Whether retention deleted these messages before an uplink had them.
    pub fn is_expired_unsent(&self) -> bool {
        let is_rule = rules::rule_name(&self.uplink) != self.uplink;
        self.cause == LossCause::Retention.as_str() && self.topic != LETTERS && !is_rule
    }
}
