//! A topic that central refuses is parked and the others go on; repaired, it arrives complete and
//! in order. A record that central refuses for itself goes to the dead letters.

use std::time::Duration;

use firmware_client::{Event, Level};

use crate::forwarding::read_until;
use crate::shared_kafka::shared_kafka;
use test_support::gateway::{Gateway, Setup};
use test_support::kafka::Kafka;
use test_support::mqtt::Hello;
use test_support::sensor::{KEY_HEX, Sensor};
use test_support::{
    assert_contains, assert_contains_all, eventually, load, proved, scratch, wait_until,
};

const TOPICS: usize = 50;
const EACH: u32 = 20;
const MISSING: usize = 7;
const SMALL: usize = 23;
const CONFIG: &str = "[storage]\nwear_gb_per_day = 0\n\
                      [central]\ncreate_topics = false\non_rejected = \"park\"\n\
                      drain_jitter_s = 0\nlinger_ms = 50\n\
                      [[route]]\nfilter = \"fleet/+/data\"\ntopic = \"{1}\"\n";

fn name(n: usize) -> String {
    format!("fleet-{n:02}")
}

/// `EACH` messages to each topic, in turns.
fn publish_all(gateway: &Gateway) {
    let mut device = gateway.connect(&Hello::v3("device"));
    for number in 0..EACH {
        for n in 0..TOPICS {
            let value = load::value(n as u32, number, 200);
            device.publish_acked(&format!("fleet/{}/data", name(n)), value.as_bytes());
        }
    }
}

/// The topic in Kafka holds exactly what was published, in order.
fn complete(kafka: &Kafka, n: usize, time: Duration) {
    let got = read_until(kafka, &name(n), EACH as usize, time);
    let got: Vec<_> = got.iter().map(|r| r.payload.clone()).collect();
    let expected: Vec<_> = (0..EACH)
        .map(|number| load::value(n as u32, number, 200))
        .collect();
    assert_eq!(got, expected, "{}", name(n));
}

/// The device keeps a message until Kafka has it, also over a new connection. It does not wait for
/// topics that it never wrote to.
fn device_hears_of_central(gateway: &Gateway) {
    let topic = format!("fleet/{}/data", name(0));
    gateway.command(&format!(
        "device add press-7 --key {KEY_HEX} --allow {topic}"
    ));
    let mut sensor = Sensor::new("press-7");
    let topic = sensor.client.topic(&topic).unwrap();
    let now_ms = sensor.now_ms();
    let number = sensor
        .client
        .publish(topic, b"", b"last", Level::Central, now_ms);
    let is_there = || gateway.log(&name(0)).len() > EACH as usize;
    sensor.drive_until(gateway.device(), |_| is_there());
    sensor.cut();
    sensor.drive_until(gateway.device(), |sensor| sensor.client.is_empty());
    let reached = Event::Reached(number.unwrap(), Level::Central);
    assert!(sensor.events.contains(&reached), "{:?}", sensor.events);
}

#[test]
fn a_refused_topic_is_parked_and_the_others_go_on() {
    let scratch = scratch();
    let kafka = shared_kafka();
    let others: Vec<usize> = (0..TOPICS)
        .filter(|n| ![MISSING, SMALL].contains(n))
        .collect();
    let names: Vec<String> = others.iter().map(|n| name(*n)).collect();
    kafka.create_topics(&names);
    kafka.create_topic(&name(SMALL), 1, &["max.message.bytes=100"]);
    let setup = Setup::on(&scratch.path().join("data")).central(&kafka.address());
    let setup = setup.args(&["--device", "127.0.0.1:0"]);
    let gateway = setup.config(CONFIG).start();
    publish_all(&gateway);
    for n in &others {
        complete(&kafka, *n, Duration::from_secs(60));
    }
    let parked = eventually("both topics are parked", Duration::from_secs(30), || {
        let said = gateway.status().to_string();
        (said.contains("topic.parked")).then(|| gateway.run(&["status"]))
    });
    let parked = String::from_utf8_lossy(&parked.stdout).into_owned();
    for n in [MISSING, SMALL] {
        let row = parked.lines().find(|l| l.starts_with(&name(n)));
        assert!(
            row.is_some_and(|row| row.contains("PARKED")),
            "{}: {parked}",
            name(n)
        );
    }
    device_hears_of_central(&gateway);
    kafka.create_topic(&name(MISSING), 1, &[]);
    kafka.alter_topic(&name(SMALL), "max.message.bytes=1048588");
    for n in [MISSING, SMALL] {
        gateway.ask(&["central", "retry", &name(n)]);
        complete(&kafka, n, Duration::from_secs(60));
    }
    wait_until(
        "nothing is parked any more",
        Duration::from_secs(10),
        || !gateway.status().to_string().contains("topic.parked"),
    );
    proved!(
        "{TOPICS} topics, one missing, one with max.message.bytes=100: {} went on, both arrived \
         complete and in order after repair",
        others.len()
    );
}

#[test]
fn a_record_that_central_refuses_goes_to_the_dead_letters() {
    let scratch = scratch();
    let kafka = shared_kafka();
    kafka.create_topic("mqtt", 1, &["max.message.bytes=4000"]);
    let setup = Setup::on(&scratch.path().join("data"))
        .central(&kafka.address())
        .config("[central]\ndrain_jitter_s = 0\nlinger_ms = 50\n");
    let gateway = setup.start();
    let mut device = gateway.connect(&Hello::v3("device"));
    let mut rng = fastrand::Rng::with_seed(1);
    let large: String = (0..9000).map(|_| rng.alphanumeric()).collect();
    for n in 0..30 {
        let value = if n == 10 {
            large.clone()
        } else {
            format!("small {n}")
        };
        device.publish_acked("a", value.as_bytes());
    }
    let got = read_until(&kafka, "mqtt", 29, Duration::from_secs(60));
    let got: Vec<_> = got.into_iter().map(|r| r.payload).collect();
    let expected: Vec<_> = (0..30)
        .filter(|n| *n != 10)
        .map(|n| format!("small {n}"))
        .collect();
    assert_eq!(got, expected, "the others, in order");
    let line = gateway.command(r"tail _dead_letter --from-beginning -e --format %h|%s\n");
    let (headers, value) = line.trim_end().split_once('|').expect("one dead letter");
    assert_eq!(value, large);
    assert_contains_all(headers, &["edge-error", "edge-src"]);
    // Otherwise the newest records are sent again, and the refused one becomes a second letter.
    eventually("progress is noted", Duration::from_secs(10), || {
        let status = gateway.status();
        let topics = status["topics"].as_array()?;
        let mqtt = topics.iter().find(|topic| topic["name"] == "mqtt")?;
        (mqtt["partitions"][0]["forwarded"] == 30).then_some(())
    });
    gateway.kill9();
    let gateway = setup.start();
    let status = gateway.status();
    assert_eq!(status["letters"]["unseen"], 1);
    let verdict = status["verdict"]["text"].as_str().unwrap_or_default();
    assert_contains(verdict, "central refused 1 record");
    gateway.ask(&["central", "letters", "--seen"]);
    assert!(gateway.status()["letters"].is_null());
    gateway.kill9();
    let status = setup.start().status();
    assert!(status["letters"].is_null(), "{status}");
    proved!(
        "a record too large for central went to _dead_letter, 29 others arrived; status names it \
         until it was seen, also over kill -9"
    );
}
