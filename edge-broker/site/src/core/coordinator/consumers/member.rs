//! Validates the identity and epoch of a consumer-protocol member, and moves it towards its target
//! assignment.

use edge_log::TopicPartition;
use kafka_wire::protocol::ErrorCode;

use crate::core::coordinator::{Beat, Who};
use crate::model::collect::CollectTree;
use crate::model::{Consumer, Consumers, Offsets, Partitions};

impl Consumers {
    /// Returns the member that sent a heartbeat. Its previous epoch is accepted if it has merely
    /// missed a response.
    pub(super) fn sender(&self, beat: &Beat) -> Result<&Consumer, ErrorCode> {
        let (member, epoch) = (self.named(&beat.who)?, beat.who.generation);
        let owns_no_extra = |owned: &Partitions| owned.is_subset(&member.assigned());
        let has_missed = epoch == member.previous_epoch && member.epoch != Consumer::AWAY;
        match epoch == member.epoch || has_missed && beat.owned.as_ref().is_some_and(owns_no_extra)
        {
            true => Ok(member),
            false => Err(ErrorCode::FENCED_MEMBER_EPOCH),
        }
    }

    /// Returns the member with this id, unless another member now has its instance id.
    pub(super) fn named(&self, who: &Who) -> Result<&Consumer, ErrorCode> {
        let holder = who.instance.as_deref().and_then(|one| self.member_of(one));
        if holder.is_some_and(|id| *id != who.member) {
            return Err(ErrorCode::FENCED_INSTANCE_ID);
        }
        let member = self.members.get(&who.member);
        member.ok_or(ErrorCode::UNKNOWN_MEMBER_ID)
    }

    /// Checks that a member may commit these offsets. An older epoch is accepted for partitions
    /// that the member has held ever since (KIP-1251), so that a rebalance does not abort unrelated
    /// transactions.
    pub(in crate::core::coordinator) fn check_commit(
        &self,
        who: &Who,
        offsets: &Offsets,
    ) -> Result<(), ErrorCode> {
        let (member, epoch) = (self.named(who)?, who.generation);
        let has_kept = |tp| member.held.get(tp).is_some_and(|since| *since <= epoch);
        match epoch == member.epoch || epoch < member.epoch && offsets.keys().all(has_kept) {
            true => Ok(()),
            false => Err(ErrorCode::STALE_MEMBER_EPOCH),
        }
    }

    /// Returns the member after its next reconciliation step. It must first revoke the partitions
    /// outside its target. Only then does it get the group's epoch, and the target partitions that
    /// no other member still holds.
    pub(super) fn reconciled(&self, id: &str, owned: Option<&Partitions>) -> Option<Consumer> {
        let (mut member, target) = (self.members.get(id)?.clone(), self.target(id));
        if !member.revoke_outside(target, owned) {
            return Some(member);
        }
        if member.epoch != self.epoch {
            (member.previous_epoch, member.epoch) = (member.epoch, self.epoch);
        }
        let is_new = |tp: &&TopicPartition| !member.held.contains_key(tp);
        let mut free: Partitions = target.iter().filter(is_new).copied().collect_tree();
        if !free.is_empty() {
            let others = self.members.iter().filter(|(other, _)| *other != id);
            let held = others.flat_map(|(_, other)| other.held.keys());
            held.for_each(|tp| _ = free.remove(tp));
        }
        let gained = free.into_iter().map(|tp| (tp, self.epoch));
        member.held.extend(gained);
        Some(member)
    }
}

impl Consumer {
    /// Updates the member from a heartbeat. The resolved topics are ignored if the client's gateway
    /// was lagging and resolved an outdated subscription.
    pub(super) fn updated_from(mut self, beat: &Beat) -> Consumer {
        let (names, pattern) = (beat.names.as_ref(), beat.pattern.as_ref());
        self.subscription = self.subscription.with(names, pattern);
        if self.subscription == beat.found.0 {
            self.topics.clone_from(&beat.found.1);
        }
        Consumer {
            client_id: beat.client_id.clone(),
            host: beat.host.clone(),
            session_ms: beat.session_ms,
            rebalance_ms: beat.rebalance_ms.unwrap_or(self.rebalance_ms),
            assignor: beat.assignor.or(self.assignor),
            ..self
        }
    }

    /// Revokes the partitions outside `target`, and returns true once none is left. `owned` is what
    /// the client reports owning.
    fn revoke_outside(&mut self, target: &Partitions, owned: Option<&Partitions>) -> bool {
        loop {
            if self.revoking.is_empty() {
                let held = self.held.keys().copied();
                self.revoking = held.filter(|tp| !target.contains(tp)).collect_tree();
            }
            if self.revoking.is_empty() {
                return true;
            }
            if owned.is_none_or(|owned| !owned.is_disjoint(&self.revoking)) {
                return false;
            }
            let gone = std::mem::take(&mut self.revoking);
            self.held.retain(|tp, _| !gone.contains(tp));
        }
    }
}
