//! Hours and days of a site that fills no slice: records expire, their bytes go, and then nothing
//! is written any more.

use edge_site::control::Control;
use edge_site::core::SiteOp;
use edge_site::{LossCause, TopicPartition};

use crate::node::EXPIRING;
use crate::site::Site;

const MINUTE_MS: u64 = 60_000;
const HOUR_MS: u64 = 60 * MINUTE_MS;

/// A site with some records in one slice. `mqtt` has these settings, and the others keep all.
fn quiet(gateways: usize, settings: &[(&str, &str)]) -> (Site, TopicPartition) {
    let mut site = match gateways {
        1 => Site::unfounded(1),
        _ => Site::without_referee(1, gateways),
    };
    for number in 0..gateways {
        site.nodes[number].config.store.slice_bytes = 16 << 20;
        site.kill(number, false);
        site.start(number);
    }
    assert!(site.until(MINUTE_MS, |site| site.leader().is_some()));
    for name in ["alarms", EXPIRING] {
        alter(&mut site, name, &[("retention.ms", "-1")]);
    }
    alter(&mut site, "mqtt", settings);
    site.load(3000);
    // The network loses messages, so a request can take long to reach the leader.
    let is_logged = |site: &Site, number| site.queued(number) == 0 && !site.core(number).spools();
    assert!(site.until(MINUTE_MS, |site| {
        (0..gateways).all(|it| is_logged(site, it))
    }));
    site.run(2000);
    let tp = site.core(0).topics().get("mqtt").unwrap().partition(0);
    site.checker.expires(tp);
    (site, tp)
}

fn alter(site: &mut Site, name: &str, settings: &[(&str, &str)]) {
    let owned = |(key, value): &(&str, &str)| ((*key).to_owned(), (*value).to_owned());
    site.operate_anywhere(SiteOp::Alter {
        name: name.into(),
        partitions: None,
        settings: settings.iter().map(owned).collect(),
    });
    site.run(1000);
}

/// Central has the records below an offset.
fn forward(site: &mut Site, tp: TopicPartition, offset: i64) {
    let node = &mut site.nodes[0];
    let (now, progress) = (node.now(site.now), vec![(tp, offset)]);
    let core = &mut node.up.as_mut().unwrap().core;
    core.handle_note(now, Control::Forwarded { progress });
    site.run(3000);
}

/// So much time passes, and the gateways run for the last minute of it.
fn pass(site: &mut Site, ms: u64) {
    site.step(ms - MINUTE_MS);
    (0..MINUTE_MS / 100).for_each(|_| site.step(100));
}

/// The offsets of the batches that each disk has of a partition, dead or alive.
fn on_disks(site: &Site, tp: TopicPartition) -> Vec<Vec<i64>> {
    let ups = site.nodes.iter().filter_map(|node| node.up.as_ref());
    let read = ups.map(|up| up.store.reader().read(tp, 0, usize::MAX).unwrap());
    read.map(|batches| batches.iter().map(|it| it.next_offset()).collect())
        .collect()
}

fn start_and_end(site: &Site, tp: TopicPartition) -> (i64, i64) {
    let marks = site.core(0).marks(tp).unwrap();
    (marks.start, marks.committed_end)
}

/// All records that were not to go are still there.
fn finish(site: Site) {
    let voters = site.voters();
    site.finish(voters);
}

fn syncs(site: &Site) -> u64 {
    site.nodes[0].disk.stats().syncs
}

#[test]
fn records_expire_within_a_minute_and_leave_every_disk_within_a_day() {
    for gateways in [1, 3] {
        let (mut site, tp) = quiet(gateways, &[("retention.ms", "1800000")]);
        let (_, end) = start_and_end(&site, tp);
        forward(&mut site, tp, end / 2);
        pass(&mut site, 29 * MINUTE_MS);
        assert_eq!(start_and_end(&site, tp), (0, end));
        pass(&mut site, 2 * MINUTE_MS);
        assert_eq!(start_and_end(&site, tp), (end / 2, end));
        pass(&mut site, 12 * HOUR_MS);
        assert_eq!(start_and_end(&site, tp).0, end / 2, "central lacks these");
        for left in on_disks(&site, tp) {
            assert!(left[0] > end / 2 && left.last() == Some(&end), "{left:?}");
        }
        forward(&mut site, tp, end);
        pass(&mut site, MINUTE_MS);
        pass(&mut site, 12 * HOUR_MS);
        assert_eq!(on_disks(&site, tp), vec![Vec::<i64>::new(); gateways]);
        let mut losses = site.core(0).state().ledger.entries().iter();
        assert!(!losses.any(|entry| entry.cause == LossCause::Retention));
        finish(site);
    }
}

#[test]
fn an_idle_gateway_writes_once_an_hour_while_records_wait_and_then_never() {
    let (mut site, tp) = quiet(
        1,
        &[("edge.forward", "false"), ("retention.ms", "36000000")],
    );
    let frames = |site: &Site| site.core(0).indexes().0;
    let before = frames(&site);
    (0..6).for_each(|_| pass(&mut site, HOUR_MS));
    assert!((5..=12).contains(&(frames(&site) - before)));
    // The hours before a power cut count, although no client has written in them.
    site.kill(0, true);
    site.start(0);
    pass(&mut site, 4 * HOUR_MS + 5 * MINUTE_MS);
    let (start, end) = start_and_end(&site, tp);
    assert!(start == end && end > 0, "{start} {end}");
    pass(&mut site, 12 * HOUR_MS);
    let before = syncs(&site);
    (0..4).for_each(|_| pass(&mut site, 12 * HOUR_MS));
    assert_eq!(syncs(&site), before);
}

#[test]
fn a_gateway_that_is_away_keeps_its_place_in_the_log() {
    let (mut site, tp) = quiet(3, &[("edge.forward", "false"), ("retention.ms", "60000")]);
    site.kill(2, true);
    pass(&mut site, 3 * MINUTE_MS);
    pass(&mut site, 12 * HOUR_MS);
    assert!(on_disks(&site, tp).iter().all(|left| !left.is_empty()));
    site.start(2);
    pass(&mut site, MINUTE_MS);
    pass(&mut site, 12 * HOUR_MS);
    assert_eq!(on_disks(&site, tp), vec![Vec::<i64>::new(); 3]);
    finish(site);
}

#[test]
fn a_compacted_topic_is_compacted_within_its_lag_or_a_day() {
    for (key, lag_ms, passes_ms) in [
        ("max.compaction.lag.ms", "600000", 10 * MINUTE_MS),
        ("segment.ms", "1000", 10 * MINUTE_MS),
        ("segment.ms", "604800000", 12 * HOUR_MS + MINUTE_MS),
    ] {
        let compact = ("cleanup.policy", "compact");
        let (mut site, tp) = quiet(1, &[compact, ("edge.forward", "false"), (key, lag_ms)]);
        assert!(on_disks(&site, tp)[0].len() > 12);
        pass(&mut site, passes_ms);
        // There are seven keys, and the last record stays in any case.
        let left = on_disks(&site, tp).remove(0);
        assert!(left.len() <= 8, "{key} {lag_ms}: {left:?}");
        let before = syncs(&site);
        (0..2).for_each(|_| pass(&mut site, passes_ms));
        assert_eq!(syncs(&site), before, "{key}");
        finish(site);
    }
}
