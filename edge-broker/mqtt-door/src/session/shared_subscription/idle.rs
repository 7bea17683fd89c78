//! Maintains the groups of a site that no gateway serves, because no member is connected.
//!
//! ```text
//! it has members     the gateway of the oldest one watches it: it counts and lists the backlog
//! all have left      it ends (MQTT 5 §4.8.2), and its backlog goes to the ledger
//! ```
//! A silent gateway may have members that the log does not know, so no group ends meanwhile.

use std::collections::HashMap;
use std::sync::Mutex;

use base::lock;
use bytes::Bytes;
use edge_site::{AppendRequest, LossCause, Refused};

use super::stored::StoredGroup;
use super::{SILENT_MAX, subscription};
use crate::position::acknowledged::Checkpoint;
use crate::position::backlog::Backlog;
use crate::session::{SessionStore, string};
use crate::subscription::shared::{Group, GroupStart, client_id};

/// The last member's gateway ends an abandoned group after this many checks, and the leader after
/// twice as many. Until then, a member that is not in the log yet can still claim it.
const CHECKS_TO_END: u32 = 3;

/// The groups whose last member at this gateway has just left, by their filters.
pub(in crate::session) type LastLeaves = Mutex<HashMap<Bytes, LastLeave>>;

/// The facts that the ledger needs if the group turns out to have no member elsewhere.
pub(in crate::session) struct LastLeave {
    cause: LossCause,
    /// The first and the last frame in which messages may have waited.
    frames: (u64, u64),
    checks: u32,
    is_flushed: bool,
}

impl SessionStore {
    /// Checks the groups of a site once a second. Never returns.
    pub(crate) async fn check_idle_groups(&self) {
        let mut abandoned = HashMap::new();
        loop {
            base::tick::next().await;
            if self.site.is_founded() {
                self.drop_groups_without_members();
                abandoned = self.check_groups(&abandoned).await;
            }
        }
    }

    /// Checks all groups once. `before` and the result give, for each abandoned group, the number
    /// of consecutive checks that have found it so.
    async fn check_groups(&self, before: &HashMap<Bytes, u32>) -> HashMap<Bytes, u32> {
        let mut abandoned = HashMap::new();
        // The query fails only if the site is stopping.
        for (filter, stored) in self.site.ask(StoredGroup::all).await.unwrap_or_default() {
            let filter = Bytes::from(filter);
            let group = lock(&self.groups).get(&filter).cloned();
            let here_since = group.as_ref().map(|group| group.start().after);
            if stored.is_abandoned(here_since) && self.knows_all_members() {
                let checks = before.get(&filter).map_or(1, |checks| checks + 1);
                let is_due = match lock(&self.last_leaves).contains_key(&filter) {
                    true => checks >= CHECKS_TO_END,
                    false => checks >= 2 * CHECKS_TO_END && self.site.lead().is_here,
                };
                if is_due {
                    // After a failure the next check tries again.
                    let _ = (self.unless_leader_lost(self.end_group(&filter, &stored, here_since)))
                        .await;
                }
                abandoned.insert(filter, checks);
            } else if let Some(group) = group {
                self.watch(&group, &stored).await;
            }
        }
        lock(&self.last_leaves).retain(|filter, leave| {
            leave.checks += 1;
            leave.checks < CHECKS_TO_END || abandoned.contains_key(filter)
        });
        abandoned
    }

    /// Whether the log can be trusted to have the subscriptions of all gateways.
    pub(super) fn knows_all_members(&self) -> bool {
        self.site.is_founded() && self.has_leader() && self.site.has_heard_all_within(SILENT_MAX)
    }

    /// Watches an idle group's backlog if its oldest member belongs to this gateway, and stops
    /// otherwise.
    async fn watch(&self, group: &Group, stored: &StoredGroup) {
        let own = self.site.store_id();
        if stored.gateway == own {
            return;
        }
        let Some(_turn) = group.turn.try_lock() else {
            return;
        };
        if stored
            .oldest_member
            .is_none_or(|(_, gateway)| gateway != own)
        {
            return self.stop_watching(group);
        }
        self.load_backlog(group, &stored.checkpoint);
        // Advance the checkpoint past messages that a limit has dropped, so that no other gateway
        // delivers them.
        let first = group.mailbox.first_frame();
        let is_outdated = first > Some(stored.checkpoint.frame) || stored.has_new_member;
        if !is_outdated || !self.has_leader() {
            return *lock(&group.watched) = Some(stored.checkpoint.clone());
        }
        let frame = self.resume_frame(&group.mailbox);
        let checkpoint = group.checkpoint(frame.max(stored.checkpoint.frame));
        let changes = stored.replace(Some(&checkpoint));
        *lock(&group.watched) = Some(checkpoint);
        // After a failure the next check tries again.
        let _ = self.submit_changes(group, changes).await;
    }

    pub(super) fn stop_watching(&self, group: &Group) {
        if lock(&group.watched).take().is_some() {
            self.stop_serving(group);
        }
    }

    /// Notes that the last session at this gateway has left a group.
    pub(super) fn note_last_leave(&self, group: &Group, cause: LossCause) {
        let is_watched = lock(&group.watched).is_some();
        let first = is_watched.then(|| self.resume_frame(&group.mailbox));
        let leave = LastLeave {
            cause,
            frames: (first.unwrap_or(0), self.site.committed_index()),
            checks: 0,
            is_flushed: false,
        };
        lock(&self.last_leaves).insert(group.filter.clone(), leave);
    }

    /// Flushes the pending session changes if a group's last local member has just left. Other
    /// gateways count the session as a member until they see that it has ended.
    pub(in crate::session) fn flush_last_leaves(&self) {
        let mut is_flushed = true;
        for leave in lock(&self.last_leaves).values_mut() {
            is_flushed &= std::mem::replace(&mut leave.is_flushed, true);
        }
        if !is_flushed {
            let (site, flush) = (self.site.clone(), AppendRequest::changes([]));
            base::spawn(async move { drop(site.append(flush).await) }).detach();
        }
    }

    /// Ends an abandoned group. Sessions that have subscribed since then form a new one.
    pub(super) async fn end_group(
        &self,
        filter: &Bytes,
        stored: &StoredGroup,
        here_since: Option<u64>,
    ) -> Result<(), Refused> {
        let logged_since = stored.oldest_member.map(|(since, _)| since);
        let since = logged_since.into_iter().chain(here_since).min();
        let fresh = since.map(|since| Checkpoint::new(since + 1, std::iter::empty()));
        let name = client_id(filter);
        let changes = stored.replace(fresh.as_ref());
        self.commit_changes(vec![(string(&name), changes)]).await?;

        let (cause, (first, last)) = match lock(&self.last_leaves).remove(filter) {
            Some(leave) => (leave.cause, leave.frames),
            None => (LossCause::SessionExpired, (0, since.unwrap_or(stored.seen))),
        };
        let first = first.max(stored.checkpoint.frame);
        let ended = self.new_group(filter, GroupStart::after(first.saturating_sub(1)));
        ended.merge(&stored.checkpoint);
        ended.mailbox.restore(Backlog::unknown(first, last));
        (self.subscriptions).restore(&ended.mailbox, &subscription(filter), ended.start().after);
        self.discard_group(&ended, cause);
        Ok(())
    }
}
