//! The change of a group when members come, go or want other topics, and what it costs. Pure.

use std::collections::BTreeSet;

use super::assignor::{self, Member};
use crate::model::{Consumer, Consumers, ConsumersChange, PLACE_BYTES, Partitions};

impl Consumers {
    /// Returns the change by which a member replaces `old`, which may be itself, and inherits its
    /// target. All members get new targets unless it wants the same as `old`.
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

    /// Returns the change that removes these members. However many they are, the others get new
    /// targets once.
    pub(super) fn without(&self, gone: BTreeSet<String>) -> ConsumersChange {
        let mut change = self.rebalanced(|id| !gone.contains(id), None);
        change.members.extend(gone.into_iter().map(|id| (id, None)));
        change
    }

    /// The next epoch, with the targets that differ for those who stay and one more.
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

    /// Memory that a change takes beyond what it replaces.
    pub(super) fn growth(&self, change: &ConsumersChange) -> usize {
        let members = change.members.iter();
        let known = members
            .clone()
            .filter_map(|(id, _)| Some(self.members.get(id)?.bytes(id)));
        let gone = members.filter(|(_, now)| now.is_none()).map(|(id, _)| id);
        let replaced = gone.chain(change.targets.iter().map(|(id, _)| id));
        let targets = replaced.map(|id| target_bytes(self.target(id)));
        change.bytes().saturating_sub(known.chain(targets).sum())
    }
}

impl ConsumersChange {
    /// Estimates the memory of the group's members and targets.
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
