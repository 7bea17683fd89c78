//! Rules that publish, across takeovers and beside an older gateway.

use std::time::Duration;

use test_support::bridged::{Subscriber, publish_numbers};
use test_support::gateway::Gateway;
use test_support::gateways::{AGREED, Network, all_may_fail, leads};
use test_support::{eventually, proved, wait_until};

use crate::updating::{ONE_LEVEL_LESS, Version, start};

const COPY: &str = "[[rule]]\nname = 'copy'\nfrom = 'mqtt'\npublish = \"'out'\"\n\
                    retain = true\nexpiry_s = 0\n";
const BURST: usize = 30;

fn values(gateway: &Gateway, topic: &str) -> Vec<String> {
    let all = gateway.log_now("mqtt").into_iter().flatten();
    all.filter(|it| it.key == topic)
        .map(|it| it.value)
        .collect()
}

fn each_output_is_stored_once(kills: usize) {
    let network = Network::new();
    let start = |number| network.start(number, COPY);
    let mut gateways = Vec::from(network.site::<3>(start));
    for kill in 0..kills {
        let at = eventually("a leader", AGREED, || gateways.iter().position(leads));
        all_may_fail(&gateways[at], 3);
        publish_numbers(
            gateways[at].mqtt(),
            "in",
            kill * BURST..(kill + 1) * BURST,
            0,
        );
        // The kill comes before, during or after the rule's last step.
        std::thread::sleep(Duration::from_millis(fastrand::u64(..120)));
        gateways.remove(at).kill9();
        wait_until("a takeover", AGREED, || gateways.iter().any(leads));
        gateways.insert(at, start(at as u8 + 1));
    }
    for gateway in &gateways {
        wait_until("all outputs", AGREED, || {
            values(gateway, "out").len() >= kills * BURST
        });
        assert_eq!(values(gateway, "out"), values(gateway, "in"));
    }
    proved!("a rule published each output once across {kills} kills of the leader");
}

#[test]
fn each_output_is_stored_once_across_two_takeovers() {
    each_output_is_stored_once(2);
}

#[test]
fn each_output_is_stored_once_across_twenty_takeovers() {
    each_output_is_stored_once(20);
}

#[test]
fn an_older_follower_delivers_and_retains_the_output() {
    let network = Network::new();
    let [_leader, follower] = network.site(|number| match number {
        1 => {
            // A gateway can join only a log of a level that it reads.
            let setup = network.setup(1, COPY);
            setup.env(ONE_LEVEL_LESS, "1").start()
        }
        _ => start(network.setup(2, ""), Version::Other),
    });
    let subscribe = || Subscriber::new(follower.mqtt(), &["out"]);
    let mut early = subscribe();
    publish_numbers(follower.mqtt(), "in", 7..8, 0);
    assert_eq!(early.receive(), "out 7 (retained)");
    assert_eq!(subscribe().receive(), "out 7 (retained)");
}
