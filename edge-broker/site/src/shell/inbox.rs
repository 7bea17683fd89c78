//! The site thread's inbox: one lock, taken once per request and once per batch drained.
//!
//! The inbox limits the bytes and the count of what was received and is not yet on disk. When it is
//! full, callers wait in order. Reports of the storage thread, and values that only add up, do not
//! count towards the limits.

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
use crate::model::cursor::{CommittedPlans, PlanError, PlanRequest};
use crate::model::memory::Gauge;
use crate::model::notes::NoteQueue;
use crate::model::referee::Line;
use crate::model::{
    AppendRequest, QueueStatus, Refused, State as Applied, Topic, TopicError, TryAppendError,
};
use crate::shell::jobs::ImportJob;
use crate::shell::lock::Mutex;
use crate::shell::ticket::{Spender, Ticket, TicketSpender, ticket};

/// Outcome of a topic operation.
pub(crate) type TopicOutcome = Result<Option<Arc<Topic>>, TopicError>;

/// Whom an outcome of the core belongs to.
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

/// Somebody who waits for the committed plans of a cursor.
pub(crate) type PlansSpender = Spender<Result<CommittedPlans, PlanError>>;

/// Something that is asked of the state as it is applied.
pub(crate) type Query = Box<dyn FnOnce(&Applied) + Send>;

/// An event for the site thread, besides appends.
pub(crate) enum Event {
    Topic(Spender<TopicOutcome>, SiteOp),
    /// A provisional topic is wanted, with this name and these settings.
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
    Maintained(Box<Maintained>),
    Fetched(Vec<Entry>),
    /// A message of the gateway with this store id.
    Heard(u64, PeerMessage),
    /// The line of the referee, or why there is none.
    Referee(Result<Line, String>),
    /// A person says that the other gateways are off.
    Promote,
    /// The last proposal that is in the spool.
    Spooled(Result<u64, PersistError>),
    /// The spooled proposals that follow this number.
    SpoolRead(u64, Result<Vec<Bytes>, ReadError>),
    /// So many proposals of the spool are lost.
    SpoolLost(u64),
    Query(Query),
    /// The keys of a compacted partition that the core wanted.
    Keys(Box<crate::core::compacted_keys::ReadKeys>),
    /// The expired records that the core wanted looked up.
    Expired(Vec<crate::core::retention::Expired>),
    /// A reader did not find these records.
    Missing(crate::model::state::holes::Span),
    /// Somebody copies the log from here.
    CopyServed,
    /// Another log is to take the place of this one.
    CopyWanted(Sender<ImportJob>),
    /// The copy was given up.
    CopyOver,
    /// The settings after a reload.
    Config(Arc<crate::model::SiteConfig>),
    /// Whether another member has the uplink `central`.
    PeerCentral(Option<bool>),
    /// A command needs the newest format level. The answer says whether it is being raised.
    LevelNeeded(Sender<bool>),
    /// The gateway is going to stop.
    StopAnnounced,
    Stop,
}

/// Everything since the last drain.
#[derive(Default)]
pub(crate) struct Drained {
    /// Requests that go ahead of those that are held.
    pub ahead: Vec<(TicketSpender, AppendRequest)>,
    pub appends: Vec<(TicketSpender, AppendRequest)>,
    /// The urgency of the most urgent append, which takes the others along.
    pub urgency: Option<Urgency>,
    pub events: Vec<Event>,
    /// Entries that nobody waits for; they do not count towards the limits.
    pub notes: NoteQueue,
    pub status_wanted: bool,
}

impl Drained {
    pub fn is_empty(&self) -> bool {
        let asked = self.ahead.is_empty() && self.appends.is_empty() && self.events.is_empty();
        asked && self.notes.is_empty() && !self.status_wanted
    }
}

#[derive(Default)]
struct State {
    waiting: Drained,
    deferred: Deferred,
    hold: Option<Hold>,
    bytes: usize,
    count: usize,
    /// Appends that ever came in; the core counts the same.
    taken: u64,
    line: VecDeque<(u64, Waker)>,
    next_id: u64,
    sleeping: bool,
    /// The appends that do not wake the site thread, because it wakes soon anyway.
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

/// The inbox.
pub(crate) struct Inbox {
    state: Mutex<State>,
    wake: Condvar,
    /// Tells the others what is held here.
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
    pub fn enter(&self, request: AppendRequest) -> Enter<'_> {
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
        request: AppendRequest,
        linger: Linger,
    ) -> Result<Ticket, TryAppendError> {
        let bytes = request.bytes();
        let state = self.lock();
        if let Some(refused) = state.closed.clone() {
            return Err(TryAppendError::Refused(refused));
        }
        if !state.line.is_empty() || !self.fits(&state, bytes) {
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
        state.taken += 1;
        let (spender, ticket) = ticket(state.taken);
        self.count_in(&mut state, bytes);
        let append = (spender, request);
        let may_wait = state.deferred.push(append, bytes, linger.urgency);
        if !(may_wait && linger.is_deferred) {
            self.submit(state);
        }
        ticket
    }

    fn count_in(&self, state: &mut State, bytes: usize) {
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
            // These have no order with the appends, and come with every commit.
            Event::Persisted(..) | Event::Heard(..) => self.lock(),
            _ => self.lock_after_appends(),
        };
        if state.closed.is_some() && matches!(event, Event::Topic(..) | Event::Call(..)) {
            return; // its spender says so when it drops
        }
        state.waiting.events.push(event);
        self.notify(state);
    }

    /// Merges a value with others of its kind. It does not count towards the limits.
    pub fn add(&self, add: impl FnOnce(&mut Drained)) {
        let mut state = self.lock_after_appends();
        add(&mut state.waiting);
        self.notify(state);
    }

    /// Takes everything since the last call; waits until there is something or `deadline` passes.
    /// Appends that join a gathering do not end the wait, which is a short one then.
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

    /// Requests left the queue: the first in line may come in (and lets the next one in).
    pub fn release(&self, bytes: usize, count: usize) -> Option<Waker> {
        let mut state = self.lock();
        state.bytes = state.bytes.saturating_sub(bytes);
        self.gauge.set(state.bytes);
        state.count = state.count.saturating_sub(count);
        state.line.front().map(|(_, waker)| waker.clone())
    }

    /// Closes the inbox, and refuses the callers that are waiting.
    pub fn close(&self, refused: Refused) -> Vec<Waker> {
        let mut state = self.lock_after_appends();
        state.closed.get_or_insert(refused);
        let waiting = state.line.drain(..).map(|(_, waker)| waker).collect();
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
            waiters: state.line.len(),
        }
    }
}

/// A request on its way in.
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
            None => state.line.is_empty(),
            Some(id) => state.line.front().is_none_or(|&(first, _)| first == id),
        };
        if !first || !this.inbox.fits(&state, this.bytes) {
            this.line_up(&mut state, cx.waker());
            return Poll::Pending;
        }
        let Some(request) = this.request.take() else {
            return Poll::Ready(Err(Refused::Unknown));
        };
        let next = this.id.take().and_then(|_| {
            state.line.pop_front();
            state.line.front().map(|(_, waker)| waker.clone())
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
    fn line_up(&mut self, state: &mut State, waker: &Waker) {
        let known = self
            .id
            .and_then(|id| state.line.iter_mut().find(|(other, _)| *other == id));
        match known {
            Some((_, old)) => old.clone_from(waker),
            None => {
                state.next_id += 1;
                self.id = Some(state.next_id);
                state.line.push_back((state.next_id, waker.clone()));
            }
        }
    }
}

impl Drop for Enter<'_> {
    fn drop(&mut self) {
        let Some(id) = self.id else { return };
        let mut state = self.inbox.lock();
        state.line.retain(|&(other, _)| other != id);
        // It may have been woken for room that it will not use.
        let next = state.line.front().map(|(_, waker)| waker.clone());
        drop(state);
        if let Some(next) = next {
            next.wake();
        }
    }
}
