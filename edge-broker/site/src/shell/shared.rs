//! State that the two threads publish and every handle reads.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, MutexGuard};
use std::time::Instant;

use edge_log::{Checkpoint, TopicId, TopicPartition};
use rustc_hash::FxHashMap;

use crate::core::compacted_keys::CompactedFill;
use crate::core::{Lack, PeerMessage};
use crate::model::clock_steps::ClockSteps;
use crate::model::commits::CommitLag;
use crate::model::cursor::{CursorConfig, CursorStatus};
use crate::model::memory::Memory;
use crate::model::referee::RefereeRequest;
use crate::model::set_back::SetBack;
use crate::model::{
    Aborted, Lead, LinkMonth, Marks, Members, Mends, OpenReport, Refused, SessionMove, SiteConfig,
    SiteStatus, SpoolEnd, TopicTable,
};
use crate::shell::cursor_marks::CursorMarks;
use crate::shell::frame_cache::FrameCache;
use crate::shell::inbox::Inbox;
use crate::shell::jobs::Jobs;
use crate::shell::lock::{Mutex, RwLock};
use crate::shell::log_reader::LogReader;
use crate::shell::notify::Notify;
use crate::shell::uncompressed::{self, Uncompressed};
use crate::shell::watchers::Watchers;

/// Takes a message for the gateway with this store id. Must not block.
pub(crate) type Speak = dyn Fn(u64, PeerMessage) + Send + Sync;

/// Takes a request for the referee; without one the line is only read. Must not block.
pub(crate) type RefereeCallback = dyn Fn(Option<RefereeRequest>) + Send + Sync;

/// How the threads fare.
#[derive(Default)]
pub(crate) struct Life {
    /// The status that was last published.
    pub status: SiteStatus,
    pub cursors: Vec<CursorStatus>,
    pub link: LinkMonth,
    pub fatal: Option<String>,
    pub stopped: bool,
    /// Something that raft cannot bring here.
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
    /// Aborted transactions of the partitions that have any; published before their marks.
    pub aborted: RwLock<FxHashMap<TopicPartition, Vec<Aborted>>>,
    /// Of the topics in which readers have met commits, for those who watch removals.
    pub commit_lags: Mutex<FxHashMap<TopicId, CommitLag>>,
    pub watchers: Watchers,
    /// The cursors of this gateway's configuration. `marks` has those of the first one.
    pub own_cursors: RwLock<Vec<CursorConfig>>,
    pub cursor_marks: CursorMarks,
    pub compacted_fill: Mutex<CompactedFill>,
    pub has_space: Mutex<bool>,
    pub topics: RwLock<Arc<TopicTable>>,
    pub corrections: RwLock<Arc<Mends>>,
    pub set_back: RwLock<SetBack>,
    pub clock_steps: Mutex<ClockSteps>,
    pub members: RwLock<Arc<Members>>,
    pub members_changed: Notify,
    pub lead: Mutex<Lead>,
    pub lead_changed: Notify,
    pub spool_end: Mutex<SpoolEnd>,
    pub spool_changed: Notify,
    /// The last move of each session that this gateway had or has.
    pub moves: Mutex<BTreeMap<String, SessionMove>>,
    pub moves_changed: Notify,
    /// When the other gateways gave their last signs of life, and when this one began to listen.
    pub heard: Mutex<BTreeMap<u64, Instant>>,
    pub listens_since: Instant,
    /// The way to other gateways.
    pub speak: RwLock<Option<Arc<Speak>>>,
    /// For the storage thread.
    pub jobs: Arc<Jobs>,
    /// Tells when [`Life::lack`] changed.
    pub lack_changed: Notify,
    /// The state that another gateway copies piece by piece.
    pub copied: smol::lock::Mutex<Option<Checkpoint>>,
    /// The way to the referee.
    pub ask_referee: RwLock<Option<Arc<RefereeCallback>>>,
    /// Gone once stopped: it holds the folder's lock.
    pub reader: RwLock<Option<Arc<dyn LogReader>>>,
    pub life: Mutex<Life>,
    pub life_changed: Notify,
    /// Rings when a status was published.
    pub status_changed: Notify,
    /// Rings every second, when a report of the storage thread has reached the site thread.
    pub turned: Notify,
    /// The last index that another gateway reported having.
    pub copied_index: AtomicU64,
    /// Rings when that changed, or how far central has a partition.
    pub further: Notify,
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
        Shared {
            inbox: Inbox::new(memory.queue.clone(), config.queue_count_max),
            committed: Notify::default(),
            recent: Mutex::new(FrameCache::new(
                memory.recent.bytes_max() - uncompressed::BYTES_MAX,
                committed,
            )),
            uncompressed: Mutex::default(),
            memory,
            marks: RwLock::default(),
            aborted: RwLock::default(),
            commit_lags: Mutex::default(),
            watchers: Default::default(),
            own_cursors: RwLock::new(config.cursors()),
            current_config: RwLock::new(Arc::new(config.clone())),
            cursor_marks: Default::default(),
            compacted_fill: Mutex::default(),
            has_space: Mutex::default(),
            topics: RwLock::default(),
            corrections: RwLock::default(),
            set_back: RwLock::default(),
            clock_steps: Mutex::default(),
            members: RwLock::default(),
            members_changed: Notify::default(),
            lead: Mutex::default(),
            lead_changed: Notify::default(),
            spool_end: Mutex::default(),
            spool_changed: Notify::default(),
            moves: Mutex::default(),
            moves_changed: Notify::default(),
            heard: Mutex::default(),
            listens_since,
            speak: RwLock::default(),
            jobs: Arc::default(),
            lack_changed: Notify::default(),
            copied: smol::lock::Mutex::default(),
            ask_referee: RwLock::default(),
            reader: RwLock::new(Some(reader)),
            life: Mutex::new(Life::default()),
            life_changed: Notify::default(),
            status_changed: Notify::default(),
            further: Notify::default(),
            copied_index: 0.into(),
            turned: Notify::default(),
            open,
            config,
        }
    }

    pub fn life(&self) -> MutexGuard<'_, Life> {
        self.life.lock()
    }

    /// The site's name: its own where several gateways share it, else as configured, else the
    /// node's.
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

    /// Shows who leads now, if that is news.
    pub fn show_lead(&self, lead: Lead) {
        let mut shown = self.lead.lock();
        if std::mem::replace(&mut *shown, lead) != lead {
            drop(shown);
            self.lead_changed.wake_all();
        }
    }

    /// Shows how far the spool goes, if that is news.
    pub fn show_spool_end(&self, end: SpoolEnd) {
        let mut shown = self.spool_end.lock();
        if std::mem::replace(&mut *shown, end) != end {
            drop(shown);
            self.spool_changed.wake_all();
        }
    }

    /// Keeps the moves until somebody asks for them.
    pub fn tell_moves(&self, moves: Vec<(String, SessionMove)>) {
        let mut told = self.moves.lock();
        told.extend(moves);
        drop(told);
        self.moves_changed.wake_all();
    }

    /// The status as it was published last, and how the threads fare now.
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

    /// A thread ended that should not have: nobody may hang, and the program should end.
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

    /// Whether the site ended, one way or the other.
    pub fn is_over(&self) -> bool {
        let life = self.life();
        life.stopped || life.fatal.is_some()
    }
}
