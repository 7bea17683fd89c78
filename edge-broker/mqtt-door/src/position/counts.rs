//! Decides when the backlog of a session is counted again, so that the ledger gets each message
//! that it has lost once.
//!
//! ```text
//! a removal reaches the backlog ──▶ due ───── the next pass ───▶ the shell reads ──▶ finished
//! the backlog has no exact count ─▶  ▲ │                         the log   ▲             │
//!                                    │ └─ the client returns ─▶ ready ─────┘             │
//!                                    └───────── the backlog has changed meanwhile ───────┘
//! ```
//! The count of a session that ends is ready at once.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use edge_site::{LogPosition, TopicId};

use super::log_cursor::{Abandoned, LogCursor};
use super::progress::Progress;
pub(crate) use super::recount::Missed;
use super::recount::Recount;
use super::removals::{Removals, Uncounted};

/// The maximum number of counts that are ready, or that share one reading of the log.
const COUNTS_MAX: usize = 1024;

/// A session, as far as its counts need it.
pub(crate) trait Counted: Clone {
    /// A number that no other session has.
    fn id(&self) -> u64;

    /// Gives access to its cursor.
    fn with_cursor<R>(&self, act: impl FnOnce(&mut LogCursor) -> R) -> R;

    /// Lets its client, which has returned, read the backlog.
    fn attach(&self);
}

/// The counts of all sessions. `T` is what the shell needs to find the messages of one count.
pub(crate) struct Counts<S, T> {
    removals: Removals,
    /// The sessions whose backlogs have to be counted again, by their ids.
    due: BTreeMap<u64, S>,
    /// The counts whose frames are final, because their session has ended or its client is back.
    ready: Vec<Count<S, T>>,
}

/// A count that waits for the log to be read.
pub(crate) struct Count<S, T> {
    session: S,
    search: T,
    recount: Recount,
    /// Whether it counts the messages that the log still has, because nobody will get them.
    is_abandoned: bool,
}

/// The result of a count.
pub(crate) struct Finished<S, T> {
    pub(crate) session: S,
    pub(crate) search: T,
    pub(crate) missed: Missed,
}

/// How far one pass over the counts has come. It takes only those that exist when it gets to them,
/// so it ends even if backlogs keep changing.
#[derive(Default)]
pub(crate) enum Pass {
    #[default]
    New,
    TookReady,
    /// It has yet to count for the sessions with these ids.
    Due(Vec<u64>),
}

impl<S, T> Count<S, T> {
    pub(crate) fn session(&self) -> &S {
        &self.session
    }

    pub(crate) fn search(&self) -> &T {
        &self.search
    }

    /// The first and the last frame of each span that has to be read.
    pub(crate) fn ranges(&self) -> impl Iterator<Item = (u64, u64)> {
        self.recount.ranges()
    }

    /// Records that the log has a message for the session at this position. `is_deleted` says that
    /// its topic no longer exists.
    pub(crate) fn handle_message(&mut self, position: LogPosition, bytes: u64, is_deleted: bool) {
        self.recount.handle_message(position, bytes, is_deleted);
    }
}

impl<S, T> Default for Counts<S, T> {
    fn default() -> Counts<S, T> {
        Counts {
            removals: Removals::default(),
            due: BTreeMap::new(),
            ready: Vec::new(),
        }
    }
}

impl<S: Counted, T> Counts<S, T> {
    /// Records that each of these topics has lost records up to a frame.
    pub(crate) fn handle_removal<'s>(
        &mut self,
        removed: &HashMap<TopicId, u64>,
        sessions: impl Iterator<Item = &'s S>,
    ) where
        S: 's,
    {
        self.removals.handle_removal(removed);
        for session in sessions {
            if let Some(first) = session.with_cursor(|it| it.first_offline())
                && removed.values().any(|to| *to >= first)
            {
                self.make_due(session);
            }
        }
    }

    /// Makes the offline backlogs due whose exact size is unknown.
    pub(crate) fn schedule_uncounted<'s>(&mut self, sessions: impl Iterator<Item = &'s S>)
    where
        S: 's,
    {
        for session in sessions {
            if session.with_cursor(|it| it.is_away() && !it.backlog().is_counted()) {
                self.make_due(session);
            }
        }
    }

    /// Handles the return of a client. A count that is due begins now, because the backlog shrinks
    /// as the client reads. Returns that count if too many others are ready.
    #[must_use]
    pub(crate) fn handle_connect(
        &mut self,
        session: &S,
        describe: impl FnOnce() -> Option<(Progress, T)>,
    ) -> Option<Count<S, T>> {
        let mut count = None;
        if self.has_uncounted_removals(session) {
            count = self.begin(session, describe);
        }
        session.attach();
        self.make_ready(count?)
    }

    /// Handles a session whose client has left, or that was loaded from the log. Records may have
    /// been removed that it had not come to yet, so their count becomes due.
    pub(crate) fn handle_offline(&mut self, session: &S) {
        if self.has_uncounted_removals(session) {
            self.make_due(session);
        }
    }

    /// Begins to count the messages that a session has given up. Returns that count if too many
    /// others are ready.
    #[must_use]
    pub(crate) fn handle_abandoned(
        &mut self,
        session: S,
        abandoned: Abandoned,
        progress: Progress,
        search: T,
    ) -> Option<Count<S, T>> {
        let first = abandoned.uncounted.first()?;
        let removals = self.removals.uncounted(abandoned.counted_removal, first);
        self.make_ready(Count {
            recount: Recount::of_abandoned(abandoned, removals, progress),
            session,
            search,
            is_abandoned: true,
        })
    }

    /// Returns the next counts of a pass, for which the log is read once, or `None` at its end.
    /// `describe` tells what a client has received, unless its session is gone.
    pub(crate) fn poll_pass(
        &mut self,
        pass: &mut Pass,
        mut describe: impl FnMut(&S) -> Option<(Progress, T)>,
    ) -> Option<Vec<Count<S, T>>> {
        match pass {
            Pass::New => {
                *pass = Pass::TookReady;
                Some(std::mem::take(&mut self.ready))
            }
            Pass::TookReady => {
                *pass = Pass::Due(self.due.keys().copied().collect());
                self.poll_pass(pass, describe)
            }
            Pass::Due(ids) if ids.is_empty() => None,
            Pass::Due(ids) => {
                let mut counts = Vec::new();
                for id in ids.drain(..ids.len().min(COUNTS_MAX)) {
                    if let Some(session) = self.due.remove(&id) {
                        counts.extend(self.begin(&session, || describe(&session)));
                    }
                }
                Some(counts)
            }
        }
    }

    /// Ends a count for which the log has been read. Returns `None` if the backlog has changed
    /// meanwhile, so that it is due again.
    pub(crate) fn finish(&mut self, count: Count<S, T>) -> Option<Finished<S, T>> {
        let Count {
            session,
            search,
            recount,
            is_abandoned,
        } = count;
        let missed = if is_abandoned {
            Some(recount.finish_abandoned(&self.removals))
        } else {
            session.with_cursor(|cursor| recount.finish(cursor, &self.removals))
        };
        let Some(missed) = missed else {
            self.make_due(&session);
            return None;
        };
        Some(Finished {
            session,
            search,
            missed,
        })
    }

    /// The counts that have begun, and that the next pass takes first.
    pub(crate) fn ready(&self) -> &[Count<S, T>] {
        &self.ready
    }

    /// Whether any backlog waits for its count to begin.
    pub(crate) fn has_due(&self) -> bool {
        !self.due.is_empty()
    }

    /// The topics that lost records from `frame` on, in removals that are not counted for a
    /// session.
    pub(crate) fn uncounted_topics(&self, cursor: &LogCursor, frame: u64) -> BTreeSet<TopicId> {
        self.removals.after(cursor.counted_removal(), frame)
    }

    /// The number of the last removal from a topic, or 0 if there was none.
    pub(crate) fn last_removal(&self, topic: TopicId) -> u64 {
        self.removals.last_of(topic)
    }

    /// Whether the messages that a session lost by the last removal in a topic are counted.
    pub(crate) fn has_counted(&self, cursor: &LogCursor, topic: TopicId) -> bool {
        self.last_removal(topic) <= cursor.counted_removal()
    }

    /// Forgets the topics that no longer exist, if more than `topics_max` are remembered and no
    /// count needs them.
    pub(crate) fn forget_deleted(&mut self, topics_max: usize, exists: impl Fn(TopicId) -> bool) {
        if self.removals.topic_count() > topics_max && !self.has_due() {
            self.removals.forget_deleted(exists);
        }
    }

    fn make_due(&mut self, session: &S) {
        self.due.insert(session.id(), session.clone());
    }

    fn make_ready(&mut self, count: Count<S, T>) -> Option<Count<S, T>> {
        if self.ready.len() >= COUNTS_MAX {
            return Some(count);
        }
        self.ready.push(count);
        None
    }

    /// The removals that are not counted for the backlog of an offline session. Some of them may
    /// predate its move to this gateway.
    fn uncounted_in(&self, cursor: &LogCursor) -> Option<Uncounted> {
        let first = cursor.first_offline()?;
        Some(self.removals.uncounted(cursor.counted_removal(), first))
    }

    fn has_uncounted_removals(&self, session: &S) -> bool {
        let uncounted = session.with_cursor(|cursor| self.uncounted_in(cursor));
        uncounted.is_some_and(|it| !it.topics.is_empty())
    }

    /// Begins to count the backlog of an offline session.
    fn begin(
        &self,
        session: &S,
        describe: impl FnOnce() -> Option<(Progress, T)>,
    ) -> Option<Count<S, T>> {
        let (progress, search) = describe()?;
        let recount = session.with_cursor(|cursor| {
            let removals = self.uncounted_in(cursor)?;
            Recount::begin(cursor, removals, progress)
        })?;
        Some(Count {
            session: session.clone(),
            search,
            recount,
            is_abandoned: false,
        })
    }
}
