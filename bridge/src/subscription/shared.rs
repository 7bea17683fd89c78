//! Shared subscriptions, `$share/NAME/FILTER`: each message goes to one client of the group.
//!
//! ```text
//! log, QoS 0 ─▶ mailbox of the group ─▶ `delivery` ─▶ mailbox of the member whose turn it is
//!                                           ▲                     │ it left without an ack
//!                                           └─────────────────────┘
//! ```
//! A group subscribes as a client does, under a name that no client can have. Name *and* filter
//! make a group. It is there as long as a session has subscribed to it, connected or not.
//!
//! In a site of several gateways one of them serves a group at a time: the first that has a client
//! of it. Clients at others wait until that one has none any more. So each message goes to one
//! client of the whole site.
//!
//! A message goes only to a member that may read it. If no such member is here, it waits for one
//! that is away (`unreadable`), and is dropped only if no member at all may read it.

mod acknowledged;
mod unreadable;

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::{Arc, Mutex, Weak};
use std::task::{Context, Waker};

use bytes::Bytes;
use door::accounts::Access;
use door::lock;
use door::rights::{Action, Resource, Rights};
use edge_site::Held;
use edge_site::LogPosition;

use self::acknowledged::Acknowledged;
pub(crate) use self::acknowledged::Checkpoint;
use self::unreadable::Unreadable;
use crate::codec::packet::QoS;
use crate::message::{Attempt, Delivery, Lease};
use crate::protocol::{GROUP_WINDOW, Progress, Subscription};
use crate::router::Router;
use crate::subscription::mailbox::{Mailbox, Source};

/// All groups by their `$share/NAME/FILTER`.
pub(crate) type Groups = Mutex<HashMap<Bytes, Arc<Group>>>;

/// A group of clients that share their messages.
pub(crate) struct Group {
    pub(crate) filter: Bytes,
    pub(crate) mailbox: Arc<Mailbox>,
    /// Messages of frames after this one are for it, where the log knows no position.
    pub(crate) begins: u64,
    /// Held by the task that distributes, until another gateway may.
    pub(crate) turn: smol::lock::Mutex<()>,
    /// While no gateway of the site serves it, the mailbox may note the messages after this.
    pub(crate) watched: Mutex<Option<Checkpoint>>,
    members: Mutex<Members>,
    router: Arc<Router>,
    _held: Held,
}

#[derive(Default)]
struct Members {
    /// Sessions that subscribed, whether their clients are here or not.
    sessions: HashSet<u64>,
    /// The members whose clients are connected here. The first one is served next.
    here: VecDeque<Member>,
    /// Messages that came back from a member.
    returned: VecDeque<Delivery>,
    /// Messages that none of those who are here may read.
    unreadable: Unreadable,
    /// Counts the members that came.
    arrivals: u64,
    /// Messages that members have and did not acknowledge: by number.
    given: HashMap<u64, Given>,
    acknowledged: Acknowledged,
    next: u64,
    waker: Option<Waker>,
    /// Somebody distributes.
    is_served: bool,
    /// Another gateway serves the group: the distribution here ends.
    is_lost: bool,
}

/// A message that a member has.
struct Given {
    session: u64,
    position: Option<LogPosition>,
    /// The distribution has ended since, and has put the message back into the backlog.
    is_in_backlog: bool,
}

/// A client of the group that is connected.
struct Member {
    mailbox: Arc<Mailbox>,
    subscription: Subscription,
    access: Option<Access>,
    /// Messages that it may have without an acknowledgement.
    window: usize,
    given: usize,
}

impl Group {
    pub(crate) fn new(
        filter: &Bytes,
        mailbox: Arc<Mailbox>,
        begins: u64,
        router: Arc<Router>,
        held: Held,
    ) -> Arc<Group> {
        Arc::new(Group {
            filter: filter.clone(),
            mailbox,
            begins,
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

    /// A session does not subscribe any more; says whether it was the last one.
    pub(crate) fn remove_session(&self, session: u64) -> bool {
        self.detach(session);
        let mut members = lock(&self.members);
        members.sessions.remove(&session);
        members.sessions.is_empty()
    }

    /// A client of the group is here; says whether somebody has to begin to distribute.
    pub(crate) fn attach(
        &self,
        mailbox: &Arc<Mailbox>,
        subscription: &Subscription,
        access: Option<Access>,
        window: usize,
    ) -> bool {
        let mut members = lock(&self.members);
        members.here.retain(|one| one.mailbox.id != mailbox.id);
        // A member that subscribes again still has its messages.
        let given = members.given.values();
        let given = given.filter(|one| one.session == mailbox.id).count();
        members.here.push_back(Member {
            mailbox: mailbox.clone(),
            subscription: subscription.clone(),
            access,
            window: window.clamp(1, GROUP_WINDOW),
            given,
        });
        members.arrivals += 1;
        let unreadable = members.unreadable.take();
        members.put_back(unreadable);
        self.mailbox.note_held(0);
        members.wake();
        !std::mem::replace(&mut members.is_served, true)
    }

    /// Detaches a client from the group. What it did not acknowledge comes back by itself.
    pub(crate) fn detach(&self, session: u64) {
        let mut members = lock(&self.members);
        members.here.retain(|one| one.mailbox.id != session);
        members.wake();
    }

    /// Whether nobody is here to distribute to; then the distribution is over.
    pub(crate) fn is_over(&self, cx: &Context) -> bool {
        let mut members = lock(&self.members);
        members.waker = Some(cx.waker().clone());
        if members.here.is_empty() {
            // A waker would keep the memory of the distributor's task.
            (members.is_served, members.waker) = (false, None);
            members.here.shrink_to_fit();
        }
        !members.is_served
    }

    /// Records that another gateway serves the group from now on.
    pub(crate) fn lose(&self) {
        let mut members = lock(&self.members);
        members.is_lost = true;
        members.wake();
    }

    /// Whether another gateway has it; `is_over` was asked before.
    pub(crate) fn is_lost(&self) -> bool {
        lock(&self.members).is_lost
    }

    /// Records that the group is served here.
    pub(crate) fn begin(&self) {
        lock(&self.members).is_lost = false;
    }

    /// Sessions that subscribed, and how many of their clients are here.
    pub(crate) fn counts(&self) -> (usize, usize) {
        let members = lock(&self.members);
        (members.sessions.len(), members.here.len())
    }

    /// Calls `found` with the id and the subscription of each client that is here.
    pub(crate) fn each_here(&self, mut found: impl FnMut(&Bytes, &Subscription)) {
        let members = lock(&self.members);
        let here = members.here.iter();
        here.for_each(|one| found(&one.mailbox.client_id, &one.subscription));
    }

    /// A message that came back, to be given to somebody else.
    pub(crate) fn take_returned(&self) -> Option<Delivery> {
        lock(&self.members).returned.pop_front()
    }

    /// The oldest frame of the log with a message that no member has acknowledged.
    pub(crate) fn cursor(&self) -> Option<u64> {
        let members = lock(&self.members);
        let given = members
            .in_flight()
            .filter_map(|one| Some(one.position?.frame));
        let frame = |one: &Delivery| Some(one.position?.frame);
        let returned = members.returned.iter().filter_map(frame);
        given
            .chain(returned)
            .chain(members.unreadable.first_frame())
            .filter(|frame| *frame > 0)
            .min()
    }

    /// Acknowledged messages that came back from members, and those that members still have.
    pub(crate) fn unsettled(&self) -> (u64, u64) {
        let members = lock(&self.members);
        let returned = members.returned.iter().filter(|one| one.position.is_some());
        let waiting = returned.count() + members.unreadable.len();
        (waiting as u64, members.in_flight().count() as u64)
    }

    /// The number of messages that wait for a member, as far as they are counted.
    pub(crate) fn waiting(&self) -> u64 {
        self.mailbox.waiting() + self.unsettled().0
    }

    /// The messages that the log still has to bring.
    pub(crate) fn progress(&self) -> Progress {
        lock(&self.members).acknowledged.progress()
    }

    /// Returns the group's checkpoint, given that all messages before this frame are finished.
    pub(crate) fn checkpoint(&self, frame: u64) -> Checkpoint {
        lock(&self.members).acknowledged.checkpoint(frame)
    }

    /// Learns which messages were finished at other gateways.
    pub(crate) fn merge(&self, checkpoint: &Checkpoint) {
        lock(&self.members).acknowledged.merge(checkpoint);
    }

    /// The filter without `$share/NAME/`.
    pub(crate) fn topic_filter(&self) -> Bytes {
        let inner = self.filter.splitn(3, |byte| *byte == b'/').nth(2);
        self.filter.slice_ref(inner.unwrap_or_default())
    }

    /// Drops the unfinished messages at the end of a distribution, and returns the frame of each.
    pub(crate) fn take_frames(&self) -> Vec<u64> {
        let mut members = lock(&self.members);
        (members.returned, members.unreadable) = Default::default();
        self.mailbox.note_held(0);
        for given in members.given.values_mut() {
            given.is_in_backlog = given.position.is_some();
        }
        members.acknowledged.unload()
    }

    /// Whether a member that is here may read any of the group's topics.
    pub(crate) fn has_reader(&self) -> bool {
        let filter = self.topic_filter();
        let mut members = lock(&self.members);
        members
            .here
            .iter_mut()
            .any(|one| one.may(Resource::PartOf(&filter)))
    }

    /// Whether there are messages that none of those who are here may read.
    pub(crate) fn has_unreadable(&self) -> bool {
        lock(&self.members).unreadable.len() > 0
    }

    /// Whether the distribution has stopped because there is no room for more of those, and whether
    /// some of them have not been reviewed.
    pub(crate) fn stall(&self) -> (bool, bool) {
        let unreadable = &lock(&self.members).unreadable;
        (unreadable.is_full(), unreadable.has_new)
    }

    /// Grows with each member that comes.
    pub(crate) fn arrivals(&self) -> u64 {
        lock(&self.members).arrivals
    }

    /// Looks again at the messages that nobody here could read, and gives back those that no member
    /// may read at all.
    ///
    /// `subscribers` are the ids of all persistent sessions of the group with their rights; one
    /// whose rights are unknown may read everything. `arrivals` is from before that list was made.
    pub(crate) fn review(
        &self,
        subscribers: &[(String, Option<Rights>)],
        arrivals: u64,
    ) -> Vec<Delivery> {
        let mut members = lock(&self.members);
        if members.arrivals != arrivals {
            return Vec::new();
        }
        let away = members.rights_of_absent(subscribers);
        let (mut readable, mut unwanted) = (Vec::new(), Vec::new());
        for delivery in members.unreadable.take() {
            let topic = Resource::Topic(&delivery.message.publish.topic);
            let may_read = |rights: &Rights| rights.allows(Action::Read, topic);
            if members.here.iter_mut().any(|one| one.may(topic)) {
                readable.push(delivery);
            } else if away.iter().any(|rights| rights.is_none_or(may_read)) {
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

    /// Gives out a message from the mailbox or the log, whose frame may have been read before.
    pub(crate) fn give_unless_finished(self: &Arc<Self>, delivery: &Delivery) {
        let is_due = |at| lock(&self.members).acknowledged.handle_read(at);
        if delivery.position.is_none_or(is_due) {
            self.give(delivery);
        }
    }

    /// Gives a message to the member whose turn it is. False means that it waits until one has
    /// capacity.
    pub(crate) fn give(self: &Arc<Self>, delivery: &Delivery) -> bool {
        let mut members = lock(&self.members);
        let topic = Resource::Topic(&delivery.message.publish.topic);
        let mut here = members.here.iter_mut();
        let turn = here.position(|one| one.given < one.window && one.may(topic));
        let Some(mut member) = turn.and_then(|at| members.take(at)) else {
            return self.set_aside(&mut members, delivery);
        };
        let mut given = member.delivery(delivery);
        // An acknowledged message is leased at QoS 0, too, until it is written to the socket.
        if given.qos > QoS::AtMostOnce || delivery.position.is_some() || delivery.lease.is_some() {
            member.given += 1;
            given.lease = Some(self.lease(&mut members, &member.mailbox, delivery.clone()));
        }
        let mailbox = member.mailbox.clone();
        members.here.push_back(member);
        drop(members);
        // Dropped there, it comes back.
        let _ = mailbox.push_all([(Source::Group, given)].into_iter());
        true
    }

    /// Keeps a message that no member can take now. False means that those after it have to wait,
    /// too.
    fn set_aside(&self, members: &mut Members, delivery: &Delivery) -> bool {
        let topic = Resource::Topic(&delivery.message.publish.topic);
        let mut here = members.here.iter_mut();
        let is_unreadable = here.len() > 0 && !here.any(|one| one.may(topic));
        match is_unreadable {
            // At QoS 0 nothing waits for a client that is away. The log repeats the spool.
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
        to: &Mailbox,
        delivery: Delivery,
    ) -> Arc<Lease> {
        members.next += 1;
        let (number, session, position) = (members.next, to.id, delivery.position);
        members.given.insert(
            number,
            Given {
                session,
                position,
                is_in_backlog: false,
            },
        );
        let pkid = position.and_then(|at| members.acknowledged.packet_id(at, session));
        let attempt = Arc::new(Attempt::new(position.map(|at| at.frame), pkid));
        let group: Weak<Group> = Arc::downgrade(self);
        let (outcome, router, member) =
            (attempt.clone(), self.router.clone(), to.client_id.clone());
        let mut lease = Lease::new(delivery.lease.is_some(), move |is_done| {
            if let Some(reason) = outcome.rejection() {
                router.count_rejected(&delivery.message, &member, reason);
            }
            // A lease from the spool ends first, because the distributor looks at it.
            let from_spool = delivery.lease.iter().filter(|_| is_done);
            from_spool.for_each(|lease| lease.done());
            let returned = Some(delivery).filter(|_| !is_done);
            if let Some(group) = group.upgrade() {
                lock(&group.members).end_lease(number, returned, outcome.packet_id());
            }
        });
        lease.attempt = Some(attempt);
        Arc::new(lease)
    }
}

impl Member {
    /// Whether the client may read something, as of now.
    fn may(&mut self, what: Resource<'_>) -> bool {
        let access = self.access.as_mut();
        access.is_none_or(|access| access.renew() && access.allows(Action::Read, what))
    }

    /// The message as this client wants it. Its position is the group's business.
    fn delivery(&self, delivery: &Delivery) -> Delivery {
        let filter = &self.subscription.filter;
        let publish = &delivery.message.publish;
        Delivery {
            qos: filter.qos.min(publish.qos),
            retain: filter.retain_as_published && publish.retain,
            subscription_ids: self.subscription.subscription_id.into_iter().collect(),
            position: None,
            ..delivery.clone()
        }
    }
}

impl Members {
    /// The messages that only members have.
    fn in_flight(&self) -> impl Iterator<Item = &Given> {
        self.given.values().filter(|one| !one.is_in_backlog)
    }

    /// Records that a member has finished a message, or returns it. It has a packet id if it was
    /// sent.
    fn end_lease(&mut self, number: u64, returned: Option<Delivery>, pkid: Option<u16>) {
        let Some(given) = self.given.remove(&number) else {
            return;
        };
        let Given {
            session, position, ..
        } = given;
        if let Some(member) = self.here.iter_mut().find(|one| one.mailbox.id == session) {
            member.given = member.given.saturating_sub(1);
        }
        match (position, &returned, pkid) {
            (Some(at), None, _) => self.acknowledged.handle_finished(at),
            (Some(at), _, Some(pkid)) => self.acknowledged.handle_unanswered(at, session, pkid),
            _ => {}
        }
        if let Some(returned) = returned.filter(|_| !given.is_in_backlog) {
            let is_later = |one: &&Delivery| position.is_some() && one.position > position;
            let later = self.returned.iter().rev().take_while(is_later).count();
            self.returned.insert(self.returned.len() - later, returned);
        }
        self.wake();
    }

    /// The rights of those subscribers that are not connected.
    fn rights_of_absent<'a>(
        &self,
        subscribers: &'a [(String, Option<Rights>)],
    ) -> Vec<Option<&'a Rights>> {
        let ids = self.here.iter().map(|one| &one.mailbox.client_id[..]);
        let here: HashSet<&[u8]> = ids.collect();
        let away = subscribers
            .iter()
            .filter(|(id, _)| !here.contains(id.as_bytes()));
        away.map(|(_, rights)| rights.as_ref()).collect()
    }

    /// Takes a member out; those before it go behind the others.
    fn take(&mut self, at: usize) -> Option<Member> {
        self.here.rotate_left(at);
        self.here.pop_front()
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

/// The name of a group where clients have theirs. No client id holds a NUL.
pub(crate) fn client_id(filter: &[u8]) -> Bytes {
    [&b"\0"[..], filter].concat().into()
}

/// The filter of a group by that name. `None` means that it is the id of a client.
pub(crate) fn filter_of(client_id: &[u8]) -> Option<&[u8]> {
    client_id.strip_prefix(b"\0")
}

/// Whether that is the name of a group.
pub(crate) fn is_group(client_id: &str) -> bool {
    client_id.starts_with('\0')
}
