//! The store of persistent sessions, which wait here while their clients are offline.
//!
//! ```text
//! CONNECT ─▶ open ─▶ Session and mailbox ─▶ a connection has them ─▶ keep ─▶ they wait, or end
//! ```
//! Everything that must survive a power cut is in the log, as changes of `edge_site::state`, and
//! the client is answered once they are stored. The log positions of all sessions are written
//! together once a second. Most clients have nothing queued and share a single position, called the
//! mark.
//!
//! After a restart, `recovery` finds the queued messages of each session.

mod claims;
pub(crate) mod clients;
mod cursors;
mod deliveries;
mod handover;
mod import;
mod leader;
mod limits;
mod listing;
mod memory;
mod owners;
mod recovery;
mod replica;
mod shared_subscription;
mod unread;
pub(crate) mod will;

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use base::lock;
use bytes::Bytes;
use edge_site::state::{ClientChange, DeliveryChange};
use edge_site::{Held, LossCause, Refused, Site};
use smol::channel::Sender;

pub(crate) use self::claims::{Claims, ClientLock, fence};
pub(crate) use self::handover::Fetched;
pub(crate) use self::listing::Found as ListedSession;
pub use self::listing::{SessionInfo, SessionState};
pub(crate) use self::replica::{Basis, Logged, OpenClaim, View};
pub(crate) use self::unread::EndedFilters;
use crate::codec::packet::Will;
use crate::config::MqttConfig;
use crate::message::{name, string};
use crate::metrics::Monitor;
use crate::payloads::Payloads;
use crate::position::mark::{MarkUpdate, Recorded};
use crate::protocol::{Opened, Session};
use crate::router::Router;
use crate::subscription::Subscriptions;
use crate::subscription::mailbox::Mailbox;
use crate::subscription::shared::{Groups, filter_of};

/// All persistent sessions.
pub(crate) struct SessionStore {
    site: Site,
    monitor: Arc<Monitor>,
    router: Arc<Router>,
    subscriptions: Arc<Subscriptions>,
    pub(crate) limits: limits::SessionLimits,
    /// The large payloads of all sessions, whether persistent or not.
    pub(crate) payloads: Arc<Payloads>,
    /// The sessions by client id.
    known: Mutex<HashMap<Bytes, SessionEntry>>,
    /// The groups of shared subscriptions.
    pub(crate) groups: Groups,
    last_leaves: shared_subscription::LastLeaves,
    /// The pending handover requests to other gateways, by client id.
    awaited: Mutex<HashMap<Bytes, Sender<()>>>,
    pub(crate) claims: Arc<Claims>,
    next_id: AtomicU64,
    /// The shared position. Sessions without a position of their own have received everything
    /// before this frame.
    mark: AtomicU64,
    /// Dropped messages that can only be counted by reading the log.
    unread: unread::Unread,
    cursors: cursors::Cursors,
    followed: deliveries::Followed,
    /// The delayed wills of sessions that were ended since the last tick.
    evicted_wills: Mutex<Vec<DueWill>>,
}

/// A persistent session.
struct SessionEntry {
    mailbox: Arc<Mailbox>,
    /// The offline state, or `None` while a connection is using the session.
    away: Option<Box<Away>>,
    position: Recorded,
    /// The position at which the session was loaded, or 0 for a new one.
    floor: u64,
    /// The state of the log that this copy of the session is based on.
    basis: Basis,
}

impl SessionEntry {
    /// Creates the entry for a session that a connection or a group is using.
    fn new(mailbox: Arc<Mailbox>, position: Recorded) -> SessionEntry {
        SessionEntry {
            mailbox,
            away: None,
            position,
            floor: 0,
            basis: Basis::Held(0),
        }
    }
}

/// The session that a CONNECT asks for.
#[derive(Clone, Copy, Default)]
pub(crate) struct SessionRequest {
    pub(crate) is_clean: bool,
    pub(crate) expiry_s: u32,
    /// Whether the stored session belongs to another user.
    pub(crate) is_taken: bool,
    /// Whether a claim has already recorded the connection in the log.
    pub(crate) is_claimed: bool,
}

/// A session whose client is offline.
struct Away {
    session: Session,
    /// When the client disconnected. The value is negative if that was before the gateway started.
    since_ms: i64,
    /// Whether the session has expired. In a site it stays until the log confirms that it has not
    /// moved.
    has_expired: bool,
    held: Held,
}

/// A session and its mailbox, for a connection.
pub(crate) struct Found {
    pub(crate) opened: Opened,
    pub(crate) mailbox: Arc<Mailbox>,
    /// The will of an earlier session that is over now.
    pub(crate) will: Option<Will>,
}

/// Messages that a connection took from the mailbox or read from the log, but did not deliver.
#[derive(Default)]
pub(crate) struct Undelivered {
    /// Frames with such messages.
    pub(crate) frames: Vec<u64>,
    /// The frame up to which the connection had read the log, or 0 if it was not catching up.
    pub(crate) passed: u64,
}

/// A client id and its will, which is now due.
pub(crate) type DueWill = (Bytes, Will);

/// How long a client waits until the log knows that its old session is over.
const END_TIMEOUT: Duration = Duration::from_secs(3);

impl SessionStore {
    pub(crate) fn new(
        site: &Site,
        monitor: &Arc<Monitor>,
        router: &Arc<Router>,
        subscriptions: &Arc<Subscriptions>,
        mqtt: &MqttConfig,
    ) -> SessionStore {
        SessionStore {
            payloads: Payloads::new(site.memory().doors()),
            unread: unread::Unread::new(site),
            claims: Arc::new(Claims::new(!site.is_founded())),
            site: site.clone(),
            monitor: monitor.clone(),
            router: router.clone(),
            subscriptions: subscriptions.clone(),
            limits: limits::SessionLimits::of(mqtt),
            known: Mutex::default(),
            groups: Groups::default(),
            last_leaves: Mutex::default(),
            cursors: Mutex::default(),
            followed: deliveries::Followed::default(),
            evicted_wills: Mutex::default(),
            awaited: Mutex::default(),
            next_id: AtomicU64::new(1),
            mark: AtomicU64::new(0),
        }
    }

    /// Resumes or creates the session of a connecting client. Returns `None` if another connection
    /// is still using it.
    pub(crate) async fn open(&self, client_id: &Bytes, request: SessionRequest) -> Option<Found> {
        let found = match self.take(client_id) {
            Taken::InUse => return None,
            Taken::Nothing => self.open_new(client_id, request, None),
            Taken::Waiting(mailbox, session) if !request.is_clean => {
                self.resume(mailbox, *session, request.expiry_s)
            }
            Taken::Waiting(mailbox, mut session) => {
                let cause = match request.is_taken {
                    true => LossCause::SessionTaken,
                    false => LossCause::CleanStart,
                };
                self.end(&mailbox, &session, cause);
                if !request.is_claimed {
                    self.store_end(client_id).await;
                }
                self.open_new(client_id, request, session.take_will())
            }
        };
        // In a site every connection is recorded, so that other gateways close the client's older
        // one.
        let is_logged = request.expiry_s > 0 || found.opened.is_present || self.site.is_founded();
        if is_logged && !request.is_claimed {
            self.note(client_id, ClientChange::Kept(request.expiry_s));
        }
        Some(found)
    }

    /// Records a change of a session in the log, without waiting for that.
    pub(crate) fn note(&self, client_id: &[u8], change: ClientChange) {
        let client = String::from_utf8_lossy(client_id);
        self.site.note_client(&client, change);
    }

    fn open_new(&self, client_id: &Bytes, request: SessionRequest, will: Option<Will>) -> Found {
        let mailbox = self.mailbox(client_id);
        if request.expiry_s > 0 {
            self.evict_if_full();
            // The previous session's position may have been recorded after the claim, so overwrite
            // it.
            let position = match request.is_claimed {
                true => Recorded::Unknown,
                false => Recorded::Mark,
            };
            let entry = SessionEntry::new(mailbox.clone(), position);
            lock(&self.known).insert(client_id.clone(), entry);
        }
        Found {
            opened: Opened::new(Session::new(client_id.clone(), request.expiry_s)),
            mailbox,
            will,
        }
    }

    /// Resumes a session whose client has reconnected.
    fn resume(&self, mailbox: Arc<Mailbox>, mut session: Session, expiry_s: u32) -> Found {
        session.expiry_s = expiry_s;
        self.attach(&mailbox, Some(&session));
        // The client has reconnected in time, so its delayed will is discarded.
        session.take_will();
        // A client that is told of no session subscribes again. It also reuses its packet ids, so
        // its unfinished QoS 2 messages come first.
        let must_subscribe =
            session.marks.is_empty() && std::mem::take(&mut session.lacks_subscriptions);
        let opened = Opened {
            session,
            is_present: !must_subscribe,
        };
        Found {
            opened,
            mailbox,
            will: None,
        }
    }

    /// Ends a session in the log if the disk has refused all its subscriptions, so that its client
    /// subscribes again after a restart, too.
    pub(crate) fn note_if_void(&self, session: &Session) {
        let is_empty = session.filters().len() == 0 && session.marks.is_empty();
        if session.lacks_subscriptions && is_empty && !self.site.is_founded() {
            self.note(&session.client_id, ClientChange::Ended);
        }
    }

    fn mailbox(&self, client_id: &Bytes) -> Arc<Mailbox> {
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        Arc::new(Mailbox::new(id, client_id.clone(), self.payloads.clone()))
    }

    fn take(&self, client_id: &Bytes) -> Taken {
        let mut known = lock(&self.known);
        let Some(one) = known.get_mut(client_id) else {
            return Taken::Nothing;
        };
        match one.away.take() {
            Some(away) => Taken::Waiting(one.mailbox.clone(), Box::new(away.session)),
            None => Taken::InUse,
        }
    }

    /// Ends a session and counts its queued messages as dropped. Returns how many are known so far.
    fn end(&self, mailbox: &Arc<Mailbox>, session: &Session, cause: LossCause) -> u64 {
        let queued = self.discard(mailbox, session, cause);
        lock(&self.known).remove(&session.client_id);
        queued
    }

    /// The first frame that may have a message which the owner of a mailbox has not finished.
    fn resume_frame(&self, mailbox: &Mailbox) -> u64 {
        // The dispatcher is asked first, because what it has finished is in the mailbox by then.
        let mark = self.subscriptions.next_frame();
        mailbox.first_frame().map_or(mark, |first| first.min(mark))
    }

    /// Stops delivery to a session that continues at another gateway.
    fn release(&self, mailbox: &Mailbox, session: &Session) {
        let position = self.resume_frame(mailbox);
        mailbox.close();
        self.subscriptions.keep_starts(&mailbox.client_id, position);
        self.leave_groups_for(None, mailbox.id, session.filters());
        let filters = self.subscriptions.leave(mailbox.id, session.filters());
        self.keep_cursor(mailbox, &filters, position);
        lock(&self.known).remove(&session.client_id);
    }

    /// Records in the log that a session is over, before its client is told that it has a new one.
    async fn store_end(&self, client_id: &Bytes) {
        let stored = self.commit_changes(vec![(string(client_id), vec![ClientChange::Ended])]);
        let stored = base::within(END_TIMEOUT, stored).await;
        if !matches!(stored, Some(Ok(_))) && self.monitor.should_log(client_id, "session end") {
            let why = stored.and_then(Result::err).unwrap_or(Refused::Unknown);
            let name = name(client_id);
            log::warn!(
                "the old session of client {name} may come back after a restart of the gateway: \
                 {why}"
            );
        }
    }

    /// Records the departure of a client without a persistent session, because the other gateways
    /// know that it was here.
    pub(crate) fn note_gone(&self, client_id: &Bytes) {
        if self.site.is_founded() {
            if self.claims.claim_of(client_id).is_some() && !self.knows(client_id) {
                self.claims.forget(client_id);
            }
            self.note_ended(client_id);
        }
    }

    fn note_ended(&self, client_id: &[u8]) {
        self.note(client_id, ClientChange::Ended);
        self.flush_last_leaves();
    }

    /// Keeps or ends the session of a client that leaves.
    pub(crate) fn keep(&self, mut session: Session, mailbox: &Arc<Mailbox>, taken: &Undelivered) {
        let client_id = session.client_id.clone();
        if !session.is_persistent() {
            self.end(mailbox, &session, session.cause_of_end());
            return self.note_ended(&client_id);
        }
        session.park();
        if std::mem::take(&mut session.has_new_expiry) {
            self.note_expiry(&client_id, session.expiry_s);
        }
        // From here on, the will's memory is charged to the session.
        mailbox.note_held(0);
        let unacknowledged = session.outbox.frames();
        let earlier = taken.frames.iter().copied().chain(unacknowledged);
        let dispatching = || self.subscriptions.dispatching();
        mailbox.leave(earlier, taken.passed, dispatching);
        self.keep_progress(&mut session, mailbox);
        let since_ms = self.monitor.now_ms() as i64;
        if let Some(known) = lock(&self.known).get_mut(&client_id) {
            known.away = Some(self.hold_away(session, since_ms));
        }
        self.detach(mailbox);
        self.note(&client_id, ClientChange::Left);
    }

    /// Keeps what the client of a session that has just left has had beyond its position.
    fn keep_progress(&self, session: &mut Session, mailbox: &Arc<Mailbox>) {
        session.repeats.take_if(|it| it.is_empty());
        mailbox.lock().log.handle_in_flight(session.repeats_from());
        let first = mailbox.first_frame().unwrap_or(u64::MAX);
        let acknowledged = session.outbox.acknowledged();
        let beyond = acknowledged.filter(|it| it.next.frame >= first);
        mailbox.lock().set_acknowledged(beyond);
        self.subscriptions.keep_unanswered(mailbox);
    }

    /// Records a session's new expiry in the log, unless another gateway owns it by now.
    fn note_expiry(&self, client_id: &Bytes, expiry_s: u32) {
        let seen = self.site.committed_index();
        if self.site.is_founded() {
            self.note(client_id, ClientChange::Unclaimed { seen });
        }
        self.note(client_id, ClientChange::Kept(expiry_s));
    }

    /// Evicts the session that has been offline longest, if `mqtt.sessions_max` is reached.
    fn evict_if_full(&self) {
        let longest = {
            let known = lock(&self.known);
            if known.len() < self.limits.count_max() {
                return;
            }
            let away = known
                .iter()
                .filter_map(|(id, one)| Some((one.away.as_ref()?.since_ms, id)));
            away.min().map(|(_, id)| id.clone())
        };
        if let Some(client_id) = longest {
            self.monitor.count_limit("mqtt.sessions_max", 1);
            let why = "there are more sessions than mqtt.sessions_max";
            let will = self.end_away(&client_id, LossCause::QueueLimit, why);
            lock(&self.evicted_wills).extend(will.map(|will| (client_id, will)));
        }
    }

    /// Ends a session whose client is offline, and returns its will.
    pub(crate) fn end_away(&self, client_id: &Bytes, cause: LossCause, why: &str) -> Option<Will> {
        // A lock means that the client is connecting or that the session is about to move.
        if self.claims.is_locked(client_id) {
            return None;
        }
        let Taken::Waiting(mailbox, mut session) = self.take(client_id) else {
            return None;
        };
        let queued = self.end(&mailbox, &session, cause);
        log::info!(
            "the session of client {} is over, {why}; {queued} messages waited for it",
            name(client_id)
        );
        self.note_ended(client_id);
        self.claims.forget(client_id);
        session.take_will()
    }

    /// Counts the oldest messages that were dropped because too many waited for a client.
    pub(crate) fn count_dropped(&self, mailbox: &Mailbox, count: u64) {
        self.router.dropped(LossCause::QueueLimit, None, count);
        self.monitor.count_limit("mqtt.session_messages_max", count);
        if self.monitor.should_log(&mailbox.client_id, "session full") {
            let name = name(&mailbox.client_id);
            log::warn!(
                "client {name} is offline and loses its oldest messages, because more are waiting \
                 than mqtt.session_messages_max or mqtt.session_bytes_max allows"
            );
        }
    }

    /// Expires sessions, records their positions and returns the wills that are due. Called once a
    /// second.
    pub(crate) fn tick(&self) -> Vec<DueWill> {
        let now_ms = self.monitor.now_ms() as i64;
        let mut wills = std::mem::take(&mut *lock(&self.evicted_wills));
        let mut expired = Vec::new();
        for (client_id, one) in lock(&self.known).iter_mut() {
            let Some(away) = &mut one.away else { continue };
            let away_s = (now_ms - away.since_ms).unsigned_abs() / 1000;
            let expiry_s = away.session.expiry_s;
            // An unchecked copy does not expire, since its client may have used another gateway.
            let is_expired = expiry_s < u32::MAX
                && away_s >= u64::from(expiry_s)
                && !matches!(one.basis, Basis::Loaded(_))
                && !self.claims.may_have_moved(client_id);
            let will = match is_expired {
                true => away.session.take_will(),
                false => away.session.take_will_after(away_s),
            };
            if will.is_some() {
                away.charge();
            }
            wills.extend(will.map(|will| (client_id.clone(), will)));
            if is_expired {
                away.has_expired = true;
                expired.push(client_id.clone());
            }
        }
        // This comes first, because no positions are noted while a session awaits its check.
        self.note_positions();
        for client_id in expired {
            // A session with an open claim was created or resumed here while the log was
            // unreachable.
            match self.site.is_founded() && self.claims.claim_of(&client_id).is_none() {
                true => self.claims.invalidate(&client_id),
                false => self.end_if_expired(&client_id),
            }
        }
        self.forget_old_cursors();
        wills
    }

    /// Ends a session that `tick` has found expired, unless it has to be checked first.
    pub(crate) fn end_if_expired(&self, client_id: &Bytes) {
        let has_expired =
            |one: &SessionEntry| one.away.as_ref().is_some_and(|away| away.has_expired);
        let has_expired = lock(&self.known).get(client_id).is_some_and(has_expired);
        if has_expired && !self.claims.may_have_moved(client_id) {
            let why = "its client was away for too long";
            let will = self.end_away(client_id, LossCause::SessionExpired, why);
            lock(&self.evicted_wills).extend(will.map(|will| (client_id.clone(), will)));
        }
    }

    /// Records the delivery positions of all sessions in the log.
    pub(crate) fn note_positions(&self) {
        let last_mark = self.mark.load(Ordering::Relaxed);
        // Read this first, so that all earlier frames are already in the mailboxes.
        let next_frame = self.subscriptions.next_frame();
        let Some(mut update) = MarkUpdate::begin(last_mark, next_frame) else {
            return;
        };
        if !self.claims.are_settled() {
            return;
        }
        let mut changed = Vec::new();
        let mut known = lock(&self.known);
        for (client_id, entry) in known.iter_mut() {
            let position = update.handle_session(entry.mailbox.first_frame(), entry.floor);
            if let Some(acknowledged) = entry.mailbox.lock().poll_acknowledged() {
                let change = ClientChange::Delivery(DeliveryChange::Acknowledged(acknowledged));
                self.note(client_id, change);
            }
            if position != entry.position {
                entry.position = position;
                changed.push((string(client_id), position.own()));
            }
        }
        // A gateway without sessions writes nothing.
        let moves_mark = update.mark() > last_mark && !known.is_empty();
        drop(known);
        if moves_mark || !changed.is_empty() {
            self.mark.fetch_max(update.mark(), Ordering::Relaxed);
            self.site.note_delivered(update.mark(), changed);
        }
    }

    /// The number of persistent client sessions, and how many of them are offline.
    pub(crate) fn counts(&self) -> (u64, u64) {
        let known = lock(&self.known);
        let groups = known.keys().filter(|id| filter_of(id).is_some()).count();
        let away = known.values().filter(|one| one.away.is_some()).count();
        ((known.len() - groups) as u64, away as u64)
    }
}

/// The result of taking a client's session from the store.
enum Taken {
    Nothing,
    /// Another connection is using the session.
    InUse,
    Waiting(Arc<Mailbox>, Box<Session>),
}
