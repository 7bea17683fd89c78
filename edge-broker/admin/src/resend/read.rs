//! Reads committed records as an uplink would send them, and chooses among them by MQTT filters.

use std::ops::Range;
use std::sync::Arc;

use base::background;
use edge_site::{
    Correction, OnDamage, ReadError, RecordBatch, Site, Topic, TopicPartition, corrected_ms,
};
use kafka_wire::DECOMPRESSED_BYTES_MAX;
use uplink::resend::{Resender, Stored};

use super::job::offsets_between;

/// The size limit of one read from the log.
const READ_BYTES_MAX: usize = 64 << 10;
/// A page ends when it reaches this number of records or `PAGE_BYTES_MAX`.
const PAGE_RECORDS_MAX: usize = 4096;
const PAGE_BYTES_MAX: usize = 1 << 20;

/// The first records of a range of offsets.
#[derive(Debug, Default)]
pub struct Page {
    pub records: Vec<Stored>,
    /// The offset at which the next page begins.
    pub next: i64,
    /// The number of records that retention has deleted, or that cannot be decoded.
    pub gone: u64,
}

/// Reads the first page of a non-empty range. On success, `next` is always past the start of the
/// range.
pub async fn page(site: &Site, tp: TopicPartition, offsets: Range<i64>) -> Result<Page, String> {
    let gone_below = |next: i64| Page {
        records: Vec::new(),
        gone: offsets_between(offsets.start, next),
        next,
    };
    let reader = site.partition_reader(tp, OnDamage::AwaitCopy);
    let piece = match reader.read(offsets.clone(), READ_BYTES_MAX).await {
        Ok(piece) if piece.gap.is_some() => return Ok(gone_below(piece.offsets.end)),
        Ok(piece) if piece.offsets.is_empty() => {
            return Err("a transaction is still open on the gateway".into());
        }
        Ok(piece) => piece,
        Err(ReadError::UnknownTopic) => return Ok(gone_below(offsets.end)),
        Err(error) => return Err(error.to_string()),
    };
    let corrections = site.corrections(tp);
    Ok(decode(piece.batches, piece.offsets, corrections).await)
}

/// Decodes the first page of the records in `batches` that lie within `offsets`.
pub async fn decode(
    batches: Vec<RecordBatch>,
    offsets: Range<i64>,
    corrections: Arc<[Correction]>,
) -> Page {
    background::unblock(move || unpack(&batches, &offsets, &corrections)).await
}

fn unpack(batches: &[RecordBatch], offsets: &Range<i64>, corrections: &[Correction]) -> Page {
    let mut page = Page {
        next: offsets.end,
        ..Page::default()
    };
    let mut bytes = 0;
    for batch in batches.iter().filter(|it| it.base_offset() < offsets.end) {
        let mut undecoded = u64::from(batch.record_count());
        let records = batch.records(DECOMPRESSED_BYTES_MAX).into_iter().flatten();
        for (offset, mut record) in records.map_while(Result::ok) {
            undecoded = undecoded.saturating_sub(1);
            if !offsets.contains(&offset) {
                continue;
            }
            if page.records.len() >= PAGE_RECORDS_MAX || bytes >= PAGE_BYTES_MAX {
                page.next = offset;
                return page;
            }
            bytes += record.bytes();
            let stored_ms = record.timestamp_ms;
            if !batch.is_of_client() || batch.header().is_log_append_time() {
                record.timestamp_ms = corrected_ms(corrections, offset, stored_ms);
            }
            page.records.push(Stored {
                offset,
                record,
                stored_ms,
                batch: Some(batch.clone()),
            });
        }
        page.gone += undecoded;
    }
    page
}

impl Page {
    /// Keeps the records whose MQTT topic matches one of `only`, if given, and none of `except`.
    pub fn keep_matching(
        &mut self,
        site: &Site,
        resender: &dyn Resender,
        topic: &Topic,
        only: Option<&[String]>,
        except: &[String],
    ) {
        let site_name = site.name();
        let expand = |filters: &[String]| -> Vec<String> {
            let filters = filters.iter();
            filters.map(|it| it.replace("{site}", &site_name)).collect()
        };
        let only = only.map(expand);
        let except = expand(except);
        self.records.retain(|stored| {
            let Some(name) = resender.mqtt_topic(topic, stored) else {
                return only.is_none();
            };
            let matches = |filter: &String| door::filter_matches(filter.as_bytes(), &name);
            only.as_ref().is_none_or(|it| it.iter().any(matches)) && !except.iter().any(matches)
        });
    }
}
