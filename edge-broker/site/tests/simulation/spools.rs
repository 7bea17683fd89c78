//! A gateway that is cut off for long: its spool fills, and is submitted while devices go on.

use edge_log::Disk;

use crate::disks::three;
use crate::site::Site;

/// Clients of one gateway publish 100 times a second.
fn publish_at(site: &mut Site, number: usize, ms: u64) {
    for _ in 0..ms / 10 {
        site.ask(number);
        site.step(10);
    }
}

/// Three gateways, of which one has been cut off for so long.
fn cut_off(ms: u64) -> (Site, usize) {
    let (mut site, leader) = three(1);
    let lonely = (leader + 1) % 3;
    site.isolate(lonely);
    publish_at(&mut site, lonely, ms);
    (site, lonely)
}

fn has_alarm(site: &Site, number: usize, code: &str) -> bool {
    site.core(number).alarms().any(|alarm| alarm.code == code)
}

/// They never gave their room back: after 16 MB the gateway took nothing until its next start.
#[test]
fn messages_in_the_spool_leave_the_queue() {
    let (site, lonely) = cut_off(30_000);
    assert!(site.queued(lonely) < 300, "{}", site.queued(lonely));
    site.finish(3);
}

/// A leader wrote one proposal with each sync: the spool of an hour took an hour.
#[test]
fn a_spool_is_submitted_much_faster_than_it_grew() {
    let (mut site, lonely) = cut_off(60_000);
    site.network.heal();
    let is_empty = site.until(6000, |site| !site.core(lonely).waits_for_log());
    assert!(is_empty, "of a follower");
    site.finish(3);

    let mut site = Site::new(1, 2, 2, |_| Vec::new());
    site.network.calm();
    site.run(5000);
    site.referee.away.fill(true);
    site.kill(1, true);
    publish_at(&mut site, 0, 60_000);
    assert_eq!(site.leader(), None);
    site.referee.away.fill(false);
    assert!(site.until(60_000, |site| site.leader().is_some()));
    let is_empty = site.until(6000, |site| !site.core(0).waits_for_log());
    assert!(is_empty, "of a leader");
    site.finish(2);
}

/// The leader answered each later proposal, and that passed for progress.
#[test]
fn a_lost_proposal_is_sent_again_though_others_follow_it() {
    let (mut site, leader) = three(1);
    let lonely = (leader + 1) % 3;
    site.nodes[lonely].config.spool_after_ms = 200;
    site.kill(lonely, false);
    site.start(lonely);
    site.run(3000);
    site.isolate(lonely);
    publish_at(&mut site, lonely, 500);
    site.network.heal();
    let before = site.seen.submitted;
    publish_at(&mut site, lonely, 3000);
    assert!(site.seen.submitted > before + 50, "all goes to the spool");
    site.finish(3);
}

/// A read that failed looked like the end of the spool, and the rest was forgotten.
#[test]
fn a_spool_that_cannot_be_read_for_a_while_loses_nothing() {
    let (mut site, lonely) = cut_off(10_000);
    let spool = site.nodes[lonely].disk.inner("spool", false);
    let spool = spool.unwrap().unwrap();
    spool.deny_reads(0);
    site.network.heal();
    publish_at(&mut site, lonely, 5000);
    let is_told = has_alarm(&site, lonely, "site.spool");
    spool.fail_reads(0, 0);
    site.finish(3);
    assert!(is_told);
}

/// Without a message it had no alarm, and its first message waited a second in vain.
#[test]
fn a_gateway_that_hears_nobody_says_so_and_lets_nobody_wait() {
    for step in [0, 1] {
        let (mut site, leader) = three(1);
        let lonely = (leader + step) % 3;
        site.isolate(lonely);
        site.run(1300);
        assert!(has_alarm(&site, lonely, "site.spooling"));
        publish_at(&mut site, lonely, 200);
        assert!(site.seen.spooled > 0);
        site.finish(3);
    }
}
