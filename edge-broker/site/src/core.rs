//! The pure core of one gateway's part of a site: appends, offsets, consensus, apply.
//!
//! ```text
//!   handle_append ─▶ pending ─▶ proposals ─form_frames─▶ raft log ─▶ Persist ─▶ handle_persisted
//!   handle_topic  ─▶ controls ─────────┘  (offsets)       │                          │
//!   handle_message ─▶ proposals of others ┘                 │◀─────────────────────────┘
//!                                                         └─▶ committed ─▶ apply ─▶ Spent
//! ```
//! Inputs are `handle_*` calls, results wait in [`SiteCore::poll_output`]. No clock (`now` is an
//! argument), no file, no thread, no randomness (a seed is given). One `Persist` is out at a time;
//! what arrives meanwhile forms the next frames.
//!
//! The shell ([`crate::Site`]) and the simulation drive it the same way:
//! `open`, `replay` until nothing is wanted, `start`, then inputs.

mod alarms;
mod append;
mod asking;
mod calling;
mod checkpoints;
mod clock;
mod compacted;
pub(crate) mod compacted_keys;
pub(crate) mod compaction;
mod controls;
mod coordinating;
pub mod coordinator;
pub(crate) mod copy;
mod copying;
mod damage;
mod disk;
mod drops;
mod electing;
mod fences;
pub(crate) mod fetch_session;
mod figures;
mod forming;
mod gathering;
mod handed;
mod handing;
mod handover;
mod hellos;
mod intake;
mod leading;
mod members;
mod notes;
mod opening;
mod pair;
mod peers;
mod pending;
mod persist;
mod provisional;
mod raft_loop;
mod reached;
mod referee;
mod refusing;
mod repeats;
pub mod retention;
mod room;
mod settling;
mod spooling;
mod topic;
pub mod wear;
mod window;
mod wire;
mod words;

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;

use edge_log::{TopicId, TopicPartition};
use kafka_wire::BatchBuilder;
use raft::{GetEntriesContext, RawNode};

use self::asking::{Asker, Asking};
use self::calling::Calling;
use self::checkpoints::Checkpoints;
use self::clock::SiteClock;
pub(crate) use self::compacted::KeysWanted;
use self::controls::PendingControl;
use self::coordinating::Coordinating;
use self::copying::Copying;
use self::disk::Disk;
use self::electing::Elections;
pub use self::figures::Counters;
use self::gathering::Gathering;
use self::handed::Handed;
use self::handover::Handover;
use self::hellos::Hellos;
pub use self::hellos::{AWAY_MS, Heard, Hello, Room};
use self::intake::Intake;
use self::notes::Notes;
use self::opening::Opened;
use self::pair::Pair;
use self::pending::{Pending, Waiting};
use self::persist::Persisting;
use self::spooling::Spooling;
pub use self::words::{
    CoreConfig, Fetch, Lack, Message, Output, PeerMessage, PersistJob, SiteOp, SiteOp as TopicOp,
};
use crate::core::wear::WearBudget;
use crate::core::window::Window;
use crate::model::{
    Alarm, ApplyError, Control, Now, State, TopicConfig, TopicTable, Writer, Written,
};

/// Frames are at most this large, except one larger batch alone.
pub const FRAME_BYTES_MAX: usize = 1 << 20;

/// A frame that was proposed and is not known to be committed or overtaken.
struct Inflight<T> {
    frame_bytes: usize,
    /// Operations on topics in it, with the topic of each.
    topics: Vec<(Asker<T>, TopicId)>,
}

/// The state machine of one gateway. `T` is the caller's ticket.
pub struct SiteCore<T> {
    config: CoreConfig,
    store_id: u64,
    /// The id that this store had before it lost something.
    previous_id: Option<u64>,
    /// So often it was opened.
    boot_count: u64,
    opened: Option<Opened>,
    raw: Option<RawNode<Window>>,
    state: State,
    table: Arc<TopicTable>,
    halted: Option<ApplyError>,
    stopping: bool,
    handover: Handover,
    leads: bool,
    /// The next frame is the first one of this leader.
    resumes: bool,
    /// Changes of members that are in the log and not applied yet, by index.
    ahead: Vec<(u64, Control)>,
    pair: Pair,
    /// When the last frame was applied here.
    frame_seen_ms: u64,

    /// Appends that ever came in.
    appends: u64,
    pending: Pending<T>,
    gathering: Gathering,
    intake: Intake<T>,
    spooling: Spooling,
    hellos: Hellos,
    handed: Handed,
    copying: Copying,
    /// When the leader last said to have something, or got it.
    handed_in_at_ms: u64,
    asking: Asking<T>,
    calling: Calling<T>,
    coordinating: Coordinating<T>,
    controls: VecDeque<PendingControl<T>>,
    /// Topics on their way, and whether they go to central.
    creating: BTreeMap<String, (TopicId, bool)>,
    provisional: provisional::Provisional,
    deleting: Vec<TopicId>,
    /// Partitions and settings of the topics that this leader changed: the next change adds to
    /// them.
    altered: BTreeMap<TopicId, (u32, TopicConfig)>,
    notes: Notes,
    /// Drops at this gateway that the log cannot mark, because the site is below level 7.
    unmarked_drops: crate::model::ledger::Recent,
    /// How far central has partitions, where the applied state does not say so yet.
    reported: BTreeMap<TopicPartition, i64>,
    /// By index and term: a leader that was deposed and elected again may have two at one index.
    inflight: BTreeMap<(u64, u64), Inflight<T>>,
    inflight_bytes: usize,
    /// Speculative ends, thrown away on step-down.
    ends: HashMap<TopicPartition, i64>,
    /// Writers of frames under way, with the index of the last one; thrown away on step-down.
    proposed: BTreeMap<Writer, (u64, Written)>,
    /// The same for the sessions of MQTT clients.
    fences: fences::Fences,
    builders: Vec<BatchBuilder>,

    persisting: Persisting,
    /// Entries that raft waits for; the first ones are being read.
    fetching: VecDeque<(Fetch, GetEntriesContext)>,
    lost: Vec<(TopicPartition, i64, i64)>,
    announced: bool,
    durable_index: u64,
    disk: Disk,
    checkpoints: Checkpoints,
    wear: WearBudget,
    alarms: BTreeMap<&'static str, Alarm>,
    counters: Counters,
    site_clock: SiteClock,
    clock: clock::Clock,
    ids: topic::Ids,
    elections: Elections,
    touched: Vec<TopicPartition>,
    /// Index and proposal of this gateway's frames among the outputs.
    own_parcels: Vec<(u64, u64)>,
    out: VecDeque<Output<T>>,
}

impl<T> SiteCore<T> {
    /// The next thing to do.
    pub fn poll_output(&mut self) -> Option<Output<T>> {
        if self.out.is_empty() {
            self.own_parcels.clear();
        }
        self.out.pop_front()
    }

    /// The proposal in the frame that was just polled, if it is of this gateway; else 0.
    pub(crate) fn own_parcel_of(&self, index: u64) -> u64 {
        let at = self.own_parcels.binary_search_by_key(&index, |one| one.0);
        at.map_or(0, |at| self.own_parcels[at].1)
    }

    /// No more appends; what waits is committed at once, the other gateways take over, and then a
    /// checkpoint is written. One that fails is not repeated: without it the next start only takes
    /// longer. To be called after each input until [`is_idle`](Self::is_idle).
    pub fn handle_stop(&mut self, now: Now) {
        self.stopping = true;
        if self.disk.no_room() {
            self.refuse_pending(now, &room::NO_ROOM);
        }
        self.advance(now);
        self.hand_over_before_stop(now);
        self.advance(now);
        if self.has_handed_over() && self.pending.queue.is_empty() && self.checkpoints.cooled {
            self.save_checkpoint(true);
        }
    }

    /// Whether everything handed in has an outcome and nothing is being written.
    pub fn is_idle(&self) -> bool {
        let waits = !self.pending.queue.is_empty() || !self.controls.is_empty();
        let queued = !self.persisting.queued.entries.is_empty() && self.halted.is_none();
        let writes = self.persisting.flying.is_some() || queued;
        let kept = !self.is_alone() && self.intake.unspooled().next().is_none();
        let settled = kept || self.intake.is_empty() && self.inflight.is_empty();
        let commits = waits || writes || !settled;
        // On a read-only filesystem it would wait in vain.
        (!commits || self.disk.read_only)
            && (!self.stopping || self.has_handed_over())
            && !self.checkpoints.saving
            && !self.disk.compacted.is_reading
    }

    /// Time passes.
    pub fn handle_tick(&mut self, now: Now) {
        self.tick_raft(now);
        self.look_for_leader();
        self.look_at_spool(now);
        self.bind_topics(now);
        self.ask_leader(now);
        self.look_at_calls(now);
        self.coordinate(now);
        self.look_for_gap(now);
        self.ask_for_copy(now);
        self.keep_for_copies(now);
        self.say_hello(now);
        self.tick_handover(now);
        self.take_early_parcels(now);
        self.promote(now);
        self.keep_line(now);
        self.retry_persist(now);
        self.look_for_room(now);
        self.advance(now);
        self.drop_alarm(now);
    }

    /// When `handle_tick` has something to do, if nothing else happens; milliseconds since boot.
    pub fn deadline_ms(&mut self, now: Now) -> Option<u64> {
        if self.halted.is_some() {
            // Only a write that is out still comes to its end.
            return self.persisting.retry_at_ms;
        }
        let tick = self.has_peers().then(|| self.elections.tick_at_ms());
        // Behind a write that is out it has no time of its own.
        let lazy = match self.persisting.flying {
            Some(_) => None,
            None => self.persisting.queued.lazy_since_ms,
        };
        let lazy = lazy.map(|since| since + LAZY_MS);
        let commit = self.commit_at_ms(now);
        let (retry, room) = (self.persisting.retry_at_ms, self.room_deadline_ms());
        let (spool, read) = (self.spool_at_ms(), self.spooling.read_at_ms);
        [tick, lazy, commit, retry, room, spool, read]
            .into_iter()
            .flatten()
            .min()
    }

    fn raise(&mut self, now: Now, code: &'static str, message: String, fix: &str) {
        let alarm = self.alarms.entry(code).or_insert_with(|| Alarm {
            code,
            since_ms: now.wall_ms,
            message: String::new(),
            fix: fix.to_owned(),
        });
        alarm.message = message;
        // The same alarm may have another cause by now, and then another remedy.
        if alarm.fix != fix {
            fix.clone_into(&mut alarm.fix);
        }
    }

    fn clear(&mut self, code: &'static str) {
        self.alarms.remove(code);
    }
}

/// How long a commit index may wait to be written, if nothing else is.
const LAZY_MS: u64 = 1000;

#[cfg(test)]
mod tests;
