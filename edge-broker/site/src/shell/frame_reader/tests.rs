//! Readers of old frames while retention and compaction rewrite the files around them.

use std::time::{Duration, Instant};

use edge_log::sim::MemDisk;
use edge_log::{StoreConfig, TopicPartition};
use kafka_wire::{Compression, Record};

use super::*;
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
