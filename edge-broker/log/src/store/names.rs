//! Tracks the directory entries of an earlier process that may not be durable yet. No slice is
//! dropped until they are.
//!
//! Such an entry may exist only in the cache. If the data that it replaces were removed, a power
//! cut could lose both. Start-up syncs only the folders that it needs at once, and upkeep syncs the
//! others, a few at a time. On an SD card each sync takes 10 ms or more, so 500 slices would delay
//! start-up by eight seconds.

/// Folders that are not synced yet.
#[derive(Debug, Default)]
pub(crate) struct Names {
    /// The slices whose folders still need a sync. Each sync also covers the folders that belong to
    /// no slice.
    slices: Vec<u64>,
    synced: bool,
}

/// How many slice folders one job syncs. More would delay other upkeep on a card with slow syncs.
const SLICES_MAX: usize = 8;

impl Names {
    /// Starts with the slices that start-up did not sync, or with `all` slices if it could sync
    /// nothing (`None`).
    pub fn new(unsynced: Option<Vec<u64>>, all: Vec<u64>) -> Names {
        let synced = unsynced.as_ref().is_some_and(Vec::is_empty);
        Names {
            slices: unsynced.unwrap_or(all),
            synced,
        }
    }

    /// Whether all names are durable.
    pub fn are_synced(&self) -> bool {
        self.synced
    }

    /// The slices whose folders should be synced next.
    pub fn next(&self) -> Vec<u64> {
        self.slices.iter().take(SLICES_MAX).copied().collect()
    }

    /// Records that the folders of these slices are synced.
    pub fn note(&mut self, slices: &[u64]) {
        self.slices.retain(|number| !slices.contains(number));
        self.synced = self.slices.is_empty();
    }
}
