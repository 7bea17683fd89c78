//! Transactions of a producer, written straight to a site.

use edge_site::coordinator::{Call, TransactionCall};
use edge_site::state::ProducerEpoch;
use edge_site::{AckLevel, AppendRequest, Record, Site, TopicPartition};
use kafka_wire::{BatchBuilder, Compression};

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
