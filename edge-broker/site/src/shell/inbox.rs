//! The site thread's inbox. Its single lock is taken once per request and once per drained batch.
//!
//! The inbox limits the size and number of requests that are received but not yet on disk. When it
//! is full, callers wait in order. Reports from the storage thread, and updates that are merged
//! with earlier ones, do not count towards the limits.

mod deferred;
mod hold;

use std::collections::VecDeque;
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Condvar, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use bytes::Bytes;
use edge_log::{Durable, Entry, Maintained, PersistError, ReadError, Usage};
use smol::channel::Sender;

use self::deferred::Deferred;
use self::hold::Hold;
use crate::core::coordinator::{Call, Outcome};
use crate::core::{Gathering, PeerMessage, SiteOp};
use crate::model::append::Urgency;
use crate::model::clients::SpoolReceipt;
use crate::model::cursor::{CommittedPlans, PlanError, PlanRequest};
use crate::model::memory::Gauge;
use crate::model::notes::NoteQueue;
use crate::model::referee::Line;
use crate::model::{
    AppendRequest, QueueStatus, Refused, State as Applied, Topic, TopicError, TryAppendError,
};
use crate::shell::jobs::ImportJob;
use crate::shell::lock::Mutex;
use crate::shell::site_thread::read_mono_ms;
use crate::shell::ticket::{Spender, Ticket, TicketSpender, ticket};

/// Outcome of a topic operation.
pub(crate) type TopicOutcome = Result<Option<Arc<Topic>>, TopicError>;

/// The caller that waits for an outcome of the core. A *spender* is the half of a ticket that
/// completes it.
pub(crate) enum Waiter {
    /// An append.
    Append(TicketSpender),
    /// A topic operation.
    Topic(Spender<TopicOutcome>),
    /// A call for the coordinator.
    Call(Spender<Outcome>),
    /// The plan of an uplink.
    Plan(Spender<Result<(), PlanError>>),
}

/// Completes a request for the committed plans of a cursor.
pub(crate) type PlansSpender = Spender<Result<CommittedPlans, PlanError>>;

/// A closure that reads the applied state on the site thread.
pub(crate) type Query = Box<dyn FnOnce(&Applied) + Send>;

/// An event for the site thread, besides appends.
pub(crate) enum Event {
    Topic(Spender<TopicOutcome>, SiteOp),
    /// Requests a provisional topic with this name and these settings. It stands in for the real
    /// topic until a leader has created that.
    Provisional(
        Spender<Result<Arc<Topic>, TopicError>>,
        String,
        std::collections::BTreeMap<String, String>,
    ),
    Call(Spender<Outcome>, Call),
    Plan(Spender<Result<(), PlanError>>, PlanRequest),
    /// The uplink of this name wants its committed plans.
    PlansWanted(PlansSpender, String),
    Persisted(u64, Result<Durable, PersistError>, u64),
    CheckpointSaved(u64, Result<(), PersistError>),
    Report(Box<Usage>),
    /// The messages that were found to wait for sessions.
    Findings(Box<crate::model::waiting::Findings>),
    Maintained(Box<Maintained>),
    Fetched(Vec<Entry>),
    /// A message from the gateway with this store id.
    Heard(u64, PeerMessage),
    /// A link to another gateway has opened.
    LinkOpened,
    /// The referee's response, or why the request failed.
    Referee(Result<Line, String>),
    /// An operator has confirmed that the other gateways are off.
    Promote,
    /// The result of a spool write, with the number of the last spooled proposal.
    Spooled(Result<u64, PersistError>),
    /// The spooled proposals that follow this number.
    SpoolRead(u64, Result<Vec<Bytes>, ReadError>),
    /// This many spooled proposals were lost.
    SpoolLost(u64),
    /// Receipts for spooled messages, each with its client and its age in milliseconds.
    Receipts(Vec<(String, SpoolReceipt, u64)>),
    Query(Query),
    /// The keys of a compacted partition that the core wanted.
    Keys(Box<crate::core::compacted_keys::ReadKeys>),
    /// The expired records that the core wanted looked up.
    Expired(Vec<crate::core::retention::Expired>),
    /// A reader did not find these records.
    Missing(crate::model::state::holes::Span),
    /// Another gateway is copying the log from this one.
    CopyServed,
    /// Requests that the local log be replaced by a copy from another gateway.
    CopyWanted(Sender<ImportJob>),
    /// The copy was given up.
    CopyOver,
    /// The settings after a reload.
    Config(Arc<crate::model::SiteConfig>),
    /// Whether another member has the uplink `central`.
    PeerCentral(Option<bool>),
    /// Who judges the conditions of records from now on.
    Judge(Arc<dyn crate::model::conditions::ConditionJudge>),
    /// Asks how many milliseconds it takes until the log has this format level.
    LevelWait(crate::model::Level, Sender<Option<u64>>),
    /// The gateway is going to stop.
    StopAnnounced,
    Stop,
}

/// Everything that has arrived since the last drain.
#[derive(Default)]
pub(crate) struct Drained {
    /// Requests that go ahead of those that are held.
    pub ahead: Vec<(TicketSpender, AppendRequest)>,
    pub appends: Vec<(TicketSpender, AppendRequest)>,
    /// The highest urgency among the appends, which applies to all of them.
    pub urgency: Option<Urgency>,
    pub events: Vec<Event>,
    /// Control entries that no ticket waits for. They do not count towards the limits.
    pub notes: NoteQueue,
    pub status_wanted: bool,
}

impl Drained {
    pub fn is_empty(&self) -> bool {
        let no_requests =
            self.ahead.is_empty() && self.appends.is_empty() && self.events.is_empty();
        no_requests && self.notes.is_empty() && !self.status_wanted
    }
}

#[derive(Default)]
struct State {
    waiting: Drained,
    deferred: Deferred,
    hold: Option<Hold>,
    bytes: usize,
    count: usize,
    /// The number of appends accepted so far. The core keeps the same count.
    accepted: u64,
    /// The callers that wait for space, in order of arrival.
    blocked: VecDeque<(u64, Waker)>,
    next_id: u64,
    sleeping: bool,
    /// Describes the appends that need not wake the site thread, because it will wake soon anyway.
    gathering: Option<Gathering>,
    closed: Option<Refused>,
}

/// How long a request may wait for those of other senders.
#[derive(Clone, Copy, Default)]
pub(crate) struct Linger {
    /// Whether the request may wait until the last commit is a few milliseconds old.
    pub urgency: Urgency,
    /// The request may wait for [`Inbox::submit_deferred`].
    pub is_deferred: bool,
}

/// The queue of appends and events for the site thread.
pub(crate) struct Inbox {
    state: Mutex<State>,
    wake: Condvar,
    /// Reports the queued bytes to the memory budget, and provides their limit.
    gauge: Arc<Gauge>,
    count_max: usize,
}

impl Inbox {
    pub fn new(gauge: Arc<Gauge>, count_max: usize) -> Self {
        Inbox {
            state: Mutex::default(),
            wake: Condvar::new(),
            gauge,
            count_max,
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Submits a request, and resolves once the queue has accepted it. If the future is dropped
    /// earlier, nothing is submitted.
    pub fn enter(&self, mut request: AppendRequest) -> Enter<'_> {
        request.note_offered(read_mono_ms());
        let bytes = request.bytes();
        Enter {
            inbox: self,
            request: Some(request),
            bytes,
            id: None,
        }
    }

    /// Submits a request without waiting for free space in the queue.
    pub fn try_enter(
        &self,
        mut request: AppendRequest,
        linger: Linger,
    ) -> Result<Ticket, TryAppendError> {
        request.note_offered(read_mono_ms());
        let bytes = request.bytes();
        let state = self.lock();
        if let Some(refused) = state.closed.clone() {
            return Err(TryAppendError::Refused(refused));
        }
        if !state.blocked.is_empty() || !self.fits(&state, bytes) {
            return Err(TryAppendError::Busy(request));
        }
        Ok(self.push(state, request, bytes, linger))
    }

    fn fits(&self, state: &State, bytes: usize) -> bool {
        // One request always fits into an empty queue, however large.
        state.count == 0
            || (state.bytes + bytes <= self.gauge.bytes_max() && state.count < self.count_max)
    }

    fn push(
        &self,
        mut state: MutexGuard<'_, State>,
        request: AppendRequest,
        bytes: usize,
        linger: Linger,
    ) -> Ticket {
        state.accepted += 1;
        let (spender, ticket) = ticket(state.accepted);
        self.charge(&mut state, bytes);
        let append = (spender, request);
        let may_wait = state.deferred.push(append, bytes, linger.urgency);
        if !(may_wait && linger.is_deferred) {
            self.submit(state);
        }
        ticket
    }

    fn charge(&self, state: &mut State, bytes: usize) {
        state.bytes += bytes;
        state.count += 1;
        self.gauge.set(state.bytes);
    }

    fn notify(&self, mut state: MutexGuard<'_, State>) {
        let sleeping = std::mem::take(&mut state.sleeping);
        drop(state);
        if sleeping {
            self.wake.notify_one();
        }
    }

    /// Posts an event, which does not count towards the limits.
    pub fn post(&self, event: Event) {
        let mut state = match event {
            // These events come with every commit, and need not be ordered after the appends.
            Event::Persisted(..) | Event::Heard(..) => self.lock(),
            _ => self.lock_after_appends(),
        };
        if state.closed.is_some() && matches!(event, Event::Topic(..) | Event::Call(..)) {
            return; // dropping the request resolves its ticket
        }
        state.waiting.events.push(event);
        self.notify(state);
    }

    /// Lets `add` merge an update into the pending input. It does not count towards the limits.
    pub fn add(&self, add: impl FnOnce(&mut Drained)) {
        let mut state = self.lock_after_appends();
        add(&mut state.waiting);
        self.notify(state);
    }

    /// Takes everything that has arrived since the last call, waiting until there is something or
    /// `deadline` passes. With `gathering`, the wait is short, and the appends that it accepts do
    /// not end it.
    pub fn drain(&self, deadline: Option<Instant>, gathering: Option<Gathering>) -> Drained {
        let soon = gathering.map(|it| Instant::now() + Duration::from_millis(it.ms_max));
        let deadline = deadline.into_iter().chain(soon).min();
        let mut state = self.lock();
        state.gathering = gathering;
        state.release_if_due();
        while state.waiting.is_empty() {
            let held_until = state.hold.as_ref().map(|hold| hold.until);
            let deadline = deadline.into_iter().chain(held_until).min();
            let left = deadline.map(|at| at.saturating_duration_since(Instant::now()));
            if left == Some(Duration::ZERO) {
                break;
            }
            state.sleeping = true;
            state = match left {
                Some(left) => match self.wake.wait_timeout(state, left) {
                    Ok((state, _)) => state,
                    Err(poisoned) => poisoned.into_inner().0,
                },
                None => self
                    .wake
                    .wait(state)
                    .unwrap_or_else(PoisonError::into_inner),
            };
            state.sleeping = false;
        }
        std::mem::take(&mut state.waiting)
    }

    /// Frees the space of requests that have left the queue. Returns the waker of the first waiting
    /// caller, which in turn wakes the next.
    pub fn release(&self, bytes: usize, count: usize) -> Option<Waker> {
        let mut state = self.lock();
        state.bytes = state.bytes.saturating_sub(bytes);
        self.gauge.set(state.bytes);
        state.count = state.count.saturating_sub(count);
        state.blocked.front().map(|(_, waker)| waker.clone())
    }

    /// Closes the inbox, and refuses the callers that are waiting.
    pub fn close(&self, refused: Refused) -> Vec<Waker> {
        let mut state = self.lock_after_appends();
        state.closed.get_or_insert(refused);
        let waiting = state.blocked.drain(..).map(|(_, waker)| waker).collect();
        self.notify(state);
        waiting
    }

    pub fn status(&self) -> QueueStatus {
        let state = self.lock();
        QueueStatus {
            bytes: state.bytes,
            bytes_max: self.gauge.bytes_max(),
            count: state.count,
            count_max: self.count_max,
            waiters: state.blocked.len(),
        }
    }
}

/// The future returned by `Inbox::enter`.
pub(crate) struct Enter<'a> {
    inbox: &'a Inbox,
    request: Option<AppendRequest>,
    bytes: usize,
    id: Option<u64>,
}

impl Future for Enter<'_> {
    type Output = Result<Ticket, Refused>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = &mut *self;
        let mut state = this.inbox.lock();
        if let Some(refused) = state.closed.clone() {
            return Poll::Ready(Err(refused));
        }
        let first = match this.id {
            None => state.blocked.is_empty(),
            Some(id) => state.blocked.front().is_none_or(|&(first, _)| first == id),
        };
        if !first || !this.inbox.fits(&state, this.bytes) {
            this.register_waker(&mut state, cx.waker());
            return Poll::Pending;
        }
        let Some(request) = this.request.take() else {
            return Poll::Ready(Err(Refused::Unknown));
        };
        let next = this.id.take().and_then(|_| {
            state.blocked.pop_front();
            state.blocked.front().map(|(_, waker)| waker.clone())
        });
        let ticket = this
            .inbox
            .push(state, request, this.bytes, Linger::default());
        if let Some(next) = next {
            next.wake();
        }
        Poll::Ready(Ok(ticket))
    }
}

impl Enter<'_> {
    fn register_waker(&mut self, state: &mut State, waker: &Waker) {
        let queued = self
            .id
            .and_then(|id| state.blocked.iter_mut().find(|(other, _)| *other == id));
        match queued {
            Some((_, old)) => old.clone_from(waker),
            None => {
                state.next_id += 1;
                self.id = Some(state.next_id);
                state.blocked.push_back((state.next_id, waker.clone()));
            }
        }
    }
}

impl Drop for Enter<'_> {
    fn drop(&mut self) {
        let Some(id) = self.id else { return };
        let mut state = self.inbox.lock();
        state.blocked.retain(|&(other, _)| other != id);
        // This future may have been woken for space that it will not use, so wake the next caller.
        let next = state.blocked.front().map(|(_, waker)| waker.clone());
        drop(state);
        if let Some(next) = next {
            next.wake();
        }
    }
}
