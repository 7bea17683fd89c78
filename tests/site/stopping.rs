//! SIGTERM to a gateway of a site: the others take over before it stops.

use std::thread;
use std::time::{Duration, Instant};

use rustix::process::Signal;

use test_support::gateway::Gateway;
use test_support::gateways::{Network, all_may_fail, both_vote, has, publish};
use test_support::gateways::{leader_among, leads, members, sees_lead};
use test_support::mqtt::Hello;
use test_support::{assert_mean_below, proved};

const NO_REFEREE: &str = "referee = \"none\"\n";

/// Returns the gateways of an old site, with the leader first.
fn site<const N: usize>(network: &Network, settings: &str) -> [Gateway; N] {
    let mut all: [Gateway; N] = network.site(|number| network.start(number, settings));
    match settings {
        NO_REFEREE => all.iter().for_each(both_vote),
        _ => all.iter().for_each(|gateway| all_may_fail(gateway, N)),
    }
    let leader = leader_among(&all);
    sees_lead(&all[N - 1], &format!("gw{}", leader + 1));
    all.swap(0, leader);
    all
}

/// Stops a gateway, and returns the longest time that a message took to a subscriber of another.
///
/// The others have taken over by the time that it ends. Without a handover they would wait for a
/// second of silence after that. The simulation holds the pause to 300 ms.
fn pause_of_stop(stops: Gateway, stays: &Gateway) -> Duration {
    let mut reader = stays.subscriber(&Hello::v3("reader"), "tick", 1);
    let mut device = stays.connect(&Hello::v3("device"));
    let mut round_trip = || {
        let begun = Instant::now();
        device.publish_acked("tick", b"1");
        reader.receive();
        begun.elapsed()
    };
    round_trip();
    let mut own = members(&stops).into_iter();
    let name = own.find(|one| one["is_self"] == true).unwrap()["name"].take();
    let (pause, members) = thread::scope(|scope| {
        let stopper = scope.spawn(|| {
            stops.stop();
            let members = members(stays);
            thread::sleep(Duration::from_millis(300));
            members
        });
        let trips = std::iter::repeat_with(round_trip);
        let mut longest = Duration::ZERO;
        for trip in trips {
            longest = longest.max(trip);
            if stopper.is_finished() {
                break;
            }
        }
        (longest, stopper.join().unwrap())
    });
    let (gone, others): (Vec<_>, Vec<_>) = members.iter().partition(|one| one["name"] == name);
    assert!(others.iter().any(|one| one["leads"] == true), "{members:?}");
    let has_quorum = others.len() > 1 || gone[0]["votes"] == false;
    assert!(has_quorum, "{members:?}");
    pause
}

#[test]
fn the_leader_of_a_pair_without_a_referee_hands_over_before_it_stops() {
    let network = Network::in_memory();
    let [first, second] = site(&network, NO_REFEREE);
    let of_leader = pause_of_stop(first, &second);
    assert!(leads(&second));
    let first = network.start(1, NO_REFEREE);
    both_vote(&second);
    both_vote(&first);
    let of_follower = pause_of_stop(first, &second);
    let figures = format!("{of_leader:.0?} for the leader, {of_follower:.0?} for the follower");
    proved!("a stop in a pair pauses it: {figures}");
}

#[test]
fn the_leader_of_a_pair_with_a_referee_hands_over_before_it_stops() {
    let network = Network::in_memory();
    let referee = network.referee();
    let [first, second] = site(&network, &format!("referee = \"{}\"\n", referee.address));
    let pause = pause_of_stop(first, &second);
    proved!("a stop with a referee: {pause:.0?}");
}

#[test]
fn the_leader_of_three_hands_over_before_it_stops() {
    let network = Network::in_memory();
    let [first, second, _third] = site(&network, "");
    let pause = pause_of_stop(first, &second);
    proved!("a stop of one of three: {pause:.0?}");
}

#[test]
fn the_gateway_that_stopped_first_waits_for_the_other_one() {
    let network = Network::new();
    let [first, second] = site(&network, NO_REFEREE);
    publish(&first, "1");
    first.stop();
    publish(&second, "2");
    second.stop();

    let first = network.start(1, NO_REFEREE);
    publish(&first, "3");
    thread::sleep(Duration::from_secs(2));
    assert!(!leads(&first), "it lacks a message");
    first.stop();

    let second = network.start(2, NO_REFEREE);
    sees_lead(&second, "gw2");
    publish(&second, "4");
    let first = network.start(1, NO_REFEREE);
    has(&first, &["1", "2", "3", "4"]);
    has(&second, &["1", "2", "3", "4"]);
}

#[test]
fn a_pair_that_stops_together_keeps_its_leader() {
    let network = Network::new();
    let [first, second] = site(&network, NO_REFEREE);
    publish(&second, "1");
    // A follower acknowledges from its own spool if the leader is slow.
    has(&first, &["1"]);
    second.signal(Signal::TERM);
    first.stop();
    second.wait();
    let first = network.start(1, NO_REFEREE);
    sees_lead(&first, "gw1");
    publish(&first, "2");
    has(&first, &["1", "2"]);
}

/// The place of its subscriber waited four seconds for a leader.
#[test]
fn a_gateway_whose_leader_is_gone_stops_without_waiting_for_it() {
    let took = assert_mean_below(Duration::from_secs(3), time_to_stop_without_leader);
    proved!("a stop without a leader takes {took:.1?}");
}

fn time_to_stop_without_leader() -> Duration {
    let network = Network::in_memory();
    let [first, second] = site(&network, NO_REFEREE);
    let mut reader = second.subscriber(&Hello::v3("reader").persistent(), "#", 1);
    publish(&second, "1");
    reader.receive();
    first.kill9();
    let (status, took) = second.stop();
    assert!(status.success());
    took
}
