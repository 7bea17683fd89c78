//! Central is formatted anew, with or without its cluster id, or returns with an older disk.
//!
//! It then hands out producer ids again. Other gateways get them first, and write batches with the
//! very numbers that ours had or will have. Where there are no others, we get our own ids again.

use std::collections::BTreeMap;

use edge_site::TopicPartition;

use super::{
    central::{Central, CentralPartition},
    outage,
    producers::Header,
    world::World,
};
use crate::forwarder::types::{Ms, Plan};

const DOWN_MS: Ms = 180_000;
const BRIEFLY_DOWN_MS: Ms = 5_000;

/// An image of central's disk.
#[derive(Default)]
pub(super) struct Disk {
    partitions: BTreeMap<String, Vec<CentralPartition>>,
    last_producer: i64,
}

impl Central {
    pub fn disk(&self) -> Disk {
        let topics = self.topics.iter();
        Disk {
            partitions: topics
                .map(|(name, it)| (name.clone(), it.partitions.clone()))
                .collect(),
            last_producer: self.next_producer,
        }
    }
}

impl World {
    /// Returns whether a batch is lost of which the site's log has the receipt, and the alarm is
    /// due. After a brief outage it is not, because a link that flaps may have the check skipped.
    pub(super) fn replace_central(&mut self, older: &Disk) -> bool {
        self.link_is_cut = true;
        self.cut(0);
        let is_brief = self.now.is_multiple_of(5);
        self.pass(if is_brief { BRIEFLY_DOWN_MS } else { DOWN_MS });
        self.cut(0);
        self.central.was_replaced = true;
        let is_formatted = self.chance.one_in(2);
        let has_others = !self.chance.one_in(3);
        let empty = Disk::default();
        let disk = if is_formatted { &empty } else { older };
        let mut has_lost = false;
        for tp in self.locals.keys().copied().collect::<Vec<_>>() {
            has_lost |= self.replace_partition(tp, disk, has_others);
        }
        if !has_others {
            self.central.next_producer = older.last_producer;
        }
        if is_formatted {
            self.central.id += self.chance.below(2);
            for topic in self.central.topics.values_mut() {
                topic.id += 1;
                topic.exists &= has_others;
            }
        }
        self.central.elect(&mut self.chance);
        self.link_is_cut = false;
        has_lost && !is_brief
    }

    fn replace_partition(&mut self, tp: TopicPartition, disk: &Disk, has_others: bool) -> bool {
        let name = self.name_of(tp);
        let index = tp.partition as usize;
        let topic = self.central.topics.get_mut(&name).unwrap();
        let Some(partition) = topic.partitions.get_mut(index) else {
            return false;
        };
        let saved = disk.partitions.get(&name).and_then(|all| all.get(index));
        let before = std::mem::replace(partition, saved.cloned().unwrap_or_default());
        // The judge excuses only the records that were acknowledged.
        let local = &self.locals[&tp];
        partition.seen.extend(0..local.acknowledged);
        let plan = self.site.plans.get(&tp).and_then(|it| Plan::from_bytes(it));
        let receipt = plan.and_then(|it| it.history.receipt);
        let has_lost = receipt.is_some_and(|it| it.offsets.end > partition.producers.end());
        if has_others {
            let more = self.chance.below(5) as i32;
            partition
                .producers
                .imitate(&before.producers, disk.last_producer, more);
            let ours = &self.core.partitions[&tp];
            let identity = ours
                .identity
                .filter(|it| it.producer_id > disk.last_producer);
            for held in ours
                .held
                .iter()
                .filter(|it| it.is_open() && identity.is_some())
            {
                if let Some(first) = held.sequence {
                    let header = Header::foreign(identity, first, held.records as i32);
                    partition.producers.append(header, true);
                }
            }
        }
        has_lost
    }
}

/// Central has acknowledged 40 and then 20 records. `fault` gets the partition as it is, and as it
/// was in between. One more record follows on the same connection.
fn after_a_refused_sequence(fault: fn(&mut CentralPartition, CentralPartition)) -> World {
    let mut world = outage::world(1, 0);
    world.central.refuses_idempotence = false;
    world.central.strict_about_unknown = true;
    let send = |world: &mut World, records| {
        world.commit("t2", records, 10);
        world.pass(60_000);
        assert!(world.all_there() && world.site.causes.is_empty());
    };
    send(&mut world, 40);
    let earlier = world.backlog().clone();
    send(&mut world, 20);
    fault(world.backlog(), earlier);
    send(&mut world, 1);
    world
}

#[test]
fn a_leader_that_has_lost_the_end_of_its_log_raises_the_alarm() {
    let world = after_a_refused_sequence(|now, earlier| now.producers = earlier.producers);
    assert!(world.core.loss_alarm().is_some());
}

#[test]
fn a_leader_that_has_only_forgotten_the_producer_raises_none() {
    let world = after_a_refused_sequence(|now, _| now.producers.forget());
    assert_eq!(world.core.loss_alarm(), None);
}
