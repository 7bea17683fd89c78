//! Messages of which their route can make no topic name.

use test_support::gateway::{Gateway, Setup};
use test_support::gateways::raises;
use test_support::mqtt::Hello;
use test_support::{assert_contains, assert_contains_all};

use super::gets;

const CODE: &str = "route.fallback";
const BY_ROOM: &str = "[[route]]\nfilter = 'iot/+/#'\ntopic = 'iot.{1}'\n";
const LOCAL: &str = "forward = false\n";
const REST_IS_LOCAL: &str = "[[route]]\nfilter = '#'\nforward = false\n";

/// Central, and a gateway that forwards to it.
fn start(config: &[&str]) -> (Gateway, Gateway) {
    let central = Gateway::fresh();
    let setup = Setup::fresh().central(&central.kafka_address().to_string());
    (central, setup.config(&config.concat()).start())
}

fn publish(gateway: &Gateway, topics: &[&str]) {
    let mut device = gateway.connect(&Hello::v3("device"));
    for topic in topics {
        device.publish_acked(topic, topic.as_bytes());
    }
}

#[test]
fn a_local_message_stays_local_whatever_becomes_of_its_name() {
    let bare = "[[route]]\nfilter = 'bare/+'\ntopic = '{1}'\n";
    let (central, gateway) = start(&[BY_ROOM, LOCAL, bare, LOCAL, "[topics]\ncount_max = 4"]);
    let mut panel = gateway.subscriber(&Hello::v3("panel"), "iot/#", 1);
    let unnamed = ["iot/Front Door/state", "iot/one-too-many/state"];
    publish(&gateway, &["iot/hall/state", unnamed[0], unnamed[1]]);
    publish(&gateway, &["bare/mqtt", "public"]);
    gets(&central, &["public"]);
    assert_eq!(gateway.values("iot.unnamed-1"), unnamed);
    assert_eq!(gateway.values("unnamed-1"), ["bare/mqtt"]);
    for topic in ["iot/hall/state", unnamed[0], unnamed[1]] {
        panel.expect_message(topic, topic.as_bytes(), false);
    }
    gateway.command("uplink flush central");
    assert!(central.log_now("iot.unnamed-1").is_none());
    assert_eq!(gateway.alarm(CODE), None);
}

#[test]
fn a_forwarded_message_is_forwarded_with_its_priority_whatever_becomes_of_its_name() {
    let fixed = "[[route]]\nfilter = 'other'\ntopic = 'iot_kitchen'\n";
    let (central, gateway) = start(&[fixed, BY_ROOM, "priority = 'high'\n", REST_IS_LOCAL]);
    // For Kafka, `iot.kitchen` collides with `iot_kitchen`.
    let topics = ["iot/Küche 2/temp", "iot/kitchen/temp"];
    publish(&gateway, &topics);
    gateway.command("uplink flush central");
    assert_eq!(central.values("iot.unnamed-1"), topics);
    let refusal = gateway.refusal(&["topic", "set", "iot.unnamed-1", "edge.priority=normal"]);
    assert_contains(&refusal, "route[1].priority");
}

#[test]
fn without_room_for_any_topic_a_local_message_is_refused_and_another_raises_an_alarm() {
    let full = "[topics]\nauto_create = false";
    let (_central, gateway) = start(&[BY_ROOM, LOCAL, full]);
    gateway.command("topic create mqtt");
    let mut device = gateway.connect(&Hello::v5("device"));
    device.publish("iot/hall/temp", b"21", 1, false);
    assert!(device.puback().1 >= 0x80);
    assert!(gateway.values("mqtt").is_empty());

    let (_central, gateway) = start(&[BY_ROOM, REST_IS_LOCAL, "[topics]\ncount_max = 1"]);
    publish(&gateway, &["iot/hall/temp"]);
    let alarm = raises(&gateway, CODE).to_string();
    assert_contains_all(&alarm, &["iot/hall/temp", "does not reach central"]);
}
