//! The gateway's report about itself: the shape of `/status` and of `status --json`.
//!
//! Plain data; a figure that is not known is left out, never invented. Filled by `parts`, shown by
//! the `status` command, kept stable by a test of the whole shape.

pub use bridge::{AckTimes, MqttCounts};
use cloud_sync::LinkStatus;
use device_door::DeviceStats;
use edge_site::{LETTERS, LossCause, LostOffsets};
use host::failure::Exit;
use host::units::show_count;
pub use membership::api::Joining;
use serde::{Deserialize, Serialize};

/// Everything at one moment.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Report {
    /// One word and one sentence.
    pub verdict: Verdict,
    /// Version of the program.
    pub version: String,
    /// Process id.
    pub pid: u32,
    /// Name of the site.
    pub site: String,
    /// This gateway; "" until its log is open, when nothing but the verdict is known.
    pub node: String,
    /// Seconds since the start of the process.
    pub up_s: u64,
    /// Wall clock when this was gathered.
    pub time_ms: i64,
    /// State of the wall clock.
    pub clock: Clock,
    /// Real addresses of the doors.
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
    /// Forwarding; none where nothing is forwarded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub forward: Option<Forward>,
    /// Every uplink. If any sends to Kafka, the first does, and `forward` and `link` are its own.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub uplinks: Vec<Uplink>,
    /// The rules of the configuration, and those that only the log has.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rules: Vec<Rule>,
    /// The gateways of the site; none where this one is alone.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub members: Vec<Member>,
    /// Messages in a second that its clients send while it spools, which no topic counts yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spool_in_per_s: Option<f64>,
    /// The site that this gateway is about to join.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub joining: Option<Joining>,
    /// Messages of before it joined that are on their way into the site's log.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub before_left: u64,
    /// The gateway's previous log is being submitted, also while its messages are not counted yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub brings: bool,
    /// Records that central refused and nobody has seen. `None` means that there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub letters: Option<Letters>,
    /// The filesystem and what is written to it.
    pub disk: Disk,
    /// Bytes to central; none where nothing is forwarded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub link: Option<LinkStatus>,
    /// Memory of the process.
    pub memory: Memory,
    /// Topics by name.
    pub topics: Vec<Topic>,
    /// Alarms, worst first.
    pub alarms: Vec<Alarm>,
    /// Records that went without having been delivered.
    pub ledger: Ledger,
}

impl Report {
    /// The name for people: that of the site, or of this machine if the site has only a node id.
    pub fn title(&self) -> String {
        // A site without a name keeps the id of its first gateway.
        let is_of_id = |byte| matches!(byte, b'a'..=b'z' | b'2'..=b'7');
        let is_like_id = self.site.len() == self.node.len() && self.site.bytes().all(is_of_id);
        match self.site == self.node || is_like_id && !self.members.is_empty() {
            true => host::machine::host_name(),
            false => self.site.clone(),
        }
    }

    /// Whether there is an uplink other than `central`, so that texts have to name them.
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
    /// The gateway is the one that reports.
    pub is_self: bool,
    /// The gateway leads the site.
    pub leads: bool,
    /// The gateway decides with the others; else it still copies the log.
    pub votes: bool,
    /// The time since the member was last heard. `None` means not since this gateway's start.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub silent_ms: Option<u64>,
    /// Writes to the log that it lacks.
    pub behind: u64,
    /// The gateway keeps messages that the site does not have yet.
    pub spools: bool,
    /// If the member dies now, the others go on by themselves.
    #[serde(default)]
    pub may_fail: bool,
    /// `HOST:PORT` for the other gateways.
    pub addresses: Vec<String>,
    /// The MQTT clients that are connected to it; none if it has not said so lately.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mqtt_clients: Option<u64>,
    /// The codes of its alarms, without notes.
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

/// One word and one sentence.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verdict {
    /// The gateway's health.
    pub degree: Degree,
    /// Why, and what follows.
    pub text: String,
}

/// State of the wall clock.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Clock {
    /// A time service says it is right; none where nobody knows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub synced: Option<bool>,
    /// Synced, or past the date of this build.
    pub trusted: bool,
}

/// Real addresses of the doors, ports filled in.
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
    /// Read-only HTTP.
    pub http: Vec<String>,
    /// Path of the admin socket; "" where no folder takes it.
    pub socket: String,
}

/// The certificate of a listener.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Certificate {
    /// The address of the listener.
    pub listener: String,
    /// The end of its validity, in milliseconds since 1970.
    pub end_ms: i64,
}

/// Clients and messages of the MQTT door.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Devices {
    /// Connected now.
    pub connected: u64,
    /// Sessions that are kept, of connected clients and of others.
    #[serde(default)]
    pub sessions: u64,
    /// The sessions whose client is away.
    #[serde(default)]
    pub sessions_away: u64,
    /// The messages that wait for each shared subscription. Only `/metrics` sends them.
    #[serde(skip)]
    pub shared_backlogs: Vec<(String, u64)>,
    /// Messages in a second, lately.
    pub in_per_s: f64,
    /// The counters since the start.
    #[serde(flatten)]
    pub counts: MqttCounts,
    /// Settings that refused something to a client since the start; the log names the clients.
    #[serde(default)]
    pub limits: Vec<LimitReached>,
    /// From a publish read to its acknowledgement written, median of the newest.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ack_us_p50: Option<u64>,
    /// The 99th percentile of the acknowledgement time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ack_us_p99: Option<u64>,
    /// The acknowledgement times since the start, as a histogram. Only `/metrics` sends it.
    #[serde(skip)]
    pub ack_times: AckTimes,
}

/// A user that had to wait for its quota since the start.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ThrottledUser {
    /// The user's name; none for the clients without one.
    pub user: Option<String>,
    /// The time for which any of its connections waited.
    #[serde(flatten)]
    pub throttled: door::accounts::Throttled,
}

/// A setting that refused something.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LimitReached {
    /// The limit's key in the configuration. For a login or a right, it is the command that changes
    /// that.
    pub key: String,
    /// How often.
    pub count: u64,
}

/// The site's log.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Log {
    /// Last index.
    pub end: u64,
    /// Synced up to here.
    pub durable: u64,
    /// Committed up to here.
    pub committed: u64,
    /// Bytes of all files of the store.
    pub bytes_used: u64,
    /// The limit on the log's size.
    pub bytes_max: u64,
    /// The bytes of the log that must stay. All others can safely give way to new records.
    #[serde(default)]
    pub bytes_kept: u64,
    /// Slices on disk.
    pub slices: u64,
    /// Age of the oldest record.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub oldest_age_ms: Option<u64>,
    /// One fdatasync, median of the newest.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sync_us_p50: Option<u64>,
    /// The 99th percentile of the sync time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sync_us_p99: Option<u64>,
    /// Commits since the start, one sync each.
    pub commits: u64,
    /// Records in them.
    pub records: u64,
    /// Bytes received that are not yet on disk.
    pub queue_bytes: u64,
    /// The limit on the queued bytes.
    pub queue_bytes_max: u64,
    /// Whether the store was stopped in order before this start.
    pub opened_clean: bool,
    /// How long opening took.
    pub opened_in_ms: u64,
}

/// One uplink.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Uplink {
    /// The uplink's name.
    pub name: String,
    /// `kafka` or `mqtt`.
    pub protocol: String,
    /// The addresses of its server; empty if it is not in this gateway's configuration.
    pub addresses: Vec<String>,
    /// Records that its server does not have yet.
    pub waiting: u64,
    /// Age of the oldest of them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub oldest_age_ms: Option<u64>,
    /// The uplink's progress, or `None` unless this gateway runs it now.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub forward: Option<Forward>,
    /// The uplink's progress at the gateway that runs it, if that is another one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at_leader: Option<Forward>,
    /// The bytes on its link.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub link: Option<LinkStatus>,
    /// The topics that it takes.
    pub topics: Vec<UplinkTopic>,
    /// Facts about the uplink that are worth knowing, but are no faults.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    /// The commands that this gateway has fetched by it; none if it fetches none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commands: Option<cloud_sync::CommandCounts>,
    /// The uplink's certificates and tokens that have a known end.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub credentials: Vec<Credential>,
}

/// A certificate or token of an uplink.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Credential {
    /// The key that names its file, such as `tls.cert_file`.
    pub key: String,
    /// The end of its validity, in milliseconds since 1970.
    pub end_ms: i64,
}

/// One rule.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rule {
    /// The rule's name.
    pub name: String,
    /// The topic that it reads; "" if it is not in this gateway's configuration.
    pub from: String,
    /// The topic that it writes.
    pub to: String,
    /// The expression for the MQTT topic of its output, if it publishes.
    #[serde(default)]
    pub publish: String,
    /// Messages that the rule has not used up yet, including those in open windows.
    pub waiting: u64,
    /// The rule's work at this gateway since the start.
    #[serde(flatten)]
    pub counts: rules::Counts,
    /// The doubts about it.
    #[serde(flatten)]
    pub review: rules::Review,
}

impl Uplink {
    /// Returns the uplink's progress at whichever gateway runs it.
    pub fn progress(&self) -> Option<&Forward> {
        self.forward.as_ref().or(self.at_leader.as_ref())
    }

    /// Whether the log knows it, but this gateway's configuration does not.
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
    /// For how long it has been parked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parked_ms: Option<u64>,
}

/// The progress of an uplink.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Forward {
    /// Central answers.
    pub reachable: bool,
    /// For how long everything has gone, or something has not.
    pub since_ms: u64,
    /// The promise for records that are sent now, such as `exactly-once` or `at-least-once`.
    pub guarantee: String,
    /// Records acknowledged by central since the start.
    pub forwarded: u64,
    /// Records that wait.
    pub waiting: u64,
    /// Records in a second, lately.
    pub out_per_s: f64,
    /// Age of the oldest record that waits.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub oldest_age_ms: Option<u64>,
    /// Until the next try.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_try_ms: Option<u64>,
    /// Records that went to `_dead_letter` since the start.
    pub dead_lettered: u64,
    /// Records that were sent again since the start, without proof that the server lacked them.
    #[serde(default)]
    pub perhaps_twice: u64,
}

/// Records in `_dead_letter` that nobody has seen.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Letters {
    /// How many, also if some went by retention meanwhile.
    pub unseen: u64,
    /// About since when.
    pub since_ms: i64,
    /// Place of the newest record, and why central refused it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub newest: Option<String>,
}

/// The filesystem and what is written to it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Disk {
    /// Free.
    pub free_bytes: u64,
    /// Size.
    pub bytes: u64,
    /// Left to the rest of the machine.
    pub free_bytes_min: u64,
    /// Written by the store since the start.
    pub written_bytes: u64,
    /// Of which payload: values of messages, as they came.
    pub payload_bytes: u64,
    /// Written a day at the rate since the start.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub written_bytes_per_day: Option<u64>,
    /// `wear_gb_per_day` as bytes. 0 means no budget.
    pub written_bytes_per_day_max: u64,
    /// The wear budget as text, with the reason for it.
    pub wear_budget: String,
    /// Bytes of it that may be written at once; below 0, commits wait. None without a budget.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wear_left_bytes: Option<i64>,
    /// How long the free space lasts at the rate of the last hour.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub room_s: Option<u64>,
    /// How long it is at least until retention deletes a message that a holding uplink lacks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention_s: Option<u64>,
}

/// Memory of the process.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Memory {
    /// Resident, as the kernel counts it; none where it does not say.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resident_bytes: Option<u64>,
    /// Bytes in all big buffers.
    pub buffers_bytes: u64,
    /// `memory.bytes_max`: the most they may.
    pub bytes_max: u64,
}

/// One topic.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Topic {
    /// Name.
    pub name: String,
    /// Records in a second, lately.
    pub in_per_s: f64,
    /// Bytes of its batches.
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
    /// For how long it has been parked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parked_ms: Option<u64>,
    /// Marks by partition.
    pub partitions: Vec<Partition>,
}

/// Marks of one partition: start ≤ forwarded ≤ committed end ≤ end.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Partition {
    /// Number.
    pub partition: u32,
    /// First offset there is.
    pub start: i64,
    /// First offset that readers may not see yet.
    pub committed_end: i64,
    /// First offset not given away.
    pub end: i64,
    /// First offset that central does not have.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub forwarded: Option<i64>,
    /// First offset that Kafka consumers can read, if an archive serves some before `start`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub archive_start: Option<i64>,
}

/// Something a person should know, until it is over.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alarm {
    /// Name as in the documentation.
    pub code: String,
    /// The topic the alarm is about; "" where it is about no topic.
    #[serde(default)]
    pub about: String,
    /// The uplink that it belongs to; "" where it belongs to none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub uplink: String,
    /// The leader that has raised it; "" if this gateway has.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub gateway: String,
    /// Wall clock when it began.
    pub since_ms: i64,
    /// The cause in words.
    pub message: String,
    /// Failures since it last worked; 0 where nobody counts them.
    #[serde(default)]
    pub tries: u64,
    /// The remedy, or an empty string if there is nothing to do.
    pub fix: String,
}

impl Alarm {
    /// An alarm about no topic.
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

    /// The message with the number of tries, from the second on.
    pub fn text(&self) -> String {
        match self.tries {
            0 | 1 => self.message.clone(),
            tries => format!("{}, {} tries", self.message, show_count(tries)),
        }
    }
}

/// Records that went without having been delivered.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ledger {
    /// By a disk that lost them.
    pub lost: u64,
    /// By a limit or a setting.
    pub shed: u64,
    /// The messages among `shed` that retention deleted before an uplink had them.
    #[serde(default)]
    pub expired_unsent: u64,
    /// By cause and topic.
    pub entries: Vec<LedgerEntry>,
    /// Which records the disk lost; the oldest may be left out.
    pub lost_offsets: Vec<LostOffsets>,
}

/// One line of the ledger.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LedgerEntry {
    /// Why, by its name in metrics.
    pub cause: String,
    /// The entry as human-readable text.
    pub words: String,
    /// The operator chose such drops: by retention, expiry, a deletion or rights.
    #[serde(default)]
    pub chosen: bool,
    /// Of which topic; "" where none is concerned.
    pub topic: String,
    /// The uplink that missed them; "" for `central`, and for all other readers.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub uplink: String,
    /// How many.
    pub count: u64,
    /// Site time of the first.
    pub first_ms: i64,
    /// Site time of the last.
    pub last_ms: i64,
}

impl Ledger {
    /// Adds a line, and its count to the sums.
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
        let is_of_rule = rules::rule_name(&self.uplink) != self.uplink;
        self.cause == LossCause::Retention.as_str() && self.topic != LETTERS && !is_of_rule
    }
}
