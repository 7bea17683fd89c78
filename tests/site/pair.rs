//! Two gateways and a referee: each can be killed, and the other one goes on.

use std::time::Instant;

use test_support::eventually;
use test_support::gateway::Gateway;
use test_support::gateways::{AGREED, Network, all_may_fail, has, publish, sees_lead};
use test_support::mqtt::{Hello, subscribe};
use test_support::{proved, wait_until};

fn counts_brokers(gateway: &Gateway, count: usize) {
    let line = format!("\nkafka_brokers{{}} {count}.0\n");
    wait_until(&line, AGREED, || gateway.get("/metrics").1.contains(&line));
}

#[test]
fn either_gateway_of_a_pair_goes_on_alone() {
    let network = Network::new();
    let referee = network.referee();
    let settings = format!("referee = \"{}\"\n", referee.address);
    let (first, second) = network.pair(&settings);
    publish(&second, "1");
    sees_lead(&second, "gw1");

    // Until the referee knows that both belong, only the first one may go on alone.
    all_may_fail(&first, 2);
    all_may_fail(&second, 2);
    first.kill9();
    let killed = Instant::now();
    publish(&second, "2");
    sees_lead(&second, "gw2");
    let pause = killed.elapsed();

    let first = network.start(1, &settings);
    has(&first, &["1", "2"]);
    all_may_fail(&second, 2);
    all_may_fail(&first, 2);
    counts_brokers(&first, 2);
    second.kill9();
    publish(&first, "3");
    sees_lead(&first, "gw1");
    counts_brokers(&first, 1);
    let second = network.start(2, &settings);
    has(&second, &["1", "2", "3"]);
    proved!(
        "a killed gateway of a pair costs {:.1} s",
        pause.as_secs_f64()
    );
}

/// Its CONNECT waited half a minute for the topic of wills.
#[test]
fn the_first_will_and_retained_message_of_a_site_need_no_leader() {
    let network = Network::new();
    let (first, second) = network.pair("");
    first.kill9();
    let hello = Hello::v3("plug").will("plug/state", "gone", 1, true);
    second.connect(&hello).retain_acked("plug/state", b"here");
}

/// Its door stayed closed for half a minute for each new topic.
#[test]
fn a_gateway_with_a_new_route_starts_without_a_leader() {
    let network = Network::new();
    let (first, second) = network.pair("");
    first.kill9();
    second.kill9();
    let second = network.start(2, "[[route]]\nfilter = \"new/#\"\ntopic = \"new\"\n");
    assert!(second.started_in().as_secs() < 15);
    let first = network.start(1, "");
    let is_made = || first.ask(&["topic", "list"]).contains("new").then_some(());
    eventually("the topic of the route", AGREED, is_made);
}

#[test]
fn a_subscription_that_is_stuck_without_a_leader_does_not_stop_later_publishes() {
    let network = Network::new();
    let (leader, follower) = network.pair("referee = 'none'\n");
    let mut lamp = follower.subscriber(&Hello::v3("lamp"), "light", 0);
    let mut switch = follower.connect(&Hello::v3("switch").persistent());
    switch.publish_acked("count", b"1");
    leader.kill9();
    switch.publish("count", b"2", 2, false);
    switch.send(&subscribe(4, 9, &[("set", 1)]));
    switch.publish("light", b"on", 0, false);
    assert!(lamp.next(AGREED).unwrap().is_publish());
}
