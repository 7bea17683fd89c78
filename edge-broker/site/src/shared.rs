//! State that the two threads publish and every handle reads.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};
use std::time::Instant;

use edge_log::{Checkpoint, Disk, Entry, FramesLeft, Reader, TopicPartition};
use kafka_wire::RecordBatch;

use crate::bell::Bell;
use crate::clock::Mends;
use crate::compacted::CompactedFill;
use crate::config::SiteConfig;
use crate::copy::{self, CopyAnswer};
use crate::core::Lack;
use crate::error::Refused;
use crate::inbox::Inbox;
use crate::link::LinkMonth;
use crate::memory::Memory;
use crate::recent::Recent;
use crate::site::{AskReferee, Speak};
use crate::state::{Aborted, Members, SessionMove};
use crate::status::{Lead, Marks, OpenReport, SiteStatus, SpoolEnd};
use crate::storage::Jobs;
use crate::topics::TopicTable;
use crate::watchers::Watchers;

/// Reads of the log, whatever disk is below.
pub(crate) trait LogReader: Send + Sync {
    fn read(
        &self,
        tp: TopicPartition,
        from: i64,
        bytes_max: usize,
    ) -> Result<Vec<RecordBatch>, edge_log::ReadError>;
    fn entries(
        &self,
        from: u64,
        to: u64,
        bytes_max: usize,
    ) -> Result<Vec<Entry>, edge_log::ReadError>;
    fn frames_left(
        &self,
        from: u64,
        to: u64,
        bytes_max: usize,
    ) -> Result<FramesLeft, edge_log::ReadError>;
    fn removals(&self) -> Arc<BTreeMap<TopicPartition, edge_log::Removal>>;
    fn offset_for_timestamp(
        &self,
        tp: TopicPartition,
        timestamp_ms: i64,
    ) -> Result<Option<i64>, edge_log::ReadError>;
    /// For another gateway's copy: the first of the frames `from..=to`.
    fn copy(&self, from: u64, to: u64, starts: &BTreeMap<TopicPartition, i64>) -> CopyAnswer;
}

impl<D: Disk> LogReader for Reader<D> {
    fn copy(&self, from: u64, to: u64, starts: &BTreeMap<TopicPartition, i64>) -> CopyAnswer {
        copy::frames(self, (from, to), starts)
    }

    fn read(
        &self,
        tp: TopicPartition,
        from: i64,
        bytes_max: usize,
    ) -> Result<Vec<RecordBatch>, edge_log::ReadError> {
        Reader::read(self, tp, from, bytes_max)
    }

    fn entries(
        &self,
        from: u64,
        to: u64,
        bytes_max: usize,
    ) -> Result<Vec<Entry>, edge_log::ReadError> {
        Reader::entries(self, from, to, bytes_max)
    }

    fn frames_left(
        &self,
        from: u64,
        to: u64,
        bytes_max: usize,
    ) -> Result<FramesLeft, edge_log::ReadError> {
        Reader::frames_left(self, from, to, bytes_max)
    }

    fn removals(&self) -> Arc<BTreeMap<TopicPartition, edge_log::Removal>> {
        Reader::removals(self)
    }

    fn offset_for_timestamp(
        &self,
        tp: TopicPartition,
        timestamp_ms: i64,
    ) -> Result<Option<i64>, edge_log::ReadError> {
        Reader::offset_for_timestamp(self, tp, timestamp_ms)
    }
}

/// How the threads fare.
#[derive(Default)]
pub(crate) struct Life {
    /// As it was published last.
    pub status: SiteStatus,
    pub link: LinkMonth,
    pub fatal: Option<String>,
    pub stopped: bool,
    /// Something that raft cannot bring here.
    pub lack: Lack,
}

/// Shared by the handle and both threads.
pub(crate) struct Shared {
    pub config: SiteConfig,
    pub memory: Memory,
    pub inbox: Inbox,
    pub committed: Bell,
    pub recent: Mutex<Recent>,
    pub marks: RwLock<HashMap<TopicPartition, Marks>>,
    /// Aborted transactions of the partitions that have any; published before their marks.
    pub aborted: RwLock<HashMap<TopicPartition, Vec<Aborted>>>,
    pub watchers: Watchers,
    pub compacted_fill: Mutex<CompactedFill>,
    pub topics: RwLock<Arc<TopicTable>>,
    pub mends: RwLock<Arc<Mends>>,
    pub members: RwLock<Arc<Members>>,
    pub members_bell: Bell,
    pub lead: Mutex<Lead>,
    pub lead_bell: Bell,
    pub spool_end: Mutex<SpoolEnd>,
    pub spool_bell: Bell,
    /// The last move of each session that this gateway had or has.
    pub moves: Mutex<BTreeMap<String, SessionMove>>,
    pub moves_bell: Bell,
    /// When the other gateways gave their last signs of life, and when this one began to listen.
    pub heard: Mutex<BTreeMap<u64, Instant>>,
    pub listens_since: Instant,
    /// The way to other gateways.
    pub speak: RwLock<Option<Arc<Speak>>>,
    /// For the storage thread.
    pub jobs: Arc<Jobs>,
    /// Tells when [`Life::lack`] changed.
    pub lack_bell: Bell,
    /// The state that another gateway copies piece by piece.
    pub copied: smol::lock::Mutex<Option<Checkpoint>>,
    /// The way to the referee.
    pub ask_referee: RwLock<Option<Arc<AskReferee>>>,
    /// Gone once stopped: it holds the folder's lock.
    pub reader: RwLock<Option<Arc<dyn LogReader>>>,
    pub life: Mutex<Life>,
    pub life_bell: Bell,
    /// Rings when a status was published.
    pub status_bell: Bell,
    /// Rings every second, when a report of the storage thread has reached the site thread.
    pub turned: Bell,
    /// The last index that another gateway said to have.
    pub copied_index: AtomicU64,
    /// Rings when that changed, or how far central has a partition.
    pub further: Bell,
    pub open: OpenReport,
}

impl Shared {
    pub fn life(&self) -> MutexGuard<'_, Life> {
        self.life.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The site's name: its own where several gateways share it, else as configured, else the
    /// node's.
    pub fn name(&self) -> String {
        let members = self.members.read();
        let members = members.unwrap_or_else(PoisonError::into_inner);
        if !members.site_name.is_empty() {
            return members.site_name.clone();
        }
        match self.config.name.as_str() {
            "" => crate::node_id(self.open.store_id),
            name => name.to_owned(),
        }
    }

    /// Another gateway gave a sign of life.
    pub fn note_heard(&self, gateway: u64) {
        let mut heard = self.heard.lock().unwrap_or_else(PoisonError::into_inner);
        heard.insert(gateway, Instant::now());
    }

    /// Shows who leads now, if that is news.
    pub fn show_lead(&self, lead: Lead) {
        let mut shown = self.lead.lock().unwrap_or_else(PoisonError::into_inner);
        if std::mem::replace(&mut *shown, lead) != lead {
            drop(shown);
            self.lead_bell.ring_now();
        }
    }

    /// Shows how far the spool goes, if that is news.
    pub fn show_spool_end(&self, end: SpoolEnd) {
        let shown = self.spool_end.lock();
        let mut shown = shown.unwrap_or_else(PoisonError::into_inner);
        if std::mem::replace(&mut *shown, end) != end {
            drop(shown);
            self.spool_bell.ring_now();
        }
    }

    /// Keeps the moves until somebody asks for them.
    pub fn tell_moves(&self, moves: Vec<(String, SessionMove)>) {
        let mut told = self.moves.lock().unwrap_or_else(PoisonError::into_inner);
        told.extend(moves);
        drop(told);
        self.moves_bell.ring_now();
    }

    /// The status as it was published last, and how the threads fare now.
    pub fn status(&self) -> SiteStatus {
        let life = self.life();
        let mut status = life.status.clone();
        status.fatal = life.fatal.clone();
        status.ready &= status.fatal.is_none() && !life.stopped;
        status
    }

    pub fn recent(&self) -> MutexGuard<'_, Recent> {
        self.recent.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn topics(&self) -> Arc<TopicTable> {
        self.topics
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    pub fn reader(&self) -> Option<Arc<dyn LogReader>> {
        self.reader
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    pub fn marks(&self, tp: TopicPartition) -> Option<Marks> {
        self.marks
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .get(&tp)
            .copied()
    }

    /// A thread ended that should not have: nobody may hang, and the program should end.
    pub fn fail(&self, what: String) {
        log::error!("{what}");
        let mut life = self.life();
        life.fatal.get_or_insert(what);
        drop(life);
        self.wake_all();
    }

    /// Both threads ended in order.
    pub fn stopped(&self) {
        self.reader
            .write()
            .unwrap_or_else(PoisonError::into_inner)
            .take();
        self.life().stopped = true;
        self.wake_all();
    }

    fn wake_all(&self) {
        self.inbox
            .close(Refused::Stopping)
            .into_iter()
            .for_each(std::task::Waker::wake);
        self.life_bell.ring_now();
        self.status_bell.ring_now();
        self.committed.ring_now();
    }

    /// Whether the site ended, one way or the other.
    pub fn is_over(&self) -> bool {
        let life = self.life();
        life.stopped || life.fatal.is_some()
    }
}
