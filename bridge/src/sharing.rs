//! The distributor of a shared subscription: from the mailbox of the group to its members, in turn.
//!
//! It does for a group what a connection does for its client, and has no socket. It runs as long as
//! a member is connected. Without one the mailbox of the group notes what waits, as that of any
//! session whose client is away.

use std::sync::Arc;
use std::task::{Context, Poll};

use edge_site::Held;

use crate::catch_up::{CatchUp, Caught};
use crate::conversation::Conversation;
use crate::groups::Group;
use crate::hub::Hub;
use crate::lock::lock;
use crate::mailbox::Mailbox;
use crate::message::name;
use crate::session::Subscription;

/// Messages given out before other tasks have their turn.
const GIVEN_AT_ONCE: usize = 256;

/// The memory of a distributor's task and of its list of members. The test `memory` measures it.
const DISTRIBUTOR_BYTES: usize = 1700;

/// A client that subscribed to a shared filter is here.
pub(crate) fn join(
    hub: &Arc<Hub>,
    mailbox: &Arc<Mailbox>,
    subscription: &Subscription,
    conversation: &Conversation,
) {
    let filter = &subscription.filter.filter;
    let group = hub.sessions.group(filter);
    group.add_session(mailbox.id);
    let access = conversation.session().access.clone();
    if group.attach(mailbox, subscription, access, conversation.window()) {
        hub.sessions.attach(&group.mailbox, None);
        let work = distribute(hub.clone(), group);
        hub.site.spawn("shared subscription", work).detach();
    }
}

/// A client goes; its session may stay in the group.
pub(crate) fn leave(hub: &Hub, filter: &[u8], session: u64) {
    let group = lock(&hub.sessions.groups).get(filter).cloned();
    if let Some(group) = group {
        group.detach(session);
    }
}

async fn distribute(hub: Arc<Hub>, group: Arc<Group>) {
    let mut held = Held::of(hub.site.memory().kept());
    held.set(DISTRIBUTOR_BYTES);
    let _turn = group.turn.lock().await;
    while hub.sessions.claim(&group).await {
        distribute_here(&hub, &group).await;
        hub.sessions.give_back(&group).await;
        if !group.is_lost() {
            return;
        }
    }
}

/// Distributes as long as a client is here, and no other gateway does.
async fn distribute_here(hub: &Arc<Hub>, group: &Arc<Group>) {
    let mut catch_up = None;
    std::future::poll_fn(|cx| poll(hub, group, &mut catch_up, cx)).await;
    let found = catch_up.as_ref().map(CatchUp::frames).unwrap_or_default();
    let frames = found.into_iter().chain(group.take_frames());
    let frames = frames.chain(group.cursor());
    let passed = catch_up.as_ref().map_or(0, CatchUp::passed);
    let dispatching = || hub.subscriptions.dispatching();
    group.mailbox.leave(frames, passed, dispatching);
}

/// Ready when no member is here any more, or another gateway has the group.
fn poll(
    hub: &Arc<Hub>,
    group: &Arc<Group>,
    catch_up: &mut Option<CatchUp>,
    cx: &mut Context,
) -> Poll<()> {
    group.mailbox.lock().cursor = group.cursor();
    for _ in 0..GIVEN_AT_ONCE {
        if group.is_over(cx) || group.is_lost() {
            return Poll::Ready(());
        }
        if let Some(returned) = group.take_returned() {
            if group.give(&returned) {
                continue;
            }
            return Poll::Pending;
        }
        if take_mail(hub, group, catch_up, cx) {
            continue;
        }
        if catch_up.is_none() {
            return Poll::Pending;
        }
        if !read_on(hub, group, catch_up, cx) {
            return Poll::Pending;
        }
    }
    cx.waker().wake_by_ref();
    Poll::Pending
}

/// Takes the next message out of the mailbox, or begins to read the log; false = neither is due.
fn take_mail(
    hub: &Arc<Hub>,
    group: &Arc<Group>,
    catch_up: &mut Option<CatchUp>,
    cx: &Context,
) -> bool {
    let mailbox = &group.mailbox;
    let mut contents = mailbox.lock();
    contents.register(cx);
    let delivered = catch_up.as_ref().map(CatchUp::delivered);
    if contents.next_qos(delivered).is_some()
        && let Some(mail) = contents.pop()
    {
        // Under the lock: what left the queue is with a member, for those who ask for its place.
        let frame = mail.position.map(|position| position.frame);
        contents.cursor = contents.cursor.or(frame);
        drop(contents);
        group.give(&mail);
        return true;
    }
    contents.cursor = group.cursor();
    if catch_up.is_some() {
        return false;
    }
    let from = mailbox.reads_from(&mut contents);
    drop(contents);
    *catch_up = from.map(|from| CatchUp::new(hub, from));
    catch_up.is_some()
}

/// Takes the next message off the log; false = it is being read.
fn read_on(
    hub: &Arc<Hub>,
    group: &Arc<Group>,
    catch_up: &mut Option<CatchUp>,
    cx: &mut Context,
) -> bool {
    let Some(reading) = catch_up else { return true };
    match reading.poll_next(hub, &group.mailbox, group.cursor(), |_| true, cx) {
        Poll::Pending => return false,
        Poll::Ready(Caught::Delivery(mail)) => _ = group.give(&mail),
        Poll::Ready(Caught::Live) => *catch_up = None,
        Poll::Ready(Caught::MailFirst) => {}
        Poll::Ready(Caught::Gap { partitions }) => {
            hub.topics
                .count_gap([&group.topic_filter()].into_iter(), &partitions);
        }
        Poll::Ready(Caught::Failed(what)) => {
            if hub.notes.may_say(&group.filter, "behind") {
                log::warn!("{}: the log cannot be read: {what}", name(&group.filter));
            }
        }
    }
    true
}
