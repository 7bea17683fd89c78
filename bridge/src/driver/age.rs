//! Determines when a message exceeds the `age_s_max` of its line.
//!
//! The age of a message is the time since the uplink saw it enter the log (see `arrivals`). Some
//! messages are older than that, so their timestamps count as well:
//!
//! - those from before the uplink began to run at this gateway, as after a power cut or a takeover,
//! - those that have waited in a spool, or that a join or an import has brought.
//!
//! While the clock is unconfirmed, a timestamp from before the uplink's start proves nothing. Such
//! a message counts as too old, as it does for a rule.

use std::collections::HashMap;
use std::sync::Mutex;

use base::lock;
use edge_site::headers::QOS;
use edge_site::{ClockTrust, RecordBatch, Site, TopicPartition};
use routes::{Kind, View};
use uplink::Ms;

use super::Bridge;
use crate::arrivals::Arrivals;
use crate::mapping::Mapping;

/// What an uplink has seen of the log. It exists only if one of its lines limits the age.
pub(super) struct Ages {
    /// The end of each partition when the uplink started.
    ends_at_start: HashMap<TopicPartition, i64>,
    /// The arrivals in the current term of leadership.
    arrivals: Mutex<HashMap<TopicPartition, Arrivals>>,
}

impl Ages {
    pub(super) fn new(site: &Site, mapping: &Mapping) -> Option<Ages> {
        if mapping
            .outs
            .iter()
            .all(|line| line.qos0_age_ms_max.is_none())
        {
            return None;
        }
        let mut ends_at_start = HashMap::new();
        for topic in site.topics().iter() {
            for tp in (0..topic.partitions).map(|index| topic.partition(index)) {
                ends_at_start.insert(tp, site.marks(tp).unwrap_or_default().end);
            }
        }
        Some(Ages {
            ends_at_start,
            arrivals: Mutex::default(),
        })
    }

    /// Forgets the arrivals of an earlier term, because nobody has watched the log since.
    pub(super) fn begin_term(&self) {
        lock(&self.arrivals).clear();
    }

    /// Forgets the partitions of deleted topics.
    pub(super) fn handle_topics(&self, site: &Site) {
        let topics = site.topics();
        lock(&self.arrivals).retain(|tp, _| topics.by_id(tp.topic).is_some());
    }

    pub(super) fn handle_end(&self, tp: TopicPartition, end: i64, now: Ms) {
        let mut all = lock(&self.arrivals);
        let arrivals = all.entry(tp).or_insert_with(|| Arrivals::new(end, now));
        arrivals.handle_end(end, now);
    }

    /// The age of a record by its timestamp, or `u64::MAX` if the timestamp proves nothing.
    fn by_date(&self, bridge: &Bridge, place: &Place<'_>, timestamp_ms: i64) -> u64 {
        let site = bridge.local.site();
        let dates = site.dates(place.tp);
        let stored_ms = dates.stored_ms(0, place.offset, timestamp_ms);
        let age_ms = dates.now_ms.saturating_sub(stored_ms).max(0) as u64;
        let end_at_start = self.ends_at_start.get(&place.tp).copied().unwrap_or(0);
        let is_from_before = place.offset < end_at_start || age_ms > bridge.now();
        if is_from_before && site.clock_trust(dates.now_ms) != ClockTrust::Right {
            return u64::MAX;
        }
        age_ms
    }
}

/// Where a record is in the log.
pub(super) struct Place<'b> {
    pub(super) tp: TopicPartition,
    pub(super) offset: i64,
    /// Its batch, unless only its dead letter is left.
    pub(super) batch: Option<&'b RecordBatch>,
}

/// The time from which a record is too old for its line, if that has a limit.
pub(super) fn too_old_at(bridge: &Bridge, view: &View<'_>, place: &Place<'_>) -> Option<Ms> {
    let ages = bridge.ages.as_ref()?;
    let line = bridge.settings.mapping.out_line(view.topic()?, b"")?;
    let age_ms_max = if view.record.header(QOS) == Some(b"0") {
        line.qos0_age_ms_max?
    } else {
        line.age_ms_max?
    };
    let now = bridge.now();
    let (mut age_ms, was_there) = match lock(&ages.arrivals).get(&place.tp) {
        Some(it) => (it.age_ms(place.offset, now), it.was_there(place.offset)),
        None => (0, true),
    };
    let site = bridge.local.site();
    let spool_behind_ms = place
        .batch
        .and_then(|batch| site.spool_clock_behind_ms(place.tp, batch));
    let was_brought = view.kind() == Kind::Copied || view.only_for().is_some();
    if was_there || was_brought || spool_behind_ms.is_some() {
        let behind_ms = spool_behind_ms.unwrap_or(0);
        let timestamp_ms = view.record.timestamp_ms.saturating_add(behind_ms);
        age_ms = age_ms.max(ages.by_date(bridge, place, timestamp_ms));
    }
    Some(now + age_ms_max.saturating_sub(age_ms))
}
