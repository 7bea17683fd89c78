//! The `Site` handle that doors clone, which also starts and stops the site's threads.
//!
//! Every method may be called from any task or thread. Nothing here blocks an executor for longer
//! than a short lock; reads of the disk run on smol's blocking threads.

mod ack_wait;
mod append;
mod backfill;
mod clients;
mod contiguous_read;
mod cursor;
mod dates;
mod early_commits;
mod missed;
mod partition_reader;
mod peers;
mod provisional;
mod reload;
mod removals;
mod spool_reader;
mod start;
mod waiting;

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use edge_log::{Disk, SledDisk, Store, StoredLog, TopicPartition};
use kafka_wire::RecordBatch;
use smol::future::FutureExt;

pub use self::ack_wait::Goal;
pub use self::cursor::{Cursor, CursorChanges, CursorWatch};
pub(crate) use self::early_commits::EarlyCommits;
pub use self::early_commits::{Awaiting, RationedBy, Uncommitted};
pub use self::missed::RoundTrip;
pub use self::partition_reader::{OnDamage, PartitionReader, Piece};
pub use self::peers::{LeadWatch, MembersWatch, SessionsWatch};
pub use self::spool_reader::{SpoolWatch, SpooledProposal};
pub use self::start::NAME_FILE;
use self::start::{boot_id, check, former_name, panic_message, replay, report_of, spawn};
pub use self::waiting::SearchWatch;
use crate::core::compacted_keys::CompactedFill;
use crate::core::{CoreConfig, SiteCore, SiteOp};
use crate::model::clients::SpoolReceipt;
use crate::model::memory::Memory;
use crate::model::{
    ClientChange, ClockTrust, Control, Correction, LinkMonth, LossCause, Marks, OpenError,
    OpenReport, ReadError, Refused, SiteConfig, SiteStatus, State, Topic, TopicError, TopicTable,
    Writer, Written,
};
use crate::shell::frame_reader::FrameReader;
use crate::shell::inbox::Event;
use crate::shell::lock::Mutex;
use crate::shell::log_reader::LogReader;
use crate::shell::notify::Listener;
use crate::shell::shared::Shared;
use crate::shell::site_thread::read_clocks;
use crate::shell::spool::Spool;
use crate::shell::storage_thread;
use crate::shell::ticket::promise;

/// The error for a folder with an unfinished copy, which would start a site of its own if it were
/// opened.
const UNFINISHED: &str = "the copy of the site's log in this folder is not finished: let it go on";

/// How many reads of the disk run at once.
const READS_MAX: usize = 4;

/// How many topic operations wait at once.
const TOPIC_OPS_MAX: usize = 256;

/// One gateway's part of a site. Cheap to clone.
#[derive(Clone)]
pub struct Site {
    inner: Arc<Inner>,
}

struct Inner {
    shared: Arc<Shared>,
    reads: smol::lock::Semaphore,
    topic_ops: smol::lock::Semaphore,
    threads: Mutex<Vec<JoinHandle<()>>>,
    report: OpenReport,
}

impl Site {
    /// Opens the store in `dir` (created if missing) and starts the two threads. Blocks.
    pub fn open(dir: &Path, config: SiteConfig) -> Result<(Site, OpenReport), OpenError> {
        let disk = SledDisk::open(dir, &config.store).map_err(edge_log::OpenError::from)?;
        Site::open_folder(disk, config)
    }

    /// Opens the site in a folder that is open already.
    ///
    /// This function is not generic, so that the storage engine is compiled only once, with this
    /// package.
    pub fn open_folder(
        disk: SledDisk,
        config: SiteConfig,
    ) -> Result<(Site, OpenReport), OpenError> {
        Site::open_on(disk, config)
    }

    /// Opens the site on any disk.
    pub fn open_on<D: Disk>(
        disk: D,
        mut config: SiteConfig,
    ) -> Result<(Site, OpenReport), OpenError> {
        let memory = check(&config)?;
        let begun = Instant::now();
        let wear_left = storage_thread::wear_left(&disk);
        let (store, recovery) = Store::open(disk, config.store.clone())?;
        if recovery.checkpoint.is_none() && store.copied_index() > 0 {
            return Err(OpenError::Storage(UNFINISHED.into()));
        }
        let reader: Arc<dyn LogReader> = Arc::new(store.reader());
        let spool = storage_thread::open_existing_spool(&store, &config)?;
        let mut report = report_of(&recovery);
        let core_config = CoreConfig {
            site: config.clone(),
            boot_id: boot_id(),
            seed: uuid::Uuid::new_v4().as_u128(),
            spool: spool.as_ref().and_then(Spool::proposal_range),
            voters: Vec::new(),
        };
        let mut core = SiteCore::open(core_config, recovery, read_clocks());
        if let Some(left) = wear_left {
            core.restore_wear(left);
        }
        replay(&mut core, &*reader)?;
        if config.name.is_empty() && core.state().members.list.is_empty() {
            config.name = former_name(store.disk(), core.state(), &report).unwrap_or_default();
        }
        report.frames_replayed = core.frames_replayed();
        report.opened_in_ms = begun.elapsed().as_millis() as u64;

        let (_, committed, _) = core.indexes();
        let shared = Shared::new(config, memory, reader, report.clone(), committed, begun);
        let shared = Arc::new(shared);
        let threads = spawn(core, (store, spool), &shared)?;
        let inner = Inner {
            shared,
            reads: smol::lock::Semaphore::new(READS_MAX),
            topic_ops: smol::lock::Semaphore::new(TOPIC_OPS_MAX),
            threads: Mutex::new(threads),
            report: report.clone(),
        };
        Ok((
            Site {
                inner: Arc::new(inner),
            },
            report,
        ))
    }

    /// The condition of the store when this site was opened.
    pub fn open_report(&self) -> &OpenReport {
        &self.inner.report
    }

    pub(crate) fn shared(&self) -> &Arc<Shared> {
        &self.inner.shared
    }

    /// Commits the pending requests, writes a checkpoint, seals the store and ends the threads. It
    /// is idempotent.
    pub async fn stop(&self) {
        let shared = self.shared();
        shared
            .inbox
            .close(Refused::Stopping)
            .into_iter()
            .for_each(std::task::Waker::wake);
        shared.inbox.post(Event::Stop);
        let mut life = shared.life_changed.listen();
        while !shared.is_over() {
            life.heard().await;
        }
        let threads = std::mem::take(&mut *self.inner.threads.lock());
        smol::unblock(move || threads.into_iter().for_each(|thread| drop(thread.join()))).await;
    }

    /// Returns a topic, creating it with default settings if `auto_create` allows that. Internal
    /// topics can always be created.
    pub async fn ensure_topic(&self, name: &str) -> Result<Arc<Topic>, TopicError> {
        self.ensure_topic_with(name, &BTreeMap::new()).await
    }

    /// Like `ensure_topic`, but a topic that is created here has these settings from its first
    /// record on.
    pub async fn ensure_topic_with(
        &self,
        name: &str,
        settings: &BTreeMap<String, String>,
    ) -> Result<Arc<Topic>, TopicError> {
        if let Some(topic) = self.topics().get(name) {
            return Ok(topic.clone());
        }
        let (name, settings) = (name.to_owned(), settings.clone());
        self.topic_op(SiteOp::Ensure { name, settings }).await
    }

    /// Creates a topic, and waits until that is committed.
    pub async fn create_topic(
        &self,
        name: &str,
        partitions: Option<u32>,
        settings: &BTreeMap<String, String>,
    ) -> Result<Arc<Topic>, TopicError> {
        let (name, settings) = (name.to_owned(), settings.clone());
        self.topic_op(SiteOp::Create {
            name,
            partitions,
            settings,
        })
        .await
    }

    /// Changes a topic's settings or adds partitions, and waits until that is committed.
    pub async fn alter_topic(
        &self,
        name: &str,
        partitions: Option<u32>,
        settings: &BTreeMap<String, String>,
    ) -> Result<Arc<Topic>, TopicError> {
        let (name, settings) = (name.to_owned(), settings.clone());
        self.topic_op(SiteOp::Alter {
            name,
            partitions,
            settings,
        })
        .await
    }

    /// Deletes a topic and its records, and waits until that is committed.
    pub async fn delete_topic(&self, name: &str) -> Result<(), TopicError> {
        self.operate(SiteOp::Delete {
            name: name.to_owned(),
        })
        .await
        .map(drop)
    }

    /// Moves the start offset of a partition, and waits until that is committed. Deleted records
    /// that central lacks are counted in the ledger.
    pub async fn trim(&self, tp: TopicPartition, start: i64) -> Result<(), TopicError> {
        self.operate(SiteOp::Trim { tp, start }).await.map(drop)
    }

    /// Marks the records of [`LETTERS`](crate::LETTERS) before an offset as seen, and waits until
    /// that is committed.
    pub async fn note_seen(&self, tp: TopicPartition, next_offset: i64) -> Result<(), TopicError> {
        let op = SiteOp::Seen { tp, next_offset };
        self.operate(op).await.map(drop)
    }

    async fn topic_op(&self, op: SiteOp) -> Result<Arc<Topic>, TopicError> {
        match self.operate(op).await? {
            Some(topic) => Ok(topic),
            None => Err(TopicError::Refused(Refused::UnknownTopic)),
        }
    }

    /// Runs an operation, which takes effect even if the future is dropped midway.
    async fn operate(&self, op: SiteOp) -> Result<Option<Arc<Topic>>, TopicError> {
        let _permit = self.inner.topic_ops.acquire().await;
        let (spender, outcome) = promise(|| Err(TopicError::Refused(Refused::Stopping)));
        self.shared().inbox.post(Event::Topic(spender, op));
        outcome.await
    }

    /// Runs a query on the applied state. It fails only if the site is stopping.
    pub async fn ask<A: Send + 'static>(
        &self,
        query: impl FnOnce(&State) -> A + Send + 'static,
    ) -> Result<A, Refused> {
        let (sender, receiver) = smol::channel::bounded(1);
        // Sending fails if the caller has dropped the future, which is harmless.
        let query = Box::new(move |state: &State| drop(sender.try_send(query(state))));
        self.shared().inbox.post(Event::Query(query));
        receiver.recv().await.map_err(|_| Refused::Stopping)
    }

    /// The sequence numbers that the log has from one boot of a device.
    ///
    /// This first waits until everything submitted earlier is stored or refused.
    pub async fn written_by(&self, device: &str, boot: u64) -> Result<Written, Refused> {
        self.flush().await?;
        let writer = Writer::Device(device.to_owned(), boot);
        let written = move |state: &State| state.writers.get(&writer).cloned();
        Ok(self.ask(written).await?.unwrap_or_default())
    }

    /// Returns the current table of topics.
    pub fn topics(&self) -> Arc<TopicTable> {
        self.shared().topics()
    }

    /// The current offsets of a partition.
    pub fn marks(&self, tp: TopicPartition) -> Option<Marks> {
        self.shared().marks(tp)
    }

    /// Reads whole batches, starting with the one that contains `from`. At least one batch is
    /// returned if any exists.
    ///
    /// Only committed batches are returned. Disk reads run on smol's blocking threads, a few at a
    /// time.
    pub async fn read(
        &self,
        tp: TopicPartition,
        from: i64,
        bytes_max: usize,
    ) -> Result<Vec<RecordBatch>, ReadError> {
        let marks = self.marks(tp).ok_or(ReadError::UnknownTopic)?;
        let (start, end) = (marks.start, marks.committed_end);
        if from < start || from > end {
            return Err(ReadError::OffsetOutOfRange { start, end });
        }
        if from == end {
            return Ok(Vec::new());
        }
        let recent = self.shared().recent().read(tp, from, bytes_max);
        if let Some(batches) = recent {
            return Ok(batches);
        }
        let _permit = self.inner.reads.acquire().await;
        let reader = self.shared().reader().ok_or(ReadError::Stopping)?;
        let read = smol::unblock(move || reader.read(tp, from, bytes_max)).await;
        let mut batches = read.map_err(|error| ReadError::Storage(error.to_string()))?;
        // The disk may hold batches that are not committed yet.
        batches.retain(|batch| batch.next_offset() <= end);
        Ok(batches)
    }

    /// The first offset whose record is not older than `timestamp_ms`, or `None` if all are older.
    pub async fn offset_for_timestamp(
        &self,
        tp: TopicPartition,
        timestamp_ms: i64,
    ) -> Result<Option<i64>, ReadError> {
        let marks = self.marks(tp).ok_or(ReadError::UnknownTopic)?;
        let _permit = self.inner.reads.acquire().await;
        let reader = self.shared().reader().ok_or(ReadError::Stopping)?;
        let read = smol::unblock(move || reader.offset_for_timestamp(tp, timestamp_ms)).await;
        let found = read.map_err(|error| ReadError::Storage(error.to_string()))?;
        let found = found.filter(|&offset| offset < marks.committed_end);
        Ok(found.map(|offset| offset.max(marks.start)))
    }

    /// The corrections for timestamps that a wrong clock gave to a partition's records. Call this
    /// after `read`, so that they cover the records it returned.
    pub fn corrections(&self, tp: TopicPartition) -> Arc<[Correction]> {
        self.shared().corrections.read().of(tp)
    }

    /// How far the wall clock can be trusted when it shows `wall_ms`.
    pub fn clock_trust(&self, wall_ms: i64) -> ClockTrust {
        (self.shared().config.clock_trust)(wall_ms)
    }

    /// Returns a watch that is notified of commits.
    pub fn watch(&self) -> CommitWatch {
        CommitWatch {
            committed: self.shared().committed.listen(),
        }
    }

    /// Index of the last committed frame that holds records.
    pub fn committed_index(&self) -> u64 {
        self.shared().recent().committed()
    }

    /// Committed frames from an index on. `None` means only what commits from now on.
    pub fn frames(&self, from_index: Option<u64>) -> FrameReader {
        FrameReader::new(self.shared().clone(), from_index)
    }

    /// The log on this gateway's disk, or `None` once the site has stopped.
    pub fn stored_log(&self) -> Option<Arc<dyn StoredLog>> {
        Some(self.shared().reader()?)
    }

    /// An uncompressed copy of a batch that was just committed, for the first reader that asks.
    pub fn take_uncompressed(
        &self,
        tp: TopicPartition,
        batch: &RecordBatch,
    ) -> Option<RecordBatch> {
        let is_own = !batch.is_of_client();
        is_own.then(|| self.shared().uncompressed.lock().take(tp, batch))?
    }

    /// Counts records that were shed. The count is stored with one of the next frames.
    pub async fn shed(&self, cause: LossCause, topic: Option<TopicPartition>, count: u64) {
        let topic = topic.map(|tp| tp.topic);
        self.note(Control::Shed {
            cause,
            topic,
            count,
        });
    }

    /// Counts messages that were dropped after being acknowledged. The count is stored with one of
    /// the next frames. Unless [`LossCause::is_chosen`], this raises the alarm `messages.dropped`.
    pub fn count_dropped(&self, cause: LossCause, topic: Option<edge_log::TopicId>, count: u64) {
        if count > 0 {
            self.note(Control::Dropped {
                cause,
                topic,
                count,
            });
        }
    }

    /// Records that all frames before `to` were scanned for commands to devices. `waiting` is the
    /// sorted list of clients with pending commands. The update is stored with one of the next
    /// frames.
    pub fn note_looked(&self, to: u64, waiting: Vec<String>) {
        self.note(Control::Looked { to, waiting });
    }

    /// Changes the session of an MQTT client with one of the next frames.
    pub fn note_client(&self, client: &str, change: ClientChange) {
        self.note(Control::Client {
            client: client.to_owned(),
            changes: vec![change],
        });
    }

    /// Records that MQTT sessions have received all messages before the frame `to`, unless they
    /// have their own position. `positions` lists the positions that changed. The update is stored
    /// with one of the next frames.
    pub fn note_delivered(&self, to: u64, positions: Vec<(String, Option<u64>)>) {
        self.note(Control::Delivered {
            to,
            places: positions,
        });
    }

    /// Records that MQTT clients have had messages from this gateway's spool, so many milliseconds
    /// ago. The receipts enter the log ahead of those messages.
    pub fn note_receipts(&self, receipts: Vec<(String, SpoolReceipt, u64)>) {
        self.shared().inbox.post(Event::Receipts(receipts));
    }

    fn note(&self, entry: Control) {
        let inbox = &self.shared().inbox;
        inbox.add(|waiting| waiting.notes.push(entry));
    }

    /// How much of their share of the store the compacted topics use.
    pub fn compacted_fill(&self) -> CompactedFill {
        *self.shared().compacted_fill.lock()
    }

    /// Whether the disk took appends for every topic at its last report, which comes each second.
    pub fn has_space(&self) -> bool {
        *self.shared().has_space.lock()
    }

    /// Whether nothing was left of the wear budget within the last second.
    pub fn is_wear_budget_spent(&self) -> bool {
        *self.shared().is_wear_budget_spent.lock()
    }

    /// If a batch has come from a spool, returns how far the clock of that spool's gateway was
    /// behind the leader's. This is known for the topics of rules and of MQTT uplinks.
    pub fn spool_clock_behind_ms(&self, tp: TopicPartition, batch: &RecordBatch) -> Option<i64> {
        let ranges = self.shared().spooled_ranges.read();
        ranges.clock_behind_ms(tp, batch)
    }

    /// The memory budget, which tracks all large buffers and decides when to shed messages.
    pub fn memory(&self) -> &Memory {
        &self.shared().memory
    }

    /// The name under which the site was founded, or else the configured name, or else the node id.
    pub fn name(&self) -> String {
        self.shared().name()
    }

    /// Bytes on the link to central this month, as far as they are durable.
    pub fn link(&self) -> LinkMonth {
        self.shared().life().link
    }

    /// The error that ended a thread of the site, if one did. Only a restart cures it.
    pub fn fatal(&self) -> Option<String> {
        self.shared().life().fatal.clone()
    }

    /// Returns the current status, which reflects every request answered before. This method is
    /// cancel-safe.
    ///
    /// It waits for the site thread, but not for the disk. If the thread stays busy, the previous
    /// status is returned.
    pub async fn status(&self) -> SiteStatus {
        let shared = self.shared();
        let mut published = shared.status_changed.listen();
        shared.inbox.add(|waiting| waiting.status_wanted = true);
        if !shared.is_over() {
            let timeout = async {
                smol::Timer::after(STATUS_WAIT_MAX).await;
            };
            smol::future::or(published.heard(), timeout).await;
        }
        shared.status()
    }

    /// Combines [`Site::status`] and [`Site::ask`] in one iteration of the site thread. It creates
    /// no timer, and instead waits for the status until `timeout` resolves.
    pub async fn status_with<A: Send + 'static>(
        &self,
        query: impl FnOnce(&State) -> A + Send + 'static,
        timeout: impl Future<Output = ()>,
    ) -> (SiteStatus, Option<A>) {
        let shared = self.shared();
        let (answer, receiver) = smol::channel::bounded(1);
        let query = Box::new(move |state: &State| drop(answer.try_send(query(state))));
        let mut published = shared.status_changed.listen();
        if shared.is_over() {
            return (shared.status(), None);
        }
        shared.inbox.add(|waiting| {
            waiting.events.push(Event::Query(query));
            waiting.status_wanted = true;
        });
        smol::future::or(published.heard(), timeout).await;
        let answer = receiver.recv().await.ok();
        (shared.status(), answer)
    }

    /// Whether the log was read-only in the last status that anybody has asked for.
    pub fn was_read_only(&self) -> bool {
        self.shared().life().status.read_only
    }

    /// Waits until both threads of the site have made progress again, which happens every second
    /// unless one of them hangs. This method is cancel-safe.
    pub async fn await_progress(&self) {
        self.shared().turned.listen().heard().await;
    }

    /// Spawns a task that the gateway cannot do without. A panic in the task is fatal to the site,
    /// like a panic in the site's own threads, because a half-working gateway would look alive. The
    /// task then never resolves.
    pub fn spawn(
        &self,
        name: &'static str,
        work: impl Future<Output = ()> + Send + 'static,
    ) -> smol::Task<()> {
        // Boxing the work lets the task be compiled only once.
        let work: smol::future::Boxed<()> = Box::pin(work);
        smol::spawn(self.vital(name, work))
    }

    /// Wraps work for another executor, so that a panic in it ends the site.
    pub fn vital<W: Future<Output = ()>>(
        &self,
        name: &'static str,
        work: W,
    ) -> impl Future<Output = ()> + use<W> {
        let site = self.clone();
        async move {
            if let Err(panic) = AssertUnwindSafe(work).catch_unwind().await {
                let why = panic_message(panic.as_ref());
                site.shared().fail(format!("the {name} ended: {why}"));
                smol::future::pending().await
            }
        }
    }

    /// Waits until a thread or vital task of the site fails, and returns the error with which the
    /// program should exit.
    pub async fn failed(&self) -> String {
        let shared = self.shared();
        let mut life = shared.life_changed.listen();
        loop {
            let fatal = shared.life().fatal.clone();
            if let Some(fatal) = fatal {
                return fatal;
            }
            life.heard().await;
        }
    }
}

/// How long `Site::status` waits for the site thread before it returns the previous status.
const STATUS_WAIT_MAX: Duration = Duration::from_millis(100);

impl Drop for Inner {
    fn drop(&mut self) {
        // The last handle is gone. The threads stop by themselves and are not joined.
        self.shared.inbox.close(Refused::Stopping);
        self.shared.inbox.post(Event::Stop);
    }
}

/// A watch for new commits. Several commits between two calls produce one notification.
#[derive(Clone)]
pub struct CommitWatch {
    committed: Listener,
}

impl CommitWatch {
    /// Waits for the next commit, unless there has been one since the last call. This method is
    /// cancel-safe.
    pub async fn changed(&mut self) {
        self.committed.heard().await;
    }
}
