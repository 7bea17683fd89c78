//! Shared subscriptions, `$share/NAME/FILTER`: each message goes to one client of the group.
//!
//! ```text
//! log, QoS 0 ─▶ mailbox of the group ─▶ `delivery` ─▶ mailbox of the member whose turn it is
//!                                           ▲                     │ it left without an ack
//!                                           └─────────────────────┘
//! ```
//! A group subscribes like a client, under an id that no client can have. It is identified by its
//! name *and* its filter, and exists as long as any session subscribes to it, connected or not.
//!
//! In a site of several gateways, one gateway at a time serves a group: the first to have a
//! connected member. Members at other gateways wait until that gateway has no members left. Each
//! message therefore goes to one client in the whole site.
//!
//! A message goes only to a member that is allowed to read it. If no such member is connected, the
//! message waits for an offline one (see `unreadable`). It is dropped only if no member at all may
//! read it.

mod start;
mod unreadable;

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::{Arc, Mutex, Weak};
use std::task::{Context, Waker};

use base::lock;
use bytes::Bytes;
use door::accounts::Access;
use door::rights::{Action, Resource, Rights};
use edge_site::Held;
use edge_site::LogPosition;

pub(crate) use self::start::GroupStart;
use self::unreadable::Unreadable;
use crate::codec::packet::QoS;
use crate::message::{Attempt, Delivery, Lease, Message};
use crate::position::RETAINED_FRAME;
use crate::position::acknowledged::{Acknowledged, Checkpoint};
use crate::position::progress::Progress;
use crate::protocol::{GROUP_WINDOW, Subscription};
use crate::router::Router;
use crate::subscription::mailbox::{Mailbox, Source};

/// All groups by their `$share/NAME/FILTER`.
pub(crate) type Groups = Mutex<HashMap<Bytes, Arc<Group>>>;

/// A group of clients that share their messages.
pub(crate) struct Group {
    pub(crate) filter: Bytes,
    pub(crate) mailbox: Arc<Mailbox>,
    start: Mutex<GroupStart>,
    /// Held by the distributing task until another gateway may take over.
    pub(crate) turn: smol::lock::Mutex<()>,
    /// While no gateway serves the group, the checkpoint after which the mailbox may note messages.
    pub(crate) watched: Mutex<Option<Checkpoint>>,
    members: Mutex<Members>,
    router: Arc<Router>,
    /// The group's charge against the memory budget, released on drop.
    _held: Held,
}

#[derive(Default)]
struct Members {
    /// The subscribed sessions, whether or not their clients are connected.
    sessions: HashSet<u64>,
    /// The members whose clients are connected here. The first one is served next.
    connected: VecDeque<Member>,
    /// Messages to be distributed again, because a member did not acknowledge them or none could
    /// take them.
    returned: VecDeque<Delivery>,
    /// Messages that no connected member may read.
    unreadable: Unreadable,
    /// Incremented whenever a member attaches.
    arrivals: u64,
    /// Messages that were given to members and are not yet acknowledged, by lease number.
    leased: HashMap<u64, Leased>,
    acknowledged: Acknowledged,
    /// The counter from which lease numbers are drawn.
    last_lease: u64,
    waker: Option<Waker>,
    /// Whether a distributing task is running.
    is_served: bool,
    /// Whether another gateway has taken over the group, so that distribution here must end.
    is_lost: bool,
}

/// A message that is leased to a member.
struct Leased {
    session: u64,
    position: Option<LogPosition>,
    /// Whether distribution has since ended and put the message back into the backlog.
    is_in_backlog: bool,
}

/// A client of the group that is connected.
struct Member {
    mailbox: Arc<Mailbox>,
    subscription: Subscription,
    access: Option<Access>,
    /// The maximum number of unacknowledged messages.
    window: usize,
    /// The current number of unacknowledged messages.
    leased: usize,
}

impl Group {
    pub(crate) fn new(
        filter: &Bytes,
        mailbox: Arc<Mailbox>,
        start: GroupStart,
        router: Arc<Router>,
        held: Held,
    ) -> Arc<Group> {
        Arc::new(Group {
            filter: filter.clone(),
            mailbox,
            start: Mutex::new(start),
            turn: smol::lock::Mutex::new(()),
            watched: Mutex::default(),
            members: Mutex::default(),
            router,
            _held: held,
        })
    }

    /// Adds a subscribing session, even if its client is away.
    pub(crate) fn add_session(&self, session: u64) {
        lock(&self.members).sessions.insert(session);
    }

    /// Removes a subscribing session. Returns whether it was the last one.
    pub(crate) fn remove_session(&self, session: u64) -> bool {
        self.detach(session);
        let mut members = lock(&self.members);
        members.sessions.remove(&session);
        members.sessions.is_empty()
    }

    /// Adds a connected member. Returns whether the caller must start a distributing task.
    pub(crate) fn attach(
        &self,
        mailbox: &Arc<Mailbox>,
        subscription: &Subscription,
        access: Option<Access>,
        window: usize,
    ) -> bool {
        let mut members = lock(&self.members);
        members.connected.retain(|one| one.mailbox.id != mailbox.id);
        // A member that subscribes again still has its messages.
        let leased = members.leased.values();
        let leased = leased.filter(|one| one.session == mailbox.id).count();
        members.connected.push_back(Member {
            mailbox: mailbox.clone(),
            subscription: subscription.clone(),
            access,
            window: window.clamp(1, GROUP_WINDOW),
            leased,
        });
        members.arrivals += 1;
        let unreadable = members.unreadable.take();
        members.put_back(unreadable);
        self.mailbox.note_held(0);
        members.wake();
        !std::mem::replace(&mut members.is_served, true)
    }

    /// Detaches a client from the group. Its unacknowledged messages return when their leases are
    /// dropped.
    pub(crate) fn detach(&self, session: u64) {
        let mut members = lock(&self.members);
        members.connected.retain(|one| one.mailbox.id != session);
        members.wake();
    }

    /// Whether distribution is over because no member is connected. Otherwise registers the task's
    /// waker.
    pub(crate) fn is_over(&self, cx: &Context) -> bool {
        let mut members = lock(&self.members);
        members.waker = Some(cx.waker().clone());
        if members.connected.is_empty() {
            // A stored waker would keep the distributing task's memory allocated.
            (members.is_served, members.waker) = (false, None);
            members.connected.shrink_to_fit();
        }
        !members.is_served
    }

    /// Records that another gateway serves the group from now on.
    pub(crate) fn lose(&self) {
        let mut members = lock(&self.members);
        members.is_lost = true;
        members.wake();
    }

    /// Whether another gateway has taken over the group. Call `is_over` first to register the
    /// waker.
    pub(crate) fn is_lost(&self) -> bool {
        lock(&self.members).is_lost
    }

    /// Records that the group is served here.
    pub(crate) fn begin(&self) {
        lock(&self.members).is_lost = false;
    }

    /// Returns the number of subscribed sessions and the number of connected members.
    pub(crate) fn counts(&self) -> (usize, usize) {
        let members = lock(&self.members);
        (members.sessions.len(), members.connected.len())
    }

    /// Calls `visit` with the client id and the subscription of each connected member.
    pub(crate) fn for_each_connected(&self, mut visit: impl FnMut(&Bytes, &Subscription)) {
        let members = lock(&self.members);
        let connected = members.connected.iter();
        connected.for_each(|one| visit(&one.mailbox.client_id, &one.subscription));
    }

    /// Takes the next message that must be distributed again.
    pub(crate) fn take_returned(&self) -> Option<Delivery> {
        lock(&self.members).returned.pop_front()
    }

    /// The oldest frame of the log with a message that no member has acknowledged.
    pub(crate) fn cursor(&self) -> Option<u64> {
        let members = lock(&self.members);
        let leased = members
            .in_flight()
            .filter_map(|one| Some(one.position?.frame));
        let frame = |one: &Delivery| Some(one.position?.frame);
        let returned = members.returned.iter().filter_map(frame);
        leased
            .chain(returned)
            .chain(members.unreadable.first_frame())
            .filter(|frame| *frame != RETAINED_FRAME)
            .min()
    }

    /// Returns the number of logged messages that wait to be distributed again, and the number of
    /// messages in flight to members.
    pub(crate) fn unsettled(&self) -> (u64, u64) {
        let members = lock(&self.members);
        let returned = members.returned.iter().filter(|one| one.position.is_some());
        let waiting = returned.count() + members.unreadable.len();
        (waiting as u64, members.in_flight().count() as u64)
    }

    /// Returns the number of messages that wait for a member, excluding any not yet counted.
    pub(crate) fn waiting(&self) -> u64 {
        self.mailbox.waiting() + self.unsettled().0
    }

    /// Returns which messages must still be read from the log.
    pub(crate) fn progress(&self) -> Progress {
        lock(&self.members).acknowledged.progress()
    }

    /// Returns the group's checkpoint, given that all messages before this frame are finished.
    pub(crate) fn checkpoint(&self, frame: u64) -> Checkpoint {
        lock(&self.members).acknowledged.checkpoint(frame)
    }

    /// Records the messages that were finished at other gateways.
    pub(crate) fn merge(&self, checkpoint: &Checkpoint) {
        lock(&self.members).acknowledged.merge(checkpoint);
    }

    /// The filter without `$share/NAME/`.
    pub(crate) fn topic_filter(&self) -> Bytes {
        self.filter.slice_ref(topic_filter_of(&self.filter))
    }

    /// Drops the unfinished messages at the end of a distribution, and returns the frame of each.
    pub(crate) fn take_frames(&self) -> Vec<u64> {
        let mut members = lock(&self.members);
        (members.returned, members.unreadable) = Default::default();
        self.mailbox.note_held(0);
        for leased in members.leased.values_mut() {
            leased.is_in_backlog = leased.position.is_some();
        }
        members.acknowledged.unload()
    }

    /// Whether a connected member may read any of the group's topics.
    pub(crate) fn has_reader(&self) -> bool {
        let filter = self.topic_filter();
        let mut members = lock(&self.members);
        members
            .connected
            .iter_mut()
            .any(|one| one.can_read(Resource::PartOf(&filter)))
    }

    /// Whether there are messages that no connected member may read.
    pub(crate) fn has_unreadable(&self) -> bool {
        lock(&self.members).unreadable.len() > 0
    }

    /// Returns whether distribution has stalled because the buffer of unreadable messages is full,
    /// and whether that buffer has messages that `review` has not seen.
    pub(crate) fn stall(&self) -> (bool, bool) {
        let unreadable = &lock(&self.members).unreadable;
        (unreadable.is_full(), unreadable.has_new)
    }

    /// Returns a counter that increases whenever a member attaches.
    pub(crate) fn arrivals(&self) -> u64 {
        lock(&self.members).arrivals
    }

    /// Rechecks the messages that no connected member could read. Removes and returns those that no
    /// member may read at all.
    ///
    /// `subscribers` lists the client ids and rights of all persistent sessions of the group.
    /// Unknown rights count as permission to read everything. `arrivals` must have been read before
    /// that list was made.
    pub(crate) fn review(
        &self,
        subscribers: &[(String, Option<Rights>)],
        arrivals: u64,
    ) -> Vec<Delivery> {
        let mut members = lock(&self.members);
        if members.arrivals != arrivals {
            return Vec::new();
        }
        let offline_rights = members.rights_of_offline(subscribers);
        let (mut readable, mut unwanted) = (Vec::new(), Vec::new());
        for delivery in members.unreadable.take() {
            let message = &delivery.message;
            let allows_read =
                |rights: &Rights| message.may_be_read(|it| rights.allows(Action::Read, it));
            if members.connected.iter_mut().any(|one| one.can_get(message)) {
                readable.push(delivery);
            } else if offline_rights
                .iter()
                .any(|rights| rights.is_none_or(allows_read))
            {
                members.unreadable.push(delivery);
            } else {
                if let Some(at) = delivery.position {
                    members.acknowledged.handle_finished(at);
                }
                unwanted.push(delivery);
            }
        }
        members.unreadable.has_new = false;
        self.mailbox.note_held(members.unreadable.bytes());
        members.put_back(readable);
        members.wake();
        unwanted
    }

    /// Distributes a message from the mailbox or the log, unless it is already finished or in
    /// progress. Its frame may have been read before.
    pub(crate) fn give_unless_finished(self: &Arc<Self>, delivery: &Delivery) {
        let is_due = |at| lock(&self.members).acknowledged.handle_read(at);
        if delivery.position.is_none_or(is_due) {
            self.give(delivery);
        }
    }

    /// Gives a message to the member whose turn it is. Returns false if the message must wait until
    /// a member has capacity.
    pub(crate) fn give(self: &Arc<Self>, delivery: &Delivery) -> bool {
        let mut members = lock(&self.members);
        let message = &delivery.message;
        let mut connected = members.connected.iter_mut();
        let next_member = connected.position(|one| one.leased < one.window && one.can_get(message));
        let Some(mut member) = next_member.and_then(|at| members.take(at)) else {
            return self.set_aside(&mut members, delivery);
        };
        let mut outgoing = member.delivery(delivery);
        // A message that was acknowledged to its publisher is leased even at QoS 0, until it is
        // written to the socket.
        if outgoing.qos > QoS::AtMostOnce || delivery.position.is_some() || delivery.lease.is_some()
        {
            member.leased += 1;
            // A worker may take long to acknowledge, and other sessions must not wait for that.
            let kept = self.mailbox.payloads.unclaimed(delivery);
            outgoing.lease = Some(self.lease(&mut members, &member.mailbox, kept));
        }
        let mailbox = member.mailbox.clone();
        members.connected.push_back(member);
        drop(members);
        // If the mailbox drops the message, its lease returns it to the group.
        let _ = mailbox.push_all([(Source::Group, outgoing)].into_iter());
        true
    }

    /// Sets aside a message that no member can take now. Returns false if later messages must wait
    /// too.
    fn set_aside(&self, members: &mut Members, delivery: &Delivery) -> bool {
        let message = &delivery.message;
        let mut connected = members.connected.iter_mut();
        let is_unreadable = connected.len() > 0 && !connected.any(|one| one.can_get(message));
        match is_unreadable {
            // QoS 0 messages do not wait for offline clients, and spooled messages will arrive
            // again from the log.
            true if delivery.position.is_none() => true,
            true if !members.unreadable.is_full() => {
                members.unreadable.push(delivery.clone());
                self.mailbox.note_held(members.unreadable.bytes());
                true
            }
            _ => {
                members.returned.push_front(delivery.clone());
                false
            }
        }
    }

    fn lease(
        self: &Arc<Self>,
        members: &mut Members,
        mailbox: &Mailbox,
        delivery: Delivery,
    ) -> Arc<Lease> {
        members.last_lease += 1;
        let (number, session, position) = (members.last_lease, mailbox.id, delivery.position);
        let leased = Leased {
            session,
            position,
            is_in_backlog: false,
        };
        members.leased.insert(number, leased);
        let pkid = position.and_then(|at| members.acknowledged.packet_id(at, session));
        let attempt = Arc::new(Attempt::new(position.map(|at| at.frame), pkid));
        let group: Weak<Group> = Arc::downgrade(self);
        let (outcome, router) = (attempt.clone(), self.router.clone());
        let member_id = mailbox.client_id.clone();
        let mut lease = Lease::new(delivery.lease.is_some(), move |is_done| {
            if let Some(reason) = outcome.rejection() {
                router.count_rejected(&delivery.message, &member_id, reason);
            }
            // End the spool's lease first, because the distributor checks it when woken.
            let from_spool = delivery.lease.iter().filter(|_| is_done);
            from_spool.for_each(|lease| lease.done());
            let returned = (!is_done).then_some(delivery);
            if let Some(group) = group.upgrade() {
                let late = lock(&group.members).end_lease(number, returned, outcome.packet_id());
                if let Some(at) = late {
                    group.mailbox.lock().log.handle_finished_late(at.frame);
                }
            }
        });
        lease.attempt = Some(attempt);
        Arc::new(lease)
    }
}

impl Member {
    /// Whether the client's current rights allow it to read `resource`.
    fn can_read(&mut self, resource: Resource<'_>) -> bool {
        let access = self.access.as_mut();
        access.is_none_or(|access| access.renew() && access.allows(Action::Read, resource))
    }

    /// Whether the client's current rights allow it to get a message.
    fn can_get(&mut self, message: &Message) -> bool {
        let access = self.access.as_mut();
        access.is_none_or(|access| {
            access.renew() && message.may_be_read(|it| access.allows(Action::Read, it))
        })
    }

    /// Applies this member's subscription options to a delivery. The position is removed because
    /// the group tracks it.
    fn delivery(&self, delivery: &Delivery) -> Delivery {
        let filter = &self.subscription.filter;
        let publish = &delivery.message.publish;
        Delivery {
            qos: filter.qos.min(publish.qos),
            retain: filter.retain_as_published && publish.retain,
            subscription_ids: self.subscription.subscription_id.into_iter().collect(),
            position: None,
            is_job: true,
            ..delivery.clone()
        }
    }
}

impl Members {
    /// Returns the leased messages that have not been put back into the backlog.
    fn in_flight(&self) -> impl Iterator<Item = &Leased> {
        self.leased.values().filter(|one| !one.is_in_backlog)
    }

    /// Records that a member has finished a message, or requeues it if `returned` is set. `pkid` is
    /// the message's packet id, if it was sent. Returns the position of a finished message that the
    /// backlog still counts.
    fn end_lease(
        &mut self,
        number: u64,
        returned: Option<Delivery>,
        pkid: Option<u16>,
    ) -> Option<LogPosition> {
        let leased = self.leased.remove(&number)?;
        let (session, position) = (leased.session, leased.position);
        let mut connected = self.connected.iter_mut();
        if let Some(member) = connected.find(|one| one.mailbox.id == session) {
            member.leased = member.leased.saturating_sub(1);
        }
        match (position, &returned, pkid) {
            (Some(at), None, _) => self.acknowledged.handle_finished(at),
            (Some(at), _, Some(pkid)) => self.acknowledged.handle_unanswered(at, session, pkid),
            _ => {}
        }
        let late = position.filter(|_| leased.is_in_backlog && returned.is_none());
        if let Some(returned) = returned.filter(|_| !leased.is_in_backlog) {
            let is_later = |one: &&Delivery| position.is_some() && one.position > position;
            let later = self.returned.iter().rev().take_while(is_later).count();
            self.returned.insert(self.returned.len() - later, returned);
        }
        self.wake();
        late
    }

    /// The rights of those subscribers that are not connected.
    fn rights_of_offline<'a>(
        &self,
        subscribers: &'a [(String, Option<Rights>)],
    ) -> Vec<Option<&'a Rights>> {
        let ids = self.connected.iter().map(|one| &one.mailbox.client_id[..]);
        let connected: HashSet<&[u8]> = ids.collect();
        let away = subscribers
            .iter()
            .filter(|(id, _)| !connected.contains(id.as_bytes()));
        away.map(|(_, rights)| rights.as_ref()).collect()
    }

    /// Removes the member at index `at`, and moves the members before it to the back of the queue.
    fn take(&mut self, at: usize) -> Option<Member> {
        self.connected.rotate_left(at);
        self.connected.pop_front()
    }

    /// Puts messages back, so that they are distributed next, in their order.
    fn put_back(&mut self, messages: Vec<Delivery>) {
        let last_first = messages.into_iter().rev();
        last_first.for_each(|one| self.returned.push_front(one));
    }

    fn wake(&mut self) {
        self.waker.take().into_iter().for_each(Waker::wake);
    }
}

/// Returns the pseudo client id of a group. It starts with a NUL, which no real client id contains.
pub(crate) fn client_id(filter: &[u8]) -> Bytes {
    [&b"\0"[..], filter].concat().into()
}

/// Returns the filter in a group's pseudo client id, or `None` for the id of a real client.
pub(crate) fn filter_of(client_id: &[u8]) -> Option<&[u8]> {
    client_id.strip_prefix(b"\0")
}

/// The `FILTER` of `$share/NAME/FILTER`.
pub(crate) fn topic_filter_of(shared: &[u8]) -> &[u8] {
    let inner = shared.splitn(3, |byte| *byte == b'/').nth(2);
    inner.unwrap_or_default()
}

/// Whether `client_id` is the pseudo client id of a group.
pub(crate) fn is_group(client_id: &str) -> bool {
    client_id.starts_with('\0')
}
