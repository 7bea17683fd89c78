//! A real Kafka that hands out a producer id a second time, while a gateway still has it.

use std::fs;
use std::time::Duration;

use super::TIMEOUT;
use crate::forwarding::versions;
use test_support::gateway::{Gateway, Setup};
use test_support::kafka::Kafka;
use test_support::raw_kafka::Client;
use test_support::raw_kafka::topics::{batch, producing};
use test_support::relay::Link;
use test_support::{assert_contains_all, eventually, scratch, tools, wait_until};

const CONFIG: &str =
    "[central]\nlinger_ms = 0\ndrain_jitter_s = 0\nretry_ms_max = 1000\nstatus_topic = ''\n";

fn gateway(kafka: &Kafka) -> Gateway {
    Setup::fresh()
        .config(CONFIG)
        .central(&kafka.address())
        .start()
}

/// Each message is a batch of its own, so all gateways count alike.
fn forward(gateway: &Gateway, values: &[&str]) {
    for value in values {
        gateway.ask(&["publish", "plant/temp", value]);
        let end = gateway.log("mqtt").len();
        wait_until("it is forwarded", TIMEOUT, || {
            std::thread::sleep(Duration::from_millis(200));
            gateway.status()["forward"]["forwarded"] == end
        });
    }
}

/// North forwards one message and idles. After the replacement, south sends first.
fn outlives(mut kafka: Kafka, replace: impl FnOnce(&mut Kafka), cause: &str) {
    let north = gateway(&kafka);
    forward(&north, &["lost"]);
    replace(&mut kafka);
    kafka.resume();
    let south = gateway(&kafka);
    let values = ["s1", "s2", "s3", "n1", "n2", "n3"];
    forward(&south, &values[..3]);
    forward(&north, &values[3..]);
    let there = kafka.read("mqtt").into_iter().map(|it| it.payload);
    assert_eq!(there.collect::<Vec<_>>(), values);
    let alarm = eventually("the alarm", TIMEOUT, || north.alarm("central.lost"));
    assert_contains_all(
        &alarm.to_string(),
        &[cause, "edge-broker uplink resend central --missing"],
    );

    kafka.kill();
    kafka.resume();
    forward(&south, &["s4"]);
    assert_eq!(south.alarm("central.lost"), None, "a restart loses nothing");
    let batches = kafka.stored("mqtt");
    let [first, last] = [0, 6].map(|at| batches[at].header().producer_id);
    assert_eq!(first, last, "south keeps its producer id");
}

#[test]
fn a_new_cluster_at_the_same_address_gets_every_new_message() {
    let scratch = scratch();
    let kafka = Kafka::start(scratch.path(), &versions()[0]);
    outlives(kafka, |it| it.format_anew(false), "another cluster");
}

#[test]
fn long_a_new_cluster_with_the_same_id_gets_every_new_message() {
    let scratch = scratch();
    let kafka = Kafka::start(scratch.path(), &versions()[0]);
    outlives(kafka, |it| it.format_anew(true), "created anew");
}

#[test]
fn long_a_cluster_with_an_older_disk_gets_every_new_message() {
    let scratch = scratch();
    let kafka = Kafka::start(scratch.path(), &versions()[0]);
    kafka.create_topic("mqtt", 1, &[]);
    let image = scratch.path().join("image");
    kafka.pause();
    tools::copy_folder(&kafka.data(), &image);
    kafka.unpause();
    let restore = |kafka: &mut Kafka| {
        kafka.kill();
        fs::remove_dir_all(kafka.data()).unwrap();
        fs::rename(&image, kafka.data()).unwrap();
    };
    outlives(kafka, restore, "truncated");
}

/// The gateway tells its batches from foreign ones by these timestamps.
fn assert_timestamps_are_told(kafka: &Kafka) {
    let mut client = Client::connect(kafka.door);
    let append_time = ("message.timestamp.type", "LogAppendTime");
    client.create("sent", 1, &[]);
    client.create("appended", 1, &[append_time]);
    client.create("packed", 1, &[append_time, ("compression.type", "gzip")]);
    let ours = batch(&["ours"]).with_producer(77, 0, 0);
    std::thread::sleep(Duration::from_millis(10));
    for topic in ["sent", "appended", "packed"] {
        wait_until("a leader", TIMEOUT, || client.produce(topic, &ours).is_ok());
        let stored = kafka.stored(topic)[0].header();
        assert_eq!(stored.base_timestamp_ms, ours.max_timestamp_ms());
        let other = batch(&["other"]).with_producer(77, 0, 0);
        let answer = client.ask(11, &producing(topic, other.into_bytes()));
        let told = &answer.responses[0].partition_responses[0];
        assert_eq!(told.log_append_time_ms, stored.max_timestamp_ms);
    }
}

#[test]
fn long_a_foreign_batch_with_the_numbers_of_an_unanswered_one_does_not_replace_it() {
    let scratch = scratch();
    let kafka = Kafka::start(scratch.path(), &versions()[0]);
    assert_timestamps_are_told(&kafka);
    let relay = kafka.relay(Link::Far(Duration::from_millis(1)));
    let setup = Setup::fresh().config(&format!("{CONFIG}compression = 'none'\n"));
    let setup = setup.central(&relay.address.to_string());
    let north = setup.start();
    forward(&north, &["kept"]);
    relay.cut_silently_after(20_000);
    north.ask(&["publish", "plant/temp", &"x".repeat(50_000)]);
    wait_until("the batch is lost", TIMEOUT, || relay.has_cut());
    north.kill9();

    let id = kafka.stored("mqtt")[0].header().producer_id;
    let foreign = batch(&["foreign"]).with_producer(id, 0, 1);
    assert_eq!(Client::connect(kafka.door).produce("mqtt", &foreign), Ok(1));
    let north = setup.start();
    north.ask(&["publish", "plant/temp", "new"]);
    wait_until("the last message", TIMEOUT, || {
        kafka.read("mqtt").iter().any(|it| it.payload == "new")
    });
    let sizes = kafka.read("mqtt").into_iter().map(|it| it.payload.len());
    assert_eq!(sizes.collect::<Vec<_>>(), [4, 7, 50_000, 3]);
}
