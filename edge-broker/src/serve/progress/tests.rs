//! The note by itself, and beside a forwarder whose log cannot be written.

use bytes::Bytes;
use cloud_sync::CloudSync;
use edge_log::sim::MemDisk;
use edge_site::{AckLevel, AppendRequest, Record, SiteConfig};

use super::*;
use crate::tests::{Central, until};

fn progress() -> Progress {
    let partition = |topic, partition| TopicPartition {
        topic: edge_site::TopicId::from_u128(topic),
        partition,
    };
    vec![(partition(7, 0), 9_000_029), (partition(7, 1), 3)]
}

#[test]
fn a_note_is_read_back_by_the_store_that_it_is_about() {
    let text = text_of(5, &progress());
    assert_eq!(parse(&text, 5), Some(progress()));
    assert_eq!(parse(&text, 1), None, "another store's offsets");
    assert_eq!(parse(&text[..text.len() - 4], 5), None, "cut short");
}

/// A start of the gateway as far as forwarding goes.
async fn start(disk: &MemDisk, note: &Note, central: &Central) -> (Site, CloudSync) {
    let (site, _) = Site::open_on(disk.clone(), SiteConfig::default()).unwrap();
    note.recall(&site).await;
    let sync = cloud_sync::start(central.config(), site.clone());
    until("its topics", || !sync.status().topics.is_empty()).await;
    (site, sync)
}

async fn stop(site: Site, sync: CloudSync, note: &Note) {
    sync.stop().await;
    note.save(&site).await;
    site.stop().await;
}

/// Each restart sent the whole backlog over the link again.
#[test]
fn a_restart_on_a_read_only_disk_sends_nothing_twice() {
    smol::block_on(async {
        let folder = tempfile::tempdir().unwrap();
        let note = Note {
            file: RuntimeFile::in_folders(&[folder.path()]),
        };
        let disk = MemDisk::new(1);
        let (site, _) = Site::open_on(disk.clone(), SiteConfig::default()).unwrap();
        let tp = site.ensure_topic("t").await.unwrap().partition(0);
        let record = Record {
            timestamp_ms: 1_700_000_000_000,
            value: Some(Bytes::from_static(b"x")),
            ..Record::default()
        };
        let request = AppendRequest::records(vec![(tp, record); 5], AckLevel::Disk);
        site.append(request).await.unwrap().await.unwrap();
        site.stop().await;

        let central = Central::start().await;
        let disk = disk.restarted();
        disk.set_read_only(true);
        let (site, sync) = start(&disk, &note, &central).await;
        until("all is forwarded", || central.count("t") == 5).await;
        until("and known to be", || sync.status().records_forwarded == 5).await;
        stop(site, sync, &note).await;

        let disk = disk.restarted();
        let (site, sync) = start(&disk, &note, &central).await;
        assert_eq!(site.marks(tp).unwrap().forwarded, Some(5));
        assert_eq!(sync.status().topics[0].waiting_records, 0);
        stop(site, sync, &note).await;
        assert_eq!(central.count("t"), 5);

        let disk = disk.restarted();
        disk.set_read_only(false);
        let (site, sync) = start(&disk, &note, &central).await;
        assert_eq!(sync.status().topics[0].waiting_records, 0);
        assert!(note.file.read().is_empty(), "it is in the log now");
        stop(site, sync, &note).await;
        assert_eq!(central.count("t"), 5);
    });
}
