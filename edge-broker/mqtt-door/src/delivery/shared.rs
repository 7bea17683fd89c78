//! Distributes the messages of a shared subscription to the members of its group, round-robin.
//!
//! This task does for a group what a connection does for a client, and runs as long as a member is
//! connected. Otherwise the group's mailbox keeps a backlog, like that of any offline session.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use base::lock;
use edge_site::{Held, LossCause};

use crate::delivery::catch_up::{CatchUp, CatchUpStep, SpoolReader};
use crate::hub::Hub;
use crate::message::name;
use crate::poll::until;
use crate::protocol::{Protocol, Subscription};
use crate::subscription::mailbox::Mailbox;
use crate::subscription::shared::Group;

/// The number of messages distributed before the task yields.
const DISTRIBUTED_AT_ONCE: usize = 256;

/// The memory of a distributor's task and of its list of members. The test `memory` measures it.
const DISTRIBUTOR_BYTES: usize = 1700;

/// Time between two reviews of the messages that no connected member may read.
const REVIEW_INTERVAL: Duration = Duration::from_secs(1);

/// Adds a connected client to a shared subscription's group, and starts the distributor if
/// necessary.
pub(crate) fn join(
    hub: &Arc<Hub>,
    mailbox: &Arc<Mailbox>,
    subscription: &Subscription,
    protocol: &Protocol,
) {
    let filter = &subscription.filter.filter;
    let group = hub.sessions.group(filter);
    group.add_session(mailbox.id);
    let access = protocol.session().access.clone();
    if group.attach(mailbox, subscription, access, protocol.window()) {
        // In a site, the group has to be claimed first.
        if !hub.site.is_founded() {
            hub.sessions.attach(&group.mailbox, None);
        }
        let work = distribute(hub.clone(), group);
        hub.spawn("shared subscription", work).detach();
    }
}

/// Removes a client from a group. Its session may stay in the group.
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
    // Boxed, because the task would keep its memory for as long as the group is served.
    while Box::pin(hub.sessions.claim(&group)).await {
        distribute_here(&hub, &group).await;
        hub.sessions.release_group(&group).await;
        if !group.is_lost() {
            return;
        }
    }
}

/// Distributes messages until no member is connected here or another gateway takes the group.
async fn distribute_here(hub: &Arc<Hub>, group: &Arc<Group>) {
    let mut catch_up = None;
    let mut spool = None;
    let distribution = poll_fn(|cx| poll(hub, group, &mut catch_up, &mut spool, cx));
    smol::future::or(distribution, review_unreadable(hub, group)).await;
    let progress = group.progress();
    let unfinished = |reading: &CatchUp| reading.frames_with(|at| progress.lacks(at));
    let found = catch_up.as_ref().map_or_default(unfinished);
    let frames = found.into_iter().chain(group.take_frames());
    let passed = catch_up.as_ref().map_or(0, CatchUp::passed);
    let dispatching = || hub.subscriptions.dispatching();
    group.mailbox.leave(frames, passed, dispatching);
    hub.sessions.detach(&group.mailbox);
}

/// Periodically checks whether any member may read the messages that were set aside as unreadable.
///
/// This function needs no waker: only the distribution sets messages aside, and that is polled
/// right before.
async fn review_unreadable(hub: &Hub, group: &Group) {
    loop {
        until(|_| group.has_unreadable()).await;
        base::within(REVIEW_INTERVAL, until(|_| group.stall() == (true, true))).await;
        Box::pin(review(hub, group)).await;
        if hub.site.is_founded() && !group.has_reader() {
            // Another gateway may have a member that can use them.
            group.lose();
        }
        if group.stall().0 && hub.monitor.should_log(&group.filter, "unreadable") {
            log::warn!(
                "{}: its messages wait for a member that is away, because those that are \
                 connected may not read the oldest ones",
                name(&group.filter)
            );
        }
    }
}

/// Drops and counts the messages that no member may read, whether connected or offline.
async fn review(hub: &Hub, group: &Group) {
    let arrivals = group.arrivals();
    let Some(subscribers) = hub.sessions.subscribers_of(&group.filter).await else {
        // The site stops.
        return std::future::pending().await;
    };
    let accounts = &hub.accounts;
    let with_rights = subscribers.into_iter().filter_map(|(client, owner)| {
        // If the files of a member's listener have changed, it may return with any rights.
        let rights = match owner.filter(|owner| accounts.has_realm_of(owner)) {
            Some(owner) => Some(accounts.rights_on_return(&owner, &client)?),
            None => None,
        };
        Some((client, rights))
    });
    for unwanted in group.review(&with_rights.collect::<Vec<_>>(), arrivals) {
        let message = &unwanted.message;
        hub.router
            .dropped_one(LossCause::ReadDenied, &message.publish, &message.client_id);
    }
}

/// Distributes messages. Returns `Ready` when no member is connected any more, or another gateway
/// has the group.
fn poll(
    hub: &Arc<Hub>,
    group: &Arc<Group>,
    catch_up: &mut Option<CatchUp>,
    spool: &mut Option<Box<SpoolReader>>,
    cx: &mut Context,
) -> Poll<()> {
    let cursor = group.cursor();
    group.mailbox.lock().log.handle_in_flight(cursor);
    for _ in 0..DISTRIBUTED_AT_ONCE {
        if group.is_over(cx) || group.is_lost() {
            return Poll::Ready(());
        }
        if let Some(returned) = group.take_returned() {
            if group.give(&returned) {
                continue;
            }
            return Poll::Pending;
        }
        let is_in_proposal = SpoolReader::is_delivering(spool.as_deref());
        let progress = !is_in_proposal && take_mail(hub, group, catch_up, cx)
            || match catch_up {
                Some(_) => read_log(hub, group, catch_up, cx),
                None => read_spool(hub, group, spool, cx),
            };
        if !progress {
            return Poll::Pending;
        }
    }
    cx.waker().wake_by_ref();
    Poll::Pending
}

/// Takes the next message out of the mailbox, or begins to read the log. False means that neither
/// is due.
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
        // Update the cursor under the lock, so that the group's position accounts for the message
        // that just left the queue.
        let frame = mail.position.map(|position| position.frame);
        contents.log.handle_dequeued(frame);
        let is_repeat = contents.is_repeat(&mail);
        drop(contents);
        if !is_repeat {
            group.give_unless_finished(&mail);
        }
        return true;
    }
    contents.log.handle_in_flight(group.cursor());
    if catch_up.is_some() || contents.has_spooled_in_flight() {
        return false;
    }
    let from = mailbox.reads_from(&mut contents);
    drop(contents);
    *catch_up = from.map(|from| CatchUp::new(hub, from));
    catch_up.is_some()
}

/// Distributes the next message from the log. Returns false while a read is pending.
fn read_log(
    hub: &Arc<Hub>,
    group: &Arc<Group>,
    catch_up: &mut Option<CatchUp>,
    cx: &mut Context,
) -> bool {
    let Some(reading) = catch_up else { return true };
    let (mailbox, cursor) = (&group.mailbox, group.cursor());
    match reading.poll_next(hub, mailbox, cursor, |_| true, std::iter::empty, cx) {
        Poll::Pending => return false,
        Poll::Ready(CatchUpStep::Delivery(mail)) if group.mailbox.lock().is_repeat(&mail) => {}
        Poll::Ready(CatchUpStep::Delivery(mail)) => group.give_unless_finished(&mail),
        Poll::Ready(CatchUpStep::Live) => *catch_up = None,
        Poll::Ready(CatchUpStep::MailFirst) => {}
        Poll::Ready(CatchUpStep::Gap { partitions }) => {
            hub.router
                .count_gap([&group.topic_filter()].into_iter(), &partitions);
        }
        Poll::Ready(CatchUpStep::Failed(what)) => {
            if hub.monitor.should_log(&group.filter, "behind") {
                log::warn!("{}: the log cannot be read: {what}", name(&group.filter));
            }
        }
    }
    true
}

/// Advances the spool reader by one step. Returns whether there was progress.
fn read_spool(
    hub: &Hub,
    group: &Arc<Group>,
    spool: &mut Option<Box<SpoolReader>>,
    cx: &mut Context,
) -> bool {
    let has_spooled = || group.mailbox.lock().first_spooled().is_some();
    let Some(reader) = SpoolReader::keep_in(spool, has_spooled) else {
        return false;
    };
    match reader.pop() {
        Some(mail) => _ = group.give(&mail),
        None => return (reader.poll_step(hub, &group.mailbox, |_| true, cx)).is_ready(),
    }
    true
}
