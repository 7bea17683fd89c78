//! The faults of a simulated world, and their end.

use std::collections::BTreeSet;
use uplink::Stage;

use super::{
    clock::AHEAD_MS,
    world::{Event, World},
};
use crate::forwarder::types::{LinkId, LocalTopic};

impl World {
    pub(super) fn fault(&mut self) {
        match self.chance.below(16) {
            0 => {
                let n = self.central.brokers.len() as u64;
                let node = 1 + self.chance.below(n) as i32;
                if !self.central.down.remove(&node) {
                    self.central.down.insert(node);
                }
                self.central.elect(&mut self.chance);
                let dead = self.central.down.clone();
                self.break_links(|link| dead.contains(&link.node));
            }
            1 => self.central.elect(&mut self.chance),
            2 => self.expire_producers(),
            3 => {
                self.link_is_cut = !self.link_is_cut;
                if self.link_is_cut {
                    self.break_links(|_| true);
                }
            }
            4 => self.die(),
            5 => {
                self.central.not_enough_replicas = !self.central.not_enough_replicas;
            }
            7 => self.central.deposes = !self.central.deposes,
            8 => self.hang(),
            6 => self.leave_or_return(),
            9 => self.set_clock(AHEAD_MS - self.clock_ahead_ms),
            10 => self.restart_broker(),
            11 if self.site.has_bad_card => self.site.takes_no_writes ^= true,
            _ => self.break_links(|_| true),
        }
    }

    fn restart_broker(&mut self) {
        let n = self.central.brokers.len() as u64;
        let node = 1 + self.chance.below(n) as i32;
        self.central.restart(node);
        self.break_links(|link| link.node == node);
    }

    /// A broker takes connections and says nothing any more, or wakes up.
    fn hang(&mut self) {
        let n = self.central.brokers.len() as u64;
        let node = 1 + self.chance.below(n) as i32;
        if !self.central.hung.remove(&node) {
            self.central.hung.insert(node);
        }
        self.central.elect(&mut self.chance);
    }

    /// `forward` of a topic is switched off, or on again.
    fn leave_or_return(&mut self) {
        if self.away.take().is_none() {
            let n = self.chance.below(self.topics.len() as u64) as usize;
            self.away = Some(self.topics[n].id);
        }
        self.tell_topics();
    }

    pub(super) fn tell_topics(&mut self) {
        let here = |topic: &&LocalTopic| Some(topic.id) != self.away;
        let topics = self.topics.iter().filter(here).cloned().collect();
        self.core.handle_topics(topics, self.now);
        self.tell_marks();
    }

    /// Kafka's sweep. It mostly finds only partitions that have been quiet for a while.
    pub(super) fn expire_producers(&mut self) {
        let coming = |event: &Event| match event {
            Event::Arrives(_, parts) => parts.iter().map(|part| part.tp).collect(),
            _ => Vec::new(),
        };
        let busy: BTreeSet<_> = self.queue.values().flat_map(coming).collect();
        for tp in self.locals.keys().copied().collect::<Vec<_>>() {
            // A deposed leader may send at any moment, like a request that comes late.
            let is_busy = busy.contains(&tp) || self.site.deposed.is_some();
            let name = self.name_of(tp);
            self.central
                .expire_producers(&name, tp.partition, is_busy, self.now);
        }
    }

    /// Breaks connections: what is on the way may still arrive, answers do not.
    pub(super) fn break_links(&mut self, which: impl Fn(&LinkId) -> bool) {
        let broken: Vec<_> = self
            .links
            .iter()
            .filter(|(l, _)| which(l))
            .map(|(l, connection)| (*l, *connection))
            .collect();
        for (link, connection) in broken {
            self.delay_requests(connection);
            let wait = self.latency();
            let stage = if self.chance.one_in(2) {
                Stage::Broken
            } else {
                Stage::Request
            };
            self.later(
                wait,
                Event::Lost {
                    link,
                    connection,
                    stage,
                },
            );
        }
    }

    pub(super) fn heal(&mut self) {
        self.central.down.clear();
        self.central.hung.clear();
        self.link_is_cut = false;
        self.site.takes_no_writes = false;
        self.central.not_enough_replicas = false;
        self.central.deposes = false;
        self.central.elect(&mut self.chance);
        self.away = None;
        self.set_clock(0);
        self.tell_topics();
    }
}
