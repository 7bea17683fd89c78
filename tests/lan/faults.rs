//! Faults that a site has to bear, one at a time, each healed before the next.
//!
//! The tests strike with all in turn, the soak draws them.

use std::time::{Duration, Instant};

use crate::plant::{Plant, time_without_leader};
use test_support::gateways::AGREED;
use test_support::lan::REFEREE;
use test_support::load::Load;

/// A fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// The leader loses power.
    LeaderCut,
    /// A gateway that follows loses power.
    FollowerCut,
    /// Two gateways do not hear each other.
    CableCut,
    /// One gateway does not hear another, which hears it.
    OneWayCut,
    /// A gateway hears no other, and neither the referee. Its devices reach it.
    Lonely,
    /// A tenth of the packets between the gateways get lost.
    Loss,
    /// The referee is away.
    RefereeAway,
    /// No sync of the leader ends for five seconds.
    DiskStalls,
    /// The clock of one gateway jumps by years, and back.
    ClockStep,
}

impl Fault {
    /// Those that a site of so many gateways can have.
    pub fn of(count: usize) -> Vec<Fault> {
        use Fault::*;
        let mut all = vec![LeaderCut, FollowerCut, CableCut, OneWayCut, Lonely];
        all.extend([Loss, DiskStalls, ClockStep]);
        all.extend((count == 2).then_some(RefereeAway));
        all
    }
}

const STALL: Duration = Duration::from_secs(5);
const YEARS_MS: i64 = 3 * 365 * 86_400_000;

impl Plant {
    /// Lets a fault be for some time, heals it, and waits until the site is whole. Every device is
    /// served meanwhile.
    pub fn strike(&mut self, load: &Load, fault: Fault, time: Duration) {
        let leader = self.leader();
        let follower = self.another_than(leader);
        let third = self.another_than(follower);
        let is_pair = self.places.len() == 2;
        let in_a_pair = |places: &[u8]| if is_pair { places.to_vec() } else { Vec::new() };
        match fault {
            Fault::LeaderCut => {
                let (leader, _) = time_without_leader(self, load);
                self.served(load, time, &in_a_pair(&[follower]));
                self.start(leader);
            }
            Fault::FollowerCut => {
                self.cut_power(follower);
                self.served(load, time, &in_a_pair(&[leader]));
                self.start(follower);
            }
            Fault::CableCut => {
                self.lan.part(follower, third);
                self.served(load, time, &in_a_pair(&[follower, third]));
                self.lan.join(follower, third);
            }
            Fault::OneWayCut => {
                let (from, to) = match self.rng.bool() {
                    true => (leader, follower),
                    false => (follower, leader),
                };
                self.lan.cut(from, to);
                self.served(load, time, &in_a_pair(&[from, to]));
                self.lan.heal(from, to);
            }
            Fault::Lonely => {
                let alone = if self.rng.bool() { leader } else { follower };
                let others = self.others_than(alone);
                self.cut_off(alone);
                self.served(load, time, &[&[alone], &in_a_pair(&others)[..]].concat());
                self.rejoin(alone);
            }
            Fault::Loss => {
                self.places.iter().for_each(|at| self.lan.lose(*at, 10));
                self.served(load, time, &[]);
                self.places.iter().for_each(|at| self.lan.lose(*at, 0));
            }
            Fault::RefereeAway => {
                self.stop_referee();
                self.served(load, time, &[]);
                self.start_referee();
            }
            Fault::DiskStalls => {
                self.syncs(leader).stall_for(STALL);
                self.served(load, time.max(STALL), &[]);
            }
            Fault::ClockStep => {
                let step_ms = if self.rng.bool() { YEARS_MS } else { -YEARS_MS };
                self.clock(follower).step(step_ms);
                self.served(load, time, &[]);
                self.clock(follower).set_right();
            }
        }
        self.wait_until_whole_under_load();
    }

    /// Lets time pass until each device has new acknowledgements, too. Nobody copies what these
    /// gateways store meanwhile.
    fn served(&self, load: &Load, time: Duration, alone: &[u8]) {
        let now = Instant::now();
        let since = alone.iter().map(|place| (*place, now));
        self.alone.lock().unwrap().extend(since);
        std::thread::sleep(time);
        load.wait_for_each(10, AGREED);
        self.alone.lock().unwrap().clear();
    }

    /// Another gateway, drawn.
    fn another_than(&mut self, place: u8) -> u8 {
        let others: Vec<u8> = self
            .places
            .iter()
            .copied()
            .filter(|one| *one != place)
            .collect();
        others[self.rng.usize(..others.len())]
    }

    /// All that a gateway talks to.
    pub fn others_than(&self, place: u8) -> Vec<u8> {
        let places = self.places.iter().copied().chain([REFEREE]);
        places.filter(|one| *one != place).collect()
    }
}
