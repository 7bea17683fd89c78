//! The log comes to another gateway, with threads and on sled.

use std::path::Path;
use std::time::Duration;

use edge_site::copy::{self, CopyRequest};
use edge_site::core::Lack;
use edge_site::{Compression, Member, Site, SiteConfig, TopicPartition};

use crate::{append, config, texts, topic};

/// Raft keeps 1 MB, and messages are not compressed.
fn small() -> SiteConfig {
    let mut config = config();
    config.store.raft_window_bytes = 1 << 20;
    config.copy_keep_bytes_max = 1 << 20;
    config.compression = Compression::None;
    config
}

fn member(name: &str) -> Member {
    Member {
        name: name.into(),
        key: [name.bytes().last().unwrap_or(0); 32],
        addresses: vec![],
    }
}

/// Messages go from each to the other.
async fn link(one: &Site, other: &Site) {
    for (from, to) in [(one, other), (other, one)] {
        let (id, to) = (from.status().await.store_id, to.clone());
        from.set_peer_sender(move |_, message| to.handle_peer_message(id, message));
    }
}

async fn load(site: &Site, tp: TopicPartition, from: usize) {
    let filler = "x".repeat(50_000);
    for number in from..from + 100 {
        append(site, tp, &[&format!("{number} {filler}")]).await;
    }
}

/// All records of both, from the first that there is.
async fn is_same(one: &Site, other: &Site, tp: TopicPartition) -> bool {
    let (at, of) = (one.marks(tp).unwrap(), other.marks(tp));
    if Some(at.committed_end) != of.map(|of| of.committed_end) {
        return false;
    }
    let mut next = at.start;
    while next < at.committed_end {
        let expected = texts(one, tp, next).await;
        assert!(!expected.is_empty());
        assert_eq!(texts(other, tp, next).await, expected);
        next = expected.last().unwrap().0 + 1;
    }
    true
}

async fn wait_for(what: &str, is_so: impl AsyncFn() -> bool) {
    for _ in 0..600 {
        if is_so().await {
            return;
        }
        smol::Timer::after(Duration::from_millis(50)).await;
    }
    panic!("never so: {what}");
}

fn open(dir: &Path) -> Site {
    Site::open(dir, small()).unwrap().0
}

#[test]
fn a_gateway_joins_falls_behind_and_comes_back_on_sled() {
    smol::block_on(async {
        let (dir, new_dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let first = open(dir.path());
        let tp = topic(&first, "a").await.partition(0);
        first.found(1, "plant", member("one")).await.unwrap();
        load(&first, tp, 0).await;

        let id = copy::new_store(new_dir.path(), &small().store).unwrap();
        first.add_member(id, member("other")).await.unwrap();
        let ask = async |request: CopyRequest| Some(first.copy_piece(request).await);
        let store = small().store;
        let copied = copy::copy_into(new_dir.path(), &store, ask, |_, _| {});
        assert!(copied.await.unwrap().bytes > 5_000_000);
        let second = open(new_dir.path());
        assert!(is_same(&first, &second, tp).await);

        // Nobody can reach it while the log goes on, and its beginning goes.
        load(&first, tp, 100).await;
        first.trim(tp, 150).await.unwrap();
        load(&first, tp, 200).await;
        let has_little = async || first.status().await.storage.slices <= 12;
        wait_for("the old records go", has_little).await;
        link(&first, &second).await;
        assert_eq!(second.lacks().await, Lack::Entries);
        let copied = second.copy_missing(ask, |_, _| {}).await.unwrap();
        assert!(copied.bytes > 1_000_000, "{copied:?}");
        second.stop().await;

        let second = open(new_dir.path());
        link(&first, &second).await;
        let votes = async || first.status().await.members.iter().all(|one| one.votes);
        wait_for("it votes", votes).await;
        append(&first, tp, &["last"]).await;
        let same = async || is_same(&first, &second, tp).await;
        wait_for("both have the same", same).await;
        second.stop().await;
        first.stop().await;
    });
}
