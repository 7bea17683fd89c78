//! A message as a record, and the record as a message again.

use edge_site::{CleanupPolicy, Compression, Record};
use kafka_wire::{BatchBuilder, RecordsBytes};

use super::*;

fn text(text: &'static str) -> Bytes {
    Bytes::from_static(text.as_bytes())
}

fn publish(qos: QoS, user: &[(&'static str, &'static str)]) -> Publish {
    let user = user.iter().map(|(k, v)| (text(k), text(v))).collect();
    Publish {
        qos,
        topic: text("a/b"),
        payload: text("71.3"),
        properties: Some(Box::new(PublishProperties {
            content_type: Some(text("text/plain")),
            user,
            ..Default::default()
        })),
        ..Default::default()
    }
}

fn record(publish: &Publish) -> Stored {
    Stored::of(&AsRecord::retained(publish, b"dev7"))
}

fn message(record: &Stored) -> Option<Message> {
    MqttRecord::new(record.view())?.message()
}

fn was_live(record: &Stored) -> bool {
    MqttRecord::new(record.view()).is_some_and(|record| record.was_live)
}

/// A record as it comes out of the log.
struct Stored(RecordsBytes);

impl Stored {
    fn of(record: &AsRecord) -> Stored {
        let mut written = Vec::new();
        record.parts().put(&mut written);
        assert_eq!(record.bytes(), record_bytes(written.len()));
        assert!(record.bytes() <= record.bytes_upper_bound());
        let mut builder = BatchBuilder::new(Compression::None);
        builder.push_written(17, &written);
        Stored(builder.build(0, 0).decompress(1 << 20).unwrap())
    }

    fn from_elsewhere(record: &Record) -> Stored {
        let mut builder = BatchBuilder::new(Compression::None);
        builder.push(record);
        Stored(builder.build(0, 0).decompress(1 << 20).unwrap())
    }

    fn view(&self) -> RecordView<'_> {
        self.0.views().next().unwrap().unwrap()
    }

    fn names(&self) -> Vec<&str> {
        let names = self.view().headers().map(|(name, _)| name);
        names
            .map(|name| std::str::from_utf8(name).unwrap())
            .collect()
    }
}

#[test]
fn headers_come_in_the_documented_order() {
    let record = record(&publish(QoS::AtMostOnce, &[("x", "1"), ("x", "2")]));
    let expected = [
        "mqtt.topic",
        "mqtt.content_type",
        "mqtt.client_id",
        "mqtt.qos",
        "x",
        "x",
    ];
    assert_eq!(record.names(), expected);
    assert!(was_live(&record));
}

#[test]
fn a_record_gives_its_message_back() {
    for qos in [QoS::AtMostOnce, QoS::AtLeastOnce] {
        let mut sent = publish(qos, &[("x", "1"), ("x", "2")]);
        sent.retain = true;
        let properties = sent.properties.as_mut().unwrap();
        properties.response_topic = Some(text("r/t"));
        properties.correlation_data = Some(text("\u{1}"));
        properties.expiry_s = Some(60);
        properties.payload_format = Some(1);
        let read = message(&record(&sent)).unwrap();
        assert_eq!(read.publish, sent);
        assert_eq!(read.client_id, "dev7");
    }
}

/// The key stayed in the compacted topic and at central for ever, with an empty value.
#[test]
fn a_cleared_retained_message_deletes_its_key_in_a_compacted_topic_only() {
    let topic = |cleanup_policy| TopicConfig {
        cleanup_policy,
        ..TopicConfig::default()
    };
    let compacted = topic(CleanupPolicy::CompactDelete);
    let mut clears = publish(QoS::AtLeastOnce, &[]);
    (clears.retain, clears.payload) = (true, Bytes::new());
    assert_eq!(value_of(&clears, &compacted), None);
    let deleting = topic(CleanupPolicy::Delete);
    assert_eq!(value_of(&clears, &deleting), Some(&[][..]));
    let event = Publish {
        retain: false,
        ..clears.clone()
    };
    assert_eq!(value_of(&event, &compacted), Some(&[][..]));
    let record = Stored::of(&AsRecord::new(&clears, b"dev7", b"a/b", &compacted));
    let view = record.view();
    assert_eq!((view.key, view.value), (Some(&b"a/b"[..]), None));
    assert_eq!(
        message(&record).unwrap().publish,
        clears,
        "read as it was sent"
    );
}

#[test]
fn a_user_property_cannot_pass_for_our_mark_of_qos_0() {
    let sent = publish(
        QoS::AtLeastOnce,
        &[("mqtt.qos", "0"), ("mqtt.topic", "else")],
    );
    let record = record(&sent);
    assert!(!was_live(&record));
    let read = message(&record).unwrap();
    assert_eq!(read.publish, sent);
}

#[test]
fn a_record_with_a_text_that_mqtt_cannot_carry_is_not_delivered() {
    let sent = publish(QoS::AtLeastOnce, &[("x", "1")]);
    assert!(message(&record(&sent)).is_some());
    let long = Publish {
        topic: "x".repeat(65_536).into(),
        ..sent
    };
    assert_eq!(message(&record(&long)), None);
}

#[test]
fn records_of_other_doors_are_no_mqtt_messages() {
    let record = Stored::from_elsewhere(&Record {
        value: Some(text("x")),
        ..Default::default()
    });
    assert_eq!(message(&record), None);
    assert!(!was_live(&record));
}
