//! Lets readers ask that the QoS 0 messages they wait for are committed at once.
//!
//! Readers see only what is committed, and a QoS 0 message otherwise waits up to a second to share
//! a commit. A wrong guess costs a write or that second, and never changes a result.

use std::collections::BTreeMap;
use std::hash::BuildHasher;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use edge_log::TopicPartition;
use rustc_hash::FxBuildHasher;

use super::Site;
use crate::core::early_commits::{Price, Ration};
use crate::shell::lock::Mutex;

/// A QoS 0 message that is not in the log yet.
#[derive(Clone, Copy)]
pub struct Uncommitted<'a> {
    /// The name of the topic of the log that it goes to.
    pub topic: &'a str,
    /// Its partition there.
    pub partition: TopicPartition,
    /// Its key there.
    pub key: &'a [u8],
    /// Its MQTT topic.
    pub mqtt_topic: &'a [u8],
    /// The client id of its sender.
    pub client: &'a [u8],
    /// Its payload.
    pub payload: &'a [u8],
}

/// Who keeps the early commits for a reader few.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RationedBy {
    /// The site, which asks the reader only about the messages of quiet MQTT topics.
    Site,
    /// The reader, which is asked about every message, and can tell by its content.
    Reader,
}

type Awaits = Box<dyn FnMut(&Uncommitted<'_>) -> bool + Send>;

/// The readers that wait.
#[derive(Clone, Default)]
pub(crate) struct EarlyCommits {
    table: Arc<Mutex<Table>>,
    /// Without any reader, messages skip the lock and the clock.
    has_readers: Arc<AtomicBool>,
}

#[derive(Default)]
struct Table {
    rationed: BTreeMap<u64, Awaits>,
    rationing: BTreeMap<u64, Awaits>,
    last_number: u64,
    ration: Ration,
}

/// A reader's wish for early commits, which ends when it is dropped.
#[must_use]
pub struct Awaiting {
    readers: EarlyCommits,
    number: u64,
}

impl Site {
    /// Asks for early commits of the messages for which `awaits` is true. It runs on the thread of
    /// the connections, so it has to be quick.
    pub fn await_early_commits(
        &self,
        rationed_by: RationedBy,
        awaits: impl FnMut(&Uncommitted<'_>) -> bool + Send + 'static,
    ) -> Awaiting {
        let readers = self.shared().early_commits.clone();
        let mut table = readers.table.lock();
        table.last_number += 1;
        let number = table.last_number;
        match rationed_by {
            RationedBy::Site => table.rationed.insert(number, Box::new(awaits)),
            RationedBy::Reader => table.rationing.insert(number, Box::new(awaits)),
        };
        readers.has_readers.store(true, Ordering::Relaxed);
        drop(table);
        Awaiting { readers, number }
    }

    /// Whether a message is to be committed at once. A door asks once about each message, and says
    /// whether an earlier one has already got the commit that this one will be in.
    pub fn grants_early_commit(&self, message: &Uncommitted<'_>, has_commit: bool) -> bool {
        let readers = &self.shared().early_commits;
        if !readers.has_readers.load(Ordering::Relaxed) || self.is_wear_budget_spent() {
            return has_commit;
        }
        let table = &mut *readers.table.lock();
        let mut is_granted = has_commit;
        for awaits in table.rationing.values_mut() {
            is_granted |= awaits(message);
        }
        if table.rationed.is_empty() {
            return is_granted;
        }
        let now_ms = self.shared().listens_since.elapsed().as_millis() as u64;
        let topic = FxBuildHasher.hash_one(message.mqtt_topic);
        let price = table.ration.handle_message(now_ms, topic);
        if !is_granted
            && price != Price::TooHigh
            && table.rationed.values_mut().any(|awaits| awaits(message))
        {
            table.ration.handle_commit(price);
            return true;
        }
        is_granted
    }
}

impl Drop for Awaiting {
    fn drop(&mut self) {
        let mut table = self.readers.table.lock();
        table.rationed.remove(&self.number);
        table.rationing.remove(&self.number);
        let has_readers = !table.rationed.is_empty() || !table.rationing.is_empty();
        (self.readers.has_readers).store(has_readers, Ordering::Relaxed);
    }
}
