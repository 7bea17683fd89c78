//! Commits, fetches and deletes the offsets of consumer groups.

use edge_log::TopicPartition;
use kafka_wire::protocol::ErrorCode;

use super::subscription::{CONSUMER, topics};
use super::{Coordinator, Fetched, GroupPhase, REPEAT_MS, Who};
use crate::model::{Committed, Decision, GroupChange, GroupMember, Offsets, TransactionChange};

impl Coordinator {
    /// Commits offsets. The client must be a member of the current generation, unless the group is
    /// empty.
    pub(super) fn commit(
        &mut self,
        id: &str,
        who: &Who,
        mut offsets: Offsets,
    ) -> Result<(), ErrorCode> {
        let now_ms = self.now_ms;
        if self.has_consumers(id) {
            self.consumers(id).check_commit(who, &offsets)?;
        } else if who.generation >= 0 || self.group(id)?.phase() != GroupPhase::Empty {
            let group = self.live_group(id)?;
            group.renew_session(now_ms, who)?;
            if group.phase() == GroupPhase::Completing {
                return Err(ErrorCode::REBALANCE_IN_PROGRESS);
            }
        }
        let superseding = self.superseding(id, &offsets);
        let stored = self.decided.groups.get(id);
        // Unchanged offsets are occasionally logged as an empty commit, so that the group does not
        // seem idle after a restart.
        let is_due = stored.is_some_and(|group| now_ms >= group.at_ms + REPEAT_MS);
        offsets.retain(|tp, new| stored.and_then(|stored| stored.offsets.get(tp)) != Some(new));
        let copies = superseding.iter().flat_map(|(_, offsets)| offsets.values());
        let copied_bytes: usize = copies.map(|it| it.metadata.len()).sum();
        self.reserve_memory(self.growth(id, &offsets) + copied_bytes, false)?;
        for (transaction, offsets) in superseding {
            let change = TransactionChange::Added(Vec::new(), Some((id.to_owned(), offsets)));
            self.decide(Decision::Transaction(transaction, change));
        }
        if is_due || !offsets.is_empty() {
            let change = GroupChange::Committed(offsets);
            self.decide(Decision::Group(id.to_owned(), change));
        }
        Ok(())
    }

    /// Returns each open transaction that holds older offsets of these partitions, with the offsets
    /// that replace them. As in Kafka, the later offset wins even if the transaction commits last.
    fn superseding(&self, group: &str, offsets: &Offsets) -> Vec<(String, Offsets)> {
        let transactions = self.decided.transactions.iter();
        let replaced = transactions.filter_map(|(id, transaction)| {
            let pending = transaction.groups.get(group)?;
            let mut newer = offsets.clone();
            newer.retain(|tp, new| pending.get(tp).is_some_and(|old| old != new));
            (!newer.is_empty()).then(|| (id.clone(), newer))
        });
        replaced.collect()
    }

    /// The net memory that committing these offsets adds.
    pub(super) fn growth(&self, id: &str, offsets: &Offsets) -> usize {
        let stored = self.decided.groups.get(id).map(|group| &group.offsets);
        let before = |tp| stored.and_then(|stored| stored.get(tp));
        let more = offsets.iter().map(|(tp, new)| {
            let before = before(tp).map_or(0, Committed::bytes);
            new.bytes().saturating_sub(before)
        });
        more.sum()
    }

    pub(super) fn fetch(&self, id: &str) -> Fetched {
        let stored = self.decided.groups.get(id);
        let transactions = self.decided.transactions.values();
        let pending = transactions.filter_map(|transaction| transaction.groups.get(id));
        Fetched {
            offsets: stored
                .map(|group| group.offsets.clone())
                .unwrap_or_default(),
            unstable: pending.flat_map(Offsets::keys).copied().collect(),
        }
    }

    /// Deletes committed offsets, except for topics that a member subscribes to.
    pub(super) fn forget(
        &mut self,
        id: &str,
        partitions: Vec<(TopicPartition, String)>,
    ) -> Result<Vec<ErrorCode>, ErrorCode> {
        let (phase, generation) = self.phase_and_generation(id)?;
        if phase != GroupPhase::Empty && generation.protocol_type != CONSUMER {
            return Err(ErrorCode::NON_EMPTY_GROUP);
        }
        let read = |member| topics(member, GroupMember::protocol_names(member).next()?);
        let subscribed: Vec<_> = generation.members.values().map(read).collect();
        let (mut codes, mut gone) = (Vec::new(), Vec::new());
        for (tp, name) in partitions {
            let mut subscribed = subscribed.iter().map(Option::as_ref);
            let mut consumers = self.consumers(id).members.values();
            if subscribed.any(|topics| topics.is_none_or(|all| all.contains(name.as_bytes())))
                || consumers.any(|member| member.topics.contains_key(&tp.topic))
            {
                codes.push(ErrorCode::GROUP_SUBSCRIBED_TO_TOPIC);
            } else {
                codes.push(ErrorCode::NONE);
                gone.push(tp);
            }
        }
        if !gone.is_empty() {
            self.decide(Decision::Group(id.to_owned(), GroupChange::Forgotten(gone)));
        }
        Ok(codes)
    }
}
