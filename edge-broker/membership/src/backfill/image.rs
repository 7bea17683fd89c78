//! The part of the old log that the site has already, because this gateway began as an image of
//! one of its members.
//!
//! ```text
//! the site's mqtt[0]   a b c d e f
//! the old    mqtt[0]   a b c x y       a, b and c were in the image: only x and y are brought
//! ```
//! Topic ids are random, so only logs with a common past have the same partitions. Their records
//! are compared from the oldest offset that both still have. If the site has already deleted all
//! records of the image, nothing proves that it had them, and they are backfilled.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use base::background;
use edge_site::{OnDamage, RecordView, Site, TopicPartition};
use serde::{Deserialize, Serialize};

use super::{READ_BYTES, StartOffsets, partitions};
use crate::protocol::{decode, encode};
use crate::swap;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Records that this gateway was a clone of a member, with that member's key, when it joined. Its
/// old store has the same id as that member's, and both have used the same proposal numbers since
/// the cloning.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct CopyNote {
    /// The id of both stores.
    pub store_id: u64,
    /// The first proposal that the copy's own log does not have.
    pub next_proposal: u64,
}

impl CopyNote {
    fn file(data: &Path) -> PathBuf {
        swap::site(data).join("copied")
    }

    /// Writes the note about the log that this gateway has now.
    pub async fn write(data: &Path, log: &Site) -> io::Result<()> {
        let store_id = log.store_id();
        let next = log.ask(move |state| state.intake.get(&store_id).copied());
        let next = next
            .await
            .map_err(|why| io::Error::other(why.to_string()))?;
        let note = CopyNote {
            store_id,
            next_proposal: next.unwrap_or(0),
        };
        let file = CopyNote::file(data);
        background::unblock(move || swap::write(&file, &encode(&note))).await
    }

    /// Reads the last note written. It applies only to the store that it names.
    pub async fn read(data: &Path) -> Option<CopyNote> {
        decode(&smol::fs::read(CopyNote::file(data)).await.ok()?)
    }
}

/// For each partition of the old log, the offset after the records that the site has, too.
pub async fn common_ends(old: &Site, site: &Site) -> StartOffsets {
    // A log that has just been copied is applied only once a leader says how far it is committed.
    while !site.status().await.members.iter().any(|one| one.is_self) {
        smol::Timer::after(POLL_INTERVAL).await;
    }
    let mut ends = StartOffsets::new();
    for topic in old.topics().iter() {
        for tp in partitions(topic) {
            ends.insert(tp, common_end(old, site, tp).await);
        }
    }
    ends
}

/// The offset after the last equal record before the first one that differs.
async fn common_end(old: &Site, site: &Site, tp: TopicPartition) -> i64 {
    let (mut offset, mut common) = (0, 0);
    loop {
        // Retention goes on meanwhile.
        let starts = [old, site].into_iter().filter_map(|log| log.marks(tp));
        offset = starts.map(|marks| marks.start).fold(offset, i64::max);
        let ours = Digests::read(old, tp, offset).await;
        let Some((ours, theirs)) = ours.zip(Digests::read(site, tp, offset).await) else {
            return common;
        };
        offset = ours.next.min(theirs.next);
        for (at, digest) in ours.by_offset.range(..offset) {
            match theirs.by_offset.get(at) {
                Some(theirs) if theirs == digest => common = at + 1,
                Some(_) => return common,
                // The site has compacted this record away.
                None => {}
            }
        }
    }
}

/// The hashes of the records of one read.
struct Digests {
    by_offset: BTreeMap<i64, u64>,
    next: i64,
}

impl Digests {
    /// Reads and hashes records from `from` on. Returns `None` at the end of the partition, or if
    /// the read fails.
    async fn read(log: &Site, tp: TopicPartition, from: i64) -> Option<Digests> {
        let reader = log.partition_reader(tp, OnDamage::Fail).uncommitted();
        let piece = reader.read(from..i64::MAX, READ_BYTES).await.ok()?;
        let next = piece.batches.last()?.next_offset();
        let mut by_offset = BTreeMap::new();
        piece.each_record(&mut |record| {
            by_offset.insert(record.offset, digest(&record));
        });
        Some(Digests { by_offset, next })
    }
}

fn digest(record: &RecordView<'_>) -> u64 {
    let mut hasher = DefaultHasher::new();
    (record.timestamp_ms, record.key, record.value).hash(&mut hasher);
    record.headers().for_each(|header| header.hash(&mut hasher));
    hasher.finish()
}
