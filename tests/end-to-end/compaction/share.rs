//! Compacted topics in a full store: they lose nothing, and they leave room for the others.

use std::time::Duration;

use kafka_wire::protocol::{ErrorCode, ProduceRequest};
use kafka_wire::{Compression, Record};

use test_support::gateway::{Gateway, Setup};
use test_support::load::value;
use test_support::mqtt::{self, Hello};
use test_support::raw_kafka::Client;
use test_support::raw_kafka::topics::{batch_of, offset_at, producing, record};
use test_support::{assert_contains, eventually, reserved_address, wait_until};

/// The share of compacted topics is 6 MiB.
const SMALL: &str = "[storage]\nbytes_max = '24MiB'\nslice_bytes = '1MiB'\ncompression = 'none'";
const COMPACT: (&str, &str) = ("cleanup.policy", "compact");
const FULL: Result<i64, ErrorCode> = Err(ErrorCode::KAFKA_STORAGE_ERROR);
const VALUE_BYTES: usize = 50_000;
pub(super) const TIMEOUT: Duration = Duration::from_secs(60);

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
    device.puback().1
}

/// Publishes so many MB by MQTT. A slow machine may take a moment to make room for a message.
fn flood(gateway: &Gateway, megabytes: usize) {
    let mut device = gateway.connect(&Hello::v5("camera"));
    let picture = value(0, 0, 200_000);
    for _ in 0..5 * megabytes {
        wait_until("room for a picture", TIMEOUT, || {
            publish(&mut device, "camera/1", picture.as_bytes(), false) < 0x80
        });
    }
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
    let setup = Setup::fresh().config(SMALL);
    let gateway = setup.start();
    let mut client = gateway.kafka();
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
    wait_until("the expiry", TIMEOUT, || {
        client.listed(&offset_at("moment", -2)).0 == 1
    });
    gateway.kill9();
    let gateway = setup.start();
    for topic in ["_schemas", "week"] {
        assert_eq!(gateway.values(topic), [value(1, 0, 100)], "{topic}");
    }
}

#[test]
fn beyond_their_share_new_keys_are_refused_and_everything_else_goes_on() {
    let setup = Setup::fresh().config(SMALL).local_anonymous();
    let gateway = setup.start();
    let mut client = gateway.kafka();
    client.create("state", 1, &[COMPACT]);
    let mut device = gateway.connect(&Hello::v5("panel"));
    device.retain_acked("lamp/1", b"on");
    let taken = until_refused(|key| put(&mut client, "state", key, Some(VALUE_BYTES)).is_ok());
    assert!((120..180).contains(&taken), "{taken} keys");
    gateway.kill9();

    let gateway = setup.start();
    wait_until("the alarm", TIMEOUT, || {
        gateway.alarm("storage.compacted").is_some()
    });
    let mut client = gateway.kafka();
    assert_eq!(put(&mut client, "state", 9999, Some(1)), FULL);
    assert!(put(&mut client, "state", 0, Some(VALUE_BYTES)).is_ok());
    let hello = Hello::v5("panel").will("panel/state", "gone", 1, false);
    let mut device = gateway.connect(&hello);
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
    eventually("room", TIMEOUT, || {
        put(&mut client, "state", 9999, Some(1)).ok()
    });
    assert!(gateway.alarm("storage.compacted").is_none());
}

#[test]
fn retained_messages_cannot_fill_the_store() {
    let gateway = Setup::fresh().config(SMALL).local_anonymous().start();
    let mut device = gateway.connect(&Hello::v5("camera"));
    let picture = value(0, 0, VALUE_BYTES);
    let picture = picture.as_bytes();
    let retain = |at| publish(&mut device, &format!("still/{at}"), picture, true) < 0x80;
    let taken = until_refused(retain);
    // The share holds 125 pictures. It is measured only now and then, so more can get in.
    let share = (6 << 20) / VALUE_BYTES as u32;
    assert!((share - 10..share + 55).contains(&taken), "{taken} topics");
    assert!(gateway.alarm("storage.compacted").is_some());
    let by_command = gateway.run(&["publish", "--mqtt", "--retain", "still/new", "x"]);
    let said = String::from_utf8_lossy(&by_command.stderr);
    assert_contains(&said, "storage.compacted_percent_max");
    gateway.ask(&["user", "add", "anna"]);
    flood(&gateway, 15);
}

/// Compaction leaves records alone that central lacks, so one key is enough to fill a store.
#[test]
fn values_that_wait_for_central_are_refused_before_they_fill_the_store() {
    let setup = Setup::fresh().config(SMALL);
    let gateway = setup.central(&reserved_address().to_string()).start();
    let mut client = gateway.kafka();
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
    let gateway = Setup::fresh().config(SMALL).start();
    let mut client = gateway.kafka();
    client.create("state", 1, &[COMPACT]);
    for key in 0..60 {
        put(&mut client, "state", key, Some(VALUE_BYTES)).unwrap();
    }
    let mut picture = [record(value(0, 0, 500_000))];
    for key in 0..60 {
        picture[0].key = Some(format!("picture-{key}").into());
        let batch = batch_of(Compression::None, &picture);
        client.send(11, &producing("state", batch.into_bytes()));
    }
    let answers = (0..60).map(|_| client.receive::<ProduceRequest>(11).responses.remove(0));
    let taken = answers
        .filter(|topic| topic.partition_responses[0].error_code == 0)
        .count();
    assert!((1..20).contains(&taken), "{taken} of 500 KB");
    flood(&gateway, 15);
}
