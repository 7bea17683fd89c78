//! Planned stops: the others take over first, and no fault in between makes two leaders.

use crate::pair::disturb;
use crate::site::Site;
use crate::{Seen, run_seeds};

/// The shell ends a stop after so long.
const STOP_MS_MAX: u64 = 4000;

/// The site's log stands still for less than this because of a planned stop.
const PAUSE_MS_MAX: u64 = 300;

/// A site under load, some of whose gateways are stopping.
struct Bench {
    site: Site,
    /// Number, count of starts and deadline of each gateway that is stopping.
    stopping: Vec<(usize, u64, u64)>,
}

impl Bench {
    /// A site on a good network and fast disks, and its leader.
    fn calm(mut site: Site) -> (Bench, usize) {
        site.network.calm();
        for node in &mut site.nodes {
            node.write_ms = Some(Box::new(|_, rng| rng.u64(2..20)));
        }
        site.load(5000);
        let (leader, stopping) = (site.leader().unwrap(), Vec::new());
        (Bench { site, stopping }, leader)
    }

    fn begin_stop(&mut self, number: usize) {
        let deadline_ms = self.site.now.mono_ms + STOP_MS_MAX;
        let starts = self.site.nodes[number].starts;
        self.stopping.push((number, starts, deadline_ms));
    }

    /// Drives the stops as the shell does, while a client publishes at one gateway.
    fn step(&mut self, ms: u64, door: usize) {
        let site = &mut self.site;
        let runs = |site: &Site, number: usize, starts| {
            site.nodes[number].up.is_some() && site.nodes[number].starts == starts
        };
        self.stopping.retain(|one| runs(site, one.0, one.1));
        for &(number, ..) in &self.stopping {
            let now = site.nodes[number].now(site.now);
            let up = site.nodes[number].up.as_mut().unwrap();
            up.core.handle_stop(now);
        }
        site.ask(door);
        site.step(ms);
        for &(number, starts, deadline_ms) in &self.stopping {
            let is_late = site.now.mono_ms >= deadline_ms;
            if runs(site, number, starts) && (site.core(number).is_idle() || is_late) {
                site.kill(number, false);
            }
        }
    }

    /// Stops these gateways at the same moment. Returns how long that took.
    fn stop(&mut self, numbers: &[usize]) -> u64 {
        let begun_ms = self.site.now.mono_ms;
        numbers.iter().for_each(|number| self.begin_stop(*number));
        while !self.stopping.is_empty() {
            self.step(5, numbers[0]);
        }
        self.site.now.mono_ms - begun_ms
    }

    /// Stops a gateway, and returns the longest time in which another one applied nothing.
    fn pause_of_stop(&mut self, number: usize, door: usize) -> u64 {
        self.begin_stop(number);
        let (mut longest_ms, mut pause_ms) = (0, 0);
        for _ in 0..600 {
            let before = self.site.core(door).state().applied_index;
            self.step(5, door);
            let has_moved = self.site.core(door).state().applied_index > before;
            pause_ms = if has_moved { 0 } else { pause_ms + 5 };
            longest_ms = longest_ms.max(pause_ms);
        }
        assert!(self.site.nodes[number].up.is_none(), "it has stopped");
        longest_ms
    }

    /// Whether a gateway that starts while the other one is off gets to lead.
    fn leads_alone(&mut self, number: usize) -> bool {
        self.site.start(number);
        self.site.load(8000);
        let leads = self.site.leader() == Some(number);
        self.site.kill(number, true);
        leads
    }
}

fn with_referee(seed: u64, count: usize) -> Site {
    let mut site = Site::new(seed, count, count, |_| Vec::new());
    let is_given_back = |site: &Site| site.referee.line.alone.is_none();
    assert!(site.until(30_000, is_given_back), "both belong");
    site
}

/// A pair with a referee, a pair without one, or three gateways.
fn any_site(seed: u64) -> Site {
    let mut site = match seed % 3 {
        0 => with_referee(seed, 2),
        1 => Site::without_referee(seed, 2),
        _ => with_referee(seed, 3),
    };
    site.seen.site = Some(|seen| vec![("acked", seen.acked), ("elections", seen.elections)]);
    site
}

#[test]
fn a_planned_stop_costs_the_others_no_pause() {
    run_seeds("planned stops", &[], 12, |seed| {
        let (mut bench, leader) = Bench::calm(any_site(seed));
        let count = bench.site.nodes.len();
        let stops = (leader + usize::from(seed % 2 == 0)) % count;
        let pause_ms = bench.pause_of_stop(stops, (stops + 1) % count);
        assert!(pause_ms < PAUSE_MS_MAX, "a pause of {pause_ms} ms");
        bench.site.finish(count)
    });
}

#[test]
fn after_two_stops_in_turn_only_the_last_gateway_goes_on() {
    for site in [with_referee(1, 2), Site::without_referee(1, 2)] {
        let (mut bench, first) = Bench::calm(site);
        bench.stop(&[first]);
        bench.site.load(500);
        assert!(bench.stop(&[1 - first]) < 2000);
        assert!(!bench.leads_alone(first), "it lacks messages");
        assert!(bench.leads_alone(1 - first));
        bench.site.finish(2);
    }
}

#[test]
fn gateways_that_stop_together_hand_nothing_over() {
    for (has_referee, leader_returns) in
        [(true, true), (true, false), (false, true), (false, false)]
    {
        let (mut bench, leader) = Bench::calm(match has_referee {
            true => with_referee(2, 2),
            false => Site::without_referee(2, 2),
        });
        assert!(bench.stop(&[0, 1]) < 2000);
        let returns = if leader_returns { leader } else { 1 - leader };
        assert_eq!(bench.leads_alone(returns), has_referee || leader_returns);
        bench.site.finish(2);
    }
}

/// The second stop comes at any step of the handover. The line must not get lost between the two.
#[test]
fn one_of_two_gateways_goes_on_whenever_the_second_one_was_stopped() {
    run_seeds("stops that overlap", &[], 30, |seed| {
        let (mut bench, first) = Bench::calm(Site::without_referee(seed, 2));
        bench.begin_stop(first);
        (0..15 + seed % 30).for_each(|_| bench.step(5, 1 - first));
        assert!(bench.stop(&[1 - first]) < 2000);
        assert_ne!(bench.leads_alone(first), bench.leads_alone(1 - first));
        bench.site.finish(2)
    });
}

#[test]
fn nothing_is_handed_to_a_gateway_that_is_absent_or_behind() {
    for is_absent in [true, false] {
        let (mut bench, leader) = Bench::calm(Site::without_referee(3, 2));
        match is_absent {
            true => bench.site.kill(1 - leader, true),
            false => bench.site.nodes[1 - leader].write_ms = Some(Box::new(|_, _| 10_000)),
        }
        bench.site.load(300);
        let took_ms = bench.stop(&[leader]);
        assert!(took_ms < 2000, "{took_ms} ms");
        bench.site.kill(1 - leader, true);
        assert!(bench.leads_alone(leader));
        bench.site.finish(2);
    }
}

/// Seeds that failed once; each found a mistake.
const OLD_SEEDS: &[u64] = &[];

#[test]
fn stops_amid_faults() {
    run_seeds("stops amid faults", OLD_SEEDS, 60, stops_amid_faults_once);
}

fn stops_amid_faults_once(seed: u64) -> Seen {
    let (site, stopping) = (any_site(seed), Vec::new());
    let mut bench = Bench { site, stopping };
    let count = bench.site.nodes.len();
    for _ in 0..bench.site.rng.u32(3..10) {
        let (leader, any) = (bench.site.leader(), bench.site.rng.usize(..count));
        let stops_leader = bench.site.rng.u8(..3) > 0;
        bench.begin_stop(leader.filter(|_| stops_leader).unwrap_or(any));
        // Faults strike while the handover is in progress, and the site then lives with them.
        for steps_max in [30, 30, 250] {
            for _ in 0..bench.site.rng.u32(..steps_max) {
                let (ms, door) = (bench.site.rng.u64(5..40), bench.site.rng.usize(..count));
                bench.step(ms, door);
            }
            disturb(&mut bench.site);
        }
        if bench.site.rng.u8(..4) > 0 && bench.stopping.is_empty() {
            bench.site.heal();
            bench.site.until(10_000, |site| site.voters() == count);
        }
    }
    while !bench.stopping.is_empty() {
        bench.step(20, 0);
    }
    bench.site.finish(count)
}
