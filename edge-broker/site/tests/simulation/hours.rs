//! One long life of a pair and of three gateways: faults that follow each other for hours.
//!
//! `EDGE_SIM_HOURS` says for how many; without it, ten minutes.

use crate::pair::disturb;
use crate::site::Site;
use crate::{Seen, run_seeds};

#[test]
fn hours_of_faults() {
    run_seeds(&format!("{} min of faults", minutes()), &[], 2, live);
}

fn minutes() -> u64 {
    std::env::var("EDGE_SIM_HOURS").map_or(10, |hours| 60 * hours.parse::<u64>().unwrap())
}

fn live(seed: u64) -> Seen {
    let must = |seen: &Seen| vec![("power_cuts", seen.power_cuts), ("spooled", seen.spooled)];
    let count = 2 + seed as usize % 2;
    let mut site = Site::new(seed, count, count, must);
    for node in &mut site.nodes {
        // From the next start on. Each start looks at every slice.
        node.config.store.slice_bytes = 512 << 10;
    }
    let end_ms = site.now.mono_ms + minutes() * 60_000;
    while site.now.mono_ms < end_ms {
        for _ in 0..site.rng.u8(1..6) {
            disturb(&mut site);
            let ms = site.rng.u64(..8000);
            site.load(ms);
        }
        let ms = site.rng.u64(..60_000);
        site.run(ms);
        site.heal();
        site.load(2000);
        site.run(20_000);
    }
    site.finish(count)
}
