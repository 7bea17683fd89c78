//! The Kafka door is no way around a rule about MQTT topics, and names in rules are only names.

use super::*;
use test_support::gateway::Setup;
use test_support::mqtt::{frame, split_frame, string, with_length};
use test_support::raw_kafka::topics::batch;

const NO_RECIPES: &str = "--publish # --subscribe # --deny plant/+/recipe/#";
const RECIPE: &str = "plant/1/recipe/x";

#[test]
fn a_plus_at_the_first_level_allows_no_kafka_resource_but_denies_it() {
    let gateway = Setup::fresh().local_anonymous().start();
    let two = User::add(&gateway, "two", "--publish +/+");
    assert!(!manages(&mut two.kafka(&gateway, "c"), "mqtt"));
    assert!(publishes(&mut two.mqtt(&gateway, "c"), "a/b"));
    let own = User::add(&gateway, "own", "--subscribe +/%c/#");
    assert_eq!(fetch(&mut own.kafka(&gateway, "topic"), "mqtt"), None);
    assert_eq!(
        own.mqtt(&gateway, "broker")
            .subscribe(&[("$SYS/broker/#", 0)]),
        [0x80]
    );
    let all = User::add(&gateway, "all", "--publish # --subscribe #");
    let mut client = all.kafka(&gateway, "c");
    assert!(manages(&mut client, "mqtt") && fetch(&mut client, "mqtt").is_some());
    gateway.kafka().create("orders", 1, &[]);
    gateway.command("user set all --deny +/cluster --deny +/topic/orders");
    assert!(!manages(&mut client, "orders") && fetch(&mut client, "orders").is_none());
}

#[test]
fn a_star_or_a_slash_in_a_name_is_only_a_letter() {
    let gateway = Gateway::fresh();
    let own = User::add(
        &gateway,
        "own",
        "--subscribe $kafka/group/%c --subscribe $kafka/topic/%c*",
    );
    let mut client = own.kafka(&gateway, "*");
    assert!(uses_group(&mut client, "*") && !uses_group(&mut client, "billing"));
    assert_eq!(fetch(&mut client, "mqtt"), None);
    assert!(fetch(&mut own.kafka(&gateway, "mq"), "mqtt").is_some());
    let none = User::add(&gateway, "none", "--subscribe # --deny $kafka/group/+");
    assert!(!uses_group(&mut none.kafka(&gateway, "c"), "a/b"));
}

#[test]
fn a_fetch_that_waits_gets_nothing_once_the_right_is_gone() {
    let gateway = Setup::fresh().local_anonymous().start();
    let changes = [
        "remove a",
        "set b --lock",
        "password c",
        "set d --deny $kafka/topic/d",
    ];
    for (name, change) in ["a", "b", "c", "d"].into_iter().zip(changes) {
        gateway.kafka().create(name, 1, &[]);
        let mut client = User::add(&gateway, name, "--subscribe #").kafka(&gateway, "c");
        client.send(12, &fetching(name, 0).with_max_wait_ms(60_000));
        assert!(client.is_waiting());
        gateway.command(&format!("user {change}"));
        gateway.kafka().produce(name, &batch(&["later"])).unwrap();
        let answer = client.receive::<FetchRequest>(12);
        let found = &answer.responses[0].partitions[0];
        assert_eq!(
            (found.error_code, batches(found).len()),
            (REFUSED.0, 0),
            "{change}"
        );
    }
}

#[test]
fn no_header_lets_a_record_have_the_key_of_a_denied_topic() {
    let gateway = Gateway::fresh();
    let mut client = User::add(&gateway, "anna", NO_RECIPES).kafka(&gateway, "c");
    let rights = "--publish own/# --publish $kafka/topic/mqtt";
    let mut narrow = User::add(&gateway, "bert", rights).kafka(&gateway, "c");
    let writes = |client: &mut raw_kafka::Client, key: &str, headers: &[Option<&str>]| {
        produces(client, "mqtt", naming(key, headers))
    };
    assert!(writes(&mut narrow, "any text", &[Some("own/a")]));
    assert!(!writes(&mut client, RECIPE, &[Some("own/a")]));
    gateway.command("topic set mqtt cleanup.policy=compact");
    for header in [Some(""), None, Some("own/a"), Some("$x"), Some("a/#")] {
        assert!(!writes(&mut client, RECIPE, &[header]), "{header:?}");
        assert!(!writes(&mut narrow, "other/a", &[header]), "{header:?}");
    }
    assert!(!writes(&mut client, "a", &[Some("a"), Some(RECIPE)]));
    assert!(writes(&mut client, "plant/1/temp", &[]));
    assert!(writes(&mut narrow, "own/a", &[Some("own/b")]));
}

#[test]
fn a_key_that_says_only_a_part_of_a_denied_topic_is_refused() {
    let route = "[[route]]\nfilter = \"plant/+/recipe/#\"\ntopic = \"recipes\"\nkey = \"{1}\"";
    let gateway = Setup::fresh().config(route).start();
    let anna = User::add(&gateway, "anna", "--publish # --deny plant/1/recipe/#");
    let mut client = anna.kafka(&gateway, "c");
    assert!(!produces(&mut client, "recipes", naming("1", &[])));
    assert!(produces(&mut client, "recipes", naming("2", &[])));
}

#[test]
fn a_topic_with_denied_messages_cannot_be_changed_or_deleted() {
    let gateway = Setup::fresh().local_anonymous().start();
    let anna = User::add(
        &gateway,
        "anna",
        &format!("{NO_RECIPES} --deny $kafka/topic/pay*"),
    );
    let mut client = anna.kafka(&gateway, "c");
    client.create("orders", 1, &[]);
    gateway.kafka().create("payments", 1, &[]);
    assert_eq!(
        ["orders", "payments", "mqtt"].map(|topic| manages(&mut client, topic)),
        [true, false, false]
    );
}

#[test]
fn a_consumer_does_not_get_records_whose_mqtt_topic_is_denied() {
    let gateway = Gateway::fresh();
    let mut writer = gateway.kafka();
    writer.create("orders", 1, &[]);
    let (open, secret) = (
        naming("open", &[Some("a")]),
        naming("secret", &[Some(RECIPE)]),
    );
    for records in [vec![secret.clone(), open, secret.clone()], vec![secret]] {
        writer
            .produce("orders", &batch_of(Compression::Gzip, &records))
            .unwrap();
    }
    let mut client = User::add(&gateway, "anna", NO_RECIPES).kafka(&gateway, "c");
    let got = fetch(&mut client, "orders").unwrap();
    assert_eq!(
        Vec::from_iter(got.into_iter().flat_map(|one| one.key)),
        ["open"]
    );
    // It does not get stuck at them either, for which KafkaJS needs a batch with a record.
    let last = batches(&client.fetched(&fetching("orders", 3))).remove(0);
    assert!(last.header().is_control());
    assert_eq!((last.next_offset(), last.record_count()), (4, 1));
}

#[test]
fn user_properties_cannot_pose_as_our_headers_and_reach_subscribers_unchanged() {
    use std::io::{Read, Write};
    let gateway = Gateway::fresh();
    let names = [
        "mqtt.qos",
        "mqtt.topic",
        "mqtt.client_id",
        "user.mqtt.topic",
        "edge-src",
        "user.x",
    ];
    let properties = names.map(|name| [vec![0x26], string(name), string("0")].concat());
    let properties = with_length(&properties.concat());
    let mut sender = gateway.connect(&Hello::v5("dev7"));
    sender.send(&frame(
        0x33,
        &[&string("a/b")[..], &[0, 1], &properties, b"x"].concat(),
    ));
    sender.wait(Packet::is_taken);

    let headers = fetch(&mut gateway.kafka(), "mqtt")
        .unwrap()
        .remove(0)
        .headers;
    let stored = Vec::from_iter(headers.iter().map(|one| String::from_utf8_lossy(&one.key)));
    let ours = "mqtt.topic mqtt.retain mqtt.client_id";
    let escaped = "user.mqtt.qos user.mqtt.topic user.mqtt.client_id user.user.mqtt.topic";
    assert_eq!(
        stored.join(" "),
        format!("{ours} {escaped} user.edge-src user.x")
    );

    // The client of the tests leaves out the properties of a message.
    let mut subscriber = std::net::TcpStream::connect(gateway.mqtt()).unwrap();
    subscriber.set_read_timeout(Some(SOON)).unwrap();
    let subscribe = test_support::mqtt::subscribe(5, 1, &[("a/b", 0)]);
    subscriber
        .write_all(&[Hello::v5("hmi").packet(), subscribe].concat())
        .unwrap();
    let (mut bytes, mut byte) = (Vec::new(), [0]);
    while split_frame(&bytes).is_none_or(|(first, ..)| first >> 4 != 3) {
        if split_frame(&bytes).is_some() {
            bytes.clear();
        }
        subscriber.read_exact(&mut byte).unwrap();
        bytes.extend(byte);
    }
    assert_eq!(
        bytes,
        frame(0x31, &[&string("a/b")[..], &properties, b"x"].concat())
    );
}

#[test]
fn a_dead_letter_needs_the_right_to_its_mqtt_topic_and_the_log_says_how_to_go_on() {
    let gateway = Gateway::fresh();
    gateway.kafka().create("mqtt-dlt", 1, &[]);
    let app = User::add(&gateway, "app", "--publish $kafka/topic/mqtt-dlt");
    let writes = |names: &[&'static str]| {
        let mut letter = record("ON");
        letter.headers.extend(names.iter().map(|name| Header {
            key: (*name).into(),
            value: Some("hall/heater/set".into()),
        }));
        let batch = batch_of(Compression::None, &[letter]);
        app.kafka(&gateway, "c").produce("mqtt-dlt", &batch).is_ok()
    };
    let headers = ["mqtt.topic", "mqtt.client_id", "kafka_dlt-original-topic"];
    assert!(!writes(&headers));
    let remedy = "dead letter, allow the MQTT topic: \
                  edge-broker user set NAME --add --publish FILTER";
    gateway.wait_for_line(remedy, SOON);
    gateway.command("user set app --add --publish hall/#");
    assert!(writes(&headers));
}

/// A dead letter from the topic `original` that has a key, but no header `mqtt.topic`.
fn letter_from(original: &'static str, key: &str) -> Record {
    let mut letter = naming(key, &[]);
    letter.headers.push(Header {
        key: "__connect.errors.topic".into(),
        value: Some(original.into()),
    });
    letter
}

#[test]
fn denials_cover_a_dead_letter_without_mqtt_topic_by_its_route_and_by_that_of_its_original() {
    let gateway = Setup::fresh().local_anonymous().start();
    let mut writer = gateway.kafka();
    writer.create("letters", 1, &[]);
    let mut client = User::add(&gateway, "anna", NO_RECIPES).kafka(&gateway, "c");
    for key in [RECIPE, "plant/1/temp"] {
        assert!(produces(&mut writer, "letters", letter_from("mqtt", key)));
    }
    let got = fetch(&mut client, "letters").unwrap();
    assert_eq!(
        Vec::from_iter(got.into_iter().flat_map(|one| one.key)),
        ["plant/1/temp"]
    );
    assert!(!produces(&mut client, "mqtt", letter_from("other", RECIPE)));
    gateway.wait_for_line("if this is a consumer's retry or dead letter", SOON);
}
