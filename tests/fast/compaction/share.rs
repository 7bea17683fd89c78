//! Compacted topics in a full store: they lose nothing, and they leave room for the others.

use std::time::Duration;

use kafka_wire::protocol::{ErrorCode, ProduceRequest};
use kafka_wire::{Compression, Record};

use test_support::gateway::{Gateway, Setup};
use test_support::load::value;
use test_support::mqtt::{self, Hello, Packet};
use test_support::raw_kafka::Client;
use test_support::raw_kafka::topics::{batch_of, offset_at, producing, record};
use test_support::{eventually, reserved_address, scratch};

/// The share of compacted topics is 6 MiB.
const SMALL: &str = "[storage]\nbytes_max = '24MiB'\nslice_bytes = '1MiB'\ncompression = 'none'";
const COMPACT: (&str, &str) = ("cleanup.policy", "compact");
const FULL: Result<i64, ErrorCode> = Err(ErrorCode::KAFKA_STORAGE_ERROR);
const VALUE_BYTES: usize = 50_000;
pub(super) const PATIENCE: Duration = Duration::from_secs(60);

/// Writes a value of some size to a key, or a tombstone.
fn put(client: &mut Client, topic: &str, key: u32, bytes: Option<usize>) -> Result<i64, ErrorCode> {
    let record = Record {
        key: Some(format!("key-{key}").into()),
        value: bytes.map(|bytes| value(key, 0, bytes).into()),
        ..record("")
    };
    client.produce(topic, &batch_of(Compression::None, &[record]))
}

/// Publishes at QoS 1 and gives the reason code of the PUBACK.
pub(super) fn publish(device: &mut mqtt::Client, topic: &str, payload: &[u8], retain: bool) -> u8 {
    device.publish(topic, payload, 1, retain);
    match device.wait(|packet| matches!(packet, Packet::Puback { .. })) {
        Packet::Puback { reason, .. } => reason,
        other => panic!("{other:?}"),
    }
}

/// Publishes so many MB by MQTT. A slow machine may take a moment to make room for a message.
fn flood(gateway: &Gateway, megabytes: usize) {
    let mut device = mqtt::Client::connect(gateway.mqtt(), &Hello::v5("camera"));
    let picture = value(0, 0, 200_000);
    for _ in 0..5 * megabytes {
        eventually("room for a picture", PATIENCE, || {
            (publish(&mut device, "camera/1", picture.as_bytes(), false) < 0x80).then_some(())
        });
    }
}

pub(super) fn has_alarm(gateway: &Gateway, code: &str) -> bool {
    gateway.status()["alarms"]
        .to_string()
        .contains(&format!("\"{code}\""))
}

/// Writes what `write` makes of each number until that is refused, and gives that number. Beyond
/// the share it slows down, because the gateway reads the keys while they come.
fn until_refused(mut write: impl FnMut(u32) -> bool) -> u32 {
    let is_refused = |number: &u32| {
        if *number > 125 {
            std::thread::sleep(Duration::from_millis(50));
        }
        !write(*number)
    };
    (0..300).find(is_refused).expect("a refusal")
}

#[test]
fn a_full_store_keeps_the_newest_value_of_each_key_and_compact_delete_still_expires() {
    let dir = scratch();
    let setup = Setup::on(dir.path()).config(SMALL);
    let gateway = setup.start();
    let mut client = Client::connect(gateway.kafka_address());
    let both = ("cleanup.policy", "compact,delete");
    client.create("_schemas", 1, &[COMPACT]);
    client.create("week", 1, &[both]);
    client.create("moment", 1, &[both, ("retention.ms", "1")]);
    for topic in ["_schemas", "week", "moment"] {
        assert_eq!(put(&mut client, topic, 1, Some(100)), Ok(0));
    }
    flood(&gateway, 40);
    assert!(
        client.listed(&offset_at("mqtt", -2)).0 > 0,
        "the store was full"
    );
    eventually("the expiry", PATIENCE, || {
        (client.listed(&offset_at("moment", -2)).0 == 1).then_some(())
    });
    gateway.kill9();
    let gateway = setup.start();
    for topic in ["_schemas", "week"] {
        let values = gateway.log(topic).into_iter().map(|record| record.value);
        assert_eq!(Vec::from_iter(values), [value(1, 0, 100)], "{topic}");
    }
}

#[test]
fn beyond_their_share_new_keys_are_refused_and_everything_else_goes_on() {
    let dir = scratch();
    let setup = Setup::on(dir.path()).config(SMALL);
    let gateway = setup.start();
    let mut client = Client::connect(gateway.kafka_address());
    client.create("state", 1, &[COMPACT]);
    let mut device = mqtt::Client::connect(gateway.mqtt(), &Hello::v5("panel"));
    device.retain_acked("lamp/1", b"on");
    let taken = until_refused(|key| put(&mut client, "state", key, Some(VALUE_BYTES)).is_ok());
    assert!((120..180).contains(&taken), "{taken} keys");
    gateway.kill9();

    let gateway = setup.start();
    eventually("the alarm", PATIENCE, || {
        has_alarm(&gateway, "storage.compacted").then_some(())
    });
    let mut client = Client::connect(gateway.kafka_address());
    assert_eq!(put(&mut client, "state", 9999, Some(1)), FULL);
    assert!(put(&mut client, "state", 0, Some(VALUE_BYTES)).is_ok());
    let hello = Hello::v5("panel").will("panel/state", "gone", 1, false);
    let mut device = mqtt::Client::connect(gateway.mqtt(), &hello);
    assert_eq!(publish(&mut device, "lamp/2", b"on", true), 0x97);
    device.retain_acked("lamp/1", b"off");
    gateway.ask(&["user", "add", "anna"]);
    gateway.ask(&["device", "add", "sensor"]);
    flood(&gateway, 30);
    let keys = gateway.log("state").into_iter().map(|record| record.key);
    assert_eq!(
        std::collections::BTreeSet::from_iter(keys).len(),
        taken as usize
    );

    for key in 0..taken / 2 {
        assert!(put(&mut client, "state", key, None).is_ok());
    }
    eventually("room", PATIENCE, || {
        put(&mut client, "state", 9999, Some(1)).ok()
    });
    assert!(!has_alarm(&gateway, "storage.compacted"));
}

#[test]
fn retained_messages_cannot_fill_the_store() {
    let dir = scratch();
    let gateway = Setup::on(dir.path()).config(SMALL).start();
    let mut device = mqtt::Client::connect(gateway.mqtt(), &Hello::v5("camera"));
    let picture = value(0, 0, VALUE_BYTES);
    let retain = |at| {
        publish(
            &mut device,
            &format!("still/{at}"),
            picture.as_bytes(),
            true,
        ) < 0x80
    };
    let taken = until_refused(retain);
    assert!((115..180).contains(&taken), "{taken} topics");
    assert!(has_alarm(&gateway, "storage.compacted"));
    let by_command = gateway.run(&["publish", "--mqtt", "--retain", "still/new", "x"]);
    let said = String::from_utf8_lossy(&by_command.stderr);
    assert!(said.contains("storage.compacted_percent_max"), "{said}");
    gateway.ask(&["user", "add", "anna"]);
    flood(&gateway, 15);
}

/// Compaction leaves records alone that central lacks, so one key is enough to fill a store.
#[test]
fn values_that_wait_for_central_are_refused_before_they_fill_the_store() {
    let dir = scratch();
    let setup = Setup::on(dir.path()).config(SMALL);
    let gateway = setup.central(&reserved_address().to_string()).start();
    let mut client = Client::connect(gateway.kafka_address());
    client.create("state", 1, &[COMPACT, ("edge.forward", "true")]);
    let taken = until_refused(|_| put(&mut client, "state", 1, Some(VALUE_BYTES)).is_ok());
    assert!((180..240).contains(&taken), "{taken} values");
    assert!(put(&mut client, "state", 1, None).is_ok());
    flood(&gateway, 20);
    assert_eq!(gateway.log("state").len(), taken as usize + 1);
}

/// The queue of appends is larger than this store's share.
#[test]
fn a_producer_that_does_not_wait_for_answers_cannot_fill_the_store() {
    let dir = scratch();
    let gateway = Setup::on(dir.path()).config(SMALL).start();
    let mut client = Client::connect(gateway.kafka_address());
    client.create("state", 1, &[COMPACT]);
    for key in 0..60 {
        put(&mut client, "state", key, Some(VALUE_BYTES)).unwrap();
    }
    let picture = record(value(0, 0, 500_000));
    for key in 0..60 {
        let key = Some(format!("picture-{key}").into());
        let batch = batch_of(
            Compression::None,
            &[Record {
                key,
                ..picture.clone()
            }],
        );
        client.send(11, &producing("state", batch.into_bytes()));
    }
    let answers = (0..60).map(|_| client.receive::<ProduceRequest>(11).responses.remove(0));
    let taken = answers
        .filter(|topic| topic.partition_responses[0].error_code == 0)
        .count();
    assert!((1..20).contains(&taken), "{taken} of 500 KB");
    flood(&gateway, 15);
}
