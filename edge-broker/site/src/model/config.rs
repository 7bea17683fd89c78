//! The settings of a site: the `[storage]`, `[topics]` and `[memory]` sections of the configuration
//! file, and the values derived from them.
//!
//! These settings are defined only here. The application reads the file and resolves "auto".

use std::path::PathBuf;

use edge_log::StoreConfig;
use kafka_wire::Compression;

use crate::model::clock::ClockTrust;
use crate::model::cursor::{CursorConfig, CursorKind, CursorStart};
use crate::model::level::Level;
use crate::model::memory::{MemoryShares, MemoryShortage};
use crate::model::resend::Selections;
use crate::model::topics::{CleanupPolicy, MESSAGE_BYTES, PARTITIONS_MAX, TopicConfig, WhenFull};

const KIB: i64 = 1 << 10;
const MIB: i64 = 1 << 20;
const TIB: i64 = 1 << 40;
const DAY_MS: i64 = 86_400_000;

settings::settings! {
    /// The `[storage]` section. `None` stands for "auto", which the application resolves according
    /// to the disk.
    pub struct StorageSettings {
        dir: PathBuf = "auto".into(), Text,
            "The folder that holds all data. \"auto\" means $STATE_DIRECTORY, which systemd sets. \
             Without that variable, it means /var/lib/edge-broker for root, and \
             ~/.local/state/edge-broker for other users.", needs restart;
        #[serde(with = "settings::size")]
        bytes_max: Option<u64> = None, BytesAuto(4 * MIB, 64 * TIB),
            "The disk space that the log may take. \"auto\" means 25 % of the filesystem, but at \
             most 8GiB.";
        #[serde(with = "settings::size")]
        free_bytes_min: Option<u64> = None, BytesAuto(0, TIB),
            "The disk space that the gateway leaves free for other programs. \"auto\" means 5 % of \
             the filesystem, but at most 512MiB, and lets a small log use a part of that.",
            needs restart;
        #[serde(with = "settings::text")]
        when_full: WhenFull = WhenFull::DropOldest, Choice(WhenFull::NAMES),
            "What happens when the log is full. \"drop-oldest\" deletes the oldest messages and \
             counts them. \"refuse\" accepts no new messages. A route can override this for its \
             topic.";
        compacted_percent_max: u64 = 25, Int(1, 40),
            "The percentage of bytes_max that compacted topics and retained messages may take. \
             Above it, their messages are refused if they have a new key.", needs restart;
        #[serde(with = "settings::number")]
        wear_gb_per_day: Option<f64> = None, NumberAuto(0.0, 100_000.0),
            "The gigabytes that may be written to the disk in a day, to make an SD card last \
             longer. Once they are used up, messages wait for up to commit_interval_ms_max, so \
             that more of them share a write. 0 means no limit. \"auto\" means 20 on SD cards and \
             eMMC, and no limit on other disks.";
        commit_interval_ms_max: u64 = 50, Int(0, 60_000),
            "The longest time that a message waits so that it can be written to disk together with \
             others.", needs restart;
        commit_interval_ms_relaxed: u64 = 1000, Int(0, 60_000),
            "The longest time that messages wait to be written to disk if all of them have QoS \
             0.", needs restart;
        #[serde(with = "settings::size")]
        commit_bytes_max: usize = 128 << 10, Bytes(KIB, MIB),
            "Waiting messages are written to disk as soon as they add up to this \
             size.", needs restart;
        #[serde(with = "settings::text")]
        compression: Compression = Compression::Lz4, Choice(&["none", "lz4", "zstd"]),
            "How messages are compressed on disk: \"none\", \"lz4\" or \"zstd\".", needs restart;
        #[serde(with = "settings::size")]
        queue_bytes_max: usize = 16 << 20, Bytes(2 * MIB, 1024 * MIB),
            "The memory for messages that have been received but are not on disk yet. When it is \
             full, clients have to wait.", needs restart;
        #[serde(with = "settings::size")]
        slice_bytes: u64 = StoreConfig::default().slice_bytes, Bytes(MIB, 64 * MIB),
            "The log is stored in segments, called slices, of this size. It can be from 1MiB to \
             64MiB.", needs restart;
        slices_open_max: usize = StoreConfig::default().slices_open_max, Int(2, 64),
            "The number of older slices whose files are kept open for readers.", needs restart;
        #[serde(with = "settings::size")]
        cache_bytes: u64 = StoreConfig::default().cache_bytes, Bytes(MIB, 64 * MIB),
            "The memory that the storage engine, sled, may use to cache the newest \
             slice.", needs restart;
        #[serde(with = "settings::size")]
        raft_window_bytes: u64 = StoreConfig::default().raft_window_bytes,
            Bytes(16 * MIB, 4096 * MIB),
            "This much of the newest part of the log is kept unchanged, so that other gateways of \
             the site can catch up from it. Twice a day, the part that all gateways already have \
             is cleaned up.", needs restart;
        #[serde(with = "settings::size")]
        raft_memory_bytes_max: usize = 8 << 20, Bytes(2 * MIB, 256 * MIB),
            "This much of the newest part of the log is also held in memory.", needs restart;
        allow_volatile: bool = false, Bool,
            "The gateway raises an alarm if dir is on a filesystem in memory, because a power cut \
             would lose every message. Set this to true to turn that alarm off.";
    }
}

settings::settings! {
    /// The `[topics]` section.
    pub struct TopicsSettings {
        partitions: u32 = 1, Int(1, PARTITIONS_MAX as i64),
            "The number of partitions of a new topic, unless edge-broker topic create is given \
             another number.";
        auto_create: bool = true, Bool,
            "With true, the topic of a route is created when its first message arrives.";
        count_max: usize = 1000, Int(1, 100_000),
            "The largest number of topics that may exist.";
        retention_ms "retention.ms": i64 = TopicConfig::default().retention_ms,
            Int(-1, 36_500 * DAY_MS),
            "Messages are deleted when they are older than this. Only the time in which the \
             gateway is running counts. If you keep the default, messages that have not been \
             forwarded yet stay for as long as there is room. -1 means no limit.";
        retention_bytes "retention.bytes": i64 = TopicConfig::default().retention_bytes,
            Int(-1, i64::MAX),
            "The number of bytes that each partition may keep. With -1, only storage.bytes_max \
             limits it.";
        max_message_bytes "max.message.bytes": u32 = TopicConfig::default().max_message_bytes,
            Int(*MESSAGE_BYTES.start() as i64, *MESSAGE_BYTES.end() as i64),
            "The largest size of a message, and of a batch of messages, in bytes.";
        #[serde(with = "settings::text")]
        cleanup_policy "cleanup.policy": CleanupPolicy = TopicConfig::default().cleanup_policy,
            Choice(CleanupPolicy::NAMES),
            "How a topic makes room. \"delete\" removes old messages. \"compact\" keeps the newest \
             message of each key. \"compact,delete\" does both.";
    }
}

settings::settings! {
    /// The `[memory]` section.
    pub struct MemorySettings {
        #[serde(with = "size_or_auto")]
        bytes_max: u64 = MemorySettings::AUTO, BytesAuto(32 * MIB, TIB),
            "The memory for all buffers, connections, sessions, subscriptions and retained topics \
             together. When it is nearly used up, publishers have to wait, requests that need more \
             are refused, and an alarm is raised. \"auto\" means half of the machine's memory, or \
             half of the limit of the control group or of ulimit -d if that is lower.",
            needs restart;
    }
}

impl MemorySettings {
    /// The value of `bytes_max` that stands for "auto", which the application resolves.
    pub const AUTO: u64 = 0;
    /// The budget for "auto" where nothing is known about the machine.
    pub const FALLBACK_BYTES: u64 = 100 << 20;

    /// The budget, unless it is "auto".
    pub fn given(&self) -> Option<u64> {
        Some(self.bytes_max).filter(|bytes| *bytes != MemorySettings::AUTO)
    }
}

/// A size, or "auto" for [`MemorySettings::AUTO`].
mod size_or_auto {
    use serde::{Deserializer, Serializer};

    use super::MemorySettings;

    pub fn serialize<S: Serializer>(bytes: &u64, to: S) -> Result<S::Ok, S::Error> {
        let bytes_max = *bytes;
        settings::size::serialize(&MemorySettings { bytes_max }.given(), to)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
        let given: Option<u64> = settings::size::deserialize(from)?;
        Ok(given.unwrap_or(MemorySettings::AUTO))
    }
}

/// The configuration with which a site starts.
#[derive(Clone, Debug)]
pub struct SiteConfig {
    /// Name of the site, for logs and status.
    pub name: String,
    /// The settings of the on-disk store.
    pub store: StoreConfig,
    /// The gigabytes per day that commits may write to the device without being delayed. With 0
    /// there is no budget, and commits never wait.
    pub wear_gb_per_day: f64,
    /// The longest a commit waits for budget.
    pub commit_interval_ms_max: u64,
    /// The longest that a commit waits while only relaxed (QoS 0) records wait.
    pub commit_interval_ms_relaxed: u64,
    /// A commit starts immediately once this many bytes are waiting.
    pub commit_bytes_max: usize,
    /// Codec of the batches built from records.
    pub compression: Compression,
    /// The most bytes that may be received but not yet on disk. Beyond it, `append` waits.
    pub queue_bytes_max: usize,
    /// The most requests that may be received but not yet on disk. Beyond it, `append` waits.
    pub queue_count_max: usize,
    /// The size limit for the entries that Raft keeps in memory.
    pub raft_memory_bytes_max: usize,
    /// The total memory budget. It covers the buffers above, and the rest goes to recent frames,
    /// the forwarder and the doors' clients.
    pub memory_bytes_max: usize,
    /// A record that is not in the site's log after this time goes to this gateway's spool.
    pub spool_after_ms: u64,
    /// How much of the newest part of the log stays intact for Raft while another gateway copies
    /// the log. It matters only if it exceeds what the store keeps anyway.
    pub copy_keep_bytes_max: u64,
    /// Whether a referee decides which of two gateways continues alone. Without one, the leader may
    /// always continue, and the other gateway only on an operator's command.
    pub referee: bool,
    /// The size limit of all spool files together. `None` means a quarter of the store's limit.
    pub spool_bytes_max: Option<u64>,
    /// The format level that this program reads and writes. It is the newest one, except in upgrade
    /// tests.
    pub level: Level,
    /// Settings of new topics.
    pub topic_defaults: TopicConfig,
    /// Partitions of new topics.
    pub partitions_default: u32,
    /// Whether `ensure_topic` may create topics.
    pub auto_create: bool,
    /// How many topics there may be, internal ones not counted.
    pub topics_count_max: usize,
    /// The policy for topics whose `edge.when_full` is `inherit`.
    pub when_full: WhenFull,
    /// The share of the store for compacted topics, in percent.
    pub compacted_percent_max: u64,
    /// Whether a central cluster is configured. Without one, expired records do not count as lost.
    /// This is ignored if there are `uplinks`.
    pub forwarding: bool,
    /// All uplinks of this gateway, including `central`. Without any, `forwarding` decides whether
    /// there is a `central`, which then takes all forwarded topics.
    pub uplinks: Vec<CursorConfig>,
    /// The cursors of this gateway's rules and commands.
    pub local_cursors: Vec<CursorConfig>,
    /// Which records each uplink sends. `None` leaves the selections in the log unchanged.
    pub selections: Option<Selections>,
    /// Returns how far the wall clock can be trusted, given its reading in milliseconds since 1970.
    /// It is called about once a second.
    pub clock_trust: fn(i64) -> ClockTrust,
}

impl Default for SiteConfig {
    fn default() -> Self {
        SiteConfig::of(
            &StorageSettings::default(),
            &TopicsSettings::default(),
            &MemorySettings::default(),
        )
    }
}

/// The ratio of a slice's size to the memory for its index and value positions, with values of
/// about 1 KiB.
const SLICE_PER_INDEX: usize = 8;

/// The bytes of memory budget per key that compaction may track. A key takes up to 64 bytes, so
/// compaction uses at most a sixteenth of the budget.
const BUDGET_PER_COMPACTION_KEY: u64 = 1024;

fn compaction_keys_within(memory_bytes: u64) -> usize {
    let keys = (memory_bytes / BUDGET_PER_COMPACTION_KEY).min(1 << 24) as usize;
    keys.max(StoreConfig::default().compaction_keys_max)
}

impl SiteConfig {
    /// Builds a configuration from the settings. "auto" gets the values for a large disk that does
    /// not wear out.
    pub fn of(
        storage: &StorageSettings,
        topics: &TopicsSettings,
        memory: &MemorySettings,
    ) -> SiteConfig {
        let store = StoreConfig::default();
        let memory_bytes = memory.given().unwrap_or(MemorySettings::FALLBACK_BYTES);
        SiteConfig {
            name: String::new(),
            store: StoreConfig {
                slice_bytes: storage.slice_bytes,
                slices_open_max: storage.slices_open_max,
                cache_bytes: storage.cache_bytes,
                raft_window_bytes: storage.raft_window_bytes,
                bytes_max: storage.bytes_max.unwrap_or(store.bytes_max),
                free_bytes_min: storage.free_bytes_min.unwrap_or(store.free_bytes_min),
                may_use_reserve: storage.free_bytes_min.is_none(),
                compaction_keys_max: compaction_keys_within(memory_bytes),
                ..store
            },
            wear_gb_per_day: storage.wear_gb_per_day.unwrap_or(0.0),
            commit_interval_ms_max: storage.commit_interval_ms_max,
            commit_interval_ms_relaxed: storage.commit_interval_ms_relaxed,
            commit_bytes_max: storage.commit_bytes_max,
            compression: storage.compression,
            queue_bytes_max: storage.queue_bytes_max,
            queue_count_max: 100_000,
            raft_memory_bytes_max: storage.raft_memory_bytes_max,
            memory_bytes_max: usize::try_from(memory_bytes).unwrap_or(usize::MAX),
            spool_after_ms: 1000,
            copy_keep_bytes_max: 256 << 20,
            referee: false,
            level: Level::NEWEST,
            spool_bytes_max: None,
            topic_defaults: TopicConfig {
                retention_ms: topics.retention_ms,
                retention_bytes: topics.retention_bytes,
                max_message_bytes: topics.max_message_bytes,
                cleanup_policy: topics.cleanup_policy,
                ..TopicConfig::default()
            },
            partitions_default: topics.partitions,
            auto_create: topics.auto_create,
            topics_count_max: topics.count_max,
            when_full: storage.when_full,
            compacted_percent_max: storage.compacted_percent_max,
            forwarding: true,
            uplinks: Vec::new(),
            local_cursors: Vec::new(),
            selections: None,
            clock_trust: |_| ClockTrust::Right,
        }
    }

    /// Returns these settings with those of `new` that can change while the site runs.
    pub(crate) fn reloaded(&self, new: &SiteConfig) -> SiteConfig {
        SiteConfig {
            store: StoreConfig {
                bytes_max: new.store.bytes_max,
                ..self.store.clone()
            },
            wear_gb_per_day: new.wear_gb_per_day,
            referee: new.referee,
            topic_defaults: new.topic_defaults.clone(),
            partitions_default: new.partitions_default,
            auto_create: new.auto_create,
            topics_count_max: new.topics_count_max,
            when_full: new.when_full,
            forwarding: new.forwarding,
            uplinks: new.uplinks.clone(),
            local_cursors: new.local_cursors.clone(),
            selections: new.selections.clone(),
            ..self.clone()
        }
    }

    /// The cursors whose progress this gateway tracks. The list is never empty, and its first
    /// cursor stands for central.
    pub(crate) fn cursors(&self) -> Vec<CursorConfig> {
        let mut cursors = self.uplinks.clone();
        if cursors.is_empty() {
            cursors.push(CursorConfig::central());
        }
        cursors.sort_by_key(|it| (!it.is_central(), it.kind != CursorKind::Kafka));
        if cursors[0].is_central() {
            cursors[0].start = CursorStart::Oldest;
        }
        cursors.extend(self.local_cursors.iter().cloned());
        cursors
    }

    /// Sets the memory budget, and with it the number of keys that compaction knows at a time.
    pub fn set_memory_budget(&mut self, bytes: u64) {
        self.memory_bytes_max = usize::try_from(bytes).unwrap_or(usize::MAX);
        self.store.compaction_keys_max = compaction_keys_within(bytes);
    }

    /// Divides `memory_bytes_max` among its users.
    pub fn memory_shares(&self) -> Result<MemoryShares, MemoryShortage> {
        let store = &self.store;
        // sled has two slices open: the one that is being written and the next.
        let caches = (store.cache_bytes as usize).saturating_mul(2);
        // An older slice that a reader has opened keeps its index and value positions in memory.
        let older = store.slice_bytes as usize / SLICE_PER_INDEX;
        MemoryShares::of(
            self.memory_bytes_max,
            caches.saturating_add(older.saturating_mul(store.slices_open_max)),
            self.queue_bytes_max,
            self.raft_memory_bytes_max,
        )
    }
}
