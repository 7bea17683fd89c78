//! Retries, dead letters and the output of a stream job have the `mqtt.topic` of their input.

use kafka_wire::{Compression, Header};

use test_support::bridged::{Bridged, OUT, Subscriber, Upstream, numbered, publisher};
use test_support::gateway::{Gateway, Setup};
use test_support::mqtt::{Hello, SOON};
use test_support::raw_kafka::topics::{batch_of, batches, fetching, record};

mod leaving;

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

/// Topics, and the headers that their records have beside `mqtt.topic`.
const COPIES: [(&str, &str); 11] = [
    ("retry", "mqtt.client_id retry_topic-attempts"),
    ("retry", "mqtt.client_id kafka_dlt-original-topic"),
    ("retry", "mqtt.client_id edge-src __connect.errors.topic"),
    ("retry", "mqtt.client_id dead-letter-reason"),
    ("retry", "mqtt.client_id delayed-retry-count"),
    ("retry", "kafka_exception-fqcn"),
    ("plain", "mqtt.client_id"),
    ("of.hmi-retry", "mqtt.client_id"),
    ("north.mqtt", "mqtt.client_id edge-src"),
    ("of.hmi", "mqtt.client_id"),
    ("orders", ""),
];

/// Writes [`COPIES`], and checks that those from `first` on reach subscribers and the bridge.
fn expect_copies_from(first: usize, bridged: &mut Bridged) {
    let gateway = &bridged.gateway;
    let away = Hello::v3(&format!("away-{first}")).persistent();
    gateway.subscriber(&away, "plant/own", 1).disconnect();
    let mut live = Subscriber::new(gateway.mqtt(), &["plant/own"]);
    for (number, (topic, names)) in COPIES.into_iter().enumerate() {
        let mut record = record(number.to_string());
        let further = names.split_whitespace().map(|name| (name, "hmi"));
        for (key, value) in [("mqtt.topic", "plant/own")].into_iter().chain(further) {
            record.headers.push(Header {
                key: key.into(),
                value: Some(value.into()),
            });
        }
        gateway
            .kafka()
            .produce(topic, &batch_of(Compression::None, &[record]))
            .unwrap();
    }
    let numbers = first..COPIES.len();
    assert_eq!(
        live.take(numbers.len()),
        numbered("plant/own", numbers.clone())
    );
    assert_eq!(
        gateway.connect(&away).receive().1,
        first.to_string().as_bytes()
    );
    let mut there = bridged.there.take(numbers.len());
    there.sort();
    let mut expected = numbered("north/plant/own", numbers);
    expected.sort();
    assert_eq!(there, expected);
    assert!(bridged.settle().there.is_empty());
}

#[test]
fn copies_with_error_headers_are_always_withheld_and_plain_ones_by_default() {
    let upstream = Gateway::fresh();
    let settings = format!("{OUT}{ROUTES}");
    let mut bridged = Bridged::start(Upstream::at(upstream.mqtt(), "5"), &settings);
    for (topic, _) in &COPIES[5..] {
        bridged.gateway.command(&format!("topic create {topic}"));
    }
    expect_copies_from(8, &mut bridged);
    bridged.reload_with("[mqtt]\nwithhold_copies = false\n");
    expect_copies_from(6, &mut bridged);
    for words in [
        "to retry: they have error headers",
        "to plain: they are published again",
        "to plain: they are not published",
        "to north.mqtt: they have the header edge-src",
    ] {
        bridged.gateway.wait_for_line(words, SOON);
        let mut lines = bridged.gateway.said();
        lines.retain(|line| line.contains(words) && line.contains("mqtt.withhold_copies"));
        assert_eq!(lines.len(), 1, "{words}");
    }
}

#[test]
fn central_publishes_what_gateways_forward_and_withholds_the_output_of_a_stream_job() {
    for settings in ["", "[mqtt]\nwithhold_copies = true\n"] {
        let setup = Setup::fresh().config(settings);
        let central = setup.start();
        let away = Hello::v3("away").persistent();
        central.subscriber(&away, "hall/#", 1).disconnect();
        let mut live = Subscriber::new(central.mqtt(), &["hall/#"]);
        let address = central.kafka_address();
        let forward = format!("[central]\nbootstrap = ['{address}']\ntopic = 'north.{{topic}}'\n");
        let north = Setup::fresh().config(&forward).start();
        publisher(north.mqtt()).publish_acked("hall/celsius", b"21");
        assert_eq!(live.receive(), "hall/celsius 21");

        let mut kafka = central.kafka();
        kafka.create("fahrenheit", 1, &[]);
        let mut output = record("71");
        for (key, value) in [("mqtt.topic", "hall/celsius"), ("mqtt.client_id", "probe")] {
            let (key, value) = (key.into(), Some(value.into()));
            output.headers.push(Header { key, value });
        }
        let output = batch_of(Compression::None, &[output]);
        kafka.produce("fahrenheit", &output).unwrap();
        publisher(north.mqtt()).publish_acked("hall/celsius", b"22");
        assert_eq!(live.receive(), "hall/celsius 22");
        for topic in ["fahrenheit", "north.mqtt"] {
            let fetched = batches(&kafka.fetched(&fetching(topic, 0)));
            assert_eq!(fetched[0].header().attributes >> 8, 0, "{topic}");
            assert_eq!(fetched[0].check_crc(), Ok(()));
        }

        central.kill9();
        let central = setup.start();
        let mut back = central.connect(&away);
        assert_eq!([(); 2].map(|()| back.receive().1), [&b"21"[..], b"22"]);
    }
}

/// The error headers of records in `alarms.oven` that lack `mqtt.topic`, and whether they name that
/// topic as the original. `HERE` stands for it.
const FAILED: [(&str, bool); 14] = [
    ("kafka_dlt-original-topic=orders", false),
    ("kafka_exception-fqcn=HERE", false),
    ("__connect.errors.topic=orders", false),
    // These have failed once more in their retry topic, and were written to it again.
    ("kafka_original-topic=a kafka_original-topic=HERE", false),
    (
        "delayed-retry-topic=HERE delayed-retry-topic=a delayed-retry-count=2",
        false,
    ),
    ("kafka_dlt-original-topic=HERE", true),
    ("kafka_original-topic=HERE kafka_original-topic=a", true),
    ("x-original-topic=HERE x-exception-fqcn=E", true),
    ("__connect.errors.topic=HERE", true),
    ("__streams.errors.topic=HERE", true),
    ("dead-letter-reason=E dead-letter-topic=HERE", true),
    (
        "delayed-retry-topic=a delayed-retry-topic=HERE delayed-retry-count=2",
        true,
    ),
    ("dead-letter-reason=E dead-letter-topic=orders", false),
    ("", true),
];

#[test]
fn a_dead_letter_without_mqtt_topic_is_published_by_its_route_only_in_its_original_topic() {
    let upstream = Gateway::fresh();
    let settings = format!("{OUT}{ROUTES}");
    let mut bridged = Bridged::start(Upstream::at(upstream.mqtt(), "5"), &settings);
    let (gateway, away) = (&bridged.gateway, Hello::v3("away").persistent());
    gateway.subscriber(&away, "plant/+/alarm", 1).disconnect();
    let mut live = Subscriber::new(gateway.mqtt(), &["plant/+/alarm"]);
    let mut kafka = gateway.kafka();
    kafka.create("alarms.oven", 1, &[]);
    let mut published = Vec::new();
    for (number, (headers, is_published)) in FAILED.into_iter().enumerate() {
        let mut record = record(number.to_string());
        for header in headers.split_whitespace() {
            let (key, value) = header.split_once('=').unwrap();
            record.headers.push(Header {
                key: key.into(),
                value: Some(value.replace("HERE", "alarms.oven").into()),
            });
        }
        let batch = batch_of(Compression::None, &[record]);
        kafka.produce("alarms.oven", &batch).unwrap();
        published.extend(is_published.then_some(number));
    }
    let messages = |topic| Vec::from_iter(published.iter().map(|it| format!("{topic} {it}")));
    assert_eq!(live.take(published.len()), messages("plant/oven/alarm"));
    let mut back = gateway.connect(&away);
    for number in &published {
        assert_eq!(back.receive().1, number.to_string().as_bytes());
    }
    let there = bridged.there.take(published.len());
    assert_eq!(there, messages("north/plant/oven/alarm"));
    assert_eq!(gateway.values("alarms.oven").len(), FAILED.len());
    gateway.wait_for_line("to alarms.oven: they have error headers", SOON);
}
