//! Gateways come and go amid faults.

use crate::site::Site;
use crate::{Seen, run_seeds};

/// Seeds that failed once; each found a mistake.
const OLD_SEEDS: &[u64] = &[];

#[test]
fn members_change() {
    run_seeds("members change", OLD_SEEDS, 40, scenario);
}

fn must(seen: &Seen) -> Vec<(&'static str, u64)> {
    vec![
        ("acked", seen.acked),
        ("kills", seen.kills),
        ("power_cuts", seen.power_cuts),
        ("partitions", seen.partitions),
        ("changes", seen.changes),
        ("elections", seen.elections),
    ]
}

fn scenario(seed: u64) -> Seen {
    let mut site = Site::new(seed, 5, 3, must);
    for _ in 0..site.rng.u32(5..25) {
        disturb(&mut site);
        let ms = match site.rng.bool() {
            true => site.rng.u64(..1500),
            false => site.rng.u64(..5000),
        };
        site.load(ms);
    }
    site.heal();
    // Gateways that were told to leave may still ask for it, for half a minute.
    site.run(31_000);
    for number in 0..5 {
        site.join(number);
        site.run(500);
    }
    site.finish(5)
}

fn disturb(site: &mut Site) {
    let (number, cut) = (site.rng.usize(..5), site.rng.bool());
    match site.rng.u8(..16) {
        0 | 1 => site.kill(number, cut),
        2 | 3 => site.isolate(number),
        4 => {
            let other = (number + 1 + site.rng.usize(..4)) % 5;
            site.network.cut(number, other);
        }
        5..=7 => site.network.heal(),
        8 | 9 => {
            site.join(number);
            site.seen.changes += 1;
        }
        10 | 11 if site.voters() > 3 => {
            site.leave(number);
            site.seen.changes += 1;
        }
        _ => (0..5).for_each(|number| site.start(number)),
    }
}

/// It gave the lead only to one whose disk was ahead of its own: in a quiet site to nobody.
#[test]
fn the_leader_of_a_quiet_site_can_be_taken_out() {
    let with_referee = |count| Site::new(1, count, count, |_| Vec::new());
    for mut site in [
        with_referee(3),
        with_referee(2),
        Site::without_referee(1, 2),
    ] {
        site.network.calm();
        site.run(5000);
        let (first, count) = (site.leader().unwrap(), site.nodes.len());
        site.leave(first);
        let members = |site: &Site| Some(site.core(site.leader()?).state().members.list.len());
        let is_out = site.until(10_000, |site| members(site) == Some(count - 1));
        assert!(is_out, "of {count}");
    }
}
