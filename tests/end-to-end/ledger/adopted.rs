//! Records leave the log while the gateway that has a session is down, so nobody counts them then.

use test_support::clock::HOUR;
use test_support::gateway::Gateway;
use test_support::gateways::Network;
use test_support::mqtt::SOON;
use test_support::wait_until;

use super::books::*;
use super::{absent_subscriber, publish, publish_large, waits};

/// Seven messages wait for a session at the follower, which fails. The leader adopts the session
/// only after `meanwhile`, and has to count so many under this cause.
fn adopt_after(meanwhile: impl Fn(&Network, &Gateway), cause: &str, count: u64) {
    let network = Network::new();
    let (leader, follower) = network.pair(&format!("{SMALL_STORE}[mqtt]\nwill_after_s = 3600"));
    absent_subscriber(&follower, "hmi", "plant/#");
    publish_large(&follower, "plant/temp", 7);
    waits(&follower, "hmi", 7);
    follower.kill9();
    meanwhile(&network, &leader);
    assert_eq!(counts(&status(&leader), |it, _| it == cause), Counts::new());
    leader.ask(&["site", "remove", "gw2"]);
    wait_until(&format!("the ledger has {cause}"), SOON, || {
        counts(&status(&leader), |_, _| true).get(cause) == Some(&count)
    });
}

#[test]
fn what_a_full_log_took_from_a_session_of_a_failed_gateway_is_a_gap() {
    adopt_after(|_, leader| fill_store(leader), "subscriber_gap", 1);
}

#[test]
fn it_is_a_gap_also_if_the_session_has_expired_meanwhile() {
    let meanwhile = |network: &Network, leader: &Gateway| {
        fill_store(leader);
        network.machines.run_for(2 * HOUR, [leader]);
    };
    adopt_after(meanwhile, "subscriber_gap", 1);
}

#[test]
fn the_messages_of_a_topic_that_was_deleted_meanwhile_are_counted() {
    let meanwhile = |_: &Network, leader: &Gateway| {
        publish(leader, "other", 1);
        delete_topic(leader, "mqtt");
    };
    adopt_after(meanwhile, "removed_unread", 7);
}
