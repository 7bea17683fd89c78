//! MQTT and Kafka meet: the clients of each protocol get what those of the other one wrote.

use std::process::Command;

use crate::broker::{Broker, create_topic};
use crate::clients::{consume, kcat, node, produce, python};
use test_support::clock::wall_ms;
use test_support::mqtt::Hello;
use test_support::process::{Process, run};
use test_support::proved;

fn mosquitto(program: &str, broker: &Broker, args: &str) -> Command {
    let port = broker.gateway.mqtt().port().to_string();
    // Into a pipe the clients of Mosquitto would print late.
    let mut client = Command::new("stdbuf");
    client.args(["-oL", program, "-h", "127.0.0.1", "-p", &port]);
    client.args(["-V", "5", "-q", "1"]).args(args.split(' '));
    client
}

#[test]
fn a_kafka_consumer_gets_an_mqtt_publish_with_key_headers_and_time() {
    let broker = Broker::start();
    let publish = |payload| {
        let args = "-i press-1 -t plant/press1/temp -D publish user-property unit C -m";
        run(mosquitto("mosquitto_pub", &broker, args).arg(payload));
    };
    let before = wall_ms();
    publish("71.3");
    let after = wall_ms();
    let read = consume(&broker.address, "mqtt", "%o %k %h %s %T");
    let (record, time) = read[0].rsplit_once(' ').unwrap();
    let headers = "mqtt.topic=plant/press1/temp,mqtt.client_id=press-1,unit=C";
    assert_eq!(record, format!("0 plant/press1/temp {headers} 71.3"));
    assert!((before..=after).contains(&time.parse().unwrap()), "{time}");

    // This consumer would wait longer than the test does, if a publish did not wake it.
    let args = "-C -t mqtt -o beginning -c 2 -u -X fetch.wait.max.ms=200000 \
        -X socket.timeout.ms=300000";
    let mut waiting = Process::start(&mut kcat(&broker.address, args));
    waiting.until("the first message", |lines| lines.first().cloned());
    publish("71.4");
    assert_eq!(waiting.finish(), ["71.3", "71.4"]);
    proved!("kcat gets what mosquitto_pub sent, with key, headers and time");
}

/// A message as a machine sends it: JSON of about 235 bytes.
fn reading(number: usize) -> String {
    let (time_ms, celsius) = (1_700_000_000_000 + number, 60 + number % 17);
    format!(
        r#"{{{},"sequence":{number},"time":{time_ms},{}{celsius}.3}},{}"#,
        r#""site":"plant-1","line":"line-4","machine":"press-1""#,
        r#""temperature":{"unit":"degC","quality":"good","value":"#,
        r#""pressure":{"unit":"bar","quality":"good","value":182.5},"state":"running"}"#
    )
}

/// None of these clients reads lz4 without an extra package. The messages fill several answers.
#[test]
fn clients_without_extra_codecs_read_what_mqtt_clients_published() {
    const COUNT: usize = 10_000;
    let broker = Broker::start();
    let sent: Vec<String> = (0..COUNT).map(reading).collect();
    let mut device = broker.gateway.connect(&Hello::v3("press-1"));
    // The first one makes a batch by itself.
    for window in [&sent[..1]].into_iter().chain(sent[1..].chunks(100)) {
        for message in window {
            device.publish("plant/press1/state", message.as_bytes(), 1, false);
        }
        for _ in window {
            device.puback();
        }
    }
    let mut readers = [
        node("kafkajs", "tests/kafka/js/reader.js"),
        python("reader.py"),
        python("reader.py"),
    ];
    readers[1].arg("kafka-python");
    readers[2].arg("aiokafka");
    for mut reader in readers {
        let read = run(reader.args([&broker.address, &COUNT.to_string()]));
        assert!(read == sent, "{reader:?} read {} messages", read.len());
    }
    proved!("KafkaJS, kafka-python and aiokafka, as installed, read 10,000 MQTT messages");
}

#[test]
fn an_mqtt_subscriber_gets_a_kafka_record_that_names_its_topic() {
    let broker = Broker::start();
    create_topic(&broker.gateway, "commands", 1);
    let mut subscriber = mosquitto("mosquitto_sub", &broker, "-d -t plant/# -C 2 -F");
    let mut subscriber = Process::start(subscriber.arg("got %t %p [%P]"));
    subscriber.until("its SUBACK", |lines| {
        lines.iter().position(|line| line.contains("SUBACK"))
    });
    let send = |args: &str, value| produce(&broker.address, &format!("-t commands {args}"), value);
    send("-H mqtt.topic=plant/press1/set -H by=planner", "stop");
    send("-H by=planner", "for Kafka only");
    send("-H mqtt.topic=plant/press2/set -z gzip", &"go".repeat(100));
    let mut got = subscriber.finish();
    got.retain(|line| line.starts_with("got "));
    let second = format!("got plant/press2/set {} []", "go".repeat(100));
    assert_eq!(got, ["got plant/press1/set stop [by:planner]", &second]);
    proved!("mosquitto_sub gets the records of kcat that have the header mqtt.topic");
}
