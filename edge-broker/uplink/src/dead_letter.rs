//! Stores dead letters in the local topic `_dead_letter`. A dead letter is a copy of a record that
//! was rejected individually on its way to an uplink's server.
//!
//! A dead letter keeps the record's key, value, headers and timestamp, and gains the headers
//! `edge-error`, `edge-src` and `edge-uplink`. It is written at level `disk` before the uplink
//! moves past the record. A letter that cannot be written would block its partition, so one that is
//! too large is stored without its value, and `edge-error` notes that.

use std::{collections::BTreeMap, sync::Arc};

use base::background;
use edge_site::{
    AckLevel, AppendRequest, Header, MESSAGE_BYTES, Record, RecordBatch, Site, Topic, TopicConfig,
    TopicPartition, headers,
};
use kafka_wire::DECOMPRESSED_BYTES_MAX;

use crate::{Label, Shell};

/// The local topic.
const TOPIC: &str = edge_site::LETTERS;
/// The header that says why the original record was not delivered. It also notes if the letter's
/// value was left out to fit the topic's size limit.
pub const ERROR_HEADER: &str = headers::text(headers::ERROR);
/// The header with `site/topic/partition/offset`. With `central.source_headers`, forwarded records
/// carry it too.
pub const SOURCE_HEADER: &str = headers::text(headers::SOURCE);
/// The header with the name of the uplink. Letters written by older versions lack it, and belong to
/// `central`.
pub const UPLINK_HEADER: &str = headers::text(headers::UPLINK);
/// The topic's `max.message.bytes`. It is the largest allowed value, because records from any topic
/// can end up here.
const LETTER_BYTES_MAX: u32 = *MESSAGE_BYTES.end();
/// The size up to which letters are batched into one append. A larger letter is appended alone.
const APPEND_BYTES_MAX: usize = 512 << 10;

/// Writes a dead letter for each offset and reason in `letters`. After an error, some letters may
/// not be on disk.
pub async fn write(
    shell: &Shell,
    tp: TopicPartition,
    letters: &[(i64, String)],
) -> Result<(), String> {
    let (site, label, topics) = (&shell.site, &shell.label, shell.site.topics());
    let name = topics.by_id(tp.topic).map_or("", |topic| &topic.name);
    let source = &format!("{}/{name}", site.name());
    let topic = letter_topic(site).await?;
    let bytes_max = topic.config.max_message_bytes as usize;
    let mut batch = Vec::new();
    let mut bytes = 0;
    let mut rest = letters;
    while let Some((first, _)) = rest.first() {
        let found = records_from(site, tp, *first).await?;
        let mut taken = 0;
        for (offset, reason) in rest {
            if *offset > found.last {
                break;
            }
            taken += 1;
            let record = found.records.iter().find(|(at, _)| at == offset);
            let record = record.map(|(_, record)| record).or(found.raw.as_ref());
            let Some(record) = record else {
                continue; // gone by retention meanwhile: the ledger has it
            };
            let origin = format!("{source}/{}/{offset}", tp.partition);
            let record = letter(record.clone(), label, &origin, reason, bytes_max);
            let size = record.bytes();
            if bytes + size > APPEND_BYTES_MAX && !batch.is_empty() {
                append(site, std::mem::take(&mut batch)).await?;
                bytes = 0;
            }
            bytes += size;
            batch.push((topic.partition(0), record));
        }
        rest = &rest[taken.max(1)..];
    }
    if batch.is_empty() {
        Ok(())
    } else {
        append(site, batch).await
    }
}

/// Returns the dead-letter topic, creating it if necessary. If its size limit equals the default,
/// even one that the operator set, this tries to raise it to `LETTER_BYTES_MAX`. Any other limit is
/// kept.
async fn letter_topic(site: &Site) -> Result<Arc<Topic>, String> {
    let key = "max.message.bytes".to_owned();
    let size_limit = BTreeMap::from([(key, LETTER_BYTES_MAX.to_string())]);
    let topic = site.ensure_topic_with(TOPIC, &size_limit).await;
    let topic = topic.map_err(|e| e.to_string())?;
    // Older versions created the topic with the default limit.
    if topic.config.max_message_bytes != TopicConfig::default().max_message_bytes {
        return Ok(topic);
    }
    Ok(site
        .alter_topic(TOPIC, None, &size_limit)
        .await
        .unwrap_or(topic))
}

/// Describes the origin and reason of a letter, such as `s/mqtt/0/17: INVALID_RECORD`, or returns
/// `None` if it no longer exists. An uplink other than `central` is named, as in
/// `s/mqtt/0/17 for aws: too large`.
pub async fn letter_at(site: &Site, tp: TopicPartition, offset: i64) -> Option<String> {
    let found = records_from(site, tp, offset).await.ok()?;
    let (_, letter) = found.records.into_iter().find(|(at, _)| *at == offset)?;
    let header_text = |name: &str| {
        let header = letter.headers.iter().rfind(|header| header.key == name)?;
        Some(String::from_utf8_lossy(header.value.as_ref()?).into_owned())
    };
    let uplink = header_text(UPLINK_HEADER).filter(|name| name != Label::central().name());
    let uplink = uplink.map_or_else(String::new, |name| format!(" for {name}"));
    Some(format!(
        "{}{uplink}: {}",
        header_text(SOURCE_HEADER)?,
        header_text(ERROR_HEADER)?
    ))
}

struct Found {
    records: Vec<(i64, Record)>,
    /// The last offset that this lookup covers.
    last: i64,
    /// The raw batch, which serves as the letter for any record that cannot be decoded.
    raw: Option<Record>,
}

/// The records of the batch that holds `offset`.
async fn records_from(site: &Site, tp: TopicPartition, offset: i64) -> Result<Found, String> {
    let batches = match site.read(tp, offset, 1).await {
        Ok(batches) => batches,
        Err(edge_site::ReadError::OffsetOutOfRange { start, .. }) if start > offset => {
            return Ok(Found {
                records: Vec::new(),
                last: start - 1,
                raw: None,
            });
        }
        Err(error) => return Err(error.to_string()),
    };
    let Some(batch) = batches.into_iter().next() else {
        return Ok(Found {
            records: Vec::new(),
            last: offset,
            raw: None,
        });
    };
    let last = batch.last_offset();
    let (records, raw) = background::unblock(move || decode_records(&batch)).await;
    Ok(Found { records, last, raw })
}

/// Returns the records that can be decoded, and also the raw batch if some cannot.
fn decode_records(batch: &RecordBatch) -> (Vec<(i64, Record)>, Option<Record>) {
    let Ok(items) = batch.records(DECOMPRESSED_BYTES_MAX) else {
        return (Vec::new(), Some(raw(batch)));
    };
    let records: Vec<_> = items.map_while(Result::ok).collect();
    let is_complete = records.len() == batch.record_count() as usize;
    (records, (!is_complete).then(|| raw(batch)))
}

/// Wraps a batch's raw bytes in a record. The bytes are omitted if they exceed `APPEND_BYTES_MAX`.
fn raw(batch: &RecordBatch) -> Record {
    let bytes = batch.bytes();
    Record {
        timestamp_ms: batch.max_timestamp_ms(),
        key: None,
        value: (bytes.len() <= APPEND_BYTES_MAX).then(|| bytes.clone()),
        headers: Vec::new(),
    }
}

/// Adds the dead-letter headers to a record. To fit `bytes_max`, it drops the value first, and then
/// the key and the original headers.
fn letter(record: Record, label: &Label, origin: &str, reason: &str, bytes_max: usize) -> Record {
    let labelled = |mut record: Record, reason: &str| {
        let headers = [
            (ERROR_HEADER, reason),
            (SOURCE_HEADER, origin),
            (UPLINK_HEADER, label.name()),
        ];
        record.headers.extend(headers.map(|(key, value)| Header {
            key: key.into(),
            value: Some(value.to_owned().into()),
        }));
        record
    };
    let whole = labelled(record.clone(), reason);
    if whole.bytes() <= bytes_max {
        return whole;
    }
    let (bytes, timestamp_ms) = (record.bytes(), record.timestamp_ms);
    let reason = format!("{reason}; its value is left out, {TOPIC} does not take {bytes} bytes");
    let letter = labelled(
        Record {
            value: None,
            ..record
        },
        &reason,
    );
    if letter.bytes() <= bytes_max {
        return letter;
    }
    let bare = Record {
        timestamp_ms,
        ..Record::default()
    };
    labelled(bare, &reason)
}

async fn append(site: &Site, items: Vec<(TopicPartition, Record)>) -> Result<(), String> {
    let request = AppendRequest::records(items, AckLevel::Disk);
    let ticket = site.append(request).await.map_err(|e| e.to_string())?;
    ticket.await.map(drop).map_err(|e| e.to_string())
}

#[cfg(test)]
mod tests {
    use kafka_wire::{BatchBuilder, Compression};

    use super::*;

    /// A batch whose checksum is right and whose records end in garbage after `good` of them.
    fn damaged(first: i64, count: usize, good: usize) -> RecordBatch {
        let mut builder = BatchBuilder::new(Compression::None);
        for _ in 0..count {
            builder.push(&noise(20));
        }
        let mut bytes = builder.build(first, 0).bytes().to_vec();
        let record_bytes = (bytes.len() - 61) / count;
        bytes[61 + good * record_bytes..].fill(0xff);
        let crc = crc32c::crc32c(&bytes[21..]);
        bytes[17..21].copy_from_slice(&crc.to_be_bytes());
        RecordBatch::parse(bytes.into()).unwrap()
    }

    #[test]
    fn an_undecodable_record_is_stored_as_its_raw_batch() {
        let (records, raw) = decode_records(&damaged(7, 5, 2));
        assert_eq!(records.len(), 2);
        let raw = raw.unwrap();
        assert_eq!(raw.value.unwrap(), *damaged(7, 5, 2).bytes());
        let (records, raw) = decode_records(&damaged(7, 5, 5));
        assert_eq!(
            (records.len(), raw),
            (5, None),
            "nothing is wrong with that one"
        );
    }

    /// Bytes that no codec makes smaller.
    fn noise(bytes: u32) -> Record {
        let byte = |i: u32| (i.wrapping_mul(2_654_435_761) >> 13) as u8;
        Record {
            value: Some((0..bytes).map(byte).collect::<Vec<_>>().into()),
            ..Record::default()
        }
    }

    /// `_dead_letter` must accept records above the default size limit, because other topics may.
    #[test]
    fn a_record_larger_than_the_default_becomes_a_letter_as_it_is() {
        let dir = tempfile::tempdir().unwrap();
        smol::block_on(async {
            let (site, _) = Site::open(dir.path(), edge_site::SiteConfig::default()).unwrap();
            let settings = [("max.message.bytes".to_owned(), "4000000".to_owned())].into();
            let topic = site.create_topic("big", Some(1), &settings).await.unwrap();
            site.ensure_topic(TOPIC).await.unwrap(); // by an older version
            let record = noise(1_500_000);
            let items = vec![(topic.partition(0), record.clone())];
            append(&site, items).await.unwrap();
            let letters = [(0, "too large".to_owned())];
            let kind = edge_site::CursorKind::Mqtt;
            let shell = Shell::new(site.clone(), site.cursor("aws"), kind, 0.0);
            let written = write(&shell, topic.partition(0), &letters).await;
            written.unwrap();
            let topic = site.ensure_topic(TOPIC).await.unwrap();
            let found = records_from(&site, topic.partition(0), 0).await.unwrap();
            assert!(found.records[0].1.value == record.value, "as it is");
            let said = letter_at(&site, topic.partition(0), 0).await;
            let expected = format!("{}/big/0/0 for aws: too large", site.name());
            assert_eq!(said, Some(expected));
            site.stop().await;
        });
    }

    /// A record that does not fit must not hold up those after it.
    #[test]
    fn a_letter_that_does_not_fit_goes_without_its_value_and_says_so() {
        let label = Label::central();
        let short = letter(noise(5_000), &label, "s/t/2/7", "bad", 2_000);
        assert_eq!(short.value, None);
        let error = short.headers[0].value.clone().unwrap();
        let error = String::from_utf8(error.to_vec()).unwrap();
        assert!(error.starts_with("bad; its value is left out"), "{error}");
        let mut record = noise(10);
        record.key = noise(5_000).value;
        let bare = letter(record, &label, "s/t/2/7", "bad", 2_000);
        assert!(bare.bytes() <= 2_000 && bare.headers.len() == 3);
    }
}
