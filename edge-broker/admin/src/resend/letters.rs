//! Recovers the original record from a dead letter.

use edge_site::{CENTRAL, Record, RecordBatch, Site, TopicPartition};
use uplink::dead_letter::{ERROR_HEADER, SOURCE_HEADER, UPLINK_HEADER};
use uplink::resend::Stored;

use super::read::{self, Page};

/// A record of `_dead_letter`.
#[derive(Debug)]
pub struct Letter {
    pub uplink: String,
    pub topic: String,
    pub partition: u32,
    offset: i64,
    /// The dead letter's copy of the record, with the dead letter headers removed.
    copy: Record,
}

impl Letter {
    pub fn parse(mut copy: Record) -> Option<Letter> {
        // Search from the end, because the original record may have headers with the same names.
        let first = copy.headers.iter().rposition(|it| it.key == ERROR_HEADER)?;
        let added = copy.headers.split_off(first);
        let header = |name: &str| {
            let header = added.iter().find(|it| it.key == name)?;
            str::from_utf8(header.value.as_ref()?).ok()
        };
        let mut source = header(SOURCE_HEADER)?.rsplit('/');
        Some(Letter {
            offset: source.next()?.parse().ok()?,
            partition: source.next()?.parse().ok()?,
            topic: source.next()?.to_owned(),
            uplink: header(UPLINK_HEADER).unwrap_or(CENTRAL).to_owned(),
            copy,
        })
    }

    /// Whether `stored` is this dead letter's original. The offset is no proof, because the topic
    /// may have been recreated.
    fn is_copy_of(&self, stored: &Stored) -> bool {
        let original = &stored.record;
        match &self.copy.value {
            Some(_) => self.copy.value == original.value && self.copy.key == original.key,
            None => self.copy.timestamp_ms == stored.stored_ms,
        }
    }

    /// Returns the copy if it is certain to be complete. A copy whose value was omitted for its
    /// size would arrive as a tombstone, and the copy of an undecodable batch has the whole batch
    /// as its value.
    fn into_copy(self) -> Option<Stored> {
        let value = self.copy.value.clone()?;
        let is_batch = self.copy.key.is_none() && RecordBatch::parse(value).is_ok();
        (!is_batch).then_some(Stored {
            offset: self.offset,
            stored_ms: self.copy.timestamp_ms,
            record: self.copy,
            batch: None,
        })
    }
}

/// Looks up the originals of dead letters. The last page is cached for nearby offsets.
#[derive(Debug, Default)]
pub struct Originals {
    /// The partition and the first offset of the page.
    start: Option<(TopicPartition, i64)>,
    page: Page,
    pub reads: usize,
}

impl Originals {
    /// The original if the log has it, and else the letter's copy.
    pub async fn record_of(
        &mut self,
        site: &Site,
        tp: TopicPartition,
        letter: Letter,
    ) -> Result<Option<Stored>, String> {
        let offset = letter.offset;
        let stored = site.marks(tp).map_or(0..0, |it| it.start..it.stable_end);
        if !stored.contains(&offset) {
            return Ok(letter.into_copy());
        }
        let is_cached =
            |(cached_tp, from)| cached_tp == tp && (from..self.page.next).contains(&offset);
        if !self.start.is_some_and(is_cached) {
            self.page = read::page(site, tp, offset..stored.end).await?;
            self.start = Some((tp, offset));
            self.reads += 1;
        }
        let original = self.page.records.iter().find(|it| it.offset == offset);
        let original = original.filter(|it| letter.is_copy_of(it));
        Ok(original.cloned().or_else(|| letter.into_copy()))
    }
}

#[cfg(test)]
mod tests {
    use edge_site::Header;

    use super::*;

    #[test]
    fn a_copy_keeps_its_own_headers_and_never_becomes_a_tombstone() {
        let headers = [
            (SOURCE_HEADER, "south/a/0/1"),
            (ERROR_HEADER, "too large"),
            (SOURCE_HEADER, "north/t/2/7"),
        ];
        let headers = headers.map(|(key, value)| Header {
            key: key.into(),
            value: Some(value.into()),
        });
        let mut record = Record {
            headers: headers.to_vec(),
            ..Record::default()
        };
        assert!(Letter::parse(record.clone()).unwrap().into_copy().is_none());
        record.value = Some("on".into());
        let letter = Letter::parse(record).unwrap();
        assert_eq!((&*letter.uplink, &*letter.topic), (CENTRAL, "t"));
        assert_eq!(letter.into_copy().unwrap().record.headers, headers[..1]);
    }
}
