//! Builds and sends the append requests of a backfill, each with a few hundred messages.

use edge_site::headers::{CLIENT_ID, ONLY_FOR, ORIGIN, READ_BY, TOPIC, origin_of_backfill};
use edge_site::{
    AckLevel, AppendRequest, COMMANDS_SENDER, Change, Items, LossCause, RecordBatch, RecordParts,
    RecordView, Refused, Site, Topic, TopicPartition, record_bytes,
};
use host::failure::Failure;
use routes::View;

use super::{RETRY_PAUSE, hash};

/// The size limit of one request. A frame can hold twice as much.
const REQUEST_BYTES: usize = 512 << 10;
/// The bytes allowed for each record's deduplication number in a request.
const NUMBER_BYTES: usize = 128;

/// An append request with messages from one partition of the old log.
pub struct Request<'b> {
    site: &'b Site,
    /// The writer name by which the site deduplicates the messages.
    name: &'b str,
    from: TopicPartition,
    to: &'b Topic,
    /// The cursor name of each rule in the old log, and the offset up to which it has read.
    rules: &'b [(String, i64)],
    items: Items,
    changes: Vec<Change>,
    bytes: usize,
}

impl<'b> Request<'b> {
    /// Creates an empty request.
    pub fn new(
        site: &'b Site,
        name: &'b str,
        (from, to): (TopicPartition, &'b Topic),
        rules: &'b [(String, i64)],
    ) -> Self {
        Request {
            site,
            name,
            from,
            to,
            rules,
            items: Items::default(),
            changes: Vec::new(),
            bytes: 0,
        }
    }

    /// Whether the request is too full for this record.
    pub fn is_full(&self, record: &RecordView<'_>) -> bool {
        !self.items.is_empty() && self.bytes + bytes_of(record) > REQUEST_BYTES
    }

    /// Adds a record, using its old offset as the deduplication number. Commands from central are
    /// skipped.
    pub fn add(&mut self, offset: i64, view: &View<'_>, batch: &RecordBatch) {
        let (record, from_client) = (&view.record, batch.is_of_client());
        let to = self.to.partition(self.partition_for(record));
        let mut headers = match self.to.is_internal() {
            true => record.headers().collect(),
            false if from_client => untrusted(view, batch),
            false => without_subscribers(record),
        };
        if !from_client && headers.contains(&(CLIENT_ID, Some(COMMANDS_SENDER))) {
            return;
        }
        let readers = self.rules.iter().filter(|(_, mark)| offset < *mark);
        headers.extend(readers.map(|(name, _)| (READ_BY, Some(name.as_bytes()))));
        let parts = RecordParts {
            key: record.key,
            value: record.value,
            headers: headers.iter().copied(),
        };
        let (item, bytes) = (self.items.len(), parts.clone().bytes());
        self.items.push(to, record.timestamp_ms, parts);
        let writer = (self.name, hash(self.from));
        let numbered = Change::numbered((item, to), writer, offset);
        self.changes.push(numbered);
        self.bytes += record_bytes(bytes) + NUMBER_BYTES;
    }

    /// Returns the record's original partition number, unless the site's topic has fewer
    /// partitions.
    fn partition_for(&self, record: &RecordView<'_>) -> u32 {
        let (from, count) = (self.from.partition, self.to.partitions);
        match record.key {
            _ if from < count => from,
            Some(key) => kafka_wire::partition_for_key(key, count),
            None => from % count,
        }
    }

    /// Sends the request, and waits until it is stored at least on this gateway's disk. Returns how
    /// many messages were accepted.
    pub async fn send(self) -> Result<u64, Failure> {
        let count = self.items.len();
        if count == 0 {
            return Ok(0);
        }
        let request = AppendRequest {
            items: self.items,
            changes: self.changes,
            apart: true,
            ..AppendRequest::records(Vec::new(), AckLevel::Disk)
        };
        loop {
            let request = request.clone();
            let stored = async { self.site.append_ahead(request)?.await };
            let refused = match stored.await {
                // A compacted topic may accept some keys and refuse others. Retry them all, because
                // the site drops the duplicates.
                Ok(appended) if appended.refused.iter().any(|one| one.why.is_retriable()) => {
                    smol::Timer::after(RETRY_PAUSE).await;
                    continue;
                }
                Ok(appended) => appended.refused.len(),
                Err(Refused::TooLarge { .. }) => count,
                Err(refused) if refused.is_retriable() && refused != Refused::Stopping => {
                    smol::Timer::after(RETRY_PAUSE).await;
                    continue;
                }
                Err(refused) => return Err(Failure::io(refused)),
            };
            count_too_large(self.site, self.to, refused);
            return Ok((count - refused) as u64);
        }
    }
}

fn bytes_of(record: &RecordView<'_>) -> usize {
    record_bytes(record.parts().bytes()) + NUMBER_BYTES
}

fn count_too_large(site: &Site, to: &Topic, count: usize) {
    if count > 0 {
        site.count_dropped(LossCause::TooLarge, Some(to.id), count as u64);
        let name = &to.name;
        log::error!("{count} messages are larger than the site's topic {name} allows");
    }
}

/// Returns the headers of a Kafka client's record, marked so that readers do not trust them
/// although the record is now in a batch built by the gateway.
fn untrusted<'r>(view: &'r View<'_>, batch: &RecordBatch) -> Vec<(&'r [u8], Option<&'r [u8]>)> {
    let mut headers: Vec<_> = view.outgoing_parts().headers.collect();
    headers.retain(|(name, _)| *name != READ_BY);
    headers.insert(0, (ORIGIN, Some(origin_of_backfill(batch.marks()))));
    headers
}

/// Returns the record's headers. An MQTT message is marked for delivery to no client, because it is
/// old and has already had its subscribers.
fn without_subscribers<'r>(record: &RecordView<'r>) -> Vec<(&'r [u8], Option<&'r [u8]>)> {
    let mut headers: Vec<_> = record.headers().collect();
    if headers.first().is_none_or(|(name, _)| *name != TOPIC) {
        return headers;
    }
    // A record from an earlier join may have no sender, and this header more than once.
    let sender = headers.iter().position(|(name, _)| *name == CLIENT_ID);
    let sender = sender.unwrap_or(headers.len());
    let mut ours = headers[..sender].iter_mut().rev();
    match ours.find(|(name, _)| *name == ONLY_FOR) {
        Some((_, clients)) => *clients = Some(b""),
        None => headers.insert(sender, (ONLY_FOR, Some(b""))),
    }
    headers
}
