//! Power cuts under `mosquitto_pub`, with a real Kafka as central and an archive on FAT32.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::Value;
use test_support::kafka::Kafka;
use test_support::process::Process;
use test_support::{proved, scratch, tools, wait_until};

use crate::machine::{ADDRESS, HOST, Pi};
use crate::{CONFIG_FILE, allow_stick, gateway};

const CUTS: usize = 5;
const BACK_UP: &str = "sudo edge-broker backup /mnt/usb/gw.ebk";
const FLUSH: &str = "sudo edge-broker uplink flush usb";

fn central(folder: &Path) -> Kafka {
    let protocols = ["CONTROLLER", "PLAINTEXT", "RELAY", "LAN"].map(|it| format!("{it}:PLAINTEXT"));
    let more = format!("listener.security.protocol.map={}\n", protocols.join(","));
    let jars = tools::installed("kafka-4.4.0");
    let mut kafka = Kafka::new(folder, &jars, &format!("LAN://{HOST}:9092,"), &more, &[]);
    kafka.resume();
    kafka
}

/// Sends `ROUND-1`, `ROUND-2` and so on. Each number is also the packet id of its message.
fn sensor(round: usize) -> Process {
    let script = format!(
        "exec stdbuf -oL mosquitto_pub -d -h {ADDRESS} -q 1 -t plant/oven -l < <(
           for n in {{1..10000}}; do echo {round}-$n || exit; sleep 0.02; done)"
    );
    Process::start(Command::new("bash").args(["-c", &script]))
}

fn acknowledged(printed: &[String]) -> impl Iterator<Item = &str> {
    printed.iter().filter_map(|line| {
        line.split_once("received PUBACK (Mid: ")?
            .1
            .split(',')
            .next()
    })
}

/// The values in the JSON lines that a script prints, in the order of their offsets.
fn values(pi: &Pi, script: &str) -> Vec<String> {
    let mut records: Vec<Value> = pi
        .run(script)
        .lines()
        .map(|it| it.parse().unwrap())
        .collect();
    records.sort_by_key(|it| it["offset"].as_i64());
    records
        .iter()
        .map(|it| it["value"].as_str().unwrap().to_owned())
        .collect()
}

#[test]
fn each_acknowledged_message_reaches_kafka_and_the_stick_as_often_as_it_is_in_the_log() {
    let (mut pi, folder) = (gateway("mkfs.vfat -F 32 -n"), scratch());
    let kafka = central(folder.path());
    pi.append(
        CONFIG_FILE,
        &format!("interval_s = 2\n[central]\nbootstrap = ['{HOST}:9092']\ndrain_jitter_s = 0"),
    );
    allow_stick(&pi);
    pi.run(BACK_UP);

    let mut random = fastrand::Rng::with_seed(test_support::seed());
    let mut acked = Vec::new();
    for round in 0..CUTS {
        let (mut sensor, count) = (sensor(round), random.usize(200..500));
        sensor.until("PUBACKs", |printed| {
            acknowledged(printed).nth(count).map(drop)
        });
        // These say that they are done long before the kernel would write the stick by itself.
        match round {
            1 => drop(pi.until(FLUSH)),
            3 => drop(pi.run(BACK_UP)),
            _ => {}
        }
        pi.cut_power();
        acked.extend(acknowledged(&sensor.printed()).map(|number| format!("{round}-{number}")));
        drop(sensor);
        pi.boot();
        pi.until("mountpoint /mnt/usb");
        pi.run(&format!("{BACK_UP} --check"));
    }

    let log = values(&pi, "sudo edge-broker export mqtt");
    let lost = Vec::from_iter(acked.iter().filter(|it| !log.contains(it)));
    assert!(lost.is_empty(), "{lost:?}");
    pi.until(FLUSH);
    assert_eq!(values(&pi, "zcat /mnt/usb/edge/mqtt/*/*/*.gz"), log);
    let forwarded = || Vec::from_iter(kafka.read("mqtt").into_iter().map(|it| it.payload));
    wait_until(
        "Kafka has the last message",
        Duration::from_secs(180),
        || forwarded().last() == log.last(),
    );
    assert_eq!(forwarded(), log);
    pi.until("sudo edge-broker status");
    proved!(
        "{CUTS} power cuts: {} messages were acknowledged, and the log, Kafka and the FAT32 stick \
         have the same {}",
        acked.len(),
        log.len()
    );
}
