//! Shared subscriptions, `$share/NAME/FILTER`: each message goes to one client of the group.
//!
//! ```text
//! log, QoS 0 ─▶ mailbox of the group ─▶ `sharing` ─▶ mailbox of the member whose turn it is
//!                                           ▲                     │ it left without an ack
//!                                           └─────────────────────┘
//! ```
//! A group subscribes as a client does, under a name that no client can have. Name *and* filter
//! make a group. It is there as long as a session has subscribed to it, connected or not.
//!
//! In a site of several gateways one of them serves a group at a time: the first that has a client
//! of it. Clients at others wait until that one has none any more. So each message goes to one
//! client of the whole site.

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::{Arc, Mutex, Weak};
use std::task::{Context, Waker};

use bytes::Bytes;
use door::accounts::Access;
use edge_site::Held;
use edge_site::LogPosition;

use crate::codec::packet::QoS;
use crate::lock::lock;
use crate::mailbox::{Mailbox, Source};
use crate::message::{Delivery, Lease};
use crate::session::Subscription;

/// All groups by their `$share/NAME/FILTER`.
pub(crate) type Groups = Mutex<HashMap<Bytes, Arc<Group>>>;

/// A group of clients that share their messages.
pub(crate) struct Group {
    pub(crate) filter: Bytes,
    pub(crate) mailbox: Arc<Mailbox>,
    /// Messages of frames behind this one are for it, where the log knows no place.
    pub(crate) begins: u64,
    /// Held by the task that distributes, until another gateway may.
    pub(crate) turn: smol::lock::Mutex<()>,
    members: Mutex<Members>,
    _held: Held,
}

#[derive(Default)]
struct Members {
    /// Sessions that subscribed, whether their clients are here or not.
    sessions: HashSet<u64>,
    /// Those whose clients are here; the first one is next.
    here: VecDeque<Member>,
    /// Messages that came back from a member.
    returned: VecDeque<Delivery>,
    /// Messages that members have and did not acknowledge: by number, with their frame.
    given: HashMap<u64, (u64, u64)>,
    next: u64,
    waker: Option<Waker>,
    /// Somebody distributes.
    is_served: bool,
    /// Another gateway serves the group: the distribution here ends.
    is_lost: bool,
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

/// Messages that one client may have at once, so that the others get their share.
const GIVEN_MAX: usize = 16;

impl Group {
    pub(crate) fn new(
        filter: &Bytes,
        mailbox: Arc<Mailbox>,
        begins: u64,
        held: Held,
    ) -> Arc<Group> {
        Arc::new(Group {
            filter: filter.clone(),
            mailbox,
            begins,
            turn: smol::lock::Mutex::new(()),
            members: Mutex::default(),
            _held: held,
        })
    }

    /// A session subscribes, also one whose client is away.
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
        members.here.push_back(Member {
            mailbox: mailbox.clone(),
            subscription: subscription.clone(),
            access,
            window: window.clamp(1, GIVEN_MAX),
            given: 0,
        });
        members.wake();
        !std::mem::replace(&mut members.is_served, true)
    }

    /// A client of the group goes. What it did not acknowledge comes back by itself.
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
            members.is_served = false;
        }
        !members.is_served
    }

    /// Another gateway serves the group from now on.
    pub(crate) fn lose(&self) {
        let mut members = lock(&self.members);
        members.is_lost = true;
        members.wake();
    }

    /// Whether another gateway has it; `is_over` was asked before.
    pub(crate) fn is_lost(&self) -> bool {
        lock(&self.members).is_lost
    }

    /// The group is served here.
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
        let given = members.given.values().map(|(_, frame)| *frame);
        let frame = |one: &Delivery| Some(one.position?.frame);
        let returned = members.returned.iter().filter_map(frame);
        given.chain(returned).filter(|frame| *frame > 0).min()
    }

    /// Acknowledged messages that came back from members, and those that members still have.
    pub(crate) fn unsettled(&self) -> (u64, u64) {
        let members = lock(&self.members);
        let returned = members.returned.iter().filter(|one| one.position.is_some());
        (returned.count() as u64, members.given.len() as u64)
    }

    /// The filter without `$share/NAME/`.
    pub(crate) fn topic_filter(&self) -> Bytes {
        let inner = self.filter.splitn(3, |byte| *byte == b'/').nth(2);
        self.filter.slice_ref(inner.unwrap_or_default())
    }

    /// Frames of messages that came back and that nobody is here for.
    pub(crate) fn take_frames(&self) -> Vec<u64> {
        let returned = std::mem::take(&mut lock(&self.members).returned);
        let frames = returned.iter().filter_map(|one| Some(one.position?.frame));
        frames.collect()
    }

    /// Gives a message to the member whose turn it is; false = it waits until one has room.
    ///
    /// A message that none of those who are here may read is for nobody.
    pub(crate) fn give(self: &Arc<Self>, delivery: &Delivery) -> bool {
        let mut members = lock(&self.members);
        let topic = &delivery.message.publish.topic;
        let mut here = members.here.iter_mut();
        let turn = here.position(|one| one.given < one.window && one.may_read(topic));
        let Some(mut member) = turn.and_then(|at| members.take(at)) else {
            let mut here = members.here.iter_mut();
            let waits = here.len() == 0 || here.any(|one| one.may_read(topic));
            if waits {
                members.returned.push_front(delivery.clone());
            }
            return !waits;
        };
        let mut given = member.delivery(delivery);
        if given.qos > QoS::AtMostOnce {
            member.given += 1;
            members.next += 1;
            let frame = delivery.position.map_or(0, |at: LogPosition| at.frame);
            let number = members.next;
            members.given.insert(number, (member.mailbox.id, frame));
            given.lease = Some(self.lease(number, delivery.clone()));
        }
        let mailbox = member.mailbox.clone();
        members.here.push_back(member);
        drop(members);
        // Dropped there, it comes back.
        let _ = mailbox.push_all([(Source::Group, given)].into_iter());
        true
    }

    fn lease(self: &Arc<Self>, number: u64, delivery: Delivery) -> Arc<Lease> {
        let group: Weak<Group> = Arc::downgrade(self);
        Arc::new(Lease::new(move |is_done| {
            if let Some(group) = group.upgrade() {
                group.end_lease(number, (!is_done).then(|| delivery.clone()));
            }
        }))
    }

    fn end_lease(&self, number: u64, returned: Option<Delivery>) {
        let mut members = lock(&self.members);
        let Some((session, _)) = members.given.remove(&number) else {
            return;
        };
        if let Some(member) = members
            .here
            .iter_mut()
            .find(|one| one.mailbox.id == session)
        {
            member.given = member.given.saturating_sub(1);
        }
        members.returned.extend(returned);
        members.wake();
    }
}

impl Member {
    /// Whether the client may read a topic, as of now.
    fn may_read(&mut self, topic: &[u8]) -> bool {
        let access = self.access.as_mut();
        access.is_none_or(|access| access.renew() && access.may_read(topic))
    }

    /// The message as this client wants it. Its place is the group's business.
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
    /// Takes a member out; those before it go behind the others.
    fn take(&mut self, at: usize) -> Option<Member> {
        self.here.rotate_left(at);
        self.here.pop_front()
    }

    fn wake(&mut self) {
        self.waker.take().into_iter().for_each(Waker::wake);
    }
}

/// The name of a group where clients have theirs. No client id holds a NUL.
pub(crate) fn client_id(filter: &[u8]) -> Bytes {
    [&b"\0"[..], filter].concat().into()
}

/// The filter of a group by that name; `None` = it is the id of a client.
pub(crate) fn filter_of(client_id: &[u8]) -> Option<&[u8]> {
    client_id.strip_prefix(b"\0")
}

/// Whether that is the name of a group.
pub(crate) fn is_group(client_id: &str) -> bool {
    client_id.starts_with('\0')
}
