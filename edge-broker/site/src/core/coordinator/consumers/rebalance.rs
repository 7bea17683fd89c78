//! Computes the change to a group when members join, leave or change their subscription, and the
//! memory that this change needs.

use std::collections::BTreeSet;

use super::assignor::{self, Member};
use crate::model::{Consumer, Consumers, ConsumersChange, PLACE_BYTES, Partitions};

impl Consumers {
    /// Returns the change by which a member replaces `old`, which may be the same member, and
    /// inherits its target. The group is rebalanced unless the topics and assignor are the same as
    /// those of `old`.
    pub(super) fn replacing(&self, old: Option<&str>, id: &str, new: Consumer) -> ConsumersChange {
        let inherited = self.target(old.unwrap_or(id));
        let before = old.and_then(|old| self.members.get(old));
        let is_alike = |old: &Consumer| (&old.topics, old.assignor) == (&new.topics, new.assignor);
        let gone = old.filter(|old| *old != id);
        let mut change = match before.is_some_and(is_alike) {
            true => ConsumersChange {
                epoch: self.epoch,
                members: Vec::new(),
                targets: Vec::from_iter(gone.map(|_| (id.to_owned(), inherited.clone()))),
            },
            false => self.rebalanced(|other| Some(other) != old, Some((id, &new, inherited))),
        };
        change.members.extend(gone.map(|id| (id.to_owned(), None)));
        change.members.push((id.to_owned(), Some(new)));
        change
    }

    /// Returns the change that removes these members, with a single rebalance for all of them.
    pub(super) fn without(&self, gone: BTreeSet<String>) -> ConsumersChange {
        let mut change = self.rebalanced(|id| !gone.contains(id), None);
        change.members.extend(gone.into_iter().map(|id| (id, None)));
        change
    }

    /// Runs the assignor on the members that stay, plus `new`. Returns the next epoch and the
    /// targets that changed.
    fn rebalanced(&self, stays: impl Fn(&str) -> bool, new: Option<Member<'_>>) -> ConsumersChange {
        let others = self.members.iter().filter(|(id, _)| stays(id));
        let others = others.map(|(id, member)| (id.as_str(), member, self.target(id)));
        let members: Vec<_> = others.chain(new).collect();
        let targets = members.iter().zip(assignor::assign(&members));
        let targets = targets.filter(|((id, ..), target)| target != self.target(id));
        let targets = targets.map(|((id, ..), target)| ((*id).to_owned(), target));
        ConsumersChange {
            epoch: self.epoch + 1,
            members: Vec::new(),
            targets: targets.collect(),
        }
    }

    /// The net memory that a change adds.
    pub(super) fn growth(&self, change: &ConsumersChange) -> usize {
        let members = change.members.iter();
        let old_sizes = members
            .clone()
            .filter_map(|(id, _)| Some(self.members.get(id)?.bytes(id)));
        let gone = members
            .filter(|(_, member)| member.is_none())
            .map(|(id, _)| id);
        let replaced = gone.chain(change.targets.iter().map(|(id, _)| id));
        let targets = replaced.map(|id| target_bytes(self.target(id)));
        change
            .bytes()
            .saturating_sub(old_sizes.chain(targets).sum())
    }
}

impl ConsumersChange {
    /// Estimates the memory of the members and targets in this change.
    pub(super) fn bytes(&self) -> usize {
        let members = self.members.iter();
        let members = members.filter_map(|(id, member)| Some(member.as_ref()?.bytes(id)));
        let targets = self.targets.iter().map(|(_, target)| target_bytes(target));
        members.chain(targets).sum()
    }
}

/// Counts the memory of a target twice, because its member will hold as many partitions.
fn target_bytes(target: &Partitions) -> usize {
    2 * PLACE_BYTES * target.len()
}
