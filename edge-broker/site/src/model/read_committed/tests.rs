//! Transactions on a real site, as the forwarder, a joining gateway and compaction see them.

use kafka_wire::{BatchBuilder, Compression, Record};

use super::*;
use crate::core::compaction;
use crate::core::coordinator::{Call, TransactionCall};
use crate::model::state::ProducerEpoch;
use crate::{AckLevel, AppendRequest, Site, SiteConfig};

/// A producer writes one record in a transaction; `commits`: none = it stays open.
async fn transact(site: &Site, tp: TopicPartition, value: &'static str, commits: Option<bool>) {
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

fn offsets(batches: &[RecordBatch]) -> Vec<i64> {
    batches.iter().map(RecordBatch::base_offset).collect()
}

/// ```text
/// 0 a   1 commit   2 b   3 abort   4 c, open   5 d   6 commit
/// ```
#[test]
fn nobody_takes_an_aborted_or_an_open_transaction_for_committed() {
    smol::block_on(async {
        let folder = tempfile::tempdir().unwrap();
        let (site, _) = Site::open(folder.path(), SiteConfig::default()).unwrap();
        let compact = [("cleanup.policy".to_owned(), "compact".to_owned())].into();
        let topic = site.create_topic("t", None, &compact).await.unwrap();
        let tp = topic.partition(0);
        let (yes, no) = (Some(true), Some(false));
        for (value, commits) in [("a", yes), ("b", no), ("c", None), ("d", yes)] {
            transact(&site, tp, value, commits).await;
        }

        for (from, expected) in [(0, &[0][..]), (1, &[]), (4, &[])] {
            let reader = site.partition_reader(tp, crate::OnDamage::AwaitCopy);
            let piece = reader.read(from..i64::MAX, 1 << 20).await.unwrap();
            assert_eq!(
                (&offsets(&piece.batches)[..], piece.offsets.end),
                (expected, 4)
            );
        }

        let for_good = site.ask(move |state| Committed::for_good(state, tp));
        let mut all = site.read(tp, 0, 1 << 20).await.unwrap();
        assert_eq!(for_good.await.unwrap().sift(&mut all), Some(7));
        assert_eq!(offsets(&all), [0, 5]);

        let plan = site.ask(|state| compaction::plan(state, 0, false)).await;
        let to = plan.unwrap().remove(&tp).unwrap();
        assert_eq!((to.below, to.stable_end), (4, 4));
        let aborted = to.aborted.iter().map(|((_, first), end)| (*first, *end));
        assert_eq!(aborted.collect::<Vec<_>>(), [(2, 3)]);
        site.stop().await;
    });
}
