//! A persistent subscriber returns: its backlog, its retained messages, and a change of filters.

use std::collections::BTreeSet;

use test_support::gateway::{Gateway, Setup};
use test_support::mqtt::{Client, Hello, Packet, SOON, subscribe, unsubscribe};

const STATE: &str = "line/1/state";
const COUNT: &str = "line/1/count";

fn panel() -> Hello {
    Hello::v3("panel").persistent()
}

/// Publishes the numbers below `count` at QoS 1, fifty at a time.
fn publish_counts(device: &mut Client, topic: &str, count: usize) {
    for first in (0..count).step_by(50) {
        let numbers = first..count.min(first + 50);
        for number in numbers.clone() {
            device.publish(topic, number.to_string().as_bytes(), 1, false);
        }
        numbers.for_each(|_| assert_eq!(device.puback().1, 0));
    }
}

/// Lets 1,000 counts and `Offline` wait for the panel, while `Online` is retained at QoS 0.
fn gateway_with_a_missed_state() -> (Gateway, Client) {
    let gateway = Gateway::fresh();
    gateway.subscriber(&panel(), "line/#", 1).leave();
    let mut device = gateway.connect(&Hello::v3("device"));
    publish_counts(&mut device, COUNT, 1000);
    device.retain_acked(STATE, b"Offline");
    let mut witness = gateway.subscriber(&Hello::v3("witness"), STATE, 0);
    device.publish(STATE, b"Online", 0, true);
    while witness.receive().1 != b"Online" {}
    (gateway, device)
}

/// The next payload, which is acknowledged.
fn next_payload(client: &mut Client) -> String {
    String::from_utf8(client.receive().1).unwrap()
}

fn expect_counts_and_both_states(client: &mut Client) {
    for number in 0..1000 {
        assert_eq!(next_payload(client), number.to_string());
    }
    client.expect_message(STATE, b"Offline", false);
    client.expect_message(STATE, b"Online", true);
}

#[test]
fn a_retained_state_comes_between_the_backlog_and_later_messages() {
    for filter in ["line/#", "line/+/state"] {
        let (gateway, mut device) = gateway_with_a_missed_state();
        let mut client = gateway.subscriber(&panel(), filter, 1);
        // The panel stays behind, so a state that waited for an idle moment would come last.
        device.publish(STATE, b"Busy", 0, false);
        publish_counts(&mut device, COUNT, 300);
        expect_counts_and_both_states(&mut client);
        client.expect_message(STATE, b"Busy", false);
        for number in 0..300 {
            assert_eq!(next_payload(&mut client), number.to_string());
        }
    }
}

#[test]
fn a_retained_state_follows_the_backlog_also_in_a_later_connection() {
    let (gateway, mut device) = gateway_with_a_missed_state();
    let mut client = gateway.subscriber(&panel(), "line/#", 1);
    client.wait(Packet::is_publish);
    client.leave();
    device.publish_acked(STATE, b"Busy");
    let mut client = gateway.connect(&panel());
    expect_counts_and_both_states(&mut client);
    client.expect_message(STATE, b"Busy", false);
}

fn gateway_with_retained(count: usize) -> Gateway {
    let gateway = Gateway::fresh();
    let mut device = gateway.connect(&Hello::v3("device"));
    // The order of the log differs from that of the topics.
    for number in (0..count).rev() {
        device.publish(&format!("set/{}/{number}", number % 2), b"on", 1, true);
    }
    (0..count).for_each(|_| assert_eq!(device.puback().1, 0));
    gateway
}

/// Acknowledges so many messages and leaves. Returns their topics.
fn take_and_leave(mut client: Client, count: usize) -> Vec<String> {
    let topics = (0..count).map(|_| client.receive().0).collect();
    client.leave();
    topics
}

#[test]
fn retained_messages_go_on_where_the_last_connection_ended() {
    // The second case has several pages, and more messages than the window.
    for (count, each) in [(20, 5), (1500, 150)] {
        let gateway = gateway_with_retained(count);
        let mut client = gateway.connect(&panel());
        client.subscribe(&[("set/0/+", 1), ("set/1/+", 1)]);
        let mut topics = BTreeSet::new();
        for _ in 0..count / each {
            topics.extend(take_and_leave(client, each));
            client = gateway.connect(&panel());
        }
        assert_eq!(topics.len(), count);
        gateway.publish_each(&Hello::v3("device"), "set/0/end", ["end".to_owned()]);
        client.expect_message("set/0/end", b"end", false);
    }
}

#[test]
fn a_client_that_subscribes_in_each_short_connection_gets_all_retained_messages() {
    let gateway = gateway_with_retained(20);
    let visit = |_| take_and_leave(gateway.subscriber(&panel(), "set/#", 1), 5);
    let topics: BTreeSet<_> = (0..4).flat_map(visit).collect();
    assert_eq!(topics.len(), 20);
}

fn give_up(client: &mut Client, filter: &str) {
    client.send(&unsubscribe(4, 0x7f00, filter));
    client.wait(|packet| matches!(packet, Packet::Unsuback { .. }));
}

/// Lets 1,000 counts wait for the panel under `line/+/count`, among messages for nobody.
fn gateway_with_waiting_counts(setup: &Setup) -> (Gateway, Client) {
    let gateway = setup.start();
    let mut client = gateway.connect(&panel());
    client.subscribe(&[("line/+/count", 1), ("line/2/#", 1), ("end", 1)]);
    client.leave();
    let mut device = gateway.connect(&Hello::v3("device"));
    device.publish_acked(STATE, b"older than any subscription to it");
    publish_counts(&mut device, COUNT, 1000);
    // A filter that stays matches these, too.
    publish_counts(&mut device, "line/2/count", 10);
    (gateway, device)
}

/// The number of messages on `COUNT` that arrive before the ten of the other line.
fn counts_received(client: &mut Client, device: &mut Client) -> u64 {
    device.publish_acked("end", b"");
    let topics = std::iter::repeat_with(|| client.receive().0);
    let topics: Vec<_> = topics.take_while(|topic| topic != "end").collect();
    let (counts, others) = topics.split_at(topics.len() - 10);
    assert_eq!(others, ["line/2/count"; 10]);
    assert!(counts.iter().all(|topic| topic == COUNT), "{counts:?}");
    counts.len() as u64
}

#[test]
fn messages_that_wait_for_a_filter_which_is_given_up_arrive_or_are_counted() {
    // A filter that matches only after a break does not bring them back.
    for (new_filter, acknowledges) in [("other", true), ("other", false), ("line/#", false)] {
        let (gateway, mut device) = gateway_with_waiting_counts(&Setup::fresh());
        let mut client = gateway.connect(&panel());
        give_up(&mut client, "line/+/count");
        client.subscribe(&[(new_filter, 1)]);
        if !acknowledges {
            client.leave();
            client = gateway.connect(&panel());
        }
        let received = counts_received(&mut client, &mut device);
        assert!(received < 1000);
        gateway.expect_counted("unsubscribed", 1000 - received);
    }
}

#[test]
fn messages_wait_while_any_filter_matches_them() {
    for (filters, restarts) in [
        (&["line/#"][..], false),
        (&["line/#"], true),
        (&["line/#", "+/1/#"], false),
        (&["line/#", "+/1/#"], true),
    ] {
        let setup = Setup::fresh();
        let (mut gateway, mut device) = gateway_with_waiting_counts(&setup);
        let mut client = gateway.connect(&panel());
        let mut old_filter = "line/+/count";
        for filter in filters {
            client.subscribe(&[(filter, 1)]);
            give_up(&mut client, old_filter);
            old_filter = filter;
        }
        if restarts {
            gateway.kill9();
            gateway = setup.start();
            device = gateway.connect(&Hello::v3("device"));
            client = gateway.connect(&panel());
        }
        assert_eq!(counts_received(&mut client, &mut device), 1000);
        gateway.expect_counted("unsubscribed", 0);
    }
}

#[test]
fn messages_are_counted_once_when_their_last_filter_is_given_up() {
    let (gateway, mut device) = gateway_with_waiting_counts(&Setup::fresh());
    let mut client = gateway.subscriber(&panel(), "line/#", 1);
    give_up(&mut client, "line/+/count");
    give_up(&mut client, "line/#");
    let received = counts_received(&mut client, &mut device);
    assert!(received < 1000);
    gateway.expect_counted("unsubscribed", 1000 - received);
}

#[test]
fn messages_are_counted_when_a_client_leaves_right_behind_its_unsubscribe() {
    let (gateway, mut device) = gateway_with_waiting_counts(&Setup::fresh());
    let mut client = gateway.connect(&panel());
    client.send(&[unsubscribe(4, 1, "line/+/count"), vec![0xe0, 0]].concat());
    let packets = client.until_closed(SOON).unwrap();
    let sent = packets.iter().filter(|it| it.is_publish()).count() as u64;
    let mut client = gateway.connect(&panel());
    assert_eq!(counts_received(&mut client, &mut device), sent);
    gateway.expect_counted("unsubscribed", 1000 - sent);
}

/// Gives up the filter of the counts and subscribes to `filter`, in one write with a PINGREQ.
fn renewal(filter: &str) -> Vec<u8> {
    let again = subscribe(4, 0x7f01, &[(filter, 1)]);
    [unsubscribe(4, 0x7f00, "line/+/count"), vec![0xc0, 0], again].concat()
}

#[test]
fn messages_wait_for_a_filter_that_is_given_up_and_made_again_in_one_write() {
    for (filter, then) in [
        ("line/+/count", "stays"),
        ("line/+/count", "leaves at once"),
        ("line/+/count", "is killed"),
        ("line/#", "stays"),
        ("line/#", "leaves at once"),
    ] {
        let setup = Setup::fresh();
        let (mut gateway, mut device) = gateway_with_waiting_counts(&setup);
        let mut client = gateway.connect(&panel());
        if then == "leaves at once" {
            client.send(&[renewal(filter), vec![0xe0, 0]].concat());
            client.until_closed(SOON).unwrap();
        } else {
            client.send(&renewal(filter));
            client.wait(|packet| matches!(packet, Packet::Suback { .. }));
        }
        if then == "is killed" {
            gateway.kill9();
            gateway = setup.start();
            device = gateway.connect(&Hello::v3("device"));
        }
        if then != "stays" {
            client = gateway.connect(&panel());
        }
        let received = counts_received(&mut client, &mut device);
        assert_eq!(received, 1000, "{filter} {then}");
        gateway.expect_counted("unsubscribed", 0);
    }
}

#[test]
fn a_clean_session_keeps_its_messages_when_it_renews_a_filter_in_one_write() {
    let gateway = Gateway::fresh();
    let mut client = gateway.connect(&Hello::v3("panel"));
    client.subscribe(&[("line/+/count", 1), ("line/2/#", 1), ("end", 1)]);
    let mut device = gateway.connect(&Hello::v3("device"));
    // So many do not fit into its mailbox, and wait in the log.
    publish_counts(&mut device, COUNT, 5000);
    publish_counts(&mut device, "line/2/count", 10);
    client.send(&renewal("line/+/count"));
    assert_eq!(counts_received(&mut client, &mut device), 5000);
}
