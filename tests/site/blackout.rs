//! All gateways lose power right after some acknowledgements, and return one by one.

use std::collections::BTreeSet;

use test_support::eventually;
use test_support::gateways::{AGREED, Network, by_role};
use test_support::mqtt::{Client, End, Hello, Packet};

/// Returns the payloads up to `last`. It reconnects if the gateway closes the connection to merge
/// the session with that of the log.
fn read_until(client: &mut Client, last: &str, connect: impl Fn() -> Client) -> Vec<String> {
    let mut payloads = Vec::new();
    while payloads.last().is_none_or(|it| it != last) {
        match client.next(AGREED) {
            Ok(Packet::Publish { payload, id, .. }) => {
                client.ack(0x40, id);
                payloads.push(String::from_utf8(payload).unwrap());
            }
            Ok(_) | Err(End::Silent) => panic!("no {last} after {payloads:?}"),
            Err(_) => *client = connect(),
        }
    }
    payloads
}

#[test]
fn a_subscriber_gets_the_last_commits_although_the_spool_has_overtaken_them() {
    let network = Network::new();
    let [(first, leader), (second, follower)] = by_role(network.pair(""));
    let hello = Hello::v3("historian").persistent();
    follower.subscriber(&hello, "plant/#", 1).leave();
    let mut device = follower.connect(&Hello::v3("press"));
    device.publish_acked("other", b"creates the topic");
    std::thread::sleep(std::time::Duration::from_secs(2));
    let sent: Vec<String> = (0..20).map(|number| number.to_string()).collect();
    for payload in &sent {
        device.publish("plant/count", payload.as_bytes(), 1, false);
    }
    sent.iter().for_each(|_| _ = device.puback());
    follower.kill9();
    leader.kill9();

    let follower = network.start(second, "");
    let resume = || Client::try_resume(follower.mqtt(), &hello).ok();
    let connect = || eventually("a CONNACK", AGREED, resume).0;
    let publish = |topic, payload| {
        let mut device = follower.connect(&Hello::v3("press"));
        device.publish_acked(topic, payload);
    };
    let mut historian = connect();
    publish("plant/count", b"new");
    let mut got = read_until(&mut historian, "new", connect);
    let _leader = network.start(first, "");
    eventually("the spool is in the log", AGREED, || {
        follower.log_now("mqtt").filter(|log| log.len() == 22)
    });
    publish("plant/mark", b"end");
    got.extend(read_until(&mut historian, "end", connect));
    let all = BTreeSet::from_iter(&got);
    assert!(sent.iter().all(|it| all.contains(it)), "{got:?}");
    assert_eq!(got[got.len() - 2], "new", "the newest state comes last");
}
