//! Transactions of a producer, written straight to a site or through the Kafka door.

use edge_site::coordinator::{Call, TransactionCall};
use edge_site::state::ProducerEpoch;
use edge_site::{AckLevel, AppendRequest, Record, Site, TopicPartition};
use kafka_wire::protocol::ErrorCode;
use kafka_wire::{BatchBuilder, Compression, Header};

use crate::gateway::Gateway;
use crate::raw_kafka::groups::{Transactor, initing};
use crate::raw_kafka::topics::{batch_of, record};
use crate::raw_kafka::{Client, TIMEOUT};
use crate::{eventually, wait_until};

/// A producer writes one record in a transaction; `commits`: none = it stays open.
pub async fn transact(site: &Site, tp: TopicPartition, value: &'static str, commits: Option<bool>) {
    let call = |call| Call::Transaction(value.to_owned(), call);
    let init = TransactionCall::Init {
        timeout_ms: 60_000,
        was: None,
        fresh_id: fastrand::i64(1..1 << 40),
    };
    let producer: ProducerEpoch = site.call(call(init)).await.unwrap();
    let add = TransactionCall::AddPartitions(producer, vec![tp]);
    site.call::<()>(call(add)).await.unwrap();
    let mut builder = BatchBuilder::new(Compression::None);
    builder.push(&Record {
        value: Some(value.into()),
        ..Record::default()
    });
    let batch = builder.build(0, -1).in_transaction();
    let batch = batch.with_producer(producer.id, producer.epoch, 0);
    let request = AppendRequest::batches(vec![(tp, batch)], AckLevel::Disk);
    site.append(request).await.unwrap().await.unwrap();
    if let Some(commits) = commits {
        let end = TransactionCall::End(producer, commits);
        site.call::<()>(call(end)).await.unwrap();
    }
}

/// A transactional producer of MQTT messages. They share partition 0 of `mqtt` with the others.
pub struct Job {
    client: Client,
    producer: Transactor,
    sequence: i32,
}

impl Job {
    pub fn new(gateway: &Gateway, id: &str) -> Job {
        let mut client = gateway.kafka();
        let given = eventually("a coordinator", TIMEOUT, || {
            Some(client.ask(4, &initing(Some(id)))).filter(|given| given.error_code == 0)
        });
        Job {
            client,
            producer: Transactor::of(id, &given),
            sequence: 0,
        }
    }

    /// Goes on with its transaction at another gateway, or after a restart.
    pub fn move_to(&mut self, gateway: &Gateway) {
        self.client = gateway.kafka();
    }

    /// Writes one batch with a message for each payload.
    pub fn send(&mut self, mqtt_topic: &str, payloads: &[impl ToString]) {
        wait_until("the partition is added", TIMEOUT, || {
            self.client.add(&self.producer, "mqtt") == ErrorCode::NONE
        });
        let (key, value) = ("mqtt.topic".into(), Some(mqtt_topic.to_owned().into()));
        let header = Header { key, value };
        let records = payloads.iter().map(|payload| Record {
            headers: vec![header.clone()],
            ..record(payload.to_string())
        });
        let batch = batch_of(Compression::None, &records.collect::<Vec<_>>());
        let request = self.producer.producing("mqtt", batch, self.sequence);
        self.client.produced(&request).unwrap();
        self.sequence += payloads.len() as i32;
    }

    pub fn end(&mut self, commits: bool) {
        wait_until("the transaction ends", TIMEOUT, || {
            self.client.end(&self.producer, commits) == ErrorCode::NONE
        });
    }
}
