//! `mqtt.withhold_misrouted`: the output of a stream job has the `mqtt.topic` of its input.

use kafka_wire::{Compression, Header};

use test_support::bridged::{Bridged, OUT, Subscriber, Upstream};
use test_support::gateway::Gateway;
use test_support::mqtt::Hello;
use test_support::raw_kafka::topics::{batch_of, record};

const ROUTES: &str = r#"
[[route]]
filter = "plant/+/alarm"
topic = "alarms.{1}"
[[route]]
filter = "plant/own"
topic = "of.{client}"
"#;

/// Topics, the MQTT topics in their records' headers, and whether the routes lead there.
const RECORDS: [(&str, &str, bool); 7] = [
    ("fahrenheit", "plant/celsius", false),
    ("mqtt", "plant/celsius", true),
    ("mqtt", "plant/oven/alarm", false),
    ("alarms.oven", "plant/press/alarm", false),
    ("alarms.oven", "plant/oven/alarm", true),
    ("mqtt", "plant/own", false),
    ("of.hmi", "plant/own", true),
];

fn produce_all(gateway: &Gateway) {
    let mut kafka = gateway.kafka();
    for topic in ["fahrenheit", "alarms.oven", "of.hmi"] {
        kafka.create(topic, 1, &[]);
    }
    for (number, (topic, mqtt_topic, _)) in RECORDS.into_iter().enumerate() {
        let mut record = record(number.to_string());
        let (key, value) = ("mqtt.topic".into(), Some(mqtt_topic.into()));
        record.headers.push(Header { key, value });
        kafka
            .produce(topic, &batch_of(Compression::None, &[record]))
            .unwrap();
    }
}

/// The messages of the records that are routed, or of all.
fn messages(prefix: &str, only_routed: bool) -> Vec<String> {
    let all = RECORDS.into_iter().enumerate();
    let wanted = all.filter(|(_, (.., is_routed))| *is_routed || !only_routed);
    wanted
        .map(|(number, (_, topic, _))| format!("{prefix}{topic} {number}"))
        .collect()
}

#[test]
fn a_record_whose_header_is_routed_elsewhere_is_withheld_and_counted_once_if_the_key_says_so() {
    let upstream = Gateway::fresh();
    let settings = format!("{OUT}{ROUTES}[mqtt]\nwithhold_misrouted = true\n");
    let mut bridged = Bridged::start(Upstream::at(upstream.mqtt(), "5"), &settings);
    let (gateway, away) = (&bridged.gateway, Hello::v3("away").persistent());
    gateway.subscriber(&away, "plant/#", 1).disconnect();
    let mut live = Subscriber::new(gateway.mqtt(), &["plant/#"]);
    produce_all(gateway);
    assert_eq!(live.take(3), messages("", true));
    let mut back = gateway.connect(&away);
    assert_eq!([(); 3].map(|()| back.receive().1), [b"1", b"4", b"6"]);
    let metric = "edge_mqtt_limit_refusals{key=\"mqtt.withhold_misrouted\"} 4";
    test_support::assert_contains(&gateway.get("/metrics").1, metric);
    assert_eq!(gateway.values("fahrenheit"), ["0"]);
    let mut there = bridged.there.take(3);
    there.sort_by_key(|message| message.chars().last());
    assert_eq!(there, messages("north/", true));
    assert!(bridged.settle().there.is_empty());

    let mut by_default = Subscriber::new(upstream.mqtt(), &["plant/#"]);
    produce_all(&upstream);
    assert_eq!(by_default.take(RECORDS.len()), messages("", false));
}
