//! Two gateways and a referee.

use std::panic::{AssertUnwindSafe, catch_unwind};

use edge_site::core::Lack;
use edge_site::referee::Line;

use crate::site::Site;
use crate::{Must, Seen, run_seeds};

/// Seeds that failed once; each found a mistake.
const OLD_SEEDS: &[u64] = &[354, 594, 866, 1257];

#[test]
fn pair_with_doors() {
    run_seeds("pair with doors", OLD_SEEDS, 75, |seed| {
        scenario(seed, false)
    });
}

/// The checker sees what a referee may not do.
#[test]
fn referee_agrees_with_all() {
    let is_noticed = |seed| {
        let outcome = catch_unwind(AssertUnwindSafe(|| scenario(seed, true)));
        let text = outcome.err().and_then(|why| why.downcast::<String>().ok());
        let signs = ["two leaders in term", "committed twice", "changed"];
        text.is_some_and(|text| signs.iter().any(|sign| text.contains(sign)))
    };
    let noticed = (1..=60).any(is_noticed);
    assert!(noticed, "two that went on alone were not noticed");
}

fn must(seen: &Seen) -> Vec<(&'static str, u64)> {
    vec![
        ("acked", seen.acked),
        ("kills", seen.kills),
        ("power_cuts", seen.power_cuts),
        ("partitions", seen.partitions),
        ("pauses", seen.pauses),
        ("alone", seen.alone),
        ("together", seen.together),
        ("referee_away", seen.referee_away),
        ("late_requests", seen.late_requests),
        ("spooled", seen.spooled),
        ("submitted", seen.submitted),
        ("syncs_failed", seen.syncs_failed),
        ("crashes_inside", seen.crashes_inside),
    ]
}

fn scenario(seed: u64, agrees_with_all: bool) -> Seen {
    let mut site = Site::new(seed, 2, 2, must);
    site.referee.agrees_with_all = agrees_with_all;
    for _ in 0..site.rng.u32(4..20) {
        disturb(&mut site);
        let ms = match site.rng.bool() {
            true => site.rng.u64(..1500),
            false => site.rng.u64(..8000),
        };
        site.load(ms);
    }
    site.finish(2)
}

/// A fault begins or ends, in a site of any size.
pub fn disturb(site: &mut Site) {
    let count = site.nodes.len();
    let (number, cut) = (site.rng.usize(..count), site.rng.bool());
    match site.rng.u8(..18) {
        0 | 1 => site.kill(number, cut),
        2 => (0..count).for_each(|number| site.kill(number, true)),
        3 | 4 => site.isolate(number),
        5 => site.network.cut(number, (number + 1) % count),
        6 | 7 => site.network.heal(),
        8 | 9 => {
            let ms = site.rng.u64(..6000);
            site.pause(number, ms);
        }
        10 => {
            site.referee.away[number] = true;
            site.seen.referee_away += 1;
        }
        11 => site.referee.away.fill(false),
        12 => site.nodes[number].disk.fail_sync_nth(site.rng.u64(1..3)),
        13 => site.nodes[number].disk.crash_after(site.rng.u64(1..60)),
        _ => (0..count).for_each(|number| site.start(number)),
    }
}

/// Two gateways whose line is given back, and the one that leads.
fn a_pair(seed: u64, must: Must) -> (Site, usize) {
    let mut site = Site::new(seed, 2, 2, must);
    site.network.calm();
    assert!(site.until(30_000, is_pair), "a pair");
    let first = site.leader().unwrap();
    (site, first)
}

fn is_pair(site: &Site) -> bool {
    site.voters() == 2 && site.referee.line.alone.is_none()
}

fn is_alone(site: &Site) -> bool {
    site.voters() == 1
}

/// A gateway takes the other one back, gives the line back, and loses its power at once. It must
/// not believe then that it is still alone.
#[test]
fn alone_then_killed() {
    run_seeds("alone, then killed", &[], 50, alone_then_killed_once);
}

fn alone_then_killed_once(seed: u64) -> Seen {
    let must = |seen: &Seen| vec![("alone", seen.alone), ("together", seen.together)];
    let (mut site, first) = a_pair(seed, must);
    site.kill(1 - first, true);
    assert!(site.until(30_000, is_alone), "goes on alone");
    site.load(1000);
    site.start(1 - first);
    assert!(site.until(30_000, is_pair), "a pair again");
    let ms = site.rng.u64(..1000);
    site.load(ms);
    site.kill(first, true);
    site.isolate(first);
    site.start(first);
    let other = |site: &Site| site.nodes[1 - first].up.as_ref().unwrap().core.leads();
    site.until(10_000, other);
    site.load(5000);
    site.finish(2)
}

/// It could name a gateway that lacks commits. Once both are there, they take note of its new line.
#[test]
fn a_referee_that_forgot_its_line_is_not_believed() {
    let (mut site, first) = a_pair(1, |_| Vec::new());
    site.run(1000);
    site.referee.line = Line::default();
    site.kill(1 - first, true);
    site.run(30_000);
    assert_eq!(site.leader(), None);
    let core = &site.nodes[first].up.as_ref().unwrap().core;
    let alarm = core.alarms().find(|alarm| alarm.code == "site.referee");
    assert!(alarm.unwrap().message.contains("forgot"), "{alarm:?}");
    site.finish(2);
}

/// A person lets the follower go on, though the leader only lost its links.
#[test]
fn a_gateway_that_a_person_overruled_stops() {
    let (mut site, first) = a_pair(1, |_| Vec::new());
    site.isolate(first);
    site.referee.away[1 - first] = true;
    assert!(site.until(10_000, is_alone), "goes on alone");
    site.load(2000);
    let now = site.nodes[1 - first].now(site.now);
    let up = site.nodes[1 - first].up.as_mut().unwrap();
    up.core.promote_by_hand(now);
    site.checker.is_split = true;
    site.run(2000);
    let leads = |site: &Site, number: usize| site.nodes[number].up.as_ref().unwrap().core.leads();
    let both = leads(&site, first) && leads(&site, 1 - first);
    assert!(both, "none knows of the other");
    site.network.heal();
    site.run(2000);
    assert!(!leads(&site, first) && leads(&site, 1 - first));
    let core = &site.nodes[first].up.as_ref().unwrap().core;
    let alarm = core.alarms().find(|alarm| alarm.code == "storage.readonly");
    assert!(alarm.unwrap().message.contains("a person"), "{alarm:?}");
    assert_eq!(site.nodes[first].up.as_ref().unwrap().lack, Lack::Place);
}

/// The leader is off for good, and had gone on alone: only a person can let the other one lead.
#[test]
fn a_person_lets_a_gateway_go_on_that_lacks_messages() {
    let (mut site, first) = a_pair(2, |_| Vec::new());
    site.kill(1 - first, true);
    assert!(site.until(10_000, is_alone), "goes on alone");
    site.run(1000);
    site.kill(first, true);
    site.start(1 - first);
    site.run(10_000);
    assert_eq!(site.leader(), None);
    let now = site.nodes[1 - first].now(site.now);
    let up = site.nodes[1 - first].up.as_mut().unwrap();
    assert!(up.core.alarms().any(|alarm| alarm.fix.contains("promote")));
    up.core.promote_by_hand(now);
    // It cannot know the terms in which the other one led alone.
    site.checker.is_split = true;
    site.run(2000);
    assert_eq!(site.leader(), Some(1 - first));
    let named = site.nodes[1 - first].up.as_ref().unwrap().core.store_id();
    assert_eq!(site.referee.line.alone, Some(named));
}

/// Without a referee the leader may always go on, and the other one never by itself.
#[test]
fn without_a_referee_only_the_leader_goes_on() {
    for leader_dies in [false, true] {
        let mut site = Site::without_referee(4, 2);
        site.network.calm();
        site.run(3000);
        let first = site.leader().unwrap();
        let dies = if leader_dies { first } else { 1 - first };
        site.kill(dies, true);
        site.load(20_000);
        assert_eq!(site.leader(), (!leader_dies).then_some(first));
        site.finish(2);
    }
}

/// Whether each gateway would go on alone, as the gateway `seen_by` shows it.
fn may_go_on(site: &Site, seen_by: usize) -> [bool; 2] {
    let core = |number: usize| &site.nodes[number].up.as_ref().unwrap().core;
    [0, 1].map(|number| core(seen_by).may_go_on(core(number).store_id()))
}

#[test]
fn both_gateways_know_within_a_minute_which_one_cannot_reach_the_referee() {
    for away in [[true, true], [true, false], [false, true]] {
        let (mut site, _) = a_pair(3, |_| Vec::new());
        let shows = |site: &Site, so| (0..2).all(|number| may_go_on(site, number) == so);
        assert!(site.until(30_000, |site| shows(site, [true; 2])));
        site.referee.away = away.into();
        site.run(55_000);
        assert!(site.until(5000, |site| shows(site, away.map(|away| !away))));
        for (node, is_away) in site.nodes.iter().zip(away) {
            let mut alarms = node.up.as_ref().unwrap().core.alarms();
            assert_eq!(alarms.any(|alarm| alarm.code == "site.referee"), is_away);
        }
        site.referee.away.fill(false);
        assert!(site.until(60_000, |site| shows(site, [true; 2])));
    }
}

/// On a busy machine one tick can depose a leader without a quorum, and elect it again alone.
#[test]
fn a_leader_that_is_deposed_and_elected_in_one_tick_begins_its_term_anew() {
    for phase_ms in (0..1000).step_by(50) {
        let mut site = Site::without_referee(1, 2);
        site.network.calm();
        site.load(5000 + phase_ms);
        let leader = site.leader().unwrap();
        site.kill(1 - leader, true);
        for _ in 0..12 {
            site.ask(leader);
            site.pause(leader, 190);
            site.run(200);
        }
        assert!(site.until(5000, |site| site.leader() == Some(leader)));
        site.finish(2);
    }
}
