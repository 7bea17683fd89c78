//! A real Kafka that hands out a producer id a second time, while a gateway still has it.

use std::fs;
use std::process::Command;

use super::PATIENCE;
use crate::forwarding::versions;
use test_support::gateway::{Gateway, Setup};
use test_support::kafka::Kafka;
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
        wait_until("it is forwarded", PATIENCE, || {
            std::thread::sleep(std::time::Duration::from_millis(200));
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
    let alarm = eventually("the alarm", PATIENCE, || north.alarm("central.lost"));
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
    tools::stdout_of(Command::new("cp").arg("-a").args([&kafka.data(), &image]));
    kafka.unpause();
    let restore = |kafka: &mut Kafka| {
        kafka.kill();
        fs::remove_dir_all(kafka.data()).unwrap();
        fs::rename(&image, kafka.data()).unwrap();
    };
    outlives(kafka, restore, "truncated");
}
