//! Tracks the acknowledgements that must wait for central. Each one pairs a device's message number
//! with the offsets that forwarding has to reach.
//!
//! The offsets outlive the session, because a sleeping device hangs up before central has its
//! message. They are only in memory. For messages whose offsets it does not know, as after a
//! restart, the gateway takes the ends that the partitions have when the device first returns.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex};

use base::lock;
use edge_site::heap::block_bytes;
use edge_site::{Gauge, Held, TopicPartition};
use mqtt_door::{Ends, Numbers};

use super::Door;

/// The maximum number of pending entries in a session. Further ones are merged into the last.
const ENTRIES_MAX: usize = 64;

/// The maximum number of pending entries between two sessions.
const KEPT_ENTRIES_MAX: usize = 16;

/// The messages numbered below `to` can be acknowledged once central has reached `ends`.
struct Entry {
    to: u64,
    ends: Box<[(TopicPartition, i64)]>,
}

/// How far central has the messages of one boot of a device.
#[derive(Default)]
struct Progress {
    /// Central has all messages below this number that asked for it.
    reached_to: u64,
    pending: VecDeque<Entry>,
}

impl Progress {
    /// The number after the last message that is accounted for.
    fn known_to(&self) -> u64 {
        self.pending.back().map_or(self.reached_to, |last| last.to)
    }

    fn push(&mut self, to: u64, ends: Ends) {
        let ends = ends.into_iter().collect();
        self.pending.push_back(Entry { to, ends });
        self.merge_from(ENTRIES_MAX - 1);
    }

    /// Merges the entries from this index on into one. The earlier ones stay as they are, so that a
    /// device makes progress however far central lags.
    fn merge_from(&mut self, index: usize) {
        if self.pending.len() <= index + 1 {
            return;
        }
        let to = self.known_to();
        let mut merged = Ends::new();
        for (tp, end) in self.pending.drain(index..).flat_map(|entry| entry.ends) {
            let highest = merged.entry(tp).or_insert(end);
            *highest = end.max(*highest);
        }
        let ends = merged.into_iter().collect();
        self.pending.push_back(Entry { to, ends });
    }

    fn heap_bytes(&self) -> usize {
        let ends = self.pending.iter();
        let ends = ends.map(|entry| block_bytes(size_of_val(&*entry.ends)));
        block_bytes(self.pending.capacity() * size_of::<Entry>()) + ends.sum::<usize>()
    }
}

/// The progress of a device that has no session.
struct Kept {
    boot: u64,
    progress: Progress,
    _held: Held,
}

/// The progress of the devices that have no session, with at most one item for each device.
pub struct KeptAcks {
    by_name: Mutex<HashMap<String, Kept>>,
    gauge: Arc<Gauge>,
}

impl KeptAcks {
    pub fn new(gauge: &Arc<Gauge>) -> KeptAcks {
        KeptAcks {
            by_name: Mutex::default(),
            gauge: gauge.clone(),
        }
    }

    /// Drops the progress of a device.
    pub fn forget(&self, name: &str) {
        lock(&self.by_name).remove(name);
    }

    fn take(&self, numbers: &Numbers) -> Option<Progress> {
        let kept = lock(&self.by_name).remove(&numbers.device)?;
        (kept.boot == numbers.boot).then_some(kept.progress)
    }

    fn keep(&self, numbers: &Numbers, mut progress: Progress) {
        progress.merge_from(KEPT_ENTRIES_MAX - 1);
        progress.pending.shrink_to_fit();
        let name = numbers.device.clone();
        let mut held = Held::of(&self.gauge);
        held.set(size_of::<(String, Kept)>() + block_bytes(name.len()) + progress.heap_bytes());
        let kept = Kept {
            boot: numbers.boot,
            progress,
            _held: held,
        };
        lock(&self.by_name).insert(name, kept);
    }
}

/// The messages of a connected device that wait for central. When it is dropped, they are kept for
/// the device's next session.
pub struct CentralAcks {
    numbers: Numbers,
    progress: Progress,
    kept: Arc<KeptAcks>,
}

impl CentralAcks {
    /// Starts a session in which no earlier message waits for central.
    pub fn new(door: &Door, numbers: &Numbers) -> CentralAcks {
        door.central_acks.forget(&numbers.device);
        CentralAcks {
            numbers: numbers.clone(),
            progress: Progress::default(),
            kept: door.central_acks.clone(),
        }
    }

    /// Starts the session of a device that still has the messages `first..next`, which are in the
    /// log. They are in `partitions`, or in unknown ones if that is `None`.
    pub fn resume(
        door: &Door,
        numbers: &Numbers,
        first: u64,
        next: u64,
        partitions: Option<&[TopicPartition]>,
    ) -> CentralAcks {
        let mut progress = door.central_acks.take(numbers).unwrap_or_default();
        if progress.known_to() > next {
            // The log has lost messages, which will get other offsets when they come again.
            progress = Progress::default();
        }
        progress.pending.retain(|entry| entry.to > first);
        if progress.known_to() < next {
            progress.push(next, door.unforwarded_ends(partitions));
        }
        CentralAcks {
            numbers: numbers.clone(),
            progress,
            kept: door.central_acks.clone(),
        }
    }

    /// Whether nothing waits.
    pub fn is_empty(&self) -> bool {
        self.progress.pending.is_empty()
    }

    /// Adds an entry: the messages numbered below `to` can be acknowledged once central has reached
    /// `ends`.
    pub fn wait(&mut self, to: u64, ends: Ends) {
        self.progress.push(to, ends);
    }

    /// Removes the entries that central has reached. Returns the number below which all messages
    /// can be acknowledged.
    pub fn reached(&mut self, door: &Door) -> u64 {
        let progress = &mut self.progress;
        while let Some(entry) = progress.pending.front()
            && (entry.ends.iter()).all(|(tp, end)| door.central_has(*tp, *end))
        {
            progress.reached_to = entry.to;
            progress.pending.pop_front();
        }
        progress.reached_to
    }
}

impl Drop for CentralAcks {
    fn drop(&mut self) {
        // What central has reached is kept too, because the device may have missed that news.
        if self.progress.known_to() > 0 {
            let progress = std::mem::take(&mut self.progress);
            self.kept.keep(&self.numbers, progress);
        }
    }
}

impl Door {
    /// The committed end offsets that central has not reached, of `partitions`, or of all forwarded
    /// partitions if that is `None`.
    fn unforwarded_ends(&self, partitions: Option<&[TopicPartition]>) -> Ends {
        let end = |tp| {
            let end = self.site.marks(tp)?.committed_end;
            (!self.central_has(tp, end)).then_some((tp, end))
        };
        if let Some(partitions) = partitions {
            return partitions.iter().copied().filter_map(end).collect();
        }
        let topics = self.site.topics();
        let forwarded = topics.iter().filter(|topic| topic.config.forward);
        let all = forwarded.flat_map(|topic| (0..topic.partitions).map(|p| topic.partition(p)));
        all.filter_map(end).collect()
    }

    /// Whether central has all records before `end`, or the partition is not forwarded.
    fn central_has(&self, tp: TopicPartition, end: i64) -> bool {
        let forwarded = self.site.marks(tp).and_then(|marks| marks.forwarded);
        forwarded.is_none_or(|forwarded| forwarded >= end)
    }
}
