//! A gateway shows that it is there as soon as a link opens or the leader changes.

use crate::site::Site;

/// A message takes less than this on a calm network, and far less than the time between hellos.
const TRIP_MS: u64 = 12;

fn calm_site(seed: u64) -> Site {
    let mut site = Site::new(seed, 3, 3, |_| Vec::new());
    site.network.calm();
    site.run(5000);
    site
}

/// Whether a hello of one gateway reaches another within the time of one trip.
fn is_heard_at_once(site: &mut Site, from: usize, to: usize) -> bool {
    let sender = site.core(from).store_id();
    let since_ms = site.nodes[to].now(site.now).mono_ms;
    (0..TRIP_MS).for_each(|_| site.step(1));
    let heard = site.core(to).heard(sender);
    heard.is_some_and(|heard| heard.at_ms > since_ms)
}

#[test]
fn a_hello_follows_the_opening_of_a_link() {
    let mut site = calm_site(1);
    for round in 0..10 {
        site.run(100);
        site.nodes[0].up.as_mut().unwrap().core.handle_link_opened();
        assert!(is_heard_at_once(&mut site, 0, 1), "round {round}");
    }
}

#[test]
fn a_hello_follows_a_change_of_the_leader() {
    for seed in 0..6 {
        let mut site = calm_site(seed);
        let old = site.leader().unwrap();
        let (old_id, from, to) = (site.core(old).store_id(), (old + 1) % 3, (old + 2) % 3);
        site.isolate(old);
        let knows_successor = (0..30_000).any(|_| {
            site.step(1);
            site.core(from).leader().is_some_and(|(id, _)| id != old_id)
        });
        assert!(knows_successor, "seed {seed}");
        assert!(is_heard_at_once(&mut site, from, to), "seed {seed}");
    }
}
