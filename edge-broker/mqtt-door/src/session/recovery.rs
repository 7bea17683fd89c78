//! Restores the sessions from the log after a start, and finds their queued messages.
//!
//! ```text
//! frames       … 90                  140 …          200           201 …
//!              lagging session a     the mark       the start     the live dispatcher
//! read for     a                     all sessions
//! ```
//! One scan of the log serves all sessions that shared the gateway's common position, the mark. A
//! second scan serves those that lagged further behind. A client that connects before its scan has
//! finished reads the log itself.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use base::lock;
use bytes::Bytes;
use edge_site::state::{
    Acknowledged, ClientChange, ClientSession, Clients, RetainedBy, Subscribed,
};
use edge_site::{
    CommittedFrame, FrameReadError, LogPosition, LossCause, TopicPartition, TopicTable,
};

use super::shared_subscription::set_free;
use super::{Basis, Fetched, SessionEntry, SessionStore};
use crate::codec::packet::{QoS, RetainHandling, SubscribeFilter};
use crate::position::backlog::{Backlog, spans_max_among};
use crate::position::mark::{Recorded, first_frame};
use crate::protocol::{Mark, Session, Subscription, WantedRetained};
use crate::router::DecodedBatch;
use crate::subscription::mailbox::Mailbox;
use crate::subscription::shared::{self, GroupStart};

/// A client id, its session from the log, and the log state that the session was read from.
type Stored = (String, Fetched, Basis);

/// At startup, sessions are copied from the state in pages of about this size, and at least one at
/// a time.
const PAGE_BYTES: usize = 1 << 20;

/// Maps each group's filter to the frame after which its messages begin, and to its position.
type StoredGroups = BTreeMap<String, (u64, Option<u64>)>;

/// The backlog found for each session, by mailbox id.
type Backlogs = HashMap<u64, Backlog>;

impl SessionStore {
    /// Loads the sessions from the site's state, before the dispatcher starts after frame
    /// `committed`. Returns the moments of the subscriptions that still await their retained
    /// messages.
    pub(crate) async fn load(&self, committed: u64) -> Vec<RetainedBy> {
        let own_id = self.owner_id();
        let overview = self.site.ask(move |state| {
            let groups = (own_id == 0).then(|| groups_of(&state.clients));
            (groups.unwrap_or_default(), state.clients.mark_of(own_id))
        });
        // The query fails only if the site is stopping.
        let (groups, mark) = overview.await.unwrap_or_default();
        self.mark.store(mark, Ordering::Relaxed);
        for (filter, (since, position)) in groups {
            let filter = Bytes::copy_from_slice(filter.as_bytes());
            let group = self.add_group(&filter, GroupStart::after(since), position);
            let from = first_frame(position, mark, std::iter::once(since));
            group.mailbox.restore(Backlog::unknown(from, committed));
        }
        let mut awaiting = Vec::new();
        let mut page = self.stored(own_id, None).await;
        while let Some(last) = page.last().map(|(client, ..)| client.clone()) {
            for stored in page {
                let subscriptions = stored.1.0.subscriptions.values();
                awaiting.extend(subscriptions.filter_map(|one| one.wants_retained));
                self.load_one(stored, (own_id, mark), committed);
            }
            page = self.stored(own_id, Some(last)).await;
        }
        awaiting
    }

    fn load_one(
        &self,
        (client, fetched, basis): Stored,
        (own_id, mark): (u64, u64),
        committed: u64,
    ) {
        let session = &fetched.0;
        let is_known = lock(&self.known).contains_key(client.as_bytes());
        match session.expiry_s {
            _ if is_known => debug_assert!(shared::is_group(&client)),
            _ if own_id != 0 && shared::is_group(&client) => {
                // This gateway has served the group before its restart.
                let free = set_free(session.place.unwrap_or(mark));
                self.site.note_client(&client, free);
            }
            // This session depended on connections, which ended when the gateway stopped.
            expiry_s if expiry_s == 0 || shared::is_group(&client) => {
                self.site.note_client(&client, ClientChange::Ended);
            }
            _ => {
                // Record the disconnect, or expiry would start again with each restart. In a site,
                // `reconcile` does this.
                if own_id == 0 && session.away_since.is_none() {
                    self.site.note_client(&client, ClientChange::Left);
                }
                self.restore(client.into(), &fetched, basis, committed);
            }
        }
    }

    /// Returns the next page of a gateway's sessions, after the client id `after`. Copying all at
    /// once would make startup need more memory than the gateway had when it stored them.
    async fn stored(&self, gateway: u64, after: Option<String>) -> Vec<Stored> {
        let page = self.site.ask(move |state| {
            let rest = state.clients.behind(after.as_deref());
            let mut page = Vec::new();
            let mut bytes = 0;
            for (client, session) in rest.filter(|(_, session)| session.gateway == gateway) {
                let since = session.away_since;
                let away_ms = since.map_or(0, |index| state.ages.ran_since_ms(index));
                let basis = match gateway {
                    0 => Basis::Held(0),
                    _ if session.delivered.is_empty() => Basis::Loaded(state.applied_index),
                    // A later position may make the log forget these messages.
                    _ => Basis::Provisional,
                };
                page.push((client.to_owned(), (session.clone(), away_ms), basis));
                bytes += size_of::<Stored>() + client.len() + session.held_bytes();
                if bytes >= PAGE_BYTES {
                    break;
                }
            }
            page
        });
        page.await.unwrap_or_default()
    }

    /// Gives every session with queued messages a position of its own before shutdown. With a
    /// shared mark, messages that were delivered or dropped in the last second would be queued
    /// again.
    pub(crate) fn note_last_positions(&self) {
        let before = self.subscriptions.next_frame().saturating_sub(1);
        self.mark.fetch_max(before, Ordering::Relaxed);
        self.note_positions();
    }

    /// The first frame that may have a queued message for a session.
    fn first_frame(&self, persistent: &ClientSession) -> u64 {
        let ended = persistent.deliveries.iter().flat_map(|it| &it.ended);
        let all = (persistent.subscriptions.values()).chain(ended.map(|it| &it.subscribed));
        let since = all.map(|one| one.since);
        first_frame(persistent.place, self.mark.load(Ordering::Relaxed), since)
    }

    /// The last frame from which the client of a session may have got a message.
    fn sent_until(&self, persistent: &ClientSession) -> u64 {
        let opened = self.site.open_report();
        let newest = self.site.committed_index().max(opened.last_index);
        match persistent.away_since {
            Some(left) if opened.clean => left,
            // A crash may have kept the log from learning that the client had come back.
            Some(left) => left.max(opened.last_index),
            None => newest,
        }
    }

    /// Creates the in-memory copy of an offline session. If the dispatcher has not started yet, it
    /// will start after frame `committed`.
    pub(super) fn restore(&self, client_id: Bytes, stored: &Fetched, basis: Basis, committed: u64) {
        let known = self.copy_of(&client_id, stored, basis, committed);
        lock(&self.known).insert(client_id, known);
    }

    /// The copy for [`SessionStore::restore`]. Its subscriptions are in force from here on.
    pub(super) fn copy_of(
        &self,
        client_id: &Bytes,
        fetched: &Fetched,
        basis: Basis,
        committed: u64,
    ) -> SessionEntry {
        let (persistent, away_ms) = fetched;
        let mailbox = self.mailbox(client_id);
        // Start a backlog first, so that it records every frame dispatched once a subscription
        // exists.
        mailbox.restore(Backlog::default());
        // Only in a site can a session come with a position that is ahead of this gateway's mark.
        let floor = match self.site.is_founded() {
            true => persistent.place.unwrap_or(0),
            false => 0,
        };
        mailbox.floor.set(floor);
        let mut session = Session::new(client_id.clone(), persistent.expiry_s);
        for ended in persistent.deliveries.iter().flat_map(|it| &it.ended) {
            let one = subscription(&ended.filter, &ended.subscribed);
            mailbox.restore_ended(&one, ended);
        }
        for (filter, subscribed) in &persistent.subscriptions {
            let one = subscription(filter, subscribed);
            let since = subscribed.since;
            let retained_at = subscribed.wants_retained.map(|it| it.frame);
            self.add_subscription(&mailbox, &mut session, one, since, retained_at);
        }
        let known_position = self.continue_cursor(&mailbox, persistent);
        restore_qos_2(&mut session, persistent);
        session
            .outbox
            .expect_repeats_until(self.sent_until(persistent));
        let dispatching = || self.subscriptions.dispatching().max(committed);
        let mut first = (self.first_frame(persistent)).max(known_position.unwrap_or(0));
        let restore_start = |filter| self.subscriptions.restore_start(&mailbox, filter);
        let earlier_start = session.filters().filter_map(restore_start).min();
        let mut next_frame = first;
        if let Some(after) = earlier_start {
            // What the client has acknowledged elsewhere says nothing about that subscription.
            first = first.min(after + 1);
        } else if let Some(acknowledged) = acknowledged_from(persistent, first) {
            session.outbox.restore_acknowledged(acknowledged, first);
            mailbox
                .lock()
                .set_acknowledged(session.outbox.acknowledged());
            self.subscriptions.keep_unanswered(&mailbox);
            next_frame = acknowledged.next.frame + 1;
        }
        mailbox.continue_cursor_at(next_frame);
        if let Some(stored) = &persistent.deliveries {
            mailbox.load_early_deliveries(stored, next_frame);
        }
        mailbox.prepend_unscanned(first, dispatching);
        self.detach(&mailbox);
        session.shrink();
        let since_ms = self.monitor.now_ms() as i64 - *away_ms as i64;
        SessionEntry {
            away: Some(self.hold_away(session, since_ms)),
            floor,
            basis,
            ..SessionEntry::new(mailbox, Recorded::from_stored(persistent.place))
        }
    }

    /// Adds a stored subscription to an offline session. It receives the messages of frames after
    /// `since`, and the retained messages up to frame `retained_at`.
    pub(crate) fn add_subscription(
        &self,
        mailbox: &Arc<Mailbox>,
        session: &mut Session,
        subscription: Subscription,
        since: u64,
        retained_at: Option<u64>,
    ) {
        let filter = &subscription.filter.filter;
        session.subscribe(filter);
        if subscription.is_shared() {
            self.restored_group(filter).add_session(mailbox.id);
            return session.share(&subscription);
        }
        self.subscriptions.restore(mailbox, &subscription, since);
        let wants_retained = retained_at.map(|frame| WantedRetained::new(subscription, frame));
        session.wants_retained.extend(wants_retained);
    }

    /// Finds the queued messages of the sessions that shared the mark, which span only a second or
    /// two.
    pub(crate) async fn scan_recent_backlogs(&self, committed: u64) {
        let mark = self.mark.load(Ordering::Relaxed);
        let sharing = self.sessions(|one| one.position == Recorded::Mark);
        self.scan_backlogs(sharing, mark, committed).await;
    }

    /// Like `scan_recent_backlogs`, but for sessions that were further behind.
    pub(crate) async fn scan_older_backlogs(&self, committed: u64) {
        let behind = self.sessions(|one| one.position.own().is_some());
        let own = |one: &SessionEntry| one.position.own();
        let first = lock(&self.known).values().filter_map(own).min();
        if let Some(first) = first {
            self.scan_backlogs(behind, first, committed).await;
        }
    }

    fn sessions(&self, wanted: impl Fn(&SessionEntry) -> bool) -> HashSet<u64> {
        let known = lock(&self.known);
        let wanted = known.values().filter(|one| wanted(one));
        wanted.map(|one| one.mailbox.id).collect()
    }

    /// Scans the frames `from..=to` to compute the exact backlogs of these sessions.
    async fn scan_backlogs(&self, sessions: HashSet<u64>, from: u64, to: u64) {
        if sessions.is_empty() || from > to {
            return;
        }
        let empty = |id| (id, Backlog::default());
        let mut found: Backlogs = sessions.into_iter().map(empty).collect();
        let mut frames = self.site.frames(Some(from)).read_committed();
        // A topic that is deleted meanwhile still counts here, so that its loss is noticed.
        let topics = self.site.topics();
        while frames.next_index() <= to {
            match frames.next_committed().await {
                Ok(Some(frame)) if frame.index <= to => {
                    self.scan_frame(&topics, &frame, &mut found)
                }
                Ok(_) => break,
                // These records were removed before they could be counted.
                Err(FrameReadError::Gone { partitions }) => {
                    let everything = [Bytes::from_static(b"#")];
                    self.router.count_gap(everything.iter(), &partitions);
                }
                Err(error) => {
                    return log::warn!("messages that wait for clients cannot be counted: {error}");
                }
            }
            smol::future::yield_now().await;
        }
        for one in lock(&self.known).values() {
            if let Some(backlog) = found.remove(&one.mailbox.id) {
                // A session's own position is the frame of a message. If that is gone, the gateway
                // stopped between a removal and its count.
                if let Some(position) = one.position.own()
                    && backlog.first().is_none_or(|first| first > position)
                    && self.site.may_have_reduced(position)
                {
                    self.router.dropped(LossCause::SubscriberGap, None, 1);
                }
                one.mailbox.refine(to, backlog);
            }
        }
    }

    fn scan_frame(&self, topics: &TopicTable, frame: &CommittedFrame, found: &mut Backlogs) {
        let is_ordinary = |partition: TopicPartition| topics.is_ordinary(partition.topic);
        let start = LogPosition::start_of(frame.index);
        let routes = self.router.routes_at(frame.index);
        let spans_max = spans_max_among(found.len());
        for (first, batch) in frame.batches_from(start, is_ordinary) {
            let decoded = DecodedBatch::committed(&routes, topics, frame, first, batch);
            for (position, record) in decoded.messages(false) {
                let receivers = (self.subscriptions).receivers_of_record(position, &record, None);
                for receiver in receivers {
                    if let Some(backlog) = found.get_mut(&receiver.mailbox.id) {
                        let bytes = record.delivery_bytes() as u64;
                        backlog.note(frame.index, bytes, spans_max);
                    }
                }
            }
        }
    }
}

/// What the client of a stored session has acknowledged, unless that all lies before a frame.
fn acknowledged_from(persistent: &ClientSession, frame: u64) -> Option<&Acknowledged> {
    let acknowledged = persistent.deliveries.as_ref()?.acknowledged.as_ref();
    acknowledged.filter(|it| it.next.frame >= frame)
}

/// Restores the unfinished QoS 2 exchanges in both directions.
fn restore_qos_2(session: &mut Session, persistent: &ClientSession) {
    let unreleased = persistent.unreleased.iter();
    session.marks = unreleased.map(|pkid| (*pkid, Mark::Stored)).collect();
    let delivered = persistent.delivered.iter();
    let unfinished = persistent.unfinished.iter();
    let outbox = &mut session.outbox;
    outbox.restore(delivered.copied(), unfinished.copied());
}

/// The groups of a standalone gateway. They are derived from the sessions that subscribe to them,
/// since only their positions are stored.
fn groups_of(clients: &Clients) -> StoredGroups {
    let mut groups = StoredGroups::new();
    let sessions = clients.iter().map(|(_, session)| session);
    let persistent = sessions.filter(|one| one.gateway == 0 && one.expiry_s > 0);
    for (filter, subscribed) in persistent.flat_map(|one| &one.subscriptions) {
        if filter.starts_with("$share/") {
            let name = shared::client_id(filter.as_bytes());
            let stored = clients.get(&String::from_utf8_lossy(&name));
            let position = stored.and_then(|one| one.place);
            let (since, _) = groups.entry(filter.clone()).or_insert((u64::MAX, position));
            *since = subscribed.since.min(*since);
        }
    }
    groups
}

/// Converts a subscription from its stored form.
fn subscription(filter: &str, subscribed: &Subscribed) -> Subscription {
    let Subscribed { options, id, .. } = *subscribed;
    Subscription {
        filter: SubscribeFilter {
            filter: Bytes::copy_from_slice(filter.as_bytes()),
            qos: QoS::from_bits(options & 3).unwrap_or_default(),
            no_local: options & 4 != 0,
            retain_as_published: options & 8 != 0,
            retain_handling: RetainHandling::never_if(options & 32 != 0),
        },
        subscription_id: id,
        is_new: false,
    }
}
