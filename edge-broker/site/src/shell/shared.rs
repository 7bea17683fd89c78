//! State that the two threads publish and every handle reads.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, MutexGuard};
use std::time::Instant;

use edge_log::{Checkpoint, TopicId, TopicPartition};
use rustc_hash::FxHashMap;

use crate::core::compacted_keys::CompactedFill;
use crate::core::lag::Lag;
use crate::core::{Lack, PeerMessage};
use crate::model::clock_steps::ClockSteps;
use crate::model::commits::CommitLag;
use crate::model::cursor::{CursorConfig, CursorStatus};
use crate::model::memory::Memory;
use crate::model::referee::RefereeRequest;
use crate::model::set_back::SetBack;
use crate::model::spooled_ranges::SpooledRanges;
use crate::model::{
    Aborted, Corrections, Lead, LinkMonth, Marks, Members, OpenReport, Refused, SessionMove,
    SiteConfig, SiteStatus, SpoolEnd, TopicTable,
};
use crate::shell::cursor_marks::CursorMarks;
use crate::shell::frame_cache::FrameCache;
use crate::shell::inbox::Inbox;
use crate::shell::jobs::Jobs;
use crate::shell::lock::{Mutex, RwLock};
use crate::shell::log_reader::LogReader;
use crate::shell::notify::Notify;
use crate::shell::site::EarlyCommits;
use crate::shell::uncompressed::{self, Uncompressed};
use crate::shell::watchers::Watchers;

/// A callback that sends a message to the gateway with this store id. It must not block.
pub(crate) type PeerCallback = dyn Fn(u64, PeerMessage) + Send + Sync;

/// A callback that sends a request to the referee, where `None` only reads the current `Line`. It
/// must not block.
pub(crate) type RefereeCallback = dyn Fn(Option<RefereeRequest>) + Send + Sync;

/// The published status, and whether the site's threads are still running.
#[derive(Default)]
pub(crate) struct Life {
    /// The status that was last published.
    pub status: SiteStatus,
    pub cursors: Vec<CursorStatus>,
    pub link: LinkMonth,
    pub fatal: Option<String>,
    pub stopped: bool,
    /// What this gateway lacks that Raft cannot supply.
    pub lack: Lack,
}

/// Shared by the handle and both threads.
pub(crate) struct Shared {
    /// The settings at the start.
    pub config: SiteConfig,
    /// The current settings, including the changes made by reloads.
    pub current_config: RwLock<Arc<SiteConfig>>,
    pub memory: Memory,
    pub inbox: Inbox,
    pub committed: Notify,
    pub recent: Mutex<FrameCache>,
    pub uncompressed: Mutex<Uncompressed>,
    pub marks: RwLock<FxHashMap<TopicPartition, Marks>>,
    /// The aborted transactions of each partition that has any. They are published before the
    /// partition's offsets.
    pub aborted: RwLock<FxHashMap<TopicPartition, Vec<Aborted>>>,
    /// How late transactions are delivered in each topic where readers have seen commits. It is
    /// used when checking for removed records.
    pub commit_lags: Mutex<FxHashMap<TopicId, CommitLag>>,
    pub watchers: Watchers,
    pub early_commits: EarlyCommits,
    /// The cursors of this gateway's configuration. `marks` holds the progress of the first one.
    pub own_cursors: RwLock<Vec<CursorConfig>>,
    pub cursor_marks: CursorMarks,
    pub compacted_fill: Mutex<CompactedFill>,
    pub has_space: Mutex<bool>,
    /// Whether this gateway has no other log to wait for.
    pub is_on_its_own: AtomicBool,
    pub is_wear_budget_spent: Mutex<bool>,
    /// The records from a spool in the partitions that rules read.
    pub spooled_ranges: RwLock<SpooledRanges>,
    pub topics: RwLock<Arc<TopicTable>>,
    pub corrections: RwLock<Arc<Corrections>>,
    pub set_back: RwLock<SetBack>,
    pub clock_steps: Mutex<ClockSteps>,
    pub members: RwLock<Arc<Members>>,
    pub members_changed: Notify,
    pub lead: Mutex<Lead>,
    pub lead_changed: Notify,
    pub lag: Mutex<Lag>,
    /// Notified when [`Lag::missed_after`] changes.
    pub lag_changed: Notify,
    pub spool_end: Mutex<SpoolEnd>,
    pub spool_changed: Notify,
    /// The last move of each session that this gateway had or has.
    pub moves: Mutex<BTreeMap<String, SessionMove>>,
    pub moves_changed: Notify,
    /// When each other gateway was last heard from.
    pub heard: Mutex<BTreeMap<u64, Instant>>,
    /// When this gateway began to listen for the others.
    pub listens_since: Instant,
    /// Sends messages to other gateways.
    pub send_to_peer: RwLock<Option<Arc<PeerCallback>>>,
    /// The storage thread's queue.
    pub jobs: Arc<Jobs>,
    /// Notified when [`Life::lack`] changes.
    pub lack_changed: Notify,
    /// The state that another gateway copies piece by piece.
    pub copied: smol::lock::Mutex<Option<Checkpoint>>,
    /// Sends requests to the referee.
    pub ask_referee: RwLock<Option<Arc<RefereeCallback>>>,
    /// The log's reader. It is dropped when the site stops, because it holds the folder's lock.
    pub reader: RwLock<Option<Arc<dyn LogReader>>>,
    pub life: Mutex<Life>,
    pub life_changed: Notify,
    /// Notified when a status is published.
    pub status_changed: Notify,
    /// Notified every second, when a report of the storage thread has reached the site thread.
    pub turned: Notify,
    /// The last index that another gateway reported having.
    pub copied_index: AtomicU64,
    /// Notified when `copied_index` or central's progress in a partition changes.
    pub progressed: Notify,
    /// The frames that the MQTT door has to search for waiting messages.
    pub search: Mutex<Option<Range<u64>>>,
    /// Notified with each report while there are such frames, and once after that.
    pub search_due: Notify,
    pub open: OpenReport,
}

impl Shared {
    /// The state of a site whose log is committed up to this index, before its threads start.
    pub fn new(
        config: SiteConfig,
        memory: Memory,
        reader: Arc<dyn LogReader>,
        open: OpenReport,
        committed: u64,
        listens_since: Instant,
    ) -> Shared {
        let copies_bytes_max = memory.recent.bytes_max() / uncompressed::SHARE_DIVISOR;
        Shared {
            inbox: Inbox::new(memory.queue.clone(), config.queue_count_max),
            committed: Notify::default(),
            recent: Mutex::new(FrameCache::new(
                memory.recent.bytes_max() - copies_bytes_max,
                committed,
            )),
            uncompressed: Mutex::new(Uncompressed::new(copies_bytes_max)),
            memory,
            marks: RwLock::default(),
            aborted: RwLock::default(),
            commit_lags: Mutex::default(),
            watchers: Default::default(),
            early_commits: EarlyCommits::default(),
            own_cursors: RwLock::new(config.cursors()),
            current_config: RwLock::new(Arc::new(config.clone())),
            cursor_marks: Default::default(),
            compacted_fill: Mutex::default(),
            has_space: Mutex::default(),
            is_on_its_own: false.into(),
            is_wear_budget_spent: Mutex::default(),
            spooled_ranges: RwLock::default(),
            topics: RwLock::default(),
            corrections: RwLock::default(),
            set_back: RwLock::default(),
            clock_steps: Mutex::default(),
            members: RwLock::default(),
            members_changed: Notify::default(),
            lead: Mutex::default(),
            lead_changed: Notify::default(),
            lag: Mutex::default(),
            lag_changed: Notify::default(),
            spool_end: Mutex::default(),
            spool_changed: Notify::default(),
            moves: Mutex::default(),
            moves_changed: Notify::default(),
            heard: Mutex::default(),
            listens_since,
            send_to_peer: RwLock::default(),
            jobs: Arc::default(),
            lack_changed: Notify::default(),
            copied: smol::lock::Mutex::default(),
            ask_referee: RwLock::default(),
            reader: RwLock::new(Some(reader)),
            life: Mutex::new(Life::default()),
            life_changed: Notify::default(),
            status_changed: Notify::default(),
            progressed: Notify::default(),
            copied_index: 0.into(),
            turned: Notify::default(),
            search: Mutex::default(),
            search_due: Notify::default(),
            open,
            config,
        }
    }

    pub fn life(&self) -> MutexGuard<'_, Life> {
        self.life.lock()
    }

    /// The name under which the site was founded, or else the configured name, or else the node id.
    pub fn name(&self) -> String {
        let members = self.members.read();
        if !members.site_name.is_empty() {
            return members.site_name.clone();
        }
        match self.config.name.as_str() {
            "" => crate::node_id(self.open.store_id),
            name => name.to_owned(),
        }
    }

    /// Records that another gateway was heard from.
    pub fn note_heard(&self, gateway: u64) {
        let mut heard = self.heard.lock();
        heard.insert(gateway, Instant::now());
    }

    /// Publishes the current leader, and notifies the watchers if it has changed.
    pub fn publish_lead(&self, lead: Lead) {
        let mut published = self.lead.lock();
        if std::mem::replace(&mut *published, lead) != lead {
            drop(published);
            self.lead_changed.wake_all();
        }
    }

    /// Changes what is known of missed frames, and notifies the watchers if that concerns them.
    pub fn change_lag(&self, change: impl FnOnce(&mut Lag)) {
        let mut lag = self.lag.lock();
        let before = lag.missed_after();
        change(&mut lag);
        if lag.missed_after() != before {
            drop(lag);
            self.lag_changed.wake_all();
        }
    }

    /// Publishes the end of the spool, and notifies the watchers if it has changed.
    pub fn publish_spool_end(&self, end: SpoolEnd) {
        let mut published = self.spool_end.lock();
        if std::mem::replace(&mut *published, end) != end {
            drop(published);
            self.spool_changed.wake_all();
        }
    }

    /// Queues session moves until they are fetched, and notifies the watchers.
    pub fn publish_moves(&self, moves: Vec<(String, SessionMove)>) {
        let mut pending_moves = self.moves.lock();
        pending_moves.extend(moves);
        drop(pending_moves);
        self.moves_changed.wake_all();
    }

    /// The last published status, updated with whether the threads have failed or stopped.
    pub fn status(&self) -> SiteStatus {
        let life = self.life();
        let mut status = life.status.clone();
        status.fatal = life.fatal.clone();
        status.ready &= status.fatal.is_none() && !life.stopped;
        status
    }

    pub fn recent(&self) -> MutexGuard<'_, FrameCache> {
        self.recent.lock()
    }

    pub fn topics(&self) -> Arc<TopicTable> {
        self.topics.read().clone()
    }

    pub fn reader(&self) -> Option<Arc<dyn LogReader>> {
        self.reader.read().clone()
    }

    pub fn marks(&self, tp: TopicPartition) -> Option<Marks> {
        self.marks.read().get(&tp).copied()
    }

    /// Records that a thread ended unexpectedly, so that the program exits. All waiters are woken
    /// so that none hangs.
    pub fn fail(&self, what: String) {
        log::error!("{what}");
        let mut life = self.life();
        life.fatal.get_or_insert(what);
        drop(life);
        self.wake_all();
    }

    /// Records that both threads ended cleanly.
    pub fn stopped(&self) {
        self.reader.write().take();
        self.life().stopped = true;
        self.wake_all();
    }

    fn wake_all(&self) {
        self.inbox
            .close(Refused::Stopping)
            .into_iter()
            .for_each(std::task::Waker::wake);
        self.life_changed.wake_all();
        self.status_changed.wake_all();
        self.committed.wake_all();
    }

    /// Whether the site has stopped or failed.
    pub fn is_over(&self) -> bool {
        let life = self.life();
        life.stopped || life.fatal.is_some()
    }
}
