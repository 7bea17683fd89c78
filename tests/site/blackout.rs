//! All gateways lose power right after some acknowledgements, and return one by one.

use std::thread::sleep;
use std::time::Duration;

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

/// The number of messages that are acknowledged before the blackout.
const SENT: usize = 20;

/// Returns what an absent subscriber gets if the power fails this long after the last PUBACK, and
/// the follower takes the message `new` before the leader is back.
fn received_across_blackout(before_blackout: Duration) -> Vec<String> {
    let network = Network::new();
    let [(first, leader), (second, follower)] = by_role(network.pair(""));
    let hello = Hello::v3("historian").persistent();
    follower.subscriber(&hello, "plant/#", 1).leave();
    let mut device = follower.connect(&Hello::v3("press"));
    device.publish_acked("other", b"creates the topic");
    sleep(Duration::from_secs(2));
    for number in 0..SENT {
        device.publish("plant/count", number.to_string().as_bytes(), 1, false);
    }
    (0..SENT).for_each(|_| _ = device.puback());
    sleep(before_blackout);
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
        follower.log_now("mqtt").filter(|log| log.len() == SENT + 2)
    });
    let last = (SENT - 1).to_string();
    if !got.contains(&last) {
        got.extend(read_until(&mut historian, &last, connect));
        got.extend(read_until(&mut historian, "new", connect));
    }
    // The gateway compares its sessions with the log in this time.
    sleep(Duration::from_secs(1));
    publish("plant/mark", b"end");
    got.extend(read_until(&mut historian, "end", connect));
    got
}

fn assert_is_whole_and_ends_on_the_newest(got: &[String]) {
    let has = |number: usize| got.contains(&number.to_string());
    assert!((0..SENT).all(has), "{got:?}");
    assert_eq!(got[got.len() - 2], "new", "{got:?}");
}

#[test]
fn a_subscriber_gets_the_last_commits_although_the_spool_has_overtaken_them() {
    assert_is_whole_and_ends_on_the_newest(&received_across_blackout(Duration::ZERO));
}

#[test]
fn a_session_that_is_reloaded_after_a_blackout_does_not_go_back_behind_the_spool() {
    assert_is_whole_and_ends_on_the_newest(&received_across_blackout(Duration::from_secs(2)));
}
