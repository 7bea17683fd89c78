//! The handle through which an uplink reads and changes its own state in the log.

use std::collections::HashSet;
use std::sync::Arc;

use edge_log::{TopicId, TopicPartition};

use super::Site;
use crate::core::SiteOp;
use crate::model::cursor::{
    CENTRAL, CommittedPlans, CursorChange, CursorConfig, CursorKind, CursorStatus, ForgetError,
    PartitionPlan, PlanError, PlanRequest,
};
use crate::model::{Control, LinkMonth, LinkUse, LossCause, Marks, Topic, TopicError, TopicTable};
use crate::shell::cursor_marks::Unseen;
use crate::shell::inbox::Event;
use crate::shell::notify::Listener;
use crate::shell::ticket::promise;

/// The position of one uplink in the log. Cheap to clone.
#[derive(Clone)]
pub struct Cursor {
    site: Site,
    name: Arc<str>,
}

/// Tells an uplink which partitions have changed, at no cost for those that have not.
pub struct CursorWatch {
    cursor: Cursor,
    unseen: Arc<Unseen>,
    changed: Listener,
}

/// The changes since the last call of [`CursorWatch::take`].
#[derive(Debug, Default)]
pub struct CursorChanges {
    /// The topics, at the first call and when they have changed. Then `partitions` is complete.
    pub topics: Option<Arc<TopicTable>>,
    /// The partitions of the cursor whose start or end has moved, in ascending order.
    pub partitions: Vec<(TopicPartition, Marks)>,
}

impl Site {
    /// The cursor of an uplink in [`SiteConfig::uplinks`](crate::SiteConfig::uplinks). For any
    /// other name, the cursor has no topics.
    pub fn cursor(&self, name: &str) -> Cursor {
        Cursor {
            site: self.clone(),
            name: name.into(),
        }
    }

    /// The cursors of all uplinks, as they were at the last call of [`status`](Site::status): first
    /// those of this gateway's configuration, then those that only the log has.
    pub fn cursors(&self) -> Vec<CursorStatus> {
        self.cursors_where(|kind| !kind.is_local())
    }

    /// Returns the status of the cursors of one kind, such as those of rules.
    pub fn cursors_of(&self, kind: CursorKind) -> Vec<CursorStatus> {
        self.cursors_where(|other| other == kind)
    }

    fn cursors_where(&self, is_wanted: impl Fn(CursorKind) -> bool) -> Vec<CursorStatus> {
        let life = self.shared().life();
        life.cursors
            .iter()
            .filter(|it| is_wanted(it.kind))
            .cloned()
            .collect()
    }

    /// Removes the cursor of an uplink that has left the configuration, so that nothing is kept for
    /// it any more. Returns the number of records that waited for it, once that is committed.
    pub async fn forget_cursor(&self, name: &str) -> Result<u64, ForgetError> {
        self.status().await;
        let cursor = self
            .cursors_where(|_| true)
            .into_iter()
            .find(|it| it.name == name);
        let waiting = cursor.ok_or(ForgetError::Unknown)?.waiting;
        if self.cursor(name).is_configured(|_| true) {
            return Err(ForgetError::InUse);
        }
        let name = name.to_owned();
        match self.operate(SiteOp::ForgetCursor { name }).await {
            Ok(_) => Ok(waiting),
            Err(TopicError::Exists(_)) => Err(ForgetError::InUse),
            Err(error) => Err(ForgetError::Failed(error)),
        }
    }

    /// The first offset of a partition that an uplink still needs or that all uplinks have skipped,
    /// or `None` if the topic is not forwarded. Uplinks with `hold = false` count too.
    pub fn first_undelivered(&self, tp: TopicPartition) -> Option<i64> {
        let across_uplinks = self.shared().cursor_marks.first_undelivered(tp);
        across_uplinks.or_else(|| self.marks(tp)?.forwarded)
    }

    /// Estimates the bytes by which the log has grown since this gateway started.
    pub fn committed_bytes(&self) -> u64 {
        self.shared().recent().committed_bytes
    }

    /// Whether the cursor whose marks [`Site::marks`] shows is in the log.
    pub(super) fn is_first_cursor_ready(&self) -> bool {
        let own = self.shared().own_cursors.read();
        let first = own.first();
        first.is_none_or(|it| it.is_central() || self.shared().cursor_marks.has(&it.name))
    }
}

impl Cursor {
    /// The name of its uplink.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Whether this gateway's configuration has the cursor, with settings that pass a test.
    fn is_configured(&self, passes: impl Fn(&CursorConfig) -> bool) -> bool {
        let own = self.site.shared().own_cursors.read();
        own.iter().any(|it| it.name == *self.name && passes(it))
    }

    fn is_central(&self) -> bool {
        &*self.name == CENTRAL
    }

    /// Whether the records of a topic go to this uplink.
    pub fn takes(&self, topic: &Topic) -> bool {
        self.is_configured(|config| config.takes(&topic.name, &topic.config))
    }

    /// Whether the log has the cursor. Until it does, the cursor has no marks and its uplink sends
    /// nothing. [`CursorPhase`](crate::CursorPhase) lists the possible reasons.
    pub fn is_ready(&self) -> bool {
        self.is_central() || self.site.shared().cursor_marks.has(&self.name)
    }

    /// Waits until the log has the cursor. This method is cancel-safe.
    pub async fn ready(&self) {
        let mut progressed = self.site.shared().progressed.listen();
        while !self.is_ready() {
            progressed.heard().await;
        }
    }

    /// The offsets of a partition, with this cursor's progress as `forwarded`. Returns `None` if
    /// the cursor does not read the partition or is not ready.
    pub fn marks(&self, tp: TopicPartition) -> Option<Marks> {
        let marks = self.site.marks(tp)?;
        let mark = match self.is_central() {
            true => marks.forwarded.filter(|_| self.is_configured(|_| true))?,
            false => self.site.shared().cursor_marks.mark(&self.name, tp)?,
        };
        let forwarded = Some(mark.clamp(marks.start, marks.committed_end));
        Some(Marks { forwarded, ..marks })
    }

    /// Watches for changes of topics and partitions. The first notification comes immediately and
    /// lists all of them.
    pub fn watch(&self) -> CursorWatch {
        let unseen = self.site.shared().cursor_marks.watch();
        let changed = unseen.changed.listen();
        unseen.changed.wake_all();
        CursorWatch {
            cursor: self.clone(),
            unseen,
            changed,
        }
    }

    /// Records the first offset of each partition that the uplink has not delivered.
    ///
    /// The progress is written with the next frame, or triggers a frame of its own after a second.
    pub fn record_progress(&self, progress: Vec<(TopicPartition, i64)>) {
        match self.is_central() {
            _ if progress.is_empty() => {}
            true => self.site.note(Control::Forwarded { progress }),
            false => self.note(CursorChange::Progress(progress)),
        }
    }

    /// Counts traffic on the uplink. The count is stored with one of the next frames.
    pub fn record_link(&self, used: LinkUse) {
        match self.is_central() {
            true => self.site.note(Control::Link { used }),
            false => self.note(CursorChange::Link(used)),
        }
    }

    /// Counts records that the uplink skipped, under the uplink's name. The count is stored with
    /// one of the next frames. See [`Site::count_dropped`].
    pub fn count_dropped(&self, cause: LossCause, topic: Option<TopicId>, count: u64) {
        match self.is_central() {
            _ if count == 0 => {}
            true => self.site.count_dropped(cause, topic, count),
            false => self.note(CursorChange::Dropped(cause, topic, count)),
        }
    }

    /// Queues a change for the log. It is dropped if the cursor is not ready, because there is no
    /// state to change and an older leader could not read the entry.
    fn note(&self, change: CursorChange) {
        if self.is_ready() {
            let name = self.name.to_string();
            self.site.note(Control::Cursor { name, change });
        }
    }

    /// The bytes on the uplink's link this month, as far as they are durable.
    pub fn link(&self) -> LinkMonth {
        let link = match self.is_central() {
            true => Some(self.site.link()),
            false => self.site.shared().cursor_marks.link(&self.name),
        };
        link.unwrap_or_default()
    }

    /// The committed plans, and the term for new ones. It waits until this gateway knows all that
    /// earlier leaders and earlier runs wrote, so an uplink calls it before it reads its marks.
    pub async fn plans(&self) -> Result<CommittedPlans, PlanError> {
        let (spender, outcome) = promise(|| Err(PlanError::Stopping));
        let wanted = Event::PlansWanted(spender, self.name.to_string());
        self.site.shared().inbox.post(wanted);
        outcome.await
    }

    /// Commits marks and plans in the given term, or not at all. A plan replaces the last one of
    /// its partition, and `None` removes it.
    ///
    /// A request is submitted without waiting for the future to be polled, and requests are
    /// committed in call order. Each goes into the next frame, or triggers a frame after 20 ms, or
    /// immediately if it is urgent. After an error, the future passes the marks to
    /// [`record_progress`](Cursor::record_progress).
    pub fn plan(
        &self,
        term: u64,
        marks: Vec<(TopicPartition, i64)>,
        plans: Vec<(TopicPartition, Option<PartitionPlan>)>,
        is_urgent: bool,
    ) -> impl Future<Output = Result<(), PlanError>> + Send + use<> {
        let request = PlanRequest {
            cursor: self.name.to_string(),
            term,
            marks: marks.clone(),
            plans,
            is_urgent,
        };
        let (spender, outcome) = promise(|| Err(PlanError::Stopping));
        self.site.shared().inbox.post(Event::Plan(spender, request));
        let cursor = self.clone();
        async move { outcome.await.inspect_err(|_| cursor.record_progress(marks)) }
    }
}

impl CursorWatch {
    /// Waits for the next change, unless there has been one since the last call. This method is
    /// cancel-safe.
    pub async fn changed(&mut self) {
        self.changed.heard().await;
    }

    /// Takes the changes since the last call.
    pub fn take(&mut self) -> CursorChanges {
        let unseen = self.unseen.partitions.lock().replace(HashSet::new());
        let topics = unseen.is_none().then(|| self.cursor.site.topics());
        let all = topics.iter().flat_map(|table| table.partitions());
        let changed = unseen.into_iter().flatten().chain(all);
        let with_marks = changed.filter_map(|tp| Some((tp, self.cursor.marks(tp)?)));
        let mut partitions: Vec<_> = with_marks.collect();
        partitions.sort_unstable_by_key(|(tp, _)| *tp);
        CursorChanges { topics, partitions }
    }
}
