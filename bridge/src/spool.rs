//! This gateway's spool as a source of messages, for the time in which the log stands still.
//!
//! ```text
//! parcels    … 16      17   18   19      20
//!            logged    dispatched        only in the spool
//! ```
//! The dispatcher reads each new parcel once, and notes its number in the mailboxes that it has
//! messages for. Their owners then read it themselves (`catch_up::spool`), mostly from memory.
//!
//! Delivery from the spool has these limits:
//!
//! - A subscriber may get a spooled message again if its gateway restarts, if it moves to another
//!   gateway, or if it stays away for ten minutes after the gateways have met. So may a shared
//!   subscription that was served on both sides of a cut.
//! - A gateway follows up to 28,000 MQTT topics in its spool. Beyond that, subscribers may get the
//!   rest of the spool again.
//! - If the leader refuses a topic that a spool needs, as by `topics.count_max`, the messages go to
//!   `mqtt`, with a warning.

mod last;
mod ranges;

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use door::lock;
use edge_site::{Held, ReadError, Site, SpooledParcel};

use self::last::LastMessages;
use self::ranges::SpooledRanges;

/// The newest parcels stay in memory up to this size, or one parcel.
const RECENT_BYTES_MAX: usize = 1 << 20;
/// The memory of a parcel beside its batches.
const PARCEL_BYTES: usize = 256;

/// Parcels in their order.
pub(crate) type Parcels = VecDeque<Arc<SpooledParcel>>;

/// How far the dispatcher is in the spool, and the parcels that it has read last.
pub(crate) struct Spool {
    site: Site,
    logged: AtomicU64,
    dispatched: AtomicU64,
    recent: Mutex<Recent>,
}

struct Recent {
    parcels: Parcels,
    bytes: usize,
    last: LastMessages,
    numbers: SpooledRanges,
    held: Held,
}

impl Recent {
    fn trim(&mut self, goes: impl Fn(&Recent, &SpooledParcel) -> bool) {
        while let Some(oldest) = self.parcels.front().filter(|one| goes(self, one)) {
            self.bytes -= bytes_of(oldest);
            self.parcels.pop_front();
        }
        self.charge();
    }

    fn charge(&mut self) {
        self.held.set(self.bytes + self.last.held_bytes());
    }
}

pub(crate) fn bytes_of(parcel: &SpooledParcel) -> usize {
    let batches = parcel.batches.iter().map(|(_, batch)| batch.bytes().len());
    PARCEL_BYTES + batches.sum::<usize>()
}

impl Spool {
    pub(crate) fn new(site: Site) -> Spool {
        let recent = Recent {
            parcels: Parcels::new(),
            bytes: 0,
            last: LastMessages::default(),
            numbers: SpooledRanges::default(),
            held: Held::of(site.memory().doors()),
        };
        Spool {
            site,
            logged: AtomicU64::new(0),
            dispatched: AtomicU64::new(0),
            recent: Mutex::new(recent),
        }
    }

    /// Messages of this parcel and of earlier ones come from the log.
    pub(crate) fn logged(&self) -> u64 {
        self.logged.load(Ordering::SeqCst)
    }

    /// The last parcel that was dispatched from the spool.
    pub(crate) fn dispatched(&self) -> u64 {
        self.dispatched.load(Ordering::SeqCst)
    }

    /// Whether some parcels were dispatched that the log lacks.
    pub(crate) fn is_ahead(&self) -> bool {
        self.dispatched() > self.logged()
    }

    /// Whether this proposal was dispatched from the spool, so that subscribers may have had it.
    pub(crate) fn has_dispatched(&self, number: u64) -> bool {
        (1..=self.dispatched()).contains(&number) && lock(&self.recent).numbers.contains(number)
    }

    /// The last parcel that the log has at this moment. Its frame may not be dispatched yet.
    pub(crate) async fn committed(&self) -> u64 {
        let own = self.site.store_id();
        let next = self.site.ask(move |state| state.intake.get(&own).copied());
        // Nobody answers if the site stops already.
        next.await.ok().flatten().unwrap_or(0).saturating_sub(1)
    }

    /// All frames up to that of this parcel are dispatched.
    pub(crate) fn note_logged(&self, parcel: u64) {
        if self.logged.fetch_max(parcel, Ordering::SeqCst) < self.dispatched() {
            let mut recent = lock(&self.recent);
            if !self.is_ahead() {
                recent.last.handle_all_logged(parcel);
            }
            recent.trim(|_, oldest| oldest.number <= parcel);
        }
    }

    /// A message of a parcel is about to be dispatched, or was delivered live.
    pub(crate) fn note_message(&self, topic: &[u8], parcel: u64, was_live: bool) {
        let mut recent = lock(&self.recent);
        recent
            .last
            .handle_spooled(topic, parcel, was_live, self.logged());
        recent.charge();
    }

    /// The log is about to deliver a message ahead of those in the spool.
    pub(crate) fn note_overtaking(&self, topic: &[u8]) {
        lock(&self.recent).last.handle_other(topic, self.logged());
    }

    /// Whether the log delivers a message of this parcel also to those who would skip it.
    pub(crate) fn comes_again(&self, topic: &[u8], parcel: u64) -> bool {
        lock(&self.recent).last.comes_again(topic, parcel)
    }

    /// Whether subscribers have had a message at QoS 0 that will be its topic's last in the log.
    pub(crate) fn ends_at_qos_0(&self, topic: &[u8]) -> bool {
        self.is_ahead() && lock(&self.recent).last.ends_at_qos_0(topic, self.logged())
    }

    /// A parcel is about to be dispatched.
    pub(crate) fn add(&self, parcel: Arc<SpooledParcel>) {
        let mut recent = lock(&self.recent);
        self.dispatched.store(parcel.number, Ordering::SeqCst);
        recent.numbers.push(parcel.number);
        recent.bytes += bytes_of(&parcel);
        recent.parcels.push_back(parcel);
        recent.trim(|recent, _| recent.bytes > RECENT_BYTES_MAX && recent.parcels.len() > 1);
    }

    /// Some parcels from this number on; none = the spool has none.
    pub(crate) async fn read(&self, number: u64, bytes_max: usize) -> Result<Parcels, ReadError> {
        if let Some(parcel) = self.find_recent(number) {
            return Ok(Parcels::from([parcel]));
        }
        let parcels = self.site.read_spool(number.saturating_sub(1), bytes_max);
        Ok(parcels.await?.into_iter().map(Arc::new).collect())
    }

    fn find_recent(&self, number: u64) -> Option<Arc<SpooledParcel>> {
        let parcels = &lock(&self.recent).parcels;
        let at = parcels.binary_search_by_key(&number, |one| one.number);
        Some(parcels[at.ok()?].clone())
    }
}
