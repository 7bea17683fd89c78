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
            "folder of all data; auto = $STATE_DIRECTORY (systemd sets it), /var/lib/edge-broker \
             for root, else ~/.local/state/edge-broker", needs restart;
        #[serde(with = "settings::size")]
        bytes_max: Option<u64> = None, BytesAuto(4 * MIB, 64 * TIB),
            "most that the log may take; auto = 25 % of the filesystem, at most 8GiB";
        #[serde(with = "settings::size")]
        free_bytes_min: Option<u64> = None, BytesAuto(0, TIB),
            "always left free for other programs; auto = 5 % of the filesystem, at most 512MiB",
            needs restart;
        #[serde(with = "settings::text")]
        when_full: WhenFull = WhenFull::DropOldest, Choice(WhenFull::NAMES),
            "drop-oldest = delete the oldest messages and count them | refuse = take no new ones; \
             a route may choose for its topic";
        compacted_percent_max: u64 = 25, Int(1, 40),
            "share of bytes_max for compacted topics and retained messages; beyond it their new \
             keys are refused", needs restart;
        #[serde(with = "settings::number")]
        wear_gb_per_day: Option<f64> = None, NumberAuto(0.0, 100_000.0),
            "bytes that may be written to the disk in a day, to spare a card: writes wait up to \
             commit_interval_ms_max once it is used up; 0 = no limit; auto = 20 on SD cards and \
             eMMC, else 0";
        commit_interval_ms_max: u64 = 50, Int(0, 60_000),
            "the longest that a message waits to be written with others", needs restart;
        commit_interval_ms_relaxed: u64 = 1000, Int(0, 60_000),
            "the same while only QoS 0 messages wait", needs restart;
        #[serde(with = "settings::size")]
        commit_bytes_max: usize = 128 << 10, Bytes(KIB, MIB),
            "as soon as this much waits, it is written", needs restart;
        #[serde(with = "settings::text")]
        compression: Compression = Compression::Lz4, Choice(&["none", "lz4", "zstd"]),
            "of messages on disk: none | lz4 | zstd", needs restart;
        #[serde(with = "settings::size")]
        queue_bytes_max: usize = 16 << 20, Bytes(2 * MIB, 1024 * MIB),
            "received and not yet on disk; when it is full, clients wait", needs restart;
        #[serde(with = "settings::size")]
        slice_bytes: u64 = StoreConfig::default().slice_bytes, Bytes(MIB, 64 * MIB),
            "the log is cut into slices of this size: 1MiB to 64MiB", needs restart;
        slices_open_max: usize = StoreConfig::default().slices_open_max, Int(2, 64),
            "older slices whose files stay open for readers", needs restart;
        #[serde(with = "settings::size")]
        cache_bytes: u64 = StoreConfig::default().cache_bytes, Bytes(MIB, 64 * MIB),
            "memory of the storage engine (sled) for the newest slice", needs restart;
        #[serde(with = "settings::size")]
        raft_window_bytes: u64 = StoreConfig::default().raft_window_bytes,
            Bytes(16 * MIB, 4096 * MIB),
            "newest part of the log, kept unchanged for other gateways of the site; what all of \
             them have is cleaned up twice a day", needs restart;
        #[serde(with = "settings::size")]
        raft_memory_bytes_max: usize = 8 << 20, Bytes(2 * MIB, 256 * MIB),
            "newest part of the log that is also held in memory", needs restart;
        allow_volatile: bool = false, Bool,
            "true = no alarm if dir is only in memory, where a power cut loses every message";
    }
}

settings::settings! {
    /// The `[topics]` section.
    pub struct TopicsSettings {
        partitions: u32 = 1, Int(1, PARTITIONS_MAX as i64),
            "unless topic create says another number";
        auto_create: bool = true, Bool,
            "the first message of a route creates its topic";
        count_max: usize = 1000, Int(1, 100_000),
            "most topics there can be";
        retention_ms "retention.ms": i64 = TopicConfig::default().retention_ms,
            Int(-1, 36_500 * DAY_MS),
            "messages older than this go; only running time counts; at this default, unsent ones \
             stay while there is room; -1 = no limit";
        retention_bytes "retention.bytes": i64 = TopicConfig::default().retention_bytes,
            Int(-1, i64::MAX),
            "most bytes of one partition; -1 = only storage.bytes_max counts";
        max_message_bytes "max.message.bytes": u32 = TopicConfig::default().max_message_bytes,
            Int(*MESSAGE_BYTES.start() as i64, *MESSAGE_BYTES.end() as i64),
            "largest message, and largest batch of messages, in bytes";
        #[serde(with = "settings::text")]
        cleanup_policy "cleanup.policy": CleanupPolicy = TopicConfig::default().cleanup_policy,
            Choice(CleanupPolicy::NAMES),
            "delete = old messages go | compact = the newest message of each key stays | \
             compact,delete = both";
    }
}

settings::settings! {
    /// The `[memory]` section.
    pub struct MemorySettings {
        #[serde(with = "size_or_auto")]
        bytes_max: u64 = MemorySettings::AUTO, BytesAuto(32 * MIB, TIB),
            "for all buffers, connections, sessions, subscriptions and retained topics together; \
             near its end publishers wait and new things are refused, with an alarm; auto = half \
             of the least of the machine's memory, the control group's and ulimit -d",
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
    #[doc(hidden)]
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
    #[doc(hidden)]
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
