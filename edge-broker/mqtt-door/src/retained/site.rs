//! Stamps retained messages in a site, and writes the copies that `separation::topic` asks for.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use base::wall_ms;
use edge_site::{AckLevel, AppendRequest, RecordParts, Stamp, TopicPartition, Unpacked};

use super::Retained;
use crate::message::STAMP;

/// A cleared topic is forgotten once all gateways have been in contact for this long afterwards.
const CLEARED_MS: i64 = 60_000;
/// A gateway that has been silent for this long may be filling its spool.
const SILENT_MAX: Duration = Duration::from_secs(2);
/// Messages are written again in appends of about this size.
const COPIES_BYTES_MAX: usize = 128 << 10;

/// A copy names no gateway, so it could displace the next message of its own gateway if both have
/// nearly the same date. That one is in the log after this time, unless its gateway is cut off.
const SETTLED_MS: u64 = 5000;

impl Retained {
    /// Updates the estimate of the site time from a frame's time, which excludes backward clock
    /// steps. The estimate can only advance.
    pub(crate) fn note_site_time(&self, site_ms: i64) {
        let offset_ms = site_ms - self.monitor.now_ms() as i64;
        self.site_offset_ms.fetch_max(offset_ms, Ordering::Relaxed);
    }

    /// The same for a frame that was proposed after `began_ms`, so the estimate can also go back.
    /// If the gateway has hung since then, the frame's time is old, and does not pull the estimate.
    pub(crate) fn note_round_trip(&self, site_ms: i64, began_ms: u64) {
        let upper_ms = site_ms - began_ms as i64;
        self.site_offset_ms.fetch_min(upper_ms, Ordering::Relaxed);
        self.note_site_time(site_ms);
    }

    /// The site time, less the time since this gateway started.
    fn site_offset_ms(&self) -> i64 {
        self.site_offset_ms.load(Ordering::Relaxed)
    }

    /// Shares that offset with a part that must not keep the site alive.
    pub(crate) fn share_site_offset(&self) -> Arc<AtomicI64> {
        self.site_offset_ms.clone()
    }

    /// This gateway's estimate of the site time.
    pub(crate) fn site_ms(&self) -> i64 {
        self.site_offset_ms() + self.monitor.now_ms() as i64
    }

    /// The stamp of a message that is published now, if there are other gateways. It
    /// is later than the message that this gateway knows for the topic.
    pub(super) fn stamp(&self, topic: &[u8]) -> Option<Stamp> {
        if !self.has_stamps.load(Ordering::Relaxed) {
            return None;
        }
        let newest = self.index().newest(topic);
        let newest_ms = newest.map_or(0, |(.., stamp)| stamp.site_ms);
        let site_ms = self.site_ms().max(newest_ms + 1);
        Some(Stamp::new(site_ms, self.site.store_id()))
    }

    /// Whether the retained message of a topic has the stamp of another gateway.
    pub(crate) fn is_from_other_gateway(&self, topic: &[u8]) -> bool {
        let stamp = self.index().newest(topic).unwrap_or_default().2;
        stamp.site_ms != 0 && stamp != Stamp::new(stamp.site_ms, self.site.store_id())
    }

    /// Fetches the site time, and whether frames have dates.
    pub(super) async fn check_site(&self) {
        if !self.site.has_peers() {
            return;
        }
        let query = (self.site).ask(|it| (it.monotonic_time_ms(), it.dates_frames()));
        let (site_ms, has_dates) = query.await.unwrap_or_default();
        self.has_dates.store(has_dates, Ordering::Relaxed);
        self.note_site_time(site_ms);
        self.has_stamps.store(true, Ordering::Relaxed);
        self.index().keeps_cleared = true;
    }

    /// Runs the upkeep that only a site needs. Never returns.
    pub(super) async fn maintain_in_site(&self) {
        let mut members = self.site.watch_members();
        while !self.site.has_peers() && !self.index().has_spooled() {
            members.changed().await;
        }
        base::reactor::watch_stalls();
        let mut contact_since_ms = self.site_ms();
        loop {
            base::tick::next().await;
            self.check_site().await;
            if !self.site.has_heard_all_within(SILENT_MAX) {
                contact_since_ms = self.site_ms();
            } else if self.site_ms() >= contact_since_ms + CLEARED_MS {
                self.index().forget_cleared(contact_since_ms);
                contact_since_ms = self.site_ms();
            }
            self.forget_discarded().await;
            while self.site.lead().is_here && self.rewrite_superseded().await {}
        }
    }

    /// Rewrites some of the messages that are followed in the log by an older one. Returns whether
    /// any were stored.
    async fn rewrite_superseded(&self) -> bool {
        let Some(partition) = self.topic().map(|log| log.partition(0)) else {
            return false;
        };
        let topics: Vec<_> = {
            let (index, now_ms) = (self.index(), self.site_ms());
            let age_ms = |it| now_ms.abs_diff(index.newest(it).unwrap_or_default().2.site_ms);
            let settled = index.superseded.iter().filter(|it| age_ms(it) > SETTLED_MS);
            settled.take(256).cloned().collect()
        };
        let mut request = AppendRequest::batches(Vec::new(), AckLevel::Disk);
        for topic in topics {
            // A large message goes by itself, in the next append.
            let bytes = self.index().payload_bytes(&topic).unwrap_or(0) + 2 * topic.len();
            if request.items.is_empty() || request.bytes() + bytes <= COPIES_BYTES_MAX {
                self.add_copy(&mut request, partition, &topic).await;
            }
        }
        let is_empty = request.items.is_empty();
        let stored = async { self.site.append(request).await?.await };
        let is_stored = !is_empty && stored.await.is_ok();
        self.await_committed().await;
        is_stored
    }

    async fn add_copy(&self, request: &mut AppendRequest, partition: TopicPartition, topic: &[u8]) {
        let Some((offset, is_message, stamp)) = self.index().newest(topic) else {
            // The message has expired.
            self.index().superseded.remove(topic);
            return;
        };
        let stamp = stamp.for_copy().to_string();
        let stamp = [(STAMP, Some(stamp.as_bytes()))];
        if !is_message {
            let parts = RecordParts::keyed(topic, None, stamp.into_iter());
            return request.items.push(partition, wall_ms(), parts);
        }
        let batches = self.read(offset, 1).await.unwrap_or_default();
        let Some(batch) = batches.first() else { return };
        for (_, record) in Unpacked::new(batch, offset).records().take(1) {
            if let Some(record) = record.ok().filter(|record| record.offset == offset) {
                let headers = record.headers().filter(|(name, _)| *name != STAMP);
                let parts = RecordParts::keyed(topic, record.value, headers.chain(stamp));
                request.items.push(partition, record.timestamp_ms, parts);
            }
        }
    }
}
