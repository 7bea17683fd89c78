//! The note by itself, and beside a forwarder whose log cannot be written.

use bytes::Bytes;
use cloud_sync::CloudSync;
use edge_log::sim::MemDisk;
use edge_site::{AckLevel, AppendRequest, CursorConfig, CursorKind, Record, SiteConfig};
use uplink::Client;

use super::*;
use crate::tests::{Central, until};

fn progress() -> Progress {
    let partition = |topic, partition| TopicPartition {
        topic: edge_site::TopicId::from_u128(topic),
        partition,
    };
    let of_central = vec![(partition(7, 0), 9_000_029), (partition(7, 1), 3)];
    let of_other = vec![(partition(7, 0), 12)];
    [("aws".into(), of_other), (CENTRAL.into(), of_central)].into()
}

#[test]
fn a_note_is_read_back_by_the_store_that_it_is_about() {
    let text = text_of(5, &progress());
    assert_eq!(parse(&text, 5), Some(progress()));
    assert_eq!(parse(&text, 1), None, "another store's offsets");
    assert_eq!(parse(&text[..text.len() - 4], 5), None, "cut short");
}

#[test]
fn a_note_of_version_0_2_is_about_central() {
    let text = "store 5\n00000000-0000-0000-0000-000000000007 0 12\n";
    let marks = progress().remove("aws").unwrap();
    assert_eq!(parse(text, 5), Some([(CENTRAL.into(), marks)].into()));
}

#[test]
fn each_uplink_gets_its_own_mark_back_on_a_read_only_disk() {
    smol::block_on(async {
        let folder = tempfile::tempdir().unwrap();
        let file = RuntimeFile::in_folders(&[folder.path()]);
        let (note, disk) = (Note { file }, MemDisk::new(1));
        let names = [CENTRAL, "aws"];
        let config = SiteConfig {
            uplinks: names
                .map(|it| CursorConfig::new(it, CursorKind::Kafka))
                .into(),
            ..SiteConfig::default()
        };
        let (site, _) = Site::open_on(disk.clone(), config.clone()).unwrap();
        let tp = site.ensure_topic("t").await.unwrap().partition(0);
        let request = AppendRequest::records(vec![(tp, Record::default()); 5], AckLevel::Disk);
        site.append(request).await.unwrap().await.unwrap();
        site.stop().await;

        let disk = disk.restarted();
        disk.set_read_only(true);
        let (site, _) = Site::open_on(disk.clone(), config.clone()).unwrap();
        site.cursor(CENTRAL).record_progress(vec![(tp, 2)]);
        site.cursor("aws").record_progress(vec![(tp, 4)]);
        let marks = |site: &Site| names.map(|it| site.cursor(it).marks(tp)?.forwarded);
        until("the marks show", || marks(&site) == [Some(2), Some(4)]).await;
        note.save(&site).await;
        site.stop().await;

        let (site, _) = Site::open_on(disk.restarted(), config).unwrap();
        note.restore(&site).await;
        until("they are back", || marks(&site) == [Some(2), Some(4)]).await;
        site.stop().await;
    });
}

/// A start of the gateway as far as forwarding goes.
async fn start(disk: &MemDisk, note: &Note, central: &Central) -> (Site, Arc<CloudSync>) {
    let (site, _) = Site::open_on(disk.clone(), SiteConfig::default()).unwrap();
    note.restore(&site).await;
    let sync = central.forward(&site);
    until("its topics", || !sync.status().topics.is_empty()).await;
    (site, sync)
}

async fn stop(site: Site, sync: Arc<CloudSync>, note: &Note) {
    sync.shell().stop().await;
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
