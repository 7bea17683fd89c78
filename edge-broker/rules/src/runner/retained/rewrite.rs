//! Shrinks the topic that holds the copies of retained output, by appending the newest values again
//! and trimming all records before them.
//!
//! A rewrite can safely be interrupted at any point, because a surviving value is appended again
//! before its old record is trimmed.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;

use edge_site::{Header, OnDamage, Record, RecordView, Site, TopicPartition};
use kafka_wire::Bytes;
use siphasher::sip128::SipHasher13;

use super::{Failure, counted_bytes, request};

/// The size limit of one read, and of one write of several copies.
const PIECE_BYTES_MAX: usize = 256 << 10;

/// Shrinks a topic that exceeds `bytes_max` to at most half of that. Returns the resulting size.
pub async fn limit(site: &Site, tp: TopicPartition, bytes_max: u64) -> Result<u64, Failure> {
    let marks = site.marks(tp).unwrap_or_default();
    let end = marks.committed_end;
    let (all_bytes, mut kept) = survey(site, tp, marks.start..end).await?;
    if all_bytes <= bytes_max {
        return Ok(all_bytes);
    }
    let mut bytes: u64 = kept.values().sum();
    if bytes > bytes_max / 2 {
        log::warn!(
            "the retained output of rules takes more than {} kB, so a broker that loses its data \
             will not get the oldest of it again",
            bytes_max / 2000
        );
    }
    while bytes > bytes_max / 2 {
        bytes -= kept.pop_first().map_or(bytes, |(_, oldest)| oldest);
    }
    let reader = site.partition_reader(tp, OnDamage::Skip);
    let mut copies = Vec::new();
    let mut from = kept.keys().next().copied().unwrap_or(end);
    // Trim first, so that space is freed even if the writes are refused.
    site.trim(tp, from).await?;
    while let Some((&next, _)) = kept.range(from..).next() {
        let piece = reader.read(next..end, PIECE_BYTES_MAX).await?;
        piece.each_record(&mut |record| {
            if kept.contains_key(&record.offset) {
                copies.push(owned(&record));
            }
        });
        while !copies.is_empty() {
            let request = request(tp, take_piece(&mut copies));
            site.append(request).await?.await?;
        }
        from = piece.offsets.end.max(next + 1);
    }
    site.trim(tp, end).await?;
    Ok(bytes)
}

/// Returns the total size of all records, and the offset and size of each key's latest record,
/// unless that is a tombstone.
async fn survey(
    site: &Site,
    tp: TopicPartition,
    mut offsets: Range<i64>,
) -> Result<(u64, BTreeMap<i64, u64>), Failure> {
    let reader = site.partition_reader(tp, OnDamage::Skip);
    let mut all_bytes = 0;
    let mut last = HashMap::new();
    let mut values = BTreeMap::new();
    while !offsets.is_empty() {
        let piece = reader.read(offsets.clone(), PIECE_BYTES_MAX).await?;
        piece.each_record(&mut |record| {
            let bytes = counted_bytes(record.parts().bytes());
            all_bytes += bytes;
            let key = SipHasher13::new().hash(record.key.unwrap_or_default());
            if let Some(older) = last.insert(key.as_bytes(), record.offset) {
                values.remove(&older);
            }
            if record.value.is_some() {
                values.insert(record.offset, bytes);
            }
        });
        offsets.start = piece.offsets.end.max(offsets.start + 1);
        smol::future::yield_now().await;
    }
    Ok((all_bytes, values))
}

/// Removes as many copies from the front as fit into one write, and at least one.
fn take_piece(copies: &mut Vec<Record>) -> Vec<Record> {
    let mut bytes = 0;
    let fitting = copies.iter().take_while(|copy| {
        bytes += copy.bytes();
        bytes <= PIECE_BYTES_MAX
    });
    let count = fitting.count().max(1);
    copies.drain(..count).collect()
}

fn owned(record: &RecordView<'_>) -> Record {
    let headers = record.headers().map(|(name, value)| Header {
        key: Bytes::copy_from_slice(name),
        value: value.map(Bytes::copy_from_slice),
    });
    Record {
        timestamp_ms: record.timestamp_ms,
        key: record.key.map(Bytes::copy_from_slice),
        value: record.value.map(Bytes::copy_from_slice),
        headers: headers.collect(),
    }
}
