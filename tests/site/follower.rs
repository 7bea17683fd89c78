//! A follower's answers about what the leader does.

use test_support::gateways::{AGREED, Network, has, publish};
use test_support::mqtt::{Client, Hello};
use test_support::{assert_contains, reserved_address, wait_until};

#[test]
fn a_follower_shows_which_topics_are_forwarded() {
    let (network, central) = (Network::new(), reserved_address());
    let settings = format!("referee = 'none'\n[central]\nbootstrap = ['{central}']\n");
    let (leader, follower) = network.pair(&settings);
    leader.command("topic create own");
    leader.command("topic set own edge.forward=false");
    publish(&leader, "1");
    let topic = |name: &str| {
        let topics = follower.status()["topics"].as_array().unwrap().clone();
        topics
            .into_iter()
            .find(|it| it["name"] == name)
            .unwrap_or_default()
    };
    wait_until("the message waits", AGREED, || {
        topic("mqtt")["waiting"] == 1
    });
    assert_ne!(topic("mqtt")["state"], "local");
    assert_eq!(topic("own")["state"], "local");
}

#[test]
fn a_survivor_does_not_deny_the_sessions_of_the_dead_leader() {
    let network = Network::new();
    let (leader, follower) = network.pair("referee = 'none'\n");
    let valve = Hello::v3("valve").persistent();
    leader.subscriber(&valve, "set", 1).leave();
    publish(&leader, "1");
    has(&follower, &["1"]);
    leader.kill9();
    assert_contains(
        &follower.command("sessions"),
        "can resume their sessions here",
    );
    assert!(Client::resume(follower.mqtt(), &valve).1);
}
