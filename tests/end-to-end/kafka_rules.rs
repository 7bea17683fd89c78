//! The rules of Kafka's protocol that clients depend on, and the mistakes that other servers made.
//!
//! A raw client asks the real program. The rules of frames and versions are here, the others in
//! the files below.

mod consumers;
mod groups;
mod large;
mod metrics;
mod quotas;
mod read_ahead;
mod records;
mod retention;
mod served;
mod topics;
mod transactions;
mod versions;

use kafka_wire::protocol::*;

use test_support::gateway::{Gateway, Setup};
use test_support::raw_kafka::topics::{batch, fetching, metadata_of, offset_at, producing};
use test_support::raw_kafka::{Client, End, TIMEOUT, frame_of, framed, text};

/// A gateway with the topic `t` of one partition.
struct Door {
    gateway: Gateway,
    topic_id: KafkaUuid,
    setup: Setup,
}

impl Door {
    fn open() -> (Door, Client) {
        let setup = Setup::fresh();
        let gateway = setup.start();
        let mut client = gateway.kafka();
        let topic_id = client.create("t", 1, &[]);
        let door = Door {
            gateway,
            topic_id,
            setup,
        };
        (door, client)
    }

    fn client(&self) -> Client {
        self.gateway.kafka()
    }

    /// The same folder after `kill -9`.
    fn killed_and_started(mut self) -> (Door, Client) {
        self.gateway.kill9();
        self.gateway = self.setup.start();
        // Until its first write is synced, the coordinator tells clients to ask again.
        test_support::wait_until("it is ready", TIMEOUT, || {
            self.gateway.get("/ready").0 == 200
        });
        let client = self.client();
        (self, client)
    }
}

#[test]
fn api_versions_of_the_future_is_answered_in_version_0() {
    let (_door, mut client) = Door::open();
    // Key 18, version 99, correlation id 7, and a header that nobody can read yet.
    client.send_bytes(&framed(&[0, 18, 0, 99, 0, 0, 0, 7, 0xff, 0xfe]), TIMEOUT);
    let frame = client.frame(TIMEOUT).unwrap();
    let (id, answer) = parse_response::<ApiVersionsRequest>(0, frame).unwrap();
    assert_eq!(
        (id, ErrorCode(answer.error_code)),
        (7, ErrorCode::UNSUPPORTED_VERSION)
    );
    let own = answer.api_keys.iter().find(|api| api.api_key == 18);
    assert_eq!(own.map(|api| api.max_version), Some(4));
    assert_eq!(client.ask(0, &ApiVersionsRequest::default()).error_code, 0);
}

#[test]
fn the_name_of_a_clients_software_is_checked() {
    let (_door, mut client) = Door::open();
    let request = ApiVersionsRequest::default()
        .with_client_software_name(text("two words"))
        .with_client_software_version(text("1.0"));
    let code = ErrorCode(client.ask(3, &request).error_code);
    assert_eq!(code, ErrorCode::INVALID_REQUEST);
}

/// Older librdkafka compresses only if `Produce` begins at 0, and logs in only if `JoinGroup` does.
#[test]
fn the_oldest_versions_are_advertised_and_telemetry_is_not() {
    let (_door, mut client) = Door::open();
    let apis = client.ask(0, &ApiVersionsRequest::default()).api_keys;
    let first = |key| {
        apis.iter()
            .find(|api| api.api_key == key)
            .map(|api| api.min_version)
    };
    for key in [ApiKey::Produce, ApiKey::Metadata, ApiKey::JoinGroup] {
        assert_eq!(first(key as i16), Some(0), "{key:?}");
    }
    assert_eq!((first(71), first(72)), (None, None));
}

#[test]
fn unknown_tags_are_passed_over_in_header_and_body() {
    let (_door, mut client) = Door::open();
    let tag = [1, 77, 2, b'x', b'y'];
    // Metadata 12 with the client id "c": all topics, two flags.
    let frame = [
        &[0, 3, 0, 12, 0, 0, 0, 9, 0, 1, b'c'][..],
        &tag,
        &[0, 0, 0],
        &tag,
    ]
    .concat();
    client.send_bytes(&framed(&frame), TIMEOUT);
    let (_, answer) =
        parse_response::<MetadataRequest>(12, client.frame(TIMEOUT).unwrap()).unwrap();
    assert!(
        answer
            .topics
            .iter()
            .any(|topic| topic.name == Some(text("t")))
    );
}

#[test]
fn a_version_that_is_not_served_closes_the_connection() {
    let (door, _) = Door::open();
    for (key, version) in [(3, 99), (1, 3), (250, 0)] {
        let mut client = door.client();
        let mut frame = frame_of(1, &metadata_of("t"));
        frame[4..8].copy_from_slice(&[0, key, 0, version]);
        client.send_bytes(&frame, TIMEOUT);
        assert_eq!(client.frame(TIMEOUT), Err(End::Closed), "{key} v{version}");
    }
}

#[test]
fn the_log_names_a_client_that_is_too_old_and_what_it_needs() {
    for (key, version, words) in [
        (0, 2, "it sends Produce version 2, and needs 3 to 11"),
        (1, 3, "it sends Fetch version 3, and needs 4 to 17"),
    ] {
        let gateway = Gateway::fresh();
        let mut client = gateway.kafka();
        let mut frame = frame_of(1, &metadata_of("t"));
        frame[4..8].copy_from_slice(&[0, key, 0, version]);
        client.send_bytes(&frame, TIMEOUT);
        assert_eq!(client.frame(TIMEOUT), Err(End::Closed));
        gateway.wait_for_line(words, TIMEOUT);
        let named = ["client \"raw\" from 127.0.0.1", "too old", "Kafka 2.1"];
        test_support::assert_contains_all(&gateway.said().join("\n"), &named);
    }
}

/// kafka-python hangs if it is set to Kafka 3.9.
#[test]
fn the_log_advises_a_client_that_is_too_new_of_a_version_that_works() {
    let (door, mut client) = Door::open();
    client.send(13, &metadata_of("t"));
    door.gateway.wait_for_line("Kafka 3.7 or earlier", TIMEOUT);
}

#[test]
fn answers_come_in_the_order_of_their_requests() {
    let (_door, mut client) = Door::open();
    let produce = producing("t", batch(&["v"]).into_bytes());
    client.send(
        12,
        &fetching("t", 0)
            .with_max_wait_ms(200)
            .with_min_bytes(1 << 20),
    );
    for _ in 0..20 {
        client.send(9, &produce);
        client.send(9, &produce);
        client.send(1, &metadata_of("t"));
    }
    client.receive::<FetchRequest>(12);
    for offset in 0..40 {
        let answer = client.receive::<ProduceRequest>(9);
        assert_eq!(
            answer.responses[0].partition_responses[0].base_offset,
            offset
        );
        if offset % 2 == 1 {
            client.receive::<MetadataRequest>(1);
        }
    }
}

#[test]
fn acks_0_gets_no_bytes_and_an_error_closes_the_connection() {
    let (door, mut client) = Door::open();
    let unanswered = |records| ProduceRequest {
        acks: 0,
        ..producing("t", records)
    };
    client.send(9, &unanswered(batch(&["v"]).into_bytes()));
    let stored = door
        .client()
        .fetched(&fetching("t", 0).with_max_wait_ms(5000));
    assert_eq!(stored.high_watermark, 1);
    assert!(client.is_waiting());
    client.send(9, &unanswered("no batch".into()));
    assert_eq!(client.frame(TIMEOUT), Err(End::Closed));
    assert_eq!(door.client().listed(&offset_at("t", -1)).0, 1);
}
