//! The messages that subscribers have had although the log lacks them. They are last values, too.
//!
//! ```text
//! QoS 0, or the disk takes nothing ─▶ journal, for seconds ─▶ the values that were never stored
//! the gateway is cut off ───────────▶ spool ────────────────▶ its newest value of each topic
//! ```
//! The MQTT door notes what it delivers from memory. All else is done when somebody asks, and
//! nothing is committed for that. Rules do not ask here, because their results must be repeatable.

pub(crate) mod journal;
pub(crate) mod spool;
pub(crate) mod value;

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex};

use base::{Broadcast, lock};
use bytes::Bytes;
use edge_site::{Held, Site};
use routes::Routes;

use self::journal::{Chunk, Entry, Journal, Mark};
use self::spool::{Progress, Spooled};
use self::value::{EarlyValue, Source, Values};
use crate::indexes::UNUSED_MAX;
use crate::{Filter, History, Snapshot, Stopping};

/// What subscribers have had before the log.
pub struct Early {
    memory: Mutex<Memory>,
    pub(crate) noted: Broadcast,
    spooled: smol::lock::Mutex<Option<Spooled>>,
}

struct Memory {
    journal: Journal,
    unstored: Values,
    /// The site's time minus this gateway's wall clock.
    site_ahead_ms: i64,
    held: Held,
}

/// A part of the journal.
pub(crate) struct Noted {
    chunks: Vec<Arc<Chunk>>,
    /// The numbers of its entries. They begin later than was asked if the journal has dropped some.
    pub numbers: std::ops::Range<u64>,
    pub is_disk_failing: bool,
    site_ahead_ms: i64,
}

/// The log and what is ahead of it, as of one moment.
pub(crate) struct Present {
    pub snapshot: Snapshot,
    pub values: BTreeMap<Bytes, Arc<EarlyValue>>,
    pub noted: Noted,
    pub spool: Progress,
}

impl Early {
    /// A message whose topic and payload are larger is not copied.
    pub const MESSAGE_BYTES_MAX: usize = 48 << 10;

    pub(crate) fn new(site: &Site) -> Early {
        let memory = Memory {
            journal: Journal::default(),
            unstored: Values::default(),
            site_ahead_ms: 0,
            held: Held::of(site.memory().kept()),
        };
        Early {
            memory: Mutex::new(memory),
            noted: Broadcast::default(),
            spooled: smol::lock::Mutex::default(),
        }
    }

    /// Notes a message that subscribers get from memory now, with the time of its arrival. `write`
    /// appends the encoded parts of its record, or nothing if it is too large to be copied.
    #[inline]
    pub fn note(&self, moment: (Mark, i64), topic: &[u8], write: impl FnOnce(&mut Vec<u8>)) {
        let mut memory = lock(&self.memory);
        if memory.journal.push(moment, topic, write) {
            memory.drop_old();
        }
        drop(memory);
        self.noted.notify();
    }

    /// Must be called once a second. `site_ahead_ms` is the site's time minus the wall clock.
    pub fn tick(&self, is_disk_failing: bool, site_ahead_ms: i64) {
        let mut memory = lock(&self.memory);
        memory.site_ahead_ms = site_ahead_ms;
        memory.journal.handle_tick(is_disk_failing);
        memory.drop_old();
        if let Some(mut spooled) = self.spooled.try_lock() {
            spooled.take_if(|it| it.used.elapsed() > UNUSED_MAX);
        }
    }

    /// The entries of the journal from a number on.
    pub(crate) fn noted_from(&self, number: u64) -> Noted {
        lock(&self.memory).noted_from(number)
    }
}

impl Memory {
    fn drop_old(&mut self) {
        while let Some((chunk, is_unstored)) = self.journal.poll_dropped() {
            for entry in newest_of(chunk.entries().take_while(|_| is_unstored)) {
                let value = EarlyValue::of_entry(entry, Source::Unstored, self.site_ahead_ms);
                value
                    .into_iter()
                    .for_each(|it| self.unstored.insert(entry.topic, it));
            }
        }
        (self.held).set(self.journal.held_bytes() + self.unstored.bytes());
    }

    fn noted_from(&mut self, number: u64) -> Noted {
        let numbers = self.journal.numbers();
        Noted {
            chunks: self.journal.chunks_from(number),
            numbers: numbers.start.max(number)..numbers.end,
            is_disk_failing: self.journal.is_disk_failing(),
            site_ahead_ms: self.site_ahead_ms,
        }
    }
}

impl Noted {
    pub fn entries(&self) -> impl Iterator<Item = Entry<'_>> {
        let all = self.chunks.iter().flat_map(|it| it.entries());
        all.skip_while(|it| it.number < self.numbers.start)
    }

    pub fn value_of(&self, entry: Entry<'_>) -> Option<EarlyValue> {
        EarlyValue::of_entry(entry, Source::Memory, self.site_ahead_ms)
    }
}

/// Whether a reader wants a topic of the journal. That also has what other gateways relay, even if
/// its route stores nothing.
pub(crate) fn is_wanted(topic: &[u8], filter: &Filter, routes: &Routes) -> bool {
    filter.matches(topic) && !routes.is_unstored(&Bytes::copy_from_slice(topic))
}

fn newest_of<'c>(entries: impl Iterator<Item = Entry<'c>>) -> impl Iterator<Item = Entry<'c>> {
    HashMap::<_, _>::from_iter(entries.map(|it| (it.topic, it))).into_values()
}

impl History {
    /// Takes a snapshot, with the early values of the topics that match a filter.
    pub(crate) async fn present(&self, filter: &Filter) -> Result<Present, Stopping> {
        let (site, early) = (self.site(), self.early());
        // A proposal that has left the spool by now is in the snapshot.
        let mut guard = early.spooled.lock().await;
        let spooled = guard.get_or_insert_with(|| Spooled::new(site));
        spooled.update(site).await;
        let own = site.store_id();
        let (snapshot, logged) = self
            .snapshot_with(move |it| it.logged_proposal(own))
            .await?;
        spooled.handle_logged(logged);
        let (in_spool, spool) = (spooled.values.matching(filter), spooled.progress.clone());
        drop(guard);

        // Whatever is noted after this moment is newer than the snapshot.
        let (noted, mut values) = {
            let mut memory = lock(&early.memory);
            (memory.noted_from(0), memory.unstored.matching(filter))
        };
        for entry in newest_of(noted.entries().filter(|it| filter.matches(it.topic))) {
            let topic = Bytes::copy_from_slice(entry.topic);
            match noted.value_of(entry) {
                Some(value) => values.insert(topic, Arc::new(value)),
                None => values.remove(&topic),
            };
        }
        values.retain(|topic, _| is_wanted(topic, filter, &snapshot.routes));
        for (topic, value) in in_spool {
            if values
                .get(&topic)
                .is_none_or(|it| value.is_spooled_after(it))
            {
                values.insert(topic, value);
            }
        }
        Ok(Present {
            snapshot,
            values,
            noted,
            spool,
        })
    }
}
