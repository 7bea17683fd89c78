//! Internal to edge-broker: the one reader of what the log remembers.
//!
//! ```text
//! $history, $last ─▶ Feed ───┐
//! HTTP, last ──────▶ Answer ─┼─▶ Reader ─────┬─▶ an index for each slice ─▶ runs of frames
//! tail, export, dashboard ───┴─▶ LastValues ─┘
//! rules ───────────────────────▶ LastValues as of an earlier frame, and then Updates
//! ```
//! A [`Reader`] finds the messages of a filter and a period, forwards or backwards. [`LastValues`]
//! has the last message of each MQTT topic. Both see the log as of one [`Snapshot`], and in its
//! order, also across partitions. The indexes only save reading: each record is checked when it is
//! read, and a slice without an index is scanned.
//!
//! Two modules add to the last values: `early` has what the log does not have yet, and `kept` has
//! what it no longer has.

mod answer;
mod bookmark;
mod counter;
mod early;
mod feed;
mod gap;
mod index;
mod indexes;
mod kept;
mod kept_copy;
mod last;
mod reader;
mod selection;
mod snapshot;
mod updates;

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use base::background;
use edge_site::{Pressure, Site};
use routes::RoutesNow;
use smol::lock::Semaphore;

pub use answer::{Answer, Format, MayRead, Question, Subject, Unanswered};
pub use counter::{Counter, Evidence};
pub use early::Early;
pub use early::journal::Mark;
pub use feed::{Chunk, Feed, Replay};
pub use gap::{Cause, Gap};
use indexes::Indexes;
pub use kept::Named;
pub use last::{LastValue, LastValues};
pub use reader::Reader;
pub use selection::{Direction, Filter, Found, Selection, Visit, go_on_if};
pub use snapshot::{Snapshot, Stopping};
pub use updates::{Update, Updates};

/// How many steps of reading run at once. All others wait for their turn.
const TURNS_MAX: usize = 2;

/// While messages arrive, a step is followed by a pause of this multiple of its length.
const PAUSE_FACTOR: u32 = 3;
/// A step that is shorter than this needs no pause.
const WORK_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// The pause after each step while the doors are short of memory.
const PRESSURE_PAUSE: Duration = Duration::from_millis(100);

/// The history of one gateway. It is cheap to clone.
#[derive(Clone)]
pub struct History(Arc<Shared>);

struct Shared {
    site: Site,
    routes: RoutesNow,
    indexes: Indexes,
    early: Early,
    last_values: Arc<smol::lock::Mutex<last::Cache>>,
    followers: Mutex<updates::Followers>,
    turns: Arc<Semaphore>,
}

impl History {
    /// Creates the reader of a site's log. Nothing is written unless [`History::maintain`] runs.
    pub fn new(site: Site, routes: RoutesNow) -> History {
        History(Arc::new(Shared {
            indexes: Indexes::new(site.memory()),
            early: Early::new(&site),
            last_values: Arc::default(),
            followers: Mutex::default(),
            turns: Arc::new(Semaphore::new(TURNS_MAX)),
            site,
            routes,
        }))
    }

    /// The site whose log this is.
    pub fn site(&self) -> &Site {
        &self.0.site
    }

    /// What subscribers have had before the log.
    pub fn early(&self) -> &Early {
        &self.0.early
    }

    /// Runs a step of reading on a blocking thread, when it is its turn.
    pub async fn work<T: Send + 'static>(&self, step: impl FnOnce() -> T + Send + 'static) -> T {
        let (turn, site) = (self.0.turns.acquire_arc().await, self.0.site.clone());
        let work = background::unblock(move || {
            let (result, pause) = timed(&site, step);
            (result, pause, turn)
        });
        let (result, pause, _turn) = work.await;
        if !pause.is_zero() {
            smol::Timer::after(pause).await;
        }
        result
    }

    /// Writes the missing indexes in idle time, and frees what no reader has needed for a while.
    pub async fn maintain(self) {
        let mut upkeep = indexes::Upkeep::default();
        loop {
            base::tick::next().await;
            if let Some(mut cache) = self.0.last_values.try_lock() {
                cache.forget_if_unused();
            }
            upkeep.tick(&self).await;
        }
    }
}

/// Runs a step, and returns how long to pause after it, so that publishers come first.
fn timed<T>(site: &Site, step: impl FnOnce() -> T) -> (T, Duration) {
    let (begun, committed) = (Instant::now(), site.committed_index());
    let result = step();
    let worked = begun.elapsed();
    let pause = if site.memory().pressure() >= Pressure::ShedQos0 {
        PRESSURE_PAUSE
    } else if worked >= WORK_MIN && site.committed_index() != committed {
        (worked * PAUSE_FACTOR).min(PAUSE_MAX)
    } else {
        Duration::ZERO
    };
    (result, pause)
}

#[cfg(test)]
mod tests;
