//! Rights are the same at every door, count at the moment of use, and never grow by a removal.
//!
//! `oracle` compares all doors with a model, for seeded rules. The other files have single cases.

mod devices;
mod kafka;
mod oracle;
mod outputs;
mod removals;
mod sessions;

use kafka_wire::protocol::*;
use kafka_wire::{Compression, Header, Record};

use test_support::gateway::Gateway;
use test_support::mqtt::{Client, Hello, Packet, SOON};
use test_support::raw_kafka::topics::{batch_of, batches, fetching, record};
use test_support::raw_kafka::{self, TIMEOUT, text};

/// Clients are told nothing of what they may not do, so every subscription and will is granted.
const IGNORE: &str = "[mqtt]\nnot_permitted = \"ignore\"";

const REFUSED: ErrorCode = ErrorCode::TOPIC_AUTHORIZATION_FAILED;

/// A user with a password.
struct User {
    name: String,
    password: String,
}

impl User {
    fn add(gateway: &Gateway, name: &str, rights: &str) -> User {
        let password = gateway.add_user(name, rights);
        let name = name.to_owned();
        User { name, password }
    }

    fn hello(&self, client_id: &str) -> Hello {
        Hello::v5(client_id).login(&self.name, &self.password)
    }

    /// For a session that is kept.
    fn returning(&self, client_id: &str) -> Hello {
        Hello::v3(client_id)
            .login(&self.name, &self.password)
            .persistent()
    }

    fn mqtt(&self, gateway: &Gateway, client_id: &str) -> Client {
        gateway.connect(&self.hello(client_id))
    }

    fn kafka(&self, gateway: &Gateway, client_id: &str) -> raw_kafka::Client {
        let mut client = gateway.kafka();
        let handshake = SaslHandshakeRequest::default().with_mechanism(text("PLAIN"));
        let login = format!("\0{}\0{}", self.name, self.password);
        let login = SaslAuthenticateRequest::default().with_auth_bytes(login.into());
        let id = Some(client_id);
        for frame in [
            request_frame(1, 0, id, &handshake),
            request_frame(1, 0, id, &login),
        ] {
            client.send_bytes(&frame.unwrap(), TIMEOUT);
            client.frame(TIMEOUT).unwrap();
        }
        client
    }
}

/// Whether a publish of an MQTT 5 client is taken.
fn publishes(client: &mut Client, topic: &str) -> bool {
    client.publish(topic, b"x", 1, false);
    let answer = client.try_wait(SOON, |packet| matches!(packet, Packet::Puback { .. }));
    answer.is_ok_and(|ack| ack.is_taken())
}

/// A record with this key, and a header `mqtt.topic` for each of these values.
fn naming(key: &str, topics: &[Option<&str>]) -> Record {
    let header = |topic: &Option<&str>| Header {
        key: "mqtt.topic".into(),
        value: topic.map(|topic| topic.to_owned().into()),
    };
    Record {
        key: Some(key.to_owned().into()),
        headers: topics.iter().map(header).collect(),
        ..record("x")
    }
}

fn produces(client: &mut raw_kafka::Client, topic: &str, record: Record) -> bool {
    let produced = client.produce(topic, &batch_of(Compression::None, &[record]));
    produced
        .inspect_err(|code| assert_eq!(*code, REFUSED))
        .is_ok()
}

/// The records that a client gets from the start of a topic; `None` if it may not read the topic.
fn fetch(client: &mut raw_kafka::Client, topic: &str) -> Option<Vec<Record>> {
    let found = client.fetched(&fetching(topic, 0).with_max_bytes(1 << 20));
    if found.error_code == REFUSED.0 {
        return None;
    }
    assert_eq!(found.error_code, 0);
    let mut all = Vec::new();
    for batch in batches(&found)
        .iter()
        .filter(|one| !one.header().is_control())
    {
        let records = batch.records(1 << 20).unwrap();
        all.extend(records.map(|found| found.unwrap().1));
    }
    Some(all)
}

/// Whether a client may change a topic. Nothing is changed.
fn manages(client: &mut raw_kafka::Client, topic: &str) -> bool {
    let more = create_partitions_request::CreatePartitionsTopic::default().with_name(text(topic));
    let request = CreatePartitionsRequest::default()
        .with_topics(vec![more.with_count(9).with_assignments(None)]);
    client.ask(3, &request.with_validate_only(true)).results[0].error_code != REFUSED.0
}

fn uses_group(client: &mut raw_kafka::Client, group: &str) -> bool {
    let request = FindCoordinatorRequest::default().with_key(text(group));
    client.ask(3, &request).error_code != ErrorCode::GROUP_AUTHORIZATION_FAILED.0
}
