//! Searches each large frame once for all readers of updates, which would each unpack it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock};

use base::lock;
use edge_site::{CommittedFrame, TopicPartition};

use super::Update;
use crate::Filter;

/// The most memory for the updates that other readers may still want.
const BYTES_MAX: usize = 1 << 20;
/// The memory of a frame without updates.
const FRAME_BYTES: usize = 400;

/// The readers of updates.
#[derive(Default)]
pub(crate) struct Followers {
    filters: BTreeMap<u64, Filter>,
    last_number: u64,
    /// It is replaced whenever a reader comes or goes.
    search: Option<Arc<Search>>,
}

/// A search for the topics of all readers.
pub(super) struct Search {
    pub filter: Filter,
    recent: Mutex<Recent>,
}

/// The index of a frame and the starts of its batches, because a frame can be read in pieces.
type Key = (u64, Vec<(TopicPartition, i64)>);

#[derive(Default)]
struct Recent {
    frames: BTreeMap<Key, Arc<OnceLock<Arc<[Update]>>>>,
    bytes: usize,
}

impl Followers {
    /// Adds a reader, and returns its number.
    pub(super) fn add(&mut self, filter: Filter) -> u64 {
        self.last_number += 1;
        self.filters.insert(self.last_number, filter);
        self.search = None;
        self.last_number
    }

    pub(super) fn remove(&mut self, number: u64) {
        self.filters.remove(&number);
        self.search = None;
    }

    pub(super) fn search(&mut self) -> Arc<Search> {
        let new = || {
            let filters = Vec::from_iter(self.filters.values().cloned());
            Arc::new(Search {
                filter: Filter::new(move |topic| filters.iter().any(|it| it.matches(topic))),
                recent: Mutex::default(),
            })
        };
        self.search.get_or_insert_with(new).clone()
    }
}

impl Search {
    /// The updates of a frame. Only the first reader has to `find` them, and the others wait.
    pub fn updates_in(
        &self,
        frame: &CommittedFrame,
        find: impl FnOnce() -> Vec<Update>,
    ) -> Arc<[Update]> {
        let starts = frame.batches.iter().map(|(tp, it)| (*tp, it.base_offset()));
        let key = (frame.index, starts.collect());
        let cell = lock(&self.recent).frames.entry(key).or_default().clone();
        let mut is_new = false;
        let updates = cell.get_or_init(|| {
            is_new = true;
            find().into()
        });
        if is_new {
            lock(&self.recent).make_room(bytes_of(updates));
        }
        updates.clone()
    }
}

impl Recent {
    /// Counts the bytes of a new frame, and forgets the oldest ones beyond the limit.
    fn make_room(&mut self, bytes: usize) {
        self.bytes += bytes;
        while self.bytes > BYTES_MAX {
            let Some((_, oldest)) = self.frames.pop_first() else {
                self.bytes = 0;
                break;
            };
            self.bytes = self
                .bytes
                .saturating_sub(oldest.get().map_or(0, |it| bytes_of(it)));
        }
    }
}

fn bytes_of(updates: &[Update]) -> usize {
    let contents = updates.iter().map(Update::bytes);
    FRAME_BYTES + size_of_val(updates) + contents.sum::<usize>()
}
