//! Three gateways on links that work in one direction only, or repeat everything.

use crate::site::Site;
use crate::{Seen, run_seeds};

const LINKS: [(usize, usize); 6] = [(0, 1), (1, 0), (0, 2), (2, 0), (1, 2), (2, 1)];

/// All 64 patterns: two that hear each other have a leader within half a minute, and keep it.
#[test]
fn one_way_cuts() {
    run_seeds("one-way cuts", &[], 64, one_pattern);
}

fn one_pattern(seed: u64) -> Seen {
    let mut site = Site::new(seed, 3, 3, |seen| vec![("acked", seen.acked)]);
    site.network.calm();
    let is_cut = |bit: &usize| seed & (1 << bit) != 0;
    for (from, to) in (0..6).filter(is_cut).map(|bit| LINKS[bit]) {
        site.network.cut(from, to);
    }
    site.load(30_000);
    let before = (site.leaders, site.leaderless_ms);
    site.load(60_000);
    let two_talk = [0, 2, 4]
        .iter()
        .any(|bit| !is_cut(bit) && !is_cut(&(bit + 1)));
    if two_talk {
        let after = (site.leaders, site.leaderless_ms);
        assert_eq!(after, before, "one leader all the time");
    }
    site.finish(3)
}

/// Each proposal arrives twice, also at the next leader: readers see it once.
#[test]
fn submitted_twice() {
    run_seeds("submitted twice", &[], 12, |seed| {
        let must = |seen: &Seen| vec![("submitted", seen.submitted), ("elections", seen.elections)];
        let mut site = Site::new(seed, 3, 3, must);
        site.network.repeat_proposals();
        for _ in 0..4 {
            site.load(3000);
            let leader = site.leader().unwrap_or(0);
            site.isolate(leader);
            site.load(4000);
            site.network.heal();
        }
        site.finish(3)
    });
}
