//! Brings the groups in line with the log, when a gateway has caught up with what it missed.
//!
//! Without a leader, a gateway cannot tell whether a group that it does not know is new. It serves
//! such a group from now on, and writes nothing about it. If the site then has the group, its
//! workers get its backlog. Otherwise it begins where its first worker has subscribed.

use std::sync::Arc;
use std::time::Instant;

use base::lock;

use super::stored::{self, StoredGroup};
use crate::position::acknowledged::Checkpoint;
use crate::session::{SessionStore, string};
use crate::subscription::shared::Group;

impl SessionStore {
    /// When the groups were created whose start may lie among missed frames.
    pub(crate) fn unsettled_groups(&self) -> Vec<Instant> {
        let groups = lock(&self.groups);
        groups.values().filter_map(|one| one.start().made).collect()
    }

    /// Whether the start of a group may lie among missed frames.
    pub(super) fn has_open_start(&self, group: &Group) -> bool {
        group.start().made.is_some() && self.site.missed_after().is_some()
    }

    /// Waits until the start of a group is final.
    pub(super) async fn await_start(&self, group: &Group) {
        while let Some(after) = self.site.missed_after()
            && self.has_open_start(group)
        {
            self.site.missed_changed(Some(after)).await;
        }
    }

    /// Drops the groups that were kept for their start, and whose sessions have not come back.
    pub(super) fn drop_groups_without_members(&self) {
        let is_unused = |one: &&Arc<Group>| one.counts().0 == 0 && !self.has_open_start(one);
        let unused = Vec::from_iter(lock(&self.groups).values().filter(is_unused).cloned());
        unused.iter().for_each(|group| self.drop_group(group));
    }

    /// Makes the starts of all groups final, and stops serving those that the log does not assign
    /// to this gateway. `missed_by` gives the last missed frame before a moment.
    pub(crate) async fn settle_groups(&self, missed_by: impl Fn(Instant) -> Option<u64>) {
        if lock(&self.groups).is_empty() {
            return;
        }
        let query = self.site.ask(|it| (StoredGroup::all(it), it.applied_index));
        // The query fails only if the site is stopping.
        let (stored, seen) = query.await.unwrap_or_default();
        let groups: Vec<Arc<Group>> = lock(&self.groups).values().cloned().collect();
        let mut unstored = Vec::new();
        for group in groups {
            let owner = stored.get(&string(&group.filter)).map(|one| one.gateway);
            if owner.is_some() {
                group.note_stored();
            }
            let was_new = group.settle_start(&missed_by);
            if owner != Some(self.site.store_id()) {
                // Its distributor, if it has one, claims the group anew.
                group.lose();
            }
            if was_new && owner.is_none() && group.counts().1 == 0 {
                unstored.push(group);
            }
        }
        for group in unstored {
            self.store_idle_group(&group, seen).await;
        }
    }

    /// Stores a new group whose workers have all gone offline, so that its jobs wait for them.
    async fn store_idle_group(&self, group: &Group, seen: u64) {
        let checkpoint = Checkpoint::new(group.start().after + 1, std::iter::empty());
        let mut changes = super::claim_unless_claimed(seen);
        changes.extend(stored::release(self.site.store_id(), &checkpoint));
        if let Err(error) = self.submit_changes(group, changes).await {
            log::debug!("a group is stored when one of its workers returns: {error}");
        }
    }
}
