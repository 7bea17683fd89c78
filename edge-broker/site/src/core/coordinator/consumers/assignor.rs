//! The server-side assignors `uniform` and `range`, which compute each member's target partitions.

use std::collections::{BTreeMap, BTreeSet};

use edge_log::{TopicId, TopicPartition};

use crate::model::collect::CollectTree;
use crate::model::{Assignor, Consumer, Partitions};

/// The maximum number of balancing passes over all topics. Identical subscriptions need two or
/// three.
const ROUNDS_MAX: usize = 8;

/// A member with its id and its current target assignment.
pub(super) type Member<'g> = (&'g str, &'g Consumer, &'g Partitions);

/// A topic, with the indices of its subscribers in the member list.
struct SubscribedTopic {
    id: TopicId,
    partitions: u32,
    subscribers: Vec<usize>,
}

/// Returns the new target of each member, in the order of `members`. Each partition is in exactly
/// one target.
pub(super) fn assign(members: &[Member<'_>]) -> Vec<Partitions> {
    let topics = topics_of(members);
    match Assignor::chosen_by(members.iter().map(|(_, member, _)| *member)) {
        Assignor::Uniform => uniform(members, &topics),
        Assignor::Range => range(members, &topics),
    }
}

/// Collects the subscribed topics. Partition counts only grow, so the highest count that any member
/// has seen is used.
fn topics_of(members: &[Member<'_>]) -> BTreeMap<TopicId, SubscribedTopic> {
    let mut topics = BTreeMap::new();
    for (at, (_, member, _)) in members.iter().enumerate() {
        for (&id, &partitions) in &member.topics {
            let topic = topics.entry(id).or_insert(SubscribedTopic {
                id,
                partitions,
                subscribers: Vec::new(),
            });
            topic.partitions = topic.partitions.max(partitions);
            topic.subscribers.push(at);
        }
    }
    topics
}

/// Assigns partitions by range. Static members are ordered by their instances, which stay the same
/// when they restart.
fn range(members: &[Member<'_>], topics: &BTreeMap<TopicId, SubscribedTopic>) -> Vec<Partitions> {
    let mut targets = vec![Partitions::new(); members.len()];
    for topic in topics.values() {
        let mut order = topic.subscribers.clone();
        order.sort_by_key(|at| members[*at].1.instance.as_deref().unwrap_or(members[*at].0));
        let mut left = 0..topic.partitions;
        for (done, at) in order.iter().enumerate() {
            let count = left.len().div_ceil(order.len() - done);
            targets[*at].extend(left.by_ref().take(count).map(|index| topic.at(index)));
        }
    }
    targets
}

/// Assigns partitions evenly. Each member keeps its current partitions where possible, and
/// unassigned ones go to the least loaded members. Partitions then move from the most to the least
/// loaded.
fn uniform(members: &[Member<'_>], topics: &BTreeMap<TopicId, SubscribedTopic>) -> Vec<Partitions> {
    let kept = |(_, member, target): &Member<'_>| {
        let exists = |tp: &TopicPartition| tp.partition < topics[&tp.topic].partitions;
        let stays = |tp: &TopicPartition| member.topics.contains_key(&tp.topic) && exists(tp);
        target.iter().copied().filter(stays).collect_tree()
    };
    let mut targets: Vec<Partitions> = members.iter().map(kept).collect();
    let taken: Partitions = targets.iter().flatten().copied().collect_tree();
    for topic in topics.values() {
        let mut loads = Loads::of(topic, &mut targets);
        let all = (0..topic.partitions).map(|index| topic.at(index));
        all.filter(|tp| !taken.contains(tp))
            .for_each(|tp| loads.give(tp));
    }
    for _ in 0..ROUNDS_MAX {
        let balance = |topic| Loads::of(topic, &mut targets).balance(topic);
        if topics.values().map(balance).sum::<usize>() == 0 {
            break;
        }
    }
    targets
}

impl SubscribedTopic {
    fn at(&self, partition: u32) -> TopicPartition {
        let topic = self.id;
        TopicPartition { topic, partition }
    }
}

/// The subscribers of one topic, ordered by how many partitions of all topics they have.
struct Loads<'t> {
    order: BTreeSet<(usize, usize)>,
    targets: &'t mut [Partitions],
}

impl<'t> Loads<'t> {
    fn of(topic: &SubscribedTopic, targets: &'t mut [Partitions]) -> Loads<'t> {
        let order = topic.subscribers.iter().map(|at| (targets[*at].len(), *at));
        let order = order.collect_tree();
        Loads { order, targets }
    }

    /// Gives a partition to the least loaded subscriber.
    fn give(&mut self, tp: TopicPartition) {
        if let Some((load, at)) = self.order.pop_first() {
            self.targets[at].insert(tp);
            self.order.insert((load + 1, at));
        }
    }

    /// Moves partitions while one subscriber has at least two more than another. Returns the number
    /// moved.
    fn balance(&mut self, topic: &SubscribedTopic) -> usize {
        let mut moved = 0;
        while let Some((load, at)) = self.order.pop_last()
            && self.order.first().is_some_and(|least| least.0 + 1 < load)
        {
            // A subscriber without partitions of this topic has none to give, so it is not put
            // back.
            let mut own = self.targets[at].range(topic.at(0)..=topic.at(u32::MAX));
            if let Some(&tp) = own.next_back() {
                self.targets[at].remove(&tp);
                self.give(tp);
                self.order.insert((load - 1, at));
                moved += 1;
            }
        }
        moved
    }
}
