//! Readers of old frames while retention and compaction rewrite the files around them.

use std::time::{Duration, Instant};

use edge_log::sim::MemDisk;
use edge_log::{StoreConfig, TopicPartition};
use kafka_wire::{BatchBuilder, Compression, Record};

use super::*;
use crate::coordinator::{Call, TransactionCall};
use crate::state::ProducerEpoch;
use crate::{AckLevel, AppendRequest, LogPosition, Site, SiteConfig, Unpacked};

fn config(bytes_max: u64) -> SiteConfig {
    let store = StoreConfig {
        slice_bytes: 1 << 20,
        bytes_max,
        free_bytes_min: 0,
        ballast_bytes: 0,
        ..StoreConfig::default()
    };
    SiteConfig {
        store,
        compression: Compression::None,
        forwarding: false,
        ..SiteConfig::default()
    }
}

async fn topic(site: &Site, name: &str, settings: &[(&str, &str)]) -> TopicPartition {
    let settings = settings
        .iter()
        .map(|(name, value)| (name.to_string(), value.to_string()));
    let topic = site.create_topic(name, None, &settings.collect()).await;
    topic.unwrap().partition(0)
}

async fn append(site: &Site, tp: TopicPartition, key: &str, bytes: usize) {
    let record = Record {
        timestamp_ms: 1_800_000_000_000,
        key: Some(key.to_owned().into()),
        value: Some(vec![7; bytes].into()),
        ..Record::default()
    };
    let request = AppendRequest::records(vec![(tp, record)], AckLevel::Disk);
    site.append(request).await.unwrap().await.unwrap();
}

/// Upkeep pauses by the disk's own clock.
async fn until(disk: &MemDisk, what: &str, mut is_so: impl AsyncFnMut() -> bool) {
    let begun = Instant::now();
    while !is_so().await {
        assert!(begun.elapsed() < Duration::from_secs(30), "{what}");
        disk.advance_ms(250);
        smol::Timer::after(Duration::from_millis(5)).await;
    }
}

/// Offsets of a partition that a reader finds from the first frame on, and the partitions of which
/// it is told that something is gone.
async fn read_all(site: &Site, tp: TopicPartition, end: i64) -> (Vec<i64>, Vec<TopicPartition>) {
    let mut frames = site.frames(Some(1));
    let (mut found, mut gone) = (Vec::new(), Vec::new());
    while found.last().is_none_or(|last| last + 1 < end) {
        match frames.next().await {
            Ok(frame) => {
                for (first, batch) in frame.batches_from(LogPosition::start_of(1), |p| p == tp) {
                    let unpacked = Unpacked::new(batch, first.offset);
                    found.extend(unpacked.records().map(|(offset, _)| offset));
                }
            }
            // Said again for each piece of the log that is read.
            Err(FrameReadError::Gone { partitions }) => gone.extend(partitions),
            Err(error) => panic!("{error}"),
        }
    }
    gone.dedup();
    (found, gone)
}

/// Frames below raft's window were refused as soon as any slice there was rewritten, though the
/// copy had all their live records.
#[test]
fn a_reader_from_the_first_frame_on_misses_nothing_because_other_topics_are_rewritten() {
    smol::block_on(async {
        let disk = MemDisk::new(1);
        let config = config(48 << 20);
        let (site, _) = Site::open_on(disk.clone(), config.clone()).unwrap();
        let kept = topic(&site, "kept", &[]).await;
        let compacted = topic(&site, "compacted", &[("cleanup.policy", "compact")]).await;
        let expiring = topic(&site, "expiring", &[("retention.bytes", "1000000")]).await;
        for _ in 0..250 {
            append(&site, compacted, "lamp", 100_000).await;
            append(&site, kept, "order", 100).await;
            append(&site, expiring, "", 50_000).await;
            disk.advance_ms(50);
        }
        let first_of = async |tp| {
            let start = site.marks(tp).unwrap().start;
            site.read(tp, start, 1).await.unwrap()[0].base_offset()
        };
        until(&disk, "compacted", async || first_of(compacted).await > 100).await;
        until(&disk, "expired", async || first_of(expiring).await > 100).await;
        let all: Vec<i64> = (0..250).collect();
        let (found, gone) = read_all(&site, kept, 250).await;
        assert_eq!(found, all);
        // As far as it was rewritten by now.
        assert!(gone.iter().all(|tp| *tp == expiring), "{gone:?}");
        let (left, _) = read_all(&site, compacted, 250).await;
        assert!(left.len() < 150, "it was compacted: {}", left.len());
        site.stop().await;
        let (site, _) = Site::open_on(disk.restarted(), config).unwrap();
        assert_eq!(read_all(&site, kept, 250).await.0, all);
        site.stop().await;
    });
}

/// Retained messages are kept in a topic of the gateway's own.
#[test]
fn one_retained_topic_set_again_and_again_pushes_nothing_out_of_a_small_store() {
    smol::block_on(async {
        let disk = MemDisk::new(1);
        let (site, _) = Site::open_on(disk.clone(), config(24 << 20)).unwrap();
        let retained = site.ensure_topic("_retained").await.unwrap().partition(0);
        let orders = topic(&site, "orders", &[]).await;
        for _ in 0..40 {
            append(&site, orders, "order", 100_000).await;
        }
        // Compaction looks for work by the disk's clock, also while an append waits for room.
        let clock = disk.clone();
        let _ticks = smol::spawn(async move {
            loop {
                smol::Timer::after(Duration::from_millis(1)).await;
                clock.advance_ms(1);
            }
        });
        for _ in 0..1000 {
            append(&site, retained, "lamp", 100_000).await;
        }
        assert_eq!(site.marks(orders).unwrap().start, 0);
        let (found, gone) = read_all(&site, orders, 40).await;
        assert_eq!((found.len(), gone), (40, vec![]));
        assert_eq!(site.status().await.ledger, []);
        site.stop().await;
    });
}

/// Begins a transaction, and writes batches of this size.
async fn transact(site: &Site, tp: TopicPartition, count: i32, bytes: usize) -> ProducerEpoch {
    let init = TransactionCall::Init {
        timeout_ms: 900_000,
        was: None,
        fresh_id: 7,
    };
    let producer: ProducerEpoch = site.call(call(init)).await.unwrap();
    let add = TransactionCall::AddPartitions(producer, vec![tp]);
    site.call::<()>(call(add)).await.unwrap();
    for sequence in 0..count {
        let mut builder = BatchBuilder::new(Compression::None);
        builder.push(&Record {
            value: Some(vec![7; bytes].into()),
            ..Record::default()
        });
        let batch = builder.build(0, -1).in_transaction();
        let batch = batch.with_producer(producer.id, producer.epoch, sequence);
        let request = AppendRequest::batches(vec![(tp, batch)], AckLevel::Disk);
        site.append(request).await.unwrap().await.unwrap();
    }
    producer
}

fn call(call: TransactionCall) -> Call {
    Call::Transaction("job".into(), call)
}

/// Commits, and returns the index of the frame with the marker.
async fn commit(site: &Site, producer: ProducerEpoch) -> u64 {
    let end = TransactionCall::End(producer, true);
    site.call::<()>(call(end)).await.unwrap();
    site.committed_index()
}

#[test]
fn a_large_transaction_comes_in_small_pieces_with_the_frame_that_commits_it() {
    smol::block_on(async {
        let disk = MemDisk::new(1);
        let (site, _) = Site::open_on(disk.clone(), config(48 << 20)).unwrap();
        let tp = topic(&site, "orders", &[]).await;
        let producer = transact(&site, tp, 30, 100_000).await;
        append(&site, tp, "plain", 1).await;
        site.stop().await;
        let (site, _) = Site::open_on(disk.restarted(), config(48 << 20)).unwrap();
        append(&site, tp, "plain", 1).await;
        let index = commit(&site, producer).await;
        let mut frames = site.frames(Some(1)).reading(250_000).read_committed();
        let mut found = Vec::new();
        while let Some(piece) = frames.next_committed().await.unwrap() {
            assert!(piece.batches.len() <= 2);
            assert_eq!(frames.is_midway(), frames.next_index() == piece.index);
            let offsets = piece.batches.iter().map(|(_, batch)| batch.base_offset());
            found.extend(offsets.map(|offset| (piece.index == index, offset)));
        }
        let committed = (0..30).map(|offset| (true, offset));
        let expected = [(false, 30), (false, 31)].into_iter().chain(committed);
        assert_eq!(found, expected.collect::<Vec<_>>());
        site.stop().await;
    });
}

#[test]
fn a_backlog_of_small_transactions_is_not_read_again_for_each_commit() {
    smol::block_on(async {
        let disk = MemDisk::new(1);
        let (site, _) = Site::open_on(disk.clone(), config(48 << 20)).unwrap();
        let tp = topic(&site, "orders", &[]).await;
        for _ in 0..100 {
            commit(&site, transact(&site, tp, 1, 10).await).await;
        }
        // Only the reads of closed slices are counted.
        let other = topic(&site, "other", &[]).await;
        for _ in 0..25 {
            append(&site, other, "", 100_000).await;
        }
        site.stop().await;
        let disk = disk.restarted();
        let (site, _) = Site::open_on(disk.clone(), config(48 << 20)).unwrap();
        disk.fail_reads(3000, u32::MAX);
        let (mut frames, mut found) = (site.frames(Some(1)).read_committed(), Vec::new());
        while found.len() < 100 {
            let piece = frames.next().await.unwrap();
            found.extend(piece.batches.iter().map(|(_, batch)| batch.base_offset()));
        }
        assert_eq!(found, (0..200).step_by(2).collect::<Vec<_>>());
        site.stop().await;
    });
}

#[test]
fn records_are_not_found_in_memory_once_their_removal_is_reported() {
    smol::block_on(async {
        let disk = MemDisk::new(1);
        let (site, _) = Site::open_on(disk.clone(), config(16 << 20)).unwrap();
        let tp = topic(&site, "orders", &[]).await;
        append(&site, tp, "", 100).await;
        let index = site.committed_index();
        for _ in 0..55 {
            append(&site, tp, "", 100_000).await;
        }
        let is_in_memory = || site.frames(Some(index)).try_next().is_some();
        assert!(is_in_memory());
        let mut removals = site.watch_removals();
        site.trim(tp, 56).await.unwrap();
        let is_removed = async || removals().contains_key(&tp.topic);
        until(&disk, "removed", is_removed).await;
        assert!(!is_in_memory());
        site.stop().await;
    });
}

#[test]
fn the_removal_of_a_transactions_records_is_told_for_the_frame_of_its_commit() {
    smol::block_on(async {
        let disk = MemDisk::new(1);
        let (site, _) = Site::open_on(disk.clone(), config(48 << 20)).unwrap();
        let (tp, other) = (
            topic(&site, "orders", &[]).await,
            topic(&site, "other", &[]).await,
        );
        let producer = transact(&site, tp, 30, 100_000).await;
        for _ in 0..250 {
            append(&site, other, "", 100_000).await;
        }
        let index = commit(&site, producer).await;
        let reader = || site.frames(Some(index)).read_committed();
        reader().next().await.unwrap();
        let mut removals = site.watch_removals();
        site.trim(tp, 30).await.unwrap();
        let mut last = None;
        until(&disk, "removed", async || {
            last = removals().remove(&tp.topic);
            last.is_some()
        })
        .await;
        assert!(last >= Some(index), "{last:?} is before {index}");
        let (mut frames, partitions) = (reader(), vec![tp]);
        frames.next().await.unwrap();
        assert_eq!(
            frames.next().await.err(),
            Some(FrameReadError::Gone { partitions })
        );
        while frames.is_midway() {
            frames.next().await.ok();
        }
        site.stop().await;
    });
}
