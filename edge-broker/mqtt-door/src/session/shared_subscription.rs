//! The sessions of shared subscriptions. A group is stored like a client, for as long as the
//! session of one of its members exists.
//!
//! In a site of several gateways, the log records which one serves a group. That gateway releases
//! the group when no member is connected to it, and the next one continues from the same
//! checkpoint. A gateway *watches* a released group by keeping its backlog without serving it.

mod idle;
mod missed;
mod stored;

use std::sync::Arc;
use std::time::{Duration, Instant};

use base::lock;
use bytes::Bytes;
use edge_site::state::{ClientChange, ClientSession};
use edge_site::{AppendRequest, Change, LossCause, Refused};

pub(super) use self::idle::LastLeaves;
use self::stored::StoredGroup;
use super::{SessionEntry, SessionStore, string};
use crate::codec::packet::{RetainHandling, SubscribeFilter};
use crate::codec::topic::shared;
use crate::poll::until;
use crate::position::acknowledged::Checkpoint;
use crate::position::backlog::Backlog;
use crate::position::mark::Recorded;
use crate::position::spool_cursor::Since;
use crate::protocol::{GROUP_QOS, Subscription};
use crate::subscription::shared::{Group, GroupStart, client_id, filter_of};

/// How often a gateway with connected members checks whether another still serves their group.
const CLAIM_INTERVAL: Duration = Duration::from_secs(1);

/// The groups of a gateway that has been silent for this long can be taken over.
const SILENT_MAX: Duration = Duration::from_secs(5);

/// The group's own subscription, with options that cover whatever a member may request.
fn subscription(filter: &Bytes) -> Subscription {
    let name = String::from_utf8_lossy(filter);
    let inner = shared(&name).map_or("", |(_, inner)| inner);
    Subscription {
        filter: SubscribeFilter {
            filter: Bytes::copy_from_slice(inner.as_bytes()),
            qos: GROUP_QOS,
            no_local: false,
            retain_as_published: true,
            retain_handling: RetainHandling::Never,
        },
        subscription_id: None,
        is_new: true,
    }
}

impl SessionStore {
    /// Returns the group of a shared filter that a client subscribes to, creating it if necessary.
    pub(crate) fn group(&self, filter: &Bytes) -> Arc<Group> {
        let frame = self.site.committed_index();
        let proposal = self.subscriptions.last_spooled();
        self.group_from(filter, GroupStart::new(frame, proposal, Instant::now()))
    }

    /// Like `group`, for a subscription that is loaded from the log.
    pub(super) fn restored_group(&self, filter: &Bytes) -> Arc<Group> {
        self.group_from(filter, GroupStart::after(self.site.deliverable_index()))
    }

    fn group_from(&self, filter: &Bytes, start: GroupStart) -> Arc<Group> {
        let existing = lock(&self.groups).get(filter).cloned();
        existing.unwrap_or_else(|| self.add_group(filter, start, None))
    }

    /// The group whose session has this name.
    pub(super) fn group_named(&self, name: &[u8]) -> Option<Arc<Group>> {
        let filter = filter_of(name)?;
        lock(&self.groups).get(filter).cloned()
    }

    /// Creates a group. For a group restored at startup, `position` is its position from the log.
    pub(super) fn add_group(
        &self,
        filter: &Bytes,
        start: GroupStart,
        position: Option<u64>,
    ) -> Arc<Group> {
        let group = self.new_group(filter, start);
        self.continue_cursor(&group.mailbox, &ClientSession::default());
        lock(&self.groups).insert(filter.clone(), group.clone());
        if self.site.is_founded() {
            return group;
        }
        self.serve(&group, (start.after, 0), Recorded::from_stored(position));
        // This session stores only the group's position. Its filter is derived from its members.
        self.note(&group.mailbox.client_id, ClientChange::Kept(u32::MAX));
        group
    }

    fn new_group(&self, filter: &Bytes, start: GroupStart) -> Arc<Group> {
        let mailbox = self.mailbox(&client_id(filter));
        let held = self.hold_group(filter);
        Group::new(filter, mailbox, start, self.router.clone(), held)
    }

    /// Sets a group's backlog to all messages after a checkpoint. If the group was already watched
    /// from that checkpoint, its backlog is complete and counted, and stays as it is.
    pub(super) fn load_backlog(&self, group: &Group, checkpoint: &Checkpoint) {
        if lock(&group.watched).take().as_ref() == Some(checkpoint) {
            return;
        }
        group.merge(checkpoint);
        group.note_stored();
        self.load_after(group, checkpoint.frame.saturating_sub(1));
    }

    /// Sets the backlog of a group that the log has no position for.
    fn load_new(&self, group: &Group) {
        lock(&group.watched).take();
        group.note_served_as_new();
        self.load_after(group, group.start().after);
    }

    fn load_after(&self, group: &Group, frame: u64) {
        self.stop_serving(group);
        group.mailbox.restore(Backlog::default());
        // The dispatcher may still be at earlier frames, which this gateway has missed.
        group.mailbox.floor.set(frame + 1);
        let proposal = group.start().after_proposal;
        self.serve(group, (frame, proposal), Recorded::Unknown);
        (group.mailbox).prepend_unscanned(frame + 1, || self.subscriptions.dispatching());
        self.detach(&group.mailbox);
    }

    /// Starts delivering to the group at this gateway, after a frame and a spooled proposal.
    fn serve(&self, group: &Group, (frame, proposal): (u64, u64), position: Recorded) {
        let (subscription, since) = (subscription(&group.filter), Since { frame, proposal });
        (self.subscriptions).restore_after(&group.mailbox, &subscription, since);
        let known = SessionEntry {
            floor: group.mailbox.floor.position(),
            ..SessionEntry::new(group.mailbox.clone(), position)
        };
        lock(&self.known).insert(group.mailbox.client_id.clone(), known);
    }

    /// Stops delivering messages to a group at this gateway.
    fn stop_serving(&self, group: &Group) {
        let mut known = lock(&self.known);
        let mailbox = &group.mailbox;
        // A new group may have the same name by now.
        if (known.get(&mailbox.client_id)).is_some_and(|one| one.mailbox.id == mailbox.id) {
            known.remove(&mailbox.client_id);
        }
        drop(known);
        // A count needs the subscription. None can begin now, and those that have begun must learn
        // of its end before they miss a message.
        mailbox.lock().log.handle_stop_serving();
        let filter = subscription(&group.filter).filter.filter;
        self.subscriptions.leave(mailbox.id, [&filter].into_iter());
    }

    /// Waits until this gateway serves the group. Returns false if no member is connected here any
    /// more.
    pub(crate) async fn claim(&self, group: &Group) -> bool {
        while self.site.is_founded() {
            // Claim only if a local member may read its messages, or members elsewhere would
            // starve.
            if group.has_reader()
                && let Some(checkpoint) = self.claim_once(group).await
            {
                group.begin();
                match checkpoint {
                    Some(checkpoint) => self.load_backlog(group, &checkpoint),
                    None => self.load_new(group),
                }
                if let Some(known) = lock(&self.known).get_mut(&group.mailbox.client_id) {
                    // The log ignored the position updates while the group was only watched.
                    known.position = Recorded::Unknown;
                }
                self.attach(&group.mailbox, None);
                return true;
            }
            self.stop_watching(group);
            let over = until(|cx| group.is_over(cx));
            if base::within(CLAIM_INTERVAL, over).await.is_some() {
                return false;
            }
        }
        true
    }

    /// Tries to claim a group that no other gateway serves. On success, the inner value is the
    /// checkpoint to resume from, if the log has one.
    async fn claim_once(&self, group: &Group) -> Option<Option<Checkpoint>> {
        self.await_leader().await;
        match self.has_leader() {
            true => self.unless_leader_lost(self.claim_in_log(group)).await?,
            false => self.claim_without_leader(group).await,
        }
    }

    /// Claims a group while there is no leader. The claim is void if another gateway has claimed
    /// the group meanwhile, and the group may then get messages twice.
    async fn claim_without_leader(&self, group: &Group) -> Option<Option<Checkpoint>> {
        let Some(stored) = self.stored_group(group).await.ok()? else {
            // The group is claimed when the gateway has caught up, if it was cut off (`missed`).
            return self.site.missed_after().map(|_| None);
        };
        if ![0, self.site.store_id()].contains(&stored.gateway) {
            return None;
        }
        let claim = claim_unless_claimed(stored.seen);
        self.submit_changes(group, claim).await.ok()?;
        Some(Some(stored.checkpoint))
    }

    async fn claim_in_log(&self, group: &Group) -> Option<Option<Checkpoint>> {
        // This gateway may have just released the group, so wait until the log reflects that.
        self.commit_changes(Vec::new()).await.ok()?;
        self.await_start(group).await;
        let since = Some(group.start().after);
        loop {
            let claim = match self.stored_group(group).await.ok()? {
                None => ClientChange::Kept(u32::MAX),
                Some(stored) if stored.gateway == self.site.store_id() => {
                    return Some(stored.has_own_frame.then_some(stored.checkpoint));
                }
                Some(stored) if stored.is_abandoned(since) && self.knows_all_members() => {
                    self.end_group(&group.filter, &stored, since).await.ok()?;
                    continue;
                }
                Some(stored) if self.may_adopt(&stored) => ClientChange::Adopted {
                    from: stored.gateway,
                },
                Some(_) => return None,
            };
            let name = string(&group.mailbox.client_id);
            self.commit_changes(vec![(name, vec![claim])]).await.ok()?;
        }
    }

    /// Like `commit_changes`, but does not wait for the commit. Unlike `note`, it stays ordered
    /// after earlier requests.
    async fn submit_changes(&self, group: &Group, all: Vec<ClientChange>) -> Result<(), Refused> {
        let change = Change::client_in_order(&string(&group.mailbox.client_id), all);
        let request = AppendRequest::changes([change]);
        self.site.append(request).await.map(drop)
    }

    /// Whether a group is idle, or belongs to a gateway that cannot serve it.
    fn may_adopt(&self, stored: &StoredGroup) -> bool {
        stored.gateway == 0
            || self.site.silent_for(stored.gateway) >= SILENT_MAX
            || stored.is_left_behind_by(self.site.store_id())
    }

    async fn stored_group(&self, group: &Group) -> Result<Option<StoredGroup>, Refused> {
        let name = string(&group.mailbox.client_id);
        self.site
            .ask(move |state| StoredGroup::named(state, &name))
            .await
    }

    /// Releases a group whose distribution has ended here, so that another gateway may continue.
    pub(crate) async fn release_group(&self, group: &Group) {
        if !self.site.is_founded() {
            return;
        }
        let floor = group.mailbox.floor.position();
        let checkpoint = group.checkpoint(self.resume_frame(&group.mailbox).max(floor));
        let free = stored::release(self.site.store_id(), &checkpoint);
        match group.is_lost() || group.counts().0 == 0 {
            true => self.stop_serving(group),
            false => *lock(&group.watched) = Some(checkpoint),
        }
        if let Err(error) = self.submit_changes(group, free).await {
            log::debug!("a group is given back when its gateway starts: {error}");
        }
    }

    /// Drops the copy of a group that has no member at this gateway. It may have members at others.
    /// Its distributor stops by itself.
    fn drop_group(&self, group: &Group) {
        lock(&self.groups).remove(&group.filter);
        self.stop_watching(group);
        group.expect_skipped();
        self.keep_cursor(&group.mailbox, &[], 0);
    }

    /// Unsubscribes a session from the groups of these filters.
    pub(crate) fn leave_groups<'f>(&self, session: u64, filters: impl Iterator<Item = &'f Bytes>) {
        self.leave_groups_for(Some(LossCause::Unsubscribed), session, filters);
    }

    /// Removes a session from the groups of these filters. A group ends with its last member, and
    /// its queued messages are counted under `cause`, which is `None` if the session is only
    /// moving.
    pub(super) fn leave_groups_for<'f>(
        &self,
        cause: Option<LossCause>,
        session: u64,
        filters: impl Iterator<Item = &'f Bytes>,
    ) {
        for filter in filters.filter(|filter| filter.starts_with(b"$share/")) {
            let group = lock(&self.groups).get(filter).cloned();
            let Some(group) = group.filter(|group| group.remove_session(session)) else {
                continue;
            };
            if self.site.is_founded() {
                match cause {
                    Some(cause) => self.note_last_leave(&group, cause),
                    // The session is loaded again, and only this copy of the group has its start.
                    None if self.has_open_start(&group) => continue,
                    None => {}
                }
                self.drop_group(&group);
                continue;
            }
            lock(&self.groups).remove(filter);
            self.discard_group(&group, cause.unwrap_or(LossCause::Unsubscribed));
            lock(&self.known).remove(&group.mailbox.client_id);
            self.note(&group.mailbox.client_id, ClientChange::Ended);
        }
    }
}

/// The change that leaves a group without a gateway. The first with a connected member takes it.
pub(super) fn set_free(place: u64) -> ClientChange {
    ClientChange::HandedOver { to: 0, place }
}

/// The changes that claim a group, unless another gateway has done so after the frame `seen`.
fn claim_unless_claimed(seen: u64) -> Vec<ClientChange> {
    let kept = ClientChange::Kept(u32::MAX);
    vec![ClientChange::Unclaimed { seen }, kept]
}
