//! Converts `[site]`, `[storage]` and `[topics]` to the configuration of edge-site, resolving
//! "auto" values.
//!
//! This module does no I/O. `serve` passes in the properties of the filesystem.

use admin::uplinks::UplinkConfig;
use edge_site::{MemorySettings, SiteConfig, StorageSettings};
use host::machine::{Medium, MemoryLimit};
use host::units::show_bytes;
use rules::RuleConfig;

use super::Config;

const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;

/// The default daily write budget on SD cards and eMMC, which wear out.
const WEAR_GB_PER_DAY: f64 = 20.0;

/// Facts about the filesystem that holds the data folder.
#[derive(Debug, Clone)]
pub struct Disk {
    /// The disk's size.
    pub bytes: u64,
    /// The device it is on.
    pub medium: Medium,
}

/// The amount that commits may write per day before they are delayed, and the reason for that
/// amount.
#[derive(Debug, Clone, PartialEq)]
pub struct WearBudget {
    /// The budget in GB per day, or 0 if there is none.
    pub gb_per_day: f64,
    /// A description such as `20 GB a day (mmcblk0 is an SD card or eMMC)`.
    pub description: String,
}

/// Resolves `storage.wear_gb_per_day`. For "auto", the budget depends on the storage medium.
pub fn wear_budget(storage: &StorageSettings, medium: &Medium) -> WearBudget {
    let (gb_per_day, why) = match (storage.wear_gb_per_day, medium) {
        (Some(given), _) => (given, "storage.wear_gb_per_day".to_owned()),
        (None, Medium::Card(_)) => (WEAR_GB_PER_DAY, medium.to_string()),
        (None, _) => (0.0, medium.to_string()),
    };
    let description = match gb_per_day > 0.0 {
        true => format!("{gb_per_day} GB a day ({why})"),
        false => format!("no budget ({why})"),
    };
    WearBudget {
        gb_per_day,
        description,
    }
}

impl Config {
    /// Resolves `memory.bytes_max = "auto"`, normally to half of `limit`. Returns a description of
    /// the budget and its reason.
    ///
    /// The other half of the limit is for the program itself, checkpoints, the Kafka door's
    /// requests, the kernel's socket buffers and other programs.
    pub fn fit_memory(&self, site: &mut SiteConfig, limit: Option<MemoryLimit>) -> String {
        let why = match (self.memory.given(), limit) {
            (Some(_), _) => "memory.bytes_max".to_owned(),
            (None, None) => "the machine does not report its size".to_owned(),
            (None, Some(MemoryLimit { bytes, source })) => {
                // On a very small machine half would hardly cover the buffers of the log.
                let least = MemorySettings::FALLBACK_BYTES.min(bytes / 4 * 3);
                // With 32 bits the address space is the tighter limit.
                let most = usize::MAX as u64 / 4;
                site.set_memory_budget((bytes / 2).clamp(least, most));
                format!("{source} allows {}", show_bytes(bytes))
            }
        };
        if let (None, Err(shortage)) = (self.memory.given(), site.memory_shares()) {
            site.memory_bytes_max = shortage.bytes_min;
        }
        format!("{} ({why})", show_bytes(site.memory_bytes_max as u64))
    }
}

/// Builds the site's configuration, resolving "auto" values from the disk's size and medium.
pub fn site_config(config: &Config, disk: &Disk) -> SiteConfig {
    let storage = &config.storage;
    let mut site = SiteConfig::of(storage, &config.topics, &config.memory);
    site.name.clone_from(&config.site.name);
    site.spool_after_ms = config.site.spool_after_ms;
    site.spool_bytes_max = config.site.spool_bytes_max;
    site.wear_gb_per_day = wear_budget(storage, &disk.medium).gb_per_day;
    site.referee = membership::referee_name(&config.site, &config.central).is_some();
    site.forwarding = !config.central.bootstrap.is_empty();
    site.uplinks = config.uplinks.iter().map(UplinkConfig::cursor).collect();
    let commands = config
        .uplinks
        .iter()
        .filter_map(UplinkConfig::commands_cursor);
    site.local_cursors = config
        .rules
        .iter()
        .map(RuleConfig::cursor)
        .chain(commands)
        .collect();
    site.clock_trust = host::machine::clock_trust;
    if storage.bytes_max.is_none() {
        // A quarter of the filesystem, at most 8 GiB, never less than four slices.
        site.store.bytes_max = (disk.bytes / 4).min(8 * GIB).max(4 * storage.slice_bytes);
    }
    if storage.free_bytes_min.is_none() {
        site.store.free_bytes_min = (disk.bytes / 20).min(512 * MIB);
    }
    site
}
